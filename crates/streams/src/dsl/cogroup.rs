//! Cogrouping: one aggregate over several grouped streams, each with its own aggregator.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use super::aggregate::{Aggregate, ChangeValue, Fold, KGroupedStream};
use super::graph::{Graph, GraphNode, GraphPosition, Next, SharedGraph, no_stores, stores};
use super::store_request::StoreUse;
use super::stream::pass_through;
use super::table::{KTable, TableNode};
use super::table_store::TableSpec;
use super::time_windows::{WindowTable, aggregate as aggregate_in_windows};
use crate::serdes::{DefaultSerde, SerdeRef, TimeWindowed};
use crate::store::{Materialized, WindowShape};
use crate::topology::NodeFactory;
use crate::window_definitions::{EmitStrategy, TimeWindows, Windowed};

type Initial<A> = Arc<dyn Fn() -> A + Send + Sync>;

/// One cogrouped stream, with its value type erased.
trait Member<K, A>: Send + Sync {
    /// Returns the node whose output is partitioned by key, and the names of the source nodes that feed that node.
    fn partitioned_by_key(&self, graph: &mut Graph, store: &str) -> (usize, BTreeSet<String>);
    /// Builds the node that adds this stream's records to the shared table.
    fn make(&self, table: &Aggregate<K, A>, initial: &Initial<A>) -> NodeFactory;
    /// Builds the node that adds this stream's records to the shared windowed table.
    fn make_in_windows(
        &self,
        table: &WindowTable<K, A>,
        windows: TimeWindows,
        initial: &Initial<A>,
    ) -> NodeFactory;
}

struct Stream<K, V, A> {
    grouped: KGroupedStream<K, V>,
    add: ChangeValue<K, V, A>,
}

impl<K: DefaultSerde + Clone, V: DefaultSerde, A: DefaultSerde> Stream<K, V, A> {
    fn fold(&self, initial: &Initial<A>) -> Fold<K, V, A> {
        let (initial, add) = (initial.clone(), self.add.clone());
        Fold::aggregate(move || initial(), move |key, value, aggregate| add(key, value, aggregate))
    }
}

impl<K: DefaultSerde + Clone, V: DefaultSerde, A: DefaultSerde> Member<K, A> for Stream<K, V, A> {
    fn partitioned_by_key(&self, graph: &mut Graph, store: &str) -> (usize, BTreeSet<String>) {
        let (node, source) = self.grouped.partitioned_by_key(graph, store);
        (node, source.map_or_else(|| self.grouped.place.sources.clone(), |source| [source].into()))
    }

    fn make(&self, table: &Aggregate<K, A>, initial: &Initial<A>) -> NodeFactory {
        table.make(self.fold(initial))
    }

    fn make_in_windows(
        &self,
        table: &WindowTable<K, A>,
        windows: TimeWindows,
        initial: &Initial<A>,
    ) -> NodeFactory {
        aggregate_in_windows(table, windows, EmitStrategy::OnWindowUpdate, self.fold(initial))
    }
}

/// Several grouped streams with the same key type that feed one aggregate.
pub struct CogroupedKStream<K, A> {
    graph: SharedGraph,
    keys: SerdeRef<K>,
    members: Vec<Arc<dyn Member<K, A>>>,
    next: Next,
}

impl<K, A> Clone for CogroupedKStream<K, A> {
    fn clone(&self) -> Self {
        Self {
            graph: self.graph.clone(),
            keys: self.keys.clone(),
            members: self.members.clone(),
            next: self.next.clone(),
        }
    }
}

impl<K, A> fmt::Debug for CogroupedKStream<K, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CogroupedKStream").field("streams", &self.members.len()).finish_non_exhaustive()
    }
}

impl<K: DefaultSerde + Clone, V: DefaultSerde> KGroupedStream<K, V> {
    /// Starts a cogroup, with the aggregator for this stream's values.
    pub fn cogroup<A: DefaultSerde>(
        &self,
        add: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> CogroupedKStream<K, A> {
        let (graph, keys) = (self.place.graph.clone(), self.keys.clone());
        CogroupedKStream { graph, keys, members: Vec::new(), next: Next::default() }.cogroup(self, add)
    }
}

impl<K: DefaultSerde + Clone, A: DefaultSerde> CogroupedKStream<K, A> {
    /// Adds another grouped stream, with the aggregator for its values.
    pub fn cogroup<V: DefaultSerde>(
        mut self,
        grouped: &KGroupedStream<K, V>,
        add: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> Self {
        self.members.push(Arc::new(Stream { grouped: grouped.clone(), add: Arc::new(add) }));
        self
    }

    /// Sets the processor name of the next operator. By default the name is generated.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.next.name = Some(name.into());
        self
    }

    /// Configures the next operator's state store. A named store can be queried.
    pub fn materialized(mut self, materialized: impl Into<Materialized>) -> Self {
        self.next.materialized = Some(self.graph.lock().request_store(materialized.into()));
        self
    }

    /// Aggregates the streams per key, starting from `initial`.
    pub fn aggregate(&self, initial: impl Fn() -> A + Send + Sync + 'static) -> KTable<K, A> {
        let initial: Initial<A> = Arc::new(initial);
        let materialized = self.next.store(StoreUse::Table).unwrap_or_default();
        let store = self.graph.lock().store_name(&materialized, AGGREGATE);
        let spec = TableSpec::new(store, &materialized, self.keys.clone(), A::default_serde());
        let table = Arc::new(Aggregate { spec, sends_old_values: Arc::default() });

        let node = |member: &dyn Member<K, A>, name: &str| {
            let own_stores = stores(vec![table.spec.store.clone()]);
            let mut node = GraphNode::processor(name, member.make(&table, &initial), own_stores, Vec::new());
            node.is_versioned = Some(materialized.history.is_some());
            node
        };

        let place = self.merge(&table.spec.store.name, node);
        KTable::new(place, table.clone(), self.keys.clone(), A::default_serde())
    }

    /// Windows the cogroup, so that it is aggregated per key and window.
    pub fn windowed_by(&self, windows: TimeWindows) -> TimeWindowedCogroupedKStream<K, A> {
        TimeWindowedCogroupedKStream { streams: self.clone(), windows }
    }

    /// Adds an aggregation node per stream, and a node that merges them.
    fn merge(&self, store: &str, node: impl Fn(&dyn Member<K, A>, &str) -> GraphNode) -> GraphPosition {
        let mut graph = self.graph.lock();

        let mut sources = BTreeSet::new();
        let mut parents = Vec::new();
        for member in &self.members {
            let (parent, member_sources) = member.partitioned_by_key(&mut graph, store);
            sources.extend(member_sources);
            parents.push(parent);
        }
        graph.copartition(sources.clone());

        let given = self.next.name.as_deref();
        let mut nodes = Vec::new();
        for (number, (member, parent)) in self.members.iter().zip(parents).enumerate() {
            let name = graph.name_part(given, &format!("-cogroup-agg-{number}"), AGGREGATE);
            nodes.push(graph.add_below(&[parent], node(&**member, &name)));
        }

        let name = graph.name_part(given, "-cogroup-merge", "COGROUPKSTREAM-MERGE-");
        let merge = GraphNode::processor(&name, pass_through(), no_stores(), Vec::new());
        let node = graph.add_below(&nodes, merge);
        GraphPosition { graph: self.graph.clone(), node, name, sources, next: Next::default() }
    }
}

const AGGREGATE: &str = "COGROUPKSTREAM-AGGREGATE-";

/// A cogroup in tumbling or hopping windows.
#[derive(Clone)]
pub struct TimeWindowedCogroupedKStream<K, A> {
    streams: CogroupedKStream<K, A>,
    windows: TimeWindows,
}

impl<K, A> fmt::Debug for TimeWindowedCogroupedKStream<K, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TimeWindowedCogroupedKStream").field(&self.streams).field(&self.windows).finish()
    }
}

impl<K: DefaultSerde + Clone, A: DefaultSerde> TimeWindowedCogroupedKStream<K, A> {
    /// Aggregates the streams per key and window, starting from `initial`.
    pub fn aggregate(&self, initial: impl Fn() -> A + Send + Sync + 'static) -> KTable<Windowed<K>, A> {
        let initial: Initial<A> = Arc::new(initial);
        let TimeWindows { size, advance, grace } = self.windows;
        let retention = size.saturating_add(grace);
        let materialized = self.streams.next.store(StoreUse::Windows { retention }).unwrap_or_default();
        let store = self.streams.graph.lock().store_name(&materialized, AGGREGATE);
        let keys = self.streams.keys.clone();
        let table = WindowTable::of_store(
            store,
            &materialized,
            WindowShape::Time { size, advance },
            retention,
            EmitStrategy::OnWindowUpdate,
            keys,
        );

        let node = |member: &dyn Member<K, A>, name: &str| {
            let make = member.make_in_windows(&table, self.windows, &initial);
            let own_stores = stores(vec![table.spec.store.clone()]);
            let mut node = GraphNode::processor(name, make, own_stores, Vec::new());
            node.grace = Some(grace);
            node
        };

        let place = self.streams.merge(&table.spec.store.name, node);
        let keys = Arc::new(TimeWindowed { keys: self.streams.keys.clone(), size });
        let table: Arc<dyn TableNode<Windowed<K>, A>> = Arc::new(table);
        KTable::new(place, table, keys, A::default_serde())
    }
}
