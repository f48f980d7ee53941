//! What was acknowledged, uploaded and backed up, and the comparison of a cluster's records with that.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;
use client::{ConsumerRecord, TopicPartition};

use super::{Checked, broken};

#[derive(Default)]
pub(super) struct Model {
    /// The only cluster that may change the store.
    pub(super) owner: usize,
    pub(super) logs: BTreeMap<TopicPartition, TieredLog>,
    /// The key and value of each record of the compacted topic, by offset.
    pub(super) history: BTreeMap<i64, (Bytes, Option<Bytes>)>,
    /// The segments with records whose manifests are in the store, by the manifest's key.
    pub(super) segments: BTreeMap<String, (TopicPartition, Range<i64>)>,
    /// How often `cluster.json` was written.
    pub(super) backup_writes: u64,
    /// The number of backups that left nothing out.
    pub(super) backups: u64,
    /// The offsets of each partition when the last of those began.
    pub(super) backed_up: BTreeMap<TopicPartition, Range<i64>>,
    pub(super) are_backups_paused: bool,
}

/// A partition of a tiered topic.
#[derive(Default)]
pub(super) struct TieredLog {
    /// The values that must be readable from `deleted_to` on.
    pub(super) acked: BTreeMap<i64, Bytes>,
    /// The values that may be in the log: sent, and either not acknowledged or lost before their upload.
    pub(super) uncertain: BTreeSet<Bytes>,
    /// The highest offset that DeleteRecords was sent with.
    pub(super) deleted_to: i64,
    /// The acknowledged log start offset.
    pub(super) start: i64,
    /// No record may be appended below this.
    pub(super) end: i64,
    /// The end of all segments that were ever uploaded.
    pub(super) uploaded_end: i64,
}

pub(super) const TABLE: &str = "table";

pub(super) fn table() -> TopicPartition {
    TopicPartition::new(TABLE, 0)
}

/// Returns the table that some records leave.
fn fold(records: impl Iterator<Item = (Bytes, Option<Bytes>)>) -> BTreeMap<Bytes, Bytes> {
    let latest: BTreeMap<_, _> = records.collect();
    latest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

impl Model {
    /// Returns the acknowledged offsets of every partition.
    pub(super) fn offsets(&self) -> BTreeMap<TopicPartition, Range<i64>> {
        let logs = self.logs.iter().map(|(partition, log)| (partition.clone(), log.start..log.end));
        logs.chain([(table(), 0..self.history.keys().last().map_or(0, |last| last + 1))]).collect()
    }

    /// Returns the offsets of the live records that the store lacks.
    pub(super) fn not_stored(&self, partition: &TopicPartition) -> Vec<i64> {
        let Some(log) = self.logs.get(partition) else { return Vec::new() };
        let is_stored = |offset: &i64| {
            self.segments.values().any(|(of, offsets)| of == partition && offsets.contains(offset))
        };
        log.acked
            .range(log.deleted_to..)
            .map(|(offset, _)| *offset)
            .filter(|offset| !is_stored(offset))
            .collect()
    }

    /// Returns the ranges between stored segments whose records were deleted before their upload.
    pub(super) fn deleted_gaps(&self) -> Vec<(TopicPartition, Range<i64>)> {
        let mut stored: Vec<_> = self.segments.values().collect();
        stored.sort_by_key(|(partition, offsets)| (partition, offsets.start));
        let gaps = stored.windows(2).filter_map(|pair| {
            let ((partition, before), (of_next, after)) = (pair[0], pair[1]);
            let is_deleted = self.logs.get(partition).is_some_and(|log| after.start <= log.deleted_to);
            (partition == of_next && before.end < after.start && is_deleted)
                .then(|| (partition.clone(), before.end..after.start))
        });
        gaps.collect()
    }

    /// Gives up the records of a partition that only its replicas had, and returns their offsets.
    pub(super) fn lose_replicas(&mut self, partition: &TopicPartition) -> Vec<i64> {
        let lost = self.not_stored(partition);
        let log = self.logs.get_mut(partition).expect("it is tiered");
        log.uncertain.extend(lost.iter().filter_map(|offset| log.acked.remove(offset)));
        (log.start, log.end) = (0, 0);
        lost
    }

    /// Compares a whole tiered partition, which then becomes the model.
    pub(super) fn compare_log(
        &mut self,
        partition: &TopicPartition,
        offsets: Range<i64>,
        records: &[ConsumerRecord],
    ) -> Checked {
        let log = self.logs.get_mut(partition).expect("it is tiered");
        let read: BTreeMap<i64, Bytes> = records
            .iter()
            .map(|record| (record.offset.0, record.value.clone().unwrap_or_default()))
            .collect();
        if offsets.start < log.start || offsets.end < log.end.max(log.uploaded_end) {
            let known = (log.start..log.end, log.uploaded_end);
            return broken("offsets never go back", format!("{partition} has {offsets:?}, after {known:?}"));
        }
        let is_foreign = |(offset, value): &(&i64, &Bytes)| {
            log.acked.get(*offset).map_or(!log.uncertain.contains(*value), |acked| acked != *value)
        };
        if let Some((offset, value)) = read.iter().find(is_foreign) {
            return broken("the same records", format!("{partition} has {value:?} at offset {offset}"));
        }
        if let Some((offset, _)) =
            log.acked.range(log.deleted_to..).find(|(offset, _)| !read.contains_key(*offset))
        {
            return broken(
                "no lost record",
                format!("{partition} has {offsets:?}, and lacks offset {offset}"),
            );
        }
        (log.acked, log.deleted_to, log.start, log.end) = (read, offsets.start, offsets.start, offsets.end);
        Ok(())
    }

    /// Compares the compacted topic with its history below `end`. Its records then become the history.
    pub(super) fn compare_table(&mut self, end: i64, records: &[ConsumerRecord]) -> Checked {
        let entry = |record: &ConsumerRecord| (record.key.clone().unwrap_or_default(), record.value.clone());
        let expected = fold(self.history.range(..end).map(|(_, entry)| entry.clone()));
        let found = fold(records.iter().map(entry));
        if found != expected {
            return broken(
                "the same table",
                format!("below offset {end} it was {expected:?}, and it is {found:?}"),
            );
        }
        self.history = records.iter().map(|record| (record.offset.0, entry(record))).collect();
        Ok(())
    }
}
