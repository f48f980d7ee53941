//! Streams committed transactions as records, and confirms stored offsets to the replication slot.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connect::{ConnectRecord, Error, OffsetMap, Result, SourceRecord};
use tokio::time::Instant;

use super::catalog_and_publication::Session;
use super::config::Settings;
use super::pgoutput::{self, Change};
use super::published_tables::PublishedTables;
use super::repairs::Repairs;
use super::replication_connection::{Event, Reader, ReplicationConnection};
use super::reselect::Reselect;
use super::snapshot::Snapshot;
use super::source_info::{self, Origin};
use super::table::{Cell, Table};
use super::wal_identity::{WalIdentity, parse_lsn};
use crate::common::boxed_future::BoxFuture;
use crate::common::cdc::envelope;
use crate::common::cdc::heartbeat::Heartbeat;
use crate::common::cdc::signal::{COMMIT_WAIT, Request};
use crate::common::cdc::signal_topic::SignalReader;
use crate::common::cdc::table_shape::Divergence;
use crate::common::cdc::transaction_metadata::TransactionMetadata;
use crate::common::postgres::failed as postgres_failed;

/// An existing replication slot, with a connection that is ready to stream from it.
pub(super) struct Slot {
    log: ReplicationConnection,
    settings: Arc<Settings>,
    /// Where reading begins.
    pub(super) position: u64,
    /// The slot's `confirmed_flush_lsn`.
    confirmed: u64,
    pub(super) identity: WalIdentity,
    /// Whether `position` continues an earlier offset without a gap.
    pub(super) resumes: bool,
    /// The name of the snapshot that was exported when the slot was created. The snapshot is valid until streaming
    /// starts.
    pub(super) snapshot: Option<String>,
}

/// The field that marks the offsets of a connector that never confirms a position before storing it. A slot that is
/// ahead of such an offset was recreated or consumed elsewhere. Other offsets may trail their slot after an idle
/// period.
const LEADS_SLOT: &str = "leads_slot";

/// Returns the source offset that resumes at this LSN.
pub(super) fn offset(position: u64, transaction: Option<i64>, micros: i64) -> OffsetMap {
    let mut offset = OffsetMap::new();
    for name in ["lsn", "lsn_proc", "lsn_commit"] {
        offset.insert(name.to_owned(), position.into());
    }
    if let Some(transaction) = transaction {
        offset.insert("txId".to_owned(), transaction.into());
    }
    offset.insert(LEADS_SLOT.to_owned(), true.into());
    offset.insert("ts_usec".to_owned(), micros.into());
    offset
}

impl Slot {
    /// Opens the configured slot, and creates it if it is missing. `resume` is the connector's last offset.
    pub(super) async fn open(
        settings: &Arc<Settings>,
        session: &mut Session,
        resume: Option<&OffsetMap>,
    ) -> Result<Self> {
        let mut log = ReplicationConnection::open(settings).await?;
        let identity = WalIdentity::read(&mut log).await?;

        // A mismatch says why the offset is not a position in this server's log. `tolerates_gap` lets the task go on
        // although changes were lost.
        let mismatch = match resume {
            Some(offset) => identity.mismatch(offset, &mut log).await?,
            None => None,
        };
        if let Some(reason) = mismatch.as_ref().filter(|_| !settings.tolerates_gap) {
            return Err(Error::fatal(format!(
                "{reason}. Delete the connector's offsets or set snapshot.mode=when_needed to take a new snapshot"
            )).needing_reset());
        }

        let resume = resume.filter(|_| mismatch.is_none());
        let position = resume.and_then(super::source::position_of);

        let sql = "SELECT plugin::text, COALESCE(pg_wal_lsn_diff(confirmed_flush_lsn, '0/0'), 0)::int8, database::text FROM pg_replication_slots WHERE slot_name = $1";
        let what = format!("open the replication slot {}", settings.slot);
        let known = session.client.query_opt(sql, &[&settings.slot]).await;
        let known = known.map_err(|error| postgres_failed(&what, &error))?;
        let confirmed = match &known {
            Some(slot) => {
                let (plugin, database): (Option<String>, Option<String>) = (slot.get(0), slot.get(2));
                if plugin.as_deref() != Some("pgoutput") || database.as_deref() != Some(&*session.database) {
                    return Err(Error::config(format!(
                        "the replication slot {} uses the plugin {} in the database {}: choose another slot.name",
                        settings.slot,
                        plugin.as_deref().unwrap_or("physical replication"),
                        database.as_deref().unwrap_or("-"),
                    )));
                }
                u64::try_from(slot.get::<_, i64>(1)).unwrap_or(0)
            }
            None if position.is_some() && !settings.tolerates_gap => {
                return Err(Error::fatal(format!(
                    "the replication slot {} is gone, and with it the changes since the connector's last offset. Delete the offsets \
                     of the connector to begin with a snapshot again",
                    settings.slot
                )).needing_reset());
            }
            None => 0,
        };

        // `LEADS_SLOT` marks an offset that was stored before it was confirmed. A slot beyond such an offset was
        // recreated, or consumed elsewhere.
        let is_ahead =
            resume.is_some_and(|offset| offset.contains_key(LEADS_SLOT)) && position < Some(confirmed);
        if is_ahead && !settings.tolerates_gap {
            return Err(Error::fatal(format!(
                "the replication slot {} starts after the stored offset, so the changes in between are gone. If another \
                 connector uses it, set slot.name. Delete the \
                 connector's offsets or set snapshot.mode=when_needed to take a new snapshot",
                settings.slot
            )));
        }
        if position.is_some_and(|position| position < confirmed) {
            tracing::warn!(
                "the offset is before the replication slot {}, which cannot go back",
                settings.slot
            );
        }

        let resumes = position.is_some() && known.is_some() && !is_ahead;
        let position = position.unwrap_or(0).max(confirmed);
        let mut slot =
            Self { log, identity, settings: settings.clone(), position, confirmed, resumes, snapshot: None };
        if known.is_none() {
            slot.create().await?;
        }
        Ok(slot)
    }

    async fn create(&mut self) -> Result<()> {
        let sql = format!("CREATE_REPLICATION_SLOT {} LOGICAL pgoutput EXPORT_SNAPSHOT", self.settings.slot);
        let rows = self.log.command(&sql).await?;
        let cell = |index: usize| rows.first()?.get(index)?.clone();
        let position = cell(1).as_deref().and_then(parse_lsn);
        self.position = position.ok_or_else(|| {
            Error::fatal(format!("{sql}: the server returned no consistent point for the slot"))
        })?;
        self.snapshot = cell(2);
        self.confirmed = self.position;
        Ok(())
    }

    /// Drops the replication slot.
    pub(super) async fn drop(self, session: &Session) -> Result<()> {
        let Self { log, settings, .. } = self;
        drop(log);
        drop_slot(session, &settings.slot).await
    }
}

/// Boxed to compile faster: see [`BoxFuture`].
pub(super) fn drop_slot<'a>(session: &'a Session, slot: &'a str) -> BoxFuture<'a, Result<()>> {
    Box::pin(async move {
        // The slot stays active for a moment after its connection closes.
        let mut tries = 0;
        loop {
            match session.client.execute("SELECT pg_drop_replication_slot($1)", &[&slot]).await {
                Ok(_) => return Ok(()),
                Err(error) if tries >= 20 => {
                    return Err(postgres_failed(&format!("drop the replication slot {slot}"), &error));
                }
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
            tries += 1;
        }
    })
}

pub(super) struct Stream {
    log: Reader,
    session: Session,
    settings: Arc<Settings>,
    partition: Arc<OffsetMap>,
    tables: HashMap<u32, Option<Table>>,
    origin: Origin,
    /// The last record, held back until it is known whether it ends its transaction.
    held: Option<SourceRecord>,
    in_transaction: bool,
    /// The last position that was returned as an offset.
    returned_lsn: u64,
    /// The position up to which the log is processed.
    processed_lsn: u64,
    /// The earliest time for the next offset without a record.
    idle_due: Instant,
    publication_checked: Instant,
    published: PublishedTables,
    reselect: Reselect,
    repairs: Repairs,
    /// When the server last sent a change or a keepalive.
    heard_at: Instant,
    heartbeat: Heartbeat,
    signals: Option<SignalReader>,
    transactions: TransactionMetadata,
    /// The signals of the last transaction, and the snapshot for the first of them.
    requests: VecDeque<Arc<Request>>,
    snapshot: Option<Box<Snapshot>>,
}

impl Stream {
    /// Starts streaming at the slot's position. `partition` is the source partition of the records.
    pub(super) async fn start(session: Session, slot: Slot, partition: OffsetMap) -> Result<Self> {
        let settings = slot.settings.clone();

        // `begin_streaming` tells the table watch, which tracks the topics that differ from their tables, that any
        // snapshot has ended. A topic that had records before that snapshot is marked for a repair, because it may
        // still hold rows that its table has lost.
        settings.selection.begin_streaming(&session.context);
        let log = slot.log.start(&settings, slot.position, slot.confirmed).await?;
        let origin = Origin {
            server: settings.selection.prefix.as_str().into(),
            database: session.database.clone(),
            snapshot: "false",
            last_commit: (slot.position > 0).then_some(slot.position),
            ..Origin::default()
        };
        Ok(Self {
            log,
            published: PublishedTables::load(&session),
            reselect: Reselect::default(),
            repairs: Repairs::new(),
            signals: SignalReader::open(settings.signal_topic.as_ref(), &session.context).await?,
            session,
            heartbeat: settings.heartbeat.clone(),
            transactions: settings.transactions.clone(),
            requests: VecDeque::new(),
            snapshot: None,
            settings,
            partition: Arc::new(partition),
            tables: HashMap::new(),
            origin,
            held: None,
            in_transaction: false,
            returned_lsn: 0,
            processed_lsn: slot.position,
            idle_due: Instant::now(),
            publication_checked: Instant::now(),
            heard_at: Instant::now(),
        })
    }

    /// Confirms that offsets up to this LSN are stored, so the server may discard that WAL.
    pub(super) fn stored(&mut self, position: u64) {
        // An offset from before a failover may lie beyond this server's log.
        if position <= self.processed_lsn {
            self.log.applied(position);
        }
    }

    /// Returns the next changes, or none after the poll interval.
    pub(super) async fn next(&mut self) -> Result<Vec<SourceRecord>> {
        // A repair sends all rows of a table again, to a topic that no longer matches it. `follow_worker` schedules a
        // check after a user's request, and after a topic was deleted.
        self.repairs.follow_worker(&self.session);
        if self.is_between_transactions() && self.repairs.has_work(self.processed_lsn) {
            let was_running = self.repairs.is_running();
            let records =
                Box::pin(self.repairs.next(&mut self.session, &self.partition, self.processed_lsn)).await?;
            if was_running {
                // The log is not read during a repair, so that time does not count as the server's silence. An offset
                // without a record is due at once: the position is stored with the end of the repair, so that no
                // earlier change is repeated after it.
                self.heard_at = Instant::now();
                self.idle_due = Instant::now();
            }
            if was_running || self.repairs.is_running() {
                return Ok(records);
            }
        }

        // A signal requests a snapshot, for which the stream is paused.
        if let Some(signals) = self.signals.as_mut().filter(|_| self.requests.is_empty()) {
            self.requests.extend(signals.next().await?);
        }
        if self.is_paused() {
            self.heard_at = Instant::now();
            return Box::pin(self.requested_rows()).await;
        }

        if !self.in_transaction && self.publication_checked.elapsed() >= self.settings.status_interval {
            self.publication_checked = Instant::now();

            // Either the settings or the publication choose the tables. If `check` has stored a new list of published
            // tables, the poll must end here, between two transactions.
            if self.session.chooses_tables() {
                Box::pin(self.session.follow_publication()).await?;
            } else if Box::pin(self.published.check(&self.session)).await? {
                return Ok(Vec::new());
            }
        }

        let (mut records, deadline) = (Vec::new(), Instant::now() + self.settings.poll_interval);
        self.add_heartbeat(&mut records).await?;

        // `poll_records` may lower the configured size, because a small poll is serialized while it is still in the
        // CPU's cache.
        let limit = self.session.context.poll_records(self.settings.batch);
        while records.len() < limit && !self.is_paused() {
            if let Some(event) = self.log.buffered() {
                let is_commit = matches!(event, Event::Commit { .. });
                self.apply_event(event, &mut records).await?;
                // A repair and the saving of the table watch's state both need a poll that ends between two
                // transactions. Under a steady load, that would otherwise rarely happen.
                if is_commit
                    && (self.repairs.has_work(self.processed_lsn)
                        || self.settings.selection.watch.lock().has_unsaved())
                {
                    break;
                }
                continue;
            }
            // Wait for the first change, then add only those that have already arrived.
            let deadline =
                if records.is_empty() { deadline } else { Instant::now() + Duration::from_millis(1) };
            let Ok(filled) = tokio::time::timeout_at(deadline, self.log.fill()).await else { break };
            filled?;
            self.heard_at = Instant::now();
        }

        if records.is_empty() {
            let cause = "PostgreSQL does not respond on the replication connection";
            self.session.context.report_silence(self.heard_at.elapsed(), cause);
        }
        Ok(records)
    }

    /// Whether all changes so far have been returned, and no signal waits for its snapshot.
    pub(super) fn is_between_transactions(&self) -> bool {
        !self.in_transaction && self.requests.is_empty()
    }

    /// Whether requested snapshots precede the next transaction.
    fn is_paused(&self) -> bool {
        !self.in_transaction && !self.requests.is_empty()
    }

    /// Returns the next rows of the snapshot for the first request.
    async fn requested_rows(&mut self) -> Result<Vec<SourceRecord>> {
        let request = self.requests[0].clone();
        let snapshot = match &mut self.snapshot {
            Some(snapshot) => snapshot,
            None => {
                tokio::time::sleep(COMMIT_WAIT).await;
                let session = Session::open(&self.settings, self.session.context.clone()).await?;
                let begun = Snapshot::begin(
                    session,
                    None,
                    (*self.partition).clone(),
                    Some((request.clone(), self.processed_lsn)),
                );
                self.snapshot.insert(Box::new(begun.await?))
            }
        };

        let rows = snapshot
            .next()
            .await
            .or_else(|error| request.tolerate(error, &self.settings.selection.warnings).map(|()| None))?;
        self.session.context.progress(rows.is_some().then(|| snapshot.progress()));
        if rows.is_none() {
            self.requests.pop_front();
            self.snapshot = None;
            self.idle_due = Instant::now();
        }
        Ok(rows.unwrap_or_default())
    }

    /// Appends a heartbeat if one is due and the offset may advance.
    async fn add_heartbeat(&mut self, records: &mut Vec<SourceRecord>) -> Result<()> {
        if self.in_transaction || self.is_paused() || !self.heartbeat.is_due() {
            return Ok(());
        }
        if let Some(query) = self.heartbeat.query() {
            let ran = self.session.client.batch_execute(query).await;
            ran.map_err(|error| postgres_failed("run heartbeat.action.query", &error))?;
        }
        let record = self.heartbeat.beat()?;
        records.push(self.outside_transaction(record));
        Ok(())
    }

    /// Gives a record between transactions the offset of everything processed so far.
    fn outside_transaction(&mut self, record: ConnectRecord) -> SourceRecord {
        self.returned_lsn = self.processed_lsn;
        let source_offset = Some(offset(self.processed_lsn, None, self.origin.micros));
        SourceRecord { record, source_partition: self.partition.clone(), source_offset }
    }

    /// Holds a record back, and releases the one that was held before.
    fn hold(&mut self, record: ConnectRecord, records: &mut Vec<SourceRecord>) {
        let record = SourceRecord { record, source_partition: self.partition.clone(), source_offset: None };
        records.extend(self.held.replace(record));
    }

    /// Applies an event of the replication stream, and appends the records that are ready.
    async fn apply_event(&mut self, event: Event, records: &mut Vec<SourceRecord>) -> Result<()> {
        match event {
            Event::Begin { transaction, micros } => {
                self.in_transaction = true;
                self.origin.transaction = Some(transaction.into());
                self.origin.micros = micros;
            }
            // A change outside a transaction is a logical decoding message. Its LSN is the end of its WAL record.
            Event::Change { lsn, data } if !self.in_transaction => {
                self.origin.lsn = lsn;
                self.origin.transaction = None;
                self.origin.micros = envelope::now_micros();
                self.processed_lsn = self.processed_lsn.max(lsn);
                for record in self.change(pgoutput::read(&data)?).await? {
                    records.push(self.outside_transaction(record));
                }
            }
            Event::Change { lsn, data } => {
                self.origin.lsn = lsn;

                // `hold` keeps the newest record back, so that the last one of the transaction can get the offset.
                for record in self.change(pgoutput::read(&data)?).await? {
                    self.hold(record, records);
                }
            }
            Event::Commit { end } => {
                if let Some(record) = self.transactions.end(self.origin.micros)? {
                    self.hold(record, records);
                }
                self.in_transaction = false;
                self.origin.last_commit = Some(end);

                // A transaction with signals gets no offset yet, so that a restart during their snapshots reads the
                // signals again.
                if let Some(mut last) = self.held.take() {
                    if !self.is_paused() {
                        last.source_offset = Some(offset(end, self.origin.transaction, self.origin.micros));
                        self.returned_lsn = end;
                    }
                    records.push(last);
                }
                self.processed_lsn = self.processed_lsn.max(end);
                self.add_heartbeat(records).await?;
            }

            // A keepalive has the end of the WAL, which counts as processed only outside a transaction.
            Event::Idle { end } if !self.in_transaction => self.processed_lsn = self.processed_lsn.max(end),
            Event::Idle { .. } => {}
        }
        Ok(())
    }

    /// Returns an offset past WAL that produced no records, if one is due. Once the offset is stored, the server can
    /// release that WAL.
    pub(super) fn idle_offset(&mut self) -> Option<OffsetMap> {
        if self.in_transaction
            || self.is_paused()
            || self.processed_lsn <= self.returned_lsn
            || Instant::now() < self.idle_due
        {
            return None;
        }
        self.returned_lsn = self.processed_lsn;
        self.idle_due = Instant::now() + self.settings.status_interval;
        Some(offset(self.processed_lsn, None, self.origin.micros))
    }

    /// Returns the records for one message of the output plugin.
    async fn change(&mut self, change: Change<'_>) -> Result<Vec<ConnectRecord>> {
        let (relation, operation, old, new) = match change {
            Change::Relation(relation) => {
                let taken = self.settings.selection.takes_table(&relation.schema, &relation.name);
                let table = if taken { Some(self.session.follow(&relation).await?) } else { None };
                self.tables.insert(relation.id, table);
                return Ok(Vec::new());
            }

            // The operation `t` is a truncation. If its events are skipped, the next arm schedules a repair, or
            // reports that copies of the table keep its rows.
            Change::Truncate { relations } if !self.settings.selection.skips("t") => {
                let tables = relations.iter().filter_map(|relation| self.tables.get(relation)?.as_ref());
                return tables
                    .map(|table| {
                        envelope::record(
                            &table.layout,
                            "t",
                            None,
                            None,
                            source_info::source(&table.layout, &self.origin)?,
                        )
                    })
                    .collect();
            }
            Change::Truncate { relations } => {
                for table in relations.iter().filter_map(|relation| self.tables.get(relation)?.as_ref()) {
                    self.settings.selection.check_truncation(&table.layout.namespace, &table.layout.name)?;
                }
                self.repairs.check_soon();
                return Ok(Vec::new());
            }
            Change::Message { prefix, content } => {
                return Ok(Vec::from_iter(self.settings.messages.record(&prefix, content, &self.origin)?));
            }
            Change::Other => return Ok(Vec::new()),
            Change::Insert { relation, new } => (relation, "c", None, Some(new)),
            Change::Update { relation, old, new } => (relation, "u", old, Some(new)),
            Change::Delete { relation, old } => (relation, "d", Some(old), None),
        };
        self.row_change(relation, operation, old, new).await
    }

    /// Returns the records for an insert, an update or a delete in the table with the OID `relation`. `operation` is
    /// `c`, `u` or `d`, and `old` and `new` are the rows that the server has sent.
    async fn row_change<'a>(
        &mut self,
        relation: u32,
        operation: &'static str,
        old: Option<Vec<Cell<'a>>>,
        new: Option<Vec<Cell<'a>>>,
    ) -> Result<Vec<ConnectRecord>> {
        // The inner `None` marks a table that is not captured.
        let Some(Some(table)) = self.tables.get_mut(&relation) else { return Ok(Vec::new()) };

        // `leaves_out_changes` holds for a table that has lost its primary key while its topic is compacted by that
        // key, and so cannot take records without one. The call also marks the table for a repair.
        if self.settings.selection.skips(operation)
            || self.settings.selection.leaves_out_changes(&table.layout)
        {
            return Ok(Vec::new());
        }

        // At the first change after a Relation message, the worker prepares the topic, and the table watch learns the
        // columns.
        if !std::mem::replace(&mut table.is_used, true) {
            table.layout.declare(&self.settings.selection, &self.session.context);
            Box::pin(self.repairs.note_columns(table, &self.session)).await?;
        }

        // The catalog is newer than the log, so a column in which this change has a null becomes optional.
        table.allow_nulls(
            old.as_deref().unwrap_or_default(),
            new.as_deref().unwrap_or_default(),
            &self.settings,
        )?;

        let placeholder = &self.settings.forms.unavailable;
        // Take unchanged TOAST values from the old row, if it was sent.
        let mut new: Option<Vec<_>> = new.map(|new| match &old {
            Some(old) => new
                .into_iter()
                .zip(old)
                .map(
                    |(new, old)| if new == Cell::Unchanged && *old != Cell::Null { old.clone() } else { new },
                )
                .collect(),
            None => new,
        });

        // With `ottla.table.topics`, values that are still missing are read from the table.
        if self.settings.selection.has_table_topics
            && let Some(new) = new.as_mut().filter(|new| new.contains(&Cell::Unchanged))
        {
            Box::pin(self.reselect.complete(&self.session, table, self.origin.transaction, new)).await?;
        }

        // With `skip.messages.without.change`, an update is left out if it has changed no captured column. Only a
        // replica identity that covers all those columns gives an old row that can show that.
        if let (Some(old), Some(new), true) = (&old, &new, self.settings.selection.skips_unchanged)
            && table.identity_is_full
            && table.layout.all_columns(|index| old.get(index) == new.get(index))
        {
            return Ok(Vec::new());
        }

        let row = |cells: &Option<Vec<Cell<'_>>>| {
            cells.as_ref().map(|cells| table.row(cells, placeholder)).transpose()
        };
        let (mut before, after) = match (row(&old), row(&new)) {
            (Ok(before), Ok(after)) => (before, after),
            (Err(error), _) | (_, Err(error)) => {
                self.session.context.reject(table.as_text(&new.or(old).unwrap_or_default()), error)?;
                return Ok(Vec::new());
            }
        };

        let signal = after.as_ref().filter(|_| table.layout.has_signals && operation == "c");
        self.requests.extend(signal.and_then(Request::of).map(Arc::new));

        // A deferrable key lets two rows have the same key within a transaction, and a consumer that upserts by key
        // then loses one of them.
        if table.has_deferrable_key
            && before.as_ref().zip(after.as_ref()).is_some_and(|(old, new)| old.key != new.key)
        {
            let divergence = Divergence::of_recurring(
                "has had an update of its deferrable key, which may have hidden a row",
            );
            let name = (table.layout.namespace.clone(), table.layout.name.clone());
            self.settings.selection.watch.lock().diverge(&name, divergence);
        }

        // The old row's key is unknown unless the replica identity covers it.
        if let Some(before) = before.as_mut().filter(|_| !table.identity_has_key) {
            before.key = None;
        }

        let (source, mut records) =
            (source_info::source(&table.layout, &self.origin)?, Vec::with_capacity(1));
        envelope::change(
            &table.layout,
            (before, after),
            operation,
            source,
            self.settings.selection.tombstones,
            &mut records,
        )?;

        // With transaction metadata, `add` numbers these records, and puts a BEGIN record before a transaction's first
        // change.
        let Origin { transaction, lsn, micros, .. } = self.origin;
        self.transactions
            .add(&table.layout, &mut records, 0, micros, || format!("{}:{lsn}", transaction.unwrap_or(0)))?;
        Ok(records)
    }
}
