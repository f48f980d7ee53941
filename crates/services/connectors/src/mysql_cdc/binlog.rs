//! Reads binlog events from a server: framing, checksums and compressed transactions.

use std::fmt;
use std::io::Read;
use std::sync::Arc;

use bytes::Bytes;
use connect::{Error, Result};

use super::config::Settings;
use super::connection::{Connection, text};
use super::cursor::Cursor;

const HEADER_BYTES: usize = 19;

/// Event types.
pub(super) mod event {
    pub(crate) const QUERY: u8 = 2;
    pub(crate) const ROTATE: u8 = 4;
    pub(crate) const FORMAT_DESCRIPTION: u8 = 15;
    pub(crate) const XID: u8 = 16;
    pub(crate) const EXECUTE_LOAD_QUERY: u8 = 18;
    pub(crate) const TABLE_MAP: u8 = 19;
    pub(crate) const WRITE_ROWS_V1: u8 = 23;
    pub(crate) const DELETE_ROWS_V1: u8 = 25;
    pub(crate) const INCIDENT: u8 = 26;
    pub(crate) const ROWS_QUERY: u8 = 29;
    pub(crate) const WRITE_ROWS: u8 = 30;
    pub(crate) const DELETE_ROWS: u8 = 32;
    pub(crate) const GTID: u8 = 33;
    pub(crate) const ANONYMOUS_GTID: u8 = 34;
    pub(crate) const PREVIOUS_GTIDS: u8 = 35;
    pub(crate) const XA_PREPARE: u8 = 38;
    pub(crate) const PARTIAL_UPDATE_ROWS: u8 = 39;
    pub(crate) const TRANSACTION_PAYLOAD: u8 = 40;
    pub(crate) const TAGGED_GTID: u8 = 42;
    pub(crate) const ANNOTATE_ROWS: u8 = 160;
    pub(crate) const MARIADB_GTID: u8 = 162;
    pub(crate) const MARIADB_GTID_LIST: u8 = 163;
    pub(crate) const COMPRESSED_QUERY: u8 = 165;
    pub(crate) const COMPRESSED_ROWS: std::ops::RangeInclusive<u8> = 166..=171;
    /// The event types that carry no row or schema change: stop, rotation, statement variables, the file of LOAD DATA,
    /// heartbeats, comments, group replication, checkpoints and encryption.
    pub(crate) const WITHOUT_DATA: [u8; 18] =
        [3, 4, 5, 9, 11, 13, 14, 15, 17, 27, 28, 29, 36, 37, 41, 160, 161, 164];
    pub(crate) const FLAG_IGNORABLE: u64 = 0x80;
}

pub(super) fn malformed() -> Error {
    Error::fatal("the event is malformed")
}

/// A position in the binlog: a file, and a byte offset in that file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Coordinates {
    pub(super) file: Arc<str>,
    pub(super) offset: u32,
}

impl Coordinates {
    pub(super) fn start_of(file: &str) -> Self {
        Self { file: file.into(), offset: 4 }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let (file, offset) = text.rsplit_once(':')?;
        Some(Self { file: file.into(), offset: offset.parse().ok()? })
    }
}

/// Orders by the length of the file's name first, because a file's number can outgrow its six digits.
impl PartialOrd for Coordinates {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        (self.file.len(), &self.file, self.offset).partial_cmp(&(other.file.len(), &other.file, other.offset))
    }
}

impl fmt::Display for Coordinates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.file, self.offset)
    }
}

/// Returns the end of each binlog file, oldest first.
pub(super) async fn files(connection: &mut Connection) -> Result<Vec<Coordinates>> {
    let rows = connection.query("SHOW BINARY LOGS").await?;
    Ok(rows
        .iter()
        .map(|row| Coordinates {
            file: text(row, 0).into(),
            offset: text(row, 1).parse().unwrap_or(u32::MAX),
        })
        .collect())
}

#[derive(Clone)]
pub(super) struct Event {
    pub(super) seconds: i64,
    pub(super) kind: u8,
    pub(super) server_id: u32,
    size: u32,
    /// The offset of the next event, or 0 if this one is not in a file.
    end: u32,
    pub(super) flags: u64,
    /// The event's body, without the header and the checksum.
    pub(super) data: Bytes,
}

impl Event {
    pub(super) fn read(bytes: &Bytes) -> Option<Self> {
        let mut input = Cursor(bytes);
        let (seconds, kind) = (input.little(4)? as i64, input.byte()?);
        let [server_id, size, end] =
            [input.little(4)?, input.little(4)?, input.little(4)?].map(|number| number as u32);
        Some(Self {
            seconds,
            kind,
            server_id,
            size,
            end,
            flags: input.little(2)?,
            data: bytes.slice(HEADER_BYTES..),
        })
    }

    pub(super) fn body(&self) -> Cursor<'_> {
        Cursor(&self.data)
    }

    pub(super) fn begins_group(&self) -> bool {
        matches!(self.kind, event::GTID | event::ANONYMOUS_GTID | event::TAGGED_GTID | event::MARIADB_GTID)
    }

    /// Whether this event begins the start or the rollback of MariaDB's two-phase ALTER. Only the commit of such an
    /// ALTER changes the table.
    fn begins_uncommitted_alter(&self) -> bool {
        const HAS_COMMIT_ID: u8 = 2;
        const XA: u8 = 64 | 128;
        const START_OR_ROLLBACK: u8 = 2 | 8;
        let Some(flags) = self.group_flags().filter(|flags| flags & XA == 0) else { return false };
        self.data
            .get(if flags & HAS_COMMIT_ID == 0 { 13 } else { 21 })
            .is_some_and(|extra| extra & START_OR_ROLLBACK != 0)
    }

    /// Returns the flags of MariaDB's GTID event.
    pub(super) fn group_flags(&self) -> Option<u8> {
        self.data.get(12).copied().filter(|_| self.kind == event::MARIADB_GTID)
    }
}

/// Identifies an event, and with it a binlog: file names, offsets and GTIDs all repeat after a reset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fingerprint {
    pub(super) start: u32,
    pub(super) crc: u32,
}

pub(super) struct Binlog {
    connection: Connection,
    /// Whether events end in a checksum, or `None` before the first format description.
    has_checksums: Option<bool>,
    /// The decompressed events of a transaction, while they are being read.
    payload: Option<Box<dyn Read + Send>>,
    /// The end of the last event that was read from a file.
    pub(super) end: Coordinates,
    pub(super) last_event: Option<Fingerprint>,
    pub(super) in_uncommitted_alter: bool,
}

impl Binlog {
    /// Follows the binlog as a replica. With a `server_id` of 0, the server stops at the end of its binlog.
    pub(super) async fn follow(
        mut connection: Connection,
        server_id: u32,
        from: &Coordinates,
        wants_statements: bool,
    ) -> Result<Self> {
        // With the checksum set to NONE, the events before the first format description have no checksum.
        let options = "SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', @mariadb_slave_capability = 4, \
            @master_heartbeat_period = 10000000000, @source_heartbeat_period = 10000000000";
        connection.query(options).await?;
        connection.dump(server_id, &from.file, from.offset, wants_statements).await?;
        Ok(Self {
            connection,
            has_checksums: None,
            payload: None,
            end: from.clone(),
            last_event: None,
            in_uncommitted_alter: false,
        })
    }

    /// Opens a separate connection that reads the binlog up to its present end, with [`Self::next_before`].
    pub(super) async fn scan(settings: &Settings, from: &Coordinates) -> Result<Self> {
        Self::follow(Connection::open(settings).await?, 0, from, false).await
    }

    pub(super) fn is_mariadb(&self) -> bool {
        self.connection.is_mariadb
    }

    /// Waits for more bytes from the server. This method is cancellation safe.
    pub(super) async fn fill(&mut self) -> Result<()> {
        self.connection.fill().await
    }

    /// Returns the next event that starts before `limit`, which must not be past the end of the binlog.
    pub(super) async fn next_before(&mut self, limit: &Coordinates) -> Result<Option<Event>> {
        if let Some(event) = self.next_in_payload()? {
            return Ok(Some(event));
        }
        while self.end < *limit {
            match self.buffered()? {
                None => self.connection.fill_or_time_out().await?,
                event => return Ok(event),
            }
        }
        Ok(None)
    }

    /// Returns the next event if it has arrived.
    pub(super) fn buffered(&mut self) -> Result<Option<Event>> {
        loop {
            if let Some(event) = self.next_in_payload()? {
                return Ok(Some(event));
            }
            let Some(packet) = self.connection.buffered()? else { return Ok(None) };
            let event = self.unpack(&packet)?;
            if event.kind != event::TRANSACTION_PAYLOAD {
                return Ok(Some(event));
            }
            self.payload = Some(decompress(&event).ok_or_else(malformed)?);
        }
    }

    /// Parses the event in a packet, verifies its checksum, and advances `end`.
    fn unpack(&mut self, packet: &Bytes) -> Result<Event> {
        // The packet of an event begins with the byte 0.
        if packet.first() != Some(&0) {
            return Err(Error::retriable("the server has ended the stream"));
        }
        let mut bytes = packet.slice(1..);
        let header = Event::read(&bytes).ok_or_else(malformed)?;

        // A format description ends with the checksum algorithm, which is 1 for CRC-32, and four bytes of checksum.
        if header.kind == event::FORMAT_DESCRIPTION {
            self.has_checksums = Some(bytes[bytes.len() - 5] == 1);
            self.end.offset = self.end.offset.max(header.end);
            return Ok(header);
        }

        let checksum = (self.has_checksums == Some(true)).then(|| bytes.split_off(bytes.len() - 4));
        let mut crc = flate2::Crc::new();
        crc.update(&bytes);
        if checksum.is_some_and(|checksum| *checksum != crc.sum().to_le_bytes()) {
            return Err(Error::fatal("the event's checksum is wrong"));
        }

        let event = Event::read(&bytes).ok_or_else(malformed)?;

        // A group is the events of one transaction. Only the commit of MariaDB's two-phase ALTER changes the table.
        if event.begins_group() {
            self.in_uncommitted_alter = event.begins_uncommitted_alter();
        }

        // A rotation before the first format description only repeats the requested position. An event without an end
        // or a time was made up by the server, and is not in the file.
        if event.kind == event::ROTATE && self.has_checksums.is_some() {
            let mut body = event.body();
            let offset = body.little(8).ok_or_else(malformed)? as u32;
            self.end = Coordinates { file: String::from_utf8_lossy(body.0).into(), offset };
            self.last_event = None;
        } else if event.end != 0 && event.seconds != 0 {
            self.end.offset = event.end;
            self.last_event = Some(Fingerprint { start: event.end.wrapping_sub(event.size), crc: crc.sum() });
        }
        Ok(event)
    }

    /// Returns the next event of the compressed transaction that is being read, if there is one.
    fn next_in_payload(&mut self) -> Result<Option<Event>> {
        let Some(payload) = &mut self.payload else { return Ok(None) };
        let failed = |error| Error::fatal(format!("cannot decompress the transaction: {error}"));
        let mut bytes = Vec::new();
        if payload.take(HEADER_BYTES as u64).read_to_end(&mut bytes).map_err(failed)? == 0 {
            self.payload = None;
            return Ok(None);
        }

        let size = bytes.get(9..).and_then(|rest| Cursor(rest).little(4)).ok_or_else(malformed)?;
        payload.take(size.saturating_sub(HEADER_BYTES as u64)).read_to_end(&mut bytes).map_err(failed)?;
        let is_whole = bytes.len() as u64 == size;
        Event::read(&bytes.into()).filter(|_| is_whole).map(Some).ok_or_else(malformed)
    }
}

fn decompress(event: &Event) -> Option<Box<dyn Read + Send>> {
    const COMPRESSION: u64 = 2;
    let (mut body, mut is_compressed) = (event.body(), true);
    while let Some(field) = body.packed().filter(|field| *field != 0) {
        is_compressed &= body.packed_bytes()? == [0] || field != COMPRESSION;
    }
    let events = std::io::Cursor::new(event.data.slice_ref(body.0));
    Some(if is_compressed { Box::new(zstd::Decoder::with_buffer(events).ok()?) } else { Box::new(events) })
}
