//! Maps between the types of sources, of Arrow and of PostgreSQL.

use std::sync::Arc;

use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Fields, Schema, SchemaRef, TimeUnit};
use datafusion::common::config::ConfigTimeZone;
use datafusion::logical_expr::planner::TypePlanner;
use datafusion::sql::sqlparser::ast::{self, ExactNumberInfo, TimezoneInfo};
use formats::data::types::{self as source, SqlType};

pub(crate) const UTC: &str = "+00:00";
pub(crate) const TIMESTAMP: DataType = DataType::Timestamp(TimeUnit::Microsecond, None);
pub(crate) const TIME: DataType = DataType::Time64(TimeUnit::Microsecond);

/// UTC, as the value of DataFusion's setting `time_zone`.
pub(crate) fn utc_setting() -> ConfigTimeZone {
    UTC.parse().expect("it is an offset")
}

/// A column of a result.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Column {
    /// The name, which need not be unique.
    pub name: String,
    /// The nearest type that sources have.
    pub kind: SqlType,
    /// The OID of PostgreSQL's type.
    pub oid: u32,
}

/// A type of PostgreSQL.
pub(crate) struct PgType {
    pub(crate) oid: u32,
    /// The OID of an array of this type.
    pub(crate) array: u32,
    /// The name in `pg_type`, such as `int4`.
    pub(crate) name: &'static str,
    /// The name in SQL, such as `integer`.
    pub(crate) sql: &'static str,
    /// The size in bytes, or -1 if the size varies.
    pub(crate) length: i32,
}

const fn pg(oid: u32, array: u32, name: &'static str, sql: &'static str, length: i32) -> PgType {
    PgType { oid, array, name, sql, length }
}

pub(crate) static PG_TYPES: [PgType; 21] = [
    pg(16, 1000, "bool", "boolean", 1),
    pg(17, 1001, "bytea", "bytea", -1),
    pg(18, 1002, "char", "\"char\"", 1),
    pg(19, 1003, "name", "name", 64),
    pg(20, 1016, "int8", "bigint", 8),
    pg(21, 1005, "int2", "smallint", 2),
    pg(23, 1007, "int4", "integer", 4),
    pg(25, 1009, "text", "text", -1),
    pg(26, 1028, "oid", "oid", 4),
    pg(114, 199, "json", "json", -1),
    pg(700, 1021, "float4", "real", 4),
    pg(701, 1022, "float8", "double precision", 8),
    pg(1042, 1014, "bpchar", "bpchar", -1),
    pg(1043, 1015, "varchar", "character varying", -1),
    pg(1082, 1182, "date", "date", 4),
    pg(1083, 1183, "time", "time without time zone", 8),
    pg(1114, 1115, "timestamp", "timestamp without time zone", 8),
    pg(1184, 1185, "timestamptz", "timestamp with time zone", 8),
    pg(1186, 1187, "interval", "interval", 16),
    pg(1700, 1231, "numeric", "numeric", -1),
    pg(2950, 2951, "uuid", "uuid", 16),
];

impl PgType {
    /// Returns the type that has this OID, or the element type if the OID is that of an array, and whether it is an
    /// array.
    pub(crate) fn with_oid(oid: u32) -> Option<(&'static Self, bool)> {
        PG_TYPES
            .iter()
            .find(|pg_type| pg_type.oid == oid || pg_type.array == oid)
            .map(|pg_type| (pg_type, pg_type.array == oid))
    }

    /// Like [`Self::with_oid`], for a type of Arrow. Nested types other than arrays of scalars are `json`.
    pub(crate) fn of(kind: &DataType) -> (&'static Self, bool) {
        let name = match kind {
            DataType::Struct(_) => "json",
            DataType::Int8 | DataType::UInt8 | DataType::Int16 => "int2",
            DataType::Float16 | DataType::Float32 => "float4",
            DataType::Timestamp(_, Some(_)) => "timestamptz",
            DataType::Interval(_) | DataType::Duration(_) => "interval",
            DataType::List(item) | DataType::LargeList(item) | DataType::FixedSizeList(item, _)
                if !item.data_type().is_nested() =>
            {
                return (Self::of(item.data_type()).0, true);
            }
            _ => match source_type(kind) {
                SqlType::Boolean => "bool",
                SqlType::Integer => "int4",
                SqlType::Bigint => "int8",
                SqlType::Double => "float8",
                SqlType::Decimal { .. } => "numeric",
                SqlType::String => "text",
                SqlType::Bytes => "bytea",
                SqlType::Date => "date",
                SqlType::Time => "time",
                SqlType::Timestamp => "timestamp",
                _ => "json",
            },
        };
        (PG_TYPES.iter().find(|pg_type| pg_type.name == name).expect("the table has these names"), false)
    }
}

pub(crate) fn oid_of(kind: &DataType) -> u32 {
    let (pg_type, is_array) = PgType::of(kind);
    if is_array { pg_type.array } else { pg_type.oid }
}

pub(crate) fn arrow_fields(fields: &[source::Field]) -> Fields {
    fields.iter().map(|field| Field::new(&field.name, arrow_type(&field.kind), true)).collect()
}

pub(crate) fn arrow_schema(fields: &[source::Field]) -> SchemaRef {
    let field = |field: &source::Field| match (&*field.name, &field.kind) {
        // The time of a record is an instant.
        ("rowtime", SqlType::Timestamp) => Field::new(&field.name, crate::times::in_zone(UTC), true),
        (name, kind) => Field::new(name, arrow_type(kind), true),
    };
    Arc::new(Schema::new(fields.iter().map(field).collect::<Fields>()))
}

pub(crate) fn map_fields(key: &SqlType, value: &SqlType) -> Fields {
    vec![Field::new("key", arrow_type(key), false), Field::new("value", arrow_type(value), true)].into()
}

pub(crate) fn map_entries(fields: Fields) -> FieldRef {
    Arc::new(Field::new_struct("entries", fields, false))
}

/// Returns Arrow's type for a type of a source. A decimal with more than Arrow's 76 digits becomes text.
pub(crate) fn arrow_type(kind: &SqlType) -> DataType {
    match kind {
        SqlType::Boolean => DataType::Boolean,
        SqlType::Integer => DataType::Int32,
        SqlType::Bigint => DataType::Int64,
        SqlType::Double => DataType::Float64,
        SqlType::Decimal { precision: precision @ ..=38, scale } => {
            DataType::Decimal128(*precision as u8, *scale as i8)
        }
        SqlType::Decimal { precision: precision @ ..=76, scale } => {
            DataType::Decimal256(*precision as u8, *scale as i8)
        }
        SqlType::String | SqlType::Decimal { .. } | SqlType::Named(_) => DataType::Utf8,
        SqlType::Bytes => DataType::Binary,
        SqlType::Date => DataType::Date32,
        SqlType::Time => TIME,
        SqlType::Timestamp => TIMESTAMP,
        SqlType::Array(item) => DataType::new_list(arrow_type(item), true),
        SqlType::Map(key, value) => DataType::Map(map_entries(map_fields(key, value)), false),
        SqlType::Struct(fields) => DataType::Struct(arrow_fields(fields)),
    }
}

/// Returns the nearest type that a source can have. A type without a counterpart becomes text.
pub(crate) fn source_type(kind: &DataType) -> SqlType {
    use DataType::*;
    match kind {
        Boolean => SqlType::Boolean,
        Int8 | Int16 | Int32 | UInt8 | UInt16 => SqlType::Integer,
        Int64 | UInt32 | UInt64 => SqlType::Bigint,
        Float16 | Float32 | Float64 => SqlType::Double,
        Decimal32(digits, scale)
        | Decimal64(digits, scale)
        | Decimal128(digits, scale)
        | Decimal256(digits, scale) => {
            // A negative scale stands for zeros before the point, which become part of the precision.
            let zeros = u32::from(scale.min(&0).unsigned_abs());
            SqlType::decimal(u32::from(*digits) + zeros, *scale.max(&0) as u32)
        }
        Binary | LargeBinary | BinaryView | FixedSizeBinary(_) => SqlType::Bytes,
        Date32 | Date64 => SqlType::Date,
        Time32(_) | Time64(_) => SqlType::Time,
        Timestamp(..) => SqlType::Timestamp,
        List(item) | LargeList(item) | FixedSizeList(item, _) => {
            SqlType::array(source_type(item.data_type()))
        }
        Map(entries, _) if let Struct(pair) = entries.data_type() => {
            SqlType::map(source_type(pair[0].data_type()), source_type(pair[1].data_type()))
        }
        Struct(_) if crate::postgres::json::is_document(kind) => SqlType::String,
        Struct(fields) => SqlType::Struct(
            fields
                .iter()
                .map(|field| source::Field {
                    name: field.name().clone(),
                    kind: source_type(field.data_type()),
                })
                .collect(),
        ),
        Dictionary(_, values) => source_type(values),
        _ => SqlType::String,
    }
}

/// The type names that DataFusion lacks, or gives another meaning than PostgreSQL.
#[derive(Debug)]
pub(crate) struct TypeNames;

impl TypePlanner for TypeNames {
    fn plan_type_field(&self, name: &ast::DataType) -> datafusion::common::Result<Option<FieldRef>> {
        use ast::DataType::*;
        let kind = match name {
            Float(ExactNumberInfo::None | ExactNumberInfo::Precision(25..)) => DataType::Float64,
            Timestamp(None | Some(6), TimezoneInfo::Tz | TimezoneInfo::WithTimeZone) => {
                DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into()))
            }
            Timestamp(None, _) => TIMESTAMP,
            Time(None, TimezoneInfo::None | TimezoneInfo::WithoutTimeZone) => TIME,
            CharacterVarying(_) | Character(_) | Uuid => DataType::Utf8,
            Custom(name, _) => match &*crate::syntax::last_name(name) {
                "name" | "char" | "bpchar" => DataType::Utf8,
                "oid" => DataType::Int32,
                _ => return Ok(None),
            },
            _ => return Ok(None),
        };
        Ok(Some(Arc::new(Field::new("", kind, true))))
    }
}
