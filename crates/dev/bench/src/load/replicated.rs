//! Batches with acks=all into every partition of a topic, each on its own connection to its leader.

use std::net::SocketAddr;
use std::time::Duration;

use super::pipeline::{self, Pipeline};
use super::{Outcome, Topic};
use crate::error::Result;
use crate::histogram::Histogram;
use crate::{batch, frames};

/// Requests in flight per partition.
pub(crate) const IN_FLIGHT: u32 = 5;

/// The load.
#[derive(Clone, Copy)]
pub(crate) struct Replicated {
    /// Records per batch.
    pub(crate) records: u32,
    pub(crate) value_size: usize,
    /// No request starts later.
    pub(crate) duration: Duration,
    /// Or after this many bytes of values.
    pub(crate) bytes_max: u64,
}

impl Replicated {
    /// `leaders` has the leader of each partition.
    pub(crate) fn run(&self, leaders: &[SocketAddr], topic: &Topic) -> Result<Outcome> {
        let batch = batch::prebuilt(self.records, self.value_size);
        let mut pipelines = Vec::new();
        for (partition, leader) in (0..).zip(leaders) {
            let mut frame = frames::produce(topic.id, partition, &batch);
            frames::await_all_replicas(&mut frame);
            pipelines.push(Pipeline::connect(*leader, &frame, IN_FLIGHT, frames::acked)?);
        }
        let bytes_per_request = u64::from(self.records) * self.value_size as u64;
        let mut latency = Histogram::default();
        let elapsed = pipeline::run(&mut pipelines, &mut latency, |elapsed, latency| {
            elapsed >= self.duration || latency.count() * bytes_per_request >= self.bytes_max
        })?;
        let requests = pipelines.iter().map(Pipeline::acked).sum();
        Ok(Outcome { bytes: requests * bytes_per_request, requests, elapsed, latency, parts: None })
    }
}
