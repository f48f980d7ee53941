//! Derives the partition counts of a topology's internal topics, and its tasks, from the cluster's metadata.

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use metadata::image::Image;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use protocol::messages::streams_group_heartbeat_response::Status;
use protocol::records::streams_group_topology_value::{CopartitionGroup, Subtopology, TopicInfo};

use super::MISSING_INTERNAL_TOPICS;
use super::group::Topology;

/// Status codes of a heartbeat response.
const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;

/// A topology configured against the cluster's metadata (Kafka's `ConfiguredTopology`).
#[derive(Debug, Default)]
pub(super) struct ConfiguredTopology<'a> {
    /// The number of tasks of each subtopology.
    pub(super) tasks: BTreeMap<&'a str, i32>,
    /// The required partition count of each source and internal topic.
    pub(super) partitions: BTreeMap<&'a str, i32>,
    pub(super) missing_topics: Vec<CreatableTopic>,
    /// The reason why no task can be assigned, if there is one.
    pub(super) problem: Option<Status>,
}

enum Problem {
    /// The topology is valid, but the cluster's topics do not fit it.
    Topics(i8, String),
    /// The topology itself is invalid, for this reason.
    Invalid(String),
}

/// The topics that a subtopology reads.
pub(super) fn sources(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    subtopology
        .source_topics
        .iter()
        .chain(subtopology.repartition_source_topics.iter().map(|topic| &topic.name))
        .map(String::as_str)
}

/// Returns the source, repartition and changelog topics, all of which must exist before tasks are assigned.
pub(super) fn required_topics(topology: &Topology) -> impl Iterator<Item = &str> {
    topology.subtopologies.iter().flat_map(|subtopology| {
        sources(subtopology).chain(subtopology.state_changelog_topics.iter().map(|topic| topic.name.as_str()))
    })
}

impl<'a> ConfiguredTopology<'a> {
    /// Configures a topology. Topics that are missing or do not fit are reported in `problem`, not as an error.
    ///
    /// # Errors
    /// STREAMS_INVALID_TOPOLOGY.
    pub(super) fn new(topology: &'a Topology, image: &Image) -> Result<Self, Refusal> {
        let mut configured = Self::default();
        match configured.derive(&topology.subtopologies, image) {
            Ok(()) => {}
            Err(Problem::Topics(status_code, status_detail)) => {
                configured.problem = Some(Status { status_code, status_detail })
            }
            Err(Problem::Invalid(message)) => {
                return Err(Refusal::new(ErrorCode::STREAMS_INVALID_TOPOLOGY, message));
            }
        }
        Ok(configured)
    }

    /// Fills in the partition counts, the task counts and the missing internal topics. Each step needs the counts of
    /// the previous one: source topics, repartition topics, then changelog topics.
    fn derive(&mut self, subtopologies: &'a [Subtopology], image: &Image) -> Result<(), Problem> {
        let existing = |name: &str| image.topic_by_name(name).map(|topic| topic.partitions.len() as i32);
        let mut missing = BTreeSet::new();
        for name in subtopologies.iter().flat_map(|subtopology| &subtopology.source_topics) {
            match existing(name) {
                Some(count) => drop(self.partitions.insert(name, count)),
                None => drop(missing.insert(name.as_str())),
            }
        }
        if !missing.is_empty() {
            return Err(Problem::Topics(
                MISSING_SOURCE_TOPICS,
                format!("Source topics {} are missing.", summary(missing.into_iter())),
            ));
        }

        self.count_repartition_topics(subtopologies)?;
        for subtopology in subtopologies {
            for group in &subtopology.copartition_groups {
                self.copartition(subtopology, group)?;
            }
        }

        let mut internal: BTreeMap<&str, &TopicInfo> = BTreeMap::new();
        for subtopology in subtopologies {
            let id = subtopology.subtopology_id.as_str();
            let tasks = self
                .most_partitions(sources(subtopology))
                .ok_or_else(|| Problem::Invalid(format!("No source topics found for subtopology {id}")))?;
            if self.tasks.insert(id, tasks).is_some() {
                return Err(Problem::Invalid(format!("Subtopology {id} is defined twice.")));
            }
            self.partitions
                .extend(subtopology.state_changelog_topics.iter().map(|topic| (topic.name.as_str(), tasks)));
            internal.extend(
                subtopology
                    .repartition_source_topics
                    .iter()
                    .chain(&subtopology.state_changelog_topics)
                    .map(|topic| (topic.name.as_str(), topic)),
            );
        }

        let mut missing = Vec::new();
        for (name, topic) in internal {
            let expected = self.partitions[name];
            match existing(name) {
                None => missing.push(creatable(topic, expected)),
                Some(found) if found == expected => {}
                Some(found) => {
                    return Err(mispartitioned(format!(
                        "Existing topic {name} has different number of partitions: expected {expected}, found {found}"
                    )));
                }
            }
        }
        self.missing_topics = missing;

        if self.missing_topics.is_empty() {
            return Ok(());
        }
        let names = summary(self.missing_topics.iter().map(|topic| topic.name.as_str()));
        Err(Problem::Topics(MISSING_INTERNAL_TOPICS, format!("Internal topics are missing: {names}")))
    }

    fn most_partitions<'b>(&self, topics: impl Iterator<Item = &'b str>) -> Option<i32> {
        topics.filter_map(|name| self.partitions.get(name).copied()).max()
    }

    /// Derives the partition counts of repartition topics. A topic without a fixed count, which the topology gives as
    /// 0, gets the largest known source count of the first subtopology that writes to it.
    fn count_repartition_topics(&mut self, subtopologies: &'a [Subtopology]) -> Result<(), Problem> {
        let read = || subtopologies.iter().flat_map(|subtopology| &subtopology.repartition_source_topics);
        self.partitions.extend(
            read().filter(|topic| topic.partitions != 0).map(|topic| (topic.name.as_str(), topic.partitions)),
        );

        let mut readers: BTreeMap<&str, Vec<&Subtopology>> = BTreeMap::new();
        for subtopology in subtopologies {
            for topic in &subtopology.repartition_source_topics {
                readers.entry(&topic.name).or_default().push(subtopology);
            }
        }

        // Once a sink topic has a count, the subtopologies that read it are visited again.
        let mut queue: std::collections::VecDeque<&Subtopology> = subtopologies.iter().collect();
        while let Some(subtopology) = queue.pop_front() {
            let Some(count) = self.most_partitions(sources(subtopology)) else { continue };
            for sink in &subtopology.repartition_sink_topics {
                self.partitions.entry(sink).or_insert(count);
                queue.extend(readers.remove(sink.as_str()).unwrap_or_default());
            }
        }

        let failed = |reason: &str| {
            Err(Problem::Invalid(format!(
                "Failed to compute number of partitions for all repartition topics{reason}."
            )))
        };
        if subtopologies
            .iter()
            .flat_map(|subtopology| &subtopology.repartition_sink_topics)
            .any(|sink| !self.partitions.contains_key(sink.as_str()))
        {
            return failed(". There may be loops in the topology that cannot be resolved");
        }
        if read().any(|topic| !self.partitions.contains_key(topic.name.as_str())) {
            return failed(", because a repartition source topic is never used as a sink topic");
        }
        Ok(())
    }

    /// Gives the repartition topics of a join the partition count of its source topics.
    fn copartition(&mut self, subtopology: &'a Subtopology, group: &CopartitionGroup) -> Result<(), Problem> {
        fn pick<'t, T>(all: &'t [T], indexes: &[i16]) -> Result<Vec<&'t T>, Problem> {
            let picked: Option<_> =
                indexes.iter().map(|index| all.get(usize::try_from(*index).ok()?)).collect();
            picked.ok_or_else(|| {
                Problem::Invalid(
                    "A copartition group refers to a topic that its subtopology does not have.".to_owned(),
                )
            })
        }

        let sources = pick(&subtopology.source_topics, &group.source_topics)?;
        let repartitioned = pick(&subtopology.repartition_source_topics, &group.repartition_source_topics)?;

        // The source topics set the count. Without any, the repartition topics that have a fixed count (not 0) do.
        let binding: BTreeMap<&str, i32> = if sources.is_empty() {
            repartitioned
                .iter()
                .filter(|topic| topic.partitions != 0)
                .map(|topic| (topic.name.as_str(), topic.partitions))
                .collect()
        } else {
            sources.iter().map(|name| (name.as_str(), self.partitions[name.as_str()])).collect()
        };
        if binding.values().min() != binding.values().max() {
            let counts: Vec<String> = binding.iter().map(|(name, count)| format!("{name}={count}")).collect();
            return Err(mispartitioned(format!(
                "Following topics do not have the same number of partitions: [{{{}}}]",
                counts.join(", ")
            )));
        }

        // If nothing fixes the count, the largest count derived so far applies.
        let flexible = || self.most_partitions(repartitioned.iter().map(|topic| topic.name.as_str()));
        let Some(count) = binding.into_values().next().or_else(flexible) else { return Ok(()) };
        for TopicInfo { name, partitions, .. } in repartitioned {
            if ![0, count].contains(partitions) {
                return Err(mispartitioned(format!(
                    "Number of partitions [{partitions}] of repartition topic [{name}] doesn't match number of partitions [{count}] of the source topic."
                )));
            }
            self.partitions.insert(name, count);
        }
        Ok(())
    }
}

fn mispartitioned(detail: String) -> Problem {
    Problem::Topics(INCORRECTLY_PARTITIONED_TOPICS, detail)
}

/// Lists the first few topic names, and counts the rest.
fn summary<'a>(names: impl ExactSizeIterator<Item = &'a str>) -> String {
    const SHOWN: usize = 3;
    let more = names.len().saturating_sub(SHOWN);
    let shown = names.take(SHOWN).collect::<Vec<_>>().join(", ");
    if more == 0 { shown } else { format!("{shown} and {more} additional topics") }
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic
        .topic_configs
        .iter()
        .map(|config| CreatableTopicConfig { name: config.key.clone(), value: Some(config.value.clone()) });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        replication_factor: if topic.replication_factor == 0 { -1 } else { topic.replication_factor },
        configs: configs.collect(),
        ..CreatableTopic::default()
    }
}
