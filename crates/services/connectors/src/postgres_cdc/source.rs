//! The source connector and its task.

use std::collections::BTreeSet;
use std::sync::Arc;

use connect::config::{Config, Properties, Validation};
use connect::{
    Connector, Error, OffsetChanges, OffsetMap, Plugin, Result, SourceRecord, SourceTask, SourceTaskContext,
    Tasks, async_trait,
};

use super::catalog_and_publication::Session;
use super::config::Settings;
use super::snapshot::Snapshot;
use super::stream::Stream;
use super::wal_identity::WalIdentity;
use super::{config, repairs, server_check, slot_claim, stream};
use crate::common::boxed_future::BoxFuture;
use crate::common::cdc::added_tables::ListChange;
use crate::common::cdc::config::SnapshotMode;
use crate::common::cdc::offsets::{SERVER, check_offsets, is_unfinished};
use crate::common::cdc::{self, include_exclude};

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.debezium.connector.postgresql.PostgresConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: config::KEYS,
    connector: || Box::new(PostgresCapture),
    tasks: Tasks::Source(|| Box::<CaptureTask>::default()),
};

struct PostgresCapture;

#[async_trait]
impl Connector for PostgresCapture {
    async fn validate(&self, validation: &mut Validation) {
        if let Err((key, why)) = include_exclude::check(validation.properties(), config::KEYS) {
            validation.error(key, why);
        }
        cdc::server_check::validate(validation, config::KEYS, server_check::missing_statements).await;
    }

    async fn task_configs(&mut self, config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        // One task reads the WAL, to keep its order.
        Ok(vec![config.originals().clone()])
    }

    fn keep_abandoned_topics(&self, config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        include_exclude::keep_abandoned_topics(config, "schema", topics);
    }

    async fn alter_offsets(&self, _config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        check_offsets(changes, |offset| {
            position_of(offset).ok_or_else(|| {
                Error::fatal("Offset objects should either be null or contain the number 'lsn'")
            })
        })
    }
}

/// Returns the LSN at which streaming resumes: after the last complete transaction. An offset is `{"lsn": …,
/// "lsn_proc": …, "lsn_commit": …, "txId": …, "ts_usec": …}`.
pub(super) fn position_of(offset: &OffsetMap) -> Option<u64> {
    let number = |name: &str| offset.get(name).and_then(serde_json::Value::as_u64);
    number("lsn_commit").or_else(|| number("lsn_proc")).or_else(|| number("lsn"))
}

#[derive(Default)]
struct CaptureTask {
    settings: Option<Arc<Settings>>,
    phase: Phase,
    context: SourceTaskContext,
    /// The last offset that was handed to the worker. A reconnect resumes here.
    resume: Option<OffsetMap>,
    /// The last position that the worker has stored.
    stored: u64,
    identity: WalIdentity,
    /// A change of the include or exclude lists since the last run, which is stored when streaming begins.
    list_change: Option<ListChange>,
}

/// The phase of the task.
#[derive(Default)]
enum Phase {
    Snapshot(Box<Snapshot>),
    Stream(Box<Stream>),
    /// The snapshot is complete, and streaming is disabled.
    Finished,
    /// Before the start, and after an error.
    #[default]
    Disconnected,
}

fn partition(settings: &Settings) -> OffsetMap {
    OffsetMap::from_iter([(SERVER.to_owned(), settings.selection.prefix.as_str().into())])
}

impl CaptureTask {
    /// Connects, prepares the publication and the slot, and returns the phase to continue in. `is_start` is false for
    /// a reconnect.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn connect<'a>(
        &'a mut self,
        settings: &'a Arc<Settings>,
        is_start: bool,
    ) -> BoxFuture<'a, Result<Phase>> {
        Box::pin(async move {
            let mut session = Session::open(settings, self.context.clone()).await?;
            if self.context.is_preview() {
                // A preview creates neither a slot nor a publication.
                return Ok(Phase::Snapshot(Box::new(
                    Snapshot::begin(session, None, partition(settings), None).await?,
                )));
            }
            if settings.snapshot == SnapshotMode::InitialOnly && self.resume.is_some() {
                return Ok(Phase::Finished);
            }

            // The slot is claimed for as long as the session lasts, so that no other connector shares it. The argument
            // of `publish` says that the stream continues without a snapshot. `remember_columns` notes the current
            // columns, so that the first change after an ALTER TABLE reveals a new one. `declare` has the worker
            // prepare the tables' topics.
            slot_claim::claim(&session, self.resume.is_some()).await?;
            session
                .publish(self.resume.is_some() && !(is_start && settings.snapshot == SnapshotMode::Always))
                .await?;
            let tables = session.tables().await?;
            session.remember_columns(&tables).await?;
            session.declare(&tables).await?;
            // The catalog is observed before the snapshot, so that a change during the snapshot is noticed.
            repairs::observe(&mut session).await?;

            let slot = stream::Slot::open(settings, &mut session, self.resume.as_ref()).await?;
            self.identity = slot.identity.clone();

            // `stored` is the position that will be confirmed to the slot. It is forgotten if this slot does not
            // continue it.
            if !slot.resumes {
                self.stored = 0;
            }

            // This first check records which entries of the include list have a table, so that a later check notices
            // one that is gone.
            let names = Vec::from_iter(tables.iter().map(|(_, schema, name)| format!("{schema}.{name}")));
            if session.chooses_tables() {
                settings.selection.check_entries(&names);
            }

            // With `snapshot.mode=always`, every start begins anew, so a slot that does not continue the offset is no
            // loss to report.
            let has_streamed = self.resume.as_ref().and_then(position_of).is_some();
            if has_streamed && !slot.resumes && settings.snapshot != SnapshotMode::Always {
                settings.selection.report_gap(format_args!(
                    "the slot {} does not continue the stored offset",
                    settings.slot
                ));
            }

            let needs_snapshot = match settings.snapshot {
                SnapshotMode::Never => false,
                SnapshotMode::Always if is_start => true,
                _ => !slot.resumes,
            };
            if !needs_snapshot {
                // Without a snapshot, a table that changed lists have added lacks its earlier rows, which is reported.
                if let Some(change) = &self.list_change
                    && settings.snapshot != SnapshotMode::Never
                {
                    for (_, schema, name) in &tables {
                        change.report(&settings.selection, schema, name);
                    }
                }
                return self.stream(session, slot, partition(settings)).await;
            }

            // `expect_snapshot` tells the table watch to drop the divergences that sending all rows will end.
            self.resume = None;
            settings.selection.watch.lock().expect_snapshot();
            Ok(Phase::Snapshot(Box::new(
                Snapshot::begin(session, Some(slot), partition(settings), None).await?,
            )))
        })
    }

    async fn stream(&mut self, session: Session, slot: stream::Slot, partition: OffsetMap) -> Result<Phase> {
        let mut stream = Stream::start(session, slot, partition).await?;
        stream.stored(self.stored);
        Ok(Phase::Stream(Box::new(stream)))
    }

    /// Takes one step in the current phase, and returns its records. `false` tells `connect` that this is a reconnect.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn next<'a>(&'a mut self, settings: &'a Arc<Settings>) -> BoxFuture<'a, Result<Vec<SourceRecord>>> {
        Box::pin(async move {
            match &mut self.phase {
                Phase::Disconnected => self.phase = self.connect(settings, false).await?,
                Phase::Finished => tokio::time::sleep(std::time::Duration::from_secs(1)).await,

                // Changed include or exclude lists are stored once streaming begins, in a poll of their own.
                Phase::Stream(_) if let Some(change) = self.list_change.take() => change.store(&self.context),
                Phase::Stream(stream) => {
                    let records = stream.next().await?;

                    // An idle offset moves past WAL without records, so that the server can release it.
                    if records.is_empty()
                        && let Some(mut offset) = stream.idle_offset()
                    {
                        self.identity.add_to(&mut offset);
                        self.context.advance(Arc::new(partition(settings)), offset.clone());
                        self.resume = Some(offset);
                    }

                    // The table watch, which tracks the topics that differ from their tables, stores its state only
                    // between transactions.
                    if stream.is_between_transactions() {
                        settings.selection.watch.lock().save(&self.context);
                    }
                    return Ok(records);
                }
                Phase::Snapshot(snapshot) => {
                    // This check notices a table's topic that is deleted during the snapshot.
                    settings.selection.check_topics(&self.context);
                    if let Some(records) = snapshot.next().await? {
                        self.context.progress(Some(snapshot.progress()));
                        return Ok(records);
                    }

                    self.context.progress(None);
                    let Phase::Snapshot(snapshot) = std::mem::take(&mut self.phase) else {
                        unreachable!("matched above")
                    };

                    // Only a preview has no slot.
                    self.phase = match snapshot.finish().await? {
                        (session, Some(slot), _) if settings.snapshot == SnapshotMode::InitialOnly => {
                            slot.drop(&session).await?;
                            Phase::Finished
                        }
                        (session, Some(slot), partition) => self.stream(session, slot, partition).await?,
                        (_, None, _) => Phase::Finished,
                    };
                }
            }
            Ok(Vec::new())
        })
    }
}

#[async_trait]
impl SourceTask for CaptureTask {
    async fn start(&mut self, context: SourceTaskContext, config: &Config) -> Result<()> {
        let settings = Arc::new(Settings::of(config)?);
        self.resume = context.offset(&partition(&settings)).filter(|offset| !is_unfinished(offset));
        self.stored = self.resume.as_ref().and_then(position_of).unwrap_or(0);
        self.list_change = ListChange::find(config, "schema", &settings.selection.prefix, &context)?;
        settings.selection.watch.lock().load(&context);
        self.context = context;
        self.phase = self.connect(&settings, true).await?;
        self.settings = Some(settings);
        Ok(())
    }

    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let settings = self.settings.clone().ok_or_else(|| Error::fatal("the task was not started"))?;
        let mut records = self.next(&settings).await.inspect_err(|_| self.phase = Phase::Disconnected)?;
        if matches!(self.phase, Phase::Snapshot(_)) {
            self.context.report_loading();
        }
        // The WAL's identity goes only into a poll's last offset, because the worker stores only that one.
        if let Some(offset) = records.iter_mut().rev().find_map(|record| record.source_offset.as_mut()) {
            self.identity.add_to(offset);
            self.resume = Some(offset.clone());
        }
        Ok(records)
    }

    async fn commit(&mut self, offsets: &[(Arc<OffsetMap>, OffsetMap)]) -> Result<()> {
        self.stored = offsets.iter().rev().find_map(|(_, offset)| position_of(offset)).unwrap_or(self.stored);
        if let Phase::Stream(stream) = &mut self.phase {
            stream.stored(self.stored);
        }
        Ok(())
    }

    async fn stop(&mut self) {
        // A failed task keeps its slot for the restart.
        let is_healthy = matches!(std::mem::take(&mut self.phase), Phase::Stream(_) | Phase::Snapshot(_));
        let Some(settings) = self
            .settings
            .take()
            .filter(|settings| settings.drop_slot && is_healthy && !self.context.is_preview())
        else {
            return;
        };
        let context = self.context.clone();
        let dropped =
            async { stream::drop_slot(&Session::open(&settings, context).await?, &settings.slot).await };
        if let Err(error) = dropped.await {
            tracing::warn!(%error, "the replication slot remains and retains WAL");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::testing::properties;

    #[test]
    fn a_topic_is_abandoned_if_its_prefix_or_table_is_no_longer_in_the_settings() {
        let used = [
            "old.public.orders",
            "shop.public.orders",
            "shop.public.line_items",
            "shop.transaction",
            "__debezium-heartbeat.shop",
        ];
        for (list, expected) in [
            ("", "old.public.orders"),
            ("public.orders", "old.public.orders shop.public.line_items"),
            ("public.line items", "old.public.orders shop.public.orders"),
        ] {
            let settings = properties(&[
                ("topic.prefix", "shop"),
                ("table.include.list", list),
                ("database.hostname", "h"),
                ("database.user", "u"),
                ("database.dbname", "d"),
            ]);
            let parsed = Config::parse(&[config::KEYS], &settings).unwrap();
            let mut topics = used.map(str::to_owned).into();
            include_exclude::keep_abandoned_topics(&parsed, "schema", &mut topics);
            assert_eq!(Vec::from_iter(topics).join(" "), expected, "{list}");
        }
    }
}
