//! One connection with several identical requests in flight: as many as allowed, or on a schedule
//! ([`Pipeline::open`]).
//!
//! The frames differ only in the correlation id, so a ring holds `depth` contiguous copies and each write may
//! cover any number of bytes:
//! ```text
//!         acked            written            acked + depth
//! ──────────┬─────────────────┬─────────────────────┬────────► requests (ring slot: modulo depth)
//!           │  in flight      │ may be sent         │ waits for an ack
//! ```
//! Invariant: responses arrive in request order, or the run fails.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::error::{Error, Result, Tried};
use crate::frames;
use crate::histogram::Histogram;

/// The maximum size of a response.
const ANSWER_MAX: usize = 64 << 10;
/// The timeout for any response.
const PATIENCE: Timespec = Timespec { tv_sec: 60, tv_nsec: 0 };

/// Checks a response, without its length prefix, for errors.
type Check = fn(&[u8]) -> Result<()>;

/// The connection.
pub(super) struct Pipeline {
    stream: TcpStream,
    check: Check,
    ring: Vec<u8>,
    frame_size: usize,
    depth: u64,
    /// The total bytes written to the socket.
    written: u64,
    /// The number of requests that have their response.
    acked: u64,
    /// The total number of requests to send, or `u64::MAX` until the pipeline is closed.
    closed_at: u64,
    /// When each request is due, for an open-loop load.
    schedule: Option<Schedule>,
    /// The start time, or due time, of each request in flight.
    begun: VecDeque<Instant>,
    inbound: Vec<u8>,
    filled: usize,
    /// Whether the last write would have blocked.
    pub(super) blocked: bool,
}

/// A fixed interval between requests.
#[derive(Clone, Copy)]
pub(super) struct Schedule {
    pub(super) begin: Instant,
    pub(super) interval: Duration,
}

impl Schedule {
    /// Returns when a request is due. The first is number 0.
    pub(super) fn due(&self, request: u64) -> Instant {
        self.begin + Duration::from_nanos(self.interval.as_nanos() as u64 * request)
    }

    /// Returns how many requests are due at or before `now`.
    pub(super) fn due_by(&self, now: Instant) -> u64 {
        match now.checked_duration_since(self.begin) {
            Some(passed) => (passed.as_nanos() / self.interval.as_nanos()) as u64 + 1,
            None => 0,
        }
    }
}

impl Pipeline {
    /// Connects. `frame` is the request to repeat, and `check` validates each response.
    pub(super) fn connect(address: SocketAddr, frame: &[u8], depth: u32, check: Check) -> Result<Self> {
        assert!(depth > 0);
        let stream = TcpStream::connect(address).tried(|| format!("connect to {address}"))?;
        stream
            .set_nodelay(true)
            .and_then(|()| stream.set_nonblocking(true))
            .tried(|| "set up a socket".into())?;
        let mut ring = frame.repeat(depth as usize);
        for slot in 0..depth as usize {
            patch_correlation(&mut ring[slot * frame.len()..], slot as u64);
        }
        Ok(Self {
            stream,
            check,
            ring,
            frame_size: frame.len(),
            depth: u64::from(depth),
            written: 0,
            acked: 0,
            closed_at: u64::MAX,
            schedule: None,
            begun: VecDeque::with_capacity(depth as usize),
            inbound: vec![0; ANSWER_MAX],
            filled: 0,
            blocked: false,
        })
    }

    /// Makes the load open-loop: a request starts only when it is due, and its latency counts from then,
    /// however late it is sent.
    pub(super) fn open(&mut self, schedule: Schedule) {
        assert_eq!(self.begun_count(), 0, "before the first request");
        self.schedule = Some(schedule);
    }

    pub(super) fn stream(&self) -> &TcpStream {
        &self.stream
    }

    pub(super) fn acked(&self) -> u64 {
        self.acked
    }

    /// Stops starting new requests. Those that have started are completed.
    pub(super) fn close(&mut self) {
        self.closed_at = self.closed_at.min(self.begun_count());
    }

    pub(super) fn is_done(&self) -> bool {
        self.acked == self.closed_at
    }

    /// Writes as many requests as the depth, the schedule and the socket allow.
    pub(super) fn send(&mut self) -> Result<()> {
        let frame_size = self.frame_size as u64;
        self.blocked = false;
        loop {
            let now = Instant::now();
            let due = self.schedule.map_or(u64::MAX, |schedule| schedule.due_by(now));
            let allowed = (self.acked + self.depth).min(self.closed_at).min(due) * frame_size;
            if self.written >= allowed {
                return Ok(());
            }
            let from = (self.written % (self.depth * frame_size)) as usize;
            let until = (from + (allowed - self.written) as usize).min(self.ring.len());
            let written = match self.stream.write(&self.ring[from..until]) {
                Ok(written) => written as u64,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {
                    self.blocked = true;
                    return Ok(());
                }
                Err(source) => return Err(Error::Io { what: "send a request".to_owned(), source }),
            };
            self.written += written;
            while self.begun_count() * frame_size < self.written {
                let begun = self.schedule.map_or(now, |schedule| schedule.due(self.begun_count()));
                self.begun.push_back(begun);
            }
        }
    }

    /// Reads the available responses and records their latencies.
    pub(super) fn receive(&mut self, latency: &mut Histogram) -> Result<()> {
        let count = match self.stream.read(&mut self.inbound[self.filled..]) {
            Ok(0) => Err(io::Error::from(ErrorKind::UnexpectedEof)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            other => other,
        };
        self.filled += count.tried(|| "read a response".to_owned())?;
        let now = Instant::now();
        let mut at = 0;
        while let Some(answer) = next_frame(&self.inbound[at..self.filled])? {
            at += 4 + answer.len();
            let correlation_id = i32::from_be_bytes(answer[..4].try_into().expect("checked to be longer"));
            if correlation_id != self.acked as i32 {
                return Err(Error::Answer(format!(
                    "correlation id {correlation_id} instead of {}",
                    self.acked
                )));
            }
            (self.check)(answer)?;
            let Some(begun) = self.begun.pop_front() else {
                return Err(Error::Answer("a response without a request".to_owned()));
            };
            latency.note(now.saturating_duration_since(begun));
            // Reuse the free slot for the request that is `depth` further on.
            let slot = (self.acked % self.depth) as usize;
            patch_correlation(&mut self.ring[slot * self.frame_size..], self.acked + self.depth);
            self.acked += 1;
        }
        self.inbound.copy_within(at..self.filled, 0);
        self.filled -= at;
        Ok(())
    }

    pub(super) fn begun_count(&self) -> u64 {
        self.acked + self.begun.len() as u64
    }
}

/// Sends on all pipelines until `is_over`, drains the requests in flight, and returns the elapsed time.
pub(super) fn run(
    pipelines: &mut [Pipeline],
    latency: &mut Histogram,
    mut is_over: impl FnMut(Duration, &Histogram) -> bool,
) -> Result<Duration> {
    let begin = Instant::now();
    for pipeline in &mut *pipelines {
        pipeline.send()?;
    }
    while !pipelines.iter().all(Pipeline::is_done) {
        turn(pipelines, latency)?;
        if is_over(begin.elapsed(), latency) {
            pipelines.iter_mut().for_each(Pipeline::close);
        }
    }
    Ok(begin.elapsed())
}

/// Waits until a connection is ready, and then receives and sends on each ready one.
fn turn(pipelines: &mut [Pipeline], latency: &mut Histogram) -> Result<()> {
    let mut fds: Vec<PollFd<'_>> = pipelines
        .iter()
        .map(|pipeline| {
            let writable = if pipeline.blocked { PollFlags::OUT } else { PollFlags::empty() };
            PollFd::new(pipeline.stream(), PollFlags::IN | writable)
        })
        .collect();
    if poll(&mut fds, Some(&PATIENCE)).tried(|| "poll".to_owned())? == 0 {
        return Err(Error::Answer("no response for a minute".to_owned()));
    }
    let ready: Vec<PollFlags> = fds.iter().map(PollFd::revents).collect();
    for (pipeline, ready) in pipelines.iter_mut().zip(ready) {
        if ready.intersects(PollFlags::IN | PollFlags::ERR | PollFlags::HUP) {
            pipeline.receive(latency)?;
        }
        if !ready.is_empty() {
            pipeline.send()?;
        }
    }
    Ok(())
}

fn patch_correlation(frame: &mut [u8], request: u64) {
    let at = frames::CORRELATION_AT;
    frame[at..at + 4].copy_from_slice(&(request as i32).to_be_bytes());
}

/// Returns the first response in `bytes` without its length prefix, if it is complete.
fn next_frame(bytes: &[u8]) -> Result<Option<&[u8]>> {
    let Some((length, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_be_bytes(*length) as usize;
    if !(5..=ANSWER_MAX - 4).contains(&length) {
        return Err(Error::Answer(format!("a response of {length} bytes")));
    }
    Ok(rest.get(..length))
}
