//! Rewrites position deletes: merges their files, and lets them follow the rows that a merge has moved.

use std::collections::{HashMap, HashSet};

use connect::Result;
use indexmap::IndexMap;
use roaring::RoaringTreemap;

use super::plan::{File, Partition};
use super::rewrite::{Added, Replacement};
use crate::iceberg::files::Files;
use crate::iceberg::manifest::INHERITED;
use crate::iceberg::positions::{self, Positions};

/// Where a merge has put the rows of a data file.
pub(super) struct Move {
    /// The path of the merged file, or `None` if no row was left.
    pub(super) output: Option<String>,
    /// The position in the merged file of the data file's first kept row.
    pub(super) first: u64,
    /// The rows that were left out, because they were already deleted.
    pub(super) dropped: RoaringTreemap,
}

/// The moves of a job, by the path of each data file that went into a merge.
pub(super) type Moves = HashMap<String, Move>;

#[derive(Default)]
struct Pending {
    positions: Positions,
    /// The highest sequence number of the delete files that the positions come from.
    sequence: i64,
    /// Whether some positions were only equality deletes so far. The file then takes the new snapshot's sequence
    /// number.
    has_new_rows: bool,
}

/// The position deletes that one step writes.
#[derive(Default)]
pub(super) struct DeleteRewrite {
    partitions: IndexMap<Partition, Pending>,
    removed: Vec<File>,
}

impl DeleteRewrite {
    /// Takes the positions of `deletes` that apply to a data file among `all`.
    pub(super) fn of(deletes: &[File], all: &[File], moves: &Moves) -> Self {
        let by_path: HashMap<_, _> = all.iter().map(|file| (&file.path, file)).collect();
        let mut rewrite = Self { removed: deletes.to_vec(), ..Self::default() };
        for file in deletes {
            let pending = rewrite.partitions.entry(file.partition.clone()).or_default();
            pending.sequence = file.sequence.max(pending.sequence);
            for (target, rows) in file.targets() {
                let Some(data) = by_path.get(target).filter(|data| file.applies_to(data)) else { continue };
                match moves.get(target) {
                    None => *pending.positions.entry(target.clone()).or_default() |= rows,
                    Some(Move { output: Some(output), first, dropped }) => {
                        let moved = rows - dropped;
                        let moved = moved
                            .iter()
                            .take_while(|row| *row < data.rows)
                            .map(|row| first + row - dropped.rank(row));
                        pending.positions.entry(output.clone()).or_default().extend(moved);
                    }
                    Some(Move { output: None, .. }) => {}
                }
            }
        }
        rewrite
    }

    /// Adds rows that only equality deletes have named so far.
    pub(super) fn add(&mut self, data: &File, rows: RoaringTreemap) {
        if !rows.is_empty() {
            let pending = self.partitions.entry(data.partition.clone()).or_default();
            *pending.positions.entry(data.path.clone()).or_default() |= rows;
            pending.has_new_rows = true;
        }
    }

    /// Stores the new delete files. Each data file in `separate` gets a delete file of its own.
    pub(super) async fn store(self, separate: &HashSet<String>, files: &Files<'_>) -> Result<Replacement> {
        let mut added = Vec::new();
        for (partition, Pending { positions, sequence, has_new_rows }) in self.partitions {
            let sequence = if has_new_rows { INHERITED } else { sequence };
            let (own, shared): (Positions, Positions) =
                positions.into_iter().partition(|(target, _)| separate.contains(target));
            let mut outputs = Vec::from_iter(own.into_iter().map(|target| Positions::from([target])));
            outputs.push(shared);
            for positions in outputs {
                let file = positions::write(&positions, &partition, files).await?;
                added.extend(file.map(|file| Added { file, spec_id: partition.spec_id, sequence }));
            }
        }
        Ok(Replacement { added, removed: self.removed })
    }
}
