//! Infers schemas for schemaless values.

use std::sync::LazyLock;

use connect::data::Kind;
use connect::{Schema, SchemaRef, Value};

/// The scale of an unconstrained NUMERIC column, as in other JDBC connectors.
pub(crate) const SCALE_WITHOUT_LIMIT: i32 = 127;
/// A double holds every integer up to this one.
pub(crate) const EXACT_IN_DOUBLE_MAX: u64 = 1 << 53;

/// The name of the schema of a field that has only been null. Such a field is text unless another value decides its
/// type.
const UNKNOWN: &str = "unknown";
/// The name of the schema of integers that a double would round.
const LARGE_INTEGER: &str = "large";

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

/// Like [`schema_of`], for a file, which has nested columns but no decimal of any scale.
pub(crate) fn file_schema_of(value: &Value) -> Schema {
    let schema = match value {
        Value::Int64(number) if number.unsigned_abs() > EXACT_IN_DOUBLE_MAX => {
            Schema::int64().named(LARGE_INTEGER)
        }
        Value::Decimal(number) if number.fits_f64() => Schema::float64(),
        Value::Decimal(_) => Schema::string(),
        Value::Map(map) => {
            Schema::structure(map.iter().map(|(name, value)| (name.to_string(), file_schema_of(value))))
        }
        Value::Array(values) => Schema::array(common_schema(values.iter())),
        value => schema_of(value).map_or_else(|| Schema::string().named(UNKNOWN), SchemaRef::unwrap_or_clone),
    };
    schema.optional()
}

/// Infers one schema for the values of a file: the union of their fields, all optional. Conflicting types become strings.
pub(crate) fn common_schema<'a>(values: impl Iterator<Item = &'a Value>) -> Schema {
    values.map(file_schema_of).fold(file_schema_of(&Value::Null), join)
}

pub(crate) fn is_unknown(schema: &Schema) -> bool {
    schema.kind == Kind::String && schema.name.as_deref() == Some(UNKNOWN)
}

/// Whether `narrow` is an inferred schema of integers, and `wide` holds all those integers.
pub(crate) fn widens_to(narrow: &Schema, wide: &Schema) -> bool {
    narrow.kind == Kind::Int64
        && narrow.name.is_none()
        && (wide.kind == Kind::Float64 || wide.name.as_deref() == Some(LARGE_INTEGER))
}

/// Returns a schema that holds the values of both schemas.
fn join(left: Schema, right: Schema) -> Schema {
    if left == right || is_unknown(&right) || widens_to(&right, &left) {
        return left;
    }
    if is_unknown(&left) || widens_to(&left, &right) {
        return right;
    }

    let join_shared =
        |left: &SchemaRef, right: &SchemaRef| SchemaRef::new(join(Schema::clone(left), Schema::clone(right)));
    let joined = match (&left.kind, &right.kind) {
        (Kind::Struct(left), Kind::Struct(right)) => {
            let of_left = left.iter().map(|(name, field)| (name.clone(), field.clone()));
            let of_right = right.iter().map(|(name, field)| {
                (
                    name.clone(),
                    left.get(name).map_or_else(|| field.clone(), |earlier| join_shared(earlier, field)),
                )
            });
            Schema::structure(of_left.chain(of_right))
        }
        (Kind::Array(left), Kind::Array(right)) => Schema::array(join_shared(left, right)),
        _ => Schema::string(),
    };
    joined.optional()
}
