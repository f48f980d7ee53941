//! Partition specs, and the partition of a row.

use connect::data::{Kind, Logical};
use connect::{Error, Result, Schema, Value};
use formats::data::calendar::Date;
use serde_json::{Value as Json, json};

use crate::common::parquet_file::{FIELD_ID, ICEBERG_TYPE};

const HOUR_MICROS: i64 = 3_600_000_000;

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

#[derive(Clone, Copy)]
enum Transform {
    Identity,
    Year,
    Month,
    Day,
    Hour,
    Bucket(i32),
    Truncate(i32),
    Void,
}

struct Field {
    /// The indexes that lead to the source column.
    path: Vec<usize>,
    transform: Transform,
}

pub(super) struct Spec {
    pub(super) definition: Json,
    fields: Vec<Field>,
    /// The fields of a partition in a manifest.
    pub(super) avro_fields: Vec<Json>,
}

fn find<'a>(schema: &'a Schema, id: &str) -> Option<(Vec<usize>, &'a Schema)> {
    if schema.parameters.get(FIELD_ID).is_some_and(|own| own == id) {
        return Some((Vec::new(), schema));
    }
    schema.fields().iter().enumerate().find_map(|(index, (_, field))| {
        find(field, id).map(|(path, found)| ([vec![index], path].concat(), found))
    })
}

impl Spec {
    pub(super) fn new(definition: &Json, schema: &Schema) -> Result<Self> {
        let (mut fields, mut avro_fields) = (Vec::new(), Vec::new());
        for field in definition["fields"].as_array().into_iter().flatten() {
            let (path, kind, transform) = Self::field(field, schema).ok_or_else(|| {
                Error::config(format!(
                    "cannot partition by {}: the transform {} is not supported for the type of its column",
                    field["name"], field["transform"]
                ))
            })?;
            let name = field["name"].as_str().unwrap_or_default();
            let is_valid = name.starts_with(|one: char| !one.is_ascii_digit())
                && name.chars().all(|one| one.is_ascii_alphanumeric() || one == '_');
            let name = if is_valid { name.to_owned() } else { format!("field_{}", field["field-id"]) };
            avro_fields.push(
                json!({"name": name, "type": ["null", kind], "default": null, "field-id": field["field-id"]}),
            );
            fields.push(Field { path, transform });
        }
        Ok(Self { definition: definition.clone(), fields, avro_fields })
    }

    /// The path of a field's source, the Avro type of its values, and its transform.
    fn field(field: &Json, schema: &Schema) -> Option<(Vec<usize>, Json, Transform)> {
        let (path, source) = find(schema, &field["source-id"].to_string())?;
        let (date, own) = (
            json!({"type": "int", "logicalType": "date"}),
            source.parameters.get(ICEBERG_TYPE).map(String::as_str),
        );
        let (is_date, is_time) =
            (source.logical() == Some(Logical::Date), own.is_some_and(|own| own.starts_with("timestamp")));
        let kind = match source.kind {
            Kind::Int32 if is_date => date.clone(),
            Kind::Int64 if is_time => {
                json!({"type": "long", "logicalType": "timestamp-micros", "adjust-to-utc": own == Some("timestamptz")})
            }
            Kind::Int32 => "int".into(),
            Kind::Int64 if own.is_none() => "long".into(),
            Kind::String => "string".into(),
            Kind::Boolean => "boolean".into(),
            _ => return None,
        };
        let text = field["transform"].as_str()?;
        let (name, width) =
            text.strip_suffix(']').and_then(|text| text.split_once('[')).unwrap_or((text, "1"));
        let width = width.parse().ok().filter(|width| *width > 0)?;
        let (kind, transform) = match name {
            "identity" => (kind, Transform::Identity),
            "void" => (kind, Transform::Void),
            "bucket" if source.kind != Kind::Boolean => ("int".into(), Transform::Bucket(width)),
            "truncate" if !is_date && !is_time && source.kind != Kind::Boolean => {
                (kind, Transform::Truncate(width))
            }
            "year" if is_date || is_time => ("int".into(), Transform::Year),
            "month" if is_date || is_time => ("int".into(), Transform::Month),
            "day" if is_date || is_time => (date, Transform::Day),
            "hour" if is_time => ("int".into(), Transform::Hour),
            _ => return None,
        };
        Some((path, kind, transform))
    }

    /// The partition of a converted row. Its numbers are all 64 bits wide, as Avro encodes both widths alike.
    pub(super) fn partition(&self, row: &Value) -> Vec<Value> {
        let of = |field: &Field| {
            let source = field.path.iter().try_fold(row, |value, index| {
                if let Value::Struct(row) = value { row.values().get(*index) } else { None }
            })?;
            field.transform.apply(source)
        };
        self.fields.iter().map(|field| of(field).into()).collect()
    }
}

impl Transform {
    fn apply(self, value: &Value) -> Option<Value> {
        let (number, days) = match value {
            Value::Date(days) => (Some(i64::from(*days)), Some(i64::from(*days))),
            other => (other.as_i64(), other.as_i64().map(|micros| micros.div_euclid(24 * HOUR_MICROS))),
        };
        let months = || Date::from_days(days?).map(|date| (date.year() - 1970) * 12 + date.month() - 1);
        Some(match (self, value) {
            (Self::Void, _) | (_, Value::Null) => return None,
            (Self::Identity, _) => number.map_or_else(|| value.clone(), Value::Int64),
            (Self::Year, _) => months()?.div_euclid(12).into(),
            (Self::Month, _) => months()?.into(),
            (Self::Day, _) => days?.into(),
            (Self::Hour, _) => number?.div_euclid(HOUR_MICROS).into(),
            (Self::Bucket(count), Value::String(text)) => {
                i64::from(murmur3(text.as_bytes()) & i32::MAX).rem_euclid(count.into()).into()
            }
            (Self::Bucket(count), _) => {
                i64::from(murmur3(&number?.to_le_bytes()) & i32::MAX).rem_euclid(count.into()).into()
            }
            (Self::Truncate(width), Value::String(text)) => {
                text.chars().take(width as usize).collect::<String>().into()
            }
            (Self::Truncate(width), Value::Int32(number)) => {
                i64::from(number.wrapping_sub(number.rem_euclid(width))).into()
            }
            (Self::Truncate(width), _) => number?.wrapping_sub(number?.rem_euclid(width.into())).into(),
        })
    }
}

/// MurmurHash3, x86, 32 bits, seed 0.
fn murmur3(bytes: &[u8]) -> i32 {
    let mix = |word: u32| word.wrapping_mul(0xcc9e_2d51).rotate_left(15).wrapping_mul(0x1b87_3593);
    let (words, tail) = bytes.as_chunks();
    let hash = words.iter().fold(0, |hash: u32, word| {
        (hash ^ mix(u32::from_le_bytes(*word))).rotate_left(13).wrapping_mul(5).wrapping_add(0xe654_6b64)
    });
    let hash =
        hash ^ mix(tail.iter().rev().fold(0, |word, byte| word << 8 | u32::from(*byte))) ^ bytes.len() as u32;
    let hash = (hash ^ hash >> 16).wrapping_mul(0x85eb_ca6b);
    let hash = (hash ^ hash >> 13).wrapping_mul(0xc2b2_ae35);
    (hash ^ hash >> 16) as i32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transforms_give_the_values_of_the_specification() {
        assert_eq!([murmur3(&34_i64.to_le_bytes()), murmur3(b"iceberg")], [2_017_239_379, 1_210_000_089]);
        for (transform, value, expected) in [
            (Transform::Bucket(16), Value::Int32(34), 2_017_239_379 % 16),
            (Transform::Truncate(10), Value::Int32(-1), -10),
            (Transform::Hour, Value::Int64(-1), -1),
            (Transform::Day, Value::Int64(-1), -1),
            (Transform::Month, Value::Date(-32), -2),
            (Transform::Year, Value::Date(365), 1),
        ] {
            assert_eq!(transform.apply(&value), Some(Value::Int64(expected)));
        }
        assert_eq!(
            parse_terms("days(ts), bucket(a.b, 4),c").unwrap(),
            [("ts", "day".into()), ("a.b", "bucket[4]".into()), ("c", "identity".into())]
        );
    }
}
