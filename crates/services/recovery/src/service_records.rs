//! Recognizes the records of Connect and the schema registry by their content, because their topics can have any name.

use bytes::Bytes;
use client::{ConsumerRecord, Record};
use serde_json::{Map, Value as Json, json};

const REGISTRY_MARKER: &[u8] = br#"{"keytype":"NOOP","magic":0}"#;
/// The keys of Connect's config topic begin with these.
const CONFIG_KEYS: [&str; 7] = [
    "connector-",
    "task",
    "commit-",
    "target-state-",
    "restart-connector-",
    "logger-cluster-",
    "session-key",
];
/// Each value in Connect's config topic has one of these fields.
const CONFIG_FIELDS: [&str; 7] =
    ["properties", "tasks", "task-count", "state", "include-tasks", "level", "algorithm"];

/// Parses JSON, and returns null for anything else.
fn parse(bytes: Option<&Bytes>) -> Json {
    bytes.and_then(|bytes| serde_json::from_slice(bytes).ok()).unwrap_or_default()
}

/// Returns whether a record is the key with which Connect's workers sign their requests. The leader makes a new one.
pub(super) fn is_session_key(record: &ConsumerRecord) -> bool {
    record.key.as_deref() == Some(b"session-key")
        && ["key", "algorithm", "creation-timestamp"]
            .iter()
            .all(|field| parse(record.value.as_ref()).get(field).is_some())
}

/// Returns whether a service writes this record merely because it starts.
pub(super) fn is_marker(record: &ConsumerRecord) -> bool {
    record.key.as_deref() == Some(REGISTRY_MARKER) || is_session_key(record)
}

/// Returns whether a record can be one of Connect's config topic.
pub(super) fn is_connect_config(record: &Record) -> bool {
    let has_prefix = |key: &Bytes| CONFIG_KEYS.iter().any(|prefix| key.starts_with(prefix.as_bytes()));
    let has_field = |value: Json| CONFIG_FIELDS.iter().any(|field| value.get(field).is_some());
    record.key.as_ref().is_some_and(has_prefix)
        && (record.value.is_none() || has_field(parse(record.value.as_ref())))
}

/// Returns the connector whose configuration has this key.
pub(super) fn connector_name(key: Option<&Bytes>) -> Option<&str> {
    str::from_utf8(key?).ok()?.strip_prefix("connector-")
}

/// Returns the record that stops a connector.
pub(super) fn stop_connector(topic: &str, name: &str) -> Record {
    let state = json!({"state": "PAUSED", "state.v2": "STOPPED"});
    Record::new(topic).partition(0).key(format!("target-state-{name}")).value(state.to_string())
}

/// Returns whether a target state is STOPPED.
pub(super) fn is_stopped(state: Option<&Bytes>) -> bool {
    parse(state)["state.v2"] == "STOPPED"
}

/// Returns the connector that a record configures.
pub(super) fn configured_connector(record: &Record) -> Option<&str> {
    connector_name(record.key.as_ref())
        .filter(|_| parse(record.value.as_ref())["properties"]["connector.class"].is_string())
}

/// Returns the connector and the source partition, if a record has the key of one of Connect's offsets.
pub(super) fn offset_key(record: &Record) -> Option<(String, Map<String, Json>)> {
    serde_json::from_slice(record.key.as_ref().filter(|key| key.starts_with(b"["))?).ok()
}

/// Marks the offset entry of a sink whose output depends on offsets, because a restored topic reuses the offsets after
/// the backup. The worker then fails the sink until its offsets are reset. Other records stay as they are.
pub(super) fn mark_sink_restored(record: &mut Record) {
    let Some((_, key)) = offset_key(record) else { return };
    let Json::Object(mut value) = parse(record.value.as_ref()) else { return };
    let id = |kind: &str, field: &str| {
        value.get(field)?.as_str().filter(|_| key.keys().eq([kind]) && value.len() == 1)
    };
    // A topic id has the form `CLUSTER/TOPIC`, and a destination's id is the UUID of a table.
    if id("sink_topic", "topic_id").is_some_and(|id| id.contains('/'))
        || id("sink_destination", "id").is_some_and(|id| id.split('-').map(str::len).eq([8, 4, 4, 4, 12]))
    {
        value.insert("restored".to_owned(), true.into());
        record.value = Some(Json::Object(value).to_string().into());
    }
}
