//! Requests and answers between their short form in a scenario and the JSON form that holds every field.
//!
//! ```text
//! short   topics: {t: {0: ok, 1: UNKNOWN_TOPIC_OR_PARTITION}}
//! whole   {"throttleTimeMs":0,"topics":[{"name":"t","partitions":[{"partitionIndex":0,"errorCode":0}, …]}]}
//! ```
//! Short is what a reader wants to see: fields that have their default are left out, elements of an array stand under
//! their first field, errors have names, and the bytes of the consumer protocol are opened.

mod fill;
mod show;

use std::sync::LazyLock;

use protocol::api::{Api, ApiKey};
use protocol::schema::{Field, Kind, MessageKind, Schema};
use protocol::{Message, each_message, messages};

pub use fill::fill;
pub use show::{Form, show};

/// An api with the definitions of its messages.
#[derive(Clone, Copy, Debug)]
pub struct Definition {
    /// Its versions and more.
    pub api: &'static Api,
    /// The request.
    pub request: &'static Schema,
    /// The answer.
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
    /// The api that Kafka calls so.
    pub fn find(name: &str) -> Option<Self> {
        let api = ApiKey::all().iter().find(|api| api.name == name)?;
        let of = |kind: MessageKind| {
            let mut schemas = SCHEMAS.iter().copied();
            schemas.find(|schema| schema.kind == kind && schema.key == Some(api.key.0))
        };
        Some(Self { api, request: of(MessageKind::Request)?, response: of(MessageKind::Response)? })
    }
}

/// The definition of the bytes that a classic consumer puts into this field.
fn inside(field: &Field) -> &'static Schema {
    if field.name.to_lowercase().contains("assignment") {
        messages::consumer_protocol_assignment::ConsumerProtocolAssignment::SCHEMA
    } else {
        messages::consumer_protocol_subscription::ConsumerProtocolSubscription::SCHEMA
    }
}

/// The version of the consumer protocol that is meant when none is given: what Apache's client 4.3 writes.
const CONSUMER_PROTOCOL_VERSION: i16 = 3;

/// How the elements of an array of structs are written: `{key: value}`, or `{key: {field: value, …}}`.
struct Elements {
    /// The field that an element stands under.
    key: &'static Field,
    /// The others.
    rest: Vec<&'static Field>,
    /// In no version is there more than one other field, so that it needs no name.
    is_pair: bool,
}

impl Elements {
    /// How elements with these fields are written in a version.
    fn new(fields: &'static [Field], version: i16) -> Option<Self> {
        let present = |version: i16| fields.iter().filter(move |field| field.is_in(version));
        let is_pair = fields.iter().all(|field| present(field.versions.0).count() == 2);
        // Some structs begin with what went wrong.
        let names = |field: &Field| !matches!(field.kind, Kind::Error) && field.name != "ErrorMessage";
        let key = present(version).find(|field| names(field))?;
        let rest = present(version).filter(|field| field.name != key.name).collect();
        Some(Self { key, rest, is_pair })
    }
}

#[cfg(test)]
mod tests;
