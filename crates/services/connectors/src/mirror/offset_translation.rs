//! Translates a group's offsets by timestamps.
//!
//! The first copy that is at least as late as the first unread record cannot come after that record's copy. Which record that is depends on
//! the isolation level of the mirror, so the earlier timestamp of both levels counts.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use client::{AutoOffsetReset, Consumer, ConsumerOptions, IsolationLevel, TopicPartition};
use connect::{Config, Error, Result};

use crate::common::client_options::apply;

/// How long the source may deliver nothing for the remaining partitions.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Returns for each partition the earliest timestamp of the records that a consumer at its offset would get next. A partition without such
/// records is left out.
pub(super) async fn unread_timestamps(
    config: &Config,
    offsets: &[(TopicPartition, i64)],
) -> Result<HashMap<TopicPartition, i64>> {
    let mut timestamps = HashMap::new();
    for level in [IsolationLevel::ReadUncommitted, IsolationLevel::ReadCommitted]
        .into_iter()
        .filter(|_| !offsets.is_empty())
    {
        let mut options = client::Secured::from(ConsumerOptions::new(""));
        apply(config, &["source.cluster."], |name, value| options.set(name, value))?;
        options.set("fetch.max.wait.ms", "10")?;
        options.group.group_id = None;
        let options = options
            .map(|options| options.isolation_level(level).auto_offset_reset(AutoOffsetReset::Earliest));
        read_next(options.build().await?, offsets, &mut timestamps).await?;
    }
    Ok(timestamps)
}

async fn read_next(
    mut consumer: Consumer,
    offsets: &[(TopicPartition, i64)],
    timestamps: &mut HashMap<TopicPartition, i64>,
) -> Result<()> {
    let partitions: Vec<_> = offsets.iter().map(|(partition, _)| partition.clone()).collect();
    let mut open = consumer.end_offsets(&partitions).await?;
    consumer.assign(partitions)?;
    for (partition, offset) in offsets {
        consumer.seek(partition, (*offset).into())?;
    }
    let (mut done, mut progress_at) = (Vec::new(), Instant::now());
    loop {
        // Transaction markers and aborted records advance the position without a record.
        for (partition, end) in &open {
            if consumer.position(partition).await? >= *end {
                done.push(partition.clone());
            }
        }
        if !done.is_empty() {
            consumer.pause(&done)?;
            progress_at = Instant::now();
        }
        for partition in done.drain(..) {
            open.remove(&partition);
        }
        let Some(waiting) = open.keys().next() else { return Ok(()) };
        if progress_at.elapsed() > TIMEOUT {
            return Err(Error::retriable(format!("the source cluster delivers no record of {waiting}")));
        }
        for record in consumer.poll(Duration::from_millis(50)).await? {
            let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
            if done.last() != Some(&partition) {
                done.push(partition.clone());
            }
            // A negative timestamp would ask for the end of the copy.
            let earliest = timestamps.entry(partition).or_insert(i64::MAX);
            *earliest = record.timestamp.clamp(0, *earliest);
        }
    }
}
