//! Returns stopped topics to mirroring, as after a rehearsed failover.

use base::config::Properties;
use client::{OffsetSpec, TopicPartition};
use reports::mirrors::{Action, MirrorCommand, State, TopicCommand, TopicReport};

use super::{Divergence, Mirror, Status, TopicCommands};
use crate::{Error, ErrorKind, Result, Session, records};

/// A return to mirroring that has been checked, and has changed nothing yet.
#[non_exhaustive]
pub struct Rejoin {
    /// The offsets that were written here since the stop, a row for each partition.
    pub diverged: Vec<Divergence>,
    /// The topics of this cluster that are in no mirror, such as those of a rehearsal.
    pub own_topics: Vec<String>,
    /// The mirror, with the selected topics.
    status: Status,
}

impl Rejoin {
    /// Returns the number of topics that become read-only.
    pub fn topic_count(&self) -> usize {
        self.status.mirror.topics.values().filter(|topic| topic.stored.stop.is_some()).count()
    }

    /// Returns `diverged` without the markers that the stop itself wrote. A partition that cannot be read keeps its row.
    pub async fn written(&self, session: &Session) -> Vec<Divergence> {
        let partition = |row: &Divergence| TopicPartition::new(row.topic.as_str(), row.partition);
        let starts = self.diverged.iter().map(|row| (partition(row), row.from)).collect();
        let first_records = records::first_records(session, starts).await.unwrap_or_default();
        let mut rows = Vec::new();
        for row in &self.diverged {
            let end = row.from + row.records;
            match first_records.get(&partition(row)) {
                Some(None) => {}
                Some(Some(first)) if first.offset < end => {
                    rows.push(Divergence { from: first.offset, records: end - first.offset, ..row.clone() });
                }
                // The row is also kept if its first record was written after the plan, or is unknown.
                _ => rows.push(row.clone()),
            }
        }
        rows
    }
}

impl Mirror<'_> {
    /// Plans the return of the topics that match `patterns`, or else of a stopped mirror. Returns `None` if none of them has stopped.
    ///
    /// # Errors
    /// The source cannot be read or no longer continues a topic, or the controller would refuse one.
    pub async fn plan_rejoin(&self, patterns: Option<&str>) -> Result<Option<Rejoin>> {
        let before = select(self.status().await?, patterns)?;
        if before.mirror.topics.values().all(|topic| topic.stored.stop.is_none()) {
            return Ok(None);
        }

        // An empty update makes the brokers read the source now.
        self.command(MirrorCommand::Update(Properties::new())).await?;
        let status = select(self.await_sync(before.mirror.version).await?, patterns)?;
        if let Some(error) = &status.mirror.source_error {
            let message = format!("The topics stay writable, because the source cannot be read: {error}");
            return Err(Error::new(ErrorKind::Unavailable, message));
        }
        for (name, topic) in &status.mirror.topics {
            if let Some(reason) = &topic.rejoin_refusal {
                return Err(Error::invalid(format!(
                    "{name} cannot follow the source: {reason}. No topic has changed."
                )));
            }
        }

        self.check_topics(&commands(&status)).await?;
        let diverged = self.written_since_stop(&status).await?;
        Ok(Some(Rejoin { diverged, own_topics: self.own_topics().await?, status }))
    }

    async fn own_topics(&self) -> Result<Vec<String>> {
        let mirrors = super::list(self.admin).await?;
        let mut names: Vec<_> =
            self.admin.list_topics(false).await?.iter().map(ToString::to_string).collect();
        names.retain(|name| {
            !name.starts_with("__") && mirrors.iter().all(|status| !status.mirror.topics.contains_key(name))
        });
        names.sort();
        Ok(names)
    }

    async fn written_since_stop(&self, status: &Status) -> Result<Vec<Divergence>> {
        let mut wanted = Vec::new();
        for (name, topic) in status.mirror.topics.iter().filter(|(_, topic)| topic.stored.stop.is_some()) {
            wanted.extend(
                (0..topic.partitions)
                    .map(|index| (TopicPartition::new(name.as_str(), index), OffsetSpec::Latest)),
            );
        }

        let mut rows = Vec::new();
        for (partition, end) in self.admin.list_offsets(&wanted).await? {
            let key = (partition.topic.to_string(), partition.partition.0);
            let Some(report) = status.partitions.get(&key) else {
                return Err(Error::new(
                    ErrorKind::Unavailable,
                    format!("The leader of {partition} here does not respond."),
                ));
            };
            let from = report.stored.stopped_at.unwrap_or(0);
            let records = end?.offset.0 - from;
            if records > 0 {
                rows.push(Divergence { topic: key.0, partition: key.1, from, records, aborted_from: None });
            }
        }
        rows.sort_by_key(|row| (row.topic.clone(), row.partition));
        Ok(rows)
    }

    /// Makes the topics read-only, quarantines what was written here, and waits until the topics are mirroring. The
    /// call can be repeated after a failure.
    ///
    /// # Errors
    /// A replica does not truncate in time, or a group of the source still has members here.
    pub async fn rejoin(&self, Rejoin { status, .. }: Rejoin) -> Result<Status> {
        self.make_read_only(&status, commands(&status)).await?;
        if status.mirror.state == State::Stopped {
            self.set_state(State::Mirroring).await?;
        }
        let await_truncation = self.await_truncation(&status).await?;
        // Until the next comparison, the status has the problems of the stopped mirror.
        self.await_sync(await_truncation.mirror.version - 1).await?;
        self.await_fetches().await
    }
}

/// Keeps the topics that a rejoin applies to. A promoted topic has moved here for good, and is included only if it is
/// named or if all topics were promoted.
fn select(status: Status, patterns: Option<&str>) -> Result<Status> {
    let patterns = patterns.filter(|list| list.trim() != ".*");
    let mut status = status.select(patterns)?;
    if patterns.is_some() {
        return Ok(status);
    }
    status.remove_excluded();
    let is_promoted = |topic: &TopicReport| topic.stored.stop.as_ref().is_some_and(|stop| stop.is_planned);
    if status.mirror.state != State::Stopped {
        status.mirror.topics.retain(|_, topic| topic.stored.stop.is_none());
    } else if !status.mirror.topics.values().all(is_promoted) {
        status.mirror.topics.retain(|_, topic| !is_promoted(topic));
    }
    Ok(status)
}

fn commands(status: &Status) -> Vec<TopicCommands> {
    let of_topic = |(name, topic): (&String, &TopicReport)| {
        let action = match topic.stored.stop {
            Some(_) => Action::Rejoin,
            None => Action::Resume { truncate: true, accept_loss: false },
        };
        (name.clone(), topic.partitions, vec![TopicCommand::Act(action)])
    };
    status.mirror.topics.iter().map(of_topic).collect()
}
