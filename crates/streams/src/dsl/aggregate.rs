//! Grouped streams and their non-windowed aggregations: count, reduce and aggregate.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::sync::Mutex;

use super::graph::{Graph, GraphNode, GraphPosition, stores};
use super::repartition::through_topic;
use super::store_request::StoreUse;
use super::stream::{KStream, rekey};
use super::table::{KTable, TableNode, View};
use super::table_source::{TableSource, view_of};
use super::table_store::TableSpec;
use crate::processor_node::step;
use crate::serdes::{DefaultSerde, SerdeRef};
use crate::store::Materialized;
use crate::store::versioned::Put;
use crate::topology::NodeFactory;

/// An initializer and an aggregator. Without an initial value, the first value becomes the aggregate.
pub(crate) struct Fold<K, V, A> {
    pub(crate) initial: Arc<dyn Fn() -> Option<A> + Send + Sync>,
    add: Add<K, V, A>,
}

/// Adds a value to its key's aggregate, which may not exist yet.
pub(crate) type AddValue<K, V, A> = Arc<dyn Fn(&K, &V, Option<A>) -> A + Send + Sync>;

/// Updates an existing aggregate with a value.
pub(crate) type ChangeValue<K, V, A> = Arc<dyn Fn(&K, &V, A) -> A + Send + Sync>;

enum Add<K, V, A> {
    Value(AddValue<K, V, A>),
    /// Ignores the value, like a count. Windowed aggregations also pass it records with a null value, as in Kafka
    /// Streams.
    Record(fn(A) -> A),
}

impl<K, V, A> Clone for Add<K, V, A> {
    fn clone(&self) -> Self {
        match self {
            Self::Value(add) => Self::Value(add.clone()),
            Self::Record(add) => Self::Record(*add),
        }
    }
}

impl<K, V, A> Clone for Fold<K, V, A> {
    fn clone(&self) -> Self {
        Self { initial: self.initial.clone(), add: self.add.clone() }
    }
}

impl<K: 'static, V: 'static, A: 'static> Fold<K, V, A> {
    pub(crate) fn aggregate(
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> Self {
        let add = move |key: &K, value: &V, aggregate: Option<A>| add(key, value, aggregate.expect(INITIAL));
        Self { initial: Arc::new(move || Some(initial())), add: Add::Value(Arc::new(add)) }
    }

    /// Returns whether the aggregator accepts the value. Only a count accepts null.
    pub(crate) fn takes(&self, value: Option<&V>) -> bool {
        value.is_some() || matches!(self.add, Add::Record(_))
    }

    /// Returns the updated aggregate. The value must be accepted by `takes`.
    pub(crate) fn add(&self, key: &K, value: Option<&V>, aggregate: Option<A>) -> A {
        match &self.add {
            Add::Value(add) => add(key, value.expect("an accepted record has a value"), aggregate),
            Add::Record(add) => add(aggregate.expect(INITIAL)),
        }
    }
}

const INITIAL: &str = "an aggregate begins with its initial value";

impl<K: 'static, V: 'static> Fold<K, V, i64> {
    pub(crate) fn count() -> Self {
        Self { initial: Arc::new(|| Some(0)), add: Add::Record(|count| count + 1) }
    }
}

impl<K: 'static, V: Clone + 'static> Fold<K, V, V> {
    pub(crate) fn reduce(reduce: impl Fn(V, &V) -> V + Send + Sync + 'static) -> Self {
        let add = move |_: &K, value: &V, aggregate: Option<V>| match aggregate {
            None => value.clone(),
            Some(aggregate) => reduce(aggregate, value),
        };
        Self { initial: Arc::new(|| None), add: Add::Value(Arc::new(add)) }
    }
}

/// A stream grouped by key. Aggregating it produces a [`KTable`].
pub struct KGroupedStream<K, V> {
    pub(crate) place: GraphPosition,
    pub(crate) keys: SerdeRef<K>,
    pub(crate) values: SerdeRef<V>,
    pub(crate) repartition_required: bool,
    /// The grouping's explicit name, which also names its repartition topic.
    pub(crate) given: Option<String>,
    /// The index of the repartition node, once there is one. Aggregations of one named grouping share that node.
    repartitioned: Arc<Mutex<Option<usize>>>,
}

impl<K, V> Clone for KGroupedStream<K, V> {
    fn clone(&self) -> Self {
        Self {
            place: self.place.clone(),
            keys: self.keys.clone(),
            values: self.values.clone(),
            repartition_required: self.repartition_required,
            given: self.given.clone(),
            repartitioned: self.repartitioned.clone(),
        }
    }
}

impl<K, V> fmt::Debug for KGroupedStream<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KGroupedStream").field(&self.place.name).finish()
    }
}

impl<K: DefaultSerde, V: DefaultSerde> KStream<K, V> {
    /// Groups the records by their current key.
    pub fn group_by_key(&self) -> KGroupedStream<K, V> {
        let place = self.place.at(self.place.node, self.place.name.clone());
        KGroupedStream {
            place,
            keys: self.key_serde(),
            values: self.value_serde(),
            repartition_required: self.repartition_required,
            given: self.place.next.name.clone(),
            repartitioned: Arc::default(),
        }
    }

    /// Converts the stream to a table: each record is an update of its key.
    pub fn to_table(&self) -> KTable<K, V> {
        let next = &self.place.next;
        let materialized = next.store(StoreUse::Table).unwrap_or_default();
        let mut graph = self.place.graph.lock();
        let name = graph.name(next.name.as_deref(), "KSTREAM-TOTABLE-");
        let store = graph.store_name(&materialized, "KSTREAM-TOTABLE-");
        let (keys, values) = (self.key_serde(), self.value_serde());

        let mut place = self.place.clone();
        if self.repartition_required {
            let node = through_topic(&mut graph, &name, None, &keys, &values);
            place.sources = [node.name.clone()].into();
            place.node = graph.add_below(&[place.node], node);
        }

        let table = Arc::new(TableSource::new(store, &materialized, keys.clone(), values.clone()));
        let mut node = GraphNode::processor(&name, table.make(), table.specs(), Vec::new());
        node.is_versioned = Some(materialized.history.is_some());
        let node = graph.add_below(&[place.node], node);
        drop(graph);

        KTable::new(place.at(node, name), table, keys, values)
    }
}

impl<K: 'static, V: DefaultSerde> KStream<K, V> {
    /// Groups the records by a new key, which causes a repartition.
    pub fn group_by<K2: DefaultSerde>(
        &self,
        select: impl Fn(Option<&K>, &V) -> K2 + Send + Sync + 'static,
    ) -> KGroupedStream<K2, V> {
        let place = self.place.step("KSTREAM-KEY-SELECT-", rekey(select));
        KGroupedStream {
            place,
            keys: K2::default_serde(),
            values: self.value_serde(),
            repartition_required: true,
            given: self.place.next.name.clone(),
            repartitioned: Arc::default(),
        }
    }
}

impl<K, V> KGroupedStream<K, V> {
    /// Sets the processor name of the next operator. By default the name is generated.
    pub fn named(&self, name: impl Into<String>) -> Self {
        let mut named = self.clone();
        named.place.next.name = Some(name.into());
        named
    }

    /// Configures the next operator's state store. A named store can be queried.
    pub fn materialized(&self, materialized: impl Into<Materialized>) -> Self {
        let mut next = self.clone();
        next.place.request_store(materialized.into());
        next
    }
}

impl<K: DefaultSerde, V: DefaultSerde> KGroupedStream<K, V> {
    /// Counts the records per key.
    pub fn count(&self) -> KTable<K, i64> {
        self.skip_name_index_of_count();
        self.fold("KSTREAM-AGGREGATE-", Fold::count())
    }

    /// Skips a name index, as Kafka Streams does when `count` is materialized without a store name.
    pub(crate) fn skip_name_index_of_count(&self) {
        if self.place.next.materialized.as_ref().is_some_and(|request| request.options.name.is_none()) {
            self.place.graph.lock().generate("");
        }
    }

    /// Combines the values of each key. The reducer receives the current aggregate and the next value.
    pub fn reduce(&self, reduce: impl Fn(V, &V) -> V + Send + Sync + 'static) -> KTable<K, V>
    where
        V: Clone,
    {
        self.fold("KSTREAM-REDUCE-", Fold::reduce(reduce))
    }

    /// Aggregates the values of each key, starting from `initial`. The result may have another type.
    pub fn aggregate<A: DefaultSerde>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> KTable<K, A> {
        self.fold("KSTREAM-AGGREGATE-", Fold::aggregate(initial, add))
    }

    /// Adds a non-windowed aggregation and its store. `prefix` begins their generated names.
    fn fold<A: DefaultSerde>(&self, prefix: &str, fold: Fold<K, V, A>) -> KTable<K, A> {
        let materialized = self.place.next.store(StoreUse::Table).unwrap_or_default();
        let mut graph = self.place.graph.lock();
        let store = graph.store_name(&materialized, prefix);
        let name = graph.name(self.place.next.name.as_deref(), prefix);

        let spec = TableSpec::new(store, &materialized, self.keys.clone(), A::default_serde());
        let table = Arc::new(Aggregate { spec, sends_old_values: Arc::default() });
        let mut node =
            GraphNode::processor(&name, table.make(fold), stores(vec![table.spec.store.clone()]), Vec::new());
        node.is_versioned = Some(materialized.history.is_some());
        let place = self.add(&mut graph, &table.spec.store.name, node);

        drop(graph);
        KTable::new(place, table, self.keys.clone(), A::default_serde())
    }

    /// Adds an aggregation node, after a repartition topic if the key was changed upstream.
    pub(crate) fn add(&self, graph: &mut Graph, store: &str, node: GraphNode) -> GraphPosition {
        let name = node.name.clone();
        let (parent, source) = self.partitioned_by_key(graph, store);
        let node = graph.add_below(&[parent], node);
        let mut place = self.place.at(node, name);
        place.sources = source.map_or(place.sources, |source| [source].into());
        place
    }

    /// Returns the node whose output is partitioned by key, and the source node of its repartition topic, if
    /// any.
    pub(crate) fn partitioned_by_key(&self, graph: &mut Graph, store: &str) -> (usize, Option<String>) {
        if !self.repartition_required {
            return (self.place.node, None);
        }

        let prefix = self.given.as_deref().unwrap_or(store);
        let node = through_topic(graph, prefix, None, &self.keys, &self.values);
        let source = node.name.clone();

        let mut shared = self.repartitioned.lock();
        let node = match *shared {
            Some(node) if self.given.is_some() => node,
            _ => graph.add(node),
        };
        *shared = Some(node);
        graph.link(&[self.place.node], node);
        (node, Some(source))
    }
}

/// A table of aggregates.
pub(crate) struct Aggregate<K, A> {
    pub(crate) spec: TableSpec<K, A>,
    pub(crate) sends_old_values: Arc<AtomicBool>,
}

impl<K: 'static, A: 'static> Aggregate<K, A> {
    /// Builds the node that adds each record to its key's aggregate, and forwards the change.
    pub(crate) fn make<V: 'static>(&self, fold: Fold<K, V, A>) -> NodeFactory {
        let (spec, old) = (self.spec.clone(), self.sends_old_values.clone());
        Arc::new(move |setup| {
            let (store, fold) = (spec.open(setup)?, fold.clone());

            // Operators that are added later may ask for old values, so the flag is read only when the node is
            // created.
            let sends_old_values = old.load(Ordering::Relaxed);
            Ok(step(move |context, flow| {
                let (Some(key), Some(value)) = (flow.key::<K>(), flow.value::<V>()) else {
                    context.drop_record("it has no key or no value");
                    return Ok(());
                };

                // `None` reads the latest version. The result has the later of the record's and the old aggregate's
                // timestamps.
                let bytes = store.key(key)?;
                let before = store.get(context, &bytes, None)?;
                let timestamp = before.as_ref().map_or(flow.timestamp, |(_, time)| flow.timestamp.max(*time));
                let before = before.map(|(aggregate, _)| aggregate).or_else(&*fold.initial);

                // The old value is copied first, because `fold.add` consumes the aggregate.
                let old =
                    before.as_ref().filter(|_| sends_old_values).map(|old| store.copy(old)).transpose()?;

                // Only a versioned store reports anything but `Latest`: `Expired` if the timestamp is outside its
                // history retention, so that nothing was stored, and `Older` if the key has a newer version.
                let new = fold.add(key, Some(value), before);
                let put = store.put(context, &bytes, Some(&new), timestamp)?;
                if put == Put::Expired {
                    return Ok(());
                }

                let mut change = flow.with_change(Some(&new), old.as_ref()).at(timestamp);
                change.is_latest = put == Put::Latest;
                context.forward(&change)
            }))
        })
    }
}

impl<K: 'static, A: 'static> TableNode<K, A> for Aggregate<K, A> {
    fn send_old_values(&self, _force: bool) -> bool {
        self.sends_old_values.store(true, Ordering::Relaxed);
        true
    }

    fn view(&self) -> View<K, A> {
        view_of(self.spec.clone())
    }
}
