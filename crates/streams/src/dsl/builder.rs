//! The DSL's entry point: creates streams and tables from topics.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use regex_lite::Regex;

use super::consumed_and_produced::Consumed;
use super::global_table::GlobalKTable;
use super::graph::{GraphNode, GraphPosition, Next, Role, SharedGraph};
use super::processor_api::StoreBuilder;
use super::store_request::StoreUse;
use super::stream::KStream;
use super::table::KTable;
use super::table_source::TableSource;
use crate::error::{Error, Result};
use crate::serdes::DefaultSerde;
use crate::source_and_sink::TopicSource;
use crate::store::Materialized;
use crate::topology::{Topics, Topology};

/// The topics of a stream: one name, several, or a [`TopicPattern`].
#[derive(Clone)]
pub struct SourceTopics(pub(crate) Topics);

impl From<&str> for SourceTopics {
    fn from(topic: &str) -> Self {
        Self(Topics::Names(vec![topic.to_owned()]))
    }
}

impl From<String> for SourceTopics {
    fn from(topic: String) -> Self {
        Self(Topics::Names(vec![topic]))
    }
}

impl<const N: usize> From<[&str; N]> for SourceTopics {
    fn from(topics: [&str; N]) -> Self {
        Self(Topics::Names(topics.map(str::to_owned).into()))
    }
}

impl From<Vec<String>> for SourceTopics {
    fn from(topics: Vec<String>) -> Self {
        Self(Topics::Names(topics))
    }
}

impl From<TopicPattern> for SourceTopics {
    fn from(pattern: TopicPattern) -> Self {
        Self(Topics::Pattern(pattern.0))
    }
}

impl fmt::Debug for SourceTopics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Topics::Names(names) => names.fmt(f),
            Topics::Pattern(pattern) => pattern.fmt(f),
        }
    }
}

/// A regular expression that subscribes to all topics whose entire name matches.
#[derive(Clone, Debug)]
pub struct TopicPattern(Regex);

impl TopicPattern {
    /// # Errors
    /// [`Error::Topology`] if the pattern is not a valid regular expression.
    pub fn new(pattern: &str) -> Result<Self> {
        Regex::new(pattern).map(Self).map_err(|error| Error::Topology(error.to_string()))
    }
}

/// Builds a [`Topology`] with the DSL.
#[derive(Clone)]
pub struct StreamsBuilder {
    pub(crate) graph: SharedGraph,
}

impl Default for StreamsBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for StreamsBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamsBuilder").finish_non_exhaustive()
    }
}

const SOURCE: &str = "KSTREAM-SOURCE-";
const TABLE_SOURCE: &str = "KTABLE-SOURCE-";

impl StreamsBuilder {
    /// Creates an empty builder.
    pub fn new() -> Self {
        Self { graph: SharedGraph::new() }
    }

    /// Creates a stream from one or more topics.
    pub fn stream<K: DefaultSerde, V: DefaultSerde>(&self, topics: impl Into<SourceTopics>) -> KStream<K, V> {
        self.stream_with(topics, Consumed::default())
    }

    /// Like [`stream`](Self::stream), with explicit [`Consumed`] options.
    pub fn stream_with<K: 'static, V: 'static>(
        &self,
        topics: impl Into<SourceTopics>,
        consumed: Consumed<K, V>,
    ) -> KStream<K, V> {
        let SourceTopics(topics) = topics.into();
        let mut graph = self.graph.lock();
        let name = graph.name(consumed.name.as_deref(), SOURCE);

        let Consumed { keys, values, times, reset, .. } = consumed;
        let source = Arc::new(TopicSource { keys: keys.clone(), values: values.clone(), times });
        let role = match &topics {
            Topics::Names(names) => Role::StreamSource { topics: names.clone() },
            Topics::Pattern(_) => Role::Other,
        };
        let node = {
            let name = name.clone();
            GraphNode::new(
                &name.clone(),
                Arc::new(move |topology, _| {
                    topology.add_source(&name, topics.clone(), source.clone(), reset, false)
                }),
            )
        };

        let node = graph.add_source(node.with_role(role));
        drop(graph);
        KStream::new(self.place(node, name.clone(), name), false, Some(keys), Some(values))
    }

    /// Returns the position at a new node, whose records come from the source node named `source`.
    fn place(&self, node: usize, name: String, source: String) -> GraphPosition {
        GraphPosition {
            graph: self.graph.clone(),
            node,
            name,
            sources: BTreeSet::from([source]),
            next: Next::default(),
        }
    }

    /// Creates a table from a topic: the latest value per key. A tombstone deletes its key.
    pub fn table<K: DefaultSerde, V: DefaultSerde>(&self, topic: &str) -> KTable<K, V> {
        self.table_with(topic, Consumed::default(), Materialized::default())
    }

    /// Like [`table`](Self::table), with explicit [`Consumed`] and [`Materialized`] options.
    pub fn table_with<K: DefaultSerde, V: DefaultSerde>(
        &self,
        topic: &str,
        consumed: Consumed<K, V>,
        materialized: impl Into<Materialized>,
    ) -> KTable<K, V> {
        let mut graph = self.graph.lock();

        // The options are registered and marked as applied, so that `build` can warn of any that have no effect.
        // Generated names are numbered, so their order must stay that of Kafka Streams.
        let materialized = graph.request_store(materialized.into()).apply(StoreUse::Table);
        let store = graph.store_name(&materialized, &format!("{topic}-"));
        let source_name = graph.name_part(consumed.name.as_deref(), "-source", SOURCE);
        let name = graph.name(consumed.name.as_deref(), TABLE_SOURCE);

        let Consumed { keys, values, times, reset, .. } = consumed;
        let table = Arc::new(TableSource::new(store, &materialized, keys.clone(), values.clone()));
        let source = Arc::new(TopicSource { keys: keys.clone(), values: values.clone(), times });
        let (make, specs) = (table.make(), table.specs());
        let mut node = {
            let (name, source_name, topic) = (name.clone(), source_name.clone(), topic.to_owned());
            GraphNode::new(
                &name.clone(),
                Arc::new(move |topology, placement| {
                    let topics = Topics::Names(vec![topic.clone()]);

                    // `false`: the source is not global.
                    topology.add_source(&source_name, topics, source.clone(), reset, false)?;
                    topology.add_processor(&name, std::slice::from_ref(&source_name), make.clone())?;

                    // `specs` is called only at build time, because a later operator may still materialize the table.
                    for store in specs() {
                        topology.add_store(&store, &[&name])?;

                        // In an optimized topology, the table's source topic serves as its changelog.
                        if placement.reuses_source_topics {
                            topology.reuse_source_topic(&store.name, &topic);
                        }
                    }
                    Ok(())
                }),
            )
        };
        node.is_versioned = Some(materialized.history.is_some());

        let node = graph.add_source(node);
        drop(graph);
        KTable::new(self.place(node, name, source_name), table, keys, values)
    }

    /// Creates a global table, which is fully replicated to every instance. Streams can join it on any key.
    pub fn global_table<K: DefaultSerde, V: DefaultSerde>(&self, topic: &str) -> GlobalKTable<K, V> {
        self.global_table_with(topic, Consumed::default(), Materialized::default())
    }

    /// Like [`global_table`](Self::global_table), with explicit [`Consumed`] and [`Materialized`] options.
    pub fn global_table_with<K: DefaultSerde, V: DefaultSerde>(
        &self,
        topic: &str,
        consumed: Consumed<K, V>,
        materialized: impl Into<Materialized>,
    ) -> GlobalKTable<K, V> {
        let mut graph = self.graph.lock();

        // A global store has no changelog, because it is restored from its source topic.
        let materialized = graph.request_store(materialized.into()).apply(StoreUse::Table).without_logging();
        if materialized.history.is_some() {
            graph.problem("GlobalTables cannot be versioned.".to_owned());
        }

        let store = graph.store_name(&materialized, &format!("{topic}-"));
        let source_name = graph.name_part(consumed.name.as_deref(), "-source", SOURCE);
        let name = graph.name(consumed.name.as_deref(), TABLE_SOURCE);

        let Consumed { keys, values, times, reset, .. } = consumed;
        let table = TableSource::new(store.clone(), &materialized, keys.clone(), values.clone());

        // A global table is always materialized, because joins look it up in its store.
        table.materialize();
        let source = Arc::new(TopicSource { keys: keys.clone(), values: values.clone(), times });
        let (make, specs, topic) = (table.make(), table.specs(), topic.to_owned());

        graph.add_source(GraphNode::new(
            &name.clone(),
            Arc::new(move |topology, _| {
                let topics = Topics::Names(vec![topic.clone()]);

                // `true` marks the source as global. A global store is restored from its source topic.
                topology.add_source(&source_name, topics, source.clone(), reset, true)?;
                topology.add_processor(&name, std::slice::from_ref(&source_name), make.clone())?;
                specs().iter().try_for_each(|store| {
                    topology.add_global_store(store, &name)?;
                    topology.reuse_source_topic(&store.name, &topic);
                    Ok(())
                })
            }),
        ));
        GlobalKTable::new(store, keys, values)
    }

    /// Adds a state store for custom processors, which connect to it by name.
    pub fn add_state_store(&self, store: StoreBuilder) {
        let spec = store.spec();
        let name = spec.name.clone();
        let write = Arc::new(move |topology: &mut Topology, _: &_| topology.add_store(&spec, &[]));
        self.graph.lock().add_source(GraphNode::new(&name, write));
    }

    /// Builds the topology defined so far.
    ///
    /// # Errors
    /// [`Error::Topology`] if the topology is invalid; the message names the node.
    pub fn build(&self) -> Result<Topology> {
        self.graph.lock().build(false)
    }

    /// Builds the topology with Kafka Streams' optimizations: source topics are reused as changelogs, and a
    /// self-join uses a single store. This changes the set of internal topics, so choose it before the
    /// application's first start.
    ///
    /// # Errors
    /// As [`StreamsBuilder::build`].
    pub fn build_optimized(&self) -> Result<Topology> {
        self.graph.lock().build(true)
    }
}
