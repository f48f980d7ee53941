//! Every message of Kafka's protocol and every record of its internal logs, in all versions of Apache Kafka 4.4.0.
//!
//! The definitions are in `defs/messages` and `defs/records`. The build generates one struct per message, for all
//! versions, with its codec. The hand-written code is what the generated structs share.
//!
//! ```text
//! frame    | size i32 | RequestHeader | body |        request::RequestHeader, request::Request or messages::*
//! record   | uvarint 1 | uvarint type | uvarint version | body |              metadata_record::MetadataRecord
//! ```
//!
//! Invariants: decoding never panics, and its allocations are proportional to the input. A message decoded at a
//! version re-encodes to an equivalent message at that version. A non-default field is never dropped silently unless
//! it is `ignorable`. This crate does no I/O and does not interpret messages.
//!
//! Read the modules in this order:
//!
//! 1. [`message`] has the traits of the generated [`messages`] and [`records`], and `codec` has their helpers.
//! 2. [`api`] lists the APIs, and [`request`] has the headers and the enums over all requests and responses.
//! 3. [`metadata_record`], [`group_record`] and the other `*_record` modules frame the records of the internal logs.
//! 4. [`schema`] describes messages as data, from which `json` converts them.
//! 5. [`downgrade`] and [`fetch_response_writer`] help a broker to encode responses.

pub mod api;
mod codec;
pub mod coordinator_record;
pub mod downgrade;
pub mod fetch_response_writer;
mod generated;
pub mod group_record;
#[cfg(any(test, feature = "json"))]
pub mod json;
pub mod message;
pub mod metadata_record;
pub mod remote_log_record;
pub mod request;
pub mod schema;
pub mod share_record;
pub mod unknown_tags;

pub use message::Message;
pub use wire::output::EncodeError;
pub use wire::reader::DecodeError;

/// Requests, responses, headers and embedded data, one module per message.
#[allow(missing_docs, unused_variables, clippy::all, clippy::pedantic)]
pub mod messages {
    include!(concat!(env!("OUT_DIR"), "/messages.rs"));
}

/// Records of the internal logs, of control batches and of small files: one module per record.
#[allow(missing_docs, unused_variables, clippy::all, clippy::pedantic)]
pub mod records {
    include!(concat!(env!("OUT_DIR"), "/records.rs"));
}

include!(concat!(env!("OUT_DIR"), "/each.rs"));

/// Returns the schema of the first message that `is_wanted` accepts. Records are not searched.
fn find_schema(is_wanted: impl Fn(&schema::Schema) -> bool) -> Option<&'static schema::Schema> {
    macro_rules! visit {
        ($message:path) => {
            if is_wanted(<$message>::SCHEMA) {
                return Some(<$message>::SCHEMA);
            }
        };
    }
    each_message!(visit);
    None
}

#[cfg(test)]
mod tests;
