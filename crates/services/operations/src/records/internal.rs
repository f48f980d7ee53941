//! Decodes the topics of Kafka's coordinators.

use protocol::coordinator_record::{CoordinatorLog, CoordinatorRecord};
use serde_json::Value as Json;
use wire::reader::Reader;

use super::Parts;

pub(super) fn log_of(topic: &str) -> Option<CoordinatorLog> {
    match topic {
        "__consumer_offsets" => Some(CoordinatorLog::Group),
        "__transaction_state" => Some(CoordinatorLog::Transaction),
        "__share_group_state" => Some(CoordinatorLog::Share),
        _ => None,
    }
}

/// Returns the fields of a key or value. A key also has its `type`.
pub(super) fn decode(log: CoordinatorLog, record: &dyn Parts, is_key: bool) -> Option<Json> {
    let mut key = Reader::new(record.part(true)?.clone());
    let kind = CoordinatorRecord::find(log, key.i16().ok()?)?;
    if is_key {
        let mut fields = protocol::json::bytes_to_json(kind.key, kind.key.min, &mut key).ok()?;
        fields["type"] = kind.key.name.trim_end_matches("Key").into();
        return Some(fields);
    }
    let mut value = Reader::new(record.part(false)?.clone());
    protocol::json::bytes_to_json(kind.value, value.i16().ok()?, &mut value).ok()
}
