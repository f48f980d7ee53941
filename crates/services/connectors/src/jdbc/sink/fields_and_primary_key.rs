//! Selects the fields to write and the primary key: `pk.mode`, `pk.fields`, `fields.whitelist`.

use connect::config::Config;
use connect::data::SchemaAndValue;
use connect::{Error, Result, Schema, SchemaRef, SinkRecord, Value, Warnings};
use formats::captured::VIEW_SCHEMA_NAME;

use super::debezium_types::SemanticType;
use crate::common::schema_inference::schema_of;
use crate::jdbc::database::InsertMode;

const TOPIC_COLUMN: &str = "__connect_topic";

/// The setting `pk.mode`: where a row's primary key comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum KeyMode {
    #[default]
    None,
    Kafka,
    RecordKey,
    RecordValue,
}

/// The settings that select columns.
#[derive(Debug, Default)]
pub(super) struct Columns {
    pub(super) mode: InsertMode,
    pub(super) deletes: bool,
    pub(super) placeholder: String,
    pub(super) warnings: Warnings,
    /// Whether no converter was chosen, so that the table follows the source and not Confluent's connector.
    pub(super) follows_source: bool,
    /// Whether a null is written as its schema's default: `replace.null.with.default`.
    defaults: bool,
    pub(super) key_mode: KeyMode,
    key_fields: Vec<String>,
    value_fields: Vec<String>,
}

/// A column of a record's row.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Column {
    pub(super) name: String,
    /// `None` if the type is unknown, as for a schemaless null.
    pub(super) schema: Option<SchemaRef>,
    /// The schema as the record has it.
    pub(super) declared: Option<SchemaRef>,
    /// The column's Debezium semantic type, if any.
    pub(super) semantic_type: Option<SemanticType>,
    pick: ValueSource,
}

impl Column {
    fn new(name: String, schema: Option<SchemaRef>, pick: ValueSource) -> Self {
        let declared = schema.clone();
        let semantic_type = schema.as_deref().and_then(SemanticType::of);
        let schema = match (&semantic_type, schema) {
            (Some(semantic_type), Some(schema)) => Some(semantic_type.schema(&schema)),
            (_, schema) => schema,
        };
        Self { name, schema, declared, semantic_type, pick }
    }
}

/// Where in a record a column's value comes from.
#[derive(Clone, Debug, PartialEq)]
enum ValueSource {
    Topic,
    Partition,
    Offset,
    Key,
    KeyField(FieldRef),
    ValueField(FieldRef),
}

/// A struct field by index, or a map entry by name.
#[derive(Clone, Debug, PartialEq)]
enum FieldRef {
    Index(usize),
    Name(String),
}

/// The column layout that records of one shape share. It is cached to avoid lookups by name.
#[derive(Clone, Debug)]
pub(super) struct RowLayout {
    pub(super) columns: Vec<Column>,
    /// The number of leading columns that form the key.
    pub(super) keys: usize,
    key: DataShape,
    value: DataShape,
    defaults: bool,
}

/// The shape of a key or value.
#[derive(Clone, Debug)]
enum DataShape {
    Schema(SchemaRef),
    /// A map's entry names, with their types where known.
    Entries(Vec<(String, &'static str)>),
    Plain(&'static str),
}

impl DataShape {
    fn of(data: &SchemaAndValue) -> Self {
        match (&data.schema, &data.value) {
            (Some(schema), value) if !value.is_null() => Self::Schema(schema.clone()),
            (_, Value::Map(map)) => {
                Self::Entries(map.iter().map(|(name, value)| (name.to_string(), value.kind())).collect())
            }
            (_, other) => Self::Plain(other.kind()),
        }
    }

    fn fits(&self, data: &SchemaAndValue) -> bool {
        match (self, &data.schema, &data.value) {
            (Self::Schema(known), Some(schema), value) => {
                !value.is_null() && (std::sync::Arc::ptr_eq(known, schema) || known == schema)
            }
            (Self::Entries(known), None, Value::Map(map)) => {
                known.len() == map.len()
                    && known.iter().zip(map.iter()).all(|((name, kind), (key, value))| {
                        key.as_str() == Some(name) && (value.kind() == *kind)
                    })
            }
            (Self::Plain(kind), _, value) => {
                value.kind() == *kind && !matches!(value, Value::Map(_) | Value::Struct(_))
            }
            _ => false,
        }
    }
}

impl RowLayout {
    /// Returns whether a record has this shape.
    pub(super) fn fits(&self, record: &SinkRecord) -> bool {
        self.key.fits(&record.record.key) && self.value.fits(&record.record.value)
    }

    /// Whether the column types were inferred from values.
    pub(super) fn is_inferred(&self) -> bool {
        matches!(self.value, DataShape::Entries(_))
    }

    /// Whether the records are the rows of a captured table, judging by the name that Debezium gives their schema.
    pub(super) fn is_captured(&self) -> bool {
        matches!(&self.value, DataShape::Schema(schema) if schema.name.as_deref().is_some_and(|name| name.ends_with(".Value")))
    }

    /// Whether the records are the rows of a view, with their types.
    pub(super) fn is_view(&self) -> bool {
        matches!(&self.value, DataShape::Schema(schema) if is_of_view(schema))
    }

    /// Whether the key columns come from the key of a view.
    pub(super) fn has_view_key(&self) -> bool {
        let is_from_key = |column: &Column| matches!(column.pick, ValueSource::KeyField(_));
        matches!(&self.key, DataShape::Schema(schema) if is_of_view(schema))
            && self.columns.iter().any(is_from_key)
    }

    /// Returns whether a record's key has this shape, which is enough for a delete.
    pub(super) fn fits_key(&self, record: &SinkRecord) -> bool {
        self.key.fits(&record.record.key)
    }

    /// Returns the values of the first `count` columns of a record's row.
    pub(super) fn values(&self, record: &SinkRecord, count: usize) -> Vec<Value> {
        let mut values = Vec::with_capacity(self.columns.len());
        values.extend(self.columns[..count].iter().map(|column| column.pick.take(record, self.defaults)));
        values
    }
}

impl ValueSource {
    fn take(&self, record: &SinkRecord, defaults: bool) -> Value {
        let field = |data: &SchemaAndValue, place: &FieldRef| match (&data.value, place) {
            (Value::Struct(value), FieldRef::Index(index)) => {
                let found = value.values().get(*index).cloned().unwrap_or_default();
                // A null is replaced by its schema's default.
                let schema = || {
                    value.schema().fields().iter().nth(*index).and_then(|(_, schema)| schema.default.clone())
                };
                if found.is_null() && defaults { schema().unwrap_or_default() } else { found }
            }
            (Value::Map(map), FieldRef::Name(name)) => map.get(name.as_str()).cloned().unwrap_or_default(),
            _ => Value::Null,
        };

        match self {
            Self::Topic => Value::from(&*record.origin.topic),
            Self::Partition => Value::Int32(record.origin.partition.0),
            Self::Offset => Value::Int64(record.offset),
            Self::Key => record.record.key.value.clone(),
            Self::KeyField(place) => field(&record.record.key, place),
            Self::ValueField(place) => field(&record.record.value, place),
        }
    }
}

fn is_of_view(schema: &Schema) -> bool {
    schema.name.as_deref() == Some(VIEW_SCHEMA_NAME)
}

/// Returns the fields of a struct or a map.
fn fields(data: &SchemaAndValue) -> Option<Vec<(String, Option<SchemaRef>, FieldRef)>> {
    match &data.value {
        Value::Struct(value) => {
            let fields = value.schema().fields().iter().enumerate();
            Some(
                fields
                    .map(|(index, (name, schema))| {
                        (name.to_string(), Some(schema.clone()), FieldRef::Index(index))
                    })
                    .collect(),
            )
        }
        Value::Map(map) => Some(
            map.iter()
                .map(|(name, value)| (name.to_string(), schema_of(value), FieldRef::Name(name.to_string())))
                .collect(),
        ),
        _ => None,
    }
}

impl Columns {
    pub(super) fn of(config: &Config, follows_source: bool) -> Self {
        Self {
            warnings: config.warnings().clone(),
            follows_source,
            mode: match config.string("insert.mode").to_ascii_lowercase().as_str() {
                "upsert" => InsertMode::Upsert,
                "update" => InsertMode::Update,
                _ => InsertMode::Insert,
            },
            deletes: config.boolean("delete.enabled"),
            placeholder: config.string("unavailable.value.placeholder").to_owned(),
            defaults: config.boolean("replace.null.with.default"),
            key_mode: match config.string("pk.mode").to_ascii_lowercase().as_str() {
                "kafka" => KeyMode::Kafka,
                "record_key" => KeyMode::RecordKey,
                "record_value" => KeyMode::RecordValue,
                _ => KeyMode::None,
            },
            key_fields: config.list("pk.fields").to_vec(),
            value_fields: config.list("fields.whitelist").to_vec(),
        }
    }

    /// Derives a record's column layout. A tombstone has only key columns.
    ///
    /// # Errors
    /// The record lacks a required key or field.
    pub(super) fn layout(&self, record: &SinkRecord) -> Result<RowLayout> {
        let record = &record.record;
        let deleted = record.value.value.is_null();
        if deleted && !(self.deletes && self.key_mode == KeyMode::RecordKey) {
            return Err(Error::data(
                "the record has no value. With delete.enabled=true and pk.mode=record_key that deletes a row",
            ));
        }

        let values = match fields(&record.value) {
            Some(fields) => fields,
            None if deleted => Vec::new(),
            None => {
                return Err(Error::data(format!(
                    "the value is a {} and has no fields that could go into columns: is value.converter right?",
                    record.value.value.kind()
                )));
            }
        };

        let mut columns = self.key_columns(record, &values)?;
        let keys = columns.len();
        let wanted = |name: &String| self.value_fields.is_empty() || self.value_fields.contains(name);
        for (name, schema, place) in values {
            if wanted(&name) && !columns[..keys].iter().any(|column| column.name == name) {
                columns.push(Column::new(name, schema, ValueSource::ValueField(place)));
            }
        }
        if columns.is_empty() {
            return Err(Error::data("no field of the record is to be written"));
        }

        Ok(RowLayout {
            columns,
            keys,
            defaults: self.defaults,
            key: DataShape::of(&record.key),
            value: DataShape::of(&record.value),
        })
    }

    /// Returns the columns of the primary key. `values` are the fields of the record's value.
    fn key_columns(
        &self,
        record: &connect::ConnectRecord,
        values: &[(String, Option<SchemaRef>, FieldRef)],
    ) -> Result<Vec<Column>> {
        // `chosen` takes the fields that `pk.fields` names, or all if it is empty. `of` is "key" or "value" for the
        // message, and `pick` says which of the two a field is read from.
        let chosen = |fields: Vec<(String, Option<SchemaRef>, FieldRef)>,
                      of: &str,
                      pick: fn(FieldRef) -> ValueSource| {
            let column = |(name, schema, place)| Column::new(name, schema, pick(place));
            if self.key_fields.is_empty() {
                return Ok(fields.into_iter().map(column).collect());
            }
            let find = |name: &String| {
                let found = fields.iter().find(|(field, ..)| field == name).cloned();
                let names: Vec<_> = fields.iter().map(|(field, ..)| &**field).collect();
                let missing = || {
                    Error::data(format!(
                        "the {of} has no field {name} (pk.fields); it has {}",
                        names.join(", ")
                    ))
                };
                found.map(column).ok_or_else(missing)
            };
            self.key_fields.iter().map(find).collect()
        };

        match self.key_mode {
            KeyMode::None => Ok(Vec::new()),
            KeyMode::Kafka => {
                let names = [TOPIC_COLUMN, "__connect_partition", "__connect_offset"];
                let schemas = [Schema::string(), Schema::int32(), Schema::int64()];
                let picks = [ValueSource::Topic, ValueSource::Partition, ValueSource::Offset];
                let name = |index: usize| {
                    self.key_fields.get(index).cloned().unwrap_or_else(|| names[index].to_owned())
                };
                let column = |(index, (schema, pick)): (usize, (Schema, ValueSource))| {
                    Column::new(name(index), Some(schema.into()), pick)
                };
                Ok(schemas.into_iter().zip(picks).enumerate().map(column).collect())
            }
            KeyMode::RecordKey => match fields(&record.key) {
                // A view without GROUP BY has one row, which its topic identifies.
                Some(fields)
                    if fields.is_empty()
                        && self.mode != InsertMode::Insert
                        && record.key.schema.as_deref().is_some_and(is_of_view) =>
                {
                    Ok(vec![Column::new(
                        TOPIC_COLUMN.to_owned(),
                        Some(Schema::string().into()),
                        ValueSource::Topic,
                    )])
                }
                Some(fields) => chosen(fields, "key", ValueSource::KeyField),
                None if record.key.value.is_null() => {
                    Err(Error::data("the record has no key, and pk.mode=record_key needs one"))
                }
                None => {
                    let [name] = &self.key_fields[..] else {
                        return Err(Error::config(
                            "the key is a plain value: pk.fields has to name its column, and no other",
                        ));
                    };
                    let schema = record.key.schema.clone().or_else(|| schema_of(&record.key.value));
                    Ok(vec![Column::new(name.clone(), schema, ValueSource::Key)])
                }
            },
            KeyMode::RecordValue => chosen(values.to_vec(), "value", ValueSource::ValueField),
        }
    }
}
