//! Keeps a sink from applying the offsets of a deleted topic or destination to a new one of the same name.

use std::collections::BTreeSet;

use client::{Consumer, TopicPartition};

use super::SinkState;
use crate::error::{Error, Result};
use crate::record::OffsetMap;
use crate::topic_identity::TopicIdentity;

const TOPIC_ID: &str = "topic_id";

pub(super) fn topic_entry(identity: &TopicIdentity) -> OffsetMap {
    OffsetMap::from_iter([(TOPIC_ID.to_owned(), identity.to_string().into())])
}

pub(super) fn stored_identity(entry: &OffsetMap) -> Option<TopicIdentity> {
    entry.get(TOPIC_ID)?.as_str().map(TopicIdentity::from)
}

/// Fails if `ottla restore` has marked an entry.
fn check_not_restored(entry: Option<OffsetMap>) -> Result<Option<OffsetMap>> {
    if entry.as_ref().is_some_and(|entry| entry.contains_key("restored")) {
        return Err(Error::fatal(
            "the cluster was restored from a backup, so new records may have the same offsets as others in this sink's output, \
             which may be their only copy. Choose another destination, and then stop the connector and reset its offsets",
        ).needing_reset());
    }
    Ok(entry)
}

impl SinkState {
    /// Notes the identities of newly assigned topics. For a sink that identifies its output by offsets, the identities
    /// are kept in the offset store, and a changed identity fails the task.
    pub(super) async fn record_topics(
        &mut self,
        consumer: &Consumer,
        partitions: &[TopicPartition],
    ) -> Result<()> {
        // A topic that is already known to be recreated fails the task first, because its identity would be
        // overwritten below.
        self.check_topics(consumer)?;
        let (store, connector) = (&self.task.setup.offsets, &self.task.setup.id.connector);
        let stored =
            if self.sink.identifies_output_by_offsets() { Some(store.read(connector).await?) } else { None };

        for topic in partitions.iter().map(|partition| &*partition.topic).collect::<BTreeSet<_>>() {
            let identity = TopicIdentity::fetch(consumer.cluster(), topic).await?;
            self.context.set_topic_identity(topic, identity.clone());

            // A sink that applies deletes keeps a copy of the topic, which may keep deleted rows if the topic is
            // recreated. `copies` watches for that.
            if self.sink.applies_deletes() {
                self.copies.watch(topic, identity.clone());
            }

            let Some(stored) = &stored else { continue };
            let key = OffsetMap::from_iter([("sink_topic".to_owned(), topic.into())]);

            // `check_not_restored` fails if `ottla restore` has marked the stored entry.
            match check_not_restored(stored.get(&key))?.as_ref().and_then(stored_identity) {
                Some(earlier) if earlier.is_same_log(&identity) => {}
                Some(earlier) => {
                    return Err(Error::fatal(format!(
                        "the topic {topic} was recreated: its id has changed from {earlier} to {identity}. Its offsets would collide with \
                         those in this sink's earlier output. Remove that output or choose another destination, and then stop the \
                         connector and reset its offsets"
                    )).needing_reset());
                }
                None => store.store(connector, vec![(key.into(), Some(topic_entry(&identity)))]).await?,
            }
        }
        Ok(())
    }

    /// Stores the ids of the sink's new destinations, and fails if one had another id before.
    pub(super) async fn check_destinations(&mut self) -> Result<()> {
        let (store, connector) = (&self.task.setup.offsets, &self.task.setup.id.connector);
        for (name, id) in self.sink.destinations() {
            if self.checked_destinations.contains(name) {
                continue;
            }
            let key = OffsetMap::from_iter([("sink_destination".to_owned(), name.into())]);
            let value = OffsetMap::from_iter([("id".to_owned(), id.into())]);
            match check_not_restored(store.read(connector).await?.get(&key))? {
                Some(earlier) if earlier == value => {}
                Some(_) if !self.sink.fills_new_destinations() => {
                    return Err(Error::fatal(format!(
                        "{name} was recreated, and lacks the earlier records. To write them again, stop the connector, empty {name}, and reset the offsets"
                    )).needing_reset());
                }
                _ => store.store(connector, vec![(key.into(), Some(value))]).await?,
            }
            self.checked_destinations.insert(name.to_owned());
        }
        Ok(())
    }

    /// Fails if a topic was recreated since it was assigned. No offset is committed after that.
    pub(super) fn check_topics(&self, consumer: &Consumer) -> Result<()> {
        for (topic, known) in &self.context.consumer().topics {
            if TopicIdentity::of(consumer.cluster(), topic).is_some_and(|current| !current.is_same_log(known))
            {
                return Err(Error::fatal(format!(
                    "the topic {topic} was recreated, so the task must restart"
                )));
            }
        }
        Ok(())
    }
}
