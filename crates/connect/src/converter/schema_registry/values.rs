//! Connect's values and schemas to and from the positional values and types of the codecs.

use formats::data::calendar::parse_with_offset;
use formats::data::decimal::Decimal as Exact;
use formats::data::types::{Field, SqlType};
use formats::data::value::Value as Datum;

use crate::data::{Decimal, Kind, Logical, Map, Schema, SchemaRef, Struct, Value};
use crate::error::{Error, Result};

const PRECISION: &str = "connect.decimal.precision";

/// The precision that Confluent's converters declare for a decimal without one.
const PRECISION_DEFAULT: u16 = 64;

/// The digits before the point that [`widened`] makes room for.
const INTEGER_DIGITS: i32 = 128;

/// Gives a precision to each decimal whose scale takes up all of the default one. A database's `numeric` without
/// limits has the scale 127.
pub(super) fn widened(schema: &Schema) -> Schema {
    let mut wide = schema.clone();
    match (schema.logical(), &schema.kind) {
        (Some(Logical::Decimal(scale)), _) if scale >= i32::from(PRECISION_DEFAULT) => {
            let precision = scale.saturating_add(INTEGER_DIGITS);
            wide.parameters.entry(PRECISION.to_owned()).or_insert_with(|| precision.to_string());
        }
        (_, Kind::Array(item)) => wide.kind = Kind::Array(widened(item).into()),
        (_, Kind::Map(key, value)) => wide.kind = Kind::Map(widened(key).into(), widened(value).into()),
        (_, Kind::Struct(fields)) => {
            wide.kind =
                Schema::structure(fields.iter().map(|(name, field)| (name.clone(), widened(field)))).kind;
        }
        _ => {}
    }
    wide
}

/// Returns the precision and scale to declare for a decimal. No format has a negative scale.
pub(super) fn digits(schema: &Schema, scale: i32) -> (u32, u32) {
    let precision: u16 = schema
        .parameters
        .get(PRECISION)
        .and_then(|digits| digits.parse().ok())
        .filter(|digits| *digits > 0)
        .unwrap_or(PRECISION_DEFAULT);
    let fraction = scale.max(0).unsigned_abs();
    (fraction.max(precision.into()) + scale.min(0).unsigned_abs(), fraction)
}

/// Returns the codecs' type for a Connect schema. `field_name` maps the name of each field.
pub(super) fn kind_of(schema: &Schema, field_name: &dyn Fn(&str) -> Result<String>) -> Result<SqlType> {
    Ok(match (schema.logical(), &schema.kind) {
        (Some(Logical::Decimal(scale)), _) => {
            let (precision, scale) = digits(schema, scale);
            SqlType::Decimal { precision, scale }
        }
        (Some(Logical::Date), _) => SqlType::Date,
        (Some(Logical::Time), _) => SqlType::Time,
        (Some(Logical::Timestamp), _) => SqlType::Timestamp,
        (_, Kind::Int8 | Kind::Int16 | Kind::Int32) => SqlType::Integer,
        (_, Kind::Int64) => SqlType::Bigint,
        (_, Kind::Float32 | Kind::Float64) => SqlType::Double,
        (_, Kind::Boolean) => SqlType::Boolean,
        (_, Kind::String) => SqlType::String,
        (_, Kind::Bytes) => SqlType::Bytes,
        (_, Kind::Array(item)) => SqlType::array(kind_of(item, field_name)?),
        (_, Kind::Map(key, value)) => SqlType::map(kind_of(key, field_name)?, kind_of(value, field_name)?),
        (_, Kind::Struct(fields)) => SqlType::Struct(
            fields
                .iter()
                .map(|(name, field)| Ok(Field { name: field_name(name)?, kind: kind_of(field, field_name)? }))
                .collect::<Result<_>>()?,
        ),
    })
}

/// A part of a nested type.
#[derive(Clone, Copy)]
pub(super) enum Child<'a> {
    Item,
    Key,
    Value,
    Field(usize, &'a str),
}

/// Returns the Connect schema of a codec's type. `child` returns the schemas of the type's parts.
pub(super) fn schema_for(kind: &SqlType, child: &dyn Fn(Child<'_>, &SqlType) -> Schema) -> Schema {
    match kind {
        SqlType::Boolean => Schema::boolean(),
        SqlType::Integer => Schema::int32(),
        SqlType::Bigint => Schema::int64(),
        SqlType::Double => Schema::float64(),
        SqlType::String | SqlType::Named(_) => Schema::string(),
        SqlType::Bytes => Schema::bytes(),
        SqlType::Date => Schema::date(),
        SqlType::Time => Schema::time(),
        SqlType::Timestamp => Schema::timestamp(),
        SqlType::Decimal { precision, scale } => {
            Schema::decimal(*scale as i32).parameter(PRECISION, precision.to_string())
        }
        SqlType::Array(item) => Schema::array(child(Child::Item, item)),
        SqlType::Map(key, value) => Schema::map(child(Child::Key, key), child(Child::Value, value)),
        SqlType::Struct(fields) => Schema::structure(fields.iter().enumerate().map(|(index, field)| {
            (field.name.as_str(), child(Child::Field(index, &field.name), &field.kind))
        })),
    }
}

/// Infers the schema of a schemaless value.
pub(super) fn schema_of(value: &Value) -> Result<SchemaRef> {
    Ok(SchemaRef::new(match value {
        Value::Struct(value) => return Ok(value.schema().clone()),
        Value::Boolean(_) => Schema::boolean(),
        Value::Int32(_) => Schema::int32(),
        Value::Int64(_) => Schema::int64(),
        Value::Float64(_) => Schema::float64(),
        Value::String(_) => Schema::string(),
        Value::Bytes(_) => Schema::bytes(),
        other => {
            return Err(Error::data(format!(
                "a {} without a schema cannot be registered: use JsonConverter",
                other.kind()
            )));
        }
    }))
}

/// Converts a Connect value to a value of the codecs.
pub(super) fn export(value: &Value, schema: &Schema) -> Result<Datum> {
    let value = schema.default.as_ref().filter(|_| value.is_null() && !schema.optional).unwrap_or(value);
    Ok(match (value, &schema.kind) {
        (Value::Array(items), Kind::Array(inner)) => {
            Datum::Array(items.iter().map(|item| export(item, inner)).collect::<Result<_>>()?)
        }
        (Value::Map(map), Kind::Map(keys, values)) => Datum::Map(
            map.iter()
                .map(|(key, value)| Ok((export(key, keys)?, export(value, values)?)))
                .collect::<Result<_>>()?,
        ),
        (Value::Struct(values), Kind::Struct(fields)) => Datum::Struct(
            fields
                .iter()
                .map(|(name, field)| {
                    export(values.get(name).unwrap_or(&Value::Null), field)
                        .map_err(|error| error.within(format!("field {name}")))
                })
                .collect::<Result<_>>()?,
        ),
        _ => {
            value.check(schema)?;
            scalar(value)?
        }
    })
}

pub(super) fn has_null_element(value: &Value) -> bool {
    let is_null = |element: &Value| element.is_null() || has_null_element(element);
    match value {
        Value::Array(items) => items.iter().any(is_null),
        Value::Map(map) => map.values().any(is_null),
        Value::Struct(fields) => fields.values().iter().any(has_null_element),
        _ => false,
    }
}

fn scalar(value: &Value) -> Result<Datum> {
    Ok(match value {
        Value::Int8(number) => Datum::Integer((*number).into()),
        Value::Int16(number) => Datum::Integer((*number).into()),
        Value::Int32(number) => Datum::Integer(*number),
        Value::Int64(number) => Datum::Bigint(*number),
        // A float is widened through its decimal form, so that JSON has 1.1 and not 1.100000023841858.
        Value::Float32(number) => Datum::Double(number.to_string().parse().unwrap_or(f64::from(*number))),
        Value::Float64(number) => Datum::Double(*number),
        Value::Boolean(truth) => Datum::Boolean(*truth),
        Value::String(text) => Datum::text(text),
        Value::Bytes(bytes) => Datum::Bytes(bytes.clone()),
        Value::Decimal(number) if number.scale >= 0 => {
            Datum::decimal(Exact::new(number.unscaled.clone(), number.scale.unsigned_abs()))
        }
        Value::Decimal(number) => Datum::decimal(number.to_string().parse::<Exact>().map_err(Error::data)?),
        Value::Date(days) => Datum::Date(*days),
        Value::Time(millis) => Datum::Time(*millis),
        Value::Timestamp(millis) => Datum::Timestamp(*millis),
        Value::Null | Value::Array(_) | Value::Map(_) | Value::Struct(_) => Datum::Null,
    })
}

/// Converts a value of the codecs to a Connect value with this schema.
pub(super) fn import(value: &Datum, schema: &SchemaRef) -> Result<Value> {
    let mismatch = || Error::data(format!("{value:?} does not fit its schema of type {}", schema.kind));
    Ok(match (value, &schema.kind) {
        (Datum::Null, _) if schema.optional => Value::Null,
        (Datum::Null, _) => schema.default.clone().ok_or_else(mismatch)?,
        (Datum::Integer(number), Kind::Int8) => Value::Int8((*number).try_into().map_err(|_| mismatch())?),
        (Datum::Integer(number), Kind::Int16) => Value::Int16((*number).try_into().map_err(|_| mismatch())?),
        (Datum::Integer(number), _) => Value::Int32(*number),
        // The next two arms narrow Protobuf's exact times, for a transform that needs Connect's types.
        (Datum::Bigint(nanos), Kind::Int32) => {
            Value::Time((nanos / 1_000_000).try_into().map_err(|_| mismatch())?)
        }
        (Datum::String(text), Kind::Int64) => Value::Timestamp(parse_with_offset(text).ok_or_else(mismatch)?),
        (Datum::Timestamp(millis), _) if schema.logical().is_none() => Value::Int64(*millis),
        (Datum::Bigint(number), _) => Value::Int64(*number),
        (Datum::Double(number), Kind::Float32) => Value::Float32(*number as f32),
        (Datum::Double(number), _) => Value::Float64(*number),
        (Datum::Boolean(truth), _) => Value::Boolean(*truth),
        (Datum::String(text), _) => Value::from(&**text),
        (Datum::Bytes(bytes), _) => Value::Bytes(bytes.clone()),
        (Datum::Date(days), _) => Value::Date(*days),
        (Datum::Time(millis), _) => Value::Time(*millis),
        (Datum::Timestamp(millis), _) => Value::Timestamp(*millis),
        (Datum::Decimal(number), _) => {
            let Some(Logical::Decimal(scale)) = schema.logical() else { return Err(mismatch()) };
            Decimal::new(number.unscaled.clone(), number.scale as i32)
                .rescaled(scale)
                .ok_or_else(mismatch)?
                .into()
        }
        (Datum::Array(items), Kind::Array(inner)) => {
            Value::Array(items.iter().map(|item| import(item, inner)).collect::<Result<_>>()?)
        }
        (Datum::Map(entries), Kind::Map(keys, values)) => entries
            .iter()
            .map(|(key, value)| Ok((import(key, keys)?, import(value, values)?)))
            .collect::<Result<Map>>()?
            .into(),
        (Datum::Struct(values), Kind::Struct(fields)) => {
            let values = values.iter().zip(fields.iter()).map(|(value, (name, field))| {
                import(value, field).map_err(|error| error.within(format!("field {name}")))
            });
            Struct::of(schema.clone(), values.collect::<Result<_>>()?)?.into()
        }
        _ => return Err(mismatch()),
    })
}
