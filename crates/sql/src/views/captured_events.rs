//! Reads the row in a change event of a captured table, from JSON or from Avro.

use bytes::Bytes;
use formats::codec::CodecError;
use formats::codec::json::{members, write_value};
use formats::data::decimal::{Decimal, Rounding};
use num_bigint::BigInt;
use standard_sql::views::{Type, TypedColumn, json};

use super::Captured;
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;
use crate::record_formats::schema_registry::{Readers, SchemasRef};

const NO_EVENT: &str = "it is not a change event";

/// Reads some columns of one table.
pub(crate) struct EventReader {
    columns: Vec<TypedColumn>,
    /// For each column, how many microseconds one unit of its Avro times is.
    units: Vec<i64>,
    key: Vec<String>,
    readers: Readers,
}

fn misfit(column: &TypedColumn) -> CodecError {
    CodecError::new(format!("its value of {} does not fit the column's type", column.name))
}

impl EventReader {
    pub(crate) fn new(table: &Captured, columns: Vec<TypedColumn>, schemas: &SchemasRef) -> Self {
        let units =
            columns.iter().map(|column| if table.counts_millis(&column.name) { 1000 } else { 1 }).collect();
        Self { columns, units, key: table.key.clone(), readers: Readers::new(schemas) }
    }

    /// Returns the row in a change event, or `None` for a delete. A column that is newer than the event is null.
    pub(crate) fn read(&self, event: &Bytes) -> Result<Option<Vec<Value>>, CodecError> {
        if event.first() == Some(&0) { self.read_avro(event) } else { self.read_json(event) }
    }

    fn missing_value(&self, column: &TypedColumn) -> Result<Value, CodecError> {
        if self.key.contains(&column.name) {
            return Err(CodecError::new(format!(
                "it is older than the key column {}; see `ottla status`",
                column.name
            )));
        }
        Ok(Value::Null)
    }

    fn read_json(&self, event: &[u8]) -> Result<Option<Vec<Value>>, CodecError> {
        let parts = members(std::str::from_utf8(event).map_err(|_| NO_EVENT)?).map_err(|_| NO_EVENT)?;
        let (_, after) = parts.iter().find(|(name, _)| name == "after").ok_or(NO_EVENT)?;
        if after.get() == "null" {
            return Ok(None);
        }
        let cells = members(after.get()).map_err(|_| NO_EVENT)?;

        // The columns are usually in the order of the cells, so each search starts after the previous match.
        let mut rest = cells.iter().cycle();
        let value = |column: &TypedColumn| match rest
            .by_ref()
            .take(cells.len())
            .find(|(name, _)| *name == column.name)
        {
            Some((_, raw)) => read_cell(raw.get(), &column.kind).ok_or_else(|| misfit(column)),
            None => self.missing_value(column),
        };
        self.columns.iter().map(value).collect::<Result<_, _>>().map(Some)
    }

    fn read_avro(&self, event: &Bytes) -> Result<Option<Vec<Value>>, CodecError> {
        // The decoder's error is dropped, because it could show a schema that the user may not see.
        let (event, kind) =
            self.readers.read(event).map_err(|_| "it is not Avro with a schema of this server's registry")?;
        let (Value::Struct(parts), SqlType::Struct(fields)) = (&event, &kind) else {
            return Err(NO_EVENT.into());
        };
        let (cells, fields) = match find(parts, fields, "after") {
            Some((Value::Null, _)) => return Ok(None),
            Some((Value::Struct(cells), SqlType::Struct(fields))) => (cells, fields),
            _ => return Err(NO_EVENT.into()),
        };

        let value = |(column, unit): (&TypedColumn, &i64)| match find(cells, fields, &column.name) {
            Some((cell, written)) => {
                convert_cell(cell, written, &column.kind, *unit).ok_or_else(|| misfit(column))
            }
            None => self.missing_value(column),
        };
        self.columns.iter().zip(&self.units).map(value).collect::<Result<_, _>>().map(Some)
    }
}

fn find<'a>(values: &'a [Value], fields: &'a [Field], name: &str) -> Option<(&'a Value, &'a SqlType)> {
    values.iter().zip(fields).find(|(_, field)| field.name == name).map(|(value, field)| (value, &field.kind))
}

fn read_cell(raw: &str, kind: &Type) -> Option<Value> {
    match kind {
        _ if raw == "null" => Some(Value::Null),
        // Integers are parsed strictly here, because `json::read` would cut a fraction off.
        Type::Int16 => raw.parse::<i16>().ok().map(|number| Value::Integer(number.into())),
        Type::Int32 => raw.parse().ok().map(Value::Integer),
        Type::Int64 => raw.parse().ok().map(Value::Bigint),
        // MySQL's TIME is a duration and can be negative, which a time of day cannot.
        Type::Time(_) if raw.trim_start_matches('"').starts_with('-') => None,
        Type::Text if !raw.starts_with('"') => Some(Value::text(raw)),
        Type::WideDecimal(_, scale)
            if raw
                .split_once('.')
                .is_some_and(|(_, digits)| digits.trim_end_matches('0').len() > *scale as usize) =>
        {
            let rounded = raw.parse::<Decimal>().ok()?.rescaled(*scale as u32, Rounding::HalfUp);
            crate::expression::problem(format!("a captured numeric is rounded to {scale} decimal places"));
            json::read(&rounded.to_string(), kind)
        }
        _ => json::read(raw, kind),
    }
}

/// Converts a value of Avro, which has the type `written`, to the column type `kind`. `unit_micros` is the number of
/// microseconds in one unit of a time or timestamp. Returns `None` if the value does not fit.
fn convert_cell(cell: &Value, written: &SqlType, kind: &Type, unit_micros: i64) -> Option<Value> {
    match (kind, cell, written) {
        (_, Value::Null, _)
        | (Type::Boolean, Value::Boolean(_), _)
        | (Type::Int32, Value::Integer(_), _)
        | (Type::Int64, Value::Bigint(_), _)
        | (Type::Float32 | Type::Float64, Value::Double(_), _)
        | (Type::Text, Value::String(_), _)
        | (Type::Bytes, Value::Bytes(_), _) => Some(cell.clone()),
        (Type::Time(_), ..) if cell.as_i64()? < 0 => None,
        (Type::Date, Value::Integer(days) | Value::Date(days), _) => Some(Value::Date(*days)),
        (
            Type::Time(_) | Type::Timestamp(..),
            Value::Integer(_) | Value::Bigint(_) | Value::Time(_) | Value::Timestamp(_),
            _,
        ) => cell.as_i64()?.checked_mul(unit_micros).map(Value::Bigint),
        // Debezium's decimal of a variable scale.
        (Type::WideDecimal(..), Value::Struct(parts), _) => {
            let [Value::Integer(scale), Value::Bytes(digits)] = &parts[..] else { return None };
            let number: Decimal =
                format!("{}e{}", BigInt::from_signed_bytes_be(digits), -i64::from(*scale)).parse().ok()?;
            read_cell(&number.to_string(), kind)
        }
        (Type::Array(kind), Value::Array(items), SqlType::Array(written)) => {
            let items = items.iter().map(|item| convert_cell(item, written, kind, unit_micros));
            items.collect::<Option<_>>().map(Value::Array)
        }

        // Any other value is converted through its JSON text, with dates and times as numbers (`false`).
        _ => {
            let mut text = String::new();
            write_value(&mut text, cell, written, false);
            read_cell(&text, kind)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_gives_a_row_a_delete_or_the_column_that_does_not_fit() {
        let columns = [("n", Type::Int32), ("x", Type::WideDecimal(50, 20))]
            .map(|(name, kind)| TypedColumn { name: name.to_owned(), kind, has_time_texts: false });
        let reader =
            EventReader::new(&Captured::of(Default::default()), columns.into(), &SchemasRef::default());
        let read = |event: &'static str| reader.read(&event.into());
        assert_eq!(read(r#"{"after":{"other":1,"n":2}}"#), Ok(Some(vec![Value::Integer(2), Value::Null])));
        assert_eq!(read(r#"{"before":{"n":2},"after":null}"#), Ok(None));
        for (event, cause) in [
            (r#"{"after":{"n":1.5}}"#, "value of n"),
            (r#"{"after":{"x":1e40}}"#, "value of x"),
            (r#"{"n":1}"#, "not a change event"),
            ("\0\0\0\0\x01", "not Avro"),
        ] {
            assert!(read(event).unwrap_err().to_string().contains(cause), "{event}");
        }
    }
}
