//! Decides which sub-topologies must keep event-time order across their partitions. Pure.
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
    /// The sub-topologies that write each input which is a [link](links), except those in a cycle with this one.
    pub(super) writers: BTreeMap<String, Vec<usize>>,
    /// The inputs of a merged stage that it also writes, directly or through other stages. The merge does not wait for them.
    pub(super) loop_inputs: BTreeSet<String>,
    /// Whether records that have been through the loop meet the other records in a store, so that those must not run ahead.
    pub(super) waits_for_loop: bool,
    /// Whether a thread's tasks take turns by timestamp.
    pub(super) is_merged: bool,
    /// Whether windows or joins depend on its order, so that waiting for a slow partition is worth some latency.
    pub(super) is_time_sensitive: bool,
    /// Whether that order holds only if its tasks share a thread with those of the other such stages.
    pub(super) needs_one_thread: bool,
    /// Whether no stage reads what it writes.
    pub(super) is_last: bool,
}

impl Stage {
    /// Returns how many of the stage's tasks are merged with each other.
    pub(super) fn merged_tasks(&self) -> usize {
        if self.is_merged { usize::MAX } else { 1 }
    }
}

/// Returns the stages, with writers before their readers.
pub(super) fn plan(all: &[Subtopology], output: OutputOrder) -> Vec<Stage> {
    let links = links(all);
    let reach: Vec<_> = all.iter().map(|one| downstream(all, &links, one)).collect();
    let is_cyclic = |id: usize| reach[id].contains(&id);
    let is_join = |one: &Subtopology| {
        one.sources.len() > 1
            && !one.stores.is_empty()
            && !one.sources.iter().any(|topic| is_foreign_key_topic(one, topic))
    };
    let uses_time =
        |one: &Subtopology| is_join(one) || one.stores.iter().any(|store| store.layout != Layout::KeyValue);
    let stage = |one: &Subtopology| {
        let writers = |topic: &String| {
            all.iter()
                .filter(|other| other.sinks.contains(topic) && !reach[one.id].contains(&other.id))
                .map(|other| other.id)
                .collect()
        };
        // A foreign-key join reads what it writes. Its result does not depend on order.
        let writes_ordered_topic = all.iter().any(|reader| {
            links[reader.id].intersection(&one.sinks).any(|topic| !is_foreign_key_topic(reader, topic))
        });
        let is_merged = writes_ordered_topic
            || !is_cyclic(one.id) && (output != OutputOrder::Task || !reach[one.id].is_empty());
        let is_in_loop =
            |topic: &&String| is_merged && reach[one.id].iter().any(|id| all[*id].sinks.contains(*topic));
        let loop_inputs: BTreeSet<_> = links[one.id].iter().filter(is_in_loop).cloned().collect();
        let meets_loop = |topics: &BTreeSet<String>| {
            topics.intersection(&loop_inputs).any(|topic| !is_foreign_key_topic(one, topic))
                && !topics.is_subset(&loop_inputs)
        };
        let needs_one_thread = is_merged
            && (output == OutputOrder::Application || reach[one.id].iter().any(|id| uses_time(&all[*id])))
            || is_join(one) && !links[one.id].is_empty();
        Stage {
            subtopology: one.id,
            writers: links[one.id].iter().map(|topic| (topic.clone(), writers(topic))).collect(),
            waits_for_loop: one.store_sources.values().any(meets_loop),
            loop_inputs,
            is_merged,
            is_time_sensitive: needs_one_thread || output != OutputOrder::Task,
            needs_one_thread,
            is_last: all.iter().all(|reader| reader.sources.iter().all(|topic| !one.sinks.contains(topic)))
                && reach[one.id].is_empty(),
        }
    };
    let mut stages: Vec<_> = all.iter().filter(|one| !one.is_global).map(stage).collect();
    stages.sort_by_key(|stage| {
        std::cmp::Reverse(reach[stage.subtopology].len() - usize::from(is_cyclic(stage.subtopology)))
    });
    stages
}

fn is_foreign_key_topic(reader: &Subtopology, topic: &str) -> bool {
    reader.repartition.contains_key(topic) && !topic.ends_with("-repartition")
}

/// Returns the sub-topologies that the records of one reach.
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
            && !all.iter().any(|one| is_foreign_key_topic(one, topic))
    });
    shared.map(|(topic, _)| topic.clone()).collect()
}

/// Returns the inputs of each sub-topology whose order the application keeps: its repartition topics, and the other topics
/// that it writes itself, unless they close a loop.
fn links(all: &[Subtopology]) -> Vec<BTreeSet<String>> {
    let sources = |one: &Subtopology| if one.is_global { BTreeSet::new() } else { one.sources.clone() };
    let sources: Vec<_> = all.iter().map(sources).collect();
    let of = |reader: &Subtopology| {
        let reach = downstream(all, &sources, reader);
        let is_link = |topic: &&String| {
            let mut writers = all.iter().filter(|writer| writer.sinks.contains(*topic)).peekable();
            reader.repartition.contains_key(*topic)
                || writers.peek().is_some() && writers.all(|writer| !reach.contains(&writer.id))
        };
        sources[reader.id].iter().filter(is_link).cloned().collect()
    };
    all.iter().map(of).collect()
}

/// The sub-topologies that records reach through these inputs.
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
