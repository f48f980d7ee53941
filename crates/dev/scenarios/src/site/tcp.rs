//! A broker that listens somewhere, in real time.
//!
//! Whether a request waits or was only not answered yet cannot be seen from outside. A coordinator works on the requests
//! for a partition one after the other, so what was sent after the request and is answered proves that it had its turn.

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

/// A broker that does not answer for so long never will.
const PATIENCE: Duration = Duration::from_secs(60);

/// Turns of the coordinator after which nothing of a request is left to do: its own, a write, what follows from that.
const TURNS: usize = 4;

/// How long an answer may take from the coordinator's thread to here, on a machine that is busy.
const WAY: Duration = Duration::from_millis(250);

/// Connections to one broker.
pub struct Tcp {
    address: SocketAddr,
    connections: Vec<Connection>,
    /// Proves that the coordinator had its turns.
    prober: ConnectionId,
}

struct Connection {
    stream: TcpStream,
    answers: Receiver<Bytes>,
    /// Came while somebody waited for it.
    next: Option<Bytes>,
}

impl Tcp {
    /// Connects.
    ///
    /// # Errors
    /// When nobody listens.
    pub fn new(address: SocketAddr) -> Result<Self, String> {
        let mut site = Self { address, connections: Vec::new(), prober: 0 };
        site.prober = site.connect()?;
        Ok(site)
    }

    /// Nobody leaves the group. That changes nothing, but it is only answered when everything that was written before is
    /// there to be read.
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
            Err(RecvTimeoutError::Timeout) => Err("the broker does not answer".to_owned()),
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
            // The threads that read end with their connections.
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
