//! The loads, each driven by one thread; the reader of [`ColdBeside`] has one more.
//!
//! A load is prepared (topic, first batch, data to fetch), run and timed, and cleaned up. Each run has its
//! own topic, so that each pass starts with an empty log.

mod after_burst;
mod cold_beside;
mod commits;
mod compaction;
mod end_to_end;
mod fetch;
mod half_disk;
mod pipeline;
mod produce;
pub(crate) mod replicated;
mod retention;
pub(crate) mod steady;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use base::uuid::Uuid;

use crate::broker::Broker;
use crate::control::Control;
use crate::error::Result;
use crate::histogram::Histogram;
use crate::process::Process;

pub use after_burst::AfterBurst;
pub use cold_beside::ColdBeside;
pub use commits::Commits;
pub use compaction::Compaction;
pub use end_to_end::EndToEnd;
pub use fetch::{Extent, Fetch};
pub use half_disk::HalfDisk;
pub use produce::Produce;
pub use retention::Retention;

/// Bytes of every record's value.
pub const VALUE_SIZE: usize = 1024;

/// Records per batch for loads that have no setting for it.
pub(crate) const BATCH_RECORDS: u32 = 128;

/// One of the loads.
#[derive(Clone, Debug)]
pub enum Load {
    /// Produces batches.
    Produce(Produce),
    /// Fetches batches.
    Fetch(Fetch),
    /// Produces and fetches single records, to measure end-to-end latency.
    EndToEnd(EndToEnd),
    /// Produces batches, first alone and then beside a consumer that reads from disk.
    ColdBeside(ColdBeside),
    /// Keyed records that the broker compacts.
    Compaction(Compaction),
    /// Produces batches while retention deletes old segments.
    Retention(Retention),
    /// Commits a group's offsets.
    Commits(Commits),
    /// Produces batches at half of the disk's write rate.
    HalfDisk(HalfDisk),
    /// Produces records with fsync after a burst without fsync.
    AfterBurst(AfterBurst),
}

/// The broker that a load targets.
#[derive(Clone, Debug)]
pub struct Site {
    /// The broker's address.
    pub address: SocketAddr,
    /// The broker's process, if known.
    pub process: Option<Process>,
    /// The directory that contains the broker's files, if known.
    pub dir: Option<PathBuf>,
}

impl From<SocketAddr> for Site {
    fn from(address: SocketAddr) -> Self {
        Self { address, process: None, dir: None }
    }
}

impl From<&Broker> for Site {
    fn from(broker: &Broker) -> Self {
        Self { address: broker.address, process: Some(broker.process), dir: Some(broker.dir.clone()) }
    }
}

/// The result of a run.
pub struct Outcome {
    /// Bytes of record values that were acknowledged or consumed.
    pub bytes: u64,
    /// Completed requests, or records for the end-to-end load.
    pub requests: u64,
    /// The time from the first request to the last response.
    pub elapsed: Duration,
    /// Request latency, or send-to-delivery latency for the end-to-end load. At a steady rate, it counts from
    /// when the request was due.
    pub latency: Histogram,
    /// The first and last part of the run, for a load that compares them.
    pub parts: Option<Box<[Part; 2]>>,
}

/// A part of a run.
#[derive(Clone, Default)]
pub struct Part {
    /// The latencies of the requests that completed in this part.
    pub latency: Histogram,
    /// The broker's resident memory in bytes at the end of this part, if it was measured.
    pub resident: Option<u64>,
}

/// The topic of one run.
#[derive(Clone, Debug)]
pub struct Topic {
    /// The topic name.
    pub name: String,
    /// The topic id.
    pub id: Uuid,
    /// The log end offset of each partition before the run.
    pub log_end: i64,
}

impl Load {
    /// Creates the topic, and fills it if the load reads.
    pub fn prepare(&self, address: SocketAddr, name: &str) -> Result<Topic> {
        match self {
            Self::Produce(load) => load.prepare(address, name),
            Self::Fetch(load) => load.prepare(address, name),
            Self::EndToEnd(load) => load.prepare(address, name),
            Self::ColdBeside(load) => load.prepare(address, name),
            Self::Compaction(load) => load.prepare(address, name),
            Self::Retention(load) => load.prepare(address, name),
            Self::Commits(load) => load.prepare(address, name),
            Self::HalfDisk(_) => {
                topic(address, name, 1, &[], &crate::batch::prebuilt(BATCH_RECORDS, VALUE_SIZE))
            }
            Self::AfterBurst(load) => load.durable.prepare(address, name),
        }
    }

    /// Runs the timed part of the load.
    pub fn run(&self, site: impl Into<Site>, topic: &Topic) -> Result<Outcome> {
        let site = site.into();
        let address = site.address;
        match self {
            Self::Produce(load) => load.run(address, topic),
            Self::Fetch(load) => load.run(address, topic),
            Self::EndToEnd(load) => load.run(address, topic),
            Self::ColdBeside(load) => load.run(address, topic),
            Self::Compaction(load) => load.run(&site, topic),
            Self::Retention(load) => load.run(&site, topic),
            Self::Commits(load) => load.run(address, topic),
            Self::HalfDisk(load) => load.run(&site, topic),
            Self::AfterBurst(load) => load.run(&site, topic),
        }
    }

    /// Returns whether the topic must be evicted from the page cache before timing starts.
    pub fn is_cold(&self) -> bool {
        matches!(self, Self::Fetch(Fetch { extent: Extent::Once, .. }) | Self::ColdBeside(_))
    }

    /// Deletes the topic.
    pub fn clean(&self, address: SocketAddr, topic: &Topic) -> Result<()> {
        delete(address, topic)
    }
}

fn delete(address: SocketAddr, topic: &Topic) -> Result<()> {
    Control::connect(address)?.delete_topic(&topic.name)
}

/// Creates a topic and writes one batch to each partition. Its files are removed soon after it is deleted.
fn topic(
    address: SocketAddr,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
    batch: &[u8],
) -> Result<Topic> {
    let mut control = Control::connect(address)?;
    let settings = [&[("file.delete.delay.ms", "100")], settings].concat();
    let id = control.create_topic(name, partitions, &settings)?;
    for partition in 0..partitions {
        control.produce(id, partition, batch)?;
    }
    let records = crate::batch::next_offset(batch).expect("a whole batch");
    Ok(Topic { name: name.to_owned(), id, log_end: records })
}
