//! Debezium column types that the CDC connectors share.

use connect::{Schema, SchemaRef};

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
