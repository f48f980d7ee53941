//! `KStream` and its stateless operators.

use std::fmt;
use std::sync::Arc;

use base::sync::Mutex;

use super::consumed_and_produced::Produced;
use super::graph::{GraphNode, GraphPosition, no_stores};
use crate::error::BoxError;
use crate::processor_node::step;
use crate::serdes::{DefaultSerde, SerdeRef};
use crate::source_and_sink::{TopicName, TopicSink};
use crate::store::Materialized;
use crate::topology::NodeFactory;

/// A record stream. Each operator returns a new stream, and a stream can feed several operators.
///
/// Keys may be absent, so the operators' functions get a key as `Option<&K>`. The functions are never called for a
/// tombstone (a null value). Tombstones pass [`filter`](Self::filter), [`map_values`](Self::map_values) and
/// [`peek`](Self::peek) unchanged. A step that needs the value for a new key or new records drops, logs and counts
/// tombstones. To process tombstones, read the topic with values of type `Option<V>`.
pub struct KStream<K, V> {
    pub(crate) place: GraphPosition,
    /// Whether the key was changed, so that key-based operators must repartition first.
    pub(crate) repartition_required: bool,
    pub(crate) keys: Option<SerdeRef<K>>,
    pub(crate) values: Option<SerdeRef<V>>,
    /// The repartition topic shared by all joins of this stream.
    pub(crate) repartitioned: Arc<Mutex<Option<usize>>>,
}

impl<K, V> Clone for KStream<K, V> {
    fn clone(&self) -> Self {
        Self {
            place: self.place.clone(),
            repartition_required: self.repartition_required,
            keys: self.keys.clone(),
            values: self.values.clone(),
            repartitioned: self.repartitioned.clone(),
        }
    }
}

impl<K, V> fmt::Debug for KStream<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KStream").field(&self.place.name).finish()
    }
}

impl<K, V> KStream<K, V> {
    pub(crate) fn new(
        place: GraphPosition,
        repartition_required: bool,
        keys: Option<SerdeRef<K>>,
        values: Option<SerdeRef<V>>,
    ) -> Self {
        Self { place, repartition_required, keys, values, repartitioned: Arc::default() }
    }

    /// Sets the processor name of the next operator. By default the name is generated.
    pub fn named(&self, name: impl Into<String>) -> Self {
        let mut named = self.clone();
        named.place.next.name = Some(name.into());
        named
    }

    /// Sets the serde that later steps use for keys, in repartition topics and stores.
    pub fn with_key_serde(&self, keys: SerdeRef<K>) -> Self {
        Self::new(self.place.clone(), self.repartition_required, Some(keys), self.values.clone())
    }

    /// Declares that all records of a key are in one partition, so that aggregates and tables need no repartition. A
    /// later join is correct only if that partition is also the one that the key hashes to.
    #[doc(hidden)]
    pub fn mark_as_partitioned(&self) -> Self {
        Self::new(self.place.clone(), false, self.keys.clone(), self.values.clone())
    }

    /// Configures the next operator's state store. A named store can be queried.
    pub fn materialized(&self, materialized: impl Into<Materialized>) -> Self {
        let mut next = self.clone();
        next.place.request_store(materialized.into());
        next
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    pub(crate) fn key_serde(&self) -> SerdeRef<K>
    where
        K: DefaultSerde,
    {
        self.keys.clone().unwrap_or_else(K::default_serde)
    }

    pub(crate) fn value_serde(&self) -> SerdeRef<V>
    where
        V: DefaultSerde,
    {
        self.values.clone().unwrap_or_else(V::default_serde)
    }

    /// Keeps the records that match the predicate.
    pub fn filter(&self, keep: impl Fn(Option<&K>, &V) -> bool + Send + Sync + 'static) -> Self {
        let keep = Arc::new(keep);
        let make: NodeFactory = Arc::new(move |_| {
            let keep = keep.clone();
            Ok(step(move |context, flow| match flow.value::<V>() {
                Some(value) if !keep(flow.key(), value) => Ok(()),
                _ => context.forward(flow),
            }))
        });
        let place = self.place.step("KSTREAM-FILTER-", make);
        Self::new(place, self.repartition_required, self.keys.clone(), self.values.clone())
    }

    /// Drops the records that match the predicate.
    pub fn filter_not(&self, drop: impl Fn(Option<&K>, &V) -> bool + Send + Sync + 'static) -> Self {
        self.filter(move |key, value| !drop(key, value))
    }

    /// Maps each value to a new value, keeping the key.
    pub fn map_values<R: 'static>(&self, map: impl Fn(&V) -> R + Send + Sync + 'static) -> KStream<K, R> {
        self.try_map_values(move |value| Ok(map(value)))
    }

    /// Like [`map_values`](Self::map_values), with a fallible function. Errors go to the application's error
    /// handler.
    pub fn try_map_values<R: 'static>(
        &self,
        map: impl Fn(&V) -> Result<R, BoxError> + Send + Sync + 'static,
    ) -> KStream<K, R> {
        let map = Arc::new(map);
        let make: NodeFactory = Arc::new(move |_| {
            let map = map.clone();
            Ok(step(move |context, flow| {
                let mapped = flow.value::<V>().map(|value| map(value)).transpose()?;
                context.forward(&flow.with_value(mapped.as_ref()))
            }))
        });
        let place = self.place.step("KSTREAM-MAPVALUES-", make);
        KStream::new(place, self.repartition_required, self.keys.clone(), None)
    }

    /// Maps each value to zero or more values, keeping the key.
    pub fn flat_map_values<R: 'static, I: IntoIterator<Item = R>>(
        &self,
        map: impl Fn(&V) -> I + Send + Sync + 'static,
    ) -> KStream<K, R> {
        let map = Arc::new(map);
        let make: NodeFactory = Arc::new(move |_| {
            let map = map.clone();
            Ok(step(move |context, flow| {
                let Some(value) = flow.value::<V>() else {
                    context.drop_record("its value is null");
                    return Ok(());
                };
                map(value).into_iter().try_for_each(|value| context.forward(&flow.with_value(Some(&value))))
            }))
        });
        let place = self.place.step("KSTREAM-FLATMAPVALUES-", make);
        KStream::new(place, self.repartition_required, self.keys.clone(), None)
    }

    /// Maps each record to a new key and value, and marks the stream for repartitioning.
    pub fn map<K2: 'static, V2: 'static>(
        &self,
        map: impl Fn(Option<&K>, &V) -> (K2, V2) + Send + Sync + 'static,
    ) -> KStream<K2, V2> {
        self.try_map(move |key, value| Ok(map(key, value)))
    }

    /// Like [`map`](Self::map), with a fallible function.
    pub fn try_map<K2: 'static, V2: 'static>(
        &self,
        map: impl Fn(Option<&K>, &V) -> Result<(K2, V2), BoxError> + Send + Sync + 'static,
    ) -> KStream<K2, V2> {
        let map = Arc::new(map);
        let make: NodeFactory = Arc::new(move |_| {
            let map = map.clone();
            Ok(step(move |context, flow| {
                let Some(value) = flow.value::<V>() else {
                    context.drop_record("it has no value to derive a key from");
                    return Ok(());
                };
                let (key, value) = map(flow.key(), value)?;
                context.forward(&flow.with_key(Some(&key)).with_value(Some(&value)))
            }))
        });
        KStream::new(self.place.step("KSTREAM-MAP-", make), true, None, None)
    }

    /// Maps each record to zero or more records, and marks the stream for repartitioning.
    pub fn flat_map<K2: 'static, V2: 'static, I: IntoIterator<Item = (K2, V2)>>(
        &self,
        map: impl Fn(Option<&K>, &V) -> I + Send + Sync + 'static,
    ) -> KStream<K2, V2> {
        let map = Arc::new(map);
        let make: NodeFactory = Arc::new(move |_| {
            let map = map.clone();
            Ok(step(move |context, flow| {
                let Some(value) = flow.value::<V>() else {
                    context.drop_record("it has no value to derive records from");
                    return Ok(());
                };
                map(flow.key(), value).into_iter().try_for_each(|(key, value)| {
                    context.forward(&flow.with_key(Some(&key)).with_value(Some(&value)))
                })
            }))
        });
        KStream::new(self.place.step("KSTREAM-FLATMAP-", make), true, None, None)
    }

    /// Sets a new key for each record, and marks the stream for repartitioning.
    pub fn select_key<K2: 'static>(
        &self,
        select: impl Fn(Option<&K>, &V) -> K2 + Send + Sync + 'static,
    ) -> KStream<K2, V> {
        KStream::new(self.place.step("KSTREAM-KEY-SELECT-", rekey(select)), true, None, self.values.clone())
    }

    /// Calls the function for each record and passes it on.
    pub fn peek(&self, action: impl Fn(Option<&K>, &V) + Send + Sync + 'static) -> Self {
        let action = Arc::new(action);
        let make: NodeFactory = Arc::new(move |_| {
            let action = action.clone();
            Ok(step(move |context, flow| {
                if let Some(value) = flow.value::<V>() {
                    action(flow.key(), value);
                }
                context.forward(flow)
            }))
        });
        let place = self.place.step("KSTREAM-PEEK-", make);
        Self::new(place, self.repartition_required, self.keys.clone(), self.values.clone())
    }

    /// Calls the function for each record. This is a terminal operator.
    pub fn for_each(&self, action: impl Fn(Option<&K>, &V) + Send + Sync + 'static) {
        self.try_for_each(move |key, value| {
            action(key, value);
            Ok(())
        });
    }

    /// Like [`for_each`](Self::for_each), with a fallible function.
    pub fn try_for_each(
        &self,
        action: impl Fn(Option<&K>, &V) -> Result<(), BoxError> + Send + Sync + 'static,
    ) {
        let action = Arc::new(action);
        let make: NodeFactory = Arc::new(move |_| {
            let action = action.clone();
            Ok(step(move |_, flow| flow.value::<V>().map_or(Ok(()), |value| action(flow.key(), value))))
        });
        self.place.step("KSTREAM-FOREACH-", make);
    }

    /// Merges two streams. Order is preserved within each input stream.
    pub fn merge(&self, other: &Self) -> Self {
        let mut graph = self.place.graph.lock();
        let name = graph.name(self.place.next.name.as_deref(), "KSTREAM-MERGE-");
        let node = GraphNode::processor(&name, pass_through(), no_stores(), Vec::new());
        let node = graph.add_below(&[self.place.node, other.place.node], node);
        drop(graph);

        let mut place = self.place.at(node, name);
        place.sources.extend(other.place.sources.iter().cloned());
        let repartition = self.repartition_required || other.repartition_required;
        Self::new(place, repartition, self.keys.clone(), self.values.clone())
    }

    /// Splits the stream into branches.
    pub fn split(&self) -> Split<K, V> {
        let branches: Predicates<K, V> = Arc::default();
        let shared = branches.clone();
        let make: NodeFactory = Arc::new(move |_| {
            let branches = shared.lock().clone();
            Ok(step(move |context, flow| {
                let takes = |branch: &Predicate<K, V>| {
                    branch
                        .as_ref()
                        .is_none_or(|takes| flow.value::<V>().is_some_and(|value| takes(flow.key(), value)))
                };
                match branches.iter().position(takes) {
                    Some(branch) => context.forward_to_nth(branch, flow),
                    None => Ok(()),
                }
            }))
        });

        let place = self.place.step("KSTREAM-BRANCH-", make);
        let stream = Self::new(place, self.repartition_required, self.keys.clone(), self.values.clone());
        Split { stream, branches }
    }

    /// Writes the stream to a topic.
    pub fn to(&self, topic: &str)
    where
        K: DefaultSerde,
        V: DefaultSerde,
    {
        self.to_with(topic, Produced::with(self.key_serde(), self.value_serde()));
    }

    /// Like [`to`](Self::to), with explicit [`Produced`] options.
    pub fn to_with(&self, topic: &str, produced: Produced<K, V>) {
        let name: Arc<str> = topic.into();
        self.sink(Some(topic.to_owned()), Arc::new(move |_, _| name.clone()), produced);
    }

    /// Writes each record to the topic that the function returns. The topics must exist.
    pub fn to_topics(&self, topic: impl Fn(Option<&K>, Option<&V>) -> String + Send + Sync + 'static)
    where
        K: DefaultSerde,
        V: DefaultSerde,
    {
        let topic: TopicName<K, V> = Arc::new(move |key, value| topic(key, value).into());
        self.sink(None, topic, Produced::with(self.key_serde(), self.value_serde()));
    }

    /// Adds a sink node. `topic` is the fixed topic, or `None` if `choose` picks a topic per record.
    fn sink(&self, topic: Option<String>, choose: TopicName<K, V>, produced: Produced<K, V>) {
        let mut graph = self.place.graph.lock();
        let given = produced.name.as_deref().or(self.place.next.name.as_deref());
        let name = graph.name(given, "KSTREAM-SINK-");

        let make: NodeFactory = Arc::new(move |_| Ok(Box::new(TopicSink::new(choose.clone(), &produced))));
        let node = name.clone();
        let write =
            Arc::new(move |topology: &mut crate::topology::Topology, placement: &super::graph::Placement| {
                topology.add_sink(&node, topic.clone(), &placement.parents, make.clone())
            });
        graph.add_below(&[self.place.node], GraphNode::new(&name, write));
    }
}

/// Builds the node that sets each record's key with `select`.
pub(crate) fn rekey<K: 'static, V: 'static, K2: 'static>(
    select: impl Fn(Option<&K>, &V) -> K2 + Send + Sync + 'static,
) -> NodeFactory {
    let select = Arc::new(select);
    Arc::new(move |_| {
        let select = select.clone();
        Ok(step(move |context, flow| {
            let Some(value) = flow.value::<V>() else {
                context.drop_record("it has no value to derive a key from");
                return Ok(());
            };
            context.forward(&flow.with_key(Some(&select(flow.key(), value))))
        }))
    })
}

pub(crate) fn pass_through() -> NodeFactory {
    Arc::new(|_| Ok(step(|context, flow| context.forward(flow))))
}

/// A branch predicate; `None` matches every record.
type Predicate<K, V> = Option<Arc<dyn Fn(Option<&K>, &V) -> bool + Send + Sync>>;
type Predicates<K, V> = Arc<Mutex<Vec<Predicate<K, V>>>>;

/// A stream being split into branches. A record goes to the first matching branch, and is dropped if none
/// matches.
///
/// ```
/// # let builder = streams::StreamsBuilder::new();
/// # let payments = builder.stream::<String, i64>("payments");
/// let mut split = payments.split();
/// let large = split.branch(|_, amount| *amount >= 1000);
/// let refunds = split.branch(|_, amount| *amount < 0);
/// let rest = split.default_branch();
/// ```
pub struct Split<K, V> {
    /// The stream at the branching node.
    stream: KStream<K, V>,
    branches: Predicates<K, V>,
}

impl<K, V> fmt::Debug for Split<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Split").field(&self.stream.place.name).finish()
    }
}

impl<K: 'static, V: 'static> Split<K, V> {
    /// Adds a branch for the records that match the predicate and no earlier branch.
    pub fn branch(
        &mut self,
        takes: impl Fn(Option<&K>, &V) -> bool + Send + Sync + 'static,
    ) -> KStream<K, V> {
        let number = self.add(Some(Arc::new(takes)));
        self.branch_stream(&number.to_string())
    }

    /// Like [`branch`](Self::branch), with a name that is appended to the split node's name.
    pub fn branch_named(
        &mut self,
        name: &str,
        takes: impl Fn(Option<&K>, &V) -> bool + Send + Sync + 'static,
    ) -> KStream<K, V> {
        self.add(Some(Arc::new(takes)));
        self.branch_stream(name)
    }

    /// Returns the records that match no branch.
    pub fn default_branch(mut self) -> KStream<K, V> {
        self.add(None);
        self.branch_stream("0")
    }

    /// Adds a branch's predicate, and returns the branch's number, counted from 1.
    fn add(&mut self, takes: Predicate<K, V>) -> usize {
        let mut branches = self.branches.lock();
        branches.push(takes);
        branches.len()
    }

    /// Adds the node that receives a branch's records. The node's name is that of the split, followed by `suffix`.
    fn branch_stream(&self, suffix: &str) -> KStream<K, V> {
        let KStream { place, repartition_required, keys, values, .. } = &self.stream;
        let name = format!("{}{suffix}", place.name);
        let mut graph = place.graph.lock();

        // The branch consumes a name index although its name is not generated, as in Kafka Streams.
        graph.generate("");
        let node = GraphNode::processor(&name, pass_through(), no_stores(), Vec::new());
        let node = graph.add_below(&[place.node], node);
        drop(graph);
        KStream::new(place.at(node, name), *repartition_required, keys.clone(), values.clone())
    }
}
