//! Reports a sink whose copy of a table may keep deleted rows, because the table's topic was deleted and created
//! again. The new topic has no tombstones for those rows.
//!
//! The offset store has the id of the topic that a copy began with. The stored id changes when the offsets are reset,
//! or when a task finds the destination empty. That task stores the new id before it writes, and the other tasks read
//! it from the store.

use std::collections::BTreeMap;
use std::time::Duration;

use net::clock::now_ms;
use tokio::time::Instant;

use super::SinkState;
use super::topic_check::{stored_identity, topic_entry};
use crate::connector::DestinationContent;
use crate::error::Result;
use crate::record::OffsetMap;
use crate::release::Release;
use crate::topic_identity::TopicIdentity;

const KEY_FIELD: &str = "sink_copy";
const READ_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct CopyWatch {
    /// The topics whose ids are not known to be the stored ones.
    topics: BTreeMap<String, Watched>,
    /// When the stored ids were last read.
    read_at: Option<Instant>,
}

struct Watched {
    identity: TopicIdentity,
    /// Whether the offset store has a different id for the topic. If not, it has no id yet.
    is_recreated: bool,
    is_destination_checked: bool,
}

/// Returns the offset store's key for a topic's id. `ottla restore` leaves this entry alone, because a copy does not
/// depend on offsets.
fn key(topic: &str) -> OffsetMap {
    OffsetMap::from_iter([(KEY_FIELD.to_owned(), topic.into())])
}

/// Returns what a reset of the offsets leaves of a sink's entry. The entry of a copy stays, without an id, because the
/// rows in the table are still those that the sink wrote.
pub(crate) fn entry_after_reset(key: &OffsetMap) -> Option<OffsetMap> {
    key.contains_key(KEY_FIELD).then(OffsetMap::new)
}

impl CopyWatch {
    pub(super) fn watch(&mut self, topic: &str, identity: TopicIdentity) {
        let watched = Watched { identity, is_recreated: false, is_destination_checked: false };
        self.topics.insert(topic.to_owned(), watched);
        self.read_at = None;
    }
}

impl SinkState {
    /// Compares the ids of the topics with the stored ones, and reports recreated topics. Call this before each `put`.
    pub(super) async fn check_copies(&mut self) -> Result<()> {
        if self.copies.topics.is_empty() {
            return Ok(());
        }

        let is_waiting = self.copies.topics.values().any(|watched| watched.is_recreated);
        if self.copies.read_at.is_none_or(|read_at| is_waiting && read_at.elapsed() >= READ_INTERVAL) {
            self.compare_stored_ids().await?;
        }

        let contents = self.check_destinations_of_batch().await;
        if !contents.is_empty() {
            // The ids are read again, because the rows may be those that another task has just written.
            self.compare_stored_ids().await?;
        }
        for (topic, content) in contents {
            self.follow_content(&topic, content).await?;
        }

        let recreated = self.copies.topics.iter().filter(|(_, watched)| watched.is_recreated);
        self.task
            .setup
            .health
            .set_recreated_topics(recreated.map(|(topic, _)| topic.clone()).collect(), now_ms());
        Ok(())
    }

    async fn compare_stored_ids(&mut self) -> Result<()> {
        let stored = self.task.setup.offsets.read(&self.task.setup.id.connector).await?;
        self.copies.read_at = Some(Instant::now());

        // A connector of an earlier release has written its rows without storing an id. A reset leaves an entry without one.
        let is_older = self.task.config.created_by() < Release::V1_2;
        let mut unstored = Vec::new();
        self.copies.topics.retain(|topic, watched| {
            match stored.get(&key(topic)).as_ref().and_then(stored_identity) {
                Some(earlier) => {
                    watched.is_recreated = !earlier.is_same_log(&watched.identity);
                    watched.is_recreated
                }
                None if is_older || stored.get(&key(topic)).is_some() => {
                    unstored.push((topic.clone(), watched.identity.clone()));
                    false
                }
                None => true,
            }
        });

        for (topic, identity) in unstored {
            self.store_id(&topic, &identity).await?;
        }
        Ok(())
    }

    /// Asks the sink what the destination of each unchecked topic in the batch holds. Only a record identifies its
    /// destination, because a transform may route it.
    async fn check_destinations_of_batch(&mut self) -> Vec<(String, DestinationContent)> {
        let mut contents = Vec::new();
        for run in self.batch.chunk_by(|record, next| record.origin.topic == next.origin.topic) {
            let topic = &*run[0].origin.topic;
            let Some(watched) =
                self.copies.topics.get_mut(topic).filter(|watched| !watched.is_destination_checked)
            else {
                continue;
            };
            let content = match self.task.watchdog.call("put", self.sink.destination_content(&run[0])).await {
                Ok(content) => content,
                // The `put` will meet the same error, and be retried.
                Err(error) if error.is_retriable() => break,
                Err(error) => {
                    tracing::info!(task = %self.task.setup.id, %error, "the sink cannot tell what its destination holds");
                    DestinationContent::Unknown
                }
            };
            watched.is_destination_checked = true;
            contents.push((topic.to_owned(), content));
        }
        contents
    }

    /// Decides from a destination's content which topic id to store.
    async fn follow_content(&mut self, topic: &str, content: DestinationContent) -> Result<()> {
        let Some(watched) = self.copies.topics.get_mut(topic) else { return Ok(()) };
        match content {
            DestinationContent::Empty => {}
            _ if watched.is_recreated => return Ok(()),
            DestinationContent::RowsOf(earlier) if !earlier.is_same_log(&watched.identity) => {
                watched.is_recreated = true;
                return self.store_id(topic, &earlier).await;
            }
            DestinationContent::Rows => self.task.config.warnings().warn(
                topic,
                "its table already had rows, and keeps those that the topic lacks. For an exact copy, stop the connector, empty the \
                 table, and reset the offsets",
            ),
            DestinationContent::RowsOf(_) | DestinationContent::Unknown => {}
        }

        let identity = watched.identity.clone();
        self.copies.topics.remove(topic);
        self.store_id(topic, &identity).await
    }

    async fn store_id(&mut self, topic: &str, identity: &TopicIdentity) -> Result<()> {
        let entry = (key(topic).into(), Some(topic_entry(identity)));
        self.task.setup.offsets.store(&self.task.setup.id.connector, vec![entry]).await
    }
}
