//! The `source` block of a PostgreSQL change event.

use std::sync::{Arc, LazyLock};

use connect::{Result, Schema, SchemaRef, Struct, Value};

use crate::common::cdc::envelope::common_source_fields;
use crate::common::cdc::record_layout::Layout;

/// Where a change comes from.
#[derive(Clone, Debug, Default)]
pub(super) struct Origin {
    pub(super) server: Arc<str>,
    pub(super) database: Arc<str>,
    /// The value of `source.snapshot`, such as `true`, `first`, `last` or `false`.
    pub(super) snapshot: &'static str,
    /// The commit time, in microseconds since the epoch.
    pub(super) micros: i64,
    pub(super) transaction: Option<i64>,
    /// The change's LSN. `last_commit` is that of the preceding commit.
    pub(super) lsn: u64,
    pub(super) last_commit: Option<u64>,
}

pub(super) static SOURCE: LazyLock<SchemaRef> = LazyLock::new(|| {
    let postgres_fields = [
        ("schema", Schema::string()),
        ("table", Schema::string()),
        ("txId", Schema::int64().optional()),
        ("lsn", Schema::int64().optional()),
        ("xmin", Schema::int64().optional()),
    ];
    Schema::structure(common_source_fields().into_iter().chain(postgres_fields))
        .named("io.debezium.connector.postgresql.Source")
        .into()
});

/// The `source` of a PostgreSQL change.
pub(super) fn source(table: &Layout, origin: &Origin) -> Result<Struct> {
    source_in(&table.namespace, &table.name, origin)
}

pub(super) fn source_in(schema: &str, table: &str, origin: &Origin) -> Result<Struct> {
    let lsn = |lsn: u64| Value::Int64(i64::try_from(lsn).unwrap_or(i64::MAX));
    let mut sequence = String::with_capacity(48);
    let mut digits = itoa::Buffer::new();
    match origin.last_commit {
        Some(last) => sequence.extend(["[\"", digits.format(last), "\",\""]),
        None => sequence.push_str("[null,\""),
    }
    sequence.extend([digits.format(origin.lsn), "\"]"]);

    let source = vec![
        Value::from(env!("CARGO_PKG_VERSION")),
        Value::from("postgresql"),
        Value::from(&*origin.server),
        Value::Int64(origin.micros.div_euclid(1000)),
        Value::from(origin.snapshot),
        Value::from(&*origin.database),
        Value::String(sequence),
        Value::Int64(origin.micros),
        Value::Int64(origin.micros.saturating_mul(1000)),
        Value::from(schema),
        Value::from(table),
        origin.transaction.into(),
        lsn(origin.lsn),
        Value::Null,
    ];
    Struct::of(SOURCE.clone(), source)
}
