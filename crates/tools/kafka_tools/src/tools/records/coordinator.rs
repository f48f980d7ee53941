//! Records of the coordinators' logs as JSON.
//!
//! `kafka-dump-log` and the console consumer print the same data in different JSON envelopes.

use base::ids::Offset;
use bytes::Bytes;
use protocol::Message;
use protocol::coordinator_record::{CoordinatorLog, CoordinatorRecord};
use protocol::json::{base64, bytes_to_json};
use protocol::messages::consumer_protocol_assignment::ConsumerProtocolAssignment;
use protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use protocol::records::group_metadata_value::GroupMetadataValue;
use protocol::schema::Schema;
use serde_json::Value;
use wire::reader::{DecodeError, Reader};

/// Why a record cannot be decoded.
pub(crate) enum DecodeFailure {
    UnknownType(i16),
    Unreadable(String),
}

impl DecodeFailure {
    /// Returns the text that is printed in place of the record.
    pub(crate) fn at(&self, offset: Offset) -> String {
        match self {
            Self::UnknownType(number) => {
                format!("Unknown record type {number} at offset {offset}, skipping.")
            }
            Self::Unreadable(why) => format!("Error at offset {offset}, skipping. {why}"),
        }
    }
}

/// A decoded record.
pub(crate) struct Decoded {
    /// The record's type number within its log.
    pub(crate) record_type: i16,
    pub(crate) key: Value,
    /// The value with its version; `None` for a tombstone.
    pub(crate) value: Option<(i16, Value)>,
    schema: &'static Schema,
}

/// Reads key and value.
pub(crate) fn decode(
    log: CoordinatorLog,
    key: Bytes,
    value: Option<Bytes>,
) -> Result<Decoded, DecodeFailure> {
    let (record_type, key_rest) = number(key, "key")?;
    let record = CoordinatorRecord::find(log, record_type).ok_or(DecodeFailure::UnknownType(record_type))?;
    let key = fields(record.key, record.key.min, record_type, key_rest, "key")?;

    let schema = record.value;
    let Some(value) = value else { return Ok(Decoded { record_type, key, value: None, schema }) };
    let (version, rest) = number(value, "value")?;
    if !schema.has_version(version) {
        let why = format!("Found an unknown record version {version} for {record_type} type");
        return Err(DecodeFailure::Unreadable(why));
    }
    let value = fields(schema, version, version, rest, "value")?;
    Ok(Decoded { record_type, key, value: Some((version, value)), schema })
}

impl Decoded {
    /// Formats the key and the value as `kafka-dump-log` prints them:
    ///
    /// ```text
    /// key      {"type":"1","data":{…}}
    /// payload  {"version":"4","data":{…}}      <DELETE> when there is no value
    /// ```
    pub(crate) fn dumped(mut self) -> (String, String) {
        let key = format!("{{\"type\":\"{}\",\"data\":{}}}", self.record_type, self.key);
        let Some((version, mut value)) = self.value.take() else { return (key, "<DELETE>".to_owned()) };
        if self.schema.name == GroupMetadataValue::SCHEMA.name {
            open_members(&mut value);
        }
        (key, format!("{{\"version\":\"{version}\",\"data\":{value}}}"))
    }

    /// Formats the record as the console consumer prints it:
    /// `{"key":{"type":1,"data":{…}},"value":{"version":4,"data":{…}}}`.
    pub(crate) fn formatted(&self) -> String {
        let value = match &self.value {
            Some((version, value)) => format!("{{\"version\":{version},\"data\":{value}}}"),
            None => "null".to_owned(),
        };
        format!("{{\"key\":{{\"type\":{},\"data\":{}}},\"value\":{value}}}", self.record_type, self.key)
    }
}

/// Reads the leading type or version of a key or value, and returns it with the rest.
fn number(bytes: Bytes, what: &str) -> Result<(i16, Reader), DecodeFailure> {
    let mut reader = Reader::new(bytes);
    let unreadable = |_| DecodeFailure::Unreadable(format!("Could not read version from {what}'s buffer."));
    Ok((reader.i16().map_err(unreadable)?, reader))
}

/// Decodes the fields of a key or a value to JSON. `shown` is the number that an error message gives as the version.
fn fields(
    schema: &Schema,
    version: i16,
    shown: i16,
    mut reader: Reader,
    what: &str,
) -> Result<Value, DecodeFailure> {
    bytes_to_json(schema, version, &mut reader).map_err(|error| {
        DecodeFailure::Unreadable(format!(
            "Could not read record with version {shown} from {what}'s buffer due to: {error}."
        ))
    })
}

/// Decodes the subscriptions and assignments of a consumer group, which are opaque to the coordinator.
fn open_members(group: &mut Value) {
    if group["protocolType"] != "consumer" {
        return;
    }
    for member in group["members"].as_array_mut().into_iter().flatten() {
        let opaque = [
            ("subscription", ConsumerProtocolSubscription::SCHEMA),
            ("assignment", ConsumerProtocolAssignment::SCHEMA),
        ];
        for (name, schema) in opaque {
            let bytes = member[name].as_str().and_then(base64::decode);
            if let Some(Ok(opened)) = bytes.map(|bytes| open(schema, bytes.into())) {
                member[name] = opened;
            }
        }
    }
}

/// Decodes a version-prefixed message. Later versions only append fields.
fn open(schema: &Schema, bytes: Bytes) -> Result<Value, DecodeError> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16()?.min(schema.max);
    bytes_to_json(schema, version, &mut reader)
}
