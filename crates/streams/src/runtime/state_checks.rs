//! Checks that a task's state, once restored, is the state of its committed offsets. This module does no I/O.
//!
//! Invariant: a task with stores commits its offsets before it processes a record. So a changelog without offsets
//! means that the offsets were deleted, unless the task's state has another [`Provenance`].

use std::ops::Range;

use base::ids::TopicId;
use client::TopicPartition;

use super::commit_metadata::CommitMetadata;
use crate::error::{Error, Result};
use crate::store::StoreSpec;
use crate::task::TaskId;
use crate::topology::Topology;

const RESET: &str = "Reset the application with kafka-streams-application-reset";

/// Why a task may have state that its committed offsets do not account for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Provenance {
    /// An earlier release wrote the state, and may have crashed before its first commit.
    EarlierRelease,
    /// The state was built from other topics, so no record is processed twice.
    OtherInputs,
    /// A topic that matched the pattern is gone, and its offsets with it.
    FewerInputs,
}

/// What the group has committed for a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Offsets {
    /// This application committed the offset of every input.
    Own,
    /// Some offsets were set by a tool, or are missing.
    Changed,
    /// There are no offsets, and nothing explains their absence.
    Missing,
}

/// A store's own changelog partition.
pub(super) struct ChangelogState<'a> {
    pub(super) partition: &'a TopicPartition,
    /// The offsets from the log start to the end, including open transactions.
    pub(super) offsets: Range<i64>,
    /// Whether the changelog has records outside open transactions.
    pub(super) has_stable_records: bool,
    /// Whether a state file covers the records before the log start offset.
    pub(super) has_checkpoint: bool,
    /// Whether the application sets a `cleanup.policy` that deletes records.
    pub(super) is_deletion_configured: bool,
}

/// Refuses a changed partition count, with which keys would be looked up in the state of other keys.
pub(super) fn check_partition_count(topic: &str, before: Option<i32>, now: i32) -> Result<()> {
    match before.filter(|before| *before != now) {
        None => Ok(()),
        Some(before) => Err(Error::Topology(format!(
            "topic {topic} has {now} partitions, but the state that it feeds was built from {before}. {RESET}"
        ))),
    }
}

/// Checks that a store's changelog can restore the state that the committed offsets stand for.
pub(super) fn check_logged(
    topology: &Topology,
    spec: &StoreSpec,
    changelog: &ChangelogState<'_>,
    offsets: Offsets,
    metadata: &CommitMetadata,
) -> Result<()> {
    let (partition, Range { start, end }) = (changelog.partition, changelog.offsets.clone());
    let refuse = |text: String| Err(Error::store(&spec.name, text));

    if metadata.has_other_definition(topology, &spec.name) {
        return refuse(format!(
            "its type or its windows have changed, or it had no changelog of its own before. {RESET}, or rename the store"
        ));
    }
    if end == 0 && metadata.has_state(&spec.name) {
        return refuse(format!(
            "its changelog {partition} was deleted, but the committed offsets depend on it. Reset the offsets \
             of all input topics with kafka-streams-application-reset"
        ));
    }

    match offsets {
        Offsets::Missing if changelog.has_stable_records => {
            return refuse(format!(
                "its changelog {partition} has records, but the group's offsets were deleted or have expired, so \
                 records would be counted twice. {RESET}, or keep the state and set the offsets with \
                 kafka-consumer-groups --reset-offsets"
            ));
        }
        Offsets::Changed if changelog.has_stable_records => warn_of_kept_state(partition),
        _ => {}
    }

    // The changelog has lost its first records, and no local checkpoint covers them. That is expected for a store
    // whose entries expire, or if the user has configured deletion. An expiring store gets a warning only if no record
    // is left.
    if start > 0 && !changelog.has_checkpoint {
        let text = format!("the records of its changelog {partition} before offset {start} were deleted");
        if !spec.layout.expires() && !changelog.is_deletion_configured {
            return refuse(format!("{text}, so it cannot be restored. {RESET}"));
        }
        if !spec.layout.expires() || start == end {
            tracing::warn!(store = spec.name, "the store is restored without older updates: {text}");
        }
    }
    Ok(())
}

pub(super) fn warn_of_kept_state(changelog: &TopicPartition) {
    tracing::warn!(
        "the offsets were changed, and the state in {changelog} is kept: a record that is read again counts again"
    );
}

/// Refuses a repartition topic that was deleted and created again. The old topic held records that the upstream task
/// has committed, and had the offsets of the state that those records feed.
pub(super) fn check_repartition_topic(topic: &str, id: TopicId, metadata: &CommitMetadata) -> Result<()> {
    match metadata.has_other_repartition_topic(topic, id) {
        false => Ok(()),
        true => Err(Error::Topology(format!(
            "topic {topic} was deleted, but the committed offsets depend on it. Reset the offsets of all input topics with \
             kafka-streams-application-reset"
        ))),
    }
}

/// Returns the checkpoint of a store without a changelog: the sum of its task's committed offsets.
pub(super) fn progress(offsets: impl Iterator<Item = i64>) -> i64 {
    offsets.fold(0, i64::saturating_add)
}

/// Checks that the checkpoint of a store without a changelog matches the task's [`progress`].
pub(super) fn check_unlogged(
    spec: &StoreSpec,
    id: TaskId,
    checkpoint: Option<i64>,
    progress: i64,
) -> Result<()> {
    match checkpoint.unwrap_or(0).cmp(&progress) {
        std::cmp::Ordering::Equal => {}
        std::cmp::Ordering::Less => tracing::warn!(
            store = spec.name,
            task = %id,
            "the store has no changelog, and lacks the updates of records that were already processed"
        ),
        std::cmp::Ordering::Greater => {
            let text = "it has no changelog and is ahead of the committed offsets. `clean_up` deletes the local state";
            return Err(Error::store(&spec.name, text));
        }
    }
    Ok(())
}
