//! Converts values to the types of a table's columns. A value that would change is an error.

use connect::data::{Decimal, Kind, Logical};
use connect::{Error, Result, SchemaRef, Struct, Value};

use super::types::UNSUPPORTED;
use crate::common::parquet_file::{ICEBERG_TYPE, fitted};
use crate::common::sql_datetime::{self, Zone};

/// The year 10000 in milliseconds. A larger number has another unit.
const MILLIS_MAX: i64 = 253_402_300_800_000;

#[derive(Default)]
pub(super) struct Converter {
    pub(super) ignores_case: bool,
    /// A field that has no column.
    pub(super) unmatched: Option<String>,
}

impl Converter {
    pub(super) fn convert(&mut self, value: &Value, column: &SchemaRef) -> Result<Value> {
        let own = |name: &str| column.parameters.get(name).map(String::as_str);
        let exact = |number: i64| Some(number as f64).filter(|_| number.unsigned_abs() <= 1 << 53);
        let converted = match (&column.kind, value) {
            (_, Value::Null) if column.optional => Some(Value::Null),
            (_, Value::Null) => return Err(Error::data("the column is required, but has no value")),
            (Kind::Struct(_), Value::Struct(_) | Value::Map(_)) => Some(self.structure(value, column)?),
            (Kind::Array(of), Value::Array(items)) => {
                Some(Value::Array(items.iter().map(|item| self.convert(item, of)).collect::<Result<_>>()?))
            }
            (Kind::Map(keys, values), Value::Map(map)) => {
                let entries = map
                    .iter()
                    .map(|(key, value)| Ok((self.convert(key, keys)?, self.convert(value, values)?)));
                Some(Value::Map(Box::new(entries.collect::<Result<_>>()?)))
            }
            (Kind::String, Value::String(_))
            | (Kind::Boolean, Value::Boolean(_))
            | (Kind::Float32, Value::Float32(_))
            | (Kind::Float64, Value::Float64(_)) => Some(value.clone()),
            (Kind::String, Value::Struct(_) | Value::Map(_) | Value::Array(_)) => {
                Some(crate::common::json::text(value).into())
            }
            (Kind::String, Value::Bytes(bytes)) => std::str::from_utf8(bytes).ok().map(Value::from),
            (Kind::String, other) => Some(other.to_string().into()),
            (Kind::Bytes, _) if own(ICEBERG_TYPE).is_some() => match value {
                Value::Decimal(number) => Some(fitted(number, column)?.into()),
                Value::Date(_) | Value::Time(_) | Value::Timestamp(_) => None,
                other => other
                    .to_string()
                    .parse::<Decimal>()
                    .ok()
                    .map(|number| fitted(&number, column))
                    .transpose()?
                    .map(Value::from),
            },
            (Kind::Bytes, Value::Bytes(_)) if own(UNSUPPORTED).is_none() => Some(value.clone()),
            (Kind::Int64, _) if let Some(kind) = own(ICEBERG_TYPE) => match (kind, value) {
                ("time", Value::Time(millis)) => Some(i64::from(*millis) * 1000),
                ("time", Value::String(text)) => {
                    sql_datetime::read_time(text).filter(|micros| (0..86_400_000_000).contains(micros))
                }
                ("time", _) => None,
                (_, Value::String(text)) => sql_datetime::read_timestamp(text, Zone::default())
                    .filter(|_| text.as_bytes().get(4) == Some(&b'-')),
                (_, Value::Timestamp(millis) | Value::Int64(millis)) => {
                    (-MILLIS_MAX..MILLIS_MAX).contains(millis).then(|| millis * 1000)
                }
                _ => None,
            }
            .map(Value::Int64),
            (Kind::Int32, Value::String(text)) if column.logical() == Some(Logical::Date) => {
                sql_datetime::read_date(text)
                    .filter(|_| text.as_bytes().get(4) == Some(&b'-'))
                    .map(Value::Date)
            }
            (Kind::Int32, Value::Date(days)) if column.logical().is_some() => Some(Value::Date(*days)),
            (Kind::Int32, _) => value
                .as_i64()
                .and_then(|number| number.try_into().ok())
                .map(if column.logical().is_some() { Value::Date } else { Value::Int32 }),
            (Kind::Int64, Value::Float64(number)) => {
                Some(*number as i64).filter(|whole| exact(*whole) == Some(*number)).map(Value::Int64)
            }
            (Kind::Int64, _) => value.as_i64().map(Value::Int64),
            (Kind::Float64, Value::Float32(number)) => Some(Value::Float64((*number).into())),
            (Kind::Float64, Value::Decimal(number)) => number.fits_f64().then(|| number.to_f64().into()),
            (Kind::Float64, _) => value.as_i64().and_then(exact).map(Value::Float64),
            (Kind::Float32, _) => value
                .to_string()
                .parse::<f32>()
                .ok()
                .filter(|number| number.to_string().parse::<f64>().ok() == value.to_string().parse().ok())
                .map(Value::Float32),
            _ => None,
        };
        converted.ok_or_else(|| {
            let kind =
                own(ICEBERG_TYPE).or(own(UNSUPPORTED)).map_or_else(|| column.kind.to_string(), str::to_owned);
            Error::data(format!(
                "the {} {:.60} does not fit a column of type {kind}",
                value.kind(),
                value.to_string()
            ))
        })
    }

    fn structure(&mut self, value: &Value, column: &SchemaRef) -> Result<Value> {
        let (fields, mut given) = (column.fields(), vec![&Value::Null; column.fields().len()]);
        let mut place = |name: &str, value, is_typed: bool| {
            let in_other_case =
                || fields.iter().position(|(own, _)| self.ignores_case && own.eq_ignore_ascii_case(name));
            match fields.index_of(name).or_else(in_other_case) {
                Some(index) => given[index] = value,
                None if is_typed || !Value::is_null(value) => self.unmatched = Some(name.to_owned()),
                None => {}
            }
        };
        match value {
            Value::Struct(row) => row.iter().for_each(|(name, value)| place(name, value, true)),
            Value::Map(map) => {
                map.iter().for_each(|(name, value)| place(name.as_str().unwrap_or_default(), value, false))
            }
            _ => {}
        }
        let values = fields
            .iter()
            .zip(given)
            .map(|((name, field), value)| self.convert(value, field).map_err(|error| error.within(name)));
        Struct::of(column.clone(), values.collect::<Result<_>>()?).map(Value::Struct)
    }
}
