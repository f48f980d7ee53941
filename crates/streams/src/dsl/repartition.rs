//! Repartitioning: routes a stream through an internal topic, so that records with equal keys share a
//! partition.

use std::sync::Arc;

use super::consumed_and_produced::{Produced, TimestampExtractor};
use super::graph::{Graph, GraphNode, Role};
use super::stream::KStream;
use crate::processor_node::step;
use crate::serdes::{DefaultSerde, SerdeRef};
use crate::source_and_sink::{TopicSink, TopicSource};
use crate::topology::{NodeFactory, Topics};

const SUFFIX: &str = "-repartition";

/// Options for an explicit repartition.
#[derive(Clone, Debug, Default)]
pub struct Repartitioned {
    name: Option<String>,
    partitions: Option<i32>,
}

impl Repartitioned {
    /// Names the topic `<application id>-<name>-repartition`.
    pub fn named(name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), partitions: None }
    }

    /// Sets the number of partitions. By default it is derived from the upstream topics.
    pub fn partitions(mut self, partitions: i32) -> Self {
        self.partitions = Some(partitions);
        self
    }
}

/// Creates a node that writes to a repartition topic and reads it back. The node has its source's name. The topic is
/// named after `prefix`, and its partition count is derived unless `partitions` gives one.
pub(crate) fn through_topic<K: 'static, V: 'static>(
    graph: &mut Graph,
    prefix: &str,
    partitions: Option<i32>,
    keys: &SerdeRef<K>,
    values: &SerdeRef<V>,
) -> GraphNode {
    let topic = if prefix.ends_with(SUFFIX) { prefix.to_owned() } else { format!("{prefix}{SUFFIX}") };

    // The three name indexes are consumed even if the names are replaced, as in Kafka Streams.
    let mut sink = graph.generate("KSTREAM-SINK-");
    let mut filter = graph.generate("KSTREAM-FILTER-");
    let mut source = graph.generate("KSTREAM-SOURCE-");
    if !is_generated(prefix) {
        sink = format!("{topic}-sink");
        filter = format!("{topic}-filter");
        source = format!("{topic}-source");
    }

    let produced = Produced::with(keys.clone(), values.clone());
    let reader = Arc::new(TopicSource {
        keys: keys.clone(),
        values: values.clone(),
        times: TimestampExtractor::FailOnInvalid,
    });

    let name = source.clone();
    let write = move |topology: &mut crate::topology::Topology, placement: &super::graph::Placement| {
        topology.add_internal_topic(&topic, partitions);

        // Records without a key are dropped before the topic, unless a downstream join accepts them.
        let drops_null_keys = placement.drops_null_keys;
        let make: NodeFactory = Arc::new(move |_| {
            Ok(step(
                move |context, flow| {
                    if flow.key.is_some() || !drops_null_keys { context.forward(flow) } else { Ok(()) }
                },
            ))
        });
        topology.add_processor(&filter, &placement.parents, make)?;

        let (name, produced) = (topic.clone(), produced.clone());
        let make: NodeFactory = Arc::new(move |setup| {
            let name = setup.topic(&name);
            Ok(Box::new(TopicSink::new(Arc::new(move |_, _| name.clone()), &produced)))
        });
        topology.add_sink(&sink, Some(topic.clone()), std::slice::from_ref(&filter), make)?;

        // The source has no reset policy of its own, and is not global.
        topology.add_source(&source, Topics::Names(vec![topic.clone()]), reader.clone(), None, false)
    };
    GraphNode::new(&name, Arc::new(write)).with_role(Role::Repartition)
}

/// Returns whether a name is generated, like `KSTREAM-MAP-0000000001`.
fn is_generated(name: &str) -> bool {
    let number = name.len().checked_sub(11).and_then(|at| name.get(at..));
    name.starts_with("KSTREAM")
        && number.is_some_and(|number| {
            number.starts_with('-') && number[1..].bytes().all(|byte| byte.is_ascii_digit())
        })
}

impl<K: DefaultSerde, V: DefaultSerde> KStream<K, V> {
    /// Repartitions the stream through an internal topic.
    pub fn repartition(&self, repartitioned: Repartitioned) -> Self {
        let mut graph = self.place.graph.lock();
        let given = repartitioned.name.as_ref().or(self.place.next.name.as_ref());
        let prefix = given.cloned().unwrap_or_else(|| graph.generate("KSTREAM-REPARTITION-"));
        let (keys, values) = (self.key_serde(), self.value_serde());
        let node = through_topic(&mut graph, &prefix, repartitioned.partitions, &keys, &values);
        let name = node.name.clone();
        let node = graph.add_below(&[self.place.node], node);
        drop(graph);

        let mut place = self.place.at(node, name.clone());
        place.sources = [name].into();
        Self::new(place, false, Some(keys), Some(values))
    }

    /// Repartitions the stream for a join if its key was changed. Joins of the same stream share the topic.
    pub(crate) fn repartitioned_for_join(&self, given: Option<String>) -> Self {
        if !self.repartition_required {
            return self.clone();
        }

        let prefix = given.clone().unwrap_or_else(|| self.place.name.clone());
        let mut graph = self.place.graph.lock();
        let (keys, values) = (self.key_serde(), self.value_serde());
        let node = through_topic(&mut graph, &prefix, None, &keys, &values);
        let name = node.name.clone();

        let mut shared = self.repartitioned.lock();
        let node = match *shared {
            Some(node) if prefix == self.place.name => node,
            _ => graph.add_below(&[self.place.node], node),
        };
        *shared = Some(node);
        drop(graph);

        let mut place = self.place.at(node, name.clone());
        place.sources = [name].into();
        Self::new(place, false, Some(keys), Some(values))
    }
}
