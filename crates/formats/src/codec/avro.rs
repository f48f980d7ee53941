//! Maps Avro schemas to SQL types, and encodes and decodes Avro's binary format.

use std::collections::HashMap;

use apache_avro::Schema;
use apache_avro::schema::Name;
use bytes::{Buf, BufMut, Bytes};
use num_bigint::BigInt;
use serde_json::{Value as Json, json};
use wire::varint::put_varlong;

use super::expansion_limit::Expansion;
use super::varint::from_zigzag;
use crate::codec::json::read_value;
use crate::codec::{CodecError, SchemaError};
use crate::data::decimal::Decimal;
use crate::data::types::{Field, SqlType};
use crate::data::value::Value;

/// The named types of a schema, by full name.
pub type Names = HashMap<Name, Schema>;

/// Collects the named types that a schema defines.
pub fn names(schema: &Schema) -> Names {
    fn collect(schema: &Schema, names: &mut Names) {
        if let Some(name) = schema.name().filter(|_| !matches!(schema, Schema::Ref { .. })) {
            names.insert(name.clone(), schema.clone());
        }
        match schema {
            Schema::Record(record) => record.fields.iter().for_each(|field| collect(&field.schema, names)),
            Schema::Array(array) => collect(&array.items, names),
            Schema::Map(map) => collect(&map.types, names),
            Schema::Union(union) => union.variants().iter().for_each(|variant| collect(variant, names)),
            _ => {}
        }
    }
    let mut all = Names::new();
    collect(schema, &mut all);
    all
}

/// Returns the schema that a reference names. Any other schema is returned unchanged.
pub(super) fn target<'a>(schema: &'a Schema, names: &'a Names) -> Result<&'a Schema, SchemaError> {
    match schema {
        Schema::Ref { name } => {
            names.get(name).ok_or_else(|| SchemaError::new(format!("the type {name:?} is unknown")))
        }
        other => Ok(other),
    }
}

/// Returns the key and value schemas if `schema` is a map entry. A map with non-string keys is an array of such
/// key-value records.
pub(super) fn entry<'a>(schema: &'a Schema, names: &'a Names) -> Option<(&'a Schema, &'a Schema)> {
    let Schema::Record(record) = target(schema, names).ok()? else { return None };
    let is_entry = record.name.name().ends_with("MapEntry");
    match &record.fields[..] {
        [key, value] if is_entry && key.name == "key" && value.name == "value" => {
            Some((&key.schema, &value.schema))
        }
        _ => None,
    }
}

/// Returns a union's non-null branches. Several branches map to a struct with one field each.
pub(super) fn branches(union: &apache_avro::schema::UnionSchema) -> impl Iterator<Item = &Schema> {
    union.variants().iter().filter(|variant| !matches!(variant, Schema::Null))
}

pub(super) fn branch_name(schema: &Schema) -> String {
    schema.name().map_or_else(
        || format!("{:?}", apache_avro::schema::SchemaKind::from(schema)).to_lowercase(),
        |name| name.name().to_owned(),
    )
}

/// Returns the SQL type of a schema.
pub fn infer(schema: &Schema, names: &Names) -> Result<SqlType, SchemaError> {
    expand(schema, names, &mut Expansion::default())
}

/// Like [`infer`], but times finer than milliseconds keep their unit in the type, so that `adapt` can convert them.
pub(super) fn infer_with_units(schema: &Schema, names: &Names) -> Result<SqlType, SchemaError> {
    let mut expansion = Expansion::default();
    expansion.keeps_units = true;
    expand(schema, names, &mut expansion)
}

fn expand(schema: &Schema, names: &Names, expansion: &mut Expansion) -> Result<SqlType, SchemaError> {
    match schema {
        Schema::TimeMicros | Schema::TimestampMicros | Schema::LocalTimestampMicros
            if expansion.keeps_units =>
        {
            return Ok(SqlType::Named(super::adapt::MICROS.to_owned()));
        }
        Schema::TimestampNanos | Schema::LocalTimestampNanos if expansion.keeps_units => {
            return Ok(SqlType::Named(super::adapt::NANOS.to_owned()));
        }
        _ => {}
    }

    let schema = target(schema, names)?;
    expansion.enter(schema.name().map(|name| name.fullname(None)), |expansion| {
        sql_type(schema, names, &mut |inner| expand(inner, names, expansion))
    })
}

/// Returns the SQL type of one Avro type. `infer` returns the types of its parts. A type without a counterpart in SQL,
/// including a decimal of more than 1000 digits, becomes `SqlType::Named`.
fn sql_type(
    schema: &Schema,
    names: &Names,
    infer: &mut dyn FnMut(&Schema) -> Result<SqlType, SchemaError>,
) -> Result<SqlType, SchemaError> {
    Ok(match schema {
        Schema::Boolean => SqlType::Boolean,
        Schema::Int => SqlType::Integer,
        Schema::Long
        | Schema::TimeMicros
        | Schema::TimestampMicros
        | Schema::TimestampNanos
        | Schema::LocalTimestampMicros
        | Schema::LocalTimestampNanos => SqlType::Bigint,
        Schema::Float | Schema::Double => SqlType::Double,
        Schema::Bytes | Schema::Fixed(_) => SqlType::Bytes,
        Schema::String | Schema::Enum(_) | Schema::Uuid(_) => SqlType::String,
        Schema::Decimal(decimal) if decimal.precision.get() <= 1000 => {
            SqlType::decimal(decimal.precision.get() as u32, decimal.scale as u32)
        }
        Schema::Date => SqlType::Date,
        Schema::TimeMillis => SqlType::Time,
        Schema::TimestampMillis | Schema::LocalTimestampMillis => SqlType::Timestamp,
        Schema::Array(array) => match entry(&array.items, names) {
            Some((key, value)) => SqlType::map(infer(key)?, infer(value)?),
            None => SqlType::array(infer(&array.items)?),
        },
        Schema::Map(map) => SqlType::map(SqlType::String, infer(&map.types)?),
        Schema::Union(union) => {
            let branch = |variant| Ok(Field { name: branch_name(variant), kind: infer(variant)? });
            let mut fields = branches(union).map(branch).collect::<Result<Vec<_>, SchemaError>>()?;

            // `branches` leaves out null. A single other branch is a nullable value, and several become a struct with
            // a field for each.
            if fields.len() == 1 { fields.remove(0).kind } else { SqlType::Struct(fields.into()) }
        }
        Schema::Record(record) => {
            let field = |field: &apache_avro::schema::RecordField| {
                Ok(Field { name: field.name.clone(), kind: infer(&field.schema)? })
            };
            SqlType::Struct(record.fields.iter().map(field).collect::<Result<Vec<_>, SchemaError>>()?.into())
        }
        other => SqlType::Named(format!("Avro's {}", branch_name(other))),
    })
}

fn take_long(bytes: &mut Bytes) -> Result<i64, CodecError> {
    let (mut number, mut shift) = (0_u64, 0);
    loop {
        let byte = bytes.try_get_u8().map_err(|error| error.to_string())?;
        number |= u64::from(byte & 0x7f) << shift;
        shift += 7;
        if byte < 0x80 {
            return Ok(from_zigzag(number));
        }
        if shift > 63 {
            return Err(CodecError::new("a number that does not end"));
        }
    }
}

fn take_bytes(bytes: &mut Bytes) -> Result<Bytes, CodecError> {
    let length = usize::try_from(take_long(bytes)?).map_err(|error| error.to_string())?;
    if length > bytes.len() {
        return Err(CodecError::new("data that is cut off"));
    }
    Ok(bytes.split_to(length))
}

/// Whether Confluent's serializers write a value of this schema without its length, as they do if the whole value is
/// `bytes`.
pub fn is_unframed(schema: &Schema) -> bool {
    use apache_avro::schema::InnerDecimalSchema;
    matches!(schema, Schema::Bytes)
        || matches!(schema, Schema::Decimal(decimal) if matches!(decimal.inner, InnerDecimalSchema::Bytes))
}

/// Converts what follows a record's schema id from the form of Confluent's serializers to Avro's encoding.
pub(crate) fn add_length(data: Bytes, schema: &Schema) -> Bytes {
    if !is_unframed(schema) {
        return data;
    }
    let mut out = Vec::new();
    put_bytes(&mut out, &data);
    out.into()
}

/// Converts a whole record from Avro's encoding to the form of Confluent's serializers.
pub(crate) fn remove_length(record: Bytes, schema: &Schema) -> Result<Bytes, CodecError> {
    if !is_unframed(schema) {
        return Ok(record);
    }
    let frame = wire::schema_id::Frame::parse(&record, None).map_err(|error| error.to_string())?;
    let mut data = record.slice_ref(frame.body());
    let mut out = frame.id.to_bytes();
    out.put_slice(&take_bytes(&mut data)?);
    Ok(out.into())
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varlong(out, bytes.len() as i64);
    out.put_slice(bytes);
}

/// Decodes the blocks of an array or map.
fn take_blocks<T>(
    bytes: &mut Bytes,
    read_item: impl Fn(&mut Bytes) -> Result<T, CodecError>,
) -> Result<Vec<T>, CodecError> {
    let mut all = Vec::new();
    loop {
        let count = take_long(bytes)?;
        if count == 0 {
            return Ok(all);
        }

        // A negative count is followed by the block's size in bytes.
        if count < 0 {
            take_long(bytes)?;
        }
        for _ in 0..count.unsigned_abs() {
            all.push(read_item(bytes)?);
        }
    }
}

const DEPTH_MAX: usize = 200;

/// Decodes one value, which has the type that [`infer`] returns.
pub fn read(bytes: &mut Bytes, schema: &Schema, names: &Names) -> Result<Value, CodecError> {
    // Nulls and empty records take no bytes, so the input's length alone does not bound the work.
    let budget = std::cell::Cell::new(100_000 + 16 * bytes.len());
    read_nested(bytes, schema, names, 0, &budget)
}

/// Decodes one value. `names` has the named types that references resolve to. `depth` is the current nesting, and
/// `budget` the number of values that the record may still have.
fn read_nested(
    bytes: &mut Bytes,
    schema: &Schema,
    names: &Names,
    depth: usize,
    budget: &std::cell::Cell<usize>,
) -> Result<Value, CodecError> {
    let remaining = budget.get().checked_sub(1).filter(|_| depth < DEPTH_MAX);
    budget.set(remaining.ok_or("the record is nested too deeply or has too many values for its size")?);

    let read = |bytes: &mut Bytes, schema: &Schema, names: &Names| {
        read_nested(bytes, schema, names, depth + 1, budget)
    };
    let text = |error: std::str::Utf8Error| error.to_string();
    let short = |error: bytes::TryGetError| error.to_string();

    Ok(match target(schema, names)? {
        Schema::Null => Value::Null,
        Schema::Boolean => Value::Boolean(bytes.try_get_u8().map_err(short)? != 0),
        Schema::Int => Value::Integer(take_long(bytes)? as i32),
        Schema::Long
        | Schema::TimeMicros
        | Schema::TimestampMicros
        | Schema::TimestampNanos
        | Schema::LocalTimestampMicros
        | Schema::LocalTimestampNanos => Value::Bigint(take_long(bytes)?),
        Schema::Float => Value::Double(f64::from(bytes.try_get_f32_le().map_err(short)?)),
        Schema::Double => Value::Double(bytes.try_get_f64_le().map_err(short)?),
        Schema::Bytes => Value::Bytes(take_bytes(bytes)?),
        Schema::Fixed(fixed) if fixed.size <= bytes.len() => Value::Bytes(bytes.split_to(fixed.size)),
        Schema::String | Schema::Uuid(_) => {
            Value::text(std::str::from_utf8(&take_bytes(bytes)?).map_err(text)?)
        }
        Schema::Enum(symbols) => {
            let symbol = usize::try_from(take_long(bytes)?).ok().and_then(|index| symbols.symbols.get(index));
            Value::text(symbol.ok_or("an unknown symbol of an enum")?)
        }
        Schema::Decimal(decimal) => {
            let digits = match &decimal.inner {
                apache_avro::schema::InnerDecimalSchema::Fixed(fixed) if fixed.size <= bytes.len() => {
                    bytes.split_to(fixed.size)
                }
                apache_avro::schema::InnerDecimalSchema::Fixed(_) => {
                    return Err(CodecError::new("data that is cut off"));
                }
                apache_avro::schema::InnerDecimalSchema::Bytes => take_bytes(bytes)?,
            };
            Value::decimal(Decimal::new(BigInt::from_signed_bytes_be(&digits), decimal.scale as u32))
        }
        Schema::Date => Value::Date(take_long(bytes)? as i32),
        Schema::TimeMillis => Value::Time(take_long(bytes)? as i32),
        Schema::TimestampMillis | Schema::LocalTimestampMillis => Value::Timestamp(take_long(bytes)?),

        // An array of key-value records is a map whose keys are not strings.
        Schema::Array(array) => match entry(&array.items, names) {
            Some((key, value)) => Value::Map(
                take_blocks(bytes, |bytes| Ok((read(bytes, key, names)?, read(bytes, value, names)?)))?
                    .into(),
            ),
            None => Value::Array(take_blocks(bytes, |bytes| read(bytes, &array.items, names))?.into()),
        },
        Schema::Map(map) => {
            let entry = |bytes: &mut Bytes| {
                let key = Value::text(std::str::from_utf8(&take_bytes(bytes)?).map_err(text)?);
                Ok((key, read(bytes, &map.types, names)?))
            };
            Value::Map(take_blocks(bytes, entry)?.into())
        }
        Schema::Union(union) => {
            let index = usize::try_from(take_long(bytes)?).ok();
            let written_branch =
                index.and_then(|index| union.variants().get(index)).ok_or("an unknown branch of a union")?;
            let mut value = read(bytes, written_branch, names)?;
            if value.is_null() || branches(union).count() == 1 {
                return Ok(value);
            }

            // A union of several types is a struct with one field per branch, of which only the written one is not
            // null.
            Value::Struct(
                branches(union)
                    .map(|branch| {
                        if std::ptr::eq(branch, written_branch) {
                            std::mem::take(&mut value)
                        } else {
                            Value::Null
                        }
                    })
                    .collect(),
            )
        }
        Schema::Record(record) => {
            let fields = record.fields.iter().map(|field| read(bytes, &field.schema, names));
            Value::Struct(fields.collect::<Result<Vec<_>, _>>()?.into())
        }
        other => return Err(CodecError::new(format!("{other:?} cannot be read"))),
    })
}

/// Encodes a value, which must have exactly the type that [`infer`] returns.
pub fn write(out: &mut Vec<u8>, value: &Value, schema: &Schema, names: &Names) -> Result<(), CodecError> {
    match (target(schema, names)?, value) {
        (Schema::Null, Value::Null) => {}
        (Schema::Union(union), Value::Struct(values)) if branches(union).count() > 1 => {
            let indexed =
                union.variants().iter().enumerate().filter(|(_, variant)| !matches!(variant, Schema::Null));
            let set: Vec<_> = indexed.zip(values.iter()).filter(|(_, value)| !value.is_null()).collect();
            let [((index, branch), value)] = set[..] else {
                return Err(CodecError::new("a union needs exactly one field that is not null"));
            };
            put_varlong(out, index as i64);
            write(out, value, branch, names)?;
        }

        // The union has at most one branch besides null, or the value is null. So the value's nullness selects the
        // branch.
        (Schema::Union(union), value) => {
            let fits = |variant: &Schema| matches!(variant, Schema::Null) == value.is_null();
            let index = union.variants().iter().position(fits).ok_or("a null where none is allowed")?;
            put_varlong(out, index as i64);
            write(out, value, &union.variants()[index], names)?;
        }
        (_, Value::Null) => return Err(CodecError::new("a null where none is allowed")),
        (Schema::Boolean, Value::Boolean(truth)) => out.push(u8::from(*truth)),

        // SQL has only doubles. `to_float` rounds one to a float, and fails if it is beyond a float's range.
        (Schema::Float, Value::Double(number)) => out.put_f32_le(super::adapt::to_float(*number)?),
        (Schema::Double, Value::Double(number)) => out.put_f64_le(*number),
        (Schema::Bytes, Value::Bytes(bytes)) => put_bytes(out, bytes),
        (Schema::Fixed(fixed), Value::Bytes(bytes)) if bytes.len() == fixed.size => out.put_slice(bytes),
        (Schema::String | Schema::Uuid(_), Value::String(text)) => put_bytes(out, text.as_bytes()),
        (Schema::Enum(symbols), Value::String(text)) => {
            let index = symbols.symbols.iter().position(|symbol| **symbol == **text);
            put_varlong(out, index.ok_or_else(|| format!("{text} is no symbol of the enum"))? as i64);
        }
        (Schema::Decimal(decimal), Value::Decimal(number)) => {
            let fitted = number.fitted(decimal.precision.get() as u32, decimal.scale as u32);
            let digits = fitted
                .ok_or_else(|| format!("Numeric field overflow: {number}"))?
                .unscaled
                .to_signed_bytes_be();
            match &decimal.inner {
                apache_avro::schema::InnerDecimalSchema::Bytes => put_bytes(out, &digits),
                apache_avro::schema::InnerDecimalSchema::Fixed(fixed) => {
                    // A fixed size is filled by extending the sign of the two's complement.
                    let sign = if digits[0] >= 0x80 { 0xff } else { 0 };
                    let missing = fixed.size.checked_sub(digits.len()).ok_or("Numeric field overflow")?;
                    out.resize(out.len() + missing, sign);
                    out.put_slice(&digits);
                }
            }
        }

        // Arrays and maps are written as one block, followed by a block of length 0 that ends them. When they are
        // empty, the first length is already that end.
        (Schema::Array(array), Value::Map(entries)) => {
            let (key, inner) = entry(&array.items, names).ok_or("a map where an array is wanted")?;
            put_varlong(out, entries.len() as i64);
            for (k, v) in entries.iter() {
                write(out, k, key, names)?;
                write(out, v, inner, names)?;
            }
            if !entries.is_empty() {
                put_varlong(out, 0);
            }
        }
        (Schema::Array(array), Value::Array(items)) => {
            put_varlong(out, items.len() as i64);
            items.iter().try_for_each(|item| write(out, item, &array.items, names))?;
            if !items.is_empty() {
                put_varlong(out, 0);
            }
        }
        (Schema::Map(map), Value::Map(entries)) => {
            put_varlong(out, entries.len() as i64);
            for (key, value) in entries.iter() {
                put_bytes(out, crate::data::cast::display(key).as_bytes());
                write(out, value, &map.types, names)?;
            }
            if !entries.is_empty() {
                put_varlong(out, 0);
            }
        }
        (Schema::Record(record), Value::Struct(values)) => {
            let mut pairs = record.fields.iter().zip(values.iter());
            pairs.try_for_each(|(field, value)| {
                let is_union = matches!(target(&field.schema, names)?, Schema::Union(_) | Schema::Null);
                // A null in a non-nullable field takes the field's default.
                let default = field.default.as_ref().filter(|_| value.is_null() && !is_union);
                let default = default
                    .map(|json| read_value(&json.to_string(), &infer(&field.schema, names)?))
                    .transpose()?;
                let value = default.as_ref().unwrap_or(value);
                write(out, value, &field.schema, names)
                    .map_err(|error| CodecError::new(format!("{}: {error}", field.name)))
            })?;
        }

        // All remaining types are encoded as integers: int, long, dates, times and timestamps.
        (_, number) => {
            put_varlong(out, number.as_i64().ok_or_else(|| format!("{number:?} does not fit its schema"))?)
        }
    }
    Ok(())
}

/// Returns the Avro schema of a SQL type, with ksqlDB's record names.
pub fn define(kind: &SqlType, name: Option<&str>) -> Result<String, SchemaError> {
    let full = name.unwrap_or("io.confluent.ksql.avro_schemas.KsqlDataSourceSchema");
    let (namespace, name) = full.rsplit_once('.').unwrap_or(("", full));

    let mut schema = plain(kind, name)?;
    if let (Json::Object(fields), false) = (&mut schema, namespace.is_empty())
        && fields.contains_key("fields")
    {
        fields.insert("namespace".to_owned(), namespace.into());
    }
    Ok(schema.to_string())
}

fn nullable(kind: &SqlType, name: &str) -> Result<Json, SchemaError> {
    Ok(json!(["null", plain(kind, name)?]))
}

/// Returns the Avro schema of a type that is not nullable. `name` names a record, and begins the names of nested
/// records.
fn plain(kind: &SqlType, name: &str) -> Result<Json, SchemaError> {
    Ok(match kind {
        SqlType::Boolean => "boolean".into(),
        SqlType::Integer => "int".into(),
        SqlType::Bigint => "long".into(),
        SqlType::Double => "double".into(),
        SqlType::String => "string".into(),
        SqlType::Bytes => "bytes".into(),
        SqlType::Date => json!({"type": "int", "logicalType": "date"}),
        SqlType::Time => json!({"type": "int", "logicalType": "time-millis"}),
        SqlType::Timestamp => json!({"type": "long", "logicalType": "timestamp-millis"}),
        SqlType::Decimal { precision, scale } => {
            json!({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})
        }
        SqlType::Array(item) => json!({"type": "array", "items": nullable(item, name)?}),
        SqlType::Map(key, value) if **key == SqlType::String => {
            json!({"type": "map", "values": nullable(value, &format!("{name}_MapValue"))?})
        }
        SqlType::Map(key, value) => {
            let entry = [("key", key), ("value", value)].map(|(part, kind)| {
                let inner = nullable(kind, &format!("{name}_Map{part}"));
                inner.map(|inner| json!({"name": part, "type": inner, "default": null}))
            });
            let fields = entry.into_iter().collect::<Result<Vec<_>, _>>()?;
            json!({"type": "array", "items": {"type": "record", "name": format!("{name}_MapEntry"), "fields": fields}})
        }
        SqlType::Struct(fields) => {
            let field = |field: &Field| {
                let valid = field.name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
                    && field.name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
                if !valid {
                    return Err(SchemaError::new(format!(
                        "Schema is not compatible with Avro: Illegal name: {}",
                        field.name
                    )));
                }
                let inner = nullable(&field.kind, &format!("{name}_{}", field.name))?;
                Ok(json!({"name": field.name, "type": inner, "default": null}))
            };
            json!({"type": "record", "name": name, "fields": fields.iter().map(field).collect::<Result<Vec<_>, SchemaError>>()?})
        }
        SqlType::Named(name) => return Err(SchemaError::new(format!("the type {name} is unknown"))),
    })
}
