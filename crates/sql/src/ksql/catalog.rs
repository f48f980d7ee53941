//! The catalog of streams, tables and types.
//!
//! Invariant: the formats of every source support its columns. Statements change a copy of the catalog, so a
//! failed one has no effect.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::data::schema::{Column, Role, Schema, is_pseudo};
use crate::data::types::{Field, SqlType};
use crate::data::user_function::UserFunction;
use crate::data::value::{Key, Row};
use crate::error::{Error, Result, did_you_mean};
use crate::ksql::schema_inference;
use crate::plan_version::PlanVersion;
use crate::record_formats::schema_registry::{SchemasRef, subject};
use crate::record_formats::{Codec, Encoding, Format, check, codec};
use crate::settings::{Properties, With};
use crate::syntax::print::quoted;
use crate::syntax::statement::{Constraint, Create, Element, Kind};

/// The window type of a source's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) enum Windowing {
    Session,
    Time { size: i64, hops: bool },
}

impl Windowing {
    /// Returns how many bytes the window takes at the end of a serialized key.
    pub(crate) fn bytes(windowing: Option<Self>) -> usize {
        match windowing {
            None => 0,
            Some(Self::Time { .. }) => size_of::<i64>(),
            Some(Self::Session) => 2 * size_of::<i64>(),
        }
    }

    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Session => "SESSION",
            Self::Time { hops: true, .. } => "HOPPING",
            Self::Time { .. } => "TUMBLING",
        }
    }
}

/// The column that supplies record timestamps.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(crate) struct TimestampColumn {
    pub(crate) column: String,
    pub(crate) format: Option<String>,
}

/// A stream or a table: a topic with its columns and formats.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Source {
    /// The offset of the statement that created the source. A source that is dropped and created again has another id.
    pub(crate) id: i64,
    pub(crate) name: String,
    pub(crate) kind: Kind,
    pub(crate) schema: Schema,
    pub(crate) topic: String,
    pub(crate) key: Encoding,
    pub(crate) value: Encoding,
    pub(crate) windowing: Option<Windowing>,
    pub(crate) timestamp: Option<TimestampColumn>,
    pub(crate) partitions: Option<i32>,
    pub(crate) replicas: Option<i16>,
    /// What the WITH clause requires of the topic.
    pub(crate) topic_configs: Vec<(&'static str, String)>,
    /// Whether the source was declared with `CREATE SOURCE …`, so that no statement may write to it.
    pub(crate) is_read_only: bool,
    /// Whether a persistent query writes the source.
    pub(crate) is_filled_by_query: bool,
    /// Whether the source is a topic that a query names without CREATE STREAM. No user has chosen its columns.
    pub(crate) is_undeclared: bool,
    /// The inferred text columns and fields that hold ISO 8601 times. Each is a path: a column's name, then field
    /// names.
    pub(crate) time_texts: Vec<Vec<String>>,
    /// For how many milliseconds of event time a table shows a window.
    pub(crate) retention: Option<i64>,
    /// The number of partitions that the source's query writes to. The number is fixed because a key that moved to a
    /// new partition would keep a stale row in its old one, and a reader could take that row for the current one.
    pub(crate) pinned_partitions: Option<i32>,
    /// The key and the value of the row that an aggregate without GROUP BY has until its query writes one.
    pub(crate) initial_row: Option<(Key, Row)>,
    /// The statement that created the source.
    pub(crate) sql: String,
    /// The schema registry that the key and value formats use.
    pub(crate) schemas: SchemasRef,
}

impl Source {
    /// Whether the columns were guessed from a sample of the records. A record that does not fit the columns fails a
    /// query.
    pub(crate) fn is_sampled(&self) -> bool {
        self.is_undeclared && self.value.format == Format::Json
    }

    /// Whether the source is a table that is materialized in advance for pull queries.
    pub(crate) fn is_queryable(&self) -> bool {
        self.kind == Kind::Table && (self.is_filled_by_query || self.is_read_only)
    }

    /// Returns the codec for the values if they are change events, which can be [deletes](Codec::is_delete).
    pub(crate) fn change_event_codec(&self) -> Result<Option<Box<dyn Codec>>> {
        self.value.envelopes.is_change_event.then(|| self.codec(false)).transpose()
    }

    /// Returns the codec for the source's keys or values.
    pub(crate) fn codec(&self, is_key: bool) -> Result<Box<dyn Codec>> {
        let (encoding, columns) =
            if is_key { (&self.key, self.schema.keys()) } else { (&self.value, self.schema.values()) };
        codec(encoding, &columns, is_key, &self.topic, &self.schemas)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) sources: BTreeMap<String, Arc<Source>>,
    pub(crate) types: BTreeMap<String, SqlType>,
    pub(crate) functions: BTreeMap<String, Arc<UserFunction>>,
    pub(crate) schemas: SchemasRef,
    /// The offset of the statement that is being executed.
    pub(crate) offset: i64,
    /// The known partition counts of topics.
    pub(crate) partitions: BTreeMap<String, i32>,
    /// The log format of the statement that is being replayed, if there is one.
    pub(crate) replayed_format: Option<u32>,
    /// The plan version of the query that is being replaced, whose state the new one continues.
    pub(crate) replaced_version: Option<PlanVersion>,
    /// The columns and formats that the server has inferred for the statement that is being executed.
    pub(crate) inferred_table: Option<schema_inference::InferredTable>,
}

impl Catalog {
    /// Whether the current statement is being replayed, and was stored in a log format older than `format`.
    pub(crate) fn replays_format_before(&self, format: u32) -> bool {
        self.replayed_format.is_some_and(|replayed| replayed < format)
    }

    /// Whether a statement of log format 1 is being replayed. Such a statement keeps its plan, and newer checks do not
    /// apply.
    pub(crate) fn is_legacy(&self) -> bool {
        self.replays_format_before(2)
    }

    /// The version of the rules that plan the current statement.
    pub(crate) fn plan_version(&self) -> PlanVersion {
        self.replaced_version.unwrap_or(match self.replayed_format {
            Some(..6) => PlanVersion(1),
            Some(6) => PlanVersion(2),
            Some(7) => PlanVersion(3),
            Some(8) => PlanVersion(4),
            Some(9 | 10) => PlanVersion(5),
            _ => PlanVersion::LATEST,
        })
    }

    /// Whether a statement of log format 1 or 2 is being replayed. Its columns stay as they were, even duplicate or
    /// unreadable ones.
    pub(crate) fn skips_schema_checks(&self) -> bool {
        self.replays_format_before(3)
    }

    /// Gives a new source the length prefix if its statement has log format 1 to 3, or if another source on its topic has the prefix.
    pub(crate) fn with_length_prefix(&self, mut source: Source) -> Source {
        let is_prefixed = self.replays_format_before(4)
            || self.sources.values().any(|known| known.topic == source.topic && known.key.has_length_prefix);
        source.key.has_length_prefix = is_prefixed;
        source.value.has_length_prefix = is_prefixed;
        source
    }

    /// The id for a source that is being created or replaced.
    pub(crate) fn id_of(&self, name: &str) -> i64 {
        self.sources.get(name).map_or(self.offset, |source| source.id)
    }

    /// Returns the named source, or an error that suggests a similar name.
    pub(crate) fn source(&self, name: &str) -> Result<&Arc<Source>> {
        self.sources.get(name).ok_or_else(|| {
            let near = did_you_mean(name, self.sources.keys().map(String::as_str));
            Error::statement(format!("{name} does not exist.{near}"))
        })
    }

    /// Expands the user-defined type names in a type.
    pub(crate) fn resolve(&self, kind: &SqlType) -> Result<SqlType> {
        let resolved = self.expand(kind)?;
        crate::plan_size::check_type(&resolved).map(|()| resolved)
    }

    fn expand(&self, kind: &SqlType) -> Result<SqlType> {
        Ok(match kind {
            SqlType::Named(name) => {
                self.types.get(name).cloned().or_else(|| postgres_type(name)).ok_or_else(|| {
                    let near = did_you_mean(name, self.types.keys().map(String::as_str));
                    Error::statement(format!("Cannot resolve unknown type: {name}.{near}"))
                })?
            }
            SqlType::Array(item) => SqlType::array(self.expand(item)?),
            SqlType::Map(key, value) => SqlType::map(self.expand(key)?, self.expand(value)?),
            SqlType::Struct(fields) => {
                let field =
                    |field: &Field| Ok(Field { name: field.name.clone(), kind: self.expand(&field.kind)? });
                SqlType::Struct(fields.iter().map(field).collect::<Result<Vec<_>>>()?.into())
            }
            simple => simple.clone(),
        })
    }

    pub(crate) fn insert(&mut self, source: Source) {
        self.sources.insert(source.name.clone(), Arc::new(source));
    }

    /// Checks the columns that a statement declares for a stream or table, and returns them with the key columns
    /// first.
    fn columns(&self, elements: &[Element], kind: Kind) -> Result<Schema> {
        let mut columns: Vec<Column> = Vec::new();
        for Element { name, kind: declared, constraint, at } in elements {
            let refuse = |text: String| Err(Error::statement(text).at(at.0));
            if is_pseudo(name) {
                return refuse(format!(
                    "'{name}' is a reserved column name. You cannot use it as a name for a column."
                ));
            }
            if columns.iter().any(|known| known.name == *name) {
                return refuse(format!("Duplicate column names: {}", quoted(name)));
            }

            let resolved = self.resolve(declared).map_err(|error| error.at(at.0))?;
            let role = match (constraint, kind) {
                (Constraint::None, _) => Role::Value,
                (Constraint::Key, Kind::Stream) | (Constraint::PrimaryKey, Kind::Table) => Role::Key,
                (Constraint::Key, Kind::Table) => {
                    return refuse(format!(
                        "Column {} is a 'KEY' column: please use 'PRIMARY KEY' for tables.",
                        quoted(name)
                    ));
                }
                (Constraint::PrimaryKey, Kind::Stream) => {
                    return refuse(format!(
                        "Column {} is a 'PRIMARY KEY' column: please use 'KEY' for streams.",
                        quoted(name)
                    ));
                }
                (Constraint::Headers, _) => {
                    let all = SqlType::array(SqlType::structure([
                        ("KEY", SqlType::String),
                        ("VALUE", SqlType::Bytes),
                    ]));
                    if resolved != all {
                        return refuse(format!(
                            "Invalid type for HEADERS column: expected {all}, got {resolved}"
                        ));
                    }
                    Role::Headers
                }
                (Constraint::Header(_), _) if resolved != SqlType::Bytes => {
                    return refuse(format!("Invalid type for HEADER column: expected BYTES, got {resolved}"));
                }
                (Constraint::Header(key), _) => Role::Header(key.clone()),
            };
            columns.push(Column { name: name.clone(), kind: resolved, role });
        }

        columns.sort_by_key(|column| column.role != Role::Key);
        Ok(Schema(columns))
    }

    /// Returns the source that `CREATE STREAM` or `CREATE TABLE` without a query declares. `sql` is the statement's
    /// text.
    pub(crate) fn declared(&self, create: &Create, properties: &Properties, sql: &str) -> Result<Source> {
        let with = With::read(&create.settings)?;
        let Create { kind, name, .. } = create;
        let schema = self.columns(&create.elements, *kind)?;
        let topic = with.text("KAFKA_TOPIC").ok_or_else(|| {
            Error::statement("Missing required property \"KAFKA_TOPIC\" which has no default value.")
        })?;

        // The server may have inferred a table's columns and formats from its topic. In this function, a `true`
        // argument selects the record's key, and `false` its value.
        let (schema, mut key, mut value) = match &self.inferred_table {
            Some(table) => (
                self.columns(&crate::syntax::parser::elements(&table.columns)?, *kind)?,
                with.encoding(true, || Ok(table.key.clone()))?,
                with.encoding(false, || Ok(table.value.clone()))?,
            ),
            None => {
                let mut key = with.encoding(true, || default_format(properties, true).map(Encoding::new))?;
                let value = with.encoding(false, || default_format(properties, false).map(Encoding::new))?;

                // If the statement declares no key columns or no value columns, `completed` takes them from the
                // registered schema. `wrapped_by_default` applies `ksql.persistence.wrap.single.values` to a JSON
                // value with one column.
                let schema = schema_inference::completed(schema, *kind, (&mut key, &value), &topic, self)?;
                let value = wrapped_by_default(value, &schema.values(), properties);
                (schema, key, value)
            }
        };

        // For a format that uses the schema registry: without a schema id in the statement, records are read with the
        // subject's latest schema as of now.
        for (encoding, is_key) in [(&mut key, true), (&mut value, false)] {
            if encoding.format.registers().is_some() && encoding.schema_id.is_none() {
                encoding.reader_id = match self.schemas.0.latest(&subject(&topic, is_key)) {
                    // Older plan versions did not need the registry here, so their statements must replay without it.
                    Err(_) if !self.plan_version().requires_latest_schema() => None,
                    latest => latest?.map(|(id, _)| id),
                };
            }
        }

        if schema.0.is_empty() {
            return Err(Error::statement(format!(
                "No columns supplied. Please define the columns of {name}: the format {} does not support schema inference.",
                value.format.name()
            )));
        }
        if *kind == Kind::Table && schema.keys().is_empty() {
            return Err(Error::statement("Tables require a PRIMARY KEY. Please define the PRIMARY KEY."));
        }
        check(&key, &schema.keys(), true)?;
        check(&value, &schema.values(), false)?;
        let timestamp = with.timestamp();
        if let Some(timestamp) = &timestamp {
            check_timestamp(timestamp, &schema)?;
        }

        // `known` is the topic's partition count, as far as a statement has recorded it. It applies without
        // PARTITIONS.
        let known = self.partitions.get(&topic).copied();
        Ok(self.with_length_prefix(Source {
            id: self.id_of(name),
            name: name.clone(),
            kind: *kind,
            topic,
            key,
            value,
            windowing: with.windowing()?,
            timestamp,
            partitions: with.number("PARTITIONS")?.map(|number| number as i32).or(known),
            replicas: with.number("REPLICAS")?.map(|number| number as i16),
            is_read_only: create.is_source,
            topic_configs: with.topic_configs(),
            is_filled_by_query: false,
            is_undeclared: false,
            time_texts: Vec::new(),
            retention: None,
            pinned_partitions: None,
            initial_row: None,
            sql: sql.to_owned(),
            schemas: self.schemas.clone(),
            schema,
        }))
    }
}

/// PostgreSQL's names for types. A user's type of the same name takes precedence.
fn postgres_type(name: &str) -> Option<SqlType> {
    Some(match name {
        "BOOL" => SqlType::Boolean,
        "INT4" => SqlType::Integer,
        "INT8" => SqlType::Bigint,
        "FLOAT8" => SqlType::Double,
        "TEXT" => SqlType::String,
        "BYTEA" => SqlType::Bytes,
        _ => return None,
    })
}

/// Returns the default format from the properties, for a statement that specifies none.
pub(crate) fn default_format(properties: &Properties, is_key: bool) -> Result<Format> {
    let (config, missing) = if is_key {
        ("ksql.persistence.default.format.key", "KEY_FORMAT")
    } else {
        ("ksql.persistence.default.format.value", "VALUE_FORMAT")
    };
    match properties.get(config) {
        Some(name) => Format::of(name),
        None if is_key => Ok(Format::Kafka),
        None => Err(Error::statement(format!(
            "Statement is missing the '{missing}' property from the WITH clause. Either provide one or set a default via the '{config}' config."
        ))),
    }
}

/// Applies the properties' default for single-value wrapping if the statement does not specify it.
pub(crate) fn wrapped_by_default(
    mut encoding: Encoding,
    values: &[Field],
    properties: &Properties,
) -> Encoding {
    let default =
        properties.get("ksql.persistence.wrap.single.values").map(|text| text.eq_ignore_ascii_case("true"));
    if encoding.wrap.is_none() && values.len() == 1 && encoding.format == Format::Json {
        encoding.wrap = default;
    }
    encoding
}

/// Checks that the TIMESTAMP column exists, and that its type agrees with TIMESTAMP_FORMAT.
pub(crate) fn check_timestamp(timestamp: &TimestampColumn, schema: &Schema) -> Result<()> {
    let name = &timestamp.column;
    let Some(column) = schema.find(name) else {
        let near = did_you_mean(name, schema.0.iter().map(|column| column.name.as_str()));
        return Err(Error::statement(format!(
            "The TIMESTAMP column set in the WITH clause does not exist: {}.{near}",
            quoted(name)
        )));
    };

    match (&column.kind, &timestamp.format) {
        (SqlType::Bigint | SqlType::Timestamp, None) => Ok(()),
        (SqlType::String, Some(format)) => {
            crate::data::time::Pattern::of(format).map(drop).map_err(Error::statement)
        }
        (SqlType::Bigint, Some(_)) => Err(Error::statement(
            "'TIMESTAMP_FORMAT' set in the WITH clause can only be used when the timestamp column is of type STRING.",
        )),
        _ => Err(Error::statement(format!(
            "Timestamp column, {}, should be LONG(INT64), TIMESTAMP, or a String with a timestamp_format specified",
            quoted(name)
        ))),
    }
}
