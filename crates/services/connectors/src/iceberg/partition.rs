//! The partition specs of new tables.

use connect::{Error, Result, Schema, Value, Warnings};
use serde_json::{Value as Json, json};

use super::changes::field_at;
use super::types::FIELD_ID;

/// A time early in 1973, in milliseconds since 1970. A smaller number is more likely a time in seconds.
const MILLIS_MIN: i64 = 100_000_000_000;

/// Parses `day(ts), bucket(id, 16), region` into columns and their transforms.
pub(super) fn parse_terms(text: &str) -> Result<Vec<(&str, String)>> {
    // Commas inside parentheses do not separate terms. A transform may be written in the plural, as in `days(ts)`.
    let mut depth = 0;
    let terms = text.split(move |letter| {
        depth += i32::from(letter == '(') - i32::from(letter == ')');
        letter == ',' && depth == 0
    });

    let parse = |term| {
        let Some((function, rest)) = str::split_once(term, '(') else {
            return Some((term, "identity".to_owned()));
        };
        match (
            function.trim().to_lowercase().trim_end_matches('s'),
            &*rest.strip_suffix(')')?.split(',').map(str::trim).collect::<Vec<_>>(),
        ) {
            (unit @ ("year" | "month" | "day" | "hour"), [column]) => Some((*column, unit.to_owned())),
            (function @ ("bucket" | "truncate"), [column, width]) => Some((
                *column,
                format!("{function}[{}]", width.parse::<i32>().ok().filter(|width| *width > 0)?),
            )),
            _ => None,
        }
    };
    let invalid = |term| {
        Error::config(format!(
            "'{term}' is not a column, year(column), month, day, hour, bucket(column, N) or truncate(column, N)"
        ))
    };

    terms
        .map(str::trim)
        .filter(|term| !term.is_empty())
        .map(|term| parse(term).ok_or_else(|| invalid(term)))
        .collect()
}

/// Gives a new table's column a temporal type if a partition term takes its year, month, day or hour. This is needed
/// because JSON has only text or a number for a time. `text` has the partition terms, `definition` is the table's
/// schema, and `first` is the value of the table's first record.
pub(super) fn make_sources_temporal(
    text: &str,
    definition: &mut Json,
    first: &Value,
    warnings: &Warnings,
) -> Result<()> {
    for (column, transform) in parse_terms(text)? {
        let kind = column.split('.').try_fold(&mut *definition, |kind, name| {
            let fields = kind.get_mut("fields")?.as_array_mut()?;
            fields.iter_mut().find(|field| field["name"] == name)?.get_mut("type")
        });
        let is_temporal = ["year", "month", "day", "hour"].contains(&&*transform);
        let Some(kind) = kind.filter(|kind| is_temporal && (**kind == "string" || **kind == "long")) else {
            continue;
        };

        let value = field_at(first, column).unwrap_or(&Value::Null);
        if value.as_i64().is_some_and(|number| number.unsigned_abs() < MILLIS_MIN as u64) {
            let advice = "If it is in seconds, add a TimestampConverter with unix.precision=seconds, and create the table again";
            warnings.warn(
                &format!("the field {column}"),
                format_args!("{value} is read as milliseconds since 1970. {advice}"),
            );
        }

        let is_date =
            transform != "hour" && value.as_str().is_some_and(|text| text.len() == "2025-01-01".len());
        *kind = if is_date { "date" } else { "timestamptz" }.into();
    }
    Ok(())
}

/// Returns the partition spec that the terms in `text` define for a new table with this schema.
pub(super) fn define(text: &str, schema: &Schema) -> Result<Json> {
    let field = |((column, transform), id): ((&str, String), i32)| {
        let source = column
            .split('.')
            .try_fold(schema, |schema, name| schema.fields().get(name).map(|field| &**field));
        let source = source.and_then(|source| source.parameters.get(FIELD_ID)?.parse::<i32>().ok());
        let suffix = transform.split('[').next().unwrap_or_default().replace("truncate", "trunc");
        let name = if transform == "identity" { column.to_owned() } else { format!("{column}_{suffix}") };
        let source = source.ok_or_else(|| {
            Error::data(format!("the record has no field {column} to partition the table by"))
        })?;
        Ok(json!({"source-id": source, "field-id": id, "name": name, "transform": transform}))
    };

    // Iceberg numbers partition fields from 1000.
    let fields = parse_terms(text)?.into_iter().zip(1000..).map(field).collect::<Result<Json>>()?;
    Ok(json!({"spec-id": 0, "fields": fields}))
}

#[cfg(test)]
mod tests {
    #[test]
    fn terms_are_split_outside_parentheses() {
        assert_eq!(
            super::parse_terms("days(ts), bucket(a.b, 4),c").unwrap(),
            [("ts", "day".into()), ("a.b", "bucket[4]".into()), ("c", "identity".into())]
        );
    }
}
