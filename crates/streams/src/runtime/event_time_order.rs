//! Decides which sub-topologies must keep event-time order across their partitions. This module does no I/O.
//!
//! Each partition of a repartition topic mixes the records of all upstream tasks. If one of them runs ahead, windows close early
//! and joins see table rows from the future. So the tasks of a writer are merged by timestamp, which needs them on one thread.

use std::collections::{BTreeMap, BTreeSet};

use super::config::OutputOrder;
use crate::store::Layout;
use crate::topology::Subtopology;

/// How the tasks of a sub-topology are scheduled.
#[derive(Clone, Debug)]
pub(super) struct Stage {
    pub(super) subtopology: usize,
    /// For each input that is a [link](links), the sub-topologies that write the input, except those in a cycle with
    /// this stage.
    pub(super) writers: BTreeMap<String, Vec<usize>>,
    /// The inputs that a merged stage also writes, directly or through other stages. The merge does not wait for these
    /// inputs.
    pub(super) loop_inputs: BTreeSet<String>,
    /// Whether records that have been through the loop meet new records in a store, so that new records must not run
    /// ahead.
    pub(super) waits_for_loop: bool,
    /// Whether a thread's tasks take turns by timestamp.
    pub(super) is_merged: bool,
    /// Whether windows or joins depend on the stage's order, so that waiting for a slow partition is worth some
    /// latency.
    pub(super) is_time_sensitive: bool,
    /// Whether the stage's order holds only if its tasks share a thread with the tasks of the other stages that have
    /// this flag.
    pub(super) needs_one_thread: bool,
    /// Whether no stage reads what this stage writes.
    pub(super) is_last: bool,
}

impl Stage {
    /// Returns how many of the stage's tasks are merged with each other.
    pub(super) fn merged_tasks(&self) -> usize {
        if self.is_merged { usize::MAX } else { 1 }
    }
}

/// Returns the stages, with writers before their readers. `output` says among which input partitions the records of
/// output topics must be in timestamp order.
pub(super) fn plan(all: &[Subtopology], output: OutputOrder) -> Vec<Stage> {
    // A sub-topology's links are those of its inputs that the application writes itself and keeps in order. Its reach
    // is the sub-topologies that its records get to through links, which includes itself only in a cycle.
    let links = links(all);
    let reach: Vec<_> = all.iter().map(|subtopology| downstream(all, &links, subtopology)).collect();
    let is_cyclic = |id: usize| reach[id].contains(&id);

    // A sub-topology with several sources and a store counts as a join. A foreign-key join does not, because its
    // result does not depend on order. Joins and all stores other than plain key-value ones depend on time.
    let is_join = |subtopology: &Subtopology| {
        subtopology.sources.len() > 1
            && !subtopology.stores.is_empty()
            && !subtopology.sources.iter().any(|topic| is_foreign_key_topic(subtopology, topic))
    };
    let uses_time = |subtopology: &Subtopology| {
        is_join(subtopology) || subtopology.stores.iter().any(|store| store.layout != Layout::KeyValue)
    };

    let stage = |subtopology: &Subtopology| {
        let writers = |topic: &String| {
            all.iter()
                .filter(|other| other.sinks.contains(topic) && !reach[subtopology.id].contains(&other.id))
                .map(|other| other.id)
                .collect()
        };

        // A foreign-key join reads the topics that it writes, but its result does not depend on their order.
        let writes_ordered_topic = all.iter().any(|reader| {
            links[reader.id]
                .intersection(&subtopology.sinks)
                .any(|topic| !is_foreign_key_topic(reader, topic))
        });

        // Tasks take turns by timestamp if they write a link whose order matters. Outside a cycle they also do if the
        // output must be ordered across tasks, or if they write any link.
        let is_merged = writes_ordered_topic
            || !is_cyclic(subtopology.id)
                && (output != OutputOrder::Task || !reach[subtopology.id].is_empty());

        let is_in_loop = |topic: &&String| {
            is_merged && reach[subtopology.id].iter().any(|id| all[*id].sinks.contains(*topic))
        };
        let loop_inputs: BTreeSet<_> = links[subtopology.id].iter().filter(is_in_loop).cloned().collect();
        let meets_loop = |topics: &BTreeSet<String>| {
            topics.intersection(&loop_inputs).any(|topic| !is_foreign_key_topic(subtopology, topic))
                && !topics.is_subset(&loop_inputs)
        };

        // A merge orders only the tasks of one thread. So one thread is needed if the whole output must be ordered, if
        // a stage downstream depends on time, or if this stage joins a link.
        let needs_one_thread = is_merged
            && (output == OutputOrder::Application
                || reach[subtopology.id].iter().any(|id| uses_time(&all[*id])))
            || is_join(subtopology) && !links[subtopology.id].is_empty();
        Stage {
            subtopology: subtopology.id,
            writers: links[subtopology.id].iter().map(|topic| (topic.clone(), writers(topic))).collect(),
            waits_for_loop: subtopology.store_sources.values().any(meets_loop),
            loop_inputs,
            is_merged,
            is_time_sensitive: needs_one_thread || output != OutputOrder::Task,
            needs_one_thread,
            is_last: all
                .iter()
                .all(|reader| reader.sources.iter().all(|topic| !subtopology.sinks.contains(topic)))
                && reach[subtopology.id].is_empty(),
        }
    };

    // A writer reaches more sub-topologies than its readers do, so this order puts writers first.
    let mut stages: Vec<_> = all.iter().filter(|subtopology| !subtopology.is_global).map(stage).collect();
    stages.sort_by_key(|stage| {
        std::cmp::Reverse(reach[stage.subtopology].len() - usize::from(is_cyclic(stage.subtopology)))
    });
    stages
}

/// Returns whether a topic is the subscription or response topic of a foreign-key join.
fn is_foreign_key_topic(reader: &Subtopology, topic: &str) -> bool {
    reader.repartition.contains_key(topic) && !topic.ends_with("-repartition")
}

/// Returns the sub-topologies that the records of sub-topology `id` reach.
pub(super) fn fed_by(all: &[Subtopology], id: usize) -> BTreeSet<usize> {
    downstream(all, &links(all), &all[id])
}

/// Returns the topics that feed a window or a join out of order, because several sub-topologies write them.
pub(super) fn unordered_topics(all: &[Subtopology], stages: &[Stage]) -> BTreeSet<String> {
    let needs_order =
        |id: &usize| stages.iter().any(|stage| stage.subtopology == *id && stage.needs_one_thread);
    let writers = stages.iter().flat_map(|stage| &stage.writers);
    let shared = writers.filter(|(topic, writers)| {
        writers.len() > 1
            && writers.iter().any(needs_order)
            && !all.iter().any(|subtopology| is_foreign_key_topic(subtopology, topic))
    });
    shared.map(|(topic, _)| topic.clone()).collect()
}

/// Returns the inputs of each sub-topology whose order the application keeps: its repartition topics, and the other topics
/// that it writes itself, unless they close a loop.
fn links(all: &[Subtopology]) -> Vec<BTreeSet<String>> {
    let sources = |subtopology: &Subtopology| {
        if subtopology.is_global { BTreeSet::new() } else { subtopology.sources.clone() }
    };
    let sources: Vec<_> = all.iter().map(sources).collect();
    let links_of = |reader: &Subtopology| {
        let reach = downstream(all, &sources, reader);
        let is_link = |topic: &&String| {
            let mut writers = all.iter().filter(|writer| writer.sinks.contains(*topic)).peekable();
            reader.repartition.contains_key(*topic)
                || writers.peek().is_some() && writers.all(|writer| !reach.contains(&writer.id))
        };
        sources[reader.id].iter().filter(is_link).cloned().collect()
    };
    all.iter().map(links_of).collect()
}

/// Returns the sub-topologies that the records of `from` reach. `inputs` holds the topics to follow, by reading
/// sub-topology.
fn downstream(all: &[Subtopology], inputs: &[BTreeSet<String>], from: &Subtopology) -> BTreeSet<usize> {
    let (mut found, mut pending) = (BTreeSet::new(), vec![from]);
    while let Some(writer) = pending.pop() {
        pending.extend(
            all.iter()
                .filter(|reader| !inputs[reader.id].is_disjoint(&writer.sinks) && found.insert(reader.id)),
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::{KStream, StreamsBuilder, TimeWindows};

    /// Whether each stage is merged, and whether it needs one thread.
    fn stages(build: fn(&StreamsBuilder, KStream<String, String>)) -> Vec<(bool, bool)> {
        let builder = StreamsBuilder::new();
        build(&builder, builder.stream("in"));
        plan(&builder.build().unwrap().subtopologies("app", &[]), OutputOrder::Task)
            .iter()
            .map(|stage| (stage.is_merged, stage.needs_one_thread))
            .collect()
    }

    #[test]
    fn only_windows_and_joins_after_a_repartition_limit_parallelism() {
        assert_eq!(
            stages(|_, stream| drop(stream.group_by(|_, value| value.clone()).count())),
            [(true, false), (false, false)]
        );
        assert_eq!(
            stages(|_, stream| drop(
                stream
                    .group_by(|_, value| value.clone())
                    .windowed_by(TimeWindows::of_size(std::time::Duration::from_secs(1)))
                    .count()
            )),
            [(true, true), (false, false)]
        );
        assert_eq!(
            stages(|builder, stream| drop(
                stream.join_table(&builder.table::<String, i64>("t"), |_, row| *row)
            )),
            [(false, false)]
        );
        assert_eq!(
            stages(|builder, stream| drop(
                stream
                    .select_key(|_, value| value.clone())
                    .join_table(&builder.table::<String, i64>("t"), |_, row| *row)
            )),
            [(true, true), (false, true)]
        );
    }
}
