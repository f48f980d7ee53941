//! A database table that Connect captures: its columns with their exact types, and the rows in its change events.

use analytics::Name;
use analytics::views::{Type, TypedColumn, Unit, json};
use formats::captured::TableDescription;
use formats::codec::json::members;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use crate::catalog::Source;
use crate::data::value::Value;
use crate::syntax::statement::Kind;

/// A `numeric` without limits. It leaves room for a product.
const UNLIMITED_DECIMAL: Type = Type::WideDecimal(50, 20);

/// A view stores this, so the names of the fields are part of the command topic's format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Captured {
    pub(crate) name: Name,
    pub(crate) topic: String,
    pub(crate) topic_id: String,
    pub(crate) columns: Vec<TypedColumn>,
    /// The columns of its primary key.
    key: Vec<String>,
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

/// Converts a schema of Connect. What SQL has no type for is text.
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

impl Captured {
    pub(crate) fn of(description: TableDescription) -> Self {
        let column = |field: &Json| TypedColumn {
            name: field["field"].as_str().unwrap_or_default().to_owned(),
            kind: column_type(field),
            has_time_texts: false,
        };
        Self {
            columns: description.row["fields"].as_array().into_iter().flatten().map(column).collect(),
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

    /// Its topic, for table shards. They are loaded on demand. Its id is negative, unlike those of statements.
    pub(crate) fn as_source(&self) -> Source {
        let hash = self.topic_id.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
        Source {
            id: hash as i64 | i64::MIN,
            name: self.name.to_string(),
            kind: Kind::Table,
            is_read_only: false,
            ..Source::raw(&self.topic)
        }
    }

    /// Fails with a sentence that names the first of these columns that the table no longer has in that form.
    pub(crate) fn check_columns<'a>(
        &self,
        used: impl IntoIterator<Item = &'a TypedColumn>,
    ) -> Result<(), String> {
        let Some(column) = used.into_iter().find(|column| !self.columns.contains(column)) else {
            return Ok(());
        };
        let exists = self.columns.iter().any(|own| own.name == column.name);
        let change = if exists { "has another type now" } else { "was dropped or renamed" };
        Err(format!("The column {} of {} {change}. Create the view again.", column.name, self.name))
    }
}

fn read_cell(raw: &str, kind: &Type) -> Option<Value> {
    match kind {
        _ if raw == "null" => Some(Value::Null),
        // The reader of other JSON would cut a fraction off.
        Type::Int16 => raw.parse::<i16>().ok().map(|number| Value::Integer(number.into())),
        Type::Int32 => raw.parse().ok().map(Value::Integer),
        Type::Int64 => raw.parse().ok().map(Value::Bigint),
        Type::Text if !raw.starts_with('"') => Some(Value::text(raw)),
        Type::WideDecimal(_, scale)
            if raw.split_once('.').is_some_and(|(_, digits)| digits.len() > *scale as usize) =>
        {
            None
        }
        _ => json::read(raw, kind),
    }
}

/// Returns some columns of the row in a change event, or `None` for a delete. A column that is newer than the event is null.
pub(crate) fn read_event(event: &[u8], columns: &[TypedColumn]) -> Result<Option<Vec<Value>>, String> {
    let invalid = || "it is not a change event".to_owned();
    let parts = members(std::str::from_utf8(event).map_err(|_| invalid())?).map_err(|_| invalid())?;
    let (_, after) = parts.iter().find(|(name, _)| name == "after").ok_or_else(invalid)?;
    if after.get() == "null" {
        return Ok(None);
    }
    let cells = members(after.get()).map_err(|_| invalid())?;
    // The columns are usually in the order of the cells, so each search starts after the last.
    let mut rest = cells.iter().cycle();
    let value =
        |column: &TypedColumn| match rest.by_ref().take(cells.len()).find(|(name, _)| *name == column.name) {
            Some((_, raw)) => read_cell(raw.get(), &column.kind)
                .ok_or_else(|| format!("its value of {} does not fit the column's type", column.name)),
            None => Ok(Value::Null),
        };
    columns.iter().map(value).collect::<Result<_, _>>().map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_gives_a_row_a_delete_or_the_column_that_does_not_fit() {
        let columns = [("n", Type::Int32), ("x", UNLIMITED_DECIMAL)].map(|(name, kind)| TypedColumn {
            name: name.to_owned(),
            kind,
            has_time_texts: false,
        });
        let read = |event: &str| read_event(event.as_bytes(), &columns);
        assert_eq!(read(r#"{"after":{"other":1,"n":2}}"#), Ok(Some(vec![Value::Integer(2), Value::Null])));
        assert_eq!(read(r#"{"before":{"n":2},"after":null}"#), Ok(None));
        for (event, cause) in [
            (r#"{"after":{"n":1.5}}"#, "value of n"),
            (r#"{"after":{"x":0.000000000000000000001}}"#, "value of x"),
            (r#"{"n":1}"#, "not a change event"),
        ] {
            assert!(read(event).unwrap_err().contains(cause), "{event}");
        }
    }
}
