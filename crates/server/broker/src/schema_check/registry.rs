//! What the broker asks a schema registry. The `ottla` binary implements this interface, and so does the simulator.

use std::sync::Arc;

use base::config::schema_validation::SubjectNameStrategy;
use bytes::Bytes;
pub use reports::validation::Fault;
use wire::schema_id::{Part, SchemaId};

/// The most bytes that a checked batch may have after decompression.
pub const DECOMPRESSED_BYTES_MAX: usize = 64 << 20;

/// The most invalid records of a batch that are reported with their reasons.
pub const BAD_RECORDS_MAX: usize = 1_000;

/// Receives the result of a call, on any thread.
pub type Callback<T> = Box<dyn FnOnce(Result<T, Unavailable>) + Send>;

/// A schema registry.
///
/// The methods run on network threads, so they must not block. Each calls `done` exactly once, within a few seconds. A
/// negative verdict must reflect every registration that completed before the call.
pub trait SchemaRegistry: Send + Sync {
    /// Finds out whether a schema is a live version of its subject.
    fn look_up(&self, lookup: IdLookup, done: Callback<IdVerdict>);

    /// Checks the ids and the data of a batch.
    fn check_bodies(&self, check: BodyCheck, done: Callback<BodyVerdict>);
}

/// The registry gave no verdict, for this reason. Producers and operators read the reason, so it must have no secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unavailable(pub String);

/// A schema id that a record of a topic has.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct IdLookup {
    /// The topic.
    pub topic: Arc<str>,
    /// Whether it is the id of a key or of a value.
    pub part: Part,
    /// How the subject is named.
    pub strategy: SubjectNameStrategy,
    /// The id.
    pub id: SchemaId,
}

/// Whether records may have a schema id.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdVerdict {
    /// Records may have this id.
    Registered,
    /// The schema is Protobuf, and only the messages with these indexes have it in their subjects.
    RegisteredMessages(Arc<[Vec<u32>]>),
    /// Records may not have this id. The reason names the id and the subject.
    NotRegistered(Arc<str>),
}

/// A batch whose data is to be checked.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct BodyCheck {
    /// The topic.
    pub topic: Arc<str>,
    /// The strategy of keys, if they are checked.
    pub key: Option<SubjectNameStrategy>,
    /// The strategy of values, if they are checked.
    pub value: Option<SubjectNameStrategy>,
    /// The batch as the producer sent it. Its CRC and its records are not verified yet.
    pub batch: Bytes,
}

/// The result of a [`BodyCheck`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum BodyVerdict {
    /// Every record was read.
    Checked {
        /// The invalid records in order, at most [`BAD_RECORDS_MAX`].
        bad_records: Vec<BadRecord>,
        /// The number of further invalid records.
        omitted: u64,
    },
    /// The batch has more than [`DECOMPRESSED_BYTES_MAX`].
    TooLarge,
    /// The batch cannot be decompressed, or its records cannot be told apart.
    Unreadable,
    /// The registry works, but its time for this batch ran out.
    TooSlow,
}

/// A record that does not match its topic's schema.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BadRecord {
    /// The record's index in the batch.
    pub index: i32,
    /// The kind of fault.
    pub fault: Fault,
    /// A sentence that names the subject. The sentence is logged, so it quotes no data.
    pub reason: Arc<str>,
}

impl BadRecord {
    /// Returns the fault of the record at `index`.
    pub fn new(index: i32, fault: Fault, reason: impl Into<Arc<str>>) -> Self {
        Self { index, fault, reason: reason.into() }
    }
}
