//! Reports a copy that keeps the rows of a deleted topic. The new topic of that name has no tombstones for them.
//!
//! The offset store has the id of the topic that a copy began with. It changes when the offsets are reset, or when a task finds the
//! destination empty. That task stores the new id before it writes, and the others read it from there.

use std::collections::BTreeMap;
use std::time::Duration;

use net::clock::now_ms;
use tokio::time::Instant;

use super::Core;
use super::topic_check::{stored_identity, topic_entry};
use crate::error::Result;
use crate::record::OffsetMap;
use crate::topic_identity::TopicIdentity;

const READ_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct CopyWatch {
    /// The topics that have another id than the stored one, or have yet to be compared.
    recreated: BTreeMap<String, Recreated>,
    /// When the stored ids were last read.
    read_at: Option<Instant>,
}

struct Recreated {
    identity: TopicIdentity,
    is_destination_checked: bool,
}

/// `ottla restore` leaves this entry alone, because a copy does not depend on offsets.
fn key(topic: &str) -> OffsetMap {
    OffsetMap::from_iter([("sink_copy".to_owned(), topic.into())])
}

impl CopyWatch {
    pub(super) fn watch(&mut self, topic: &str, identity: TopicIdentity) {
        self.recreated.insert(topic.to_owned(), Recreated { identity, is_destination_checked: false });
        self.read_at = None;
    }
}

impl Core {
    /// Call it before each `put`.
    pub(super) async fn check_copies(&mut self) -> Result<()> {
        if self.copies.recreated.is_empty() {
            return Ok(());
        }
        if self.copies.read_at.is_none_or(|read_at| read_at.elapsed() >= READ_INTERVAL) {
            self.compare_stored_ids().await?;
        }
        self.adopt_empty_destinations().await?;
        let topics = Vec::from_iter(self.copies.recreated.keys().cloned());
        self.task.setup.flow.set_recreated_topics(topics, now_ms());
        Ok(())
    }

    async fn compare_stored_ids(&mut self) -> Result<()> {
        let stored = self.task.setup.offsets.read(&self.task.setup.id.connector).await?;
        self.copies.read_at = Some(Instant::now());
        for topic in Vec::from_iter(self.copies.recreated.keys().cloned()) {
            match stored.get(&key(&topic)).as_ref().and_then(stored_identity) {
                None => self.adopt(&topic).await?,
                Some(earlier) if earlier.is_same_log(&self.copies.recreated[&topic].identity) => {
                    self.copies.recreated.remove(&topic);
                }
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// Only a record tells the destination, because a transform may route it.
    async fn adopt_empty_destinations(&mut self) -> Result<()> {
        let mut empty = Vec::new();
        for (topic, recreated) in &mut self.copies.recreated {
            if recreated.is_destination_checked {
                continue;
            }
            let Some(record) = self.batch.iter().find(|record| *record.origin.topic == **topic) else {
                continue;
            };
            match self.task.heart.call("put", self.sink.has_rows(record)).await {
                Ok(true) => recreated.is_destination_checked = true,
                Ok(false) => empty.push(topic.clone()),
                Err(error) => {
                    recreated.is_destination_checked = !error.is_retriable();
                    tracing::info!(task = %self.task.setup.id, %error, "the sink cannot tell whether its destination has rows");
                }
            }
        }
        for topic in empty {
            self.adopt(&topic).await?;
        }
        Ok(())
    }

    /// Stores that the copy has only rows of the current topic.
    async fn adopt(&mut self, topic: &str) -> Result<()> {
        let recreated = self.copies.recreated.remove(topic).expect("the topic is watched");
        let entry = (key(topic).into(), Some(topic_entry(&recreated.identity)));
        self.task.setup.offsets.store(&self.task.setup.id.connector, vec![entry]).await
    }
}
