//! The JSON events of the verifiable clients, one per line, for system tests.

use client::ConsumerRecord;
use serde_json::{Value, json};

use crate::console::Console;
use crate::time;

/// Builds an event with the current time and `name`.
pub(super) fn event(name: &str, fields: Value) -> Value {
    let mut event = json!({"timestamp": time::now_ms(), "name": name});
    if let (Value::Object(event), Value::Object(fields)) = (&mut event, fields) {
        event.extend(fields);
    }
    event
}

/// Prints an event and flushes, since tests read events as they happen.
pub(super) fn print_event(event: Value, console: &mut Console) {
    console.line(format_args!("{event}"));
    console.flush();
}

/// Builds the event for one consumed record.
pub(super) fn record_event(record: &ConsumerRecord) -> Value {
    let text = |bytes: &Option<bytes::Bytes>| {
        bytes.as_ref().map(|bytes| String::from_utf8_lossy(bytes).into_owned())
    };
    let (key, value) = (text(&record.key), text(&record.value));
    let fields = json!({
        "key": key, "value": value, "topic": &*record.topic, "partition": record.partition.0, "offset": record.offset.0,
    });
    event("record_data", fields)
}
