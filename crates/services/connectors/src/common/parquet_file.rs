//! Writes rows as a Parquet file. Nested values are shredded into leaf columns with definition and repetition
//! levels.

use std::sync::Arc;

use connect::data::{Decimal, Kind, Logical};
use connect::{Error, Result, Schema, SchemaAndValue, SchemaRef, Value};
use parquet::basic::{Compression, ConvertedType, Repetition, Type as Physical};
use parquet::data_type::{BoolType, ByteArray, ByteArrayType, DoubleType, FloatType, Int32Type, Int64Type};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::types::{Type, TypePtr};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ColumnCodec {
    None,
    Snappy,
    Gzip,
    Zstd,
}

impl ColumnCodec {
    pub(crate) fn named(name: &str) -> Self {
        match &*name.to_ascii_lowercase() {
            "snappy" => Self::Snappy,
            "gzip" => Self::Gzip,
            "zstd" => Self::Zstd,
            _ => Self::None,
        }
    }

    fn compression(self) -> Compression {
        match self {
            Self::None => Compression::UNCOMPRESSED,
            Self::Snappy => Compression::SNAPPY,
            Self::Gzip => Compression::GZIP(Default::default()),
            Self::Zstd => Compression::ZSTD(Default::default()),
        }
    }
}

enum Leaf {
    Boolean(Vec<bool>),
    Int32(Vec<i32>),
    Int64(Vec<i64>),
    Float32(Vec<f32>),
    Float64(Vec<f64>),
    Bytes(Vec<ByteArray>),
}

struct Column {
    leaf: Leaf,
    defined: Vec<i16>,
    repeated: Vec<i16>,
}

fn failed(error: parquet::errors::ParquetError) -> Error {
    Error::data(format!("Parquet: {error}"))
}

/// Precision and scale of a decimal column. Most readers stop at 38 digits, so an unconstrained number gets 18 after the point.
pub(crate) fn decimal_type(schema: &Schema) -> Option<(i32, i32)> {
    let Logical::Decimal(scale) = schema.logical()? else { return None };
    let declared =
        schema.parameters.get("connect.decimal.precision").and_then(|precision| precision.parse().ok());
    Some(match declared {
        Some(precision @ 1..=76) if (0..=precision).contains(&scale) => (precision, scale),
        _ => (38, if scale > 38 { 18 } else { scale.max(0) }),
    })
}

pub(crate) fn fitted(number: &Decimal, schema: &Schema) -> Result<Decimal> {
    let (precision, scale) = decimal_type(schema).unwrap_or_default();
    let fitted = number
        .rescaled(scale)
        .filter(|number| number.unscaled.magnitude().to_string().len() <= precision as usize);
    fitted.ok_or_else(|| {
        Error::data(format!("{} does not fit Parquet's DECIMAL({precision},{scale})", number.normalized()))
    })
}

fn unscaled(number: &Decimal, schema: &Schema) -> Result<i128> {
    i128::try_from(fitted(number, schema)?.unscaled)
        .map_err(|_| Error::data("a decimal has more than 38 digits"))
}

/// Whether a value can be a row.
pub(crate) fn check(row: &SchemaAndValue) -> Result<()> {
    match (&row.schema, &row.value) {
        (Some(schema), Value::Struct(_)) => check_decimals(schema, &row.value),
        (None, Value::Map(fields)) if !fields.is_empty() => Ok(()),
        (_, other) => Err(Error::data(format!("a {} has no fields that could be columns", other.kind()))),
    }
}

fn check_decimals(schema: &Schema, value: &Value) -> Result<()> {
    match (&schema.kind, value) {
        (_, Value::Decimal(number)) => fitted(number, schema).map(drop),
        (Kind::Array(of), Value::Array(items)) => items.iter().try_for_each(|item| check_decimals(of, item)),
        (Kind::Map(_, of), Value::Map(map)) => map.values().try_for_each(|item| check_decimals(of, item)),
        (Kind::Struct(fields), Value::Struct(row)) => {
            fields.iter().zip(row.values()).try_for_each(|((_, of), item)| check_decimals(of, item))
        }
        _ => Ok(()),
    }
}

/// Encodes rows as a complete file.
pub(crate) fn write(schema: Option<&Schema>, rows: &[SchemaAndValue], codec: ColumnCodec) -> Result<Vec<u8>> {
    let rows: Vec<_> = rows.iter().map(|row| &row.value).collect();
    match schema {
        Some(schema) => write_rows(schema, &rows, codec),
        None => write_rows(&infer(rows.iter().copied()), &rows, codec),
    }
}

fn write_rows(schema: &Schema, rows: &[&Value], codec: ColumnCodec) -> Result<Vec<u8>> {
    let Kind::Struct(fields) = &schema.kind else {
        return Err(Error::data(format!("a {} has no fields that could be columns", schema.kind)));
    };
    let mut columns = Vec::new();
    let types: Vec<_> =
        fields.iter().map(|(name, schema)| describe(name, schema, &mut columns)).collect::<Result<_>>()?;
    let root = Type::group_type_builder("schema").with_fields(types).build().map_err(failed)?;
    for row in rows {
        let mut next = 0;
        for (name, schema) in fields.iter() {
            let value = row.field(name).unwrap_or(&Value::Null);
            take_apart(&mut columns, &mut next, schema, value, Levels::default())
                .map_err(|error| error.within(name))?;
        }
    }
    let properties = WriterProperties::builder().set_compression(codec.compression()).build();
    let mut file =
        SerializedFileWriter::new(Vec::new(), Arc::new(root), Arc::new(properties)).map_err(failed)?;
    let mut group = file.next_row_group().map_err(failed)?;
    for column in &columns {
        let mut writer =
            group.next_column().map_err(failed)?.ok_or_else(|| Error::fatal("a column is missing"))?;
        let levels = (Some(&*column.defined), Some(&*column.repeated));
        let written = match &column.leaf {
            Leaf::Boolean(values) => writer.typed::<BoolType>().write_batch(values, levels.0, levels.1),
            Leaf::Int32(values) => writer.typed::<Int32Type>().write_batch(values, levels.0, levels.1),
            Leaf::Int64(values) => writer.typed::<Int64Type>().write_batch(values, levels.0, levels.1),
            Leaf::Float32(values) => writer.typed::<FloatType>().write_batch(values, levels.0, levels.1),
            Leaf::Float64(values) => writer.typed::<DoubleType>().write_batch(values, levels.0, levels.1),
            Leaf::Bytes(values) => writer.typed::<ByteArrayType>().write_batch(values, levels.0, levels.1),
        };
        written.map_err(failed)?;
        writer.close().map_err(failed)?;
    }
    group.close().map_err(failed)?;
    file.into_inner().map_err(failed)
}

/// Returns the Parquet type of a field, and adds an empty column for each of its leaves.
fn describe(name: &str, schema: &Schema, columns: &mut Vec<Column>) -> Result<TypePtr> {
    let repetition = if schema.optional { Repetition::OPTIONAL } else { Repetition::REQUIRED };

    let repeated = |name: &str, fields: Vec<TypePtr>| {
        Type::group_type_builder(name)
            .with_repetition(Repetition::REPEATED)
            .with_fields(fields)
            .build()
            .map(Arc::new)
    };
    let group = |kind: ConvertedType, fields: Vec<TypePtr>| {
        Type::group_type_builder(name)
            .with_repetition(repetition)
            .with_converted_type(kind)
            .with_fields(fields)
            .build()
    };
    let built = match &schema.kind {
        Kind::Struct(fields) => {
            let fields =
                fields.iter().map(|(name, schema)| describe(name, schema, columns)).collect::<Result<_>>()?;
            group(ConvertedType::NONE, fields)
        }
        Kind::Array(of) => {
            let list = repeated("list", vec![describe("element", of, columns)?]).map_err(failed)?;
            group(ConvertedType::LIST, vec![list])
        }
        Kind::Map(keys, values) => {
            let required = Schema { optional: false, ..(**keys).clone() };
            let pair = vec![describe("key", &required, columns)?, describe("value", values, columns)?];
            group(ConvertedType::MAP, vec![repeated("key_value", pair).map_err(failed)?])
        }
        kind => {
            let (physical, converted, leaf) = match (schema.logical(), kind) {
                // Spark cannot read a decimal of up to 18 digits from a byte array.
                _ if matches!(decimal_type(schema), Some((..=9, _))) => {
                    (Physical::INT32, ConvertedType::DECIMAL, Leaf::Int32(Vec::new()))
                }
                _ if matches!(decimal_type(schema), Some((..=18, _))) => {
                    (Physical::INT64, ConvertedType::DECIMAL, Leaf::Int64(Vec::new()))
                }
                (Some(Logical::Decimal(_)), _) => {
                    (Physical::BYTE_ARRAY, ConvertedType::DECIMAL, Leaf::Bytes(Vec::new()))
                }
                (Some(Logical::Date), _) => (Physical::INT32, ConvertedType::DATE, Leaf::Int32(Vec::new())),
                (Some(Logical::Time), _) => {
                    (Physical::INT32, ConvertedType::TIME_MILLIS, Leaf::Int32(Vec::new()))
                }
                (Some(Logical::Timestamp), _) => {
                    (Physical::INT64, ConvertedType::TIMESTAMP_MILLIS, Leaf::Int64(Vec::new()))
                }
                (_, Kind::Int8) => (Physical::INT32, ConvertedType::INT_8, Leaf::Int32(Vec::new())),
                (_, Kind::Int16) => (Physical::INT32, ConvertedType::INT_16, Leaf::Int32(Vec::new())),
                (_, Kind::Int32) => (Physical::INT32, ConvertedType::NONE, Leaf::Int32(Vec::new())),
                (_, Kind::Int64) => (Physical::INT64, ConvertedType::NONE, Leaf::Int64(Vec::new())),
                (_, Kind::Float32) => (Physical::FLOAT, ConvertedType::NONE, Leaf::Float32(Vec::new())),
                (_, Kind::Float64) => (Physical::DOUBLE, ConvertedType::NONE, Leaf::Float64(Vec::new())),
                (_, Kind::Boolean) => (Physical::BOOLEAN, ConvertedType::NONE, Leaf::Boolean(Vec::new())),
                (_, Kind::String) => (Physical::BYTE_ARRAY, ConvertedType::UTF8, Leaf::Bytes(Vec::new())),
                _ => (Physical::BYTE_ARRAY, ConvertedType::NONE, Leaf::Bytes(Vec::new())),
            };

            columns.push(Column { leaf, defined: Vec::new(), repeated: Vec::new() });

            let mut builder = Type::primitive_type_builder(name, physical)
                .with_repetition(repetition)
                .with_converted_type(converted);
            if let Some((precision, scale)) = decimal_type(schema) {
                builder = builder.with_scale(scale).with_precision(precision);
            }
            builder.build()
        }
    };
    built.map(Arc::new).map_err(failed)
}

#[derive(Clone, Copy, Default)]
struct Levels {
    /// The definition level: the number of optional and repeated ancestors that are present.
    defined: i16,
    /// The repetition level. `depth` is the number of repeated ancestors.
    repeated: i16,
    depth: i16,
}

fn leaves(schema: &Schema) -> usize {
    match &schema.kind {
        Kind::Struct(fields) => fields.iter().map(|(_, schema)| leaves(schema)).sum(),
        Kind::Array(of) => leaves(of),
        Kind::Map(keys, values) => leaves(keys) + leaves(values),
        _ => 1,
    }
}

fn take_apart(
    columns: &mut [Column],
    next: &mut usize,
    schema: &Schema,
    value: &Value,
    mut at: Levels,
) -> Result<()> {
    let value = match (value, &schema.default) {
        (Value::Null, Some(default)) => default,
        (value, _) => value,
    };
    let mut absent = |next: &mut usize, at: Levels| {
        for column in &mut columns[*next..*next + leaves(schema)] {
            column.defined.push(at.defined);
            column.repeated.push(at.repeated);
        }
        *next += leaves(schema);
    };
    if schema.optional {
        if value.is_null() {
            absent(next, at);
            return Ok(());
        }
        at.defined += 1;
    }
    let inside = |at: Levels, index: usize| Levels {
        defined: at.defined + 1,
        repeated: if index == 0 { at.repeated } else { at.depth + 1 },
        depth: at.depth + 1,
    };
    match (&schema.kind, value) {
        (Kind::Struct(fields), Value::Struct(_) | Value::Map(_)) => {
            for (name, schema) in fields.iter() {
                let value = value.field(name).unwrap_or(&Value::Null);
                take_apart(columns, next, schema, value, at).map_err(|error| error.within(name))?;
            }
            return Ok(());
        }
        (Kind::Array(of), Value::Array(values)) if !values.is_empty() => {
            let begin = *next;
            for (index, value) in values.iter().enumerate() {
                *next = begin;
                take_apart(columns, next, of, value, inside(at, index))?;
            }
            return Ok(());
        }
        (Kind::Map(keys, of), Value::Map(map)) if !map.is_empty() => {
            let (begin, keys) = (*next, Schema { optional: false, ..(**keys).clone() });
            for (index, (key, value)) in map.iter().enumerate() {
                *next = begin;
                take_apart(columns, next, &keys, key, inside(at, index))?;
                take_apart(columns, next, of, value, inside(at, index))?;
            }
            return Ok(());
        }
        (Kind::Array(_), Value::Array(_)) | (Kind::Map(..), Value::Map(_)) => {
            absent(next, at);
            return Ok(());
        }
        _ => {}
    }
    let column = &mut columns[*next];
    *next += 1;
    let whole = || value.as_i64().and_then(|value| i32::try_from(value).ok());
    match (&mut column.leaf, value) {
        (Leaf::Boolean(values), Value::Boolean(value)) => values.push(*value),
        (Leaf::Int32(values), Value::Date(value) | Value::Time(value)) => values.push(*value),
        (Leaf::Int32(values), _) if whole().is_some() => values.extend(whole()),
        (Leaf::Int64(values), Value::Timestamp(value)) => values.push(*value),
        (Leaf::Int64(values), _) if value.as_i64().is_some() => values.extend(value.as_i64()),
        (Leaf::Float32(values), Value::Float32(value)) => values.push(*value),
        (Leaf::Float64(values), Value::Float64(value)) => values.push(*value),
        (Leaf::Float64(values), Value::Decimal(number)) => values.push(number.to_f64()),
        (Leaf::Float64(values), _) if value.as_i64().is_some() => {
            values.extend(value.as_i64().map(|value| value as f64))
        }
        (Leaf::Int32(values), Value::Decimal(number)) if schema.kind == Kind::Bytes => {
            values.push(unscaled(number, schema)? as i32)
        }
        (Leaf::Int64(values), Value::Decimal(number)) if schema.kind == Kind::Bytes => {
            values.push(unscaled(number, schema)? as i64)
        }
        (Leaf::Bytes(values), Value::Bytes(bytes)) => values.push(bytes.to_vec().into()),
        (Leaf::Bytes(values), Value::Decimal(number)) if schema.kind == Kind::Bytes => {
            values.push(fitted(number, schema)?.to_bytes().into())
        }
        (Leaf::Bytes(values), Value::String(text)) => values.push(text.as_str().into()),
        // A column with mixed types is written as text.
        (Leaf::Bytes(values), other) if schema.kind == Kind::String && !other.is_null() => {
            values.push(crate::common::json::text(other).into_bytes().into());
        }
        _ => {
            return Err(Error::data(format!(
                "a {} is not valid for a column of type {}",
                value.kind(),
                schema.kind
            )));
        }
    }
    column.defined.push(at.defined);
    column.repeated.push(at.repeated);
    Ok(())
}

/// Infers one schema for schemaless values: the union of their fields, all optional. Conflicting types become
/// strings.
fn infer<'a>(values: impl Iterator<Item = &'a Value>) -> Schema {
    let mut found: Option<Schema> = None;
    for value in values {
        let Some(schema) = of(value) else { continue };
        found = Some(match found {
            None => schema,
            Some(before) => join(before, schema),
        });
    }
    found.unwrap_or_else(unknown)
}

/// The type of a field that has only been null. It is written as text unless another value decides.
fn unknown() -> Schema {
    Schema::string().optional().named("unknown")
}

fn of(value: &Value) -> Option<Schema> {
    let schema = match value {
        Value::Null => return None,
        Value::Decimal(number) if number.fits_f64() => Schema::float64(),
        Value::Decimal(_) => Schema::string(),
        Value::Map(map) => Schema::structure(
            map.iter().map(|(name, value)| (name.to_string(), of(value).unwrap_or_else(unknown))),
        ),
        Value::Array(values) => Schema::array(infer(values.iter())),
        value => return crate::common::schema_inference::schema_of(value).map(|schema| (*schema).clone()),
    };
    Some(schema.optional())
}

fn join(one: Schema, other: Schema) -> Schema {
    if one == other || other == unknown() {
        return one;
    }
    if one == unknown() {
        return other;
    }
    let text = || Schema::string().optional();
    match (&one.kind, &other.kind) {
        (Kind::Struct(fields), Kind::Struct(more)) => {
            let mut all: Vec<(Arc<str>, SchemaRef)> = fields
                .iter()
                .map(|(name, schema)| match more.get(name) {
                    Some(other) => (name.clone(), join((**schema).clone(), (**other).clone()).into()),
                    None => (name.clone(), schema.clone()),
                })
                .collect();
            all.extend(
                more.iter()
                    .filter(|(name, _)| fields.get(name).is_none())
                    .map(|(name, schema)| (name.clone(), schema.clone())),
            );
            Schema::structure(all).optional()
        }
        (Kind::Array(one), Kind::Array(other)) => {
            Schema::array(join((**one).clone(), (**other).clone())).optional()
        }
        (Kind::Int64, Kind::Float64) | (Kind::Float64, Kind::Int64) => Schema::float64().optional(),
        _ => text(),
    }
}

/// Readers skip rows by these statistics. Versions of `parquet` before 60 write both wrongly.
#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use connect::Struct;
    use parquet::file::metadata::{PageIndexPolicy, ParquetMetaData, ParquetMetaDataReader};

    use super::*;

    fn metadata(rows: &[SchemaAndValue]) -> ParquetMetaData {
        let file = Bytes::from(write(rows[0].schema.as_deref(), rows, ColumnCodec::None).unwrap());
        let reader = ParquetMetaDataReader::new().with_page_index_policy(PageIndexPolicy::Required);
        reader.parse_and_finish(&file).unwrap()
    }

    #[test]
    fn the_bounds_of_decimals_of_different_lengths_are_right() {
        let low = Decimal::new(32767, 2);
        let high = Decimal::new(32768, 2);
        let row = |price: &Decimal| {
            let schema = Schema::structure([("price", Schema::decimal(2))]);
            Struct::new(schema).with("price", price.clone()).unwrap().into()
        };
        let metadata = metadata(&[row(&low), row(&high)]);
        let statistics = metadata.row_group(0).column(0).statistics().unwrap();
        assert_eq!(statistics.min_bytes_opt().unwrap(), low.to_bytes());
        assert_eq!(statistics.max_bytes_opt().unwrap(), high.to_bytes());
    }

    #[test]
    fn a_page_of_lists_with_as_many_nulls_as_rows_is_not_a_null_page() {
        let list = Value::Array(vec![Value::from(1_i64), Value::Null]);
        let metadata = metadata(&[SchemaAndValue::schemaless(Value::map([("list", list)]))]);
        assert!(!metadata.page_index().unwrap().column_index(0, 0).unwrap().is_null_page(0));
    }
}
