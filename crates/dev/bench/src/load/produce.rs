//! The produce load: several connections, each with several requests in flight.

use std::net::SocketAddr;
use std::time::Duration;

use super::pipeline::{self, Pipeline};
use super::{Outcome, Topic, VALUE_SIZE, topic};
use crate::batch;
use crate::error::Result;
use crate::frames;
use crate::histogram::Histogram;

/// The load.
#[derive(Clone, Debug)]
pub struct Produce {
    /// Records of 1 KiB in a batch; a request carries one batch.
    pub records: u32,
    /// Connections, assigned to the partitions round-robin.
    pub connections: u32,
    /// Requests in flight per connection.
    pub in_flight: u32,
    /// Partitions of the topic.
    pub partitions: u32,
    /// Whether an ack means that the record is on disk (`flush.messages=1`).
    pub durable: bool,
    /// No request starts after this time.
    pub duration: Duration,
    /// No request starts after this many bytes of values are acknowledged.
    pub bytes_max: u64,
}

impl Produce {
    pub(super) fn prepare(&self, address: SocketAddr, name: &str) -> Result<Topic> {
        let settings: &[_] = if self.durable { &[("flush.messages", "1")] } else { &[] };
        let batch = batch::prebuilt(self.records, VALUE_SIZE);
        topic(address, name, self.partitions as i32, settings, &batch)
    }

    pub(super) fn run(&self, address: SocketAddr, topic: &Topic) -> Result<Outcome> {
        self.run_with(address, topic, |_| {})
    }

    /// Runs with acks=all against the leader of all partitions.
    ///
    /// # Errors
    /// If the broker returns an error or closes a connection.
    pub fn run_replicated(&self, address: SocketAddr, topic: &Topic) -> Result<Outcome> {
        self.run_with(address, topic, frames::await_all_replicas)
    }

    fn run_with(&self, address: SocketAddr, topic: &Topic, change: impl Fn(&mut [u8])) -> Result<Outcome> {
        let batch = batch::prebuilt(self.records, VALUE_SIZE);
        let mut pipelines = Vec::new();
        for connection in 0..self.connections {
            let mut frame = frames::produce(topic.id, (connection % self.partitions) as i32, &batch);
            change(&mut frame);
            pipelines.push(Pipeline::connect(address, &frame, self.in_flight, frames::acked)?);
        }
        let bytes_per_request = u64::from(self.records) * VALUE_SIZE as u64;
        let mut latency = Histogram::default();
        let elapsed = pipeline::run(&mut pipelines, &mut latency, |elapsed, latency| {
            elapsed >= self.duration || latency.count() * bytes_per_request >= self.bytes_max
        })?;
        let requests = pipelines.iter().map(Pipeline::acked).sum();
        Ok(Outcome { bytes: requests * bytes_per_request, requests, elapsed, latency, parts: None })
    }
}
