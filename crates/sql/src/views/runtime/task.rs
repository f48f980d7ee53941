//! The thread that maintains one materialized view. After any failure it starts again from its last commit.
//!
//! An error of the kind `Statement` would only recur, so it stops the view until RESUME.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use client::{Admin, Secured};
use tokio::runtime::Handle;
use tokio::sync::watch;

use super::changed_columns::ColumnWatch;
use super::changelog::Changelog;
use super::inputs::Inputs;
use super::replacement;
use super::status::{Report, Status, Trouble, shortened};
use crate::clock_and_random::now;
use crate::error::{Error, ErrorKind, Result};
use crate::server::throttle::Quotas;
use crate::server::unreachable;
use crate::standard::captured_tables::CapturedTables;
use crate::views::{Dataflow, Feed, Materialized, View, errors, watermark};

const COMMIT_INTERVAL: Duration = Duration::from_millis(100);
/// Records that follow each other more closely may be one transaction of a database.
const PAUSE: Duration = Duration::from_millis(10);
/// A view that needs longer than this to reach its cut commits wherever it is.
const CUT_TIMEOUT: Duration = Duration::from_secs(10);
/// A view that has fetched this much beyond its cut commits wherever it is.
const HELD_BYTES_MAX: usize = 32 << 20;
const CUT_POLL_INTERVAL: Duration = Duration::from_millis(2);
const CLOCK_INTERVAL: Duration = Duration::from_secs(1);
/// An idle view commits too, which shows that it runs and keeps its group from expiring.
pub(super) const IDLE_COMMIT_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(16);
/// Readers learn of failures once the delay has grown to this.
const REPORTED_DELAY: Duration = Duration::from_secs(2);
/// For how long after a view has caught up a tombstone still outranks older records in other partitions.
const TOMBSTONE_MS: i64 = 3_600_000;

pub(super) struct Task {
    pub(super) view: Arc<View>,
    pub(super) body: Materialized,
    pub(super) feeds: Vec<Feed>,
    pub(super) application: String,
    pub(super) directory: PathBuf,
    pub(super) client: Secured,
    pub(super) admin: Admin,
    pub(super) captured_tables: Arc<CapturedTables>,
    pub(super) quotas: Arc<Quotas>,
    /// The largest size of a decompressed input batch.
    pub(super) batch_bytes_max: usize,
    pub(super) runtime: Handle,
    /// Changes or closes when the task must end.
    pub(super) stopped: watch::Receiver<()>,
}

/// Why a run has ended.
pub(super) struct Failure {
    pub(super) error: Error,
    pub(super) has_changed_column: bool,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self { error, has_changed_column: false }
    }
}

impl Task {
    pub(super) fn spawn(self, work: String) -> Result<()> {
        let thread = std::thread::Builder::new()
            .name("sql-view".into())
            .stack_size(crate::STACK_BYTES)
            .spawn(move || {
                service_runtime::panics::unwind_on_this_thread();
                service_runtime::suspension::enter(&work);
                self.run_with_retries();
            });
        thread.map(drop).map_err(|error| Error::server(format!("cannot start a thread: {error}")))
    }

    /// Blocks until the future completes or the task must end.
    pub(super) fn wait<T>(&self, future: impl Future<Output = Result<T>>) -> Result<T> {
        let mut stopped = self.stopped.clone();
        self.runtime.block_on(async {
            tokio::select! {
                biased;
                _ = stopped.changed() => Err(Error::server("the task has ended")),
                output = future => output,
            }
        })
    }

    /// Like [`Self::wait`], for a request to the cluster.
    pub(super) fn call<T>(&self, request: impl Future<Output = client::error::Result<T>>) -> Result<T> {
        self.wait(async { request.await.map_err(unreachable) })
    }

    /// Runs the view until the task is told to stop, or finds that the view is stopped. After a failure it publishes
    /// the trouble, and runs again after a growing delay.
    fn run_with_retries(&self) {
        let mut delay = RETRY_DELAY_MIN;
        loop {
            let started_at = Instant::now();

            // The task is told to stop by dropping the sender of `stopped`, after which `has_changed` is no longer
            // `Ok(false)`. That also interrupts a long computation.
            let stopped = self.stopped.clone();
            let must_end = move || !matches!(stopped.has_changed(), Ok(false));
            let run = || formats::interruption::interruptible(must_end, || self.run()).unwrap_or(Ok(()));
            let outcome = catch_unwind(AssertUnwindSafe(run));
            let outcome = outcome
                .unwrap_or_else(|_| Err(Error::statement("Internal error: see the server's log.").into()));
            let (Err(Failure { error, has_changed_column }), Ok(false)) =
                (outcome, self.stopped.has_changed())
            else {
                return;
            };

            // A run that has lasted this long has worked for a while, so its failure starts the delays anew.
            if started_at.elapsed() > 2 * IDLE_COMMIT_INTERVAL {
                delay = RETRY_DELAY_MIN;
            }
            tracing::warn!(view = %self.view.name, error = error.message, "a materialized view has failed");
            let message = shortened(&error.message);

            // A server error is reported only once it has kept recurring. Any other error stops the view: the next run
            // finds that status, and returns.
            let trouble = match error.kind {
                ErrorKind::Server => (delay >= REPORTED_DELAY).then_some(Trouble::Retrying(message)),
                _ => Some(Trouble::Stopped(message)),
            };

            let _ = self.wait(async {
                if let Some(trouble) = trouble {
                    // If this fails, the next run finds the same trouble.
                    let _ = trouble
                        .publish(&self.admin, &self.application, self.body.resumes, has_changed_column)
                        .await;
                }
                tokio::time::sleep(delay).await;
                Ok(())
            });
            delay = RETRY_DELAY_MAX.min(delay * 2);
        }
    }

    /// Returns only after a failure, or if the view is stopped.
    fn run(&self) -> Result<(), Failure> {
        // A view that has stopped stays so until a RESUME that is newer than its status.
        let last = self.wait(Report::fetch(&self.admin, &self.application))?.status.unwrap_or_default();
        if matches!(last.trouble, Some(Trouble::Stopped(_))) && last.resumes >= self.body.resumes {
            return Ok(());
        }

        let (mut changelog, progress) = Changelog::restore(self)?;

        // If the view's query has been replaced, `begin` empties the state and returns no progress. An empty state
        // first gets the rows that exist without any record, such as that of an aggregate without keys.
        let progress = replacement::begin(self, &mut changelog, progress)?;
        let clock = progress.as_ref().map_or_else(now, |progress| progress.clock);
        let mut dataflow = Dataflow::new(&self.view, &self.body.plan, &self.feeds, clock)?;
        if progress.is_none() {
            dataflow.initialize(&mut changelog)?;
        }
        let inputs = Inputs::open(self, progress.map(|progress| progress.positions))?;
        tracing::info!(view = %self.view.name, "maintaining a materialized view");

        let Status { errors, warning, rejected_in_a_row, .. } = last;
        let mut run = Run {
            task: self,
            dataflow,
            changelog,
            inputs,
            columns: ColumnWatch::new(self),
            errors,
            warning,
            uncommitted_records: 0,
            rejected_in_a_row,
        };

        let outcome = run.process();
        // After a server error the next run begins soon and aborts the transaction. After any other error, no run
        // follows.
        if outcome.as_ref().is_err_and(|failure| failure.error.kind != ErrorKind::Server) {
            run.changelog.abort();
        }
        outcome
    }
}

/// A task between two failures.
struct Run<'a> {
    task: &'a Task,
    dataflow: Dataflow,
    changelog: Changelog<'a>,
    inputs: Inputs<'a>,
    columns: ColumnWatch<'a>,
    /// The number of rows with errors at the last commit.
    errors: i64,
    warning: Option<String>,
    uncommitted_records: u64,
    rejected_in_a_row: u64,
}

impl Run<'_> {
    fn process(&mut self) -> Result<(), Failure> {
        let idle_interval =
            if self.task.body.plan.uses_clock() { CLOCK_INTERVAL } else { IDLE_COMMIT_INTERVAL };
        loop {
            self.commit()?;
            let committed_at = Instant::now();
            if self.wait_for_change(committed_at + idle_interval)? {
                self.read_burst(committed_at + COMMIT_INTERVAL)?;
                self.read_to_cut()?;
            }
        }
    }

    /// Reads until there is something to commit, and returns false if the deadline comes first.
    fn wait_for_change(&mut self, deadline: Instant) -> Result<bool, Failure> {
        let committed = self.inputs.positions.clone();
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            // A poll does not return for transaction markers, which move the position too.
            if self.read(left.min(2 * COMMIT_INTERVAL))? || self.inputs.positions.is_after(&committed) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Reads until the input pauses after `earliest`, but no longer than a commit may wait.
    fn read_burst(&mut self, earliest: Instant) -> Result<(), Failure> {
        let latest = Instant::now() + COMMIT_INTERVAL;
        while self.read(earliest.saturating_duration_since(Instant::now()).max(PAUSE))?
            && Instant::now() < latest
        {}
        Ok(())
    }

    /// Reads up to the inputs' current ends, so that the next commit splits no transaction that has wholly arrived.
    fn read_to_cut(&mut self) -> Result<(), Failure> {
        let deadline = Instant::now() + CUT_TIMEOUT;
        self.inputs.cut()?;
        while !self.inputs.is_at_cut()
            && Instant::now() < deadline
            && self.inputs.held_bytes() < HELD_BYTES_MAX
        {
            self.read(CUT_POLL_INTERVAL)?;
        }
        self.inputs.remove_cut();
        Ok(())
    }

    /// Polls the inputs once and applies the records. Returns whether there were records, or the watermark has moved.
    fn read(&mut self, wait: Duration) -> Result<bool, Failure> {
        let polled = self.inputs.poll(wait)?;
        for records in polled.chunk_by(|a, b| a.topic == b.topic) {
            self.columns.check(records)?;
            self.uncommitted_records += records.len() as u64;
            self.dataflow.apply(&mut self.changelog, records, self.inputs.partitions(&records[0].topic))?;
        }

        let has_advanced =
            self.dataflow.advance_watermark(&mut self.changelog, |topic| self.inputs.activities(topic))?;
        if let Some(warning) = crate::expression::problems().pop()
            && self.warning.replace(shortened(&warning)).is_none()
        {
            tracing::warn!(view = %self.task.view.name, warning, "a materialized view has left out or changed a value");
        }
        Ok(has_advanced || !polled.is_empty())
    }

    /// Advances the clock, flushes the pending results, and commits them with the state, the input positions and a new
    /// status.
    fn commit(&mut self) -> Result<()> {
        let positions = &self.inputs.positions;
        self.dataflow.advance_clock(&mut self.changelog, now())?;

        // A table's tombstone is kept so that it outranks older records in other partitions. That ends `TOMBSTONE_MS`
        // after the view has caught up with it.
        if self.changelog.is_checkpoint_due() {
            self.dataflow.forget_tombstones(&mut self.changelog, positions.current_at - TOMBSTONE_MS)?;
        }
        self.dataflow.flush(&mut self.changelog)?;

        // A replacement publishes its results only once it has caught up with its inputs (`is_populated`).
        if self.changelog.is_replacing && positions.is_populated {
            replacement::publish_difference(self.task, &mut self.changelog)?;
        }

        // `errors` is the number of rows that are left out, and `error` is the message of one of them.
        let (errors, error) = errors::summary(&self.changelog)?;
        let records = std::mem::take(&mut self.uncommitted_records);
        let have_all_failed = u64::try_from(errors - self.errors).is_ok_and(|new| new >= records);
        self.rejected_in_a_row = if have_all_failed { self.rejected_in_a_row + records } else { 0 };
        // Errors are logged once for each doubling of their number, so that a stream of errors does not fill the log.
        if errors.checked_ilog2() > std::mem::replace(&mut self.errors, errors).checked_ilog2() {
            tracing::warn!(view = %self.task.view.name, errors, error, "a materialized view has left out rows");
        }

        let status = Status {
            resumes: self.task.body.resumes,
            clock: self.dataflow.clock(),
            is_populated: positions.is_populated,
            is_replacing: self.changelog.is_replacing,
            errors,
            error: error.as_deref().map(shortened),
            warning: self.warning.clone(),
            rejected_in_a_row: self.rejected_in_a_row,
            late_records: watermark::late_records(&self.changelog)?,
            watermark: Some(watermark::current(&self.changelog)?).filter(|time| *time > i64::MIN),
            is_ahead_of_clock: watermark::is_ahead_of_clock(&self.changelog)?,
            ..Status::default()
        };
        self.changelog.commit(positions, status)
    }
}
