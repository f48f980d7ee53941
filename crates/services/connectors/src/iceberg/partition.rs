//! The partition specs of new tables.

use connect::{Error, Result, Schema};
use serde_json::{Value as Json, json};

use super::types::FIELD_ID;

/// Parses `day(ts), bucket(id, 16), region` into columns and their transforms.
pub(super) fn parse_terms(text: &str) -> Result<Vec<(&str, String)>> {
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

/// The partition spec for a new table with this schema.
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
    Ok(
        json!({"spec-id": 0, "fields": parse_terms(text)?.into_iter().zip(1000..).map(field).collect::<Result<Json>>()?}),
    )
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
