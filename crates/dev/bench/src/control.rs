//! A blocking connection, with the requests for the setup and cleanup around a measurement.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use base::uuid::Uuid;
use bytes::Bytes;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::error::{Error, Result, Tried};
use crate::frames;

/// The maximum size of a response.
const ANSWER_MAX: usize = 64 << 20;
/// The request timeout. Apache Kafka needs more than a minute to load thousands of logs.
const PATIENCE: Duration = Duration::from_secs(300);
/// The backoff between retries.
const RETRY: Duration = Duration::from_micros(500);

/// A blocking connection to a broker.
pub struct Control {
    address: SocketAddr,
    stream: TcpStream,
}

impl Control {
    /// Connects to a broker.
    pub fn connect(address: SocketAddr) -> Result<Self> {
        let stream = open(address).tried(|| format!("connect to {address}"))?;
        Ok(Self { address, stream })
    }

    /// Connects as soon as the broker listens. Retries every half millisecond while `alive` returns true.
    pub fn connect_when_up(address: SocketAddr, mut alive: impl FnMut() -> bool) -> Result<Self> {
        let begin = Instant::now();
        loop {
            match open(address) {
                Ok(stream) => return Ok(Self { address, stream }),
                Err(source) if !alive() || begin.elapsed() > PATIENCE => {
                    return Err(Error::Io {
                        what: format!("the broker does not listen on {address}"),
                        source,
                    });
                }
                Err(_) => thread::sleep(RETRY),
            }
        }
    }

    /// Sends one request frame and returns the response without its length prefix.
    pub fn call(&mut self, frame: &[u8]) -> Result<Bytes> {
        self.send(frame)?;
        self.receive()
    }

    pub(crate) fn send(&mut self, frame: &[u8]) -> Result<()> {
        self.stream.write_all(frame).tried(|| format!("a request to {}", self.address))
    }

    pub(crate) fn receive(&mut self) -> Result<Bytes> {
        read_response(&mut self.stream).tried(|| format!("a response from {}", self.address))
    }

    /// Waits until a response begins to arrive, but not beyond `deadline`. Returns whether one does.
    pub(crate) fn has_response_by(&self, deadline: Instant) -> Result<bool> {
        let wait = deadline.saturating_duration_since(Instant::now());
        let timeout = Timespec { tv_sec: wait.as_secs() as i64, tv_nsec: wait.subsec_nanos().into() };
        let ready = poll(&mut [PollFd::new(&self.stream, PollFlags::IN)], Some(&timeout))
            .tried(|| "poll".to_owned())?;
        Ok(ready > 0)
    }

    /// Creates a topic and returns its id. Retries while the broker is not ready.
    pub fn create_topic(&mut self, name: &str, partitions: i32, settings: &[(&str, &str)]) -> Result<Uuid> {
        let frame = frames::create_topic(name, partitions, settings);
        self.until_done(|control| frames::created_topic(control.call(&frame)?))
    }

    /// Deletes a topic.
    pub fn delete_topic(&mut self, name: &str) -> Result<()> {
        frames::deleted_topic(self.call(&frames::delete_topic(name))?)
    }

    /// Sets configs of a topic.
    pub fn alter_topic(&mut self, name: &str, settings: &[(&str, &str)]) -> Result<()> {
        frames::altered_topic(self.call(&frames::alter_topic(name, settings))?)
    }

    /// Produces one batch and returns its base offset. Retries while the partition has no leader.
    pub fn produce(&mut self, topic: Uuid, partition: i32, batch: &[u8]) -> Result<i64> {
        let frame = frames::produce(topic, partition, batch);
        self.until_done(|control| frames::produced(&control.call(&frame)?))
    }

    /// Waits until a group has a coordinator.
    pub fn find_coordinator(&mut self, group: &str) -> Result<()> {
        let frame = frames::find_coordinator(group);
        self.until_done(|control| frames::found_coordinator(control.call(&frame)?))
    }

    /// Sends InitProducerId for a transactional id. Retries while it has no coordinator.
    pub fn init_producer(&mut self, id: &str) -> Result<()> {
        let frame = frames::init_producer(id);
        self.until_done(|control| frames::inited_producer(control.call(&frame)?))
    }

    /// Commits offsets for a topic's first `partitions` partitions. Retries while the group has no
    /// coordinator.
    pub fn commit(&mut self, group: &str, topic: Uuid, partitions: i32) -> Result<()> {
        self.find_coordinator(group)?;
        let frame = frames::commit(group, topic, partitions, 0);
        self.until_done(|control| frames::committed(&control.call(&frame)?))
    }

    /// Joins a group as its only, static member, and returns the generation and member id. Retries while the
    /// group has no coordinator.
    pub fn join(&mut self, group: &str, session_ms: i32) -> Result<(i32, String)> {
        self.find_coordinator(group)?;
        let frame = frames::join(group, session_ms);
        self.until_done(|control| frames::joined(control.call(&frame)?))
    }

    /// Retries a request after retriable error codes and connection errors.
    fn until_done<T>(&mut self, mut what: impl FnMut(&mut Self) -> Result<T>) -> Result<T> {
        let begin = Instant::now();
        loop {
            let error = match what(self) {
                Ok(done) => return Ok(done),
                Err(error) => error,
            };
            let again = match &error {
                Error::Refused { code, .. } => code.retriable(),
                Error::Io { .. } => true,
                Error::Answer(_) | Error::Usage(_) => false,
            };
            if !again || begin.elapsed() > PATIENCE {
                return Err(error);
            }
            thread::sleep(RETRY);
            if matches!(error, Error::Io { .. }) {
                *self = Self::connect_when_up(self.address, || true)?;
            }
        }
    }
}

fn open(address: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect_timeout(&address, PATIENCE)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok(stream)
}

fn read_response(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length) as usize;
    if length > ANSWER_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a response of {length} bytes")));
    }
    let mut answer = vec![0; length];
    stream.read_exact(&mut answer)?;
    Ok(Bytes::from(answer))
}
