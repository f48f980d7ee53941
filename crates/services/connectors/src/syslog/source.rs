//! The source connector and its task.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use connect::config::{Config, ConfigKey, Properties, Type, Validator};
use connect::{
    Connector, Error, OffsetMap, Plugin, Result, SourceRecord, SourceTask, SourceTaskContext, Tasks,
    async_trait,
};
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::message;
use crate::common::config_keys::{DEFAULTS, has_confluent_defaults, key};
use crate::common::sql_datetime::Zone;
use crate::common::tls::{self, Socket};

/// A longer message over TCP is split into several records.
const MESSAGE_MAX: usize = 64 << 10;
const CONNECTIONS_MAX: usize = 1000;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

const KEYS: &[ConfigKey] = &[
    key("topic", Type::String, "The topic to write to.").default("syslog").validator(Validator::NonEmpty),
    key("syslog.listener", Type::String, "The transport. Over TCP, messages end with a line break or begin with their length.").validator(Validator::OneOfAnyCase(&["UDP", "TCP", "TCPSSL"])),
    key("syslog.listen.address", Type::String, "The address to listen on.").default("0.0.0.0"),
    key("syslog.port", Type::Int, "The port to listen on.").default("5454").validator(Validator::Between(1, 65535)),
    key("syslog.ssl.cert.chain.path", Type::String, "For TCPSSL: PEM file of the certificate chain.").null(),
    key("syslog.ssl.key.path", Type::String, "For TCPSSL: PEM file of the private key.").null(),
    key("syslog.ssl.key.password", Type::Password, "Password of the private key.").null(),
    key("syslog.timezone", Type::String, "The time zone of RFC 3164 timestamps, which name none.").default("UTC").validator(Validator::Check(|zone| zone.parse::<Zone>().map(drop))),
    key("syslog.queue.max.size", Type::Int, "The number of messages that may wait for the producer. Beyond it, TCP senders block and UDP messages are dropped by the system.")
        .default("50000")
        .validator(Validator::Between(1, 10_000_000)),
    key("syslog.queue.batch.size", Type::Int, "Maximum number of records per batch.").default("4096").validator(Validator::AtLeast(1)),
    DEFAULTS,
];

pub(crate) const PLUGIN: Plugin = Plugin {
    class: "io.confluent.connect.syslog.SyslogSourceConnector",
    aliases: &[],
    version: env!("CARGO_PKG_VERSION"),
    keys: KEYS,
    connector: || Box::new(SyslogSource),
    tasks: Tasks::Source(|| Box::<SyslogTask>::default()),
};

struct SyslogSource;

#[async_trait]
impl Connector for SyslogSource {
    async fn task_configs(&mut self, config: &Config, _tasks_max: usize) -> Result<Vec<Properties>> {
        Ok(vec![config.originals().clone()])
    }

    fn keep_abandoned_topics(&self, config: &Config, _tasks: &[Properties], topics: &mut BTreeSet<String>) {
        topics.remove(config.string("topic"));
    }
}

type Queue = mpsc::Sender<(Bytes, SocketAddr)>;

#[derive(Default)]
struct SyslogTask {
    /// The task that receives messages. Dropping this set closes the sockets.
    listener: JoinSet<()>,
    queue: Option<mpsc::Receiver<(Bytes, SocketAddr)>>,
    topic: Arc<str>,
    zone: Zone,
    batch: usize,
    /// Whether only a CEF event has a `severity`, as in Confluent's connector. Otherwise other messages have their
    /// level there.
    has_only_cef_severity: bool,
}

async fn receive_datagrams(socket: UdpSocket, queue: Queue) {
    let mut buffer = vec![0; MESSAGE_MAX];
    while let Ok((length, peer)) = socket
        .recv_from(&mut buffer)
        .await
        .inspect_err(|error| tracing::error!(%error, "cannot receive syslog messages"))
    {
        if queue.send((Bytes::copy_from_slice(&buffer[..length]), peer)).await.is_err() {
            return;
        }
    }
}

fn acceptor(config: &Config) -> Result<Option<TlsAcceptor>> {
    let files = [
        ("ssl.certificate.location", "syslog.ssl.cert.chain.path"),
        ("ssl.key.location", "syslog.ssl.key.path"),
        ("ssl.key.password", "syslog.ssl.key.password"),
    ];
    let settings = tls::renamed(config, &files);
    connect::path_policy::check_key_files(&settings)?;

    let has_both = files[..2].iter().all(|(name, _)| settings.contains_key(*name));
    match config.string("syslog.listener").eq_ignore_ascii_case("tcpssl") {
        false if settings.is_empty() => Ok(None),
        false => Err(Error::config("the syslog.ssl settings need syslog.listener=TCPSSL")),
        true if !has_both => {
            Err(Error::config("TCPSSL needs syslog.ssl.cert.chain.path and syslog.ssl.key.path"))
        }
        true => match security::tls::ServerTls::load(&security::Settings::new(settings), net::system::SYSTEM)
        {
            Ok(server) => Ok(Some(server.config.into())),
            Err(error) => Err(Error::config(error.to_string())),
        },
    }
}

async fn serve(socket: TcpStream, tls: Option<TlsAcceptor>, peer: SocketAddr, queue: Queue) {
    let Some(tls) = tls else { return receive_stream(Box::new(socket), peer, queue).await };
    match tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(socket))
        .await
        .unwrap_or_else(|elapsed| Err(elapsed.into()))
    {
        Ok(socket) => receive_stream(Box::new(socket), peer, queue).await,
        Err(error) => tracing::warn!(%peer, %error, "the TLS handshake of a syslog connection failed"),
    }
}

async fn accept(listener: TcpListener, tls: Option<TlsAcceptor>, queue: Queue) {
    let mut connections = JoinSet::new();
    loop {
        while connections.try_join_next().is_some() {}
        if connections.len() >= CONNECTIONS_MAX {
            tracing::warn!("syslog has {CONNECTIONS_MAX} connections; new ones wait");
            connections.join_next().await;
        }
        match listener.accept().await {
            Ok((socket, peer)) => drop(connections.spawn(serve(socket, tls.clone(), peer, queue.clone()))),
            Err(error) => {
                tracing::warn!(%error, "cannot accept a syslog connection");
                tokio::time::sleep(Duration::from_secs(1)).await;
            }
        }
    }
}

async fn receive_stream(mut socket: Box<dyn Socket>, peer: SocketAddr, queue: Queue) {
    let mut buffer = BytesMut::new();
    loop {
        buffer.reserve(16 << 10);
        let has_ended = !matches!(socket.read_buf(&mut buffer).await, Ok(1..));
        while let Some(message) = next_frame(&mut buffer)
            .or_else(|| (has_ended && !buffer.is_empty()).then(|| buffer.split().freeze()))
        {
            if queue.send((message, peer)).await.is_err() {
                return;
            }
        }
        if has_ended {
            return;
        }
    }
}

/// Removes the first complete message from the buffer. RFC 6587 frames a message with a length prefix or with a line
/// break.
fn next_frame(buffer: &mut BytesMut) -> Option<Bytes> {
    let digits = buffer.iter().take(6).take_while(|byte| byte.is_ascii_digit()).count();
    let length = std::str::from_utf8(&buffer[..digits]).ok().and_then(|digits| digits.parse::<usize>().ok());
    if let Some(length) = length.filter(|_| buffer[digits..].starts_with(b" <")) {
        if buffer.len() <= digits + length {
            return None;
        }
        buffer.advance(digits + 1);
        return Some(buffer.split_to(length).freeze());
    }

    let length = match memchr::memchr2(b'\n', 0, &buffer[..buffer.len().min(MESSAGE_MAX)]) {
        Some(end) => end + 1,
        None if buffer.len() >= MESSAGE_MAX => MESSAGE_MAX,
        None => return None,
    };
    Some(buffer.split_to(length).freeze())
}

#[async_trait]
impl SourceTask for SyslogTask {
    async fn start(&mut self, _context: SourceTaskContext, config: &Config) -> Result<()> {
        let address = (config.string("syslog.listen.address"), config.int("syslog.port") as u16);
        let failed =
            |error| Error::retriable(format!("cannot listen on {}:{}: {error}", address.0, address.1));
        let tls = acceptor(config)?;

        let (sender, receiver) = mpsc::channel(config.size("syslog.queue.max.size"));
        if config.string("syslog.listener").eq_ignore_ascii_case("udp") {
            let socket = UdpSocket::bind(address).await.map_err(failed)?;
            // Messages wait in the receive buffer while a batch is being converted. The system may cap its size.
            let _ = rustix::net::sockopt::set_socket_recv_buffer_size(&socket, 8 << 20);
            self.listener.spawn(receive_datagrams(socket, sender));
        } else {
            self.listener.spawn(accept(TcpListener::bind(address).await.map_err(failed)?, tls, sender));
        }

        self.queue = Some(receiver);
        self.topic = config.string("topic").into();
        self.batch = config.size("syslog.queue.batch.size");
        self.has_only_cef_severity = has_confluent_defaults(config);
        self.zone = config.string("syslog.timezone").parse().map_err(Error::config)?;
        Ok(())
    }

    /// Returns the queued messages as records, or none after half a second.
    async fn poll(&mut self) -> Result<Vec<SourceRecord>> {
        let queue = self.queue.as_mut().ok_or_else(|| Error::fatal("the task was not started"))?;
        let mut messages = Vec::new();

        // `recv_many` returns 0 only if the queue is closed.
        if tokio::time::timeout(Duration::from_millis(500), queue.recv_many(&mut messages, self.batch)).await
            == Ok(0)
        {
            return Err(Error::fatal("the syslog listener has failed"));
        }

        let (now, partition) = (jiff::Timestamp::now().as_millisecond(), Arc::new(OffsetMap::new()));
        let mut records = Vec::new();
        for (bytes, peer) in messages {
            let text = String::from_utf8_lossy(&bytes);
            let text = text.trim_end_matches(['\n', '\r', '\0']);
            if !text.is_empty() {
                let record = message::record(
                    &self.topic,
                    text,
                    peer.ip(),
                    now,
                    self.zone,
                    self.has_only_cef_severity,
                )?;
                records.push(SourceRecord {
                    record,
                    source_partition: partition.clone(),
                    source_offset: Some(OffsetMap::new()),
                });
            }
        }
        Ok(records)
    }

    async fn stop(&mut self) {
        self.listener.shutdown().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;
    use crate::common::testing::{polled, source};

    #[tokio::test]
    async fn with_confluents_defaults_only_cef_has_a_severity() {
        let port = testkit::free_port();
        let settings = [
            ("syslog.listen.address", "127.0.0.1"),
            ("syslog.port", &port.to_string()),
            ("syslog.listener", "TCP"),
            ("ottla.defaults", "confluent"),
        ];
        let mut task = source(&PLUGIN, &SourceTaskContext::default(), &settings).await.unwrap();
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        socket.write_all(b"<13>app: one\n<13>CEF:0|a|b|c|d|e|9|\n").await.unwrap();
        let records = polled(&mut *task, 2).await.unwrap();
        assert_eq!(
            [0, 1].map(|index| records[index].record.value.value.field("severity").unwrap().to_string()),
            ["null", "9"]
        );
    }

    #[tokio::test]
    async fn messages_arrive_in_both_framings_and_as_datagrams() {
        let port = testkit::free_port();
        let (text, context) = (port.to_string(), SourceTaskContext::default());
        let settings = |transport| {
            [("syslog.listen.address", "127.0.0.1"), ("syslog.port", &*text), ("syslog.listener", transport)]
        };
        let messages = |records: Vec<SourceRecord>| {
            records
                .iter()
                .map(|record| record.record.value.value.field("message").unwrap().to_string())
                .collect::<Vec<_>>()
        };
        let mut task = source(&PLUGIN, &context, &settings("TCP")).await.unwrap();
        assert!(
            source(&PLUGIN, &context, &settings("TCP"))
                .await
                .err()
                .unwrap()
                .to_string()
                .starts_with("cannot listen on 127.0.0.1:")
        );
        let mut socket = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        socket.set_nodelay(true).unwrap();
        for byte in b"<13>app: one\r\n\n14 <13>app: t\nw\xffo404 not found\n<13>app: last" {
            socket.write_all(&[*byte]).await.unwrap();
            tokio::task::yield_now().await;
        }
        drop(socket);
        assert_eq!(
            messages(polled(&mut *task, 4).await.unwrap()),
            ["one", "t\nw\u{fffd}o", "404 not found", "last"]
        );
        // The lease of a test's port is a UDP socket on it, so this one comes from the system.
        let (mut task, port) = loop {
            let port = UdpSocket::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().port();
            match source(
                &PLUGIN,
                &context,
                &[&settings("UDP")[..], &[("syslog.port", &port.to_string())]].concat(),
            )
            .await
            {
                Ok(task) => break (task, port),
                Err(error) => assert!(error.to_string().contains("in use"), "{error}"),
            }
        };
        UdpSocket::bind("127.0.0.1:0")
            .await
            .unwrap()
            .send_to(b"<13>app: a\nb\n", ("127.0.0.1", port))
            .await
            .unwrap();
        assert_eq!(messages(polled(&mut *task, 1).await.unwrap()), ["a\nb"]);
    }
}
