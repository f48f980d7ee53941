//! A database table that Connect captures, and its columns with their exact types.

use formats::captured::TableDescription;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;
use standard_sql::Name;
use standard_sql::views::{Type, TypedColumn, Unit};

use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::record_formats::schema_registry::SchemasRef;
use crate::syntax::statement::Kind;

/// The type of a `numeric` without a declared precision. The type leaves room for the product of two values.
const UNLIMITED_DECIMAL: Type = Type::WideDecimal(50, 20);

/// The description of a captured table. A view stores it, so the names of the fields are part of the command topic's
/// format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Captured {
    pub(crate) name: Name,
    pub(crate) topic: String,
    pub(crate) topic_id: String,
    pub(crate) columns: Vec<TypedColumn>,
    /// The columns of the table's primary key.
    pub(super) key: Vec<String>,
    /// The columns whose times are milliseconds in Avro. All other times are microseconds.
    #[serde(default)]
    in_millis: Vec<String>,
}

fn decimal_type(parameters: &Json) -> Option<Type> {
    let number = |name: &str| parameters[name].as_str()?.parse::<i32>().ok();
    let scale = number("scale")?;
    // Only an unsigned BIGINT has no precision.
    let precision = number("connect.decimal.precision").unwrap_or(20);
    let precision = u8::try_from(precision.max(scale).checked_sub(scale.min(0))?).ok()?;
    let scale = i8::try_from(scale.max(0)).ok()?;
    match precision {
        1..=38 => Some(Type::Decimal(precision, scale)),
        39..=76 => Some(Type::WideDecimal(precision, scale)),
        _ => None,
    }
}

/// Returns the SQL type for a Connect schema. A schema that has no SQL type becomes text.
fn column_type(schema: &Json) -> Type {
    let name = schema["name"].as_str().unwrap_or_default();
    match (name.rsplit('.').next().unwrap_or_default(), schema["type"].as_str().unwrap_or_default()) {
        ("Decimal", _) => decimal_type(&schema["parameters"]).unwrap_or(Type::Text),
        ("VariableScaleDecimal", _) => UNLIMITED_DECIMAL,
        ("Date", _) => Type::Date,
        ("Time" | "MicroTime", _) => Type::Time(Unit::Micros),
        ("Timestamp" | "MicroTimestamp", _) => Type::Timestamp(Unit::Micros, None),
        ("ZonedTimestamp", _) => Type::Timestamp(Unit::Micros, Some("+00:00".to_owned())),
        (_, "boolean") => Type::Boolean,
        (_, "int8" | "int16") => Type::Int16,
        (_, "int32") => Type::Int32,
        (_, "int64") => Type::Int64,
        (_, "float") => Type::Float32,
        (_, "double") => Type::Float64,
        (_, "bytes") => Type::Bytes,
        (_, "array") => Type::Array(column_type(&schema["items"]).into()),
        _ => Type::Text,
    }
}

fn is_in_millis(schema: &Json) -> bool {
    let name = schema.get("items").unwrap_or(schema)["name"].as_str().unwrap_or_default();
    name.ends_with(".Time") || name.ends_with(".Timestamp")
}

impl Captured {
    /// Ends the errors of [`Self::check_columns`].
    const CHANGE_ADVICE: &str = "Create the view again.";

    pub(crate) fn of(description: TableDescription) -> Self {
        let column = |field: &Json| TypedColumn {
            name: field["field"].as_str().unwrap_or_default().to_owned(),
            kind: column_type(field),
            has_time_texts: false,
        };
        let fields = || description.row["fields"].as_array().into_iter().flatten();
        Self {
            columns: fields().map(column).collect(),
            in_millis: fields().filter(|field| is_in_millis(field)).map(|field| column(field).name).collect(),
            name: Name { schema: description.schema, name: description.name },
            topic: description.topic,
            topic_id: description.topic_id,
            key: description.key,
        }
    }

    /// Returns the positions of the key's columns, unless the connector leaves one out of the rows.
    pub(crate) fn key(&self) -> Option<Vec<usize>> {
        self.key.iter().map(|name| self.columns.iter().position(|column| column.name == *name)).collect()
    }

    pub(super) fn counts_millis(&self, column: &str) -> bool {
        self.in_millis.iter().any(|name| name == column)
    }

    /// Returns the table's topic as a source for table shards, which are loaded on demand. The source's id is a
    /// negative hash of the topic id, so that it differs from the ids that statements give.
    pub(crate) fn as_source(&self, schemas: SchemasRef) -> Source {
        let hash = self.topic_id.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        let mut raw = Source::raw(&self.topic);
        raw.key.is_captured_key = true;
        Source {
            id: hash as i64 | i64::MIN,
            name: self.name.to_string(),
            kind: Kind::Table,
            is_read_only: false,
            schemas,
            ..raw
        }
    }

    /// Fails with a sentence if the key, or one of the `used` columns, is no longer as in `earlier`.
    pub(crate) fn check_columns<'a>(
        &self,
        earlier: &Self,
        used: impl IntoIterator<Item = &'a TypedColumn>,
    ) -> Result<()> {
        if self.key != earlier.key {
            return Err(Error::statement(format!(
                "The key of {} has changed. {}",
                self.name,
                Self::CHANGE_ADVICE
            )));
        }

        let is_kept = |column: &TypedColumn| {
            self.columns.contains(column)
                && self.counts_millis(&column.name) == earlier.counts_millis(&column.name)
        };
        let Some(column) = used.into_iter().find(|column| !is_kept(column)) else { return Ok(()) };
        let exists = self.columns.iter().any(|current| current.name == column.name);
        let change = if exists { "has another type now" } else { "was dropped or renamed" };
        Err(Error::statement(format!(
            "The column {} of {} {change}. {}",
            column.name,
            self.name,
            Self::CHANGE_ADVICE
        )))
    }
}
