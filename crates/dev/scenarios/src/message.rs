//! Converts messages between their short form in a scenario and the JSON form that has every field.
//!
//! ```text
//! short   topics: {t: {0: ok, 1: UNKNOWN_TOPIC_OR_PARTITION}}
//! whole   {"throttleTimeMs":0,"topics":[{"name":"t","partitions":[{"partitionIndex":0,"errorCode":0}, …]}]}
//! ```
//! The short form omits fields with default values, keys the elements of an array by their first field, names
//! error codes, and decodes the bytes of the consumer protocol.

mod fill;
mod show;

use std::sync::LazyLock;

use protocol::api::{Api, ApiKey};
use protocol::schema::{Field, Kind, MessageKind, Schema};
use protocol::{Message, each_message, messages};

pub use fill::fill;
pub use show::{Form, show};

const FIRST_EXTENSION_TAG: u32 = 10_000;

/// An API and the schemas of its messages.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// The API's key, name and versions.
    pub api: &'static Api,
    /// The request schema.
    pub request: &'static Schema,
    /// The response schema.
    pub response: &'static Schema,
}

static SCHEMAS: LazyLock<Vec<&'static Schema>> = LazyLock::new(|| {
    let mut schemas: Vec<&'static Schema> = Vec::new();
    macro_rules! visit {
        ($message:path) => {
            schemas.push(<$message as Message>::SCHEMA);
        };
    }
    each_message!(visit);
    schemas
});

impl Definition {
    /// Returns the API with this Kafka name.
    pub fn find(name: &str) -> Option<Self> {
        let api = ApiKey::all().iter().find(|api| api.name == name)?;
        let of = |kind: MessageKind| {
            let mut schemas = SCHEMAS.iter().copied();
            schemas.find(|schema| schema.kind == kind && schema.key == Some(api.key.0))
        };
        Some(Self { api, request: of(MessageKind::Request)?, response: of(MessageKind::Response)? })
    }
}

/// Returns the schema of the consumer protocol message that this field embeds.
fn inside(field: &Field) -> &'static Schema {
    if field.name.to_lowercase().contains("assignment") {
        messages::consumer_protocol_assignment::ConsumerProtocolAssignment::SCHEMA
    } else {
        messages::consumer_protocol_subscription::ConsumerProtocolSubscription::SCHEMA
    }
}

/// The default version of the consumer protocol, which the Apache Kafka 4.3 client writes.
const CONSUMER_PROTOCOL_VERSION: i16 = 3;

/// How the elements of an array of structs are written: `{key: value}`, or `{key: {field: value, …}}`.
struct Elements {
    /// The field that serves as an element's key.
    key: &'static Field,
    /// The other fields.
    rest: Vec<&'static Field>,
    /// Whether every version has exactly one other field, whose name can then be omitted.
    is_pair: bool,
}

impl Elements {
    /// Returns the layout of elements with these fields in a version.
    fn new(fields: &'static [Field], version: i16) -> Option<Self> {
        // Kafka's clients skip the tagged fields that only Ottla has.
        let known = || fields.iter().filter(|field| field.tag.is_none_or(|tag| tag < FIRST_EXTENSION_TAG));
        let present = |version: i16| known().filter(move |field| field.is_in(version));
        let is_pair = known().all(|field| present(field.versions.0).count() == 2);
        // Some structs start with an error code or message, which is no key.
        let names = |field: &Field| !matches!(field.kind, Kind::Error) && field.name != "ErrorMessage";
        let key = present(version).find(|field| names(field))?;
        let rest = present(version).filter(|field| field.name != key.name).collect();
        Some(Self { key, rest, is_pair })
    }
}

#[cfg(test)]
mod tests;
