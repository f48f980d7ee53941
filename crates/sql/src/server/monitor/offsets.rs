//! The committed offsets of all queries and views and the ends of their inputs, from a constant number of requests to each broker.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use client::admin::CommittedOffset;
use client::{Consumer, ErrorCode, IsolationLevel, TopicPartition};

use super::Watched;
use crate::error::Result;
use crate::server::{Server, unreachable};

type Committed = BTreeMap<TopicPartition, CommittedOffset>;

#[derive(Default)]
pub(crate) struct Offsets {
    /// The committed offsets, by group.
    committed: BTreeMap<String, Committed>,
    /// The offset ranges of the partitions that have a leader, by topic. Each range ends at the last stable offset.
    ranges: BTreeMap<Arc<str>, Vec<(TopicPartition, Range<i64>)>>,
    missing: BTreeSet<Arc<str>>,
}

impl Offsets {
    pub(crate) fn committed(&self, group: &str) -> impl Iterator<Item = (&TopicPartition, &CommittedOffset)> {
        self.committed.get(group).into_iter().flatten()
    }

    pub(crate) fn is_missing(&self, topic: &str) -> bool {
        self.missing.contains(topic)
    }

    /// Returns how many offsets of its inputs were deleted before a query or a view committed them.
    pub(crate) fn deleted_unread(&self, watched: &Watched) -> u64 {
        let Some(committed) = self.committed.get(&watched.group) else { return 0 };
        let deleted = |(partition, range): &(TopicPartition, Range<i64>)| {
            u64::try_from(range.start - committed.get(partition)?.offset.0).ok()
        };
        let inputs = watched.part.reads.iter().filter_map(|topic| self.ranges.get(topic.as_str()));
        inputs.flatten().filter_map(deleted).fold(0, u64::saturating_add)
    }

    /// Returns how many offsets of its inputs a query or a view has yet to commit.
    pub(crate) fn lag(&self, watched: &Watched) -> i64 {
        let committed = self.committed.get(&watched.group);
        let lag = |(partition, range): &(TopicPartition, Range<i64>)| {
            let next = committed.and_then(|all| all.get(partition)).map_or(0, |committed| committed.offset.0);
            (range.end - next.max(range.start)).max(0)
        };
        let inputs = watched.part.reads.iter().filter_map(|topic| self.ranges.get(topic.as_str()));
        inputs.flatten().map(lag).fold(0, i64::saturating_add)
    }
}

/// Fetches the offsets, and keeps its connections between rounds.
#[derive(Default)]
pub(super) struct Reader {
    consumer: Option<Consumer>,
}

impl Reader {
    /// Fetches the committed offsets of the watched queries and views, and the offset range of each input partition
    /// that has a leader. A group that does not exist has no committed offsets.
    pub(super) async fn fetch(&mut self, server: &Server, watched: &[Watched]) -> Result<Offsets> {
        let mut offsets = Offsets::default();
        if watched.is_empty() {
            self.consumer = None;
            return Ok(offsets);
        }

        let admin = &server.0.admin;
        let groups = Vec::from_iter(watched.iter().map(|watched| watched.group.as_str()));
        for (group, committed) in admin.list_consumer_group_offsets(&groups).await {
            match committed {
                Ok(committed) => drop(offsets.committed.insert(group, committed.into_iter().collect())),
                Err(error) if error.code() == Some(ErrorCode::GROUP_ID_NOT_FOUND) => {}
                Err(error) => return Err(unreachable(error)),
            }
        }

        let inputs =
            watched.iter().flat_map(|watched| &watched.part.reads).map(|topic| Arc::from(topic.as_str()));
        let topics: Vec<Arc<str>> = BTreeSet::from_iter(inputs).into_iter().collect();
        let mut partitions = Vec::new();
        let described = if topics.is_empty() {
            Vec::new()
        } else {
            admin.describe_topics(&topics).await.map_err(unreachable)?
        };
        for (name, described) in topics.iter().zip(described) {
            match described {
                Ok(topic) => {
                    let led = topic.partitions.iter().filter(|partition| partition.leader.is_some());
                    partitions
                        .extend(led.map(|partition| TopicPartition::new(name.clone(), partition.index.0)));
                }
                Err(error) if error.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                    offsets.missing.insert(name.clone());
                }
                // The query or view that reads the topic gets the same error, and reports it.
                Err(_) => {}
            }
        }

        let consumer = self.consumer(server).await?;
        let starts = consumer.beginning_offsets(&partitions).await.map_err(unreachable)?;
        for (partition, end) in consumer.end_offsets(&partitions).await.map_err(unreachable)? {
            let start = starts.get(&partition).map_or(0, |start| start.0);
            offsets.ranges.entry(partition.topic.clone()).or_default().push((partition, start..end.0));
        }
        Ok(offsets)
    }

    async fn consumer(&mut self, server: &Server) -> Result<&Consumer> {
        let consumer = match self.consumer.take() {
            Some(consumer) => consumer,
            None => {
                let mut options = server.0.client.consumer();
                options.isolation_level = IsolationLevel::ReadCommitted;
                options.build().await.map_err(unreachable)?
            }
        };
        Ok(self.consumer.insert(consumer))
    }
}
