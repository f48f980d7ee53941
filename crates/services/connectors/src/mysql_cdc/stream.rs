//! Turns binlog events into records.

mod statements;
mod tables;

use std::collections::{HashMap, VecDeque};

use std::sync::Arc;
use std::time::Duration;

use connect::{ConnectRecord, Error, Result, SchemaAndValue, SourceRecord, SourceTaskContext};
use tokio::time::{Instant, timeout_at};

use super::binlog::{Binlog, Event, event, malformed};
use super::catalog;
use super::code_page::CodePage;
use super::config::Settings;
use super::connection::{Connection, SILENCE_MAX};
use super::cursor::Cursor;
use super::gtid::Gtid;
use super::gtid_filter::GtidFilter;
use super::position::Position;
use super::repairs::Repairs;
use super::row_values::read_row;
use super::schema_history::History;
use super::schema_recovery::PendingDdl;
use super::snapshot::Snapshot;
use super::stored_history::StoredHistory;
use super::table::Origin;
use super::table_map::Charsets;
use super::xa::{XaStep, XaTransactions};
use crate::common::cdc::envelope;
use crate::common::cdc::heartbeat::Heartbeat;
use crate::common::cdc::signal::Request;
use crate::common::cdc::signal_topic::SignalReader;
use crate::common::cdc::transaction_metadata::TransactionMetadata;
use tables::Mapped;

/// A batch ends after this many bytes from the server.
pub(super) const BATCH_BYTES: usize = 16 << 20;
/// How often the offset is stored while no captured table changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// A table's id in the binlog, and its description if it is captured.
type MappedId = (u64, Option<Arc<Mapped>>);

/// The open transaction. Its records are held back, within limits, because the binlog can have a rollback.
#[derive(Default)]
struct OpenTransaction {
    /// The number of the transaction's records so far.
    count: usize,
    /// The size of the transaction's row events so far.
    bytes: usize,
    /// The name of each savepoint, with `count` and the transaction metadata at that time.
    savepoints: Vec<(String, usize, TransactionMetadata)>,
    gtid: Option<Gtid>,
}

pub(super) struct Stream {
    binlog: Binlog,
    settings: Arc<Settings>,
    context: SourceTaskContext,
    charsets: Charsets,
    /// The code pages that have been read, by the names of their character sets.
    code_pages: HashMap<String, Arc<CodePage>>,
    xa: XaTransactions,
    gtid_filter: GtidFilter,
    /// The remaining events of an XA transaction that has committed.
    replay: VecDeque<Event>,
    transactions: TransactionMetadata,
    pending_ddl: PendingDdl,
    stored_history: StoredHistory,
    /// A cache of described tables, by the bytes of their table map.
    definitions: HashMap<Box<[u8]>, MappedId>,
    /// The tables of the current transaction, by id.
    tables: Vec<MappedId>,
    /// The tables as of the last event, unless the binlog describes them.
    history: Option<History>,
    origin: Origin,

    in_transaction: bool,
    open: OpenTransaction,
    /// The end of the last complete transaction.
    committed: Position,
    /// The last position that the worker has been given, and when the next one without a record is due.
    reported: Option<(Position, Instant)>,
    records: Vec<ConnectRecord>,
    /// The number of `records` up to the last commit in them, if there is one.
    committed_records: Option<usize>,
    /// How long polls have waited without receiving anything.
    silence: Duration,
    /// An error that the next poll returns, after the transactions that preceded the error have been returned.
    failure: Option<Error>,
    heartbeat: Heartbeat,
    signals: Option<SignalReader>,
    /// A request from the signal topic, which waits for the open transaction to end.
    waiting: Option<Arc<Request>>,
    /// The signals of the last transaction, and the snapshot for the first of them.
    requests: VecDeque<Arc<Request>>,
    snapshot: Option<Box<Snapshot>>,
    /// Whether the transaction with the signals has ended. Its commit is deferred until the snapshots are complete.
    is_paused: bool,
    repairs: Repairs,
    /// Whether tables may have come or gone since the task last listed them.
    pub(super) may_have_other_tables: bool,
}

impl Stream {
    /// Starts reading the binlog at `position`.
    pub(super) async fn start(
        mut connection: Connection,
        position: Position,
        settings: Arc<Settings>,
        context: SourceTaskContext,
    ) -> Result<Self> {
        // `begin_streaming` tells the table watch, which tracks the topics that differ from their tables, that any
        // snapshot has ended. A topic that had records before that snapshot is marked for a repair, because it may
        // still hold rows that its table has lost.
        settings.selection.begin_streaming(&context);
        let charsets = catalog::charsets(&mut connection).await?;
        Ok(Self {
            binlog: Binlog::follow(connection, settings.server_id, &position.at, settings.includes_query)
                .await?,
            transactions: settings.transactions.clone(),
            stored_history: StoredHistory::new(context.clone(), settings.partition.clone()),
            heartbeat: settings.heartbeat.clone(),
            gtid_filter: settings.gtid_filter.clone(),
            signals: SignalReader::open(settings.signal_topic.as_ref(), &context).await?,
            waiting: None,
            requests: VecDeque::new(),
            snapshot: None,
            is_paused: false,
            repairs: Repairs::default(),
            settings,
            context,
            charsets,
            code_pages: HashMap::new(),
            xa: XaTransactions::default(),
            replay: VecDeque::new(),
            pending_ddl: PendingDdl::default(),
            definitions: HashMap::new(),
            may_have_other_tables: true,
            tables: Vec::new(),
            history: position.history.clone(),
            origin: Origin {
                snapshot: "false",
                file: position.at.file.clone(),
                offset: position.at.offset,
                ..Origin::default()
            },

            in_transaction: false,
            open: OpenTransaction::default(),
            committed: position,
            reported: None,
            records: Vec::new(),
            committed_records: None,
            silence: Duration::ZERO,
            failure: None,
        })
    }

    /// All changes before this position have been returned.
    pub(super) fn committed(&self) -> &Position {
        &self.committed
    }

    /// Returns the next changes, or none after the poll interval.
    pub(super) async fn next(&mut self) -> Result<Vec<SourceRecord>> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }

        // A repair sends all rows of a table again, to a topic that no longer matches it. These two calls note what
        // may make a check or a repair due.
        self.repairs.note_position(&self.binlog.end, &self.settings);
        self.repairs.follow_worker(&self.settings, &self.context);
        if self.is_between_transactions() && self.repairs.has_work(&self.binlog.end) {
            let was_running = self.repairs.is_running();
            let records = Box::pin(self.repairs.next(&self.committed, &self.settings, &self.context)).await?;
            if was_running && !self.repairs.is_running() {
                // The position is stored with the end of the repair, so that no earlier change is repeated after it.
                self.context
                    .advance(self.settings.partition.clone(), self.stored_history.offset(&self.committed));
            }
            if was_running || self.repairs.is_running() {
                return Ok(records);
            }
        }

        // A signal requests a snapshot, for which the stream is paused.
        self.read_signal().await?;
        if self.is_paused {
            return Box::pin(self.requested_rows()).await;
        }

        // If complete transactions precede an error, they are returned first, and the error in the next poll.
        if let Err(error) = self.read_batch().await {
            let error = error.within(format!("the binlog at {}:{}", self.origin.file, self.origin.offset));
            if self.committed_records.is_none() {
                return Err(error);
            }
            self.failure = Some(error);
        }
        Box::pin(self.add_heartbeat()).await?;
        Ok(self.take_batch())
    }

    /// Takes the records that can be returned now, and gives the worker the offset of the last commit.
    fn take_batch(&mut self) -> Vec<SourceRecord> {
        // A batch that has a commit ends with it, so that the worker can commit its offset. The records of an open
        // transaction are held back unless the transaction is large, and even then one stays to carry its offset.
        let commit = self.committed_records.take();
        let is_large =
            self.records.len().max(self.open.count) > self.settings.batch || self.open.bytes >= BATCH_BYTES;
        let count = match commit {
            Some(count) => count,
            None if is_large => self.records.len().saturating_sub(1),
            None => 0,
        };
        let rest = self.records.split_off(count);
        let partition = &self.settings.partition;
        let records = std::mem::replace(&mut self.records, rest).into_iter();
        let mut records: Vec<_> = records
            .map(|record| SourceRecord { record, source_partition: partition.clone(), source_offset: None })
            .collect();

        // Without records, a new position is stored at most once in `IDLE_INTERVAL`.
        let is_due = self
            .reported
            .as_ref()
            .is_none_or(|(position, due)| *position != self.committed && Instant::now() >= *due);
        match records.last_mut() {
            Some(last) if commit.is_some() => {
                last.source_offset = Some(self.stored_history.offset(&self.committed))
            }
            None if is_due && self.records.is_empty() => {
                self.context.advance(partition.clone(), self.stored_history.offset(&self.committed))
            }
            _ => return records,
        }
        self.reported = Some((self.committed.clone(), Instant::now() + IDLE_INTERVAL));
        records
    }

    /// Whether all changes so far have been returned, and no signal waits for its snapshot.
    pub(super) fn is_between_transactions(&self) -> bool {
        !self.in_transaction && !self.is_paused && self.records.is_empty()
    }

    fn is_repair_due(&self) -> bool {
        !self.in_transaction
            && (self.repairs.has_work(&self.binlog.end) || self.settings.selection.watch.lock().has_unsaved())
    }

    /// Pauses between two transactions if the signal topic has a request.
    async fn read_signal(&mut self) -> Result<()> {
        if let Some(signals) = &mut self.signals
            && self.waiting.is_none()
            && !self.is_paused
        {
            self.waiting = signals.next().await?;
        }
        if self.is_signal_due() && self.records.is_empty() {
            self.requests.extend(self.waiting.take());
            self.is_paused = true;
        }
        Ok(())
    }

    fn is_signal_due(&self) -> bool {
        self.waiting.is_some() && !self.in_transaction
    }

    /// Returns the rest of the signals' transaction, and then the rows of their snapshots.
    async fn requested_rows(&mut self) -> Result<Vec<SourceRecord>> {
        if !self.records.is_empty() {
            let source = |record| SourceRecord {
                record,
                source_partition: self.settings.partition.clone(),
                source_offset: None,
            };
            return Ok(std::mem::take(&mut self.records).into_iter().map(source).collect());
        }

        // When no request is left, streaming resumes with the commit that the pause has deferred.
        let Some(request) = self.requests.front().cloned() else {
            self.is_paused = false;
            self.reported = None;
            if self.in_transaction {
                self.commit()?;
            }
            return Ok(Vec::new());
        };

        let snapshot = match &mut self.snapshot {
            Some(snapshot) => snapshot,
            None => {
                let position = Position { at: self.binlog.end.clone(), ..self.committed.clone() };
                let begun = Snapshot::requested(
                    request.clone(),
                    position,
                    self.settings.clone(),
                    self.context.clone(),
                );
                self.snapshot.insert(Box::new(begun.await?))
            }
        };

        let rows = snapshot.next().await;
        if rows.is_err() || snapshot.finished_at().is_some() {
            self.requests.pop_front();
            self.snapshot = None;
            self.context.progress(None);
        }

        // `tolerate` turns the error into a warning if the request has conditions, which would fail again after each
        // restart.
        rows.or_else(|error| request.tolerate(error, &self.settings.selection.warnings).map(|()| Vec::new()))
    }

    /// Puts a heartbeat after the last complete transaction, if one is due.
    async fn add_heartbeat(&mut self) -> Result<()> {
        let index = self.committed_records.or((self.records.is_empty() && !self.in_transaction).then_some(0));
        let Some(index) = index.filter(|_| self.heartbeat.is_due()) else { return Ok(()) };
        if let Some(query) = self.heartbeat.query() {
            let ran = Connection::open(&self.settings).await?.query(query).await;
            ran.map_err(|error| error.within("heartbeat.action.query"))?;
        }
        self.records.insert(index, self.heartbeat.beat()?);
        self.committed_records = Some(index + 1);
        Ok(())
    }

    /// Applies events until the batch is full, a signal or a repair is due, or no more arrive in time.
    async fn read_batch(&mut self) -> Result<()> {
        let (started, mut bytes) = (Instant::now(), 0);
        // One record of an open transaction is held back to carry its offset.
        while self.records.len() <= self.settings.batch && bytes < BATCH_BYTES && !self.is_paused {
            if let Some(event) = self.next_event()? {
                bytes += event.data.len();
                self.apply(&event).await?;
                if self.is_signal_due() || self.is_repair_due() {
                    break;
                }
                continue;
            }

            // Once there are records, only what has already arrived is added.
            let wait =
                if self.committed_records.is_some() { Duration::ZERO } else { self.settings.poll_interval };
            let Ok(filled) = timeout_at(started + wait, self.binlog.fill()).await else {
                self.silence += started.elapsed();
                self.context.report_silence(self.silence, "MySQL sends no heartbeats");
                return if self.silence > SILENCE_MAX {
                    Err(Error::retriable("the server sends no heartbeats"))
                } else {
                    Ok(())
                };
            };
            filled?;
            self.silence = Duration::ZERO;
        }
        Ok(())
    }

    /// Returns the next event that has arrived.
    fn next_event(&mut self) -> Result<Option<Event>> {
        self.replay.pop_front().map_or_else(|| self.binlog.buffered(), |event| Ok(Some(event)))
    }

    /// Queues the events of an XA transaction, followed by a plain commit in place of `commit`.
    fn replay(&mut self, events: Vec<Event>, commit: &Event) {
        let mut end = commit.clone();
        end.kind = event::XID;
        self.replay.extend(events.into_iter().chain([end]));
        self.in_transaction = true;
    }

    async fn apply(&mut self, header: &Event) -> Result<()> {
        if let Some(last) = self.binlog.last_event {
            self.origin.file = self.binlog.end.file.clone();
            self.origin.offset = last.start;
        }
        self.origin.server_id = header.server_id;
        self.origin.micros = header.seconds * 1_000_000;
        self.origin.row = 0;

        if self.committed.skips(&self.binlog.end) {
            return Ok(());
        }
        match self.xa.offer(header) {
            XaStep::Other => return self.dispatch(header).await,
            XaStep::Held => {}
            XaStep::Committed(events) => self.replay(events, header),
            XaStep::Prepared(id, events) => {
                self.xa.keep(id, events);
                self.commit()?;
            }
        }
        Ok(())
    }

    /// Handles an event by its type. `reject` and `reject_rows` fail the task, unless errors are tolerated.
    async fn dispatch(&mut self, header: &Event) -> Result<()> {
        let body = header.body();
        match header.kind {
            event::TABLE_MAP => self.map_table(body.0).await?,

            // The kinds for inserts, updates and deletes are consecutive. Only the newer ones have extra data in their
            // header.
            event::WRITE_ROWS_V1..=event::DELETE_ROWS_V1 => {
                self.rows(header.kind - event::WRITE_ROWS_V1, false, body)?
            }
            event::WRITE_ROWS..=event::DELETE_ROWS => {
                self.rows(header.kind - event::WRITE_ROWS, true, body)?
            }
            event::XID => self.commit()?,
            event::ROWS_QUERY | event::ANNOTATE_ROWS if self.settings.includes_query => {
                // MySQL's event begins with a length byte, which is skipped because it may have overflowed.
                let text =
                    body.0.get(usize::from(header.kind == event::ROWS_QUERY)..).ok_or_else(malformed)?;
                self.origin.query = Some(String::from_utf8_lossy(text).into_owned());
            }

            // The start or rollback of MariaDB's two-phase ALTER changes no table.
            event::QUERY | event::COMPRESSED_QUERY if self.binlog.in_uncommitted_alter => self.commit()?,
            event::QUERY | event::COMPRESSED_QUERY | event::EXECUTE_LOAD_QUERY => self.query(header).await?,

            // A transaction without a GTID cannot be named in a set of GTIDs, so the position's set would be
            // incomplete and is dropped.
            event::ANONYMOUS_GTID => (self.origin.gtid, self.committed.gtids) = (None, None),
            _ if header.begins_group() => {
                self.origin.gtid =
                    Some(self.open.gtid.insert(Gtid::of(header).ok_or_else(malformed)?).to_string());
                // MariaDB's GTID event takes the place of BEGIN, unless it is marked as standalone.
                self.in_transaction = header.group_flags().is_some_and(|flags| flags & 1 == 0);
            }
            // These events begin a new binlog file. No transaction spans two files, so one that is still open was
            // never committed. Otherwise the offset moves to the new file here, at its first event that has a
            // fingerprint.
            event::PREVIOUS_GTIDS | event::MARIADB_GTID_LIST if self.in_transaction => {
                self.roll_back(None)?
            }
            event::PREVIOUS_GTIDS | event::MARIADB_GTID_LIST => self.commit()?,
            event::PARTIAL_UPDATE_ROWS => {
                self.reject_rows(body, "a partial JSON update (binlog_row_value_options)")?
            }
            kind if event::COMPRESSED_ROWS.contains(&kind) => {
                self.reject_rows(body, "a compressed change (log_bin_compress)")?
            }
            kind if event::WITHOUT_DATA.contains(&kind) || header.flags & event::FLAG_IGNORABLE != 0 => {}
            kind => {
                let what = if kind == event::INCIDENT {
                    "an incident: the server has lost changes"
                } else {
                    "an unknown event"
                };
                self.reject(what.to_owned(), format!("cannot capture {what} (event type {kind})"))?;
            }
        }
        Ok(())
    }

    /// Rejects a rows event that cannot be decoded, unless its table is not captured.
    fn reject_rows(&self, mut body: Cursor<'_>, what: &str) -> Result<()> {
        let id = body.little(6).ok_or_else(malformed)?;
        let (_, mapped) = self.tables.iter().find(|(known, _)| *known == id).ok_or_else(malformed)?;
        let Some(layout) = mapped.as_ref().map(|mapped| &mapped.table.layout) else { return Ok(()) };
        let what = format!("{what} of {}.{}", layout.namespace, layout.name);
        self.reject(what.clone(), format!("cannot capture {what}"))
    }

    /// Rejects something that cannot be captured. The task fails, unless errors are tolerated.
    fn reject(&self, what: String, message: String) -> Result<()> {
        let letter = format!("{}:{}: {what}", self.origin.file, self.origin.offset);
        self.context.reject(
            ConnectRecord::new(&*self.settings.selection.prefix, SchemaAndValue::schemaless(letter)),
            Error::data(message),
        )
    }

    /// Ends the open transaction, and moves the committed position past it. If the transaction has signals, pauses for
    /// their snapshots first.
    fn commit(&mut self) -> Result<()> {
        self.records.extend(self.transactions.end(self.origin.micros)?);
        if !self.requests.is_empty() {
            self.is_paused = true;
            return Ok(());
        }

        self.committed.at = self.binlog.end.clone();
        self.committed.last_event = self.binlog.last_event;
        self.committed.skipped.retain(|range| range.end > self.binlog.end);
        if let (Some(gtids), Some(gtid)) = (&mut self.committed.gtids, &self.open.gtid) {
            gtids.insert(gtid);
        }
        self.committed.history.clone_from(&self.history);
        self.committed_records = Some(self.records.len()).filter(|count| *count > 0);

        self.in_transaction = false;
        self.open = OpenTransaction::default();
        self.tables.clear();
        self.repairs.note_commit();
        self.origin.query = None;
        Ok(())
    }

    /// Turns a rows event into records. `change` is 0 for inserts, 1 for updates and 2 for deletes. `has_extra` tells
    /// whether the header has extra data, whose length includes its own two bytes.
    fn rows(&mut self, change: u8, has_extra: bool, mut body: Cursor<'_>) -> Result<()> {
        let (operation, has_before, has_after) =
            [("c", false, true), ("u", true, true), ("d", true, false)][usize::from(change)];

        // The header has the table's id, the number of columns, and a bitmap of the columns that are present. An
        // update has two bitmaps.
        let mut read_header = || {
            let (id, _flags) = (body.little(6)?, body.little(2)?);
            let extra = if has_extra { body.little(2)?.checked_sub(2)? } else { 0 };
            let (_extra, count) = (body.take(extra as usize)?, usize::try_from(body.packed()?).ok()?);
            let mut is_full = || {
                body.take(count.div_ceil(8))
                    .map(|bits| (0..count).all(|index| bits[index / 8] >> (index % 8) & 1 == 1))
            };
            Some((id, count, is_full()? & (change != 1 || is_full()?)))
        };

        let (id, count, is_full) = read_header().ok_or_else(malformed)?;

        // Deletes and updates are noted even for tables that are not captured, because they may cascade through
        // foreign keys.
        if !has_after {
            self.repairs.note_delete(id, &self.settings);
        } else if has_before {
            self.repairs.note_update(id, is_full.then_some(body), &self.settings);
        }

        // A table that is not captured has no description, and its rows are skipped.
        let mapped = match self.tables.iter().find(|(known, _)| *known == id) {
            Some((_, Some(mapped))) if !self.settings.selection.skips(operation) => mapped.clone(),
            None if !body.0.is_empty() => {
                return Err(Error::fatal("rows without a table map: the offset is inside a transaction"));
            }
            _ => return Ok(()),
        };

        // `leaves_out_changes` holds for a table that has lost its primary key while its topic is compacted by that
        // key, and so cannot take records without one. The call also marks the table for a repair.
        if self.gtid_filter.skips(self.open.gtid.as_ref())
            || self.settings.selection.leaves_out_changes(&mapped.table.layout)
        {
            return Ok(());
        }
        let (table, layout) = (&mapped.table, &mapped.table.layout);

        if !is_full || count != mapped.encodings.len() {
            let what = format!("a change of {}.{} that lacks columns", layout.namespace, layout.name);
            return self.reject(
                what.clone(),
                format!("cannot capture {what}: its session did not have binlog_row_image=FULL"),
            );
        }

        let known = self.records.len();
        self.open.bytes += body.0.len();
        while !body.0.is_empty() {
            let mut image = |is_present: bool| {
                is_present.then(|| read_row(&mut body, &mapped.encodings).ok_or_else(malformed)).transpose()
            };
            let (old, new) = (image(has_before)?, image(has_after)?);

            // With `skip.messages.without.change`, an update is left out if it has changed no captured column.
            // `origin.row` is the row's index in the event, so it still advances.
            if let (Some(old), Some(new), true) = (&old, &new, self.settings.selection.skips_unchanged)
                && layout.all_columns(|index| old.get(index) == new.get(index))
            {
                self.origin.row += 1;
                continue;
            }

            match (
                old.as_deref().map(|cells| table.row(cells)).transpose(),
                new.as_deref().map(|cells| table.row(cells)).transpose(),
            ) {
                (Ok(before), Ok(after)) => {
                    let signal = after.as_ref().filter(|_| layout.has_signals && operation == "c");
                    self.requests.extend(signal.and_then(Request::of).map(Arc::new));
                    let source = self.origin.source(&self.settings, &layout.namespace, Some(&layout.name))?;
                    envelope::change(
                        layout,
                        (before, after),
                        operation,
                        source,
                        self.settings.selection.tombstones,
                        &mut self.records,
                    )?;
                }
                (Err(error), _) | (_, Err(error)) => {
                    self.context.reject(table.dead_letter(&new.or(old).unwrap_or_default()), error)?
                }
            }
            self.origin.row += 1;
        }

        // With transaction metadata, `add` numbers this event's records, which begin at index `known`, and puts a
        // BEGIN record before a transaction's first change.
        let Origin { gtid, file, offset, micros, .. } = &self.origin;
        let id = || gtid.clone().unwrap_or_else(|| format!("file={file},pos={offset}"));
        self.transactions.add(layout, &mut self.records, known, *micros, id)?;
        self.open.count += self.records.len() - known;
        Ok(())
    }
}
