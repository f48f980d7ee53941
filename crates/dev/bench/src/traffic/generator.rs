//! Producers with prebuilt requests, and a consumer at the tail of each broker. Each connection has a thread.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, ScopedJoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base::uuid::Uuid;
use bytes::Bytes;
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use crate::control::Control;
use crate::error::{Error, Result};
use crate::floor;
use crate::frames::many_partitions::{self, SessionFetch};
use crate::histogram::Histogram;

const IN_FLIGHT_MAX: usize = 5;

/// The shape of a load.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) connections_per_broker: usize,
    pub(super) batches_per_request: usize,
    pub(super) records_per_batch: usize,
    pub(super) compression: Compression,
    /// In all; `None` is as fast as the brokers respond.
    pub(super) records_per_second: Option<f64>,
    pub(super) has_consumer: bool,
}

/// A topic, and the end offsets of the partitions that each broker leads.
pub(super) struct LedTopic {
    pub(super) id: Uuid,
    pub(super) ends: BTreeMap<SocketAddr, BTreeMap<i32, i64>>,
}

pub(super) struct Outcome {
    pub(super) records: u64,
    pub(super) elapsed: Duration,
    /// From each request's scheduled time to its response.
    pub(super) latency: Histogram,
}

/// When one connection sends.
#[derive(Clone, Copy)]
struct Schedule {
    start: Instant,
    end: Instant,
    interval: Option<Duration>,
}

impl LedTopic {
    /// Returns the empty topic of a floor with these nodes.
    pub(super) fn of_floor(nodes: &[SocketAddr]) -> Self {
        let led = |node: usize| {
            (node..floor::PARTITIONS).step_by(floor::NODES).map(|index| (index as i32, 0)).collect()
        };
        Self {
            id: Uuid::ONE,
            ends: nodes.iter().enumerate().map(|(node, address)| (*address, led(node))).collect(),
        }
    }
}

impl Shape {
    /// Runs the load. It fails unless the consumer reads exactly as many records as were acknowledged.
    pub(super) fn run(&self, topic: &mut LedTopic, duration: Duration) -> Result<Outcome> {
        let id = topic.id;
        let requests: Vec<_> =
            topic.ends.iter().map(|(leader, ends)| (*leader, self.requests(id, ends))).collect();
        let is_done = &AtomicBool::new(false);
        thread::scope(|scope| {
            let consumed = topic.ends.iter_mut().filter(|_| self.has_consumer);
            let consumers: Vec<_> = consumed
                .map(|(leader, ends)| scope.spawn(move || consume(*leader, id, ends, is_done)))
                .collect();
            let outcome = self.run_producers(&requests, duration);
            is_done.store(true, Ordering::Release);
            let outcome = outcome?;
            let read: u64 = consumers.into_iter().map(join).sum::<Result<_>>()?;
            if self.has_consumer && read != outcome.records {
                return Err(Error::Answer(format!(
                    "{read} records were read of {} acknowledged",
                    outcome.records
                )));
            }
            Ok(outcome)
        })
    }

    fn run_producers(&self, requests: &[(SocketAddr, Vec<Vec<u8>>)], duration: Duration) -> Result<Outcome> {
        let connections = self.connections_per_broker * requests.len();
        let records_per_request = self.batches_per_request * self.records_per_batch;
        let gap =
            self.records_per_second.map(|rate| Duration::from_secs_f64(records_per_request as f64 / rate));
        let start = Instant::now();
        thread::scope(|scope| {
            let mut producers = Vec::new();
            for (index, (leader, requests)) in requests.iter().cycle().take(connections).enumerate() {
                let schedule = Schedule {
                    start: start + gap.unwrap_or_default() * index as u32,
                    end: start + duration,
                    interval: gap.map(|gap| gap * connections as u32),
                };
                producers.push(
                    scope.spawn(move || produce(*leader, requests.iter().cycle().skip(index), schedule)),
                );
            }
            let mut latency = Histogram::default();
            for producer in producers {
                latency.merge(&join(producer)?);
            }
            Ok(Outcome {
                records: latency.count() * records_per_request as u64,
                elapsed: start.elapsed(),
                latency,
            })
        })
    }

    /// Returns requests that together cover one broker's partitions evenly.
    fn requests(&self, topic: Uuid, ends: &BTreeMap<i32, i64>) -> Vec<Vec<u8>> {
        let mut partitions = ends.keys().cycle();
        let mut requests = Vec::new();
        for _ in 0..ends.len() {
            let chosen = partitions.by_ref().take(self.batches_per_request);
            let batches: Vec<_> = chosen.map(|partition| (*partition, self.batch(*partition))).collect();
            requests.push(many_partitions::produce(topic, &batches));
        }
        requests
    }

    fn batch(&self, partition: i32) -> Bytes {
        let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64);
        let mut builder = BatchBuilder::new(self.compression);
        for record in 0..self.records_per_batch {
            builder.append(
                now_ms,
                Some(&record.to_be_bytes()),
                Some(readings(partition, record).as_bytes()),
                &[],
            );
        }
        builder.finish()
    }
}

/// Returns about 510 bytes of JSON, with repeated names and varying numbers.
fn readings(partition: i32, record: usize) -> String {
    let reading = |index: u32| {
        let bits = BuildHasherDefault::<DefaultHasher>::default().hash_one((partition, record, index));
        let celsius = f64::from(bits as u16) / 1000.0;
        format!(
            r#"{{"sensor":"{:06x}","celsius":{celsius:.2},"battery":{},"state":"online"}}"#,
            bits >> 40,
            bits % 10
        )
    };
    format!("[{}]", (0..8).map(reading).collect::<Vec<_>>().join(","))
}

fn produce<'a>(
    leader: SocketAddr,
    requests: impl Iterator<Item = &'a Vec<u8>>,
    schedule: Schedule,
) -> Result<Histogram> {
    let mut connection = Control::connect(leader)?;
    let mut latency = Histogram::default();
    let mut in_flight: VecDeque<Instant> = VecDeque::new();
    for (sent, request) in (0..).zip(requests) {
        let due = schedule.interval.map(|interval| schedule.start + interval * sent);
        let is_over = sent > 0 && Instant::now() >= schedule.end;
        while let Some(scheduled) = in_flight.front() {
            let must_wait = is_over || in_flight.len() == IN_FLIGHT_MAX;
            if !must_wait && !due.map_or(Ok(false), |due| connection.has_response_by(due))? {
                break;
            }
            many_partitions::check_produced(connection.receive()?)?;
            latency.note(scheduled.elapsed());
            in_flight.pop_front();
        }
        if is_over {
            break;
        }
        let due = due.unwrap_or_else(Instant::now);
        thread::sleep(due.saturating_duration_since(Instant::now()));
        in_flight.push_back(due);
        connection.send(request)?;
    }
    Ok(latency)
}

/// Advances `offsets` until the producers are done and a fetch has no records. Returns the number of records.
fn consume(
    leader: SocketAddr,
    topic: Uuid,
    offsets: &mut BTreeMap<i32, i64>,
    is_done: &AtomicBool,
) -> Result<u64> {
    let mut connection = Control::connect(leader)?;
    let before: i64 = offsets.values().sum();
    let mut fetch =
        SessionFetch { offsets: offsets.clone().into_iter().collect(), ..SessionFetch::default() };
    loop {
        let was_done = is_done.load(Ordering::Acquire);
        fetch = fetch.next(connection.call(&fetch.encode(topic))?)?;
        if was_done && fetch.offsets.is_empty() {
            return Ok((offsets.values().sum::<i64>() - before) as u64);
        }
        offsets.extend(fetch.offsets.iter().copied());
    }
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::traffic::TrafficLoad;

    #[test]
    fn a_pass_reads_what_a_broker_acknowledges_and_fails_at_other_records() {
        let Some(_) = testkit::ottla_binary() else { return };
        let node = testkit::Cluster::standalone(&["ottla.services=none"]).started();
        let address = node.servers().parse().unwrap();
        let mut control = Control::connect(address).unwrap();
        let id = control.create_topic("t", 9, &[]).unwrap();
        let mut produce_one =
            |partition| control.produce(id, partition, &crate::batch::prebuilt(1, 1)).unwrap();
        let ends = (0..9).map(|partition| (partition, produce_one(partition) + 1)).collect();
        let mut topic = LedTopic { id, ends: [(address, ends)].into() };
        let mut run = |load: TrafficLoad| load.shape().run(&mut topic, Duration::from_millis(200));
        for load in [TrafficLoad::Steady, TrafficLoad::Lz4] {
            assert!(run(load).unwrap().records > 0);
        }
        produce_one(0);
        assert!(run(TrafficLoad::Small).is_err_and(|error| error.to_string().contains("were read of")));
    }

    #[test]
    fn the_floor_delivers_what_it_acknowledges_and_has_it_on_three_nodes() {
        let dir = tempfile::tempdir().unwrap();
        let (addresses, _lifelines) = floor::start_threads(dir.path());
        let mut topic = LedTopic::of_floor(&addresses);
        for load in [TrafficLoad::Small, TrafficLoad::Large] {
            assert!(load.shape().run(&mut topic, Duration::from_millis(100)).unwrap().records > 0);
        }
        let [leader, second, third] =
            [0, 1, 2].map(|node| std::fs::read(dir.path().join(format!("{node}-0.log"))).unwrap());
        assert!(!leader.is_empty() && leader == second && leader == third);
    }
}
