//! The client side of a connection: encodes requests, and matches responses to them in order.

use std::collections::VecDeque;

use base::time::{MonoTime, Now};
use protocol::Message;
use protocol::api::ApiKey;
use protocol::request::{RequestHeader, decode_response_header};
use wire::output::Output;
use wire::reader::Reader;

use super::Io;
use crate::event::Event;
use crate::network::{ConnectionId, Network};

/// The request timeout. It exceeds every wait that a request asks for, so reaching it means a lost request.
const PATIENCE_MS: i64 = 60_000;

/// A connection that is established on demand. `W` is the client's context for each request.
pub struct Link<W> {
    name: String,
    connection: Option<ConnectionId>,
    life: u64,
    next_correlation: i32,
    open: VecDeque<Open<W>>,
    /// The end of the reconnect backoff.
    retry_at: MonoTime,
}

struct Open<W> {
    correlation: i32,
    key: ApiKey,
    version: i16,
    deadline: MonoTime,
    what: W,
}

/// The result of polling a connection.
pub enum Received<W> {
    /// A response.
    Answer {
        /// The request's context.
        what: W,
        /// The API version of the request and the response.
        version: i16,
        /// The response body.
        body: Reader,
        /// The life (number of earlier starts) of the node that responded.
        life: u64,
    },
    /// The connection was closed, with these requests in flight.
    Lost(Vec<W>),
    /// No response has arrived.
    Nothing,
}

impl<W> Link<W> {
    /// Creates a link that is not connected yet.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            connection: None,
            life: 0,
            next_correlation: 0,
            open: VecDeque::new(),
            retry_at: MonoTime(0),
        }
    }

    /// Whether the link is connected.
    pub fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Returns the life of the node that accepted the connection.
    pub fn life(&self) -> u64 {
        self.life
    }

    /// Returns the number of requests in flight.
    pub fn open(&self) -> usize {
        self.open.len()
    }

    /// Whether a poll would find something, or the reconnect backoff has ended.
    pub fn is_ready(&self, network: &Network, now: Now) -> bool {
        match self.connection {
            Some(connection) => network.readable(connection) || self.is_overdue(now),
            None => self.retry_at <= now.mono,
        }
    }

    /// Returns the next request timeout, or the end of the reconnect backoff.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        match self.connection {
            Some(_) => self.open.front().map(|open| open.deadline),
            None => Some(self.retry_at),
        }
    }

    fn is_overdue(&self, now: Now) -> bool {
        self.open.front().is_some_and(|open| open.deadline <= now.mono)
    }

    /// Connects if necessary. Returns whether the link is connected.
    pub fn connect(&mut self, io: &mut Io<'_>) -> bool {
        if self.connection.is_some() {
            return true;
        }
        if self.retry_at > io.now.mono {
            return false;
        }
        self.connection = io.network.connect();
        match self.connection {
            Some(connection) => {
                self.life = io.network.get(connection).map_or(0, |pipe| pipe.life);
                true
            }
            None => {
                self.retry_at = io.now.mono.plus_ms(io.random.range(1, 50));
                false
            }
        }
    }

    /// Sends a request on a connected link. `answered` is false for a request without a response (`acks=0`).
    pub fn send<M: Message>(
        &mut self,
        io: &mut Io<'_>,
        (key, version): (ApiKey, i16),
        request: &M,
        what: W,
        answered: bool,
    ) {
        let connection = self.connection.expect("the caller connected");
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        let header = RequestHeader {
            api_key: key,
            api_version: version,
            correlation_id: correlation,
            client_id: Some(self.name.clone()),
        };
        let mut output = Output::new();
        header.encode(&mut output).expect("the name is short");
        request
            .encode(version, &mut output)
            .unwrap_or_else(|error| panic!("{key} version {version}: {error}"));
        let frame = output.to_bytes().expect("a request is in memory");
        io.network.send(connection, frame);
        if answered {
            let deadline = io.now.mono.plus_ms(PATIENCE_MS);
            self.open.push_back(Open { correlation, key, version, deadline, what });
            io.events.push(Event::Asked(connection, correlation, key));
        }
    }

    /// Polls for a response.
    pub fn receive(&mut self, io: &mut Io<'_>) -> Received<W> {
        let Some(connection) = self.connection else { return Received::Nothing };
        if let Some(frame) = io.network.receive(connection) {
            return self.on_frame(connection, frame, io);
        }
        if io.network.readable(connection) {
            return Received::Lost(self.disconnect(io));
        }
        if self.is_overdue(io.now) {
            let what = self.open.front().map(|open| open.key.to_string()).unwrap_or_default();
            io.events.push(Event::Stuck(format!("{}: {what} was not answered on {connection}", self.name)));
            return Received::Lost(self.disconnect(io));
        }
        Received::Nothing
    }

    fn on_frame(&mut self, connection: ConnectionId, frame: bytes::Bytes, io: &mut Io<'_>) -> Received<W> {
        let first = frame.first_chunk().map(|bytes| i32::from_be_bytes(*bytes));
        io.events.push(Event::Answered(connection, first.unwrap_or(-1)));
        // The `reply_order` check reports an unsolicited response.
        let Some(open) = self.open.pop_front() else { return Received::Nothing };
        let mut body = Reader::new(frame);
        if decode_response_header(open.key, open.version, &mut body).ok() != Some(open.correlation) {
            return Received::Nothing;
        }
        Received::Answer { what: open.what, version: open.version, body, life: self.life }
    }

    /// Closes the connection and returns the requests that were in flight.
    pub fn disconnect(&mut self, io: &mut Io<'_>) -> Vec<W> {
        if let Some(connection) = self.connection.take() {
            io.network.close_by_client(connection);
        }
        self.retry_at = io.now.mono.plus_ms(io.random.range(0, 20));
        self.open.drain(..).map(|open| open.what).collect()
    }
}

/// Draws a supported version of the API, at least `from`.
pub fn any_version(key: ApiKey, from: i16, random: &mut crate::random::Random) -> (ApiKey, i16) {
    let api = key.api().expect("clients use known APIs");
    let version = random.range(i64::from(api.min.max(from)), i64::from(api.max));
    (key, version as i16)
}

/// Decodes a response.
///
/// # Panics
/// If the response is malformed, which is a bug in the node.
pub fn read<M: Message>(mut body: Reader, version: i16) -> M {
    let message = M::decode(&mut body, version);
    let message = message.unwrap_or_else(|error| panic!("malformed response: {error}"));
    assert_eq!(body.remaining(), 0, "a response has no trailing bytes");
    message
}
