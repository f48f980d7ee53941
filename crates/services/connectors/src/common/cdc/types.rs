//! Debezium column types that the CDC connectors share.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect::{Schema, SchemaRef, Value};

/// `decimal.handling.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decimals {
    Precise,
    Double,
    Text,
}

pub(crate) fn named(schema: Schema, name: &str) -> Schema {
    schema.named(name).version(1)
}

pub(crate) static POINT: std::sync::LazyLock<SchemaRef> = std::sync::LazyLock::new(|| {
    let fields = [
        ("x", Schema::float64()),
        ("y", Schema::float64()),
        ("wkb", Schema::bytes().optional()),
        ("srid", Schema::int32().optional()),
    ];
    named(Schema::structure(fields), "io.debezium.data.geometry.Point").doc("Geometry (POINT)").into()
});

/// Whether a value is the placeholder that change capture sends instead of an unchanged TOAST value.
pub(crate) fn is_placeholder(value: &Value, placeholder: &str) -> bool {
    match value {
        _ if placeholder.is_empty() => false,
        // Schemaless JSON has bytes in Base64.
        Value::String(text) => {
            text == placeholder
                || text.len() == placeholder.len().div_ceil(3) * 4 && *text == STANDARD.encode(placeholder)
        }
        Value::Bytes(bytes) => bytes == placeholder,
        Value::Array(items) if items.len() == 1 => is_placeholder(&items[0], placeholder),
        Value::Array(items) => {
            items.len() == placeholder.len()
                && items
                    .iter()
                    .zip(placeholder.bytes())
                    .all(|(item, byte)| item.to_string().parse() == Ok(f64::from(byte)))
        }
        _ => false,
    }
}
