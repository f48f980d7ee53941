//! Makes the former source of a mirror a copy of the cluster that took over from it.

use base::config::Properties;
use client::{OffsetSpec, TopicPartition};
use mirror_api::{PartitionChange, SOURCE_CLUSTER_ID, Settings, State, TopicCommand};
use serde_json::{Value as Json, json};

use super::{Mirror, Status, list};
use crate::{Error, ErrorKind, Result, Session, Target};

/// A reversal that has been checked, and has changed nothing yet.
#[non_exhaustive]
pub struct Reversal {
    /// The offsets that this cluster has and the other does not, a row for each partition.
    pub diverged: Vec<Json>,
    settings: Properties,
    /// The other cluster's mirror, with the topics that are still to be reversed.
    forward: Status,
    /// The topics that the new mirror discovers.
    patterns: Option<&'static str>,
    exists: bool,
}

impl Reversal {
    /// Returns the number of topics that become read-only.
    pub fn topic_count(&self) -> usize {
        self.forward.mirror.topics.len()
    }
}

impl Mirror<'_> {
    /// Reads from the cluster of `settings` where its copies of this cluster ended.
    ///
    /// # Errors
    /// It has no stopped mirror of this cluster, or the topics do not match.
    pub async fn plan_reversal(&self, mut settings: Properties, patterns: Option<&str>) -> Result<Reversal> {
        let parsed = Settings::parse(&settings).map_err(|error| Error::invalid(error.to_string()))?;
        let mut client = parsed.login;
        client.insert("bootstrap.servers".to_owned(), parsed.bootstrap_servers.join(","));
        let session = Session::new(Target::take(&mut client)?);
        let (other, own_id) = (session.admin().await?, self.admin.describe_cluster().await?.cluster_id);
        let other_id = other.describe_cluster().await?.cluster_id;
        let mut forward = list(other).await?;
        forward
            .iter_mut()
            .for_each(|one| one.mirror.topics.retain(|_, topic| topic.stored.state == State::Stopped));
        forward.retain(|one| {
            one.mirror.source_cluster_id.as_ref() == Some(&own_id) && !one.mirror.topics.is_empty()
        });
        if forward.len() > 1 {
            forward.retain(|one| one.name == self.name);
        }
        let missing = "The source has no mirror of this cluster with promoted or failed-over topics. If it has several, give the name of one.";
        let mut forward =
            forward.pop().ok_or_else(|| Error::new(ErrorKind::NotFound, missing))?.select(patterns)?;
        let existing = list(self.admin).await?.into_iter().find(|one| one.name == self.name);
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
                .retain(|name, _| mirror.topics.get(name).is_none_or(|one| one.stored.stop.is_some()));
        }
        settings.insert(SOURCE_CLUSTER_ID.to_owned(), other_id);
        let patterns = (patterns.is_none() && forward.mirror.state == State::Stopped).then_some(".*");
        Ok(Reversal {
            diverged: self.diverged(&mut forward).await?,
            settings,
            forward,
            patterns,
            exists: existing.is_some(),
        })
    }

    /// Also leaves out the topics and partitions that this cluster lacks, which are then copied as new ones.
    async fn diverged(&self, forward: &mut Status) -> Result<Vec<Json>> {
        let (names, mut wanted) = (Vec::from_iter(forward.mirror.topics.keys().cloned()), Vec::new());
        let described = self
            .admin
            .describe_topics(&Vec::from_iter(names.iter().map(|name| name.as_str().into())))
            .await?;
        for (name, described) in names.iter().zip(described) {
            let count = match described.map_err(Error::from) {
                Err(error) if error.kind == ErrorKind::NotFound => 0,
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
        let mut rows = Vec::new();
        for (partition, end) in self.admin.list_offsets(&wanted).await? {
            let (from, to) = (common_end(forward, &partition.topic, partition.partition.0)?, end?.offset.0);
            rows.extend((from < to).then(|| json!({"topic": &*partition.topic, "partition": partition.partition.0, "from": from, "records": to - from})));
        }
        rows.sort_by_key(|row| (row["topic"].to_string(), row["partition"].as_i64()));
        Ok(rows)
    }

    /// Makes the topics read-only, quarantines what diverged, and waits until they are mirroring. It can be repeated.
    ///
    /// # Errors
    /// A topic has been written by a later promotion, or a replica does not truncate in time.
    pub async fn reverse(
        &self,
        Reversal { settings, forward, patterns, exists, .. }: Reversal,
    ) -> Result<Status> {
        let mut topics = Vec::new();
        for (name, topic) in &forward.mirror.topics {
            let stop_epoch = topic.stored.stop.as_ref().map_or(0, |stop| stop.leader_epoch);
            let mut commands = vec![TopicCommand::Reverse {
                mirror: self.name.to_owned(),
                id: topic.id.clone(),
                stop_epoch,
            }];
            for index in 0..topic.partitions {
                commands.push(TopicCommand::Partition(
                    index,
                    PartitionChange::TruncateTo(common_end(&forward, name, index)?),
                ));
            }
            topics.push((name.clone(), topic.partitions, commands));
        }
        if !exists {
            self.create(settings, false).await?;
        }
        if let Err(error) = self.command_topics(topics).await {
            // This succeeds only if no topic was reversed.
            let _ = !exists && self.delete().await.is_ok();
            return Err(error);
        }
        if let Some(patterns) = patterns {
            self.start(patterns).await?;
        }
        let is_done = |status: &Status| {
            status.has_reached(&forward, State::Mirroring)
                && status.mirror.topics.values().all(|one| one.stored.state != State::Truncating)
        };
        self.wait(self.timeout, is_done)
            .await?
            .map_err(|late| late.timed_out("The topics are read-only, but not truncated"))
    }
}

/// A partition that was added after the stop has nothing in common.
fn common_end(forward: &Status, topic: &str, index: i32) -> Result<i64> {
    let report = forward
        .partitions
        .get(&(topic.to_owned(), index))
        .filter(|one| one.state == mirror_api::PartitionState::Stopped);
    let report = report.ok_or_else(|| {
        Error::new(
            ErrorKind::Unavailable,
            format!("The leader of {topic}-{index} at the source does not respond."),
        )
    })?;
    Ok(report.stored.stopped_at.unwrap_or(0))
}
