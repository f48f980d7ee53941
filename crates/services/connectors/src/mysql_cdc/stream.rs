//! Turns binlog events into records.

mod statements;
mod tables;

use std::collections::{HashMap, VecDeque};
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use connect::{ConnectRecord, Error, Result, SchemaAndValue, SourceRecord, SourceTaskContext};
use tokio::time::{Instant, timeout_at};

use super::catalog;
use super::code_page::CodePage;
use super::config::Settings;
use super::connection::{Connection, SILENCE_MAX};
use super::cursor::Cursor;
use super::position::Position;
use super::row_values::read_row;
use super::schema_history::History;
use super::snapshot::Snapshot;
use super::table::Origin;
use super::table_map::Charsets;
use crate::common::cdc::envelope;
use crate::common::cdc::heartbeat::Heartbeat;
use crate::common::cdc::signal::Request;
use crate::common::random::uuid;
use tables::Mapped;

/// A batch ends after this many bytes from the server.
pub(super) const BATCH_BYTES: usize = 16 << 20;
/// How often the offset is stored while no captured table changes.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
const HEADER_BYTES: usize = 19;

/// Event types.
mod event {
    pub(super) const QUERY: u8 = 2;
    pub(super) const ROTATE: u8 = 4;
    pub(super) const FORMAT_DESCRIPTION: u8 = 15;
    pub(super) const XID: u8 = 16;
    pub(super) const TABLE_MAP: u8 = 19;
    pub(super) const WRITE_ROWS_V1: u8 = 23;
    pub(super) const DELETE_ROWS_V1: u8 = 25;
    pub(super) const WRITE_ROWS: u8 = 30;
    pub(super) const DELETE_ROWS: u8 = 32;
    pub(super) const GTID: u8 = 33;
    pub(super) const ANONYMOUS_GTID: u8 = 34;
    pub(super) const XA_PREPARE: u8 = 38;
    pub(super) const TRANSACTION_PAYLOAD: u8 = 40;
    pub(super) const TAGGED_GTID: u8 = 42;
    pub(super) const MARIADB_GTID: u8 = 162;
    /// Stop, statement variables, heartbeats, comments, GTID lists, group replication, checkpoints and encryption.
    pub(super) const WITHOUT_DATA: [u8; 15] = [3, 5, 13, 14, 27, 28, 29, 35, 36, 37, 41, 160, 161, 163, 164];
    pub(super) const FLAG_IGNORABLE: u64 = 0x80;
}

struct Header {
    seconds: i64,
    kind: u8,
    server_id: u32,
    size: u32,
    /// The offset of the next event, or 0 if this one is not in a file.
    end: u32,
    flags: u64,
}

impl Header {
    fn read(bytes: &[u8]) -> Option<Self> {
        let mut input = Cursor(bytes);
        let (seconds, kind) = (input.little(4)? as i64, input.byte()?);
        let [server_id, size, end] =
            [input.little(4)?, input.little(4)?, input.little(4)?].map(|number| number as u32);
        Some(Self { seconds, kind, server_id, size, end, flags: input.little(2)? })
    }
}

/// The open transaction. Its records are held back, within limits, because the binlog can have a rollback.
#[derive(Default)]
struct Open {
    /// Its records so far, and the size of its row events.
    count: usize,
    bytes: usize,
    /// Each with the `count` at that time.
    savepoints: Vec<(String, usize)>,
}

pub(super) struct Stream {
    connection: Connection,
    settings: Arc<Settings>,
    context: SourceTaskContext,
    charsets: Charsets,
    /// By the names of their character sets.
    code_pages: HashMap<String, Arc<CodePage>>,
    has_checksums: bool,
    /// Whether the first format description has arrived.
    has_begun: bool,
    /// The decompressed events of a transaction, while they are being read.
    payload: Option<Box<dyn Read + Send>>,
    /// By the bytes of their table map. `None` if the table is not captured.
    definitions: HashMap<Box<[u8]>, Option<Arc<Mapped>>>,
    /// The tables of the current transaction, by id.
    tables: Vec<(u64, Option<Arc<Mapped>>)>,
    /// The tables as of the last event, unless the binlog describes them.
    history: Option<History>,
    origin: Origin,
    /// The end of the last event that was read from the file.
    end: u32,
    in_transaction: bool,
    open: Open,
    /// The end of the last complete transaction.
    committed: Position,
    /// The last position that the worker has been given, and when the next one without a record is due.
    reported: Option<(Position, Instant)>,
    records: Vec<ConnectRecord>,
    /// The number of `records` up to the last commit in them, if there is one.
    committed_records: Option<usize>,
    /// How long polls have waited without receiving anything.
    silence: Duration,
    /// Returned by the next poll, after the transactions that preceded it.
    failure: Option<Error>,
    heartbeat: Heartbeat,
    /// The signals of the last transaction, and the snapshot for the first of them.
    requests: VecDeque<Arc<Request>>,
    snapshot: Option<Box<Snapshot>>,
    /// Whether that transaction has ended. Its commit is deferred until the snapshots are complete.
    is_paused: bool,
}

fn malformed() -> Error {
    Error::fatal("the event is malformed")
}

impl Stream {
    pub(super) async fn start(
        mut connection: Connection,
        position: Position,
        settings: Arc<Settings>,
        context: SourceTaskContext,
    ) -> Result<Self> {
        let charsets = catalog::charsets(&mut connection).await?;
        // With this value, the events before the first format description have no checksum.
        let options = "SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @mariadb_slave_capability = 4, \
                       @master_heartbeat_period = 10000000000, @source_heartbeat_period = 10000000000";
        connection.query(options).await?;
        connection.dump(settings.server_id, &position.file, position.offset).await?;
        Ok(Self {
            connection,
            heartbeat: settings.heartbeat.clone(),
            requests: VecDeque::new(),
            snapshot: None,
            is_paused: false,
            settings,
            context,
            charsets,
            code_pages: HashMap::new(),
            has_checksums: false,
            has_begun: false,
            payload: None,
            definitions: HashMap::new(),
            tables: Vec::new(),
            history: position.history.clone(),
            origin: Origin {
                snapshot: "false",
                file: position.file.clone(),
                offset: position.offset,
                ..Origin::default()
            },
            end: position.offset,
            in_transaction: false,
            open: Open::default(),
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
        if self.is_paused {
            return Box::pin(self.requested_rows()).await;
        }
        if let Err(error) = self.read_batch().await {
            let error = error.within(format!("the binlog at {}:{}", self.origin.file, self.origin.offset));
            if self.committed_records.is_none() {
                return Err(error);
            }
            self.failure = Some(error);
        }
        Box::pin(self.beat()).await?;
        // A batch that has a commit ends with it, so that the worker can commit its offset.
        let commit = self.committed_records.take();
        let is_large =
            self.records.len().max(self.open.count) > self.settings.batch || self.open.bytes >= BATCH_BYTES;
        let rest = self.records.split_off(commit.unwrap_or(if is_large {
            self.records.len().saturating_sub(1)
        } else {
            0
        }));
        let partition = &self.settings.partition;
        let records = std::mem::replace(&mut self.records, rest).into_iter();
        let mut records: Vec<_> = records
            .map(|record| SourceRecord { record, source_partition: partition.clone(), source_offset: None })
            .collect();
        let is_due = self
            .reported
            .as_ref()
            .is_none_or(|(position, due)| *position != self.committed && Instant::now() >= *due);
        match records.last_mut() {
            Some(last) if commit.is_some() => last.source_offset = Some(self.committed.to_offset()),
            None if is_due && self.records.is_empty() => {
                self.context.advance(partition.clone(), self.committed.to_offset())
            }
            _ => return Ok(records),
        }
        self.reported = Some((self.committed.clone(), Instant::now() + IDLE_INTERVAL));
        Ok(records)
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
        let Some(request) = self.requests.front().cloned() else {
            (self.is_paused, self.reported) = (false, None);
            self.commit();
            return Ok(Vec::new());
        };
        let snapshot = match &mut self.snapshot {
            Some(snapshot) => snapshot,
            None => {
                let position =
                    Position { file: self.origin.file.clone(), offset: self.end, ..self.committed.clone() };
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
        rows.or_else(|error| request.tolerate(error).map(|()| Vec::new()))
    }

    /// Puts a heartbeat after the last complete transaction, if one is due.
    async fn beat(&mut self) -> Result<()> {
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

    async fn read_batch(&mut self) -> Result<()> {
        let (started, mut bytes) = (Instant::now(), 0);
        // One record of an open transaction is held back to carry its offset.
        while self.records.len() <= self.settings.batch && bytes < BATCH_BYTES && !self.is_paused {
            if let Some(event) = self.next_event()? {
                bytes += event.len();
                self.apply(&event).await?;
                continue;
            }
            // Once there are records, only what has already arrived is added.
            let wait =
                if self.committed_records.is_some() { Duration::ZERO } else { self.settings.poll_interval };
            let Ok(filled) = timeout_at(started + wait, self.connection.fill()).await else {
                self.silence += started.elapsed();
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

    /// Returns the next event that has arrived, without its checksum.
    fn next_event(&mut self) -> Result<Option<Bytes>> {
        if let Some(payload) = &mut self.payload {
            let failed = |error| Error::fatal(format!("cannot decompress the transaction: {error}"));
            let mut event = Vec::new();
            if payload.take(HEADER_BYTES as u64).read_to_end(&mut event).map_err(failed)? > 0 {
                let size = Header::read(&event).ok_or_else(malformed)?.size as usize;
                payload
                    .take(size.saturating_sub(HEADER_BYTES) as u64)
                    .read_to_end(&mut event)
                    .map_err(failed)?;
                return if event.len() == size { Ok(Some(event.into())) } else { Err(malformed()) };
            }
            self.payload = None;
        }
        let Some(packet) = self.connection.buffered()? else { return Ok(None) };
        if packet.first() != Some(&0) {
            return Err(Error::retriable("the server has ended the stream"));
        }
        let mut event = packet.slice(1..);
        let header = Header::read(&event).ok_or_else(malformed)?;
        if header.kind == event::FORMAT_DESCRIPTION {
            (self.has_checksums, self.has_begun) = (event[event.len() - 5] == 1, true);
            return Ok(Some(event));
        }
        if header.end != 0 && header.seconds != 0 {
            (self.origin.offset, self.end) = (header.end.wrapping_sub(header.size), header.end);
        }
        if self.has_checksums {
            let (checksum, mut actual) = (event.split_off(event.len() - 4), flate2::Crc::new());
            actual.update(&event);
            if *checksum != actual.sum().to_le_bytes() {
                return Err(Error::fatal("the event's checksum is wrong"));
            }
        }
        Ok(Some(event))
    }

    async fn apply(&mut self, bytes: &Bytes) -> Result<()> {
        let header = Header::read(bytes).ok_or_else(malformed)?;
        let mut body = Cursor(&bytes[HEADER_BYTES..]);
        (self.origin.server_id, self.origin.micros, self.origin.row) =
            (header.server_id, header.seconds * 1_000_000, 0);
        match header.kind {
            event::TABLE_MAP => self.map_table(body.0).await?,
            event::WRITE_ROWS_V1..=event::DELETE_ROWS_V1 => {
                self.rows(header.kind - event::WRITE_ROWS_V1, false, body)?
            }
            event::WRITE_ROWS..=event::DELETE_ROWS => {
                self.rows(header.kind - event::WRITE_ROWS, true, body)?
            }
            event::XID | event::XA_PREPARE => self.commit(),
            event::QUERY => self.query(body).await?,
            event::GTID => {
                let read = |mut body: Cursor<'_>| {
                    Some(format!("{}:{}", uuid(&body.take(17)?[1..]), body.little(8)?))
                };
                self.origin.gtid = Some(read(body).ok_or_else(malformed)?);
            }
            event::ANONYMOUS_GTID | event::TAGGED_GTID => self.origin.gtid = None,
            event::MARIADB_GTID => {
                let (sequence, domain, flags) =
                    (|| Some((body.little(8)?, body.little(4)?, body.byte()?)))().ok_or_else(malformed)?;
                self.origin.gtid = Some(format!("{domain}-{}-{sequence}", header.server_id));
                // Unless it is marked as standalone, it replaces BEGIN.
                self.in_transaction = flags & 1 == 0;
            }
            event::ROTATE if self.has_begun => {
                let offset = body.little(8).ok_or_else(malformed)? as u32;
                (self.origin.file, self.origin.offset, self.end) =
                    (String::from_utf8_lossy(body.0).into(), offset, offset);
                self.commit();
            }
            event::TRANSACTION_PAYLOAD => {
                const COMPRESSION: u64 = 2;
                let mut is_compressed = true;
                while let Some(field) = body.packed().filter(|field| *field != 0) {
                    let value = body.packed_bytes().ok_or_else(malformed)?;
                    is_compressed &= field != COMPRESSION || value == [0];
                }
                let events = std::io::Cursor::new(bytes.slice_ref(body.0));
                self.payload = Some(if is_compressed {
                    Box::new(zstd::Decoder::with_buffer(events).map_err(|_| malformed())?)
                } else {
                    Box::new(events)
                });
            }
            event::ROTATE | event::FORMAT_DESCRIPTION => {}
            kind if event::WITHOUT_DATA.contains(&kind) || header.flags & event::FLAG_IGNORABLE != 0 => {}
            kind => {
                let what = match kind {
                    9..=12 | 17 | 18 => "LOAD DATA without binlog_format=ROW",
                    26 => "an incident: the server has lost changes",
                    39 => "a partial JSON update (binlog_row_value_options)",
                    165..=171 => "a compressed event (log_bin_compress)",
                    _ => "an unknown event",
                };
                self.reject(what.to_owned(), format!("cannot capture {what} (event type {kind})"))?;
            }
        }
        Ok(())
    }

    /// Fails, unless errors are tolerated.
    fn reject(&self, what: String, message: String) -> Result<()> {
        let letter = format!("{}:{}: {what}", self.origin.file, self.origin.offset);
        self.context.reject(
            ConnectRecord::new(&*self.settings.selection.prefix, SchemaAndValue::schemaless(letter)),
            Error::data(message),
        )
    }

    fn commit(&mut self) {
        if !self.requests.is_empty() {
            self.is_paused = true;
            return;
        }
        (self.committed.file, self.committed.offset) = (self.origin.file.clone(), self.end);
        self.committed.history.clone_from(&self.history);
        self.committed_records = Some(self.records.len()).filter(|count| *count > 0);
        (self.in_transaction, self.open) = (false, Open::default());
        self.tables.clear();
    }

    /// `change` is 0 for inserts, 1 for updates and 2 for deletes.
    fn rows(&mut self, change: u8, has_extra: bool, mut body: Cursor<'_>) -> Result<()> {
        let (operation, has_before, has_after) =
            [("c", false, true), ("u", true, true), ("d", true, false)][usize::from(change)];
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
        let mapped = match self.tables.iter().find(|(known, _)| *known == id) {
            Some((_, Some(mapped))) if !self.settings.selection.skips(operation) => mapped.clone(),
            None if !body.0.is_empty() => {
                return Err(Error::fatal("rows without a table map: the offset is inside a transaction"));
            }
            _ => return Ok(()),
        };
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
        self.open.count += self.records.len() - known;
        Ok(())
    }
}
