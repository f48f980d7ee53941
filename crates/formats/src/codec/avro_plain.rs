//! Avro values as plain JSON: no wrappers for optional values, times as text, decimals as numbers and bytes as Base64.
//!
//! Invariant: [`parse`] returns the value that [`print`] was given.

use apache_avro::Schema;
use apache_avro::schema::{RecordField, UnionSchema};
use serde_json::Value as Json;

use super::avro::{Names, branch_name, branches, entry, infer, target};
use super::json::{Instants, floating, items, members, members_named, read_exactly, scalar_text, write_text};
use super::protobuf_json::{write_all, write_scalar};
use crate::codec::CodecError;
use crate::data::time::{nanos_of_milli, show_timestamp, time_of_day, timestamp};
use crate::data::value::Value;

const DEPTH_MAX: usize = 200;
const DAY_MILLIS: i64 = 86_400_000;
/// The milliseconds of the years 1 to 9999. Other times are printed as numbers.
const PRINTABLE: std::ops::Range<i64> = -62_135_596_800_000..253_402_300_800_000;

/// Returns how many decimal digits a time of this type has below its milliseconds, if it has any.
fn finer_digits(schema: &Schema) -> Option<u32> {
    match schema {
        Schema::TimeMicros | Schema::TimestampMicros | Schema::LocalTimestampMicros => Some(3),
        Schema::TimestampNanos | Schema::LocalTimestampNanos => Some(6),
        _ => None,
    }
}

/// Returns the member name of each branch. A union of several types is written as an object with a member per branch.
fn labels(union: &UnionSchema) -> Vec<String> {
    let short: Vec<_> = branches(union).map(branch_name).collect();
    let label = |(branch, own): (&Schema, &String)| match branch.name() {
        Some(name) if short.iter().filter(|other| *other == own).count() > 1 => name.fullname(None),
        _ => own.clone(),
    };
    branches(union).zip(&short).map(label).collect()
}

fn only_branch(union: &UnionSchema) -> Option<&Schema> {
    branches(union).next().filter(|_| branches(union).count() == 1)
}

/// The types of the keys and values of a map, or of an array that stands for one.
fn entry_types<'a>(schema: &'a Schema, names: &'a Names) -> Option<(&'a Schema, &'a Schema)> {
    match schema {
        Schema::Map(map) => Some((&Schema::String, &map.types)),
        Schema::Array(array) => entry(&array.items, names),
        _ => None,
    }
}

/// Appends a value to `out` as plain JSON. `instants` chooses whether an instant ends in `Z`.
pub(crate) fn print(
    out: &mut String,
    value: &Value,
    schema: &Schema,
    names: &Names,
    instants: Instants,
) -> Result<(), CodecError> {
    let member = |out: &mut String, name: &str, value, schema| {
        write_text(out, name);
        out.push(':');
        print(out, value, schema, names, instants)
    };

    match (target(schema, names)?, value) {
        (_, Value::Null) => out.push_str("null"),
        (Schema::Union(union), _) if let Some(branch) = only_branch(union) => {
            print(out, value, branch, names, instants)?
        }
        (Schema::Union(union), Value::Struct(values)) => {
            let all = labels(union).into_iter().zip(branches(union)).zip(values.iter());
            write_all(out, ['{', '}'], all, |out, ((label, branch), value)| {
                member(out, &label, value, branch)
            })?
        }
        (Schema::Record(record), Value::Struct(values)) => {
            let all = record.fields.iter().zip(values.iter());
            write_all(out, ['{', '}'], all, |out, (field, value)| {
                member(out, &field.name, value, &field.schema)
            })?
        }
        (Schema::Array(array), Value::Array(all)) => write_all(out, ['[', ']'], all.iter(), |out, item| {
            print(out, item, &array.items, names, instants)
        })?,
        (schema, Value::Map(entries)) if let Some((keys, values)) = entry_types(schema, names) => {
            write_all(out, ['{', '}'], entries.iter(), |out, (key, value)| {
                let mut name = String::new();
                print(&mut name, key, keys, names, instants)?;

                // A member's name must be a string. A scalar key gives its text without quotes, and any other key its
                // whole JSON.
                member(out, scalar_text(&name).as_deref().unwrap_or(&name), value, values)
            })?
        }

        // A float is printed with its own shortest digits, and not with those of the double that holds it.
        (Schema::Float, Value::Double(number)) if number.is_finite() => {
            out.push_str(&format!("{:?}", *number as f32))
        }
        (schema, _)
            if instants == Instants::WithZone
                && let Some(text) = show_instant(value, schema) =>
        {
            write_text(out, &format!("{text}Z"))
        }
        (schema, Value::Bigint(time)) if let Some(text) = show_time(*time, schema) => write_text(out, &text),

        // Outside the years 1 to 9999, timestamps and dates are printed as numbers.
        (_, Value::Timestamp(millis)) if !PRINTABLE.contains(millis) => out.push_str(&millis.to_string()),
        (_, Value::Date(days)) if !PRINTABLE.contains(&(i64::from(*days) * DAY_MILLIS)) => {
            out.push_str(&days.to_string())
        }
        _ => write_scalar(out, value),
    }
    Ok(())
}

/// Returns the time in UTC, if the value is an instant that has a text.
fn show_instant(value: &Value, schema: &Schema) -> Option<String> {
    match (schema, value) {
        (Schema::TimestampMillis, Value::Timestamp(millis)) if PRINTABLE.contains(millis) => {
            Some(show_timestamp(*millis))
        }
        (Schema::TimestampMicros | Schema::TimestampNanos, Value::Bigint(time)) => show_time(*time, schema),
        _ => None,
    }
}

/// Formats a time in microseconds or nanoseconds. Returns `None` for other types, and for a time that is out of range.
fn show_time(time: i64, schema: &Schema) -> Option<String> {
    let digits = finer_digits(schema)?;
    let (millis, rest) = (time.div_euclid(10_i64.pow(digits)), time.rem_euclid(10_i64.pow(digits)));
    let text = format!("{}{rest:0width$}", show_timestamp(millis), width = digits as usize);
    match schema {
        Schema::TimeMicros => text.strip_prefix("1970-01-01T").map(str::to_owned),
        _ => PRINTABLE.contains(&millis).then_some(text),
    }
}

/// Parses a number or an ISO 8601 text as a time with `digits` decimal digits below its milliseconds.
fn parse_time(text: &str, schema: &Schema, digits: u32) -> Result<i64, CodecError> {
    text.parse().or_else(|_| {
        let millis =
            if matches!(schema, Schema::TimeMicros) { time_of_day(text)?.into() } else { timestamp(text)? };
        let unit = 10_i128.pow(6 - digits);
        let nanos = nanos_of_milli(text).map(|nanos| i128::from(millis) * 1_000_000 + i128::from(nanos));
        let time = nanos.filter(|nanos| nanos % unit == 0).and_then(|nanos| (nanos / unit).try_into().ok());
        time.ok_or_else(|| {
            CodecError::new(format!("{text:.60} does not fit the precision or range of its type"))
        })
    })
}

/// How [`parse`] reads the value of a union.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unions {
    /// As [`print`] writes it.
    Plain,
    /// Also inside an object that names its type, as in `{"com.shop.Card":{…}}`.
    MayBeWrapped,
}

/// Returns the index of the branch that an object's only member names, and the value of that member.
fn unwrap_union<'a>(raw: &'a str, union: &UnionSchema) -> Option<(usize, &'a str)> {
    let [(name, value)] = <[_; 1]>::try_from(members(raw).ok()?).ok()?;
    Some((branches(union).position(|branch| super::avro_json::label(branch) == name)?, value.get()))
}

/// Parses the plain JSON text `raw` as a value of this schema. `unions` says whether a union's value may also be
/// wrapped in an object that names its type, and `depth` is the current nesting.
pub(crate) fn parse(
    raw: &str,
    schema: &Schema,
    names: &Names,
    unions: Unions,
    depth: usize,
) -> Result<Value, CodecError> {
    if depth == DEPTH_MAX {
        return Err(CodecError::new("the value is nested too deeply"));
    }

    let inner = |raw: &str, schema: &Schema| parse(raw, schema, names, unions, depth + 1);
    Ok(match target(schema, names)? {
        Schema::Null | Schema::Union(_) if raw == "null" => Value::Null,
        _ if raw == "null" => return Err(CodecError::new("it cannot be null or empty")),
        schema @ (Schema::Float | Schema::Double) => {
            let number = floating(&scalar_text(raw)?, matches!(schema, Schema::Float));
            Value::Double(number.ok_or_else(|| format!("{raw:.60} does not fit {}", branch_name(schema)))?)
        }
        Schema::Union(union)
            if unions == Unions::MayBeWrapped
                && let Some((chosen, raw)) = unwrap_union(raw, union) =>
        {
            let values = branches(union)
                .enumerate()
                .map(|(index, branch)| if index == chosen { inner(raw, branch) } else { Ok(Value::Null) });
            let mut values = values.collect::<Result<Vec<_>, _>>()?;
            if values.len() == 1 { values.remove(0) } else { Value::Struct(values.into()) }
        }
        Schema::Union(union) if let Some(branch) = only_branch(union) => inner(raw, branch)?,
        Schema::Union(union) => {
            let labels = labels(union);
            let given =
                members_named(raw, &Vec::from_iter(labels.iter().map(String::as_str))).map_err(|_| {
                    format!("a union's value is an object with one of the members {}", labels.join(", "))
                })?;
            let values = branches(union).zip(given).map(|(branch, raw)| {
                raw.filter(|raw| *raw != "null").map_or(Ok(Value::Null), |raw| inner(raw, branch))
            });
            Value::Struct(values.collect::<Result<_, _>>()?)
        }
        Schema::Record(record) => {
            let given = members_named(raw, &Vec::from_iter(record.fields.iter().map(|field| &*field.name)))?;
            let values = record.fields.iter().zip(given).map(|(field, raw)| {
                raw.map_or_else(|| default(field, names, depth + 1), |raw| inner(raw, &field.schema))
                    .map_err(|error| CodecError::new(format!("the field {}: {error}", field.name)))
            });
            Value::Struct(values.collect::<Result<_, _>>()?)
        }
        schema if let Some((keys, values)) = entry_types(schema, names) => {
            let entries = members(raw)?.into_iter().map(|(name, value)| {
                // A member's name is tried as a string first, and then as JSON text, such as that of a number.
                let key = inner(&Json::from(&*name).to_string(), keys).or_else(|_| inner(&name, keys))?;
                Ok((key, inner(value.get(), values)?))
            });
            Value::Map(entries.collect::<Result<_, CodecError>>()?)
        }
        Schema::Array(array) => {
            Value::Array(items(raw)?.map(|item| inner(item, &array.items)).collect::<Result<_, _>>()?)
        }

        // Times in microseconds or nanoseconds have digits below the millisecond.
        schema if let Some(digits) = finer_digits(schema) => {
            Value::Bigint(parse_time(&scalar_text(raw)?, schema, digits)?)
        }

        // Any other type is a scalar. `read_exactly` refuses a value that would have to be rounded.
        schema => read_exactly(raw, &infer(schema, names)?)?,
    })
}

/// Returns the value of a field that is left out. The default of a union has the type of its first branch.
fn default(field: &RecordField, names: &Names, depth: usize) -> Result<Value, CodecError> {
    if field.default.is_none() && !matches!(field.schema, Schema::Null | Schema::Union(_)) {
        return Err(CodecError::new("it is missing"));
    }
    let Some(json) = field.default.as_ref().filter(|json| !json.is_null()) else { return Ok(Value::Null) };

    let read = |schema| {
        super::avro_json::parse(json, schema, names)
            .or_else(|_| parse(&json.to_string(), schema, names, Unions::Plain, depth))
    };
    match &field.schema {
        Schema::Union(union) if let Some(branch) = only_branch(union) => read(branch),
        Schema::Union(union) => {
            let values = branches(union)
                .enumerate()
                .map(|(index, branch)| if index == 0 { read(branch) } else { Ok(Value::Null) });
            values.collect::<Result<_, _>>().map(Value::Struct)
        }
        schema => read(schema),
    }
}

/// Returns an example value to start editing from. `budget` limits the number of records in the example.
pub(crate) fn example(schema: &Schema, names: &Names, budget: &mut usize) -> Json {
    match target(schema, names).unwrap_or(&Schema::Null) {
        Schema::Record(record) if *budget > 0 => {
            *budget -= 1;
            record.fields.iter().map(|field| (&field.name, example(&field.schema, names, budget))).collect()
        }
        Schema::Union(union)
            if !union.is_nullable()
                && let Some(first) = branches(union).next() =>
        {
            let value = example(first, names, budget);
            if only_branch(union).is_some() {
                value
            } else {
                Json::from_iter([(labels(union).swap_remove(0), value)])
            }
        }
        Schema::Null | Schema::Union(_) | Schema::Record(_) => Json::Null,
        Schema::Enum(own) => own.symbols.first().cloned().into(),
        schema => infer(schema, names).map_or(Json::Null, |kind| crate::plain::example_of(&kind)),
    }
}
