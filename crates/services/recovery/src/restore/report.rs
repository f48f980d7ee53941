//! The report of a planned, verified or executed restore.

use std::ops::Range;

use cluster_access::time;
use serde::Serialize;

use super::segments::Layout;
use super::{Offsets, Outcome, Restore, topic_step};
use crate::backup_format::Topic;
use crate::inventory::Extent;

/// What a restore brings back, and what it does not.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// `None` if the store has only segments.
    pub backup: Option<BackupSummary>,
    /// The number of topics.
    pub topics: usize,
    /// The number of saved groups, or after a restore that of the restored ones.
    pub groups: usize,
    /// The number of ACLs.
    pub acls: usize,
    /// The number of quotas.
    pub quotas: usize,
    /// The partitions of all topics.
    pub partitions: Vec<PartitionReport>,
    /// What needs no action.
    pub notes: Vec<String>,
    /// What the backup could not keep.
    pub differences: Vec<String>,
    /// What makes the restore incomplete.
    pub problems: Vec<String>,
}

/// The backup that is restored.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct BackupSummary {
    /// The id that `--from` takes.
    pub id: String,
    /// When the backup began, in ISO 8601.
    pub time: String,
    /// The cluster that wrote the backup.
    pub cluster_id: String,
}

/// The records that a partition gets back.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PartitionReport {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: usize,
    /// Where the records are stored.
    pub from: RecordSource,
    /// The offset of the first record in the former cluster.
    pub start: i64,
    /// The offset after the last record.
    pub end: i64,
    /// The offset at which a tiered partition continues.
    pub next: Option<i64>,
    /// The size of the records in the store.
    pub bytes: u64,
    /// The number of offsets that existed at the time of the backup, and are not in the store.
    pub lost: i64,
    /// The number of abort markers that this run has added.
    pub aborted: Option<i64>,
    /// Whether the partition was restored; `None` in a plan.
    pub restored: Option<bool>,
}

/// Where the store has a partition's records.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum RecordSource {
    /// In the segments of a tiered topic.
    Segments,
    /// In the backup of a compacted topic.
    Backup,
    /// Nowhere.
    Nothing,
}

/// Says why offsets are missing from the store, and what consumers do there.
fn describe_missing(missing: &Range<i64>, layout: &Layout, extent: &Extent) -> String {
    let damaged = extent
        .damaged
        .iter()
        .find(|damaged| damaged.segment.start.0 < missing.end && missing.start < damaged.segment.end.0);
    let cause = match damaged {
        Some(damaged) => damaged.reason.to_string(),
        None if missing.end <= layout.records.start => {
            "they are lost, or were deleted after the backup".to_owned()
        }
        None => "their objects are gone, or they were deleted before their upload".to_owned(),
    };
    let is_inside = layout.records.start < missing.start && missing.end < layout.records.end;
    let effect = if is_inside {
        ". Consumers stop there until the objects are back, or you run `ottla restore --skip-lost`"
    } else {
        ""
    };
    format!("the store lacks the offsets {} to {}: {cause}{effect}", missing.start, missing.end - 1)
}

impl Restore {
    /// Returns a note for each share group that will get completed records again. A backup has only the start offsets,
    /// and not which later records were completed.
    fn repeated_jobs(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (id, group) in &self.saved.groups {
            let completed = |((topic, index, start), lag): (&(String, i32, i64), &Option<i64>)| {
                let saved =
                    self.saved.topics.get(topic).filter(|saved| saved.is_tiered || saved.is_compacted)?;
                Some((saved.partitions.get(*index as usize)?.end - start - (*lag)?).max(0))
            };
            let count: i64 = group.offsets.iter().zip(&group.lags).filter_map(completed).sum();
            if count > 0 {
                notes.push(format!("Share group {id}: up to {count} completed records are delivered again."));
            }
        }
        notes
    }

    /// Returns where the store has a partition's records, their offsets, and their size in bytes.
    fn stored_records(&self, name: &str, topic: &Topic, index: usize) -> (RecordSource, Layout, u64) {
        if topic.is_tiered {
            return (RecordSource::Segments, self.layout(name, index), self.extent(name, index).bytes());
        }

        let saved = &topic.partitions[index];
        let without_segments = |records: Range<i64>| Layout {
            lost: (saved.end - records.end.max(saved.start)).max(0),
            next: records.end,
            records,
            missing: Vec::new(),
        };
        if !topic.is_compacted {
            return (RecordSource::Nothing, without_segments(0..0), 0);
        }

        let saved_end = saved.pieces.last().map_or(0, |last| last.to);
        let bytes = saved.pieces.iter().map(|piece| piece.size as u64).sum();
        (RecordSource::Backup, without_segments(saved.start.min(saved_end)..saved_end), bytes)
    }

    /// Reports the plan, or with an `outcome` what its execution has done.
    pub(super) fn report(&self, outcome: Option<&Outcome>) -> Report {
        let mut problems = self.problems.clone();
        problems.extend(outcome.iter().flat_map(|outcome| &outcome.problems).cloned());
        let mut notes = self.notes.clone();

        let mut partitions = Vec::new();
        for (name, topic) in &self.saved.topics {
            for index in 0..topic.partitions.len() {
                let extent = self.extent(name, index);
                let (source, layout, bytes) = self.stored_records(name, topic, index);

                // `done` is `None` for a plan, and `Some(None)` for a partition that this run has not restored. The
                // offsets that a tiered partition has after `layout.next` are the markers of the transactions that
                // were aborted.
                let done = outcome.map(|outcome| outcome.partitions.get(&(name.clone(), index)));
                let aborted = match done {
                    Some(Some(Offsets::Same(now)))
                        if topic.is_tiered
                            && outcome.is_some_and(|outcome| !outcome.already_open.contains(name)) =>
                    {
                        Some(now.end - layout.next)
                    }
                    _ => None,
                };

                // A topic that an earlier run has restored, and that is not open now, was deleted since. Its missing
                // offsets are no problem.
                let is_deleted = self.is_done(&topic_step(name)) && !self.open.contains(name);
                let missing = layout.missing.iter().filter(|_| !is_deleted);
                problems.extend(missing.map(|missing| {
                    format!("{name}-{index}: {}", describe_missing(missing, &layout, extent))
                }));
                notes.extend(extent.rebuilt.iter().map(|rebuilt| {
                    let (start, last) = (rebuilt.segment().start, rebuilt.segment().end.0 - 1);
                    format!("{name}-{index}: the manifest and indexes of the offsets {start} to {last} are rebuilt from the records.")
                }));

                partitions.push(PartitionReport {
                    topic: name.clone(),
                    partition: index,
                    from: source,
                    start: layout.records.start,
                    end: layout.records.end,
                    next: topic.is_tiered.then_some(layout.next),
                    bytes,
                    lost: layout.lost,
                    aborted,
                    restored: done.map(|done| done.is_some() || self.is_done(&topic_step(name))),
                });
            }
        }
        notes.extend(outcome.iter().flat_map(|outcome| &outcome.notes).cloned());

        let differences = self.differences(outcome, &partitions);
        let backup = self.backup().map(|id| BackupSummary {
            id: id.0.to_string(),
            time: time::format(self.saved.time),
            cluster_id: self.saved.cluster_id.clone(),
        });
        Report {
            backup,
            topics: self.saved.topics.len(),
            groups: outcome.map_or(self.saved.groups.len(), |outcome| outcome.groups),
            acls: self.saved.acls.len(),
            quotas: self.saved.quotas.len(),
            partitions,
            notes,
            differences,
            problems,
        }
    }

    /// Lists how the restored cluster differs from the former one.
    fn differences(&self, outcome: Option<&Outcome>, partitions: &[PartitionReport]) -> Vec<String> {
        let mut differences = [&self.damage, &self.differences, &self.saved.not_saved, &self.repeated_jobs()]
            .map(Vec::as_slice)
            .concat();
        for (name, topic) in &self.saved.topics {
            // Earlier releases, whose backups have no interval, merged later pieces from a log that had lost its
            // tombstones.
            if topic
                .partitions
                .iter()
                .any(|saved| self.saved.interval_ms == 0 && saved.pieces.len() > saved.base)
            {
                differences.push(format!(
                    "Topic {name}: an earlier release wrote this backup, so deleted keys may be back."
                ));
            }
        }

        let is_reset = |topic: &Topic| {
            !topic.is_tiered && !topic.is_compacted && topic.partitions.iter().any(|saved| saved.end > 0)
        };
        if self.saved.topics.values().any(is_reset) || outcome.is_some_and(|outcome| outcome.is_renumbered) {
            differences.push("Topics that are not tiered start again at offset 0.".to_owned());
        }
        differences.extend(outcome.iter().flat_map(|outcome| &outcome.differences).cloned());

        let lost: i64 = partitions.iter().map(|partition| partition.lost).sum();
        if lost > 0 {
            differences.push(format!("The records at {lost} offsets are not in the store; see LOST."));
        }
        let aborts: i64 = partitions.iter().filter_map(|partition| partition.aborted).sum();
        if aborts > 0 {
            differences.push(format!(
                "{aborts} transaction markers are not in the store, and became aborts; see ABORTED."
            ));
        }
        differences
    }
}
