//! One round of rewrites: plans them, runs them, and commits those that no other writer has invalidated.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use connect::{Error, Result};
use tokio::sync::Semaphore;

use super::inventory::Inventory;
use super::plan::{FILES_MAX, MERGES_MAX, Partition, Planner, TARGET_BYTES_MAX};
use super::rewrite::{self, Rewritten};
use super::{Activity, Progress, Target, replace};
use crate::iceberg::catalog::{CONFLICTS_MAX, Loaded, back_off};
use crate::iceberg::files::Files;
use crate::iceberg::metadata::{Layout, property};
use crate::iceberg::positions;
use crate::iceberg::snapshot::{Attempts, unchanged};

/// How long a partition is left alone after a failure that is likely to recur.
const SUSPENSION: Duration = Duration::from_secs(6 * 3600);

/// Lets one job run at a time in the process, so that the worker's memory does not grow with the number of its tables.
static RUNNING: Semaphore = Semaphore::const_new(1);

#[derive(Default)]
pub(super) struct Compaction {
    inventory: Inventory,
    /// When each suspended partition is tried again. The key `None` is the whole table.
    suspended_until: HashMap<Option<Partition>, Instant>,
}

impl Compaction {
    pub(super) async fn run(
        &mut self,
        target: &mut Target,
        table: &Loaded,
        activity: Activity,
        now: Instant,
    ) -> Result<Progress> {
        let rewrites = self.rewrite(target, table, activity, now).await?;
        if rewrites.is_empty() {
            return Ok(Progress::Done);
        }
        self.commit(target, rewrites).await?;
        Ok(Progress::Unfinished)
    }

    /// Plans jobs and stores their files, until there is enough for one commit. `target` has the table's name and
    /// catalog, and `activity` tells how recently rows were written.
    ///
    /// After a failure that is not retriable, the partition is suspended: it gets no jobs for the time `SUSPENSION`.
    async fn rewrite(
        &mut self,
        target: &Target,
        table: &Loaded,
        activity: Activity,
        now: Instant,
    ) -> Result<Vec<Rewritten>> {
        let files = Files::new(&target.catalog, table);
        let schema = Layout::of(&table.metadata)?.schema;
        let target_bytes = property(&table.metadata, "write.target-file-size-bytes", TARGET_BYTES_MAX)?;
        let planner = Planner {
            target_bytes: target_bytes.min(TARGET_BYTES_MAX),
            sequence: table.history.current.as_ref().map_or(0, |current| current.sequence_number),
            activity,
        };

        // The planner needs the content of every file of position deletes.
        self.suspended_until.retain(|_, until| now < *until);
        let current = self.inventory.refresh(&schema, &files).await?;
        for file in &current {
            let partition = Some(file.partition.clone());
            if !file.is_positions() || self.suspended_until.contains_key(&partition) {
                continue;
            }
            match positions::load(file, &files).await {
                Ok(_) => {}
                Err(error) if error.is_retriable() => return Err(error),
                Err(error) => {
                    target.warn("compaction", &error);
                    self.suspended_until.insert(partition, now + SUSPENSION);
                }
            }
        }

        let mut rewrites = Vec::new();
        for job in planner.jobs(&current) {
            let partition = job.partition.clone();
            if self.suspended_until.contains_key(&partition) {
                continue;
            }

            // Only one job runs at a time in the process, so that the worker's memory does not grow with the number of
            // its tables.
            let _permit = RUNNING.acquire().await.expect("the semaphore is never closed");
            match rewrite::run(job, &schema, &files).await {
                Ok(rewritten) => rewrites.push(rewritten),
                Err(error) if error.is_retriable() && rewrites.is_empty() => return Err(error),

                // The rewrites that have succeeded are still committed.
                Err(error) if error.is_retriable() => break,
                Err(error) => {
                    target.warn("compaction", &error);
                    self.suspended_until.insert(partition, now + SUSPENSION);
                }
            }
            if fill_a_commit(&rewrites) {
                break;
            }
        }
        Ok(rewrites)
    }

    async fn commit(&mut self, target: &mut Target, mut rewrites: Vec<Rewritten>) -> Result<()> {
        let mut attempts = Attempts::default();
        for attempt in 0..CONFLICTS_MAX {
            let turn = target.catalog.turn(&target.name).await;
            let table = target.load().await?;
            let files = Files::new(&target.catalog, &table);
            let schema = Layout::of(&table.metadata)?.schema;
            let current = self.inventory.refresh(&schema, &files).await?;
            rewrites.retain(|rewrite| rewrite.job.is_valid_for(&current));
            if rewrites.is_empty() {
                return Err(Error::retriable("another writer has changed the files that were being merged"));
            }

            let mut carried = Vec::new();
            for rewrite in &rewrites {
                carried.push(rewrite.carry_over(&current, &files).await?);
            }
            let replacements =
                Vec::from_iter(rewrites.iter().map(|rewrite| &rewrite.replacement).chain(&carried));
            let updates =
                replace::prepare(&replacements, &self.inventory, &schema, &mut attempts, &files).await?;

            if target.catalog.commit_in(turn, &target.name, unchanged(&table).into(), updates.into()).await? {
                return Ok(());
            }
            back_off(attempt).await;
        }
        Err(Error::retriable("other writers keep committing to the table"))
    }
}

/// Returns whether the rewrites replace as many files or bytes as one commit should.
fn fill_a_commit(rewrites: &[Rewritten]) -> bool {
    let removed = || rewrites.iter().flat_map(|rewrite| &rewrite.replacement.removed);
    let bytes = removed().map(|file| file.bytes).fold(0, u64::saturating_add);
    removed().count() >= FILES_MAX || bytes >= MERGES_MAX as u64 * TARGET_BYTES_MAX
}
