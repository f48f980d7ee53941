//! Reads topics as a member of a consumer group.
//!
//! Invariant: the consumer's positions never pass a record that [`GroupReader::next`] has not returned, and only
//! [`GroupReader::commit`] commits them. The test `a_group_commits_only_what_was_printed` checks both.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use client::admin::{GroupState, GroupType, OffsetSpec};
use client::{
    Admin, AutoOffsetReset, Consumer, ConsumerRecord, ErrorCode, GroupProtocol, Membership,
    OffsetAndMetadata, TopicPartition,
};
use cluster_access::reader;

use super::{Decoder, Query, scan};
use crate::position::Logs;
use crate::{Error, ErrorKind, Position, Result, Session, groups, offset_snapshot};

/// The most records of one poll. A slow caller must handle them within `max.poll.interval.ms`, and a crash repeats no
/// more than these.
const POLL_RECORDS_MAX: usize = 500;
/// When a member without an assignment sends an extra heartbeat: just after the default
/// `group.consumer.assignment.interval.ms`.
const EARLY_HEARTBEAT_DELAY: Duration = Duration::from_millis(1100);
const DESCRIBE_INTERVAL: Duration = Duration::from_millis(500);
/// How long reading may make no progress. This is longer than the coordinator takes to remove a crashed member.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(90);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// A member of a consumer group.
pub struct GroupReader {
    group: String,
    consumer: Consumer,
    decoders: HashMap<String, Decoder>,
    /// Where reading stops, unless the topics are followed.
    ends: Option<HashMap<TopicPartition, i64>>,
    committed: HashMap<TopicPartition, OffsetAndMetadata>,
    early_heartbeat_at: Option<Instant>,
    last_progress: Instant,
    last_described: Instant,
    warnings: Vec<String>,
}

impl GroupReader {
    /// Subscribes to `topics`. Of `query` it takes the positions, `follow`, `uncommitted` and how records are decoded.
    /// The start applies to partitions without a committed offset.
    ///
    /// # Errors
    /// An unknown topic, or a start other than the oldest record and the end.
    pub async fn join(session: &Session, group: &str, topics: &[String], query: &Query) -> Result<Self> {
        let admin = session.admin().await?;
        let mut decoders = HashMap::new();
        let mut partitions = Vec::new();
        for name in topics {
            let topic = offset_snapshot::layout_of(admin, name).await?;
            partitions
                .extend(topic.partitions.keys().map(|index| TopicPartition::new(name.as_str(), *index)));
            let query = Query { topic: name.clone(), ..query.clone() };
            decoders.insert(name.clone(), scan::decoder(session, &query, &topic).await?);
        }

        let existing = offset_snapshot::groups(admin, Some(group)).await?.pop();
        let mut consumer = connect(session, group, existing.as_ref(), query).await?;

        // The high watermarks are read before the last stable offsets, so that new records do not count as held back.
        let latest: Vec<_> =
            partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
        let high_watermarks = admin.list_offsets(&latest).await?;
        let log_starts = consumer.beginning_offsets(&partitions).await?;
        let log_ends = consumer.end_offsets(&partitions).await?;
        let logs: Logs = partitions
            .iter()
            .map(|partition| (partition.clone(), log_starts[partition].0..log_ends[partition].0))
            .collect();

        let mut warnings = Vec::new();
        if let Some(deleted) = existing.and_then(|group| deleted_unread(&group, &logs)) {
            if query.start == Position::End {
                return Err(Error::invalid(format!(
                    "{deleted} --from end would skip the retained ones too; leave it out."
                )));
            }
            warnings.push(deleted);
        }
        let held_back = high_watermarks
            .into_iter()
            .filter_map(|(partition, high)| Some((high.ok()?.offset.0 - logs[&partition].end).max(0)));
        warnings.extend(scan::held_back_warning(held_back.sum()).filter(|_| !query.follow));

        // Unless the topics are followed, the ends are fixed now, so that records that arrive later do not prolong the
        // read.
        let mut ends = None;
        if !query.follow {
            ends = Some(query.end.unwrap_or(Position::End).resolve_end(admin, &logs).await?);
        }
        consumer.subscribe(topics.iter().map(String::as_str))?;
        Ok(Self {
            group: group.to_owned(),
            consumer,
            decoders,
            ends,
            committed: HashMap::new(),
            early_heartbeat_at: Some(Instant::now() + EARLY_HEARTBEAT_DELAY),
            last_progress: Instant::now(),
            last_described: Instant::now(),
            warnings,
        })
    }

    /// Returns up to `limit` records, which may be none, or `None` at the end of this member's partitions.
    ///
    /// # Errors
    /// The principal may not read a topic or use the group, or a partition is unavailable or corrupt.
    pub async fn next(&mut self, limit: usize) -> Result<Option<Vec<ConsumerRecord>>> {
        if limit == 0 || self.is_at_end().await? {
            return Ok(None);
        }

        // `ends` is `None` if the topics are followed, and then waiting is no error.
        if self.ends.is_some() && self.last_progress.elapsed() > PROGRESS_TIMEOUT {
            let message = format!(
                "Group '{}' does not finish its rebalance, or a partition is unavailable.",
                self.group
            );
            return Err(Error::new(ErrorKind::Unavailable, message));
        }

        self.heartbeat_early()?;
        let mut records = Vec::new();
        let mut first_withheld = BTreeMap::new();
        for record in self.consumer.poll(reader::POLL_TIMEOUT).await? {
            let partition = TopicPartition { topic: record.topic.clone(), partition: record.partition };
            if records.len() < limit && record.offset.0 < self.end_of(&partition) {
                records.push(record);
            } else {
                first_withheld.entry(partition).or_insert(record.offset);
            }
        }

        // Rewind to the records that were not returned, so that no commit covers them.
        for (partition, offset) in first_withheld {
            self.consumer.seek(&partition, offset)?;
            if offset.0 >= self.end_of(&partition) {
                self.consumer.pause(&[partition])?;
            }
        }
        Ok(Some(records))
    }

    /// Commits all records that [`Self::next`] has returned.
    ///
    /// # Errors
    /// The coordinator does not respond, or has removed this member.
    pub async fn commit(&mut self) -> Result<()> {
        let positions = self.consumer.consumed();
        if positions == self.committed {
            return Ok(());
        }
        match self.consumer.commit_offsets(positions.clone()).await {
            Ok(()) => {}
            Err(error) if error.code() == Some(ErrorCode::REBALANCE_IN_PROGRESS) => {
                self.warnings
                    .push("The group is rebalancing, and may get the last records again.".to_owned());
            }
            Err(error) => return Err(Error::from(error).at("The last records were not committed")),
        }
        self.committed = positions;
        self.last_progress = Instant::now();
        Ok(())
    }

    /// Leaves the group without a commit, so that other members get its partitions at once.
    ///
    /// # Errors
    /// Those of [`Consumer::close`].
    pub async fn leave(self) -> Result<()> {
        Ok(self.consumer.close_with(Membership::Leave, LEAVE_TIMEOUT).await?)
    }

    /// The decoder of a record's topic.
    ///
    /// # Errors
    /// The leader of a classic group has assigned a topic that was not subscribed.
    pub fn decoder(&mut self, record: &ConsumerRecord) -> Result<&mut Decoder> {
        let unknown = || Error::invalid(format!("The group has assigned another topic, {}.", record.topic));
        self.decoders.get_mut(&*record.topic).ok_or_else(unknown)
    }

    /// Returns the warnings since the last call.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Sends an early heartbeat by subscribing again. A member that joins just after an assignment would otherwise get
    /// its partitions only with the next heartbeat, after five seconds.
    fn heartbeat_early(&mut self) -> Result<()> {
        let is_due = self.early_heartbeat_at.take_if(|at| *at <= Instant::now()).is_some();
        if is_due && self.consumer.assignment().is_empty() {
            self.consumer.subscribe(self.decoders.keys().map(String::as_str))?;
        }
        Ok(())
    }

    fn end_of(&self, partition: &TopicPartition) -> i64 {
        match &self.ends {
            // A partition that was added later was empty at the start.
            Some(ends) => ends.get(partition).copied().unwrap_or(0),
            None => reader::UNBOUNDED,
        }
    }

    /// Whether all partitions that this member will get have been read and committed.
    async fn is_at_end(&mut self) -> Result<bool> {
        let Some(ends) = &self.ends else { return Ok(false) };
        let assignment = self.consumer.assignment();
        let is_read = |partition| {
            self.committed.get(partition).is_some_and(|next| next.offset.0 >= self.end_of(partition))
        };
        if !assignment.iter().all(is_read) {
            return Ok(false);
        }

        let elsewhere = ends.keys().filter(|partition| assignment.binary_search(partition).is_err()).count();
        if elsewhere == 0 {
            return Ok(true);
        }
        if self.last_described.elapsed() < DESCRIBE_INTERVAL {
            return Ok(false);
        }
        self.last_described = Instant::now();
        let is_final = is_final(&self.consumer, &self.group, &assignment).await?;
        if is_final {
            self.warnings.push(format!("Partitions that other members of the group read: {elsewhere}."));
        }
        Ok(is_final)
    }
}

async fn connect(
    session: &Session,
    group: &str,
    existing: Option<&offset_snapshot::Group>,
    query: &Query,
) -> Result<Consumer> {
    let mut options = reader::options(session, !query.uncommitted);
    options.auto_offset_reset = match query.start {
        Position::Oldest => AutoOffsetReset::Earliest,
        Position::End => AutoOffsetReset::Latest,
        _ => {
            return Err(Error::invalid(
                "A group starts at its committed offsets, or else at oldest or end. `ottla group reset` moves them.",
            ));
        }
    };
    options.max_poll_records = POLL_RECORDS_MAX;
    options.group.group_id = Some(group.to_owned());
    options.group.enable_auto_commit = false;
    // A running classic group is joined with the classic protocol, because a member with the consumer protocol would
    // convert the group.
    if existing
        .is_some_and(|group| group.listing.group_type == Some(GroupType::Classic) && !groups::is_empty(group))
    {
        options.group.protocol = GroupProtocol::Classic;
    }
    Ok(options.build().await?)
}

/// Whether the group is stable, and `assignment` is the consumer's whole assignment. During a rebalance, partitions
/// are assigned in steps.
async fn is_final(consumer: &Consumer, group: &str, assignment: &[TopicPartition]) -> Result<bool> {
    let Some(membership) = consumer.group_metadata() else { return Ok(false) };
    let admin = Admin::of(consumer.cluster().clone());
    let description = match admin.describe_consumer_groups(&[group]).await.remove(group) {
        Some(Ok(description)) if description.state == GroupState::Stable => description,
        Some(Err(error)) if error.code() != Some(ErrorCode::GROUP_ID_NOT_FOUND) => return Err(error.into()),
        _ => return Ok(false),
    };
    let member = description.members.iter().find(|member| member.member_id == membership.member_id);
    Ok(member.is_some_and(|member| {
        member.assignment.iter().all(|partition| assignment.binary_search(partition).is_ok())
    }))
}

fn deleted_unread(group: &offset_snapshot::Group, logs: &Logs) -> Option<String> {
    let gaps =
        logs.iter().filter_map(|(partition, log)| Some((log.start - group.offsets.get(partition)?).max(0)));
    let count: i64 = gaps.sum();
    (count > 0).then(|| format!("Records that were deleted before the group read them: {count}."))
}
