//! Decides which files of position deletes to rewrite, without any I/O.
//!
//! A commit writes one file of position deletes for all data files of a partition. These shared files merge with
//! others of their size. Once the shared files hold enough deletes of one data file, those deletes move to a file of
//! their own, so that a reader of the data file opens only a few delete files however large the table is.
//!
//! Invariant: after a job, no position delete names a data file that the table lacks. The tests check that after every commit.

use std::collections::{HashMap, HashSet};

use indexmap::IndexMap;

use super::plan::{BATCH, File, Input, smallest_tiers};

/// The fewest positions that get a file of their own. Smaller files always take part in a merge.
const OWN_ROWS_MIN: u64 = 10_000;
/// A data file's own delete file is rewritten only if it grows by at least its rows divided by this number.
const GROWTH_DIVISOR: u64 = 8;

#[derive(Default)]
pub(super) struct DeletePlan {
    /// The files to replace.
    pub(super) files: Vec<File>,
    /// The data files whose deletes in `files` go into a delete file of their own. The remaining deletes share one
    /// file in each partition.
    pub(super) separate: HashSet<String>,
}

impl DeletePlan {
    /// `kept` are the group's data files that the job does not merge.
    pub(super) fn new(group: &[File], kept: &[Input]) -> Self {
        let kept: HashMap<_, _> = kept.iter().map(|input| (input.data.path.as_str(), input)).collect();
        let mut partitions = IndexMap::<_, Vec<_>>::new();
        for file in group.iter().filter(|file| file.is_positions()) {
            partitions.entry(&file.partition).or_default().push(file);
        }
        let mut plan = Self::default();
        for files in partitions.into_values() {
            plan.add_partition(files, &kept);
        }
        plan
    }

    /// Chooses which of one partition's `files` of position deletes to rewrite. `kept` has, by path, the data files
    /// that the job does not merge. A delete file's targets are the data files that it names.
    fn add_partition(&mut self, files: Vec<&File>, kept: &HashMap<&str, &Input>) {
        // A delete file that names a data file which the table will lack must be rewritten.
        let is_live =
            |file: &File, target: &str| kept.get(target).is_some_and(|input| file.applies_to(&input.data));
        let is_outdated = |file: &&File| {
            file.targets().is_empty() || !file.targets().keys().all(|target| is_live(file, target))
        };
        let (mut chosen, mut loose): (Vec<_>, Vec<_>) = files.into_iter().partition(is_outdated);

        // Small shared files join the rewrite, but a data file's own delete file does not.
        loose.retain(|file| {
            let first = file.targets().keys().next().and_then(|target| own_file(kept[target.as_str()]));
            first.is_none_or(|own| own.path != file.path)
        });

        // Shared files are merged only if a rewrite takes place anyway, or if `BATCH` of them have gathered.
        // `smallest_tiers` chooses the tiny ones, and those that the smaller ones together match in size. Rewriting a
        // single such file would gain nothing.
        if !chosen.is_empty() || loose.len() >= BATCH {
            let smallest = smallest_tiers(loose, OWN_ROWS_MIN, |file| file.rows);
            if chosen.len() + smallest.len() > 1 {
                chosen.extend(smallest);
            }
        }

        // A data file with enough deletes among the chosen files gets a delete file of its own. If it has one already,
        // that file is copied too, which is worth it only if it grows by a fair share.
        let mut counts = HashMap::<&str, u64>::new();
        for file in &chosen {
            for (target, rows) in file.targets().iter().filter(|(target, _)| is_live(file, target)) {
                *counts.entry(target).or_default() += rows.len();
            }
        }
        for (target, count) in counts {
            let own = own_file(kept[target]);
            if count >= OWN_ROWS_MIN.max(own.map_or(0, |own| own.rows / GROWTH_DIVISOR)) {
                self.separate.insert(target.to_owned());
                self.files.extend(own.cloned());
            }
        }
        self.files.extend(chosen.into_iter().cloned());
    }
}

/// Returns the largest delete file that names only this data file, unless that delete file is small.
fn own_file(input: &Input) -> Option<&File> {
    let own = input.positions.iter().filter(|file| file.targets().len() == 1 && file.rows >= OWN_ROWS_MIN);
    own.max_by_key(|file| file.rows)
}
