//! A MySQL connection for text queries and the binlog.
//!
//! The driver of the JDBC connectors has a binlog reader, but enabling that reader would add the legacy formats to the
//! broker's zstd decoder.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use connect::{Error, Result};
use mysql_common::constants::CapabilityFlags as Capability;
use mysql_common::scramble::{scramble_native, scramble_sha256};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::config::Settings;
use super::cursor::Cursor;
use crate::common::tls::{self, Socket};

/// A packet of this length is continued by the next.
const PACKET_MAX: usize = 0xff_ffff;
const READ_BYTES: usize = 128 << 10;
/// A server that sends nothing for this long counts as unreachable.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(120);
const UTF8MB4: u8 = 45;
const COM_QUIT: u8 = 0x01;
const COM_QUERY: u8 = 0x03;
const COM_BINLOG_DUMP: u8 = 0x12;

/// A row of a small result. NULL is `None`.
pub(super) type TextRow = Vec<Option<String>>;

/// Returns a column of a row, or the empty string.
pub(super) fn text(row: &TextRow, index: usize) -> &str {
    row.get(index).and_then(Option::as_deref).unwrap_or_default()
}

/// Splits a row of a result into its columns.
pub(super) fn split_row(row: &[u8]) -> Result<Vec<Option<&[u8]>>> {
    let (mut input, mut cells) = (Cursor(row), Vec::with_capacity(16));
    while let Some(first) = input.0.first() {
        cells.push(if *first == 0xfb {
            input.byte().and(None)
        } else {
            Some(input.packed_bytes().ok_or_else(malformed)?)
        });
    }
    Ok(cells)
}

pub(super) struct Connection {
    socket: Box<dyn Socket>,
    received: BytesMut,
    /// The parts of a payload that spans several packets.
    parts: BytesMut,
    sequence: u8,
    pub(super) is_mariadb: bool,
}

fn malformed() -> Error {
    Error::retriable("MySQL sent a packet that cannot be read")
}

fn broken(error: std::io::Error) -> Error {
    Error::retriable(format!("the connection to MySQL is broken: {error}"))
}

fn server_error(packet: &[u8]) -> Error {
    let code = Cursor(&packet[1..]).little(2).unwrap_or(0);
    let message = packet.get(if packet.get(3) == Some(&b'#') { 9 } else { 3 }..).unwrap_or_default();
    let message = format!("{} (error {code})", String::from_utf8_lossy(message));
    match code {
        // Too many connections, shutdown, network errors, lock waits, killed queries, and DDL during a snapshot.
        1040 | 1053 | 1152..=1161 | 1203 | 1205 | 1213 | 1317 | 1412 | 1927 => Error::retriable(message),
        _ => Error::fatal(message),
    }
}

/// Whether the server has reported an error with one of these codes.
pub(super) fn has_code(error: &Error, codes: &[u16]) -> bool {
    codes.iter().any(|code| error.to_string().ends_with(&format!("(error {code})")))
}

/// Whether a packet is the EOF packet that ends a list of columns or rows.
fn is_end(packet: &[u8]) -> bool {
    packet.first() == Some(&0xfe) && packet.len() < 9
}

impl Connection {
    /// Connects and logs in.
    pub(super) async fn open(settings: &Settings) -> Result<Self> {
        let open = async {
            let socket = TcpStream::connect((&*settings.host, settings.port)).await;
            let socket = socket.map_err(|error| Error::retriable(error.to_string()))?;
            let _ = socket.set_nodelay(true);
            let connection = Self {
                socket: Box::new(socket),
                received: BytesMut::new(),
                parts: BytesMut::new(),
                sequence: 0,
                is_mariadb: false,
            };
            let mut connection = connection.log_in(settings).await?;
            // The write timeout keeps the server from dropping a connector that is paused or slow.
            let session = "SET NAMES utf8mb4, time_zone = '+00:00', sql_mode = '', net_write_timeout = 86400, sql_select_limit = 18446744073709551615";
            connection.query(session).await?;
            Ok(connection)
        };

        let opened = timeout(settings.connect_timeout, Box::pin(open)).await;
        let opened = opened.unwrap_or_else(|_| Err(Error::retriable("timed out")));
        opened.map_err(|error| {
            error.within(format!("cannot connect to MySQL at {}:{}", settings.host, settings.port))
        })
    }

    /// Reads the server's greeting, starts TLS if it is wanted, and authenticates.
    async fn log_in(mut self, settings: &Settings) -> Result<Self> {
        let greeting = self.receive().await?;
        let Greeting { version, offered, mut nonce, mut plugin } =
            Greeting::read(&greeting).ok_or_else(malformed)?;
        self.is_mariadb = version.contains("MariaDB");

        // `trust` is `None` if the connection stays unencrypted: TLS is disabled, or it is only preferred and the
        // server does not offer it.
        let trust = settings
            .tls
            .as_ref()
            .filter(|_| settings.requires_tls || offered.contains(Capability::CLIENT_SSL));
        let mut wanted = Capability::CLIENT_LONG_PASSWORD
            | Capability::CLIENT_PROTOCOL_41
            | Capability::CLIENT_TRANSACTIONS
            | Capability::CLIENT_SECURE_CONNECTION
            | Capability::CLIENT_PLUGIN_AUTH;
        wanted.set(Capability::CLIENT_SSL, trust.is_some());

        // The response begins with the capabilities, the largest packet size (1 GiB), the character set and 23
        // reserved bytes.
        let mut response =
            [&wanted.bits().to_le_bytes()[..], &(1_u32 << 30).to_le_bytes(), &[UTF8MB4], &[0; 23]].concat();

        // The request for TLS is the first part of the handshake response, which is then sent again in full.
        if let Some(trust) = trust {
            if !offered.contains(Capability::CLIENT_SSL) {
                return Err(Error::fatal("database.ssl.mode requires TLS, which the server does not offer"));
            }
            self.send(&response).await?;
            // Nothing that arrived before the handshake may pass for encrypted data.
            self.received.clear();
            self.socket = tls::handshake(self.socket, &settings.host, trust.clone()).await?;
        }

        let password = settings.password.as_bytes();

        // If the server names a plugin that is not supported here, the native one is tried, and the server may ask to
        // switch.
        if scramble(&plugin, &nonce, password).is_err() {
            plugin = "mysql_native_password".to_owned();
        }
        let proof = scramble(&plugin, &nonce, password)?;
        response.extend(
            [settings.user.as_bytes(), &[0, proof.len() as u8], &proof, plugin.as_bytes(), &[0]].concat(),
        );
        self.send(&response).await?;

        loop {
            // A packet that begins with 0 is OK, and 0xfe asks to switch to another plugin with a new nonce.
            match &*self.receive().await? {
                [0, ..] => return Ok(self),
                [0xfe, switch @ ..] => {
                    let mut switch = Cursor(switch);
                    plugin = String::from_utf8_lossy(switch.terminated()).into_owned();
                    nonce = switch.take(20).unwrap_or_default().to_vec();
                    self.send(&scramble(&plugin, &nonce, password)?).await?;
                }
                // With caching_sha2_password, 1, 3 says that the server has the password in its cache, and 1, 4 that
                // it needs the password. Without TLS, the client asks for the server's public key to encrypt the
                // password.
                [1, 3] => {}
                [1, 4] if trust.is_some() => self.send(&[password, &[0]].concat()).await?,
                [1, 4] => self.send(&[2]).await?,
                [1, key @ ..] if key.starts_with(b"-----BEGIN PUBLIC KEY") => {
                    let masked =
                        password.iter().chain(&[0]).zip(nonce.iter().cycle()).map(|(byte, mask)| byte ^ mask);
                    self.send(&mysql_common::crypto::encrypt(&masked.collect::<Vec<_>>(), key)).await?;
                }
                _ => return Err(malformed()),
            }
        }
    }

    async fn send(&mut self, payload: &[u8]) -> Result<()> {
        if payload.len() >= PACKET_MAX {
            return Err(Error::fatal("the statement is longer than 16 MiB"));
        }
        let mut packet = Vec::with_capacity(4 + payload.len());
        packet.put_uint_le(payload.len() as u64, 3);
        packet.push(self.sequence);
        packet.extend_from_slice(payload);
        self.sequence = self.sequence.wrapping_add(1);
        self.socket.write_all(&packet).await.map_err(broken)?;
        self.socket.flush().await.map_err(broken)
    }

    /// Returns the next payload if all of it has been received.
    pub(super) fn buffered(&mut self) -> Result<Option<Bytes>> {
        while let Some(length) = Cursor(&self.received)
            .little(3)
            .map(|length| length as usize)
            .filter(|length| self.received.len() >= 4 + length)
        {
            self.sequence = self.received[3].wrapping_add(1);
            self.received.advance(4);
            let mut payload = self.received.split_to(length);
            if length == PACKET_MAX || !self.parts.is_empty() {
                self.parts.extend_from_slice(&payload);
                if length == PACKET_MAX {
                    continue;
                }
                payload = std::mem::take(&mut self.parts);
            }

            return if payload.first() == Some(&0xff) {
                Err(server_error(&payload))
            } else {
                Ok(Some(payload.freeze()))
            };
        }
        Ok(None)
    }

    /// Waits for more bytes from the server. This method is cancellation safe.
    pub(super) async fn fill(&mut self) -> Result<()> {
        if self.received.capacity() - self.received.len() < READ_BYTES / 8 {
            self.received.reserve(READ_BYTES);
        }
        match self.socket.read_buf(&mut self.received).await.map_err(broken)? {
            0 => Err(Error::retriable("MySQL has closed the connection")),
            _ => Ok(()),
        }
    }

    async fn receive(&mut self) -> Result<Bytes> {
        loop {
            if let Some(payload) = self.buffered()? {
                return Ok(payload);
            }
            self.fill_or_time_out().await?;
        }
    }

    pub(super) async fn fill_or_time_out(&mut self) -> Result<()> {
        timeout(SILENCE_MAX, self.fill()).await.map_err(|_| Error::retriable("MySQL does not respond"))?
    }

    /// Sends a statement, and returns whether it has rows, which must then be read with [`Self::next_row`].
    pub(super) async fn start_query(&mut self, sql: &str) -> Result<bool> {
        self.sequence = 0;
        self.send(&[&[COM_QUERY], sql.as_bytes()].concat()).await?;
        if self.receive().await?.first() == Some(&0) {
            return Ok(false);
        }
        while !is_end(&self.receive().await?) {}
        Ok(true)
    }

    pub(super) async fn next_row(&mut self) -> Result<Option<Bytes>> {
        self.receive().await.map(|row| Some(row).filter(|row| !is_end(row)))
    }

    /// Runs a statement and returns all its rows.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<TextRow>> {
        let run = async {
            let (has_rows, mut rows) = (self.start_query(sql).await?, Vec::new());
            while has_rows && let Some(row) = self.next_row().await? {
                let owned =
                    |cell: Option<&[u8]>| cell.map(|bytes| String::from_utf8_lossy(bytes).into_owned());
                rows.push(split_row(&row)?.into_iter().map(owned).collect());
            }
            Ok(rows)
        };
        Box::pin(run).await.map_err(|error: Error| error.within(format!("{sql:.100}")))
    }

    /// Ends the session without a warning in the server's log.
    pub(super) async fn close(mut self) {
        self.sequence = 0;
        let _ = self.send(&[COM_QUIT]).await;
    }

    /// Requests the binlog. Each payload is then a zero byte and an event.
    pub(super) async fn dump(
        &mut self,
        server_id: u32,
        file: &str,
        offset: u32,
        wants_statements: bool,
    ) -> Result<()> {
        self.sequence = 0;
        // The flags are BINLOG_DUMP_NON_BLOCK, and MariaDB's BINLOG_SEND_ANNOTATE_ROWS_EVENT.
        let flags = u16::from(server_id == 0) | u16::from(wants_statements && self.is_mariadb) << 1;
        let command = [
            &[COM_BINLOG_DUMP][..],
            &offset.to_le_bytes(),
            &flags.to_le_bytes(),
            &server_id.to_le_bytes(),
            file.as_bytes(),
        ];
        self.send(&command.concat()).await
    }
}

struct Greeting {
    version: String,
    offered: Capability,
    nonce: Vec<u8>,
    plugin: String,
}

impl Greeting {
    fn read(packet: &[u8]) -> Option<Self> {
        let mut input = Cursor(packet);
        input.byte().filter(|protocol| *protocol == 10)?;
        let version = String::from_utf8_lossy(input.terminated()).into_owned();
        let _connection_id = input.take(4)?;
        let first = input.take(8)?;
        let _filler = input.byte()?;
        let low = input.little(2)?;
        let _charset_and_status = input.take(3)?;
        let high = input.little(2)?;
        let nonce_length = input.byte()?;
        let _reserved = input.take(10)?;
        let second = input.take(usize::from(nonce_length).saturating_sub(8).max(13))?;

        // The nonce and the capability flags each arrive in two parts.
        Some(Self {
            version,
            offered: Capability::from_bits_truncate((high << 16 | low) as u32),
            nonce: [first, &second[..12]].concat(),
            plugin: String::from_utf8_lossy(input.terminated()).into_owned(),
        })
    }
}

fn scramble(plugin: &str, nonce: &[u8], password: &[u8]) -> Result<Vec<u8>> {
    match plugin {
        "mysql_native_password" => Ok(scramble_native(nonce, password).map(Vec::from).unwrap_or_default()),
        "caching_sha2_password" => Ok(scramble_sha256(nonce, password).map(Vec::from).unwrap_or_default()),
        _ => Err(Error::fatal(format!(
            "the user's authentication plugin {plugin} is not supported; use caching_sha2_password or mysql_native_password"
        ))),
    }
}
