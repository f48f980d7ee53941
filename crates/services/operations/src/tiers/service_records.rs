//! Recognizes the records of Connect and the schema registry by their content, because their topics can have any name.

use bytes::Bytes;
use client::{ConsumerRecord, Record};
use serde_json::{Value as Json, json};

const REGISTRY_MARKER: &[u8] = br#"{"keytype":"NOOP","magic":0}"#;
const LAST_SCHEMA_ID: &[u8] = br#"{"keytype":"NOOP","subject":"__ottla_last_id","magic":0}"#;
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

/// Returns null for anything but JSON.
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
    match connector_name(record.key.as_ref()) {
        Some(_) => {
            record.value.is_none()
                || parse(record.value.as_ref())["properties"]["connector.class"].is_string()
        }
        None => record
            .key
            .as_ref()
            .is_some_and(|key| CONFIG_KEYS.iter().any(|prefix| key.starts_with(prefix.as_bytes()))),
    }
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

/// Marks the entry of a sink whose output depends on offsets, because a restored topic reuses those after the backup.
/// The worker then fails the sink until its offsets are reset. Other records stay as they are.
pub(super) fn mark_sink_restored(record: &mut Record) {
    let key = parse(record.key.as_ref().filter(|key| key.starts_with(b"[")));
    for (kind, field) in [("sink_topic", "topic_id"), ("sink_destination", "id")] {
        if key[1][kind].is_string()
            && let Json::Object(mut value) = parse(record.value.as_ref())
            && value.keys().eq([field])
        {
            value.insert("restored".to_owned(), true.into());
            record.value = Some(Json::Object(value).to_string().into());
        }
    }
}

/// For a record of the schema registry, returns the id that it shows to be used, or 0.
pub(super) fn schema_id(record: &Record) -> Option<i64> {
    let key = parse(record.key.as_ref());
    (key["keytype"].is_string() && key["magic"].is_u64()).then(|| {
        let value = parse(record.value.as_ref());
        value["id"].as_i64().or(value.as_i64()).unwrap_or(0)
    })
}

/// Returns the record after which the registry issues only higher ids.
pub(super) fn reserve_schema_ids(topic: &str, last: i32) -> Record {
    Record::new(topic).partition(0).key(LAST_SCHEMA_ID.to_vec()).value(last.to_string())
}
