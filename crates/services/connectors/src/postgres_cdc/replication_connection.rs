//! The logical replication connection: receives WAL events, and confirms the flushed LSN to the server.
//!
//! ```text
//! startup, login ─► commands (create a slot) ─► START_REPLICATION ─► CopyBoth stream
//! ```
//! While streaming, a separate task sends status updates, so that the server does not time out a slow reader.

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use connect::{Error, Result};
use postgres_protocol::authentication::{md5_hash, sasl};
use postgres_protocol::message::frontend;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

use super::config::Settings;
use crate::common::tls::{self, Socket};

/// 2000-01-01 in microseconds since the epoch.
const POSTGRES_EPOCH: i64 = 946_684_800_000_000;

/// Session options that fix the text formats of values.
const OPTIONS: &str = "-c DateStyle=ISO -c IntervalStyle=iso_8601 -c bytea_output=hex -c extra_float_digits=1 -c TimeZone=UTC -c lc_monetary=C";

const READ_BYTES: usize = 128 << 10;
/// The pause after a short read. The server sends each change separately, and a wake-up for each would cost more than
/// decoding the change.
const COALESCE_TIME: Duration = Duration::from_millis(1);

/// An event of the replication stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The start of a transaction, with its commit time in microseconds since the epoch.
    Begin { transaction: u32, micros: i64 },
    /// One message of the output plugin, with its LSN.
    Change { lsn: u64, data: Bytes },
    /// The end of a transaction. `end` is the LSN after its commit.
    Commit { end: u64 },
    /// A keepalive: there are no further changes before `end`.
    Idle { end: u64 },
}

/// A replication connection that is not streaming yet.
pub(super) struct ReplicationConnection {
    socket: Box<dyn Socket>,
    received: BytesMut,
}

fn broken(error: &std::io::Error) -> Error {
    Error::retriable(format!("the replication connection is broken: {error}"))
}

fn malformed() -> Error {
    Error::retriable("the server sent a message that cannot be read")
}

impl ReplicationConnection {
    /// Connects and logs in.
    pub(super) async fn open(settings: &Settings) -> Result<Self> {
        let (host, port) = settings.address.hosts.first().cloned().unwrap_or_default();
        let port = port.unwrap_or(5432);
        let unreachable_error = |why: &dyn std::fmt::Display| {
            Error::retriable(format!("cannot connect to PostgreSQL at {host}:{port}: {why}"))
        };
        let connecting = timeout(Duration::from_secs(20), TcpStream::connect((host.as_str(), port)));
        let socket = connecting
            .await
            .map_err(|_| unreachable_error(&"the server does not respond"))?
            .map_err(|error| unreachable_error(&error))?;
        let _ = socket.set_nodelay(true);
        let mut log = Self { socket: encrypted(socket, &host, settings).await?, received: BytesMut::new() };

        let mut message = BytesMut::new();
        let parameters = [
            ("user", settings.login.user()),
            ("database", &settings.address.database),
            ("replication", "database"),
            ("client_encoding", "UTF8"),
            ("application_name", "ottla-connect"),
            ("options", OPTIONS),
        ];
        frontend::startup_message(parameters, &mut message)
            .map_err(|error| Error::config(error.to_string()))?;
        log.send(&message).await?;
        log.log_in(settings.login.user(), settings.login.password()).await?;
        Ok(log)
    }

    async fn send(&mut self, message: &[u8]) -> Result<()> {
        self.socket.write_all(message).await.map_err(|error| broken(&error))?;
        self.socket.flush().await.map_err(|error| broken(&error))
    }

    /// Returns the type and body of the next message, if it has arrived.
    fn buffered(&mut self) -> Result<Option<(u8, Bytes)>> {
        let Some(&[kind, a, b, c, d]) = self.received.first_chunk() else { return Ok(None) };
        let length = (u32::from_be_bytes([a, b, c, d]) as usize).checked_sub(4).ok_or_else(malformed)?;
        if self.received.len() - 5 < length {
            return Ok(None);
        }
        self.received.advance(5);
        Ok(Some((kind, self.received.split_to(length).freeze())))
    }

    /// Waits for the next message. This method is cancellation safe.
    async fn receive(&mut self) -> Result<(u8, Bytes)> {
        loop {
            if let Some(message) = self.buffered()? {
                return Ok(message);
            }
            if self.received.capacity() - self.received.len() < READ_BYTES / 8 {
                self.received.reserve(READ_BYTES);
            }
            if self.socket.read_buf(&mut self.received).await.map_err(|error| broken(&error))? == 0 {
                return Err(Error::retriable("the server has closed the replication connection"));
            }
        }
    }

    /// Answers the server's requests for authentication (`R`) until it is ready (`Z`) or sends an error (`E`). Other
    /// messages are ignored.
    async fn log_in(&mut self, user: &str, password: &str) -> Result<()> {
        let mut scram: Option<sasl::ScramSha256> = None;
        loop {
            let (kind, mut body) = self.receive().await?;
            match kind {
                b'E' => return Err(refused("log in", &body)),
                b'Z' => return Ok(()),
                b'R' if body.len() >= 4 => {}
                _ => continue,
            }

            let mut answer = BytesMut::new();
            // The codes are those of the Authentication messages: 0 is OK, 3 a clear-text password, 5 MD5, and 10 to 12
            // are the steps of SASL.
            let written = match body.get_u32() {
                0 => continue,
                12 => {
                    let proven = scram.as_mut().ok_or_else(malformed)?.finish(&body);
                    proven.map_err(|error| {
                        Error::fatal(format!("SCRAM verification of the server failed: {error}"))
                    })?;
                    continue;
                }
                3 => frontend::password_message(password.as_bytes(), &mut answer),
                5 if body.len() >= 4 => {
                    let salt = [body[0], body[1], body[2], body[3]];
                    let hash = md5_hash(user.as_bytes(), password.as_bytes(), salt);
                    frontend::password_message(hash.as_bytes(), &mut answer)
                }
                10 => {
                    let unbound = sasl::ChannelBinding::unsupported();
                    let first = scram.insert(sasl::ScramSha256::new(password.as_bytes(), unbound));
                    frontend::sasl_initial_response(sasl::SCRAM_SHA_256, first.message(), &mut answer)
                }
                11 => {
                    let scram = scram.as_mut().ok_or_else(malformed)?;
                    let updated = scram.update(&body);
                    updated.and_then(|()| frontend::sasl_response(scram.message(), &mut answer))
                }
                other => {
                    return Err(Error::fatal(format!(
                        "the server requests an unsupported authentication method ({other})"
                    )));
                }
            };
            written.map_err(|error| Error::fatal(format!("cannot log in: {error}")))?;
            self.send(&answer).await?;
        }
    }

    /// Runs a command, and returns its rows as text.
    pub(super) async fn command(&mut self, sql: &str) -> Result<Vec<Vec<Option<String>>>> {
        let mut message = BytesMut::new();
        frontend::query(sql, &mut message).map_err(|error| Error::config(error.to_string()))?;
        self.send(&message).await?;
        let (mut rows, mut error) = (Vec::new(), None);
        loop {
            match self.receive().await? {
                (b'D', body) => rows.push(read_row(body).ok_or_else(malformed)?),
                (b'E', body) => error = Some(refused(sql, &body)),
                (b'Z', _) => return error.map_or(Ok(rows), Err),
                _ => {}
            }
        }
    }

    /// Streams from `position`. The slot stays at `confirmed` until [`Reader::applied`] moves it.
    pub(super) async fn start(
        mut self,
        settings: &Settings,
        position: u64,
        confirmed: u64,
    ) -> Result<Reader> {
        // Logical decoding messages can be requested since PostgreSQL 14.
        let version = self.command("SHOW server_version_num").await?.concat().pop().flatten();
        let version: u32 = version.and_then(|text| text.parse().ok()).ok_or_else(malformed)?;
        let messages = if version >= 140_000 { ", messages 'true'" } else { "" };
        let sql = format!(
            "START_REPLICATION SLOT {} LOGICAL {:X}/{:X} (proto_version '1'{messages}, publication_names '\"{}\"')",
            settings.slot,
            position >> 32,
            position & 0xffff_ffff,
            settings.publication.replace('"', "\"\"").replace('\'', "''")
        );

        let mut message = BytesMut::new();
        frontend::query(&sql, &mut message).map_err(|error| Error::config(error.to_string()))?;
        self.send(&message).await?;

        // `W` is CopyBothResponse, which begins the stream, and `E` is an error.
        loop {
            match self.receive().await? {
                (b'W', _) => break,
                (b'E', body) => {
                    return Err(refused(&format!("read the replication slot {}", settings.slot), &body));
                }
                _ => {}
            }
        }

        let (sender, events) = mpsc::channel(16);
        let (applied, confirmed_lsn) = watch::channel(confirmed);

        // Each status update also asks the server for a sign of life, so a long configured interval is shortened.
        let interval = settings.status_interval.min(CONTACT_INTERVAL);
        let task = tokio::spawn(async move {
            if let Err(error) = self.follow(&sender, confirmed_lsn, interval).await {
                let _ = sender.send(Err(error)).await;
            }
        });
        Ok(Reader { events, batch: Default::default(), applied, task })
    }

    /// Reads the stream into batches for `events`, and sends status updates, until the [`Reader`] is dropped.
    async fn follow(
        &mut self,
        events: &mpsc::Sender<Result<Vec<Event>>>,
        mut confirmed_lsn: watch::Receiver<u64>,
        interval: Duration,
    ) -> Result<()> {
        let mut due = Instant::now() + interval;
        let (mut waiting, mut bytes) = (Vec::new(), 0);
        loop {
            // The task either reads, or waits to hand over what it has read. After a short read it pauses, because the
            // server sends each change separately, and a wake-up for each costs more than decoding it.
            let full = !waiting.is_empty();
            tokio::select! {
                permit = events.reserve(), if full => {
                    let Ok(permit) = permit else { return Ok(()) };
                    permit.send(Ok(std::mem::take(&mut waiting)));
                    if std::mem::take(&mut bytes) < READ_BYTES / 16 {
                        tokio::time::sleep(COALESCE_TIME).await;
                    }
                }
                message = self.receive(), if !full => {
                    let mut next = Some(message?);
                    while let Some((kind, body)) = next {
                        bytes += body.len();

                        // `d` is CopyData, `E` an error, and `c` CopyDone.
                        match kind {
                            b'd' => {
                                let (event, wants_status) = read_event(body)?;
                                waiting.extend(event);
                                if wants_status {
                                    due = Instant::now();
                                }
                            }
                            b'E' => return Err(refused("read the replication stream", &body)),
                            b'c' => return Err(Error::retriable("the server has ended the replication stream")),
                            _ => {}
                        }
                        // An error waits until the changes before it are delivered.
                        next = if self.received.starts_with(b"d") { self.buffered()? } else { None };
                    }
                }
                changed = confirmed_lsn.changed() => if changed.is_err() { return Ok(()) },
                () = tokio::time::sleep_until(due) => {}
            }

            if Instant::now() >= due {
                let position = *confirmed_lsn.borrow_and_update();
                self.send(&status(position)).await?;
                due = Instant::now() + interval;
            }
        }
    }
}

/// Negotiates TLS according to `database.sslmode`.
async fn encrypted(mut socket: TcpStream, host: &str, settings: &Settings) -> Result<Box<dyn Socket>> {
    let mode = settings.address.parameters.get("sslmode").map_or("prefer", String::as_str);
    if mode == "disable" {
        return Ok(Box::new(socket));
    }
    let needed = !matches!(mode, "allow" | "prefer");

    let mut message = BytesMut::new();
    frontend::ssl_request(&mut message);
    socket.write_all(&message).await.map_err(|error| broken(&error))?;
    match socket.read_u8().await.map_err(|error| broken(&error))? {
        b'S' => {
            let name = ServerName::try_from(host.to_owned())
                .map_err(|error| Error::config(format!("{host}: {error}")))?;
            let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(tls::postgres(
                mode,
                &settings.address.parameters,
            )?));
            let socket = connector.connect(name, socket).await;
            Ok(Box::new(socket.map_err(|error| Error::retriable(format!("TLS with {host}: {error}")))?))
        }
        _ if needed => {
            Err(Error::fatal(format!("{host} does not support TLS, which database.sslmode requires")))
        }
        _ => Ok(Box::new(socket)),
    }
}

/// Converts an ErrorResponse.
fn refused(what: &str, body: &[u8]) -> Error {
    let field = |wanted: u8| {
        let mut fields = body.split(|byte| *byte == 0).filter(|field| field.first() == Some(&wanted));
        fields.next().map(|field| String::from_utf8_lossy(&field[1..]).into_owned()).unwrap_or_default()
    };
    let (code, text) = (field(b'C'), format!("cannot {what}: {}", field(b'M')));
    match code.get(..2) {
        // 55006: the slot is in use, usually by this connector's previous task instance.
        _ if code == "55006" => Error::retriable(text),
        Some("08" | "53" | "57") => Error::retriable(text),
        _ => Error::fatal(text),
    }
}

fn read_row(mut body: Bytes) -> Option<Vec<Option<String>>> {
    let count = body.try_get_u16().ok()?;
    let cell = |_| {
        let length = body.try_get_i32().ok()?;
        let Ok(length) = usize::try_from(length) else { return Some(None) };
        (length <= body.len()).then(|| Some(String::from_utf8_lossy(&body.split_to(length)).into_owned()))
    };
    (0..count).map(cell).collect()
}

/// Returns the message's event, if any, and whether the server requests a status update.
fn read_event(mut body: Bytes) -> Result<(Option<Event>, bool)> {
    // `k` is a keepalive: the end of the WAL, the server's time, and whether it wants a reply. `w` is WAL data: its
    // LSN, the end of the WAL, the time, and a message of the plugin. The skipped fields of Begin (`B`) and Commit
    // (`C`) are flags and the commit's LSN.
    let mut read = || -> std::result::Result<_, bytes::TryGetError> {
        Ok(match body.try_get_u8()? {
            b'k' => {
                let end = body.try_get_u64()?;
                body.try_get_u64()?;
                (Some(Event::Idle { end }), body.try_get_u8()? == 1)
            }
            b'w' => {
                let lsn = body.try_get_u64()?;
                body.try_get_u64()?;
                body.try_get_u64()?;
                let mut data = &body[..];
                let event = match data.try_get_u8()? {
                    b'B' => {
                        data.try_get_u64()?;
                        let micros = data.try_get_i64()?.saturating_add(POSTGRES_EPOCH);
                        Event::Begin { micros, transaction: data.try_get_u32()? }
                    }
                    b'C' => {
                        data.try_get_u8()?;
                        data.try_get_u64()?;
                        Event::Commit { end: data.try_get_u64()? }
                    }
                    _ => Event::Change { lsn, data: std::mem::take(&mut body) },
                };
                (Some(event), false)
            }
            _ => (None, false),
        })
    };
    read().map_err(|_| malformed())
}

/// Encodes a standby status update: everything before `position` is written, flushed and applied. The update asks for
/// a reply, so that an idle server can be told from one that hangs.
fn status(position: u64) -> Vec<u8> {
    let now =
        std::time::SystemTime::now().duration_since(std::time::SystemTime::UNIX_EPOCH).unwrap_or_default();
    let now = i64::try_from(now.as_micros()).unwrap_or(i64::MAX) - POSTGRES_EPOCH;
    let mut message = vec![b'd'];
    message.extend_from_slice(&38_u32.to_be_bytes());
    message.push(b'r');
    for _ in 0..3 {
        message.extend_from_slice(&position.to_be_bytes());
    }
    message.extend_from_slice(&now.to_be_bytes());
    message.push(1);
    message
}

/// The longest time between two status updates, each of which asks the server for a sign of life.
const CONTACT_INTERVAL: Duration = Duration::from_secs(10);

/// The receiving end of the replication stream.
pub(super) struct Reader {
    events: mpsc::Receiver<Result<Vec<Event>>>,
    batch: std::vec::IntoIter<Event>,
    applied: watch::Sender<u64>,
    task: tokio::task::JoinHandle<()>,
}

impl Reader {
    /// Returns the next event of the current batch.
    pub(super) fn buffered(&mut self) -> Option<Event> {
        self.batch.next()
    }

    /// Waits for the next batch, once the current one is empty. This method is cancellation safe.
    pub(super) async fn fill(&mut self) -> Result<()> {
        let batch =
            self.events.recv().await.ok_or_else(|| Error::retriable("the replication stream has stopped"))?;
        self.batch = batch?.into_iter();
        Ok(())
    }

    /// Confirms an LSN, which lets the server discard the WAL before it.
    pub(super) fn applied(&self, position: u64) {
        self.applied.send_if_modified(|known| {
            let more = position > *known;
            *known = position.max(*known);
            more
        });
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_is_cut_anywhere_is_an_error_and_no_panic() {
        let mut commit = vec![b'w'];
        commit.extend_from_slice(&[0; 24]);
        commit.extend_from_slice(b"C\0");
        commit.extend_from_slice(&[0; 8]);
        commit.extend_from_slice(&7_u64.to_be_bytes());
        commit.extend_from_slice(&[0; 8]);
        assert_eq!(read_event(commit.clone().into()).unwrap().0, Some(Event::Commit { end: 7 }));
        for length in 0..commit.len() - 8 {
            assert!(read_event(commit[..length].to_vec().into()).is_err(), "{length}");
        }
        assert_eq!(status(7).len(), 39);
    }
}
