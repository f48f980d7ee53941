//! Debezium's change event envelope: the row before and after, the operation, and the position in the
//! database's log.

use std::sync::LazyLock;
use std::time::SystemTime;

use connect::{ConnectRecord, Result, Schema, SchemaAndValue, SchemaRef, Struct, Value};

use super::record_layout::{Layout, Row};

/// The fields that the `source` of every connector begins with.
pub(crate) fn common_source_fields() -> [(&'static str, Schema); 9] {
    let snapshot = Schema::string().named("io.debezium.data.Enum").version(1).default("false").optional();
    let snapshot = snapshot.parameter(
        "allowed",
        "true,first,first_in_data_collection,last_in_data_collection,last,false,incremental",
    );
    [
        ("version", Schema::string()),
        ("connector", Schema::string()),
        ("name", Schema::string()),
        ("ts_ms", Schema::int64()),
        ("snapshot", snapshot),
        ("db", Schema::string()),
        ("sequence", Schema::string().optional()),
        ("ts_us", Schema::int64().optional()),
        ("ts_ns", Schema::int64().optional()),
    ]
}

pub(super) static TRANSACTION: LazyLock<SchemaRef> = LazyLock::new(|| {
    let fields = [
        ("id", Schema::string()),
        ("total_order", Schema::int64()),
        ("data_collection_order", Schema::int64()),
    ];
    Schema::structure(fields).named("event.block").version(1).optional().into()
});

/// The schema of a table's envelope.
pub(crate) fn schema(prefix: &str, value: &SchemaRef, source: &SchemaRef) -> Schema {
    let number: SchemaRef = Schema::int64().optional().into();
    let fields: [(&str, SchemaRef); 8] = [
        ("before", value.clone()),
        ("after", value.clone()),
        ("source", source.clone()),
        ("transaction", TRANSACTION.clone()),
        ("op", Schema::string().into()),
        ("ts_ms", number.clone()),
        ("ts_us", number.clone()),
        ("ts_ns", number),
    ];
    Schema::structure(fields).named(format!("{prefix}.Envelope")).version(2)
}

pub(crate) fn now_micros() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(now.as_micros()).unwrap_or(i64::MAX)
}

/// The record of one operation: `r` read by a snapshot, `c` created, `u` updated, `d` deleted or `t` truncated.
pub(crate) fn record(
    table: &Layout,
    operation: &str,
    mut before: Option<Row>,
    mut after: Option<Row>,
    source: Struct,
) -> Result<ConnectRecord> {
    let key = after.as_mut().or(before.as_mut()).and_then(|row| row.key.take());

    let now = now_micros();
    let values = vec![
        before.map(|row| row.value).into(),
        after.map(|row| row.value).into(),
        Value::Struct(source),
        // The field `transaction`, which `TransactionMetadata` sets later.
        Value::Null,
        Value::from(operation),
        Value::Int64(now / 1000),
        Value::Int64(now),
        Value::Int64(now.saturating_mul(1000)),
    ];
    let value = SchemaAndValue::from(Struct::of(table.envelope.clone(), values)?);

    Ok(ConnectRecord {
        key: key.map_or(SchemaAndValue::NULL, SchemaAndValue::from),
        ..ConnectRecord::new(table.topic.clone(), value)
    })
}

/// Appends the records of a changed row. An update of the key becomes a delete and a create.
///
/// `operation` is Debezium's letter, such as `c` for create or `d` for delete, and `source` is the position in the
/// log. With `tombstones`, a record without a value follows each delete that has a key.
pub(crate) fn change(
    table: &Layout,
    (before, after): (Option<Row>, Option<Row>),
    operation: &str,
    source: Struct,
    tombstones: bool,
    records: &mut Vec<ConnectRecord>,
) -> Result<()> {
    let tombstone = |deleted: &ConnectRecord| {
        let record = || ConnectRecord {
            key: deleted.key.clone(),
            headers: deleted.headers.clone(),
            ..ConnectRecord::new(deleted.topic.clone(), SchemaAndValue::NULL)
        };
        (tombstones && !deleted.key.value.is_null()).then(record)
    };

    match (before, after) {
        (Some(before), Some(after)) if before.key.is_some() && before.key != after.key => {
            let mut deleted = record(table, "d", Some(before), None, source.clone())?;
            let mut created = record(table, "c", None, Some(after), source)?;
            deleted.headers.add("__debezium.newkey", created.key.clone());
            let tombstone = tombstone(&deleted);
            created.headers.add("__debezium.oldkey", deleted.key.clone());
            records.extend([deleted].into_iter().chain(tombstone).chain([created]));
        }
        (before, after) => {
            let record = record(table, operation, before, after, source)?;
            let tombstone = if operation == "d" { tombstone(&record) } else { None };
            records.push(record);
            records.extend(tombstone);
        }
    }
    Ok(())
}

/// The `source.snapshot` of all rows of an incremental snapshot.
pub(crate) const INCREMENTAL: &str = "incremental";

/// Given the `source.snapshot` of a snapshot's first row, returns that of the following rows.
pub(crate) fn after_first(snapshot: &'static str) -> &'static str {
    if snapshot == INCREMENTAL { snapshot } else { "true" }
}

/// Sets `source.snapshot` of an envelope to `last`, unless the snapshot is incremental.
pub(crate) fn mark_last(value: &mut Value) -> Result<()> {
    if let Value::Struct(envelope) = value
        && let Some(Value::Struct(source)) = envelope.get("source")
        && source.get("snapshot").and_then(Value::as_str) != Some(INCREMENTAL)
    {
        envelope.put("source", source.clone().with("snapshot", "last")?)?;
    }
    Ok(())
}
