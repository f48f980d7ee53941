//! JSON that holds every field → short form.

use bytes::Bytes;
use protocol::json::{base64, bytes_to_json, is_default, json_to_bytes, name};
use protocol::schema::{Field, Kind, MessageKind, Schema};
use serde_json::{Map, Value};
use wire::output::Output;
use wire::reader::Reader;

use super::{CONSUMER_PROTOCOL_VERSION, Elements, inside};
use crate::names::Names;
use crate::notation;

/// Arrays that are sorted before comparison. Their order is arbitrary, because Apache Kafka takes their
/// elements from a hash map or from several coordinators.
const UNORDERED: [(&str, &str); 25] = [
    ("JoinGroupResponse", "Members"),
    ("DescribeGroupsResponse", "Members"),
    ("ConsumerGroupDescribeResponse", "Members"),
    ("ListGroupsResponse", "Groups"),
    ("DescribeGroupsResponse", "Groups"),
    ("ConsumerGroupDescribeResponse", "Groups"),
    ("DeleteGroupsResponse", "Results"),
    ("OffsetFetchResponse", "Groups"),
    ("OffsetFetchResponse", "Topics"),
    ("OffsetFetchResponse", "Partitions"),
    ("GroupMetadataValue", "members"),
    ("TransactionLogValue", "TransactionPartitions"),
    ("DescribeTransactionsResponse", "Topics"),
    ("DescribeTransactionsResponse", "Partitions"),
    ("ListTransactionsResponse", "TransactionStates"),
    ("WriteTxnMarkersResponse", "Topics"),
    ("WriteTxnMarkersResponse", "Partitions"),
    ("", "PartitionIds"),
    ("AddPartitionsToTxnResponse", "ResultsByTopicV3AndBelow"),
    ("AddPartitionsToTxnResponse", "TopicResults"),
    ("AddPartitionsToTxnResponse", "ResultsByPartition"),
    // An empty schema name matches every schema.
    ("", "TopicPartitions"),
    ("", "AssignedPartitions"),
    ("", "PartitionsPendingRevocation"),
    ("", "SupportedProtocols"),
];

/// A message in its short form.
pub struct Form {
    /// The top-level error code's name, if the message has one.
    pub error: Option<String>,
    /// The other fields that differ from their defaults.
    pub fields: Map<String, Value>,
}

/// Converts a full message to its short form, and binds names to ids that it sees for the first time.
pub fn show(schema: &'static Schema, version: i16, whole: &Value, names: &mut Names) -> Form {
    let mut show = Show { schema, version, names, time: None };
    // Records are compared exactly, so their top-level numbers are shown even if they are 0.
    let is_record = matches!(schema.kind, MessageKind::Key | MessageKind::Value);
    let mut fields = show.fields(schema.fields, whole, is_record);
    let has_error =
        schema.fields.iter().any(|field| matches!(field.kind, Kind::Error) && field.is_in(version));
    let error = has_error.then(|| match fields.shift_remove("errorCode") {
        Some(Value::String(name)) => name,
        _ => "ok".to_owned(),
    });
    Form { error, fields }
}

struct Show<'a> {
    schema: &'static Schema,
    version: i16,
    names: &'a mut Names,
    /// The first timestamp in the message. Later ones are shown relative to it.
    time: Option<i64>,
}

impl Show<'_> {
    /// Converts a struct's fields. With `zeros`, numbers without an explicit default are shown even if they
    /// are 0.
    fn fields(&mut self, fields: &'static [Field], whole: &Value, zeros: bool) -> Map<String, Value> {
        let present = fields.iter().filter(|field| field.is_in(self.version)).collect::<Vec<_>>();
        self.some(&present, whole, zeros)
    }

    fn some(&mut self, fields: &[&'static Field], whole: &Value, zeros: bool) -> Map<String, Value> {
        let mut shown = Map::new();
        for field in fields {
            let Some(value) = whole.get(name(field)) else { continue };
            let is_number = matches!(field.kind, Kind::I8 | Kind::I32 | Kind::I64) && !field.array;
            let is_told = zeros && is_number && field.default.is_empty();
            if is_told || !is_usual(field, self.version, value) {
                shown.insert(name(field), self.value(field, value));
            }
        }
        shown
    }

    fn value(&mut self, field: &'static Field, value: &Value) -> Value {
        let Value::Array(elements) = value else { return self.one(field, value) };
        let is_unordered = UNORDERED
            .iter()
            .any(|(schema, name)| *name == field.name && (schema.is_empty() || *schema == self.schema.name));
        match field.kind {
            Kind::Struct(fields) => self.elements(fields, elements, is_unordered),
            _ => {
                let mut shown: Vec<Value> = elements.iter().map(|element| self.one(field, element)).collect();
                if is_unordered {
                    shown.sort_by_key(Value::as_i64);
                }
                shown.into()
            }
        }
    }

    /// Converts an array of structs, keyed by their first field if that is unique.
    fn elements(&mut self, fields: &'static [Field], elements: &[Value], is_unordered: bool) -> Value {
        let Some(Elements { key, rest, is_pair }) = Elements::new(fields, self.version) else {
            return Value::Array(elements.to_vec());
        };
        if rest.is_empty() {
            return elements.iter().map(|element| self.one(key, &element[name(key)])).collect();
        }
        let mut shown: Vec<(String, Value)> = Vec::new();
        for element in elements {
            let under = match self.one(key, &element[name(key)]) {
                Value::String(text) => text,
                other => other.to_string(),
            };
            let value = match &rest[..] {
                [only] if is_pair => self.value(only, &element[name(only)]),
                rest => or_ok(rest, self.some(rest, element, true)),
            };
            shown.push((under, value));
        }
        if is_unordered {
            shown.sort_by_key(|(key, _)| (key.parse::<i64>().ok(), key.clone()));
        }
        let count = shown.len();
        let object: Map<String, Value> = shown.into_iter().collect();
        if object.len() == count {
            return Value::Object(object);
        }
        let mut all: Vec<_> = elements.iter().map(|element| self.fields(fields, element, true)).collect();
        if is_unordered {
            all.sort_by_cached_key(notation::fields);
        }
        all.into_iter().map(Value::Object).collect()
    }

    fn one(&mut self, field: &'static Field, value: &Value) -> Value {
        match (field.kind, value) {
            (_, Value::Null) => Value::Null,
            (Kind::Error, Value::Number(code)) => error_name(code.as_i64().unwrap_or_default()).into(),
            (Kind::String, Value::String(text)) => self.names.collapse(text).into(),
            (Kind::Uuid, Value::String(text)) => {
                text.parse().map_or_else(|_| text.clone(), |id| self.names.topic(id)).into()
            }
            (Kind::Bytes, Value::String(text)) => self.bytes(field, text),
            (Kind::Struct(fields), whole) => Value::Object(self.fields(fields, whole, true)),
            (Kind::I64, Value::Number(number)) => self.long(field, number.as_i64().unwrap_or_default()),
            (Kind::I32, Value::Number(port)) if field.name == "Port" => {
                let named = self.names.collapse(&port.to_string());
                if named.starts_with('$') { named.into() } else { value.clone() }
            }
            _ => value.clone(),
        }
    }

    /// Converts a 64-bit field. Timestamps, producer ids, hashes and offsets that vary between runs become
    /// names.
    fn long(&mut self, field: &'static Field, number: i64) -> Value {
        match field.name {
            name if name.to_lowercase().ends_with("timestamp") && number > 0 => {
                let first = *self.time.get_or_insert(number);
                if first == number { "$now".into() } else { format!("$now+{}", number - first).into() }
            }
            // A transaction's start and update times are both shown as `$now`.
            name if name.starts_with("Transaction") && name.ends_with("Ms") && number > 0 => "$now".into(),
            name if name.ends_with("ProducerId") && number >= 0 => self.names.producer(number).into(),
            "MetadataHash" if number != 0 => self.names.hash(number).into(),
            // The version of the metadata that a regular expression was resolved with.
            "Version" => "$image".into(),
            _ => number.into(),
        }
    }

    /// Converts bytes: to a consumer protocol message if they decode as one, to text if printable, and
    /// otherwise to base64.
    fn bytes(&mut self, field: &'static Field, text: &str) -> Value {
        let bytes = base64::decode(text).unwrap_or_default();
        if let Some(opened) = self.opened(field, &bytes) {
            return opened;
        }
        let is_text = bytes.iter().all(|byte| matches!(byte, b' '..=b'~'));
        match String::from_utf8(bytes) {
            Ok(readable) if is_text => readable.into(),
            _ => Value::Object(Map::from_iter([("base64".to_owned(), text.into())])),
        }
    }

    fn opened(&mut self, field: &'static Field, bytes: &[u8]) -> Option<Value> {
        let (version, rest) = bytes.split_first_chunk()?;
        let (version, schema) = (i16::from_be_bytes(*version), inside(field));
        let whole = bytes_to_json(schema, version, &mut Reader::new(Bytes::copy_from_slice(rest))).ok()?;
        let mut out = Output::new();
        json_to_bytes(schema, version, &whole, &mut out).ok()?;
        if out.to_bytes().ok()? != rest {
            return None;
        }
        let mut show = Show { schema, version, names: self.names, time: None };
        let mut shown = show.fields(schema.fields, &whole, false);
        if version != CONSUMER_PROTOCOL_VERSION {
            shown.insert("version".to_owned(), version.into());
        }
        Some(Value::Object(shown))
    }
}

/// Whether a value can be omitted. A nullable string without an explicit default is omitted when null, except
/// for metadata fields, which are omitted when empty.
fn is_usual(field: &Field, version: i16, value: &Value) -> bool {
    let is_text = matches!(field.kind, Kind::String) && !field.array && !field.name.ends_with("etadata");
    if is_text && field.default.is_empty() && field.is_nullable_in(version) {
        return value.is_null();
    }
    is_default(field, value)
}

/// Shows a struct that has an error code, and only default values, as `ok`.
fn or_ok(fields: &[&Field], shown: Map<String, Value>) -> Value {
    let can_fail = fields.iter().any(|field| matches!(field.kind, Kind::Error));
    if shown.is_empty() && can_fail { "ok".into() } else { Value::Object(shown) }
}

fn error_name(code: i64) -> String {
    let known = i16::try_from(code).ok().and_then(|code| base::error_code::ErrorCode(code).name());
    match known {
        _ if code == 0 => "ok".to_owned(),
        Some(name) => name.to_owned(),
        None => format!("error {code}"),
    }
}
