//! Merges the brokers' reports of the mirrors.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::ids::NodeId;
use client::Admin;
use futures_util::future::{FutureExt, join_all};
use reports::mirrors::{CoordinatorReport, PartitionReport, PartitionState, Report, State};

use super::report::{Description, Lag, Loss, PartitionRow, Summary, TopicRow};
use crate::{Error, ErrorKind, Result};

/// How long a broker may take to report.
pub(super) const TIMEOUT: Duration = Duration::from_secs(10);

/// The status of a mirror.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Status {
    /// The mirror's name.
    pub name: String,
    /// The coordinator's report.
    pub mirror: CoordinatorReport,
    /// The reports of the leaders that responded, by topic and partition.
    pub partitions: BTreeMap<(String, i32), PartitionReport>,
}

/// Returns a broker's reports of the mirrors, or `None` for a broker that cannot mirror, such as Apache Kafka.
async fn reports_of(admin: &Admin, broker: NodeId) -> Result<Option<Vec<Report>>> {
    let described =
        tokio::time::timeout(TIMEOUT, admin.describe_broker_configs(broker, &[reports::mirrors::STATUS]))
            .await;
    let chunks = described
        .map_err(|_| Error::new(ErrorKind::Unavailable, format!("Broker {broker} does not respond.")))??;
    Ok(reports::mirrors::decode(&chunks.into_iter().filter_map(|chunk| chunk.value).collect::<String>()))
}

/// Checks that every broker can mirror. A broker that cannot would accept writes to the copies.
pub(super) async fn check_brokers(admin: &Admin) -> Result<()> {
    for broker in admin.describe_cluster().await?.brokers {
        if reports_of(admin, broker.id).await?.is_none() {
            return Err(Error::invalid(format!(
                "Broker {} cannot mirror: it is Apache Kafka or an older Ottla.",
                broker.id
            )));
        }
    }
    Ok(())
}

/// Returns the status of each mirror.
///
/// # Errors
/// No broker responds, or not the one that coordinates the mirrors.
pub async fn list(admin: &Admin) -> Result<Vec<Status>> {
    let brokers = admin.describe_cluster().await?.brokers;
    let requests: Vec<_> = brokers.iter().map(|broker| reports_of(admin, broker.id).boxed()).collect();
    let mut responses = join_all(requests).await;

    // An error is returned only if all brokers fail. Otherwise the failed brokers are skipped, like those that cannot
    // mirror.
    if responses.iter().all(Result::is_err) {
        responses.pop().transpose()?;
    }

    // If several brokers report as a mirror's coordinator, the report with the newest version of its definition wins.
    let mut mirrors = BTreeMap::<String, (Option<CoordinatorReport>, Vec<PartitionReport>)>::new();
    for report in responses.into_iter().flatten().flatten().flatten() {
        let (coordinator, partitions) = mirrors.entry(report.name).or_default();
        *coordinator =
            coordinator.take().into_iter().chain(report.coordinator).max_by_key(|report| report.version);
        partitions.extend(report.partitions);
    }

    let status = |(name, (coordinator, mut partitions)): (String, (Option<_>, Vec<PartitionReport>))| {
        let missing = || {
            Error::new(
                ErrorKind::Unavailable,
                format!("The broker that coordinates the mirror {name} does not respond. Try again."),
            )
        };
        // If two brokers report a partition, the one with the higher leader epoch is collected last, and wins.
        partitions.sort_by_key(|report| report.leader_epoch);
        let partitions =
            partitions.into_iter().map(|report| ((report.topic.clone(), report.partition), report)).collect();
        Ok(Status { mirror: coordinator.ok_or_else(missing)?, partitions, name })
    };
    mirrors.into_iter().map(status).collect()
}

fn seconds(ms: Option<i64>) -> Option<f64> {
    ms.map(|ms| (ms / 100) as f64 / 10.0)
}

/// Returns the combined lag of the partitions that have not stopped.
fn lag<'a>(partitions: impl Iterator<Item = Option<&'a PartitionReport>>) -> Lag {
    let open: Option<Vec<_>> = partitions
        .filter(|report| report.is_none_or(|report| report.state != PartitionState::Stopped))
        .collect();
    let all = |value: fn(&PartitionReport) -> Option<i64>, combine: fn(i64, i64) -> i64| {
        let values = open.as_ref()?.iter().map(|report| value(report));
        values.reduce(|total, next| Some(combine(total?, next?)))?
    };
    Lag {
        lag: all(PartitionReport::lag, i64::saturating_add),
        lag_seconds: seconds(all(|report| report.lag_ms, i64::max)),
        fetch_age_seconds: seconds(all(|report| Some(report.fetch_age_ms), i64::max)),
    }
}

impl Status {
    fn rows<'a>(
        &'a self,
        topic: &'a String,
    ) -> impl Iterator<Item = (&'a String, i32, Option<&'a PartitionReport>)> {
        (0..self.mirror.topics[topic].partitions)
            .map(move |index| (topic, index, self.partitions.get(&(topic.clone(), index))))
    }

    fn all_rows(&self) -> impl Iterator<Item = (&String, i32, Option<&PartitionReport>)> {
        self.mirror.topics.keys().flat_map(|topic| self.rows(topic))
    }

    pub(super) fn has_all_leaders(&self) -> bool {
        self.all_rows().all(|(.., report)| report.is_some())
    }

    /// Returns what needs attention. Partitions with the same cause share a sentence.
    pub fn problems(&self) -> Vec<String> {
        let mut causes = BTreeMap::<String, Vec<String>>::new();
        for (topic, index, report) in self.all_rows() {
            let cause =
                report.map_or(Some("its leader here does not respond".to_owned()), PartitionReport::problem);
            if let Some(cause) = cause {
                causes.entry(cause).or_default().push(format!("{topic}-{index}"));
            }
        }
        let sentence = |(cause, names): (String, Vec<String>)| match names.len() {
            count @ 4.. => format!("{} and {} more: {cause}", names[..3].join(", "), count - 3),
            _ => format!("{}: {cause}", names.join(", ")),
        };
        self.mirror.problems.iter().cloned().chain(causes.into_iter().map(sentence)).collect()
    }

    /// Returns the mirror as a whole.
    pub fn summary(&self) -> Summary {
        Summary {
            mirror: self.name.clone(),
            source: self.mirror.source.clone(),
            source_cluster_id: self.mirror.source_cluster_id.clone(),
            state: self.mirror.state,
            topic_count: self.mirror.topics.len(),
            failed_partitions: self
                .partitions
                .values()
                .filter(|report| report.state == PartitionState::Failed)
                .count(),
            group_offsets_age_seconds: seconds(
                self.mirror.groups_age_ms.filter(|_| self.mirror.state != State::Stopped),
            ),
            lag: lag(self.all_rows().map(|row| row.2)),
        }
    }

    /// Returns the summary with all topics, partitions and sentences.
    pub fn describe(&self) -> Description {
        let topics = self.mirror.topics.iter().map(|(name, topic)| {
            // A row has the topic, the partition's index and the partition's report, which is `None` if no broker
            // reported it.
            let states: BTreeSet<_> = self.rows(name).map(|row| row.2.map(|report| report.state)).collect();
            TopicRow {
                topic: name.clone(),
                partitions: topic.partitions,
                state: states,
                lag: lag(self.rows(name).map(|row| row.2)),
            }
        });
        let partitions = self.all_rows().map(|(topic, index, report)| PartitionRow {
            topic: topic.clone(),
            partition: index,
            state: report.map(|report| report.state),
            source_offset: report.and_then(|report| report.source_offset),
            destination_offset: report.map(|report| report.offsets.end),
            lost: report.map(|report| report.stored.lost.clone()),
            error: report.and_then(|report| report.error.clone().or_else(|| report.problem())),
            lag: lag([report].into_iter()),
        });
        Description {
            source_error: self.mirror.source_error.clone(),
            problems: self.problems(),
            notes: self.mirror.notes.clone(),
            waiting_for: self.mirror.waiting_for.clone(),
            topics: topics.collect(),
            partitions: partitions.collect(),
            summary: self.summary(),
        }
    }

    /// Returns what a failover loses, or has lost: a row for each partition that may lack records. Unless `is_exact`, the
    /// source may have more than the last fetch saw.
    pub fn losses(&self) -> Vec<Loss> {
        let row = |(topic, index, report): (&String, i32, Option<&PartitionReport>)| {
            let problem = report.and_then(|report| report.error.clone().or_else(|| report.stored.loss()));
            let aborted_from = report.and_then(|report| report.open_transaction);

            // `uncopied` has the exact offsets that only the source has. It is known only for a stopped topic whose
            // source has responded, and is not used for a partition that has failed.
            let uncopied = self.mirror.topics[topic]
                .uncopied
                .as_ref()
                .filter(|_| report.is_none_or(|report| report.stored.failure.is_none()));
            let records = match uncopied {
                Some(ranges) => Some(ranges.get(&index).map_or(0, |range| range.end - range.start)),
                None => report.and_then(PartitionReport::lag),
            };
            let is_complete = uncopied.is_some()
                && records == Some(0)
                && problem.is_none()
                && aborted_from.is_none()
                && report.is_some();
            if is_complete {
                return None;
            }

            Some(Loss {
                topic: topic.clone(),
                partition: index,
                copy_ends_at: report.map(|report| report.offsets.end),
                not_copied: records,
                aborted_from,
                is_exact: uncopied.is_some(),
                earlier_problem: problem.as_ref().and_then(|text| text.split(';').next()).map(str::to_owned),
                fetch_age_seconds: seconds(
                    report.and_then(|report| report.source_offset.and(Some(report.fetch_age_ms))),
                ),
            })
        };

        // The source may have more partitions than the copy. Those have no report.
        let only_at_source = self.mirror.topics.iter().flat_map(|(name, topic)| {
            topic
                .uncopied
                .iter()
                .flat_map(|ranges| ranges.range(topic.partitions..))
                .map(move |(index, _)| (name, *index, None))
        });
        self.all_rows().chain(only_at_source).filter_map(row).collect()
    }
}
