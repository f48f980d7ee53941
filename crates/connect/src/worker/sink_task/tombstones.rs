//! Warns of a sink that has lagged the topic of a captured table for so long that it may have missed deletes.
//!
//! The sign of a missed delete is a gap in the offsets, before a record that is older than the lifetime of a
//! tombstone. Change data capture gives each record the time of writing as its timestamp.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Admin, Consumer, ConsumerRecord, OffsetAndMetadata, TopicPartition};
use net::clock::now_ms;

use super::SinkState;
use crate::worker::topic_configs::TopicConfigs;

const LOOK_UP_INTERVAL: Duration = Duration::from_secs(60);
/// The marker in the metadata of a committed offset that precedes the time at which the sink began with the partition.
const SINCE: &str = " since=";

#[derive(Default)]
pub(super) struct TombstoneWatch {
    /// When the sink began to read each partition from its start, or 0 if that is unknown. Tombstones from before that
    /// time do not matter, because the sink never had their rows.
    began_at_ms: HashMap<TopicPartition, i64>,
    /// The time of the last look-up and the lifetime of tombstones, by topic. The lifetime is `None` unless the topic
    /// is the compacted topic of a table.
    lifetimes_ms: HashMap<Arc<str>, (Instant, Option<i64>)>,
}

impl TombstoneWatch {
    /// Adds the time at which the sink began with the partition to an offset that is to be committed, so that a
    /// restarted task knows it.
    pub(super) fn mark(
        &self,
        partition: &TopicPartition,
        mut offset: OffsetAndMetadata,
    ) -> OffsetAndMetadata {
        if let Some(began_at_ms) = self.began_at_ms.get(partition) {
            offset.metadata += &format!("{SINCE}{began_at_ms}");
        }
        offset
    }
}

async fn stored_beginning_ms(consumer: &mut Consumer, partition: &TopicPartition) -> Option<i64> {
    let committed = consumer.committed(std::slice::from_ref(partition)).await.ok()?;
    committed.get(partition)?.as_ref()?.metadata.rsplit_once(SINCE)?.1.parse().ok()
}

/// Returns the least time for which a topic keeps a tombstone, if it is compacted.
async fn read_lifetime_ms(topic: &str, consumer: &mut Consumer) -> Option<i64> {
    let admin = Admin::of(consumer.cluster().clone());
    let configs = TopicConfigs::read(&admin, topic).await.ok().filter(TopicConfigs::is_compacted)?;
    Some(configs.number("min.compaction.lag.ms")?.saturating_add(configs.number("delete.retention.ms")?))
}

/// Returns the first of a partition's records that follows a gap. `next` is the offset that the sink has asked for.
fn after_gap(records: &[ConsumerRecord], mut next: i64) -> Option<&ConsumerRecord> {
    for record in records {
        // A delete takes two offsets, an event and a tombstone, whereas one offset may be a transaction marker.
        let missing_offsets = record.offset.0 - next;
        if missing_offsets > 1 {
            return Some(record);
        }
        next = record.offset.0 + 1;
    }
    None
}

impl SinkState {
    async fn tombstone_lifetime_ms(&mut self, topic: &Arc<str>, consumer: &mut Consumer) -> Option<i64> {
        let known = self.tombstones.lifetimes_ms.get(topic);
        if let Some((_, lifetime)) = known.filter(|(at, _)| at.elapsed() < LOOK_UP_INTERVAL) {
            return *lifetime;
        }
        let is_table = self.task.setup.listener.is_table_topic(topic);
        let lifetime = if is_table { read_lifetime_ms(topic, consumer).await } else { None };
        self.tombstones.lifetimes_ms.insert(topic.clone(), (Instant::now(), lifetime));
        lifetime
    }

    /// Warns if tombstones may have expired before the sink read these records. The warning never fails the task, even
    /// with `strict=true`.
    pub(super) async fn report_missed_tombstones(
        &mut self,
        consumer: &mut Consumer,
        records: &[ConsumerRecord],
    ) {
        for run in records.chunk_by(|record, following| {
            record.partition == following.partition && record.topic == following.topic
        }) {
            let Some(lifetime_ms) = self.tombstone_lifetime_ms(&run[0].topic, consumer).await else {
                continue;
            };

            let partition = TopicPartition { topic: run[0].topic.clone(), partition: run[0].partition };

            // `next` is the offset at which the sink expected to continue: after the consumed records, or else after
            // those that `put` has accepted, or else the committed offset.
            let positions = [&self.read, &self.taken, &self.committed];
            let next =
                positions.into_iter().find_map(|offsets| offsets.get(&partition)).copied().unwrap_or(0);

            // Tombstones from before the sink began with the partition do not matter, because the sink never had their
            // rows. A `next` offset of 0 means that it begins now, and a time of 0 that the beginning is unknown.
            let began_at_ms = match self.tombstones.began_at_ms.get(&partition) {
                _ if next == 0 => now_ms(),
                Some(known) => *known,
                None => stored_beginning_ms(consumer, &partition).await.unwrap_or(0),
            };
            self.tombstones.began_at_ms.insert(partition, began_at_ms);

            if after_gap(run, next)
                .is_some_and(|record| now_ms() - record.timestamp.max(began_at_ms) > lifetime_ms)
            {
                self.task.config.warnings().lost(
                    &run[0].topic,
                    "the sink has lagged by more than the topic keeps tombstones, so its target may keep deleted rows. To be sure, \
                     empty the target and reset the sink's offsets",
                );
            }
        }
    }
}
