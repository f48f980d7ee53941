//! Decides which files to rewrite, and whether a finished rewrite is still valid, without any I/O.
//!
//! Small files merge with others of their size, so a row is copied about once for each doubling. A large file
//! is not copied for a few deleted rows: equality deletes become position deletes, which needs only its ids.
//! `delete_plan.rs` chooses the position deletes to rewrite.
//!
//! Invariant: a job applies all of its group's equality deletes up to some sequence number, and merges only
//! files up to that number. So each other delete applies to all inputs, and to the output, which takes their
//! highest sequence number.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use connect::Value;
use iceberg::spec::Struct;
use indexmap::IndexMap;
use roaring::RoaringTreemap;

use super::delete_plan::DeletePlan;
use crate::iceberg::partition_index::Bounds;
use crate::iceberg::positions::Positions;

/// The size of merged files, which are built in memory.
pub(super) const TARGET_BYTES_MAX: u64 = 32 << 20;
/// How many small files or commits of deletes start a job.
pub(super) const BATCH: usize = 8;
/// The most commits that an equality delete waits for.
const DELETE_AGE_MAX: i64 = 100;
/// Until it reaches [`DELETE_AGE_MAX`], an equality delete waits while the search for its rows would read more ids
/// than this, and also more than [`CHEAP_SCAN_RATIO`] for each deleted id.
const CHEAP_SCAN_ROWS: u64 = 1_000_000;
const CHEAP_SCAN_RATIO: u64 = 1000;
/// The deleted ids that a job holds in memory, unless a single commit has more.
const DELETE_ROWS_MAX: u64 = 400_000;
/// The most files in one step, which limits the work that one conflict or kill can waste.
pub(super) const FILES_MAX: usize = 1000;
pub(super) const MERGES_MAX: usize = 8;

/// How recently rows were written to the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::iceberg) enum Activity {
    Busy,
    Quiet,
    Idle,
}

impl Activity {
    pub(super) fn after(silence_ms: i64) -> Self {
        match silence_ms {
            ..5000 => Self::Busy,
            5000..3_600_000 => Self::Quiet,
            _ => Self::Idle,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(in crate::iceberg) struct Partition {
    pub(in crate::iceberg) spec_id: i32,
    pub(in crate::iceberg) values: Struct,
}

#[derive(PartialEq)]
pub(in crate::iceberg) enum Content {
    Data,
    /// `target` is the data file, if it is known that there is only one.
    Positions {
        target: Option<String>,
    },
    /// A global delete applies to all partitions.
    Equality {
        columns: Vec<i32>,
        is_global: bool,
    },
}

/// A file of the current snapshot.
pub(in crate::iceberg) struct LiveFile {
    pub(in crate::iceberg) path: String,
    pub(in crate::iceberg) content: Content,
    pub(in crate::iceberg) partition: Partition,
    pub(super) sequence: i64,
    pub(super) rows: u64,
    pub(super) bytes: u64,
    /// The file's bounds of the id column, which is the same column for all files.
    pub(in crate::iceberg) ids: Bounds,
    pub(super) is_parquet: bool,
    /// The content of a file of position deletes, once it has been read.
    pub(in crate::iceberg) positions: OnceLock<Positions>,
}

pub(in crate::iceberg) type File = Arc<LiveFile>;

impl LiveFile {
    pub(in crate::iceberg) fn sequence(&self) -> i64 {
        self.sequence
    }

    /// Whether a row may have this value in the id column.
    pub(in crate::iceberg) fn may_contain(&self, value: &Value) -> bool {
        self.ids.may_contain(value)
    }

    pub(in crate::iceberg) fn is_positions(&self) -> bool {
        matches!(self.content, Content::Positions { .. })
    }

    /// Returns the data files that this file of position deletes names, with their deleted rows. The file must have
    /// been read.
    pub(super) fn targets(&self) -> &Positions {
        self.positions.get().expect("position deletes are read before they are planned or rewritten")
    }

    pub(super) fn is_global(&self) -> bool {
        matches!(self.content, Content::Equality { is_global: true, .. })
    }

    /// Whether this file may delete rows of a data file.
    pub(in crate::iceberg) fn applies_to(&self, data: &Self) -> bool {
        let is_in_reach = match &self.content {
            Content::Data => false,
            Content::Positions { target } => {
                data.sequence <= self.sequence && target.as_ref().is_none_or(|target| *target == data.path)
            }
            Content::Equality { .. } => data.sequence < self.sequence && self.ids.overlaps(&data.ids),
        };
        is_in_reach && (self.is_global() || self.partition == data.partition)
    }
}

/// A data file with the position deletes that name it.
#[derive(Clone)]
pub(super) struct Input {
    pub(super) data: File,
    pub(super) positions: Vec<File>,
}

impl Input {
    pub(super) fn deleted(&self) -> impl Iterator<Item = &RoaringTreemap> {
        self.positions.iter().map(|file| &file.targets()[&self.data.path])
    }

    /// Whether a third of the data file's rows is deleted, and the file is small enough to be copied.
    fn is_sparse(&self) -> bool {
        !self.positions.is_empty()
            && self.deleted().map(RoaringTreemap::len).sum::<u64>() >= self.data.rows / 3
            && self.data.bytes <= 2 * TARGET_BYTES_MAX
    }
}

/// The work on one group of files. The group's deletes apply to no file outside the group.
pub(super) struct Job {
    /// The group's partition, or `None` if the group is the whole table.
    pub(super) partition: Option<Partition>,
    pub(super) group: Vec<File>,
    /// The equality deletes to apply.
    pub(super) equality: Vec<File>,
    pub(super) deletes: DeletePlan,
    /// The data files to merge. Each inner list becomes one file.
    pub(super) merges: Vec<Vec<Input>>,
    /// The files that stay, and get position deletes for the rows that `equality` matches.
    pub(super) scans: Vec<Input>,
    /// The equality deletes that have no effect afterwards.
    pub(super) obsolete: Vec<File>,
}

impl Job {
    pub(super) fn covers(&self, file: &File) -> bool {
        file.is_global() || self.partition.as_ref().is_none_or(|partition| *partition == file.partition)
    }

    /// Whether the job's result can be committed to a snapshot with these files. New rows and new equality deletes are
    /// harmless, and new position deletes are carried over.
    pub(super) fn is_valid_for(&self, current: &[File]) -> bool {
        let mut known: HashSet<_> = self.group.iter().map(|file| (&file.path, file.sequence)).collect();
        let newest = self.group.iter().map(|file| file.sequence).max();
        for file in current.iter().filter(|file| self.covers(file)) {
            if !known.remove(&(&file.path, file.sequence)) && Some(file.sequence) <= newest {
                return false;
            }
        }
        known.is_empty()
    }

    fn removed_files(&self) -> usize {
        self.obsolete.len() + self.deletes.files.len() + self.merges.iter().flatten().count()
    }
}

pub(super) struct Planner {
    pub(super) target_bytes: u64,
    /// The sequence number of the current snapshot.
    pub(super) sequence: i64,
    pub(super) activity: Activity,
}

impl Planner {
    /// Returns the jobs that are due. Leaves out a group whose position deletes have not all been read.
    pub(super) fn jobs(&self, files: &[File]) -> Vec<Job> {
        let has_global = files.iter().any(|file| file.is_global());
        let mut groups = IndexMap::<_, Vec<File>>::new();
        for file in files {
            groups.entry((!has_global).then_some(&file.partition)).or_default().push(file.clone());
        }
        groups.retain(|_, group| {
            group.iter().all(|file| !file.is_positions() || file.positions.get().is_some())
        });

        let mut jobs: Vec<_> =
            groups.into_iter().filter_map(|(partition, group)| self.job(partition.cloned(), group)).collect();
        // A round may not get to all jobs, so those that remove the most files go first.
        jobs.sort_by_key(|job| std::cmp::Reverse(job.removed_files()));
        jobs
    }

    /// Plans the work on a group of files, whose deletes apply to no other file. `partition` is `None` if the group is
    /// the whole table. Returns `None` if there is nothing to do.
    fn job(&self, partition: Option<Partition>, mut group: Vec<File>) -> Option<Job> {
        group.sort_by_key(|file| file.sequence);
        let mut inputs = Vec::new();
        let mut equality = Vec::new();
        let mut by_target = HashMap::<&str, Vec<File>>::new();
        for file in &group {
            match &file.content {
                Content::Data => inputs.push(Input { data: file.clone(), positions: Vec::new() }),
                Content::Positions { .. } => {
                    for target in file.targets().keys() {
                        by_target.entry(target).or_default().push(file.clone());
                    }
                }
                Content::Equality { .. } => equality.push(file.clone()),
            }
        }

        for input in &mut inputs {
            input.positions = by_target.remove(&*input.data.path).unwrap_or_default();
            input.positions.retain(|file| file.applies_to(&input.data));
        }

        // If the equality deletes are too many for one job, newer deletes and newer data files wait for a later job.
        let cutoff = first_deferred(&equality);
        let is_included = |file: &File| cutoff.is_none_or(|cutoff| file.sequence < cutoff);
        equality.retain(is_included);
        let mut partitions = IndexMap::<_, Vec<&Input>>::new();
        for input in inputs.iter().filter(|input| is_included(&input.data)) {
            partitions.entry(&input.data.partition).or_default().push(input);
        }
        let merges: Vec<_> = partitions.into_values().flat_map(|inputs| self.merges(inputs)).collect();
        let merged: HashSet<_> = merges.iter().flatten().map(|input| &input.data.path).collect();
        inputs.retain(|input| !merged.contains(&input.data.path));

        let deletes = DeletePlan::new(&group, &inputs);

        // A scan searches an unmerged data file for the rows that equality deletes match, to delete them by position.
        // The equality deletes are then obsolete. With a `cutoff` the scan cannot wait, because the deferred deletes
        // get their turn only when these are gone.
        let mut obsolete = Vec::new();
        let mut scans = inputs;
        scans.retain(|input| equality.iter().any(|file| file.applies_to(&input.data)));
        if cutoff.is_some() || self.is_scan_due(&equality, &scans, !merges.is_empty()) {
            obsolete.extend(equality.iter().cloned());
        } else {
            scans.clear();
        }

        if merges.is_empty() && obsolete.is_empty() && deletes.files.is_empty() {
            return None;
        }
        Some(Job { partition, group, equality, deletes, merges, scans, obsolete })
    }

    /// Whether it is time to turn the equality deletes into position deletes, by searching the files in `scans`.
    fn is_scan_due(&self, equality: &[File], scans: &[Input], has_merges: bool) -> bool {
        let Some(oldest) = equality.first() else { return false };
        if self.activity == Activity::Idle || self.sequence.saturating_sub(oldest.sequence) >= DELETE_AGE_MAX
        {
            return true;
        }
        let scanned = rows(scans.iter().map(|input| &input.data));
        let is_cheap = scanned <= CHEAP_SCAN_ROWS || scanned / CHEAP_SCAN_RATIO <= rows(equality);
        is_cheap && (has_merges || equality.len() >= BATCH || self.activity == Activity::Quiet)
    }

    /// Chooses the data files of one partition to merge, and packs them into files of the target size.
    fn merges(&self, inputs: Vec<&Input>) -> Vec<Vec<Input>> {
        let tiny_bytes = self.target_bytes / 256;
        // A tiny file waits for others, or a trickle of updates would be followed by a merge after each commit.
        let is_due = |input: &&Input| {
            input.is_sparse() && (input.data.bytes > tiny_bytes || self.activity == Activity::Idle)
        };
        let (mut chosen, mut small): (Vec<_>, Vec<_>) = inputs.into_iter().partition(is_due);
        small.retain(|input| input.data.bytes < self.target_bytes / 2);
        if !chosen.is_empty() || small.len() >= BATCH {
            chosen.extend(smallest_tiers(small, tiny_bytes, |input| input.data.bytes));
        }

        // Rows of the same time stay together, which keeps the bounds of files narrow.
        chosen.sort_by_key(|input| input.data.sequence);
        let mut merges = pack(chosen.into_iter().cloned(), self.target_bytes, |input| input.data.bytes);
        merges.retain(|merge| merge.len() > 1 || merge[0].is_sparse());
        merges.truncate(MERGES_MAX);
        merges
    }
}

/// Chooses the files to merge. A file takes part if its size is at most `tiny`, or if the smaller files together reach
/// its size.
pub(super) fn smallest_tiers<T>(mut files: Vec<T>, tiny: u64, size: impl Fn(&T) -> u64) -> Vec<T> {
    files.sort_by_key(&size);
    files.truncate(FILES_MAX);
    let mut smaller: u64 = 0;
    let mut count = 0;
    for (index, size) in files.iter().map(size).enumerate() {
        if size <= tiny.max(smaller) {
            count = index + 1;
        }
        smaller = smaller.saturating_add(size);
    }
    files.truncate(count);
    files
}

/// Splits items into runs of at most `limit` bytes. A larger item is alone in its run.
pub(super) fn pack<T>(
    items: impl IntoIterator<Item = T>,
    limit: u64,
    bytes: impl Fn(&T) -> u64,
) -> Vec<Vec<T>> {
    let mut runs: Vec<Vec<T>> = Vec::new();
    let mut used: u64 = 0;
    for item in items {
        used = used.saturating_add(bytes(&item));
        match runs.last_mut() {
            Some(run) if used <= limit => run.push(item),
            _ => {
                used = bytes(&item);
                runs.push(vec![item]);
            }
        }
    }
    runs
}

fn rows<'a>(files: impl IntoIterator<Item = &'a File>) -> u64 {
    files.into_iter().fold(0, |sum, file| sum.saturating_add(file.rows))
}

/// Returns the sequence number from which sorted equality deletes do not fit into one job.
fn first_deferred(equality: &[File]) -> Option<i64> {
    let mut rows: u64 = 0;
    for (index, file) in equality.iter().enumerate() {
        rows = rows.saturating_add(file.rows);
        if (rows > DELETE_ROWS_MAX || index >= FILES_MAX) && file.sequence > equality[0].sequence {
            return Some(file.sequence);
        }
    }
    None
}

#[cfg(test)]
mod tests;
