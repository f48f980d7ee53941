//! Derives the internal topics, their partition counts and the tasks from a topology and the cluster's topics. This
//! module does no I/O.
//!
//! Invariant: joined topics are co-partitioned. Internal topics get a matching partition count; if other
//! topics differ, the application does not start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::ids::TopicId;
use client::TopicPartition;

use crate::error::{Error, Result};
use crate::store::StoreSpec;
use crate::task::TaskId;
use crate::topology::{Subtopology, Topology};

/// A repartition or changelog topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InternalTopic {
    pub(crate) name: String,
    pub(crate) partitions: i32,
    pub(crate) configs: Vec<(&'static str, String)>,
}

/// The internal topics and tasks of an application.
#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    pub(crate) internal: Vec<InternalTopic>,
    pub(crate) tasks: BTreeMap<TaskId, TaskLayout>,
    /// The partitions of the topics of global tables.
    pub(crate) global: Vec<TopicPartition>,
    pub(crate) subtopologies: Vec<Subtopology>,
    /// The ids of the source topics and the internal topics.
    pub(crate) topic_ids: BTreeMap<String, TopicId>,
    /// The partition counts of the topics that are read.
    pub(crate) partition_counts: Counts,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TaskLayout {
    pub(crate) inputs: Vec<TopicPartition>,
    pub(crate) stores: Vec<StoreSpec>,
}

/// Partition counts by topic.
pub(crate) type Counts = BTreeMap<String, i32>;

/// Computes the layout. `existing` holds the cluster's topics.
pub(crate) fn plan(topology: &Topology, application_id: &str, existing: &Counts) -> Result<Layout> {
    let names: Vec<String> = existing.keys().cloned().collect();
    let subtopologies = topology.subtopologies(application_id, &names);
    let counts = count(topology, application_id, existing, &subtopologies)?;

    let mut layout = Layout::default();
    for group in &subtopologies {
        let partition = |topic: &String, index| TopicPartition::new(topic.as_str(), index);
        if group.is_global {
            let all =
                group.sources.iter().flat_map(|topic| (0..counts[topic]).map(move |index| (topic, index)));
            layout.global.extend(all.map(|(topic, index)| partition(topic, index)));
            continue;
        }

        // A repartition topic has no retention, because its records are purged once they are processed and committed.
        // `CreateTime` keeps the records' event times, whatever the broker's default is.
        for name in group.repartition.keys() {
            let configs = vec![
                ("cleanup.policy", "delete".to_owned()),
                ("retention.ms", "-1".to_owned()),
                ("message.timestamp.type", "CreateTime".to_owned()),
            ];
            layout.internal.push(InternalTopic { name: name.clone(), partitions: counts[name], configs });
        }

        // A sub-topology has one task for each partition of its largest source topic.
        let tasks = group.sources.iter().map(|topic| counts[topic]).max().unwrap_or_default();
        for store in group.stores.iter().filter(|store| topology.is_logged(&store.name)) {
            let name = topology.changelog_name(application_id, &store.name);
            let mut configs = Topology::changelog_configs(store);
            configs.push(("message.timestamp.type", "CreateTime".to_owned()));
            layout.internal.push(InternalTopic { name, partitions: tasks, configs });
        }

        for index in 0..tasks {
            let inputs = group.sources.iter().filter(|topic| counts[*topic] > index);
            let inputs = inputs.map(|topic| partition(topic, index)).collect();
            let id = TaskId { subtopology: group.id, partition: index };
            layout.tasks.insert(id, TaskLayout { inputs, stores: group.stores.clone() });
        }
    }

    layout.subtopologies = subtopologies;
    layout.partition_counts = counts;
    Ok(layout)
}

/// Returns the number of partitions of each topic that is read, and checks that joined topics are co-partitioned.
fn count(
    topology: &Topology,
    application_id: &str,
    existing: &Counts,
    groups: &[Subtopology],
) -> Result<Counts> {
    let mut counts = Counts::new();
    let mut unresolved = BTreeSet::new();
    for group in groups {
        for topic in &group.sources {
            // The first value is `Some` for a repartition topic, and holds the count that the user has requested, if
            // any. The second is the topic's count in the cluster.
            match (group.repartition.get(topic), existing.get(topic)) {
                (Some(Some(requested)), Some(actual)) if requested != actual => {
                    return Err(Error::Topology(format!(
                        "Existing internal topic {topic} has invalid partitions: expected: {requested}; actual: {actual}"
                    )));
                }
                // An existing topic keeps its partition count, even if upstream topics have changed.
                (Some(_), Some(actual)) => drop(counts.insert(topic.clone(), *actual)),
                (Some(Some(requested)), None) => drop(counts.insert(topic.clone(), *requested)),
                (Some(None), None) => drop(unresolved.insert(topic.clone())),
                (None, Some(actual)) => drop(counts.insert(topic.clone(), *actual)),
                (None, None) => {
                    return Err(Error::Topology(format!(
                        "source topic {topic} does not exist; create it before the application starts"
                    )));
                }
            }
        }
    }

    // A new repartition topic gets the count of the topics that it is joined with, or else the highest count upstream.
    // Those counts may be unresolved too, so this repeats while it makes progress.
    let joined = topology.copartitioned_topics(application_id);
    while !unresolved.is_empty() {
        let before = unresolved.len();
        unresolved.retain(|topic| {
            let partners = joined.iter().filter(|group| group.contains(topic)).flatten();
            let copartitioned_count = partners.filter_map(|topic| counts.get(topic)).max().copied();
            let upstream = groups.iter().filter(|group| group.sinks.contains(topic));

            // A sub-topology may read the topic that it writes, and that topic cannot supply its own count.
            let mut sources =
                upstream.flat_map(|group| &group.sources).filter(|source| *source != topic).peekable();
            let upstream_count = || {
                let known = |source: &String| counts.get(source).copied();
                sources.by_ref().map(known).collect::<Option<Vec<_>>>()?.into_iter().max()
            };
            let Some(count) = copartitioned_count.or_else(upstream_count) else { return true };
            counts.insert(topic.clone(), count);
            false
        });
        if unresolved.len() == before {
            return Err(Error::Topology(format!("cannot derive the number of partitions of {unresolved:?}")));
        }
    }

    for group in joined {
        let sizes: BTreeMap<_, _> =
            group.iter().filter_map(|topic| Some((topic.as_str(), *counts.get(topic)?))).collect();
        if sizes.values().collect::<BTreeSet<_>>().len() > 1 {
            return Err(Error::Topology(format!("Topics not co-partitioned: {sizes:?}")));
        }
    }
    Ok(counts)
}

impl Layout {
    /// Returns whether the tasks of both layouts read the same partitions.
    pub(crate) fn has_partitions_of(&self, other: &Self) -> bool {
        self.tasks.values().map(|task| &task.inputs).eq(other.tasks.values().map(|task| &task.inputs))
    }

    /// Returns the repartition topics that a sub-topology writes, with their ids.
    pub(crate) fn repartition_sinks(&self, subtopology: usize) -> impl Iterator<Item = (&String, TopicId)> {
        let sinks =
            self.subtopologies[subtopology].sinks.iter().filter(|topic| self.is_repartition_topic(topic));
        sinks.filter_map(|topic| Some((topic, *self.topic_ids.get(topic)?)))
    }

    pub(crate) fn is_repartition_topic(&self, topic: &str) -> bool {
        self.subtopologies.iter().any(|group| group.repartition.contains_key(topic))
    }

    /// Returns the changelog partition of a task's store.
    pub(crate) fn changelog(
        topology: &Topology,
        application_id: &str,
        store: &str,
        task: TaskId,
    ) -> TopicPartition {
        let topic: Arc<str> = topology.changelog_name(application_id, store).into();
        TopicPartition::new(topic, task.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::StreamsBuilder;

    fn counts(rows: &[(&str, i32)]) -> Counts {
        rows.iter().map(|(topic, count)| ((*topic).to_owned(), *count)).collect()
    }

    #[test]
    fn own_topics_get_the_partitions_that_fit() {
        let builder = StreamsBuilder::new();
        let table = builder.table::<String, String>("users");
        let views = builder.stream::<String, String>("views").select_key(|_, view| view.clone());
        let joined = views.join_table(&table, |view, _| view.clone());
        joined.group_by(|_, view| view.clone()).count();
        let topology = builder.build().unwrap();
        let layout = plan(&topology, "app", &counts(&[("users", 3), ("views", 5)])).unwrap();
        let internal: Vec<_> =
            layout.internal.iter().map(|topic| (topic.name.as_str(), topic.partitions)).collect();
        // A topic joined with the table gets its partition count; downstream topics inherit from upstream.
        let expect = [
            ("app-KSTREAM-KEY-SELECT-0000000004-repartition", 3),
            ("app-users-STATE-STORE-0000000000-changelog", 3),
            ("app-KSTREAM-AGGREGATE-STATE-STORE-0000000010-repartition", 3),
            ("app-KSTREAM-AGGREGATE-STATE-STORE-0000000010-changelog", 3),
        ];
        assert_eq!(internal.len(), expect.len(), "{internal:?}");
        for topic in expect {
            assert!(internal.contains(&topic), "{topic:?} in {internal:?}");
        }
        assert_eq!(layout.tasks.len(), 5 + 3 + 3);
    }

    #[test]
    fn topics_that_do_not_fit_together_are_named() {
        let builder = StreamsBuilder::new();
        let table = builder.table::<String, String>("users");
        builder.stream::<String, String>("views").join_table(&table, |view, _| view.clone()).to("out");
        let topology = builder.build().unwrap();
        let check = |existing: &[(&str, i32)], expect: &str| {
            let error = plan(&topology, "app", &counts(existing)).unwrap_err();
            assert_eq!(error.to_string(), format!("Invalid topology: {expect}"));
        };
        check(&[("users", 3), ("views", 5)], r#"Topics not co-partitioned: {"users": 3, "views": 5}"#);
        check(&[("users", 3)], "source topic views does not exist; create it before the application starts");
    }
}
