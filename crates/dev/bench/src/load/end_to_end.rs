//! End-to-end latency: single records at a steady rate, produced on one connection and fetched on another.
//!
//! The consumer always has a fetch parked at the broker. The load is open-loop: a send does not wait for
//! earlier responses, so a slow broker gets the same rate as a fast one.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::{Outcome, Topic, VALUE_SIZE, topic};
use crate::batch;
use crate::error::{Error, Result, Tried};
use crate::frames::{self, FetchTerms};
use crate::histogram::Histogram;

/// How long the last records may take to arrive.
const DRAIN: Duration = Duration::from_secs(10);

/// The load.
#[derive(Clone, Debug)]
pub struct EndToEnd {
    /// Records of 1 KiB per second.
    pub rate: u32,
    /// How long to send.
    pub duration: Duration,
}

/// The most records in one request.
const BATCH_MAX: u32 = 128;

impl EndToEnd {
    pub(super) fn prepare(&self, address: SocketAddr, name: &str) -> Result<Topic> {
        topic(address, name, 1, &[], &batch::prebuilt(1, VALUE_SIZE))
    }

    pub(super) fn run(&self, address: SocketAddr, topic: &Topic) -> Result<Outcome> {
        self.run_with(address, topic, usize::MAX, |_| {})
    }

    /// Runs with acks=all. Like a producer with `linger.ms=0`, it batches the records that come due while five requests are in flight.
    pub(crate) fn run_replicated(&self, address: SocketAddr, topic: &Topic) -> Result<Outcome> {
        self.run_with(address, topic, 5, frames::await_all_replicas)
    }

    fn run_with(
        &self,
        address: SocketAddr,
        topic: &Topic,
        in_flight_max: usize,
        change: impl Fn(&mut [u8]),
    ) -> Result<Outcome> {
        assert!(self.rate > 0);
        let frame = |records| {
            let mut frame = frames::produce(topic.id, 0, &batch::prebuilt(records, VALUE_SIZE));
            change(&mut frame);
            frame
        };
        let requests: Vec<_> =
            (1..=if in_flight_max == usize::MAX { 1 } else { BATCH_MAX }).map(frame).collect();
        let (mut in_flight, mut unsent) = (0, 0);
        let mut producer = Side::connect(address)?;
        let mut consumer = Side::connect(address)?;
        let mut fetch = frames::fetch(topic.id, 0, topic.log_end, FetchTerms::default());
        consumer.outbound.extend(&fetch);
        consumer.send()?;

        let count = u64::from(self.rate) * self.duration.as_millis() as u64 / 1000;
        let interval = Duration::from_secs(1) / self.rate;
        let mut sent: Vec<Instant> = Vec::with_capacity(count as usize);
        let mut latency = Histogram::default();
        let begin = Instant::now();
        while latency.count() < count {
            let next = begin + interval * sent.len() as u32;
            while unsent > 0 && in_flight < in_flight_max {
                let records = requests.len().min(unsent);
                producer.outbound.extend(&requests[records - 1]);
                producer.send()?;
                (in_flight, unsent) = (in_flight + 1, unsent - records);
            }
            let now = Instant::now();
            if (sent.len() as u64) < count && now >= next {
                sent.push(now);
                unsent += 1;
                continue;
            }
            let waiting = if (sent.len() as u64) < count { next - now } else { DRAIN };
            let (producer_ready, consumer_ready) = wait(&producer, &consumer, waiting)?;
            if consumer_ready {
                consumer.receive()?;
                let now = Instant::now();
                while let Some(answer) = consumer.next_answer() {
                    let head = frames::fetched(&answer)?;
                    let records = &answer[head.records_at..];
                    let at = offset_of(&fetch);
                    let until =
                        batch::next_offset(&records[..head.records_length.min(records.len())]).unwrap_or(at);
                    for offset in at..until {
                        let index = (offset - topic.log_end) as usize;
                        let begun = sent
                            .get(index)
                            .ok_or_else(|| Error::Answer("a record that was never sent".to_owned()))?;
                        latency.note(now - *begun);
                    }
                    set_offset(&mut fetch, until);
                    consumer.outbound.extend(&fetch);
                }
                consumer.send()?;
            }
            if producer_ready {
                producer.receive()?;
                while let Some(answer) = producer.next_answer() {
                    frames::produced(&answer)?;
                    in_flight -= 1;
                }
                producer.send()?;
            }
            if sent.len() as u64 == count && begin.elapsed() > self.duration + DRAIN {
                return Err(Error::Answer(format!(
                    "{} of {count} records did not arrive",
                    count - latency.count()
                )));
            }
        }
        let (bytes, elapsed) = (count * VALUE_SIZE as u64, begin.elapsed());
        Ok(Outcome { bytes, requests: count, elapsed, latency, parts: None })
    }
}

/// Waits until a socket is ready or `waiting` has elapsed. Returns which of the two are ready.
fn wait(producer: &Side, consumer: &Side, waiting: Duration) -> Result<(bool, bool)> {
    let mut fds = [
        PollFd::new(&producer.stream, producer.interest()),
        PollFd::new(&consumer.stream, consumer.interest()),
    ];
    let waiting = Timespec { tv_sec: waiting.as_secs() as i64, tv_nsec: i64::from(waiting.subsec_nanos()) };
    poll(&mut fds, Some(&waiting)).tried(|| "poll".to_owned())?;
    Ok((!fds[0].revents().is_empty(), !fds[1].revents().is_empty()))
}

fn offset_of(fetch: &[u8]) -> i64 {
    let at = frames::FETCH_OFFSET_AT;
    i64::from_be_bytes(fetch[at..at + 8].try_into().expect("eight bytes"))
}

fn set_offset(fetch: &mut [u8], offset: i64) {
    let at = frames::FETCH_OFFSET_AT;
    fetch[at..at + 8].copy_from_slice(&offset.to_be_bytes());
}

/// A non-blocking connection with its send and receive buffers.
struct Side {
    stream: TcpStream,
    outbound: Vec<u8>,
    inbound: Vec<u8>,
}

impl Side {
    fn connect(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).tried(|| format!("connect to {address}"))?;
        stream
            .set_nodelay(true)
            .and_then(|()| stream.set_nonblocking(true))
            .tried(|| "set up a socket".to_owned())?;
        Ok(Self { stream, outbound: Vec::new(), inbound: Vec::new() })
    }

    fn interest(&self) -> PollFlags {
        if self.outbound.is_empty() { PollFlags::IN } else { PollFlags::IN | PollFlags::OUT }
    }

    fn send(&mut self) -> Result<()> {
        while !self.outbound.is_empty() {
            match self.stream.write(&self.outbound) {
                Ok(written) => drop(self.outbound.drain(..written)),
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
                Err(source) => return Err(Error::Io { what: "send".to_owned(), source }),
            }
        }
        Ok(())
    }

    fn receive(&mut self) -> Result<()> {
        let mut bytes = [0; 64 << 10];
        match self.stream.read(&mut bytes) {
            Ok(0) => Err(Error::Answer("the connection closed".to_owned())),
            Ok(count) => {
                self.inbound.extend(&bytes[..count]);
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(()),
            Err(source) => Err(Error::Io { what: "receive".to_owned(), source }),
        }
    }

    /// Removes and returns the first complete response, without its length prefix.
    fn next_answer(&mut self) -> Option<Vec<u8>> {
        let length = u32::from_be_bytes(*self.inbound.first_chunk()?) as usize;
        let answer = self.inbound.get(4..4 + length)?.to_vec();
        self.inbound.drain(..4 + length);
        Some(answer)
    }
}
