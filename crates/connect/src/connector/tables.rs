//! What a change data capture task tells the worker about the topic of a table.

use std::sync::Arc;

use crate::data::SchemaRef;

/// A database table, and the topic of its change events.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct CapturedTable {
    /// The topic of the table's change events.
    pub topic: Arc<str>,
    /// The schema, in the SQL sense of a namespace, that contains the table.
    pub schema: String,
    /// The table's name within its SQL schema.
    pub name: String,
    /// The schema of the table's primary key, if the primary key is the key of the records.
    pub key: Option<SchemaRef>,
    /// The schema of the table's rows.
    pub row: SchemaRef,
}

impl CapturedTable {
    /// Creates a table without a key.
    pub fn new(topic: Arc<str>, schema: String, name: String, row: SchemaRef) -> Self {
        Self { topic, schema, name, key: None, row }
    }
}

/// A step of the repair of a table's topic. The worker takes it after it has sent the records of the same poll.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum RepairStep {
    /// Find out whether the topic has ever had a record. [`had_records`](super::SourceTaskContext::had_records) then
    /// returns the answer.
    Probe(Arc<str>),
    /// Note the topic's end offsets. Until the sweep, the task sends the topic nothing but one record for each row of the table.
    Mark(Arc<str>),
    /// Delete each key whose last record lies before the end offsets that `Mark` noted.
    Sweep(Sweep),
}

/// What a task knows once it has sent all rows of a table again.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Sweep {
    /// The table's topic.
    pub topic: Arc<str>,
    /// The number of rows that the task has sent. The sweep is canceled if the topic has a different number of new
    /// records.
    pub rows: u64,
    /// Whether a tombstone follows each delete event.
    pub has_tombstones: bool,
}

impl Sweep {
    /// Creates a sweep with tombstones.
    pub fn new(topic: Arc<str>, rows: u64) -> Self {
        Self { topic, rows, has_tombstones: true }
    }
}

/// How a [`Sweep`] has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SweepOutcome {
    /// The sweep has deleted this many keys.
    Done(u64),
    /// The sweep has deleted this many keys, but cannot know the keys whose records retention has deleted.
    Partial(u64),
    /// The sweep was canceled for this reason, because it could have deleted a live row.
    Canceled(String),
}

/// What the worker has last found out about a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TopicState {
    /// The worker has not looked the topic up yet.
    #[default]
    Unknown,
    /// The topic does not exist.
    Missing,
    /// The topic exists, and has this id.
    Present(String),
}
