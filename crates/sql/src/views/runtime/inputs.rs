//! Reads all partitions of a view's inputs.
//!
//! Invariant: the view stops rather than continue after records or tombstones that it has missed, unless RESUME has accepted that.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use client::{AutoOffsetReset, Consumer, ConsumerRecord, IsolationLevel, Offset, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::task::Task;
use crate::clock_and_random::now;
use crate::error::{Error, Result};
use crate::server::throttle::record_size;
use crate::server::topic_scan::pace_fetch;
use crate::server::{topics, unreachable};
use crate::settings::limits;
use crate::syntax::statement::Kind;
use crate::views::watermark::Activity;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A partition that has been read to its end no longer holds the watermark back after so long without a record.
const IDLE_AFTER: Duration = Duration::from_secs(5);
/// How often a cut asks for the end offsets, until two answers agree.
const CUT_ATTEMPTS: usize = 4;
/// The shortest tombstone retention that is assumed, because a view does not know more exactly when it was last
/// current.
const TOMBSTONE_RETENTION_MS_MIN: i64 = 60_000;

/// How far a view has read. The positions are stored in the changelog.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Positions {
    topics: BTreeMap<String, TopicPosition>,
    /// The view has read everything that was committed before this time, or has started or resumed at this time.
    pub(super) current_at: i64,
    /// Whether the view has ever caught up.
    pub(super) is_populated: bool,
    /// The number of RESUME statements that the view has acted on.
    resumes: u32,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct TopicPosition {
    id: String,
    /// The next offset of each partition.
    offsets: Vec<i64>,
}

impl Positions {
    pub(super) fn offsets(&self) -> impl Iterator<Item = (TopicPartition, i64)> {
        self.topics.iter().flat_map(|(topic, position)| {
            (0..)
                .map(|index| TopicPartition::new(topic.as_str(), index))
                .zip(position.offsets.iter().copied())
        })
    }

    fn have_reached(&self, ends: &HashMap<TopicPartition, Offset>) -> bool {
        self.offsets().all(|(partition, next)| ends.get(&partition).is_none_or(|end| next >= end.0))
    }

    pub(super) fn is_after(&self, earlier: &Self) -> bool {
        self.topics != earlier.topics || self.is_populated != earlier.is_populated
    }
}

pub(super) struct Inputs<'a> {
    task: &'a Task,
    consumer: Consumer,
    pub(super) positions: Positions,
    /// A time and the end offsets at that time. Once the view reaches these offsets, it is current as of that time.
    goal: Option<(i64, HashMap<TopicPartition, Offset>)>,
    /// `delete.retention.ms` of the compacted topics that are read as tables.
    tombstone_retention: BTreeMap<String, i64>,
    /// The timestamp of the last record of each partition.
    last_timestamps: HashMap<TopicPartition, i64>,
    checked_at: Instant,
    /// The offsets that the view does not read past until the next commit.
    cut: HashMap<TopicPartition, Offset>,
    /// Records that have been fetched, and are after the positions.
    fetched: Vec<ConsumerRecord>,
    /// When each partition was assigned or last had a record. An idle partition has no entry.
    active_at: HashMap<TopicPartition, Instant>,
}

fn partition_of(record: &ConsumerRecord) -> TopicPartition {
    TopicPartition::new(record.topic.clone(), record.partition.0)
}

fn is_same_partition(a: &ConsumerRecord, b: &ConsumerRecord) -> bool {
    a.partition == b.partition && a.topic == b.topic
}

fn gap(what: String) -> Error {
    Error::statement(format!(
        "{what}. Create the view again, or accept that with ALTER MATERIALIZED VIEW … RESUME."
    ))
}

fn recreated(topic: &str) -> Error {
    gap(format!("The topic {topic} was deleted and created again"))
}

/// Whether a client knows a topic under another id.
pub(super) fn has_other_id(cluster: &client::Cluster, topic: &str, id: &str) -> bool {
    cluster
        .metadata()
        .topics
        .get(topic)
        .is_some_and(|known| known.id != TopicId::ZERO && known.id.to_string() != id)
}

impl<'a> Inputs<'a> {
    /// Starts to read from the committed `positions`. A new view has no positions, and starts at the earliest offsets.
    pub(super) fn open(task: &'a Task, positions: Option<Positions>) -> Result<Self> {
        let mut options = task.client.consumer();
        options.isolation_level = IsolationLevel::ReadCommitted;
        options.auto_offset_reset = AutoOffsetReset::None;
        options.max_poll_records = task.quotas.records_per_poll().unwrap_or(4096);
        options.fetch_max_bytes = 8 << 20;
        let consumer = task.call(options.build())?;
        consumer.limit_decompression(task.batch_bytes_max);

        // Missing input is accepted by a new view, and once after each RESUME.
        let accepts_gaps = positions.as_ref().is_none_or(|positions| positions.resumes < task.body.resumes);
        let mut positions = positions.unwrap_or_default();
        if accepts_gaps {
            positions.resumes = task.body.resumes;
            positions.current_at = now();
        }

        let mut inputs = Self {
            task,
            consumer,
            positions,
            goal: None,
            tombstone_retention: BTreeMap::new(),
            last_timestamps: HashMap::new(),
            checked_at: Instant::now(),
            cut: HashMap::new(),
            fetched: Vec::new(),
            active_at: HashMap::new(),
        };
        task.wait(inputs.check(accepts_gaps))?;

        // Compaction removes a tombstone after `delete.retention.ms`. The retention is noted so that the view can stop
        // if it may have missed a tombstone of a table.
        for table in task.feeds.iter().map(|feed| &feed.source).filter(|source| source.kind == Kind::Table) {
            let config = |name| task.wait(topics::config(&task.admin, &table.topic, name));
            if config("cleanup.policy")?.contains("compact") {
                let retention_ms =
                    config("delete.retention.ms")?.parse().unwrap_or(0).max(TOMBSTONE_RETENTION_MS_MIN);
                inputs.tombstone_retention.insert(table.topic.clone(), retention_ms);
            }
        }

        // This notes that the view is current if it has nothing to read.
        inputs.check_goal();
        Ok(inputs)
    }

    pub(super) fn partitions(&self, topic: &str) -> usize {
        self.positions.topics[topic].offsets.len()
    }

    /// Returns the activity of each partition of a topic. The records of an open transaction count as unread.
    pub(super) fn activities(&self, topic: &str) -> Vec<Activity> {
        let activity = |(index, next): (i32, &i64)| {
            let partition = TopicPartition::new(topic, index);
            let has_unread = self.consumer.high_watermark(&partition).is_none_or(|end| end.0 > *next);
            if has_unread || self.active_at.contains_key(&partition) {
                Activity::Active
            } else {
                Activity::Idle
            }
        };
        (0..).zip(&self.positions.topics[topic].offsets).map(activity).collect()
    }

    /// Stops the positions at what has arrived by now, so that a commit there splits no transaction that has wholly arrived.
    pub(super) fn cut(&mut self) -> Result<()> {
        let partitions = self.consumer.assignment();
        let mut ends = HashMap::new();
        // The markers of one transaction do not arrive at the same instant.
        for _ in 0..CUT_ATTEMPTS {
            let earlier =
                std::mem::replace(&mut ends, self.task.call(self.consumer.end_offsets(&partitions))?);
            if earlier == ends {
                break;
            }
        }

        self.cut = self
            .positions
            .offsets()
            .filter_map(|(partition, next)| {
                let end = ends.get(&partition)?.0.max(next);
                Some((partition, Offset(end)))
            })
            .collect();
        Ok(())
    }

    pub(super) fn is_at_cut(&self) -> bool {
        self.positions.have_reached(&self.cut)
    }

    pub(super) fn remove_cut(&mut self) {
        self.cut.clear();
    }

    /// The size of the records after the cut.
    pub(super) fn held_bytes(&self) -> usize {
        let size = |record: &ConsumerRecord| record_size(record.key.as_ref(), record.value.as_ref());
        self.fetched.iter().map(|record| size_of::<ConsumerRecord>() + size(record)).sum()
    }

    /// Takes the fetched records that are before the cut, and keeps the others.
    fn take_fetched(&mut self) -> Vec<ConsumerRecord> {
        if self.cut.is_empty() {
            return std::mem::take(&mut self.fetched);
        }
        let mut is_readable = Vec::with_capacity(self.fetched.len());
        for run in self.fetched.chunk_by(is_same_partition) {
            let end = self.cut.get(&partition_of(&run[0]));
            is_readable.extend(run.iter().map(|record| end.is_none_or(|end| record.offset < *end)));
        }
        let mut is_readable = is_readable.into_iter();
        self.fetched.extract_if(.., |_| is_readable.next() == Some(true)).collect()
    }

    /// Compares the positions with the topics, and adds new partitions. A gap means that a topic was created again, or
    /// that unread records were deleted. Fails at a gap unless `accepts_gaps`, which moves the positions into the logs
    /// instead.
    async fn check(&mut self, accepts_gaps: bool) -> Result<()> {
        self.checked_at = Instant::now();
        let time = now();
        let mut all_ends = HashMap::new();
        for topic in BTreeSet::from_iter(self.task.feeds.iter().map(|feed| &*feed.source.topic)) {
            let found = topics::describe(&self.task.admin, topic).await?;
            let found = found.ok_or_else(|| Error::server(format!("The topic {topic} does not exist.")))?;
            let unread = TopicPosition { id: found.id.to_string(), offsets: Vec::new() };
            let position = self.positions.topics.entry(topic.to_owned()).or_insert_with(|| unread.clone());
            if position.id != unread.id {
                if !accepts_gaps {
                    return Err(recreated(topic));
                }
                *position = unread;
            }

            position.offsets.resize(found.partitions.len().max(position.offsets.len()), 0);
            let partitions = Vec::from_iter(
                (0..position.offsets.len() as i32).map(|index| TopicPartition::new(topic, index)),
            );
            let starts = self.consumer.beginning_offsets(&partitions).await.map_err(unreachable)?;
            let ends = self.consumer.end_offsets(&partitions).await.map_err(unreachable)?;
            for (partition, next) in partitions.iter().zip(&mut position.offsets) {
                let start = starts[partition].0;
                if accepts_gaps {
                    *next = ends[partition].0.min(*next).max(start);
                } else if *next < start {
                    return Err(gap(format!(
                        "Offsets {next} to {} of {partition} were deleted before the view read them",
                        start - 1
                    )));
                }
            }
            all_ends.extend(ends);
        }

        // Assigning seeks every partition back to its position, so records that were fetched before would come twice.
        if all_ends.len() != self.consumer.assignment().len() {
            self.consumer.assign(all_ends.keys().cloned()).map_err(unreachable)?;
            for (partition, next) in self.positions.offsets() {
                self.consumer.seek(&partition, Offset(next)).map_err(unreachable)?;
                self.active_at.insert(partition, self.checked_at);
            }
            self.fetched.clear();
        }

        // A partition that is idle no longer holds the watermark back. One with unread records is never idle.
        for (partition, next) in self.positions.offsets() {
            if next < all_ends[&partition].0 {
                self.active_at.insert(partition, self.checked_at);
            }
        }
        self.active_at.retain(|_, at| self.checked_at.duration_since(*at) < IDLE_AFTER);

        // Once the view reaches these end offsets, it is current as of `time`. An earlier goal stays until it is
        // reached.
        self.goal.get_or_insert((time, all_ends));
        Ok(())
    }

    /// Notes that the view is current as of its goal's time, if it has reached the goal.
    fn check_goal(&mut self) {
        let positions = &mut self.positions;
        let reached = self.goal.take_if(|(_, ends)| positions.have_reached(ends));
        if let Some((time, _)) = reached {
            positions.current_at = time;
            positions.is_populated = true;
        }
    }

    /// Moves a partition's position to `next`, past these records. Fails if compaction may have removed a tombstone
    /// that the view has not read.
    fn advance(&mut self, partition: TopicPartition, records: &[ConsumerRecord], next: i64) -> Result<()> {
        let position = self.positions.topics.get_mut(&*partition.topic).expect("it is assigned");
        let mut expected = std::mem::replace(&mut position.offsets[partition.partition.0 as usize], next);
        let Some(retention_ms) = self.tombstone_retention.get(&*partition.topic) else { return Ok(()) };

        // Only a tombstone from before this time can have been removed, and it leaves a gap in the offsets.
        let horizon = now().saturating_sub(*retention_ms);
        let last_timestamp = self.last_timestamps.entry(partition.clone()).or_insert(i64::MIN);
        for (offset, timestamp) in
            records.iter().map(|record| (record.offset.0, Some(record.timestamp))).chain([(next, None)])
        {
            if offset > expected && self.positions.current_at.max(*last_timestamp) < horizon {
                return Err(gap(format!(
                    "It lags {partition} by more than delete.retention.ms, so it may miss deletions"
                )));
            }
            expected = offset + 1;
            *last_timestamp = timestamp.unwrap_or(*last_timestamp);
        }
        Ok(())
    }

    /// Returns the next records, and waits up to `wait` for them. The positions are then after them.
    pub(super) fn poll(&mut self, wait: Duration) -> Result<Vec<ConsumerRecord>> {
        self.task.wait(async {
            if self.positions.topics.is_empty() {
                tokio::time::sleep(wait).await;
                return Ok(Vec::new());
            }
            if self.checked_at.elapsed() > CHECK_INTERVAL {
                self.check(false).await?;
            }

            let mut records = self.take_fetched();
            if records.is_empty() {
                match self.consumer.poll(wait).await {
                    Ok(fetched) if self.fetched.is_empty() => self.fetched = fetched,
                    Ok(fetched) => self.fetched.extend(fetched),

                    // If the poll has failed because of a gap, the check gives the more precise error.
                    Err(error) => return self.check(false).await.and(Err(unreadable(error))),
                }
                records = self.take_fetched();
            }

            // The check above runs only now and then. The consumer's metadata shows sooner that a topic was created
            // again, and records of the new topic must not be applied.
            let replaced = self
                .positions
                .topics
                .iter()
                .find(|(topic, position)| has_other_id(self.consumer.cluster(), topic, &position.id));
            if let Some((topic, _)) = replaced {
                return Err(recreated(topic));
            }

            for run in records.chunk_by(is_same_partition) {
                let last = &run[run.len() - 1];
                self.active_at.insert(partition_of(last), Instant::now());
                self.advance(partition_of(last), run, last.offset.0 + 1)?;
            }

            // The last offsets may belong to transaction markers, which no poll returns. `cut` holds the offsets that
            // the view does not read past until the next commit.
            for partition in self.consumer.assignment() {
                let next = self.consumer.position(&partition).await.map_err(unreachable)?;
                let next = self.cut.get(&partition).map_or(next, |end| next.min(*end));
                self.advance(partition, &[], next.0)?;
            }

            self.check_goal();
            pace_fetch(&self.task.quotas, &records).await;
            Ok(records)
        })
    }
}

fn unreadable(error: client::Error) -> Error {
    match error {
        client::Error::Corrupt(cause) => Error::statement(format!(
            "It cannot read a batch: {cause}. Delete those records, or if they are too large, raise {}. Then RESUME it.",
            limits::ROW_MEMORY.0
        )),
        _ if error.code() == Some(client::ErrorCode::OFFSET_OUT_OF_RANGE) => {
            gap(format!("An input has lost records: {error}"))
        }
        _ => unreachable(error),
    }
}
