//! Infers a schema for a schemaless value.

use std::sync::LazyLock;

use connect::{Schema, SchemaRef, Value};

/// The scale of an unconstrained NUMERIC column, as in other JDBC connectors.
pub(crate) const SCALE_WITHOUT_LIMIT: i32 = 127;

/// Infers the schema of a schemaless value. Returns `None` for null, whose type is unknown.
pub(crate) fn schema_of(value: &Value) -> Option<SchemaRef> {
    static TEXT: LazyLock<SchemaRef> = LazyLock::new(|| Schema::string().optional().into());
    let schema = match value {
        Value::Null => return None,
        Value::String(_) => return Some(TEXT.clone()),
        Value::Int8(_) => Schema::int8(),
        Value::Int16(_) => Schema::int16(),
        Value::Int32(_) => Schema::int32(),
        Value::Int64(_) => Schema::int64(),
        Value::Float32(_) => Schema::float32(),
        Value::Float64(_) => Schema::float64(),
        Value::Boolean(_) => Schema::boolean(),
        Value::Bytes(_) => Schema::bytes(),
        Value::Decimal(_) => Schema::decimal(SCALE_WITHOUT_LIMIT),
        Value::Date(_) => Schema::date(),
        Value::Time(_) => Schema::time(),
        Value::Timestamp(_) => Schema::timestamp(),
        Value::Struct(value) => return Some(value.schema().clone()),
        Value::Array(_) | Value::Map(_) => Schema::map(Schema::string(), Schema::string().optional()),
    };
    Some(schema.optional().into())
}
