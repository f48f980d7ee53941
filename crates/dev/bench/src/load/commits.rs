//! Offset commits of one group on several connections, each with one request in flight like a consumer.

use std::net::SocketAddr;
use std::time::Duration;

use super::pipeline::{self, Pipeline};
use super::{Outcome, Topic, VALUE_SIZE, topic};
use crate::batch;
use crate::control::Control;
use crate::error::Result;
use crate::frames;
use crate::histogram::Histogram;

/// The load. It reports requests, and zero bytes.
#[derive(Clone, Debug)]
pub struct Commits {
    /// Partitions that each request commits.
    pub partitions: u32,
    /// Connections.
    pub connections: u32,
    /// No request starts after this time.
    pub duration: Duration,
}

impl Commits {
    pub(super) fn prepare(&self, address: SocketAddr, name: &str) -> Result<Topic> {
        let topic = topic(address, name, self.partitions as i32, &[], &batch::prebuilt(1, VALUE_SIZE))?;
        Control::connect(address)?.commit(name, topic.id, 1)?;
        Ok(topic)
    }

    pub(super) fn run(&self, address: SocketAddr, topic: &Topic) -> Result<Outcome> {
        let frame = frames::commit(&topic.name, topic.id, self.partitions as i32, 1);
        let connect = |_| Pipeline::connect(address, &frame, 1, frames::committed);
        let mut pipelines = (0..self.connections).map(connect).collect::<Result<Vec<_>>>()?;
        let mut latency = Histogram::default();
        let elapsed = pipeline::run(&mut pipelines, &mut latency, |elapsed, _| elapsed >= self.duration)?;
        let requests = pipelines.iter().map(Pipeline::acked).sum();
        Ok(Outcome { bytes: 0, requests, elapsed, latency, parts: None })
    }
}
