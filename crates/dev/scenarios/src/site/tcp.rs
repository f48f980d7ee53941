//! A broker reached over TCP, in real time.
//!
//! A client cannot tell a parked request from a slow one. But a coordinator handles a partition's requests in
//! order, so the response to a later probe proves that the earlier request was handled.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use protocol::Message;
use protocol::api::ApiKey;
use protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use protocol::request::RequestHeader;
use wire::output::Output;

use super::{ConnectionId, Site, Until};

/// The request timeout.
const PATIENCE: Duration = Duration::from_secs(60);

/// The number of probes after which a request is fully handled: its own turn, its write, and what follows
/// from that.
const TURNS: usize = 4;

/// The time allowed for a response to travel from the coordinator's thread to the client, on a busy machine.
const WAY: Duration = Duration::from_millis(250);

/// Connections to one broker.
pub struct Tcp {
    address: SocketAddr,
    connections: Vec<Connection>,
    /// The connection for probes.
    prober: ConnectionId,
}

struct Connection {
    stream: TcpStream,
    answers: Receiver<Bytes>,
    /// A response that has been received but not taken yet.
    next: Option<Bytes>,
}

impl Tcp {
    /// Connects to the broker.
    ///
    /// # Errors
    /// The broker is not listening.
    pub fn new(address: SocketAddr) -> Result<Self, String> {
        let mut site = Self { address, connections: Vec::new(), prober: 0 };
        site.prober = site.connect()?;
        Ok(site)
    }

    /// Sends a LeaveGroup for an unknown member. It changes nothing, but its response waits until all earlier
    /// writes are committed.
    fn probe(&mut self, group: &str) -> Result<(), String> {
        let header = RequestHeader {
            api_key: ApiKey::LEAVE_GROUP,
            api_version: 4,
            correlation_id: 0,
            client_id: Some("prober".to_owned()),
        };
        let nobody = MemberIdentity { member_id: "prober".to_owned(), ..MemberIdentity::default() };
        let request = LeaveGroupRequest {
            group_id: group.to_owned(),
            members: vec![nobody],
            ..LeaveGroupRequest::default()
        };
        let mut out = Output::new();
        header.encode(&mut out).map_err(|error| error.to_string())?;
        request.encode(header.api_version, &mut out).map_err(|error| error.to_string())?;
        self.send(self.prober, out.to_bytes().map_err(|error| error.to_string())?)?;
        self.await_answer(self.prober)?;
        self.receive(self.prober);
        Ok(())
    }

    fn await_answer(&mut self, connection: ConnectionId) -> Result<(), String> {
        let connection = &mut self.connections[connection];
        if connection.next.is_some() {
            return Ok(());
        }
        match connection.answers.recv_timeout(PATIENCE) {
            Ok(answer) => {
                connection.next = Some(answer);
                Ok(())
            }
            Err(RecvTimeoutError::Timeout) => Err("the broker does not respond".to_owned()),
            Err(RecvTimeoutError::Disconnected) => Err("the broker closed the connection".to_owned()),
        }
    }
}

impl Site for Tcp {
    fn address(&self) -> (String, i32) {
        (self.address.ip().to_string(), self.address.port().into())
    }

    fn connect(&mut self) -> Result<ConnectionId, String> {
        let stream =
            TcpStream::connect(self.address).map_err(|error| format!("{}: {error}", self.address))?;
        stream.set_nodelay(true).map_err(|error| error.to_string())?;
        let mut reader = stream.try_clone().map_err(|error| error.to_string())?;
        let (sender, answers) = channel();
        thread::spawn(move || {
            while let Ok(answer) = read_frame(&mut reader) {
                if sender.send(answer).is_err() {
                    break;
                }
            }
        });
        self.connections.push(Connection { stream, answers, next: None });
        Ok(self.connections.len() - 1)
    }

    fn send(&mut self, connection: ConnectionId, frame: Bytes) -> Result<(), String> {
        let size = i32::try_from(frame.len()).map_err(|_| "a request of more than 2 GiB")?;
        let bytes = [&size.to_be_bytes()[..], &frame].concat();
        self.connections[connection].stream.write_all(&bytes).map_err(|error| error.to_string())
    }

    fn work(&mut self, until: Until<'_>) -> Result<(), String> {
        match until {
            Until::Answered(connection) => self.await_answer(connection),
            Until::Quiet { group, open } => {
                (0..TURNS).try_for_each(|_| self.probe(group))?;
                let end = Instant::now() + WAY;
                for id in open {
                    let connection = &mut self.connections[*id];
                    if connection.next.is_none() {
                        let left = end.saturating_duration_since(Instant::now());
                        connection.next = connection.answers.recv_timeout(left).ok();
                    }
                }
                Ok(())
            }
        }
    }

    fn receive(&mut self, connection: ConnectionId) -> Option<Bytes> {
        let connection = &mut self.connections[connection];
        connection.next.take().or_else(|| connection.answers.try_recv().ok())
    }

    fn pass(&mut self, ms: u64) -> Result<(), String> {
        thread::sleep(Duration::from_millis(ms));
        Ok(())
    }
}

impl Drop for Tcp {
    fn drop(&mut self) {
        for connection in &self.connections {
            // Shutting the socket down ends its reader thread.
            let _ = connection.stream.shutdown(std::net::Shutdown::Both);
        }
    }
}

fn read_frame(stream: &mut TcpStream) -> std::io::Result<Bytes> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let size = usize::try_from(i32::from_be_bytes(size)).map_err(|_| ErrorKind::InvalidData)?;
    let mut frame = vec![0; size];
    stream.read_exact(&mut frame)?;
    Ok(frame.into())
}
