//! Makes the former source of a mirror a copy of the cluster that took over from it.

use std::collections::BTreeSet;

use base::config::Properties;
use base::error_code::ErrorCode;
use client::call::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use client::call::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use client::{Admin, OffsetSpec, TopicPartition};
use reports::mirrors::{
    PartitionChange, Patterns, SOURCE_CLUSTER_ID, Settings, SettingsError, State, TopicCommand,
};
use serde::Serialize;

use super::{LEADERS_WAIT, Mirror, Status, TopicCommands, list, requests};
use crate::{Error, ErrorKind, Result, Session, Target};

/// The records of a partition that only this cluster has.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Divergence {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The first offset of those records.
    pub from: i64,
    /// The number of offsets that they span.
    pub records: i64,
    /// The first offset of the transactions that the failover aborted.
    pub aborted_from: Option<i64>,
}

/// A reversal that has been checked, and has changed nothing yet.
#[non_exhaustive]
pub struct Reversal {
    /// The offsets that this cluster has and the other does not, a row for each partition.
    pub diverged: Vec<Divergence>,
    /// The topics that only the other cluster has, and that the new mirror copies too.
    pub new_topics: Vec<String>,
    settings: Properties,
    /// The other cluster's mirror, with the topics that are still to be reversed.
    forward: Status,
    /// The topics that the new mirror discovers.
    patterns: Option<String>,
    exists: bool,
}

impl Reversal {
    /// Returns the number of topics that become read-only.
    pub fn topic_count(&self) -> usize {
        self.forward.mirror.topics.len()
    }

    /// Returns the new mirror's `groups.exclude`, if it has one.
    pub fn excluded_groups(&self) -> Option<&str> {
        self.settings.get("groups.exclude").map(String::as_str).filter(|patterns| !patterns.is_empty())
    }

    /// Returns the topics of this cluster that the other one has no copy of.
    pub fn uncopied_topics(&self) -> &[String] {
        &self.forward.mirror.uncopied_topics
    }
}

impl Mirror<'_> {
    /// Plans a reversal. Reads from the cluster of `settings` where its copies of this cluster's topics ended.
    ///
    /// # Errors
    /// That cluster has no stopped mirror of this one, the topics do not match, or the controller would refuse a
    /// topic.
    pub async fn plan_reversal(&self, mut settings: Properties, patterns: Option<&str>) -> Result<Reversal> {
        let parsed = Settings::parse(&settings).map_err(|error| Error::invalid(error.to_string()))?;
        let mut client = parsed.login;
        client.insert("bootstrap.servers".to_owned(), parsed.bootstrap_servers.join(","));
        let session = Session::new(Target::take(&mut client)?);
        let (other, own_id) = (session.admin().await?, self.admin.describe_cluster().await?.cluster_id);
        let other_id = other.describe_cluster().await?.cluster_id;

        // Find the other cluster's mirror of this one, with only its stopped topics.
        let mut forward = list(other).await.map_err(|error| match error.kind {
            ErrorKind::Denied => Error::new(
                error.kind,
                "To reverse, the mirror's login at the source needs DescribeConfigs on the cluster.",
            ),
            _ => error,
        })?;
        for status in &mut forward {
            status.mirror.topics.retain(|_, topic| topic.stored.state == State::Stopped);
        }
        forward.retain(|status| {
            status.mirror.source_cluster_id.as_ref() == Some(&own_id) && !status.mirror.topics.is_empty()
        });
        if forward.len() > 1 {
            forward.retain(|status| status.name == self.name);
        }
        let missing = "The source has no mirror of this cluster with promoted or failed-over topics. If it has several, give the name of one.";
        let mut forward =
            forward.pop().ok_or_else(|| Error::new(ErrorKind::NotFound, missing))?.select(patterns)?;

        // Topics that `topics.exclude` has released from the mirror belong to the other cluster now, so they are
        // reversed only if the user names them.
        if patterns.is_none() {
            forward.remove_excluded();
        }

        // An interrupted reversal is resumed: the topics that it has already reversed are left out.
        let existing = list(self.admin).await?.into_iter().find(|status| status.name == self.name);
        if let Some(Status { mirror, .. }) = &existing {
            if mirror.state == State::Stopped || mirror.source_cluster_id.as_ref() != Some(&other_id) {
                return Err(Error::new(
                    ErrorKind::Conflict,
                    format!(
                        "This cluster has another mirror {}. Delete it, or choose another name.",
                        self.name
                    ),
                ));
            }
            forward
                .mirror
                .topics
                .retain(|name, _| mirror.topics.get(name).is_none_or(|topic| topic.stored.stop.is_some()));
        }

        settings.insert(SOURCE_CLUSTER_ID.to_owned(), other_id);

        // From here on, `patterns` are the topics that the new mirror discovers by itself. It discovers topics only if
        // a whole mirror that has stopped is reversed.
        let patterns = (patterns.is_none() && forward.mirror.state == State::Stopped)
            .then(|| forward.mirror.started.clone().unwrap_or_else(|| ".*".to_owned()));

        // The new mirror inherits the filters of the former one. The user's settings come last, and so win.
        let settings = forward.mirror.filters.clone().into_iter().chain(settings).collect();

        let diverged = self.diverged(&mut forward).await?;
        self.check_reversal(&self.reverse_commands(&forward)?).await?;
        let new_topics = match &patterns {
            Some(patterns) => self.new_topics(other, &settings, patterns).await?,
            None => Vec::new(),
        };
        Ok(Reversal { diverged, new_topics, settings, forward, patterns, exists: existing.is_some() })
    }

    async fn new_topics(&self, other: &Admin, settings: &Properties, started: &str) -> Result<Vec<String>> {
        let invalid = |error: SettingsError| Error::invalid(error.to_string());
        let filter = Settings::parse(settings).map_err(invalid)?.topics;
        let started = Patterns::parse("topics", started).map_err(invalid)?;
        let local = BTreeSet::from_iter(self.admin.list_topics(false).await?);
        let mut names = BTreeSet::from_iter(other.list_topics(false).await?);
        names.retain(|name| !local.contains(name) && started.matches(name) && filter.selects(&[name]));
        Ok(names.iter().map(ToString::to_string).collect())
    }

    fn reverse_commands(&self, forward: &Status) -> Result<Vec<TopicCommands>> {
        let mut topics = Vec::new();
        for (name, topic) in &forward.mirror.topics {
            let stop_epoch = topic.stored.stop.as_ref().map_or(0, |stop| stop.leader_epoch);
            let mut commands = vec![TopicCommand::Reverse {
                mirror: self.name.to_owned(),
                id: topic.id.clone(),
                stop_epoch,
            }];
            for index in 0..topic.partitions {
                // A partition that was added after the stop shares no records with the other cluster.
                let common_end = stopped(forward, name, index)?.stopped_at.unwrap_or(0);
                commands.push(TopicCommand::Partition(index, PartitionChange::TruncateTo(common_end)));
            }
            topics.push((name.clone(), topic.partitions, commands));
        }
        Ok(topics)
    }

    /// Like [`Mirror::check_topics`], for a mirror that may not exist yet. The controller checks the mirror's
    /// existence last, so the other errors still show.
    async fn check_reversal(&self, topics: &[TopicCommands]) -> Result<()> {
        let cluster = self.admin.cluster();
        for resources in requests(topics) {
            let request = IncrementalAlterConfigsRequest { resources, validate_only: true };
            let response = cluster.retry("checking a reversal", || cluster.call_any(&request)).await?;
            // Only `INVALID_REQUEST` counts. A dry run needs no permission to make the change, and a real run without
            // it fails to create the mirror.
            let mut rows = response.responses.into_iter();
            if let Some(row) = rows.find(|row| row.error_code == ErrorCode::INVALID_REQUEST) {
                return Err(Error::invalid(format!(
                    "{}: {}",
                    row.resource_name,
                    row.error_message.unwrap_or_default()
                )));
            }
        }
        Ok(())
    }

    /// Returns the records that only this cluster has. Also removes from `forward` the topics and partitions that this
    /// cluster lacks, which are then copied as new ones.
    async fn diverged(&self, forward: &mut Status) -> Result<Vec<Divergence>> {
        let (names, mut wanted) = (Vec::from_iter(forward.mirror.topics.keys().cloned()), Vec::new());
        let described = self
            .admin
            .describe_topics(&Vec::from_iter(names.iter().map(|name| name.as_str().into())))
            .await?;
        for (name, described) in names.iter().zip(described) {
            let count = match described.map_err(Error::from) {
                Err(error) if error.kind == ErrorKind::NotFound => 0,
                Ok(own) if own.id.to_string() != forward.mirror.topics[name].id => {
                    return Err(Error::invalid(format!(
                        "{name} has another id here, so it shares no records with the source's topic. Delete it here, or leave it out with --topics."
                    )));
                }
                described => described?.partitions.len() as i32,
            };
            let topic = forward.mirror.topics.get_mut(name).expect("it was listed");
            if count > topic.partitions {
                return Err(Error::invalid(format!(
                    "{name} has {count} partitions here. Add the missing ones at the source first."
                )));
            }
            topic.partitions = count;
            wanted.extend(
                (0..count).map(|index| (TopicPartition::new(name.as_str(), index), OffsetSpec::Latest)),
            );
        }
        forward.mirror.topics.retain(|_, topic| topic.partitions > 0);

        let earliest: Vec<_> =
            wanted.iter().map(|(partition, _)| (partition.clone(), OffsetSpec::Earliest)).collect();
        let (starts, mut rows) = (self.admin.list_offsets(&earliest).await?, Vec::new());
        for (partition, end) in self.admin.list_offsets(&wanted).await? {
            let (stored, to) = (stopped(forward, &partition.topic, partition.partition.0)?, end?.offset.0);

            // `position(0)` is the offset from which the other cluster's copy has no holes: after its beginning, and
            // after its last lost range.
            let (start, first_copied) = (starts[&partition].clone()?.offset.0, stored.position(0));
            if start < first_copied.min(to) {
                return Err(Error::invalid(format!(
                    "Offsets {start}-{} of {partition} were never copied, and a reversal would delete them. Export them if you need them, \
                     and remove them with kafka-delete-records.",
                    first_copied.min(to) - 1
                )));
            }

            // The logs diverge where the copy ended, or earlier if the last copied leader epoch ends earlier in this
            // cluster.
            let from = stored
                .stopped_at
                .unwrap_or(0)
                .min(self.epoch_end(&partition, stored.last_epoch).await?)
                .max(start);
            rows.extend((from < to).then(|| Divergence {
                topic: partition.topic.to_string(),
                partition: partition.partition.0,
                from,
                records: to - from,
                aborted_from: stored.aborted_from,
            }));
        }
        rows.sort_by_key(|row| (row.topic.clone(), row.partition));
        Ok(rows)
    }

    /// Returns where a leader epoch ends in this cluster, or `i64::MAX` if that is unknown. The result is below the
    /// end of the copy if this cluster has lost its tail.
    async fn epoch_end(&self, partition: &TopicPartition, epoch: Option<i32>) -> Result<i64> {
        let (cluster, Some(leader_epoch)) = (self.admin.cluster(), epoch) else { return Ok(i64::MAX) };
        let partitions = vec![OffsetForLeaderPartition {
            partition: partition.partition.0,
            current_leader_epoch: -1,
            leader_epoch,
        }];
        let topics = vec![OffsetForLeaderTopic { topic: partition.topic.to_string(), partitions }];

        let missing = || {
            Error::new(ErrorKind::Unavailable, format!("The leader of {partition} here does not respond."))
        };
        let leader = cluster.metadata().leader(partition).ok_or_else(missing)?;
        let response = cluster.call(leader, &OffsetForLeaderEpochRequest { replica_id: -1, topics }).await?;
        let mut rows = response.topics.into_iter().flat_map(|topic| topic.partitions);
        let end = rows.find(|row| row.error_code.is_none()).ok_or_else(missing)?.end_offset;
        Ok(if end < 0 { i64::MAX } else { end })
    }

    /// Fences the producers that have a transaction open on the topics. Such a transaction could otherwise commit
    /// after its records were truncated.
    async fn abort_transactions(&self, forward: &Status) -> Result<()> {
        for open in self
            .admin
            .list_transactions(None, None)
            .await?
            .iter()
            .filter(|transaction| transaction.state == "Ongoing")
        {
            let partitions = self.admin.describe_transaction(&open.transactional_id).await?.partitions;
            if partitions.iter().any(|partition| forward.mirror.topics.contains_key(&*partition.topic)) {
                self.admin.terminate_transaction(&open.transactional_id).await?;
            }
        }
        Ok(())
    }

    /// Makes the topics read-only, quarantines what diverged, and waits until the topics are mirroring. The call can
    /// be repeated after a failure.
    ///
    /// # Errors
    /// A topic has been written by a later promotion, or a replica does not truncate in time.
    pub async fn reverse(
        &self,
        Reversal { settings, forward, patterns, exists, .. }: Reversal,
    ) -> Result<Status> {
        let topics = self.reverse_commands(&forward)?;
        if !exists {
            self.create(settings, false).await?;
        }
        if let Err(error) = self.make_read_only(&forward, topics).await {
            // Deleting the new mirror succeeds only if no topic was reversed.
            let is_undone = !exists && self.delete().await.is_ok();
            let others = if is_undone { "" } else { " Other topics were reversed; see ottla mirror status." };
            return Err(Error::new(error.kind, error.message + others));
        }

        if let Some(patterns) = patterns {
            self.start(&patterns).await?;
        }
        self.await_truncation(&forward).await?;
        self.await_fetches().await
    }

    /// Sends the commands that begin to truncate the writable topics of `status`, unless the controller would refuse one.
    pub(super) async fn make_read_only(&self, status: &Status, commands: Vec<TopicCommands>) -> Result<()> {
        self.check_topics(&commands).await?;
        self.abort_transactions(status).await?;
        self.command_topics(commands).await?;
        // A transaction may have begun before the topics became read-only.
        self.abort_transactions(status).await
    }

    /// Waits until the topics of `before` are mirroring.
    pub(super) async fn await_truncation(&self, before: &Status) -> Result<Status> {
        let is_done = |status: &Status| {
            status.has_reached(before, State::Mirroring)
                && status.mirror.topics.values().all(|topic| topic.stored.state != State::Truncating)
        };
        self.wait(self.timeout, is_done)
            .await?
            .map_err(|late| late.timed_out("The topics are read-only, but not truncated"))
    }

    /// Returns the status once the truncated partitions have fetched. Until then, a partition that had to wait looks
    /// stalled.
    pub(super) async fn await_fetches(&self) -> Result<Status> {
        Ok(self.wait(LEADERS_WAIT, Status::has_fetched).await?.unwrap_or_else(|late| *late))
    }
}

impl Status {
    /// Removes the topics that `topics.exclude` has released from the mirror. Those belong to the cluster that has the
    /// copy.
    pub(super) fn remove_excluded(&mut self) {
        let mut topics = std::mem::take(&mut self.mirror.topics);
        topics.retain(|name, topic| {
            let is_failed_over = topic.stored.stop.as_ref().is_some_and(|stop| !stop.is_planned);
            !(is_failed_over && self.is_excluded(name))
        });
        self.mirror.topics = topics;
    }
}

/// Returns the stored state of a stopped partition of the other cluster's mirror.
fn stopped<'a>(
    forward: &'a Status,
    topic: &str,
    index: i32,
) -> Result<&'a reports::mirrors::PartitionMirror> {
    let report = forward
        .partitions
        .get(&(topic.to_owned(), index))
        .filter(|report| report.state == reports::mirrors::PartitionState::Stopped);
    let report = report.ok_or_else(|| {
        Error::new(
            ErrorKind::Unavailable,
            format!("The leader of {topic}-{index} at the source does not respond."),
        )
    })?;
    Ok(&report.stored)
}
