//! The clients' record of a run: the partition of every record sent, and the topics that may exist.
//!
//! All clients share it, so that they use each other's topics. The checks look records up in it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::record::RecordId;

/// A topic name and partition index. A run never reuses a topic name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The topic.
    pub topic: Arc<str>,
    /// The partition's index.
    pub partition: i32,
}

/// An idempotent producer: its id and epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ProducerKey {
    /// The id.
    pub id: i64,
    /// The epoch.
    pub epoch: i16,
}

/// A topic that clients create and use.
#[derive(Clone, Debug)]
pub struct Intent {
    /// The partition count; `None` uses the node's default.
    pub partitions: Option<i32>,
    /// The topic's configs.
    pub configs: Vec<(String, String)>,
    /// Whether retention deletes old segments, so that the log start offset may be above 0.
    pub retained: bool,
    /// Whether its deletion has been requested.
    pub doomed: bool,
}

/// All records and topics of a run.
#[derive(Debug, Default)]
pub struct Ledger {
    sent: Vec<Place>,
    topics: BTreeMap<Arc<str>, Intent>,
}

impl Ledger {
    /// Allocates the id of a new record for this partition.
    pub fn record(&mut self, place: &Place) -> RecordId {
        self.sent.push(place.clone());
        RecordId(self.sent.len() as u64 - 1)
    }

    /// Returns the partition to which a record was sent; `None` for an unknown record.
    pub fn place_of(&self, record: RecordId) -> Option<&Place> {
        self.sent.get(record.0 as usize)
    }

    /// Returns the number of records sent.
    pub fn len(&self) -> usize {
        self.sent.len()
    }

    /// Whether no record was sent.
    pub fn is_empty(&self) -> bool {
        self.sent.is_empty()
    }

    /// Adds a topic that clients may use from now on.
    pub fn intend(&mut self, name: Arc<str>, intent: Intent) {
        let before = self.topics.insert(name, intent);
        assert!(before.is_none(), "a name is used once");
    }

    /// Returns the number of topics, deleted ones included.
    pub fn topic_count(&self) -> usize {
        self.topics.len()
    }

    /// Returns the topic with this name.
    pub fn topic(&self, name: &str) -> Option<&Intent> {
        self.topics.get(name)
    }

    /// Marks a topic for deletion.
    pub fn doom(&mut self, name: &str) {
        if let Some(topic) = self.topics.get_mut(name) {
            topic.doomed = true;
        }
    }

    /// Returns the topics that are not marked for deletion, sorted by name.
    pub fn living(&self) -> Vec<Arc<str>> {
        let living = self.topics.iter().filter(|(_, intent)| !intent.doomed);
        living.map(|(name, _)| name.clone()).collect()
    }
}

impl fmt::Display for Place {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.topic, self.partition)
    }
}

impl fmt::Display for ProducerKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.id, self.epoch)
    }
}
