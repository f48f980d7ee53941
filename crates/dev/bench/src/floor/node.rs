//! The event loop of one node of the floor.
//!
//! Clients speak the Produce and Fetch of [`crate::frames::many_partitions`]. Followers pull as in Kafka, but in frames of
//! their own:
//! ```text
//! request   | size i32 | REPLICATE i16 | follower i32 | (partition i32, log end offset i64)… |
//! response  | size i32 | (partition i32, length i32, batches)… |
//! ```

use std::collections::{BTreeMap, VecDeque};
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::partition::Partition;
use super::{NODES, PARTITIONS};
use crate::error::{Error, Result, Tried};
use crate::frames::{CORRELATION_AT, FETCH, HEADER_SIZE, PRODUCE};

const REPLICATE: i16 = 1000;
const INPUT_BYTES: usize = 256 << 10;
/// A fetch without records expires at most this late.
const TICK: Timespec = Timespec { tv_sec: 0, tv_nsec: 100_000_000 };

pub(super) struct Node {
    replicas: Replicas,
    listener: TcpListener,
    connections: Vec<Connection>,
}

struct Replicas {
    /// This node.
    id: usize,
    partitions: Vec<Partition>,
}

struct Connection {
    stream: TcpStream,
    input: Vec<u8>,
    filled: usize,
    output: Vec<u8>,
    peer: Peer,
}

/// Who is at the other end, and what waits for it.
enum Peer {
    Leader,
    Follower { id: usize, is_parked: bool },
    Client(Client),
}

#[derive(Default)]
struct Client {
    /// The correlation id of each request, and the offsets that its partitions must commit.
    produces: VecDeque<(i32, Vec<(usize, i64)>)>,
    /// The correlation id and the deadline.
    parked_fetch: Option<(i32, Instant)>,
    fetch_offsets: BTreeMap<usize, i64>,
}

/// The unread part of a frame. A short frame panics, because only the loads send any.
struct Fields<'a>(&'a mut [u8]);

impl Node {
    pub(super) fn new(
        id: usize,
        dir: &Path,
        listener: TcpListener,
        addresses: &[SocketAddr],
    ) -> Result<Self> {
        let create = |index| Partition::create(&dir.join(format!("{id}-{index}.log")));
        let partitions = (0..PARTITIONS).map(create).collect::<Result<_>>()?;
        let mut node = Self { replicas: Replicas { id, partitions }, listener, connections: Vec::new() };
        for leader in [1, 2].map(|step| addresses[(id + step) % NODES]) {
            let stream = TcpStream::connect(leader).tried(|| format!("connect to {leader}"))?;
            let mut connection = Connection::new(stream, Peer::Leader)?;
            node.replicas.replicate(Fields(&mut []), &mut connection.output)?;
            node.connections.push(connection);
        }
        Ok(node)
    }

    /// Serves until `lifeline` closes.
    pub(super) fn run(mut self, lifeline: &impl AsFd) -> Result<()> {
        loop {
            let now = Instant::now();
            for connection in &mut self.connections {
                connection.respond(&self.replicas, now)?;
            }
            let mut polled =
                vec![PollFd::new(lifeline, PollFlags::IN), PollFd::new(&self.listener, PollFlags::IN)];
            polled.extend(self.connections.iter().map(Connection::interest));
            poll(&mut polled, Some(&TICK)).map_err(std::io::Error::from).tried(|| "poll".to_owned())?;
            let is_readable = |polled: &PollFd<'_>| !(polled.revents() - PollFlags::OUT).is_empty();
            let readable: Vec<bool> = polled.iter().map(is_readable).collect();
            if readable[0] {
                return Ok(());
            }
            for index in (0..self.connections.len()).rev() {
                if readable[2 + index] && !self.connections[index].receive(&mut self.replicas, now)? {
                    self.connections.remove(index);
                }
            }
            if readable[1] {
                let (stream, _) = self.listener.accept().tried(|| "accept".to_owned())?;
                self.connections.push(Connection::new(stream, Peer::Client(Client::default()))?);
            }
        }
    }
}

impl Connection {
    fn new(stream: TcpStream, peer: Peer) -> Result<Self> {
        stream
            .set_nodelay(true)
            .and_then(|()| stream.set_nonblocking(true))
            .tried(|| "set up a socket".to_owned())?;
        Ok(Self { stream, input: vec![0; INPUT_BYTES], filled: 0, output: Vec::new(), peer })
    }

    fn interest(&self) -> PollFd<'_> {
        let writing = if self.output.is_empty() { PollFlags::empty() } else { PollFlags::OUT };
        PollFd::new(&self.stream, PollFlags::IN | writing)
    }

    /// Reads once, and handles the whole frames. Returns false if the connection has closed.
    fn receive(&mut self, replicas: &mut Replicas, now: Instant) -> Result<bool> {
        match self.stream.read(&mut self.input[self.filled..]) {
            Ok(count @ 1..) => self.filled += count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Ok(0) | Err(_) => return Ok(false),
        }
        let mut start = 0;
        while let Some(size) =
            self.input[start..self.filled].first_chunk().map(|size| u32::from_be_bytes(*size))
        {
            let end = start + 4 + size as usize;
            if end > self.filled {
                break;
            }
            self.peer.handle(&mut self.input[start..end], replicas, &mut self.output, now)?;
            start = end;
        }
        self.input.copy_within(start..self.filled, 0);
        self.filled -= start;
        if self.filled == self.input.len() {
            self.input.resize(2 * self.filled, 0);
        }
        Ok(true)
    }

    /// Completes what has waited, and sends with one call.
    fn respond(&mut self, replicas: &Replicas, now: Instant) -> Result<()> {
        match &mut self.peer {
            Peer::Follower { id, is_parked } if *is_parked => {
                *is_parked = !replicas.feed(*id, &mut self.output)?
            }
            Peer::Client(client) => {
                client.acknowledge(replicas, &mut self.output);
                client.complete_fetch(replicas, &mut self.output, now)?;
            }
            Peer::Leader | Peer::Follower { .. } => {}
        }
        if !self.output.is_empty() {
            // The next read notices a closed connection.
            let sent = self.stream.write(&self.output).unwrap_or(0);
            self.output.drain(..sent);
        }
        Ok(())
    }
}

impl Peer {
    /// Handles a frame with its size prefix.
    fn handle(
        &mut self,
        frame: &mut [u8],
        replicas: &mut Replicas,
        out: &mut Vec<u8>,
        now: Instant,
    ) -> Result<()> {
        if matches!(self, Self::Leader) {
            return replicas.replicate(Fields(&mut frame[4..]), out);
        }
        let mut fields = Fields(&mut frame[4..]);
        let api = i16::from_be_bytes(fields.array());
        if api == REPLICATE {
            let id = fields.index();
            while !fields.0.is_empty() {
                let partition = fields.index();
                replicas.partitions[partition].ends[id] = i64::from_be_bytes(fields.array());
            }
            *self = Self::Follower { id, is_parked: true };
            return Ok(());
        }
        let correlation_id = i32::from_be_bytes(Fields(&mut frame[CORRELATION_AT..]).array());
        let body = Fields(&mut frame[HEADER_SIZE..]);
        match (self, api) {
            (Self::Client(client), PRODUCE) => client.produce(correlation_id, body, replicas),
            (Self::Client(client), FETCH) => {
                client.fetch(correlation_id, body, now);
                Ok(())
            }
            _ => Err(Error::Answer(format!("the floor does not serve API {api}"))),
        }
    }
}

impl Replicas {
    /// Appends a leader's response, and writes the next request to it.
    fn replicate(&mut self, mut response: Fields<'_>, out: &mut Vec<u8>) -> Result<()> {
        let frame = begin_frame(out);
        out.extend(REPLICATE.to_be_bytes());
        out.extend((self.id as u32).to_be_bytes());
        while !response.0.is_empty() {
            let index = response.index();
            let length = response.index();
            let partition = &mut self.partitions[index];
            partition.append(self.id, response.take(length))?;
            out.extend((index as u32).to_be_bytes());
            out.extend(partition.ends[self.id].to_be_bytes());
        }
        end_frame(out, frame);
        Ok(())
    }

    /// Writes a response with what a follower lacks. Returns false if that is nothing.
    fn feed(&self, follower: usize, out: &mut Vec<u8>) -> Result<bool> {
        let led = self.partitions.iter().enumerate().skip(self.id).step_by(NODES);
        let mut behind =
            led.filter(|(_, partition)| partition.ends[follower] < partition.ends[self.id]).peekable();
        if behind.peek().is_none() {
            return Ok(false);
        }
        let frame = begin_frame(out);
        for (index, partition) in behind {
            let length = partition.bytes_between(partition.ends[follower], partition.ends[self.id]);
            out.extend((index as u32).to_be_bytes());
            out.extend((length as u32).to_be_bytes());
            partition.read(partition.ends[follower], length, out)?;
        }
        end_frame(out, frame);
        Ok(true)
    }
}

impl Client {
    fn produce(&mut self, correlation_id: i32, mut body: Fields<'_>, replicas: &mut Replicas) -> Result<()> {
        body.take(1 + 2 + 4 + 1 + 16); // transactional id, acks, timeout, one topic
        let mut awaited = Vec::new();
        for _ in 0..body.compact_length() {
            let index = body.index();
            let length = body.compact_length();
            let partition = &mut replicas.partitions[index];
            partition.append(replicas.id, body.take(length))?;
            awaited.push((index, partition.ends[replicas.id]));
            body.take(1); // tags
        }
        self.produces.push_back((correlation_id, awaited));
        Ok(())
    }

    fn acknowledge(&mut self, replicas: &Replicas, out: &mut Vec<u8>) {
        let is_committed = |&(index, end): &(usize, i64)| replicas.partitions[index].high_watermark() >= end;
        while let Some((correlation_id, awaited)) =
            self.produces.pop_front_if(|(_, awaited)| awaited.iter().all(is_committed))
        {
            let frame = begin_response(out, correlation_id);
            begin_topic(out, awaited.len());
            for (index, _) in awaited {
                out.extend((index as u32).to_be_bytes());
                out.extend([0; 2 + 3 * 8]); // no error; two offsets and a time
                out.extend([1, 0, 0]); // no record errors, message or tags
            }
            out.extend([0; 1 + 4 + 1]); // tags, throttle time, tags
            end_frame(out, frame);
        }
    }

    fn fetch(&mut self, correlation_id: i32, mut body: Fields<'_>, now: Instant) {
        let wait = Duration::from_millis(body.index() as u64);
        body.take(4 + 4 + 1 + 4 + 4 + 1 + 16); // limits, isolation, session, one topic
        for _ in 0..body.compact_length() {
            let index = body.index();
            body.take(4); // leader epoch
            self.fetch_offsets.insert(index, i64::from_be_bytes(body.array()));
            body.take(4 + 8 + 4 + 1); // last epoch, log start offset, limit, tags
        }
        self.parked_fetch = Some((correlation_id, now + wait));
    }

    fn complete_fetch(&mut self, replicas: &Replicas, out: &mut Vec<u8>, now: Instant) -> Result<()> {
        let Some((correlation_id, deadline)) = self.parked_fetch else { return Ok(()) };
        let offsets = self.fetch_offsets.iter();
        let readable =
            offsets.filter(|(index, offset)| **offset < replicas.partitions[**index].high_watermark());
        let count = readable.clone().count();
        if count == 0 && now < deadline {
            return Ok(());
        }
        self.parked_fetch = None;
        let frame = begin_response(out, correlation_id);
        out.extend([0; 4 + 2]); // throttle time, no error
        out.extend(1_i32.to_be_bytes()); // session
        begin_topic(out, count);
        for (&index, &offset) in readable {
            let partition = &replicas.partitions[index];
            let length = partition.bytes_between(offset, partition.high_watermark());
            out.extend((index as u32).to_be_bytes());
            out.extend([0; 2 + 3 * 8 + 1]); // no error, three offsets, no aborted transactions
            out.extend((-1_i32).to_be_bytes()); // preferred replica
            put_compact_length(out, length);
            partition.read(offset, length, out)?;
            out.push(0); // tags
        }
        out.extend([0, 0]); // tags of the topic and the response
        end_frame(out, frame);
        Ok(())
    }
}

impl<'a> Fields<'a> {
    fn take(&mut self, length: usize) -> &'a mut [u8] {
        self.0.split_off_mut(..length).expect("the loads send whole frames")
    }

    fn array<const LENGTH: usize>(&mut self) -> [u8; LENGTH] {
        (&*self.take(LENGTH)).try_into().expect("it has that length")
    }

    /// Reads four bytes.
    fn index(&mut self) -> usize {
        u32::from_be_bytes(self.array()) as usize
    }

    /// Reads a length that is sent plus one, as an unsigned varint.
    fn compact_length(&mut self) -> usize {
        let mut value = 0;
        for shift in (0..).step_by(7) {
            let [byte] = self.array();
            value |= usize::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        value - 1
    }
}

fn put_compact_length(out: &mut Vec<u8>, length: usize) {
    let mut rest = length + 1;
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

/// Returns the position to pass to [`end_frame`].
fn begin_frame(out: &mut Vec<u8>) -> usize {
    out.extend([0; 4]);
    out.len()
}

fn begin_response(out: &mut Vec<u8>, correlation_id: i32) -> usize {
    let frame = begin_frame(out);
    out.extend(correlation_id.to_be_bytes());
    out.push(0); // tags
    frame
}

/// Begins the only topic, whose id no load checks.
fn begin_topic(out: &mut Vec<u8>, partition_count: usize) {
    put_compact_length(out, 1);
    out.extend([0; 16]);
    put_compact_length(out, partition_count);
}

fn end_frame(out: &mut [u8], frame: usize) {
    let size = (out.len() - frame) as u32;
    out[frame - 4..frame].copy_from_slice(&size.to_be_bytes());
}
