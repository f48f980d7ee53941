//! The report of a planned, verified or executed restore.

use serde_json::{Value as Json, json};

use super::{Offsets, Outcome, Restore, topic_step};
use crate::time;

impl Restore {
    /// Names the share groups that had completed records after their start offsets, which are all that is saved.
    fn repeated_jobs(&self) -> Vec<String> {
        let mut notes = Vec::new();
        for (id, group) in &self.saved.groups {
            let completed = |((topic, index, start), lag): (&(String, i32, i64), &Option<i64>)| {
                let saved =
                    self.saved.topics.get(topic).filter(|saved| saved.is_tiered || saved.is_compacted)?;
                Some((saved.partitions.get(*index as usize)?.end - start - (*lag)?).max(0))
            };
            let count: i64 = group.offsets.iter().zip(&group.lags).filter_map(completed).sum();
            notes.extend(
                (count > 0).then(|| {
                    format!("Share group {id}: up to {count} completed records are delivered again.")
                }),
            );
        }
        notes
    }

    pub(super) fn report(&self, outcome: Option<&Outcome>) -> Json {
        let (mut partitions, mut problems) = (Vec::new(), self.problems.clone());
        problems.extend(outcome.iter().flat_map(|outcome| &outcome.problems).cloned());
        for (name, topic) in &self.saved.topics {
            for (index, saved) in topic.partitions.iter().enumerate() {
                let extent = self
                    .extents
                    .get(name)
                    .and_then(|extents| extents.get(&index))
                    .cloned()
                    .unwrap_or_default();
                let saved_end = saved.pieces.last().map_or(0, |last| last.to);
                let (source, offsets, bytes) = match () {
                    () if topic.is_tiered => ("segments", self.restored_offsets(name, index), extent.bytes),
                    () if topic.is_compacted => (
                        "backup",
                        saved.start.min(saved_end)..saved_end,
                        saved.pieces.iter().map(|piece| piece.size as u64).sum(),
                    ),
                    () => ("nothing", 0..0, 0),
                };
                let done = outcome.map(|outcome| outcome.partitions.get(&(name.clone(), index)));
                let aborted = match done {
                    Some(Some(Offsets::Same(now)))
                        if topic.is_tiered
                            && outcome.is_some_and(|outcome| !outcome.already_open.contains(name)) =>
                    {
                        Some(now.end - offsets.end)
                    }
                    _ => None,
                };
                problems.extend(extent.holes.iter().map(|hole| {
                    format!(
                        "{name}-{index}: the store lacks the offsets {} to {}; consumers stop there",
                        hole.start,
                        hole.end - 1
                    )
                }));
                partitions.push(json!({
                    "topic": name, "partition": index, "from": source, "start": offsets.start, "end": offsets.end, "bytes": bytes,
                    "lost": (saved.end - offsets.end.max(saved.start)).max(0), "aborted": aborted,
                    "restored": done.map(|done| done.is_some() || self.is_done(&topic_step(name))),
                }));
            }
        }
        let repeats = self.repeated_jobs();
        let notes: Vec<&String> = self
            .notes
            .iter()
            .chain(&repeats)
            .chain(outcome.iter().flat_map(|outcome| &outcome.notes))
            .collect();
        json!({
            "backup": self.folder.as_ref().map(|(id, _)| json!({"id": id.0.to_string(), "time": time::format(self.saved.time), "cluster_id": self.saved.cluster_id})),
            "topics": self.saved.topics.len(), "groups": outcome.map_or(self.saved.groups.len(), |outcome| outcome.groups),
            "acls": self.saved.acls.len(), "quotas": self.saved.quotas.len(),
            "partitions": partitions, "notes": notes, "problems": problems,
        })
    }
}
