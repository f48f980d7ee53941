//! Converts values to the types of a table's columns. The conversions are those that Iceberg's own connector accepts,
//! but a value that would change is an error.

use std::sync::LazyLock;

use base64::Engine;
use connect::data::{Decimal, Kind, Logical};
use connect::{Error, Release, Result, Schema, SchemaRef, Struct, Value, Warnings};

use super::types::{FIELD_ID, ICEBERG_TYPE, NameMatcher};
use crate::common::column_types::{
    ColumnType, DecimalColumn, infinite_timestamp, variable_scale_decimal, warn_of_leading_zeros,
};
use crate::common::sql_datetime::{self, Zone};

/// The year 10000, in milliseconds since 1970. A larger number must be in another unit.
const MILLIS_MAX: i64 = 253_402_300_800_000;
const DAY_MICROS: i64 = 86_400_000_000;

pub(super) struct Converter<'a> {
    pub(super) names: NameMatcher<'a>,
    pub(super) warnings: &'a Warnings,
    /// The release that created the connector.
    pub(super) release: Release,
    /// The name of the last field that was met and has no column.
    pub(super) unmatched: Option<String>,
}

impl Converter<'_> {
    /// Converts a value to the type of `column`. `source` is the value's own schema.
    #[inline]
    pub(super) fn convert(
        &mut self,
        value: &Value,
        source: Option<&Schema>,
        column: &SchemaRef,
    ) -> Result<Value> {
        match (&column.kind, value) {
            (Kind::String, Value::String(_))
            | (Kind::Boolean, Value::Boolean(_))
            | (Kind::Float32, Value::Float32(_))
            | (Kind::Float64, Value::Float64(_)) => Ok(value.clone()),
            (Kind::Int64, Value::Int64(_)) if !column.parameters.contains_key(ICEBERG_TYPE) => {
                Ok(value.clone())
            }
            _ => self.cast(value, source, column),
        }
    }

    /// Converts a value that is nested, or does not have its column's type. `source` is the value's own schema. An arm
    /// gives `None` if the value does not fit. `self.release` is the release that created the connector, whose
    /// conversions the connector keeps.
    #[inline(never)]
    fn cast(&mut self, value: &Value, source: Option<&Schema>, column: &SchemaRef) -> Result<Value> {
        let iceberg_type = || column.parameters.get(ICEBERG_TYPE).map(String::as_str);
        let (key_source, item_source) = match source.map(|source| &source.kind) {
            Some(Kind::Array(item)) => (None, Some(&**item)),
            Some(Kind::Map(key, item)) => (Some(&**key), Some(&**item)),
            _ => (None, None),
        };

        let converted = match (&column.kind, value) {
            (_, Value::Null) if column.optional => Some(Value::Null),
            (_, Value::Null) => return Err(Error::data("the column is required, but has no value")),
            (Kind::Struct(_), Value::Struct(_) | Value::Map(_)) => Some(self.structure(value, column)?),
            (_, Value::Struct(parts))
                if ColumnType::of(parts.schema()) == ColumnType::VariableDecimal
                    && let Some(number) = variable_scale_decimal(value) =>
            {
                return self.convert(&number.into(), None, column);
            }
            (Kind::Array(of), Value::Array(items)) => Some(Value::Array(
                items.iter().map(|item| self.convert(item, item_source, of)).collect::<Result<_>>()?,
            )),
            (Kind::Map(keys, values), Value::Map(map)) => {
                let entries = map.iter().map(|(key, value)| {
                    Ok((self.convert(key, key_source, keys)?, self.convert(value, item_source, values)?))
                });
                let converted: connect::data::Map = entries.collect::<Result<_>>()?;

                // The map does not fit if two keys have become equal.
                (converted.len() == map.len()).then(|| Value::Map(converted.into()))
            }
            (Kind::String, Value::Struct(_) | Value::Map(_) | Value::Array(_)) => {
                Some(crate::common::json::text(value).into())
            }
            (Kind::String, Value::Bytes(bytes)) => std::str::from_utf8(bytes).ok().map(Value::from),
            (Kind::String, Value::Decimal(number)) => Some(number.to_plain_string().into()),

            // `time_of_day` formats a time as `23:59:59.5`, because since 1.2 new tables store times in string
            // columns.
            (Kind::String, _)
                if self.release >= Release::V1_2
                    && let Some(time) = time_of_day(value, source) =>
            {
                Some(time.into())
            }
            (Kind::String, other) => Some(other.to_string().into()),
            (Kind::Boolean, Value::String(text)) => {
                text.to_ascii_lowercase().parse().ok().map(Value::Boolean)
            }
            (Kind::Bytes, _)
                if let ColumnType::Decimal { precision, scale } = ColumnType::of_connect(column) =>
            {
                let digits = DecimalColumn::new(precision, scale);
                decimal(value).map(|number| digits.fit(&number)).transpose()?.map(Value::from)
            }
            (Kind::Bytes, _) => binary(value, iceberg_type()),

            // `infinity` recognizes a captured date or timestamp that is infinite, and gives the value that DuckDB
            // reads as that infinity.
            (Kind::Int32 | Kind::Int64, _)
                if self.release >= Release::V1_1
                    && let Some(infinite) = source.and_then(|source| infinity(value, source, column)) =>
            {
                Some(infinite)
            }

            // An INT64 column with an Iceberg type is a time or a timestamp.
            (Kind::Int64, _) if let Some(kind) = iceberg_type() => self.temporal(value, source, kind)?,
            (Kind::Int64, _) => self.integer(value).map(Value::Int64),
            (Kind::Int32, _) if column.logical() == Some(Logical::Date) => {
                days(value, source).map(Value::Date)
            }
            (Kind::Int32, _) => {
                self.integer(value).and_then(|number| number.try_into().ok()).map(Value::Int32)
            }
            (Kind::Float64, _) => self.double(value, source)?,
            (Kind::Float32, _) => {
                let text = value.to_string();

                // The number fits only if the float prints as the same number.
                text.parse::<f32>()
                    .ok()
                    .filter(|number| number.to_string().parse::<f64>().ok() == text.parse().ok())
                    .map(Value::Float32)
            }
            _ => None,
        };

        converted.ok_or_else(|| type_mismatch(value, column))
    }

    /// Converts a value for a `double` column. Returns `None` if the value does not fit.
    fn double(&self, value: &Value, source: Option<&Schema>) -> Result<Option<Value>> {
        Ok(match value {
            Value::String(text) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => {
                text.parse().ok().map(Value::Float64)
            }
            Value::Float32(number) => Some(Value::Float64((*number).into())),
            _ if let Some(number) = value.as_i64() => {
                (number.unsigned_abs() <= 1 << 53).then_some(Value::Float64(number as f64))
            }
            // A fraction from plain JSON, such as a view's average, arrives as a decimal without a schema, and is
            // rounded.
            Value::Decimal(number)
                if source.is_none()
                    && self.release >= Release::V1_2
                    && !number.fits_f64()
                    && number.to_f64().fract().abs() > 0.0 =>
            {
                self.warnings.lossy(
                    "a double column",
                    format_args!("{value} has more digits"),
                    "it is rounded",
                )?;
                Some(number.to_f64().into())
            }
            _ => decimal(value).filter(Decimal::fits_f64).map(|number| number.to_f64().into()),
        })
    }

    /// Converts a value for a column whose `kind` is `time`, `timestamp` or `timestamptz`, all of which hold microseconds.
    /// Returns `None` if the value does not fit.
    fn temporal(&self, value: &Value, source: Option<&Schema>, kind: &str) -> Result<Option<Value>> {
        let micros = micros(value, source, kind);

        let is_finer = value.as_str().is_some_and(has_nanoseconds)
            || nanos(value, source).is_some_and(|nanos| nanos % 1000 != 0);
        if is_finer && value.as_str().is_none() && self.release < Release::V1_2 {
            return Err(Error::data(format!(
                "{value} has nanoseconds, and does not fit a column of type {kind}"
            )));
        }
        if micros.is_some() && is_finer {
            self.warnings.lossy_record(
                &format!("a {kind} column"),
                format_args!("{value} has nanoseconds"),
                "it keeps the microseconds",
            )?;
        }
        Ok(micros.map(Value::Int64))
    }

    fn integer(&self, value: &Value) -> Option<i64> {
        warn_of_leading_zeros(value, "an integer column", self.warnings);
        integer(value)
    }

    /// Finds the column for a field: by its exact name, then by an alias, and then by a similar name.
    pub(super) fn column_index(&self, name: &str, columns: &Schema) -> Option<usize> {
        let fields = columns.fields();
        let alias =
            || fields.iter().position(|(_, column)| self.names.is_alias(name, &column.parameters[FIELD_ID]));
        let similar = || {
            fields.iter().position(|(column_name, column)| {
                self.names.matches(name, column_name, &column.parameters[FIELD_ID])
            })
        };
        fields.index_of(name).or_else(alias).or_else(similar)
    }

    fn structure(&mut self, value: &Value, columns: &SchemaRef) -> Result<Value> {
        // Most records have exactly the table's columns, in their order.
        let names = || columns.fields().iter().map(|(name, _)| &**name);
        match value {
            Value::Struct(row) if row.iter().map(|(name, _)| name).eq(names()) => {
                let sources = row.schema().fields().iter().map(|(_, source)| Some(&**source));
                self.in_order(row.values().iter().zip(sources), columns)
            }
            Value::Map(map) if map.keys().map(Value::as_str).eq(names().map(Some)) => {
                self.in_order(map.values().map(|value| (value, None)), columns)
            }
            _ => self.by_name(value, columns),
        }
    }

    /// Converts a struct or map whose fields must be matched to the columns by name.
    fn by_name(&mut self, value: &Value, columns: &SchemaRef) -> Result<Value> {
        let mut given = vec![(&Value::Null, None); columns.fields().len()];
        let mut place = |name: &str, value, source: Option<_>| {
            match self.column_index(name, columns) {
                None if source.is_some() || !Value::is_null(value) => self.unmatched = Some(name.to_owned()),
                Some(index) if given[index].0.is_null() => given[index] = (value, source),
                Some(index) if !value.is_null() && given[index].0 != value => {
                    return Err(Error::data(format!("{name} and another field match the same column")));
                }
                _ => {}
            }
            Ok(())
        };

        match value {
            Value::Struct(row) => row
                .schema()
                .fields()
                .iter()
                .zip(row.values())
                .try_for_each(|((name, source), value)| place(name, value, Some(&**source)))?,
            Value::Map(map) => map
                .iter()
                .try_for_each(|(name, value)| place(name.as_str().unwrap_or_default(), value, None))?,
            _ => {}
        }
        self.in_order(given, columns)
    }

    /// Converts a row. `given` has a value and that value's own schema for each column, in the columns' order.
    fn in_order<'v>(
        &mut self,
        given: impl IntoIterator<Item = (&'v Value, Option<&'v Schema>)>,
        columns: &SchemaRef,
    ) -> Result<Value> {
        let mut values = Vec::with_capacity(columns.fields().len());
        for ((name, column), (value, source)) in columns.fields().iter().zip(given) {
            values.push(self.convert(value, source, column).map_err(|error| error.within(name))?);
        }
        Struct::of(columns.clone(), values).map(Value::Struct)
    }
}

/// Returns the error for a value that cannot be converted to its column's type, with a remedy where one is known.
fn type_mismatch(value: &Value, column: &Schema) -> Error {
    let kind = match column.parameters.get(ICEBERG_TYPE) {
        Some(iceberg_type) => iceberg_type.clone(),
        None if column.logical().is_some() => "date".to_owned(),
        None => column.kind.to_string(),
    };

    let is_fraction_for_integer =
        matches!((&column.kind, value), (Kind::Int32 | Kind::Int64, Value::Float64(_) | Value::Decimal(_)));
    let advice = if is_fraction_for_integer {
        ". Iceberg cannot give an integer column fractions: rename it and add a double or decimal column under its name, or create the table with one"
    } else if kind.starts_with("time") || kind == "date" {
        ". To keep such values, rename the column and add a string column under its name"
    } else {
        ""
    };
    Error::data(format!(
        "the {} {:.60} does not fit a column of type {kind}{advice}",
        value.kind(),
        value.to_string()
    ))
}

fn decimal(value: &Value) -> Option<Decimal> {
    match value {
        Value::Decimal(number) => Some(number.clone()),
        Value::String(_) | Value::Float32(_) | Value::Float64(_) => value.to_string().trim().parse().ok(),
        other => other.as_i64().map(|number| Decimal::new(number, 0)),
    }
}

fn integer(value: &Value) -> Option<i64> {
    match value {
        Value::Float64(number) if number.abs() > (1_u64 << 53) as f64 => None,
        _ => value.as_i64().or_else(|| decimal(value)?.rescaled(0)?.unscaled.try_into().ok()),
    }
}

/// Converts a value for a column whose `kind` is `uuid`, `fixed[N]`, or `None` for `binary`. Text is hexadecimal for a
/// UUID, and otherwise Base64, as in JSON.
fn binary(value: &Value, kind: Option<&str>) -> Option<Value> {
    let bytes = match value {
        Value::Bytes(bytes) => bytes.clone(),
        Value::String(text) if kind == Some("uuid") => hex::decode(text.replace('-', "")).ok()?.into(),
        Value::String(text) => base64::engine::general_purpose::STANDARD.decode(text).ok()?.into(),
        _ => return None,
    };
    kind.is_none_or(|kind| kind == "uuid" && bytes.len() == 16 || kind == format!("fixed[{}]", bytes.len()))
        .then_some(Value::Bytes(bytes))
}

/// Returns whether text begins like an ISO date, with a year of four digits. A year of two digits would mean another
/// order of day, month and year.
fn is_iso(text: &str) -> bool {
    text.as_bytes().get(4) == Some(&b'-') && !text.as_bytes().get(10).is_some_and(u8::is_ascii_digit)
}

fn has_nanoseconds(time: &str) -> bool {
    let (_, fraction) = time.split_once('.').unwrap_or_default();
    fraction.bytes().take_while(u8::is_ascii_digit).skip(6).any(|digit| digit != b'0')
}

/// Returns what follows a valid time of day, if that is a UTC offset or nothing.
fn after_time(text: &str) -> Option<&str> {
    static TIME: LazyLock<regex::Regex> = LazyLock::new(|| {
        regex::Regex::new(r"^([01]?[0-9]|2[0-3]):[0-5][0-9](:[0-5][0-9](\.[0-9]+)?)?")
            .expect("the pattern is constant")
    });
    Some(&text[TIME.find(text)?.end()..])
        .filter(|rest| ["", "Z", " UTC"].contains(rest) || rest.trim_start().starts_with(['+', '-']))
}

/// Converts a value to days since 1970, for a date column.
fn days(value: &Value, source: Option<&Schema>) -> Option<i32> {
    match value {
        _ if source
            .and_then(ColumnType::of_debezium)
            .is_some_and(|source_type| source_type != ColumnType::Date) =>
        {
            None
        }
        Value::Date(days) => Some(*days),
        Value::String(text) => sql_datetime::read_date(text).filter(|_| is_iso(text)),
        other => other
            .as_i64()
            .filter(|days| days.unsigned_abs() < (MILLIS_MAX / 86_400_000) as u64)?
            .try_into()
            .ok(),
    }
}

/// If a captured date or timestamp is infinite, returns the value that DuckDB reads as that infinity.
fn infinity(value: &Value, source: &Schema, column: &Schema) -> Option<Value> {
    let count = match (ColumnType::of_debezium(source)?, value) {
        (ColumnType::Date, Value::Int32(days @ (i32::MIN | i32::MAX)))
            if column.logical() == Some(Logical::Date) =>
        {
            return Some(Value::Date(days.signum() * i32::MAX));
        }
        (ColumnType::ZonedTimestamp(_), Value::String(text)) if !is_iso(text) => {
            sql_datetime::read_timestamp(text, Zone::default())?
        }
        (ColumnType::Timestamp(_), Value::Int64(count)) => *count,
        _ => return None,
    };
    let infinite = infinite_timestamp(count)?;
    column.parameters.get(ICEBERG_TYPE)?.starts_with("timestamp").then_some(Value::Int64(infinite))
}

/// Converts a time or timestamp whose Debezium schema names its unit to nanoseconds.
fn nanos(value: &Value, source: Option<&Schema>) -> Option<i128> {
    match ColumnType::of_debezium(source?)? {
        ColumnType::Time(unit) | ColumnType::Timestamp(unit) | ColumnType::ZonedTimestamp(unit) => {
            Some(i128::from(value.as_i64()?) * i128::from(unit.nanos()))
        }
        _ => None,
    }
}

/// Formats a time of day as `23:59:59.5`. A MySQL time may be negative or exceed a day.
fn time_of_day(value: &Value, source: Option<&Schema>) -> Option<String> {
    let nanos = match (value, source.and_then(ColumnType::of_debezium)) {
        (Value::Time(millis), _) => i128::from(*millis) * 1_000_000,
        (_, Some(ColumnType::Time(_))) => nanos(value, source)?,
        _ => return None,
    };
    let seconds = nanos.abs() / 1_000_000_000;
    let sign = if nanos < 0 { "-" } else { "" };
    let text = format!(
        "{sign}{:02}:{:02}:{:02}.{:09}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60,
        nanos.abs() % 1_000_000_000
    );
    Some(text.trim_end_matches('0').trim_end_matches('.').to_owned())
}

/// Converts a value to microseconds, for a column whose `kind` is `time`, `timestamp` or `timestamptz`. A number is in
/// milliseconds, unless its schema, `source`, names another unit. Returns `None` if the value does not fit.
fn micros(value: &Value, source: Option<&Schema>, kind: &str) -> Option<i64> {
    let is_time = kind == "time";
    let micros = match (value, source.and_then(ColumnType::of_debezium)) {
        // `after_time` returns the UTC offset after a valid time, or empty text. In a timestamp, the date has 10
        // characters, and the time begins at index 11.
        (Value::String(text), _) if is_time => {
            sql_datetime::read_time(text).filter(|_| after_time(text) == Some(""))?
        }
        (Value::String(text), _)
            if is_iso(text) && text.get(11..).is_none_or(|time| after_time(time).is_some()) =>
        {
            let instant = sql_datetime::read_timestamp(text, Zone::default())?;
            // A column without a zone keeps the clock time.
            match text.get(10..).and_then(|time| time.find(['+', '-'])) {
                Some(zone) if kind == "timestamp" => {
                    sql_datetime::read_timestamp(&text[..10 + zone], Zone::default())?
                }
                _ => instant,
            }
        }

        // A time of day fits only a `time` column, and no other type does.
        (_, Some(source_type)) if matches!(source_type, ColumnType::Time(_)) != is_time => return None,
        (_, Some(_)) => nanos(value, source)?.div_euclid(1000).try_into().ok()?,
        (Value::Time(millis) | Value::Int32(millis), _) if is_time => i64::from(*millis) * 1000,
        (Value::Timestamp(millis) | Value::Int64(millis), _)
            if (-MILLIS_MAX..MILLIS_MAX).contains(millis) =>
        {
            millis * 1000
        }
        _ => return None,
    };
    (!is_time || (0..DAY_MICROS).contains(&micros)).then_some(micros)
}
