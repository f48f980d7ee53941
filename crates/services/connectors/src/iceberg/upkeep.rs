//! Keeps a table fast to read and bounded in size, in rounds that run beside the task's own work.
//!
//! ```text
//!              reads            decides         writes
//! compaction   inventory.rs ─►  plan.rs      ─► rewrite.rs (data), delete_rewrite.rs, replace.rs (manifests)
//! expiry       history.rs   ─►  retention.rs ─► expiry.rs
//! ```
//! Invariants: a rewrite changes no row, and a file is deleted only after an expiry has made it unreachable.
//! Both hold if a round ends at any step, or if two run at once. `lease.rs` only avoids duplicate work.

mod compaction;
mod delete_plan;
mod delete_rewrite;
mod expiry;
mod inventory;
mod lease;
mod plan;
mod reader;
mod replace;
mod retention;
mod rewrite;
mod settings;

use std::sync::Arc;
use std::time::{Duration, Instant};

use connect::{Error, Result};
use net::clock::now_ms;
use serde_json::Value as Json;
use tokio::task::JoinHandle;

use super::catalog::{Catalog, Loaded};
use super::files::Files;
use super::history::Author;
use super::offsets::Offsets;
use compaction::Compaction;
use expiry::Expiry;
pub(super) use inventory::Inventory;
use lease::Lease;
pub(super) use plan::{Activity, Content, File, Partition};
pub(super) use reader::Reader;
pub(super) use settings::{EMPTY_TABLES, HISTORY, SETTING, add_defaults, configure};

/// The pause between rounds, which doubles with each failure, up to about an hour.
const PAUSE: Duration = Duration::from_secs(1);
const DOUBLINGS_MAX: u32 = 12;

/// Starts the rounds of one table.
pub(super) struct Upkeep {
    setting: Option<bool>,
    lease: Lease,
    /// The state that rounds share. A running round holds the lock.
    runner: Arc<tokio::sync::Mutex<RoundRunner>>,
    round: Option<JoinHandle<()>>,
    /// The snapshot and the activity for which the last round started.
    seen: Option<(Option<i64>, Activity)>,
    /// The table's last metadata file that the task has seen.
    metadata_location: String,
    /// The metadata log in that file, if this task was in charge of upkeep when it saw the file.
    metadata_log: Option<Json>,
}

impl Upkeep {
    pub(super) fn new(name: &str, table: &Loaded, catalog: &Catalog) -> Self {
        Self {
            setting: settings::setting(&catalog.config),
            lease: Lease::new(&catalog.config),
            runner: Arc::new(RoundRunner::new(name, table, catalog).into()),
            round: None,
            seen: None,
            metadata_location: String::new(),
            metadata_log: None,
        }
    }

    fn is_enabled(&self, table: &Loaded) -> bool {
        settings::is_enabled(self.setting, &table.metadata)
    }

    fn is_in_charge(&self, table: &Loaded) -> bool {
        self.is_enabled(table) && self.lease.is_held(&table.metadata)
    }

    /// Deletes the metadata files that have left the table's metadata log since the last call. This does not wait for
    /// a round: only memory has the names of the files, so a kill would leave the files behind.
    pub(super) async fn delete_metadata_files(&mut self, table: &Loaded, catalog: &Catalog) -> Result<()> {
        if self.metadata_location == table.metadata_location {
            return Ok(());
        }

        self.metadata_location.clone_from(&table.metadata_location);
        let log = self.is_in_charge(table).then(|| table.metadata["metadata-log"].clone());
        let Some(earlier_log) = std::mem::replace(&mut self.metadata_log, log) else { return Ok(()) };
        if !self.is_enabled(table) {
            return Ok(());
        }
        Box::pin(expiry::delete_metadata_files(&earlier_log, &Files::new(catalog, table))).await
    }

    /// Returns the update with which a commit of records takes or renews the lease.
    pub(super) fn claim(&self, table: &Loaded) -> Option<Json> {
        self.lease.claim(&table.metadata, now_ms()).filter(|_| self.is_enabled(table))
    }

    /// Starts a round if there may be work for this task.
    pub(super) fn poll(&mut self, table: &Loaded) {
        let Ok(mut runner) = self.runner.clone().try_lock_owned() else { return };
        if Instant::now() < runner.next_round {
            return;
        }
        runner.next_round = Instant::now() + PAUSE;
        if !self.is_in_charge(table) {
            return;
        }

        let last_write = table.history.lineage().find(|link| link.author != Author::Upkeep);
        let activity =
            Activity::after(now_ms().saturating_sub(last_write.map_or(0, |link| link.timestamp_ms)));
        let state = Some((table.history.current_id(), activity));
        if state != self.seen || runner.progress == Progress::Unfinished {
            self.seen = state;
            self.round = Some(tokio::spawn(async move { runner.run(activity).await }));
        }
    }
}

impl Drop for Upkeep {
    fn drop(&mut self) {
        if let Some(round) = &self.round {
            round.abort();
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    Unfinished,
    /// There is nothing to do until the table changes.
    Done,
}

/// The table that upkeep works on, and the catalog that has the table.
struct Target {
    name: String,
    uuid: Json,
    catalog: Catalog,
}

impl Target {
    /// Loads the table. Fails after a rollback that a connector has yet to recover from, because upkeep would erase
    /// the traces of the rollback.
    async fn load(&mut self) -> Result<Loaded> {
        let table =
            self.catalog.load(&self.name).await?.filter(|table| table.metadata["table-uuid"] == self.uuid);
        let table = table.ok_or_else(|| Error::fatal("the table was dropped"))?;
        for offsets in Offsets::of_all_connectors(&table)? {
            if offsets.check().is_err() {
                return Err(Error::fatal(format!(
                    "the table was rolled back past its property {}; reset that connector's offsets, or remove the property",
                    offsets.property
                )));
            }
        }
        Ok(table)
    }

    fn warn(&self, work: &str, error: &Error) {
        self.catalog.config.warnings().warn(&format!("{work} of {}", self.name), error);
    }
}

/// Runs the rounds of one table, and keeps the state that lasts from one round to the next.
pub(super) struct RoundRunner {
    target: Target,
    compaction: Compaction,
    expiry: Expiry,
    progress: Progress,
    failures: u32,
    next_round: Instant,
}

impl RoundRunner {
    pub(super) fn new(name: &str, table: &Loaded, catalog: &Catalog) -> Self {
        Self {
            target: Target {
                name: name.to_owned(),
                uuid: table.metadata["table-uuid"].clone(),
                catalog: catalog.clone(),
            },
            compaction: Compaction::default(),
            expiry: Expiry::default(),
            progress: Progress::Done,
            failures: 0,
            next_round: Instant::now(),
        }
    }

    /// Runs one round. A failure never stops the sink: it delays the next round, and is a warning from the second time
    /// on.
    async fn run(&mut self, activity: Activity) {
        let subject = format!("upkeep of {}", self.target.name);
        match Box::pin(self.round(activity, Instant::now())).await {
            Ok(progress) => {
                self.progress = progress;
                self.failures = 0;
                self.target.catalog.config.warnings().resolve(&subject);
            }
            Err(error) => {
                if self.failures > 0 {
                    self.target.catalog.config.warnings().caused_by(&subject).warn(&subject, &error);
                }
                tracing::info!("upkeep of {} will be retried: {error}", self.target.name);
                self.progress = Progress::Unfinished;
                self.failures = DOUBLINGS_MAX.min(self.failures + 1);
            }
        }
        self.next_round = Instant::now() + PAUSE * (1 << self.failures);
    }

    pub(super) async fn round(&mut self, activity: Activity, now: Instant) -> Result<Progress> {
        let table = self.target.load().await?;
        // Compaction and expiry both run even if one of them fails, because each is useful alone.
        let compacted = self.compaction.run(&mut self.target, &table, activity, now).await;
        let expired = self.expiry.run(&mut self.target, &table, activity, now).await;
        Ok(compacted?.min(expired?))
    }
}
