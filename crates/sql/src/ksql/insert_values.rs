//! INSERT INTO … VALUES: one record of literals and functions.

use bytes::Bytes;
use client::Record;

use crate::data::schema::Role;
use crate::data::types::SqlType;
use crate::data::value::{Key, Row, Value};
use crate::error::{Error, Result, did_you_mean};
use crate::expression::{compile, compile_as, problems};
use crate::ksql::catalog::{Catalog, Source};
use crate::ksql::streaming_query::{key_serde, row_serde};
use crate::record_formats::json::read_value;
use crate::syntax::expression::Expression;
use crate::syntax::parser::identifier;
use crate::syntax::print::quoted;
use crate::syntax::statement::Kind;

/// Returns the source to insert into, or an error that suggests a similar name.
pub(crate) fn target<'a>(catalog: &'a Catalog, name: &str) -> Result<&'a Source> {
    if let Some(source) = catalog.sources.get(name) {
        if !source.key.envelopes.is_empty() || !source.value.envelopes.is_empty() {
            return Err(Error::statement(format!(
                "Cannot insert values into {name}, whose records have Connect's envelopes."
            )));
        }
        return Ok(source);
    }

    let other = catalog.sources.keys().find(|known| known.eq_ignore_ascii_case(name));
    let hint = match other {
        Some(known) if *known == known.to_uppercase() => {
            format!(" Did you mean {known}? Remove the quotes from its name.")
        }
        Some(known) => format!(" Did you mean \"{known}\"? In double quotes its case counts."),
        None => did_you_mean(name, catalog.sources.keys().map(String::as_str)),
    };
    Err(Error::statement(format!(
        "Cannot insert values into an unknown stream/table: {}{hint}",
        quoted(name)
    )))
}

/// Builds a record from the values. Empty `columns` stand for all columns of the source, and a column that is not
/// named is null. The record's timestamp is ROWTIME if given, and otherwise `now`.
pub(crate) fn record(source: &Source, columns: &[String], values: &[Expression], now: i64) -> Result<Record> {
    let name = &source.name;
    if source.is_read_only {
        return Err(Error::statement(format!(
            "Cannot insert values into read-only {}: {name}",
            source.kind.word()
        )));
    }
    if source.windowing.is_some() {
        return Err(Error::statement(format!("Cannot insert values into windowed stream/table: {name}")));
    }

    let is_header = |role: &Role| matches!(role, Role::Headers | Role::Header(_));
    let names: Vec<&str> = if columns.is_empty() {
        source.schema.0.iter().map(|column| column.name.as_str()).collect()
    } else {
        columns.iter().map(String::as_str).collect()
    };
    let headers: Vec<&str> = names
        .iter()
        .copied()
        .filter(|name| source.schema.find(name).is_some_and(|column| is_header(&column.role)))
        .collect();
    if !headers.is_empty() {
        return Err(Error::statement(format!("Cannot insert into HEADER columns: {}", headers.join(", "))));
    }
    if names.len() != values.len() {
        let text = format!(
            "Expected a value for each column. Expected Columns: {}. Got {} values.",
            names.join(", "),
            values.len()
        );
        return Err(Error::statement(text));
    }

    let mut given: Vec<(&str, Value)> = Vec::new();
    for (column, value) in names.into_iter().zip(values) {
        let kind = match source.schema.find(column) {
            Some(known) => known.kind.clone(),
            None if column == "ROWTIME" => SqlType::Bigint,
            None => {
                let near = did_you_mean(column, source.schema.0.iter().map(|known| known.name.as_str()));
                return Err(Error::statement(format!(
                    "Column name {} does not exist.{near}",
                    quoted(column)
                )));
            }
        };

        let compiled = compile_as(value, &[], &kind).map_err(|error| {
            Error::statement(format!("Failed to insert into {}: {}", quoted(column), error.message))
        })?;
        // Evaluation records its errors per thread, and `problems` takes them. This call discards those that other
        // statements have left.
        problems();
        let stored = compiled.evaluate(&[]);

        // This fails if the evaluation has exceeded the budget of one row.
        crate::budget::check()?;

        // Coercing a literal to its column's type may drop its fraction, but nothing else.
        if matches!(value, Expression::Bigint(_) | Expression::Decimal(_) | Expression::Double(_))
            && matches!(kind, SqlType::Integer | SqlType::Bigint)
            && let (Some(stored), Some(meant)) =
                (stored.as_f64(), compile(value, &[])?.evaluate(&[]).as_f64())
            && (stored - meant).abs() >= 1.0
        {
            return Err(Error::statement(format!(
                "Failed to insert into {}: {value} is too large for {kind}",
                quoted(column)
            )));
        }

        given.push((column, stored));
        if let Some(problem) = problems().first() {
            return Err(Error::statement(format!("Failed to insert into {}: {problem}", quoted(column))));
        }
    }

    encoded(source, now, |name| {
        given.iter().find(|(known, _)| *known == name).map_or(Value::Null, |(_, value)| value.clone())
    })
}

/// Builds a record from a JSON object. Quoted names in it are case-sensitive.
pub(crate) fn from_json(
    source: &Source,
    fields: &serde_json::Map<String, serde_json::Value>,
    now: i64,
) -> Result<Record> {
    let mut given: Vec<(String, Value)> = Vec::new();
    for (name, value) in fields {
        let name = identifier(name);
        let kind = match source.schema.find(&name) {
            Some(column) if matches!(column.role, Role::Key | Role::Value) => column.kind.clone(),
            None if name == "ROWTIME" => SqlType::Bigint,
            _ => {
                let near = did_you_mean(&name, source.schema.0.iter().map(|known| known.name.as_str()));
                return Err(Error::statement(format!("Column name {} does not exist.{near}", quoted(&name))));
            }
        };
        let value = read_value(&value.to_string(), &kind)
            .map_err(|why| Error::statement(format!("Can't coerce a field of {}: {why}", quoted(&name))))?;
        given.push((name, value));
    }

    encoded(source, now, |name| {
        given.iter().find(|(known, _)| known == name).map_or(Value::Null, |(_, value)| value.clone())
    })
}

/// Serializes a record for the source's topic. `value` returns the value of a column, or of ROWTIME, by name.
fn encoded(source: &Source, now: i64, value: impl Fn(&str) -> Value) -> Result<Record> {
    let name = &source.name;
    let row = |role: &Role| -> Vec<Value> {
        source
            .schema
            .0
            .iter()
            .filter(|column| column.role == *role)
            .map(|column| value(&column.name))
            .collect()
    };
    let (key, row) = (Key::of(row(&Role::Key)), Row(row(&Role::Value)));
    if source.kind == Kind::Table && key.columns.iter().any(Value::is_null) {
        return Err(Error::statement(format!(
            "Failed to insert values into '{name}'. Value for primary key column(s) is required for tables"
        )));
    }

    let mut record = Record::new(source.topic.as_str()).timestamp(value("ROWTIME").as_i64().unwrap_or(now));
    let written = |bytes: std::result::Result<Bytes, streams::BoxError>| {
        bytes.map_err(|error| Error::statement(format!("Failed to insert values into '{name}'. {error}")))
    };

    // The key's serde needs no window size (`None`). `is_null` says that the format writes these values as a null key
    // or value, as DELIMITED does for a single null column.
    let (keys, rows) = (key_serde(source, None)?, row_serde(source)?);
    if !keys.is_null(&key) {
        record.key = Some(written(keys.serialize(&source.topic, &key))?);
    }
    if !rows.is_null(&row) {
        record.value = Some(written(rows.serialize(&source.topic, &row))?);
    }
    Ok(record)
}
