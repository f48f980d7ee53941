//! The source connector and its task.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use connect::config::{Config, Properties, Validation};
use connect::{
    Connector, Error, InputProblem, OffsetChanges, Plugin, Result, SourceRecord, SourceTask,
    SourceTaskContext, Tasks, async_trait,
};

use super::config::Settings;
use super::connection::Connection;
use super::position::Position;
use super::resume::{Resumption, resume};
use super::snapshot::{Snapshot, captured_tables, declare};
use super::stored_history::StoredHistory;
use super::stream::Stream;
use super::{config, position, repairs, server_check};
use crate::common::boxed_future::BoxFuture;
use crate::common::cdc::added_tables::ListChange;
use crate::common::cdc::config::SnapshotMode;
use crate::common::cdc::offsets::{check_offsets, is_unfinished};
use crate::common::cdc::{self, include_exclude};

pub(crate) const MYSQL: Plugin = Plugin {
    class: "io.debezium.connector.mysql.MySqlConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: config::KEYS,
    connector: || Box::new(MySqlCapture),
    tasks: Tasks::Source(|| Box::new(CaptureTask { label: "mysql", running: None })),
};

pub(crate) const MARIADB: Plugin = Plugin {
    class: "io.debezium.connector.mariadb.MariaDbConnector",
    tasks: Tasks::Source(|| Box::new(CaptureTask { label: "mariadb", running: None })),
    ..MYSQL
};

struct MySqlCapture;

#[async_trait]
impl Connector for MySqlCapture {
    async fn validate(&self, validation: &mut Validation) {
        if let Err((key, why)) = include_exclude::check(validation.properties(), config::KEYS) {
            validation.error(key, why);
        }
        cdc::server_check::validate(validation, config::KEYS, server_check::missing_statements).await;
    }

    async fn task_configs(&mut self, config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone()])
    }

    fn keep_abandoned_topics(&self, config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        include_exclude::keep_abandoned_topics(config, "database", topics);
    }

    async fn alter_offsets(&self, _config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        check_offsets(changes, |offset| {
            let is_history = offset.len() == 1 && offset.contains_key(position::TABLES);
            if is_history { Ok(()) } else { Position::from_offset(offset, |_| None).map(drop) }
        })
    }
}

struct CaptureTask {
    /// The connector's name in the envelope's `source.connector`.
    label: &'static str,
    running: Option<Running>,
}

struct Running {
    settings: Arc<Settings>,
    context: SourceTaskContext,
    phase: Phase,
    /// The position after the last successful poll. A reconnect resumes here.
    resume: Option<Position>,
    /// A change of the include or exclude lists since the last run, which is stored when streaming begins.
    list_change: Option<ListChange>,
    tables_checked_at: Instant,
}

/// The least time between two listings of the tables.
const TABLE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

enum Phase {
    Disconnected,
    Snapshot(Box<Snapshot>),
    Stream(Box<Stream>),
    /// The snapshot is complete, and streaming is disabled.
    Finished,
}

impl Running {
    /// Connects, and returns the phase to continue in: the stream if the position can be resumed, or else a snapshot.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn connect(&mut self) -> BoxFuture<'_, Result<Phase>> {
        Box::pin(async move {
            let (settings, context) = (self.settings.clone(), self.context.clone());

            // `resume` is the stored position, which exists only after the snapshot. So a connector that only takes a
            // snapshot has nothing left to do.
            if self.resume.is_some()
                && (settings.snapshot == SnapshotMode::InitialOnly || context.is_preview())
            {
                return Ok(Phase::Finished);
            }

            let mut connection = Connection::open(&settings).await?;
            let server = position::check_server(&mut connection).await?;

            // With `ottla.table.topics`, `declare` has the worker prepare each table's topic.
            if settings.selection.has_table_topics {
                for table in captured_tables(&mut connection, &settings).await? {
                    declare(&mut connection, &table.database, &table.name, &settings, &context).await?;
                }
            }

            if let Some(position) = &self.resume {
                match Box::pin(resume(position, &mut connection, &server, &settings)).await? {
                    Resumption::At(mut position) => {
                        // If the binlog has no column names, the definitions that the position lacks are added from the
                        // catalog.
                        if !server.logs_column_names {
                            position.complete_history(&settings).await?;
                        }
                        return Ok(Phase::Stream(Box::new(
                            Stream::start(connection, position, settings, context).await?,
                        )));
                    }

                    // A gap means that changes since the stored position are gone. If that is tolerated, a new snapshot
                    // follows.
                    Resumption::Gap(reason) if settings.tolerates_gap => {
                        settings.selection.report_gap(reason)
                    }
                    Resumption::Gap(reason) => {
                        return Err(Error::fatal(format!(
                            "{reason}. To take a new snapshot, set snapshot.mode=when_needed or reset the connector's offsets"
                        )).needing_reset());
                    }
                }
                self.resume = None;
            }

            if !context.is_preview() && settings.selection.watch.lock().is_active() {
                // The table watch tracks the topics that differ from their tables. The catalog is observed before the
                // snapshot, so that a change during the snapshot is noticed. `expect_snapshot` drops the divergences
                // that sending all rows will end.
                repairs::observe(&mut connection, &settings, &context).await?;
                settings.selection.watch.lock().expect_snapshot();
            }
            Ok(Phase::Snapshot(Box::new(Snapshot::begin(connection, server, settings, context).await?)))
        })
    }

    /// Warns about the tables that the lists have gained, if the task has started without a snapshot.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn report_added_tables(&mut self) -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if let Some(change) = &self.list_change
                && matches!(self.phase, Phase::Stream(_))
                && self.settings.snapshot != SnapshotMode::Never
            {
                let mut connection = Connection::open(&self.settings).await?;
                for table in captured_tables(&mut connection, &self.settings).await? {
                    change.report(&self.settings.selection, &table.database, &table.name);
                }
                connection.close().await;
            }
            Ok(())
        })
    }

    /// Takes one step in the current phase, and returns its records.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn next(&mut self) -> BoxFuture<'_, Result<Vec<SourceRecord>>> {
        Box::pin(async move {
            match &mut self.phase {
                Phase::Disconnected => self.phase = self.connect().await?,
                Phase::Finished => tokio::time::sleep(Duration::from_secs(1)).await,
                Phase::Snapshot(snapshot) => {
                    // This check notices a table's topic that is deleted during the snapshot.
                    self.settings.selection.check_topics(&self.context);
                    let records = snapshot.next().await?;
                    if let Some(position) = snapshot.finished_at() {
                        self.resume = Some(position);
                        self.phase = Phase::Disconnected;
                    }
                    return Ok(records);
                }

                // Changed include or exclude lists are stored once streaming begins, in a poll of their own.
                Phase::Stream(_) if let Some(change) = self.list_change.take() => change.store(&self.context),

                // After the start and after DDL, `check_tables` reports the entries of the include list that match no
                // table. That only informs the user, so an error does not fail the task.
                Phase::Stream(stream)
                    if stream.may_have_other_tables
                        && self.tables_checked_at.elapsed() >= TABLE_CHECK_INTERVAL =>
                {
                    self.tables_checked_at = Instant::now();
                    match Box::pin(check_tables(&self.settings)).await {
                        Ok(()) => stream.may_have_other_tables = false,
                        Err(error) => tracing::debug!(%error, "cannot list the tables"),
                    }
                }
                Phase::Stream(stream) => {
                    let records = stream.next().await?;
                    self.resume = Some(stream.committed().clone());

                    // The table watch, which tracks the topics that differ from their tables, stores its state only
                    // between transactions.
                    if stream.is_between_transactions() {
                        self.settings.selection.watch.lock().save(&self.context);
                    }
                    return Ok(records);
                }
            }
            Ok(Vec::new())
        })
    }
}

/// Reports the entries of the include list that match no table.
async fn check_tables(settings: &Arc<Settings>) -> Result<()> {
    let mut connection = Connection::open(settings).await?;
    let tables = captured_tables(&mut connection, settings).await?;
    connection.close().await;
    let names = Vec::from_iter(tables.iter().map(|table| format!("{}.{}", table.database, table.name)));
    settings
        .selection
        .warnings
        .set_input_problem(InputProblem::Unreadable, settings.selection.check_entries(&names));
    Ok(())
}

#[async_trait]
impl SourceTask for CaptureTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        let settings = Arc::new(Settings::of(config, self.label)?);
        let stored = context
            .offset(&settings.partition)
            .filter(|offset| !is_unfinished(offset) && settings.snapshot != SnapshotMode::Always);
        let history = StoredHistory::new(context.clone(), settings.partition.clone());
        let resume =
            stored.map(|offset| Position::from_offset(&offset, |tables| history.load(tables))).transpose()?;
        let list_change = ListChange::find(config, "database", &settings.selection.prefix, &context)?;
        settings.selection.watch.lock().load(&context);

        let mut running = Running {
            settings,
            context,
            phase: Phase::Disconnected,
            resume,
            list_change,
            tables_checked_at: Instant::now(),
        };
        running.phase = running.connect().await?;
        running.report_added_tables().await?;
        self.running = Some(running);
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let running = self.running.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;
        let was_in_snapshot = matches!(running.phase, Phase::Snapshot(_));
        let records = running.next().await.inspect_err(|_| running.phase = Phase::Disconnected)?;
        if was_in_snapshot || matches!(running.phase, Phase::Snapshot(_)) {
            running.context.report_loading();
        }
        Ok(records)
    }

    async fn stop(&mut self) {
        self.running = None;
    }
}
