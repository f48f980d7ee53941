//! Reading, searching and writing records.
//!
//! To read, a [`Scan`] runs a [`Query`], and a [`Decoder`] turns keys and values into text. To write, a
//! [`Destination`] encodes and partitions records like those that the topic already has, and a [`Writer`] sends them.

mod decode;
mod destination;
mod encode;
pub mod envelope;
mod evidence;
pub mod export;
#[cfg(feature = "services")]
pub mod files;
#[cfg(feature = "services")]
mod filter;
mod format;
mod frame;
mod group_reader;
#[cfg(feature = "services")]
pub mod highlight;
mod internal;
mod json_conventions;
mod json_schema_proposal;
mod latest;
mod limits;
mod notes;
mod partitioning;
#[cfg(feature = "services")]
mod portable_schemas;
#[cfg(feature = "services")]
mod registry;
mod replay;
mod sample;
mod scan;
mod search;
#[cfg(feature = "services")]
mod search_box;
mod text_search;
mod view;
mod watch;
mod window;
#[cfg(not(feature = "services"))]
mod without_services;
mod write;

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use client::TopicPartition;
pub use cluster_access::reader::Span;
use cluster_access::reader::{self, Reader};
pub use decode::{Decoded, Decoder, header_value};
pub use destination::{Destination, Preview, Timestamps, WriteOptions};
pub use encode::{Choice, ProtoFile};
pub use format::Format;
pub use frame::Parts;
pub use group_reader::GroupReader;
pub use partitioning::Partitioner;
pub use replay::{Replay, ReplayPlan, Replayed};
pub use scan::{Query, Scan, ScanProgress, Start};
pub use view::{HeaderView, Origin, PartView, RecordSummary, RecordView};
pub use watch::TopicWatch;
#[cfg(not(feature = "services"))]
use without_services::{filter, portable_schemas, registry};
pub use write::{ProducerSettings, Writer};

use crate::offset_snapshot::Topic;
use crate::{Error, ErrorKind, Result, Session};

/// Parses a list of partitions such as `0,2`.
///
/// # Errors
/// An item that is not a number.
pub fn parse_partitions(list: &str) -> Result<Vec<i32>> {
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    items
        .map(|item| item.parse().map_err(|_| Error::invalid(format!("'{item}' is not a partition number."))))
        .collect()
}

/// Checks that the chosen partitions exist, and returns them. An empty choice means all partitions.
pub(crate) fn choose_partitions(name: &str, topic: &Topic, chosen: &[i32]) -> Result<Vec<i32>> {
    match chosen.iter().find(|index| !topic.partitions.contains_key(index)) {
        Some(index) => {
            Err(Error::new(ErrorKind::NotFound, format!("Topic '{name}' has no partition {index}.")))
        }
        None => Ok(topic
            .partitions
            .keys()
            .copied()
            .filter(|index| chosen.is_empty() || chosen.contains(index))
            .collect()),
    }
}

/// Refuses an offset that no partition has reached. Such a number is usually a timestamp given by mistake.
pub(crate) fn check_offset(offset: i64, ends: impl Iterator<Item = i64>) -> Result<()> {
    match ends.max().filter(|end| offset > *end) {
        Some(end) => Err(Error::invalid(format!(
            "No partition has reached offset {offset}; the highest end is {end}. Write a time in milliseconds as @{offset}."
        ))),
        None => Ok(()),
    }
}

/// The first record at or after an offset.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FirstRecord {
    pub(crate) offset: i64,
    pub(crate) timestamp: i64,
}

/// Returns the first record at or after each offset, or `None` if only markers follow. Slow partitions are left out.
pub(crate) async fn first_records(
    session: &Session,
    offsets: BTreeMap<TopicPartition, i64>,
) -> Result<HashMap<TopicPartition, Option<FirstRecord>>> {
    const TIMEOUT: Duration = Duration::from_secs(2);
    let mut found = HashMap::new();
    if offsets.is_empty() {
        return Ok(found);
    }

    // The `false` also reads uncommitted records, so an open transaction does not hold up the read.
    let mut options = reader::options(session, false);
    // Only one record is needed. A small limit is safe, because the broker always returns the first batch whole.
    options.max_partition_fetch_bytes = 4096;
    let (mut consumer, started) = (options.build().await?, Instant::now());
    consumer.assign(offsets.keys().cloned())?;
    offsets.iter().try_for_each(|(partition, offset)| consumer.seek(partition, client::Offset(*offset)))?;

    while found.len() < offsets.len() && started.elapsed() < TIMEOUT {
        for record in consumer.poll(reader::POLL_TIMEOUT).await? {
            let first = FirstRecord { offset: record.offset.0, timestamp: record.timestamp };
            found
                .entry(TopicPartition { topic: record.topic, partition: record.partition })
                .or_insert(Some(first));
        }
        for partition in offsets.keys().filter(|partition| consumer.lag(partition) == Some(0)) {
            found.entry(partition.clone()).or_insert(None);
        }
        consumer.pause(&found.keys().cloned().collect::<Vec<_>>())?;
    }
    Ok(found)
}
