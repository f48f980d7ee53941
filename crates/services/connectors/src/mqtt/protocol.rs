//! The client's side of MQTT 3.1.1.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use connect::{Config, Error, Result};
use http_server::Url;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use crate::common::boxed_future::BoxFuture;
use crate::common::tls::{self, Socket};

/// Packet types, with the flags that they must have.
const CONNECT: u8 = 0x10;
const CONNACK: u8 = 0x20;
const PUBLISH: u8 = 0x30;
const PUBACK: u8 = 0x40;
const PUBREC: u8 = 0x50;
const PUBREL: u8 = 0x62;
const PUBCOMP: u8 = 0x70;
const SUBSCRIBE: u8 = 0x82;
const SUBACK: u8 = 0x90;
const PINGREQ: u8 = 0xc0;
const PINGRESP: u8 = 0xd0;
const DISCONNECT: u8 = 0xe0;

/// The most messages that are published before waiting for their confirmations. Brokers limit the messages in flight;
/// Mosquitto's default is 20.
const IN_FLIGHT_MAX: usize = 16;
/// The longest payload that fits a packet with any topic.
pub(super) const PAYLOAD_MAX: usize = (256 << 20) - (65 << 10);

/// What a connection is opened for.
#[derive(Clone, Copy, PartialEq)]
enum Role<'a> {
    /// The source's subscriber, with its client id.
    Subscriber(&'a str),
    /// A subscriber that leaves the connector's own session alone.
    Preview,
    Publisher,
    /// A connection that only finds out whether a session exists. A probe neither subscribes nor acknowledges.
    Probe {
        client_id: &'a str,
        is_clean: bool,
    },
}

pub(super) struct Message {
    pub(super) topic: String,
    pub(super) payload: Bytes,
    /// The packet id, or `None` for QoS 0.
    pub(super) id: Option<u16>,
    pub(super) is_retained: bool,
    pub(super) is_duplicate: bool,
}

pub(super) struct Session {
    socket: Box<dyn Socket>,
    received: BytesMut,
    /// The messages that have arrived but were not returned yet. A resumed session delivers messages even before it
    /// confirms the subscription.
    messages: Vec<Message>,
    keep_alive: Duration,
    last_ping: Instant,
    /// Whether nothing has arrived since the last ping.
    awaits_response: bool,
    /// Whether the broker already had a session for the client id.
    pub(super) is_resumed: bool,
}

/// The host and port of each broker, and whether it uses TLS.
pub(super) fn servers(config: &Config) -> Result<Vec<(String, u16, bool)>> {
    let server = |uri: &String| {
        let url = Url::parse(uri).ok()?;
        let is_tls = ["tcp", "mqtt", "ssl", "mqtts"].iter().position(|scheme| *scheme == url.scheme())? >= 2;
        Some((
            url.host_str()?.trim_matches(['[', ']']).to_owned(),
            url.port().unwrap_or(if is_tls { 8883 } else { 1883 }),
            is_tls,
        ))
    };
    let servers = config
        .list("mqtt.server.uri")
        .iter()
        .map(server)
        .collect::<Option<Vec<_>>>()
        .filter(|servers| !servers.is_empty());
    servers.ok_or_else(|| {
        Error::config("mqtt.server.uri must list addresses such as tcp://host:1883 or ssl://host:8883")
    })
}

fn broken(error: std::io::Error) -> Error {
    Error::retriable(format!("the connection to the MQTT broker is broken: {error}"))
}

fn malformed() -> Error {
    Error::retriable("the MQTT broker sent a packet that cannot be read")
}

fn put_string(body: &mut Vec<u8>, text: &str) -> Result<()> {
    body.put_u16(
        text.len().try_into().map_err(|_| Error::config("an MQTT string has at most 65,535 bytes"))?,
    );
    body.put_slice(text.as_bytes());
    Ok(())
}

/// Opens a TCP connection, with TLS if the address asks for it.
async fn open_socket(config: &Config, address: (&str, u16), is_tls: bool) -> Result<Box<dyn Socket>> {
    let socket = TcpStream::connect(address).await.map_err(|error| Error::retriable(error.to_string()))?;
    let _ = socket.set_nodelay(true);
    let socket: Box<dyn Socket> = Box::new(socket);

    let stores = tls::renamed(
        config,
        &[
            ("ssl.truststore.location", "mqtt.ssl.trust.store.path"),
            ("ssl.truststore.password", "mqtt.ssl.trust.store.password"),
            ("ssl.keystore.location", "mqtt.ssl.key.store.path"),
            ("ssl.keystore.password", "mqtt.ssl.key.store.password"),
            ("ssl.key.password", "mqtt.ssl.key.password"),
        ],
    );
    if is_tls {
        tls::handshake(socket, address.0, tls::with_stores(stores)?).await
    } else if stores.is_empty() {
        Ok(socket)
    } else {
        Err(Error::config("the mqtt.ssl settings need an ssl:// address"))
    }
}

impl Session {
    /// Connects and subscribes.
    pub(super) async fn open(config: &Config, client_id: &str, is_preview: bool) -> Result<Self> {
        Self::open_as(config, if is_preview { Role::Preview } else { Role::Subscriber(client_id) }).await
    }

    /// Connects with a clean session.
    pub(super) async fn for_publishing(config: &Config) -> Result<Self> {
        Self::open_as(config, Role::Publisher).await
    }

    /// Returns whether the broker keeps a session for this client id. A broker has no session for an id that it
    /// rejects.
    pub(super) async fn exists(config: &Config, client_id: &str) -> Result<bool> {
        let probe = match Self::open_as(config, Role::Probe { client_id, is_clean: false }).await {
            Err(error) if !error.is_retriable() => return Ok(false),
            probe => probe?,
        };
        let exists = probe.is_resumed;
        probe.close().await;
        if !exists {
            // The probe has created a session, which connecting with a clean session removes.
            Self::open_as(config, Role::Probe { client_id, is_clean: true }).await?.close().await;
        }
        Ok(exists)
    }

    /// Opens a session at the first broker that responds.
    ///
    /// Boxed to compile faster: see [`BoxFuture`].
    fn open_as<'a>(config: &'a Config, role: Role<'a>) -> BoxFuture<'a, Result<Self>> {
        Box::pin(async move {
            let mut failure = malformed();
            for (host, port, is_tls) in servers(config)? {
                let connect = Box::pin(Self::connect(config, (&host, port), is_tls, role));
                let limit = Duration::from_secs(config.size("mqtt.connect.timeout.seconds") as u64);
                match timeout(limit, connect).await.unwrap_or_else(|_| Err(Error::retriable("timed out"))) {
                    Ok(session) => return Ok(session),
                    Err(error) => failure = error.within(format!("cannot open a session at {host}:{port}")),
                }
            }
            Err(failure)
        })
    }

    /// Connects to one broker and logs in. A subscriber and a preview also subscribe. A probe only finds out whether
    /// the broker has a session for its client id.
    async fn connect(config: &Config, address: (&str, u16), is_tls: bool, role: Role<'_>) -> Result<Self> {
        let socket = open_socket(config, address, is_tls).await?;
        let seconds = config.int("mqtt.keepalive.interval.seconds") as u16;
        let keep_alive = Duration::from_secs(seconds.into());
        let mut session = Self {
            socket,
            received: BytesMut::new(),
            messages: Vec::new(),
            keep_alive,
            last_ping: Instant::now(),
            awaits_response: false,
            is_resumed: false,
        };

        let id = match role {
            Role::Subscriber(id) | Role::Probe { client_id: id, .. } => id.to_owned(),
            // Brokers must accept ids of up to 23 letters and digits.
            _ => format!("ottla{:016x}", uuid::Uuid::new_v4().as_u64_pair().1),
        };

        // MQTT 3.1.1 allows a password only together with a user name.
        let user = config.optional("mqtt.username").filter(|user| !user.is_empty());
        let password = user.and(config.optional("mqtt.password"));
        let is_clean = match role {
            Role::Subscriber(_) => config.boolean("mqtt.clean.session.enabled"),
            Role::Probe { is_clean, .. } => is_clean,
            Role::Preview | Role::Publisher => true,
        };

        // CONNECT has the protocol's name and level, the flags, the keep-alive interval, and then the strings.
        let mut body = b"\0\x04MQTT\x04".to_vec();
        body.put_u8(
            u8::from(user.is_some()) << 7 | u8::from(password.is_some()) << 6 | u8::from(is_clean) << 1,
        );
        body.put_u16(seconds);
        for text in [Some(&*id), user, password].into_iter().flatten() {
            put_string(&mut body, text)?;
        }

        session.send(CONNECT, &body).await?;

        // CONNACK has flags, whose lowest bit says that the broker had a session, and a return code, which is 0 for
        // success.
        match *session.response(CONNACK).await? {
            [flags, 0] => session.is_resumed = flags & 1 == 1,
            [_, 3] => return Err(Error::retriable("the broker is unavailable")),
            [_, 4 | 5] => {
                return Err(Error::fatal(
                    "the broker rejects the user name or password, or the user is not authorized",
                ));
            }
            [_, code] => {
                return Err(Error::fatal(format!(
                    "the broker rejects the protocol version or the client id (code {code})"
                )));
            }
            _ => return Err(malformed()),
        }

        if matches!(role, Role::Subscriber(_) | Role::Preview) {
            session.subscribe(config).await?;
        }
        Ok(session)
    }

    /// Subscribes to `mqtt.topics`, with a QoS of at most 1.
    async fn subscribe(&mut self, config: &Config) -> Result<()> {
        let filters = config.list("mqtt.topics");
        // The body begins with the packet id 1.
        let mut body = vec![0, 1];
        for filter in filters {
            put_string(&mut body, filter)?;
            body.put_u8(config.int("mqtt.qos").min(1) as u8);
        }
        self.send(SUBSCRIBE, &body).await?;

        // After the packet id, SUBACK has a return code for each filter.
        match self.response(SUBACK).await?.iter().skip(2).zip(filters).find(|(code, _)| **code >= 0x80) {
            Some((_, filter)) => Err(Error::fatal(format!("the broker denies the subscription to {filter}"))),
            None => Ok(()),
        }
    }

    async fn write(&mut self, packets: &[u8]) -> Result<()> {
        self.socket.write_all(packets).await.map_err(broken)?;
        self.socket.flush().await.map_err(broken)
    }

    async fn send(&mut self, kind: u8, body: &[u8]) -> Result<()> {
        let (mut packet, mut length) = (vec![kind], body.len());
        while length >= 0x80 {
            packet.push(length as u8 | 0x80);
            length >>= 7;
        }
        packet.push(length as u8);
        self.write(&[&packet, body].concat()).await
    }

    async fn fill(&mut self) -> Result<()> {
        self.received.reserve(64 << 10);
        if self.socket.read_buf(&mut self.received).await.map_err(broken)? == 0 {
            return Err(Error::retriable("the MQTT broker has closed the connection"));
        }
        self.awaits_response = false;
        Ok(())
    }

    /// Collects the messages that have arrived into `self.messages`. Stops at the first packet of another type, and
    /// returns that packet.
    fn parse(&mut self) -> Result<Option<(u8, Bytes)>> {
        // A packet has a byte with its type and flags, and then its length as a varint of up to four bytes.
        while let Some(last) = self.received.iter().skip(1).position(|byte| *byte < 0x80) {
            let length = self.received[1..last + 2]
                .iter()
                .rev()
                .fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
            if last > 3 {
                return Err(malformed());
            }
            if self.received.len() < last + 2 + length {
                break;
            }

            let kind = self.received.split_to(last + 2)[0];
            let mut body = self.received.split_to(length).freeze();
            if kind & 0xf0 != PUBLISH {
                return Ok(Some((kind, body)));
            }

            // PUBLISH has the topic, a packet id unless the QoS is 0, and the payload. Bits 1 and 2 of the first byte
            // are the QoS.
            let length = body
                .try_get_u16()
                .ok()
                .map(usize::from)
                .filter(|length| *length <= body.len())
                .ok_or_else(malformed)?;
            let topic = String::from_utf8_lossy(&body.split_to(length)).into_owned();
            let id = match kind >> 1 & 3 {
                0 => None,
                1 => Some(body.try_get_u16().map_err(|_| malformed())?),
                _ => {
                    return Err(Error::fatal(
                        "the session has a QoS 2 subscription of another client; choose another mqtt.client.id",
                    ));
                }
            };
            self.messages.push(Message {
                topic,
                payload: body,
                id,
                is_retained: kind & 1 != 0,
                is_duplicate: kind & 8 != 0,
            });
        }
        Ok(None)
    }

    async fn response(&mut self, expected: u8) -> Result<Bytes> {
        loop {
            match self.parse()? {
                Some((kind, body)) if kind == expected => return Ok(body),
                Some((PINGRESP, _)) => {}
                Some(_) => return Err(malformed()),
                None => self.fill().await?,
            }
        }
    }

    /// Returns the messages that have arrived, after waiting at most `wait` for some.
    pub(super) async fn receive(&mut self, wait: Duration) -> Result<Vec<Message>> {
        while self.parse()?.is_some() {}

        if self.messages.is_empty()
            && let Ok(filled) = timeout(wait, self.fill()).await
        {
            filled?;
            while self.parse()?.is_some() {}
        }

        if self.last_ping.elapsed() >= self.keep_alive / 2 && !self.awaits_response {
            self.last_ping = Instant::now();
            self.awaits_response = true;
            self.send(PINGREQ, &[]).await?;
        } else if self.messages.is_empty() && self.last_ping.elapsed() >= self.keep_alive {
            return Err(Error::retriable("the MQTT broker does not respond to a ping"));
        }
        Ok(std::mem::take(&mut self.messages))
    }

    /// Publishes pairs of a topic and a payload. With a QoS above 0, it returns when the broker has confirmed all of them.
    pub(super) async fn publish(
        &mut self,
        messages: &[(&str, &[u8])],
        qos: u8,
        is_retained: bool,
    ) -> Result<()> {
        for window in messages.chunks(IN_FLIGHT_MAX) {
            let sent = timeout(self.keep_alive, self.publish_window(window, qos, is_retained)).await;
            sent.unwrap_or_else(|_| Err(Error::retriable("the MQTT broker does not confirm messages")))?;
        }
        Ok(())
    }

    async fn publish_window(&mut self, window: &[(&str, &[u8])], qos: u8, is_retained: bool) -> Result<()> {
        let ids = || (1..=window.len() as u16).map(u16::to_be_bytes);
        for ((topic, payload), id) in window.iter().zip(ids()) {
            let mut body = Vec::new();
            put_string(&mut body, topic)?;
            body.put_slice(if qos > 0 { &id } else { &[] });
            body.put_slice(payload);
            self.send(PUBLISH | qos << 1 | u8::from(is_retained), &body).await?;
        }

        // Each message has one response per step, so counting them is enough.
        for _ in ids().filter(|_| qos > 0) {
            self.response(if qos == 1 { PUBACK } else { PUBREC }).await?;
        }
        if qos == 2 {
            self.write(&ids().flat_map(|[high, low]| [PUBREL, 2, high, low]).collect::<Vec<_>>()).await?;
            for _ in ids() {
                self.response(PUBCOMP).await?;
            }
        }
        Ok(())
    }

    pub(super) async fn acknowledge(&mut self, ids: &[u16]) -> Result<()> {
        self.write(&ids.iter().flat_map(|id| [PUBACK, 2, (id >> 8) as u8, *id as u8]).collect::<Vec<_>>())
            .await
    }

    /// Waits for the broker to close the connection, which shows that it has read the last acknowledgements.
    pub(super) async fn close(mut self) {
        let close = async {
            let _ = self.send(DISCONNECT, &[]).await;
            while self.fill().await.is_ok() {
                self.received.clear();
            }
        };
        let _ = timeout(Duration::from_secs(10), close).await;
    }
}
