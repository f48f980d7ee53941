//! `KTable` and its stateless operators.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::graph::{GraphNode, GraphPosition, Role, no_stores, stores};
use super::store_request::StoreUse;
use super::stream::KStream;
use super::table_source::view_of;
use super::table_store::TableSpec;
use super::to_stream::ToStream;
use crate::error::{BoxError, Result};
use crate::processor_node::{Context, step};
use crate::serdes::{DefaultSerde, SerdeRef};
use crate::store::Materialized;
use crate::store::versioned::Put;
use crate::topology::{NodeFactory, Setup};

/// Looks up a key's value and timestamp from another node. A versioned table is read as of the given time.
pub(crate) type Getter<K, V> =
    Box<dyn FnMut(&mut Context<'_>, &K, Option<i64>) -> Result<Option<(V, i64)>, BoxError> + Send>;

/// Read access to a table for other nodes, and the stores that they must connect to.
pub(crate) struct View<K, V> {
    pub(crate) stores: Vec<String>,
    pub(crate) open: OpenView<K, V>,
}

pub(crate) type OpenView<K, V> = Arc<dyn Fn(&Setup<'_>) -> Result<Getter<K, V>> + Send + Sync>;

/// The interface of a table's node for downstream operators.
pub(crate) trait TableNode<K, V>: Send + Sync {
    /// Enables sending old values. Without `force`, returns `false` if that would require materializing the
    /// table.
    fn send_old_values(&self, force: bool) -> bool;

    fn view(&self) -> View<K, V>;
}

/// A changelog stream, viewed as the latest value per key. A table can feed several operators.
pub struct KTable<K, V> {
    pub(crate) place: GraphPosition,
    pub(crate) table: Arc<dyn TableNode<K, V>>,
    pub(crate) keys: SerdeRef<K>,
    pub(crate) values: SerdeRef<V>,
}

impl<K, V> Clone for KTable<K, V> {
    fn clone(&self) -> Self {
        Self {
            place: self.place.clone(),
            table: self.table.clone(),
            keys: self.keys.clone(),
            values: self.values.clone(),
        }
    }
}

impl<K, V> fmt::Debug for KTable<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KTable").field(&self.place.name).finish()
    }
}

impl<K, V> KTable<K, V> {
    pub(crate) fn new(
        place: GraphPosition,
        table: Arc<dyn TableNode<K, V>>,
        keys: SerdeRef<K>,
        values: SerdeRef<V>,
    ) -> Self {
        Self { place, table, keys, values }
    }

    /// Sets the processor name of the next operator. By default the name is generated.
    pub fn named(&self, name: impl Into<String>) -> Self {
        let mut named = self.clone();
        named.place.next.name = Some(name.into());
        named
    }

    /// Materializes the next operator's result in a state store. A named store can be queried.
    pub fn materialized(&self, materialized: impl Into<Materialized>) -> Self {
        let mut next = self.clone();
        next.place.request_store(materialized.into());
        next
    }
}

impl<K: DefaultSerde, V: DefaultSerde> KTable<K, V> {
    /// Keeps the rows that match the predicate.
    pub fn filter(&self, keep: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Self
    where
        V: Clone,
    {
        self.try_filter(move |key, value| Ok(keep(key, value)))
    }

    /// Like [`filter`](Self::filter), with a fallible function. Errors go to the application's error handler.
    pub fn try_filter(&self, keep: impl Fn(&K, &V) -> Result<bool, BoxError> + Send + Sync + 'static) -> Self
    where
        V: Clone,
    {
        let keep = move |key: &K, value: &V| Ok(keep(key, value)?.then(|| value.clone()));
        self.transform("KTABLE-FILTER-", self.values.clone(), true, keep)
    }

    /// Removes the rows that match the predicate.
    pub fn filter_not(&self, drop: impl Fn(&K, &V) -> bool + Send + Sync + 'static) -> Self
    where
        V: Clone,
    {
        self.filter(move |key, value| !drop(key, value))
    }

    /// Maps each value to a new value.
    pub fn map_values<R: DefaultSerde>(&self, map: impl Fn(&V) -> R + Send + Sync + 'static) -> KTable<K, R> {
        self.map_values_with_key(move |_, value| map(value))
    }

    /// Like [`map_values`](Self::map_values), but the function also receives the key.
    pub fn map_values_with_key<R: DefaultSerde>(
        &self,
        map: impl Fn(&K, &V) -> R + Send + Sync + 'static,
    ) -> KTable<K, R> {
        self.try_map_values_with_key(move |key, value| Ok(map(key, value)))
    }

    /// Like [`map_values_with_key`](Self::map_values_with_key), with a fallible function. Errors go to the application's error
    /// handler.
    pub fn try_map_values_with_key<R: DefaultSerde>(
        &self,
        map: impl Fn(&K, &V) -> Result<R, BoxError> + Send + Sync + 'static,
    ) -> KTable<K, R> {
        let map = move |key: &K, value: &V| map(key, value).map(Some);
        self.transform("KTABLE-MAPVALUES-", R::default_serde(), false, map)
    }

    /// Adds a filter or a value mapper. `map` returns `None` for a row that the result does not have. `prefix` begins
    /// the generated names of the node and its store.
    fn transform<R: DefaultSerde>(
        &self,
        prefix: &str,
        values: SerdeRef<R>,
        is_filter: bool,
        map: impl Fn(&K, &V) -> Result<Option<R>, BoxError> + Send + Sync + 'static,
    ) -> KTable<K, R> {
        let next = &self.place.next;
        let mut graph = self.place.graph.lock();

        // If `materialized` gives no name, Kafka Streams consumes a name index here for a store that it does not
        // create.
        let materialized = next.store(StoreUse::Table);
        let named =
            materialized.as_ref().map(|materialized| (graph.store_name(materialized, prefix), materialized));
        let named = named.filter(|(_, materialized)| materialized.name.is_some());
        let spec = named.map(|(store, materialized)| {
            TableSpec::new(store, materialized, self.keys.clone(), values.clone())
        });

        let name = graph.name(next.name.as_deref(), prefix);
        let table = Arc::new(Transformed {
            parent: self.table.clone(),
            map: Arc::new(map),
            spec,
            is_filter,
            sends_old_values: Arc::default(),
            has_versioned_input: Arc::default(),
        });

        // A filter asks for old values, but (`false`) not at the price of materializing its parent. The call returns
        // whether the parent will send them.
        if is_filter && self.table.send_old_values(false) {
            table.sends_old_values.store(true, Ordering::Relaxed);
        }

        let own = stores(table.spec.iter().map(|spec| spec.store.clone()).collect());
        let mut node = GraphNode::processor(&name, table.make(), own, Vec::new());

        // The graph calls this role's callback if the input table is versioned. Only a filter needs to know, because
        // it then may not skip updates from null to null.
        if is_filter {
            let has_versioned_input = table.has_versioned_input.clone();
            node.role =
                Role::Versioned(Arc::new(move |_| has_versioned_input.store(true, Ordering::Relaxed)));
        }
        node.is_versioned = materialized.as_ref().map(|materialized| materialized.history.is_some());
        let node = graph.add_below(&[self.place.node], node);
        drop(graph);
        KTable::new(self.place.at(node, name), table, self.keys.clone(), values)
    }

    /// Converts the table to a stream of its updates. A deletion becomes a tombstone.
    pub fn to_stream(&self) -> KStream<K, V> {
        let mut graph = self.place.graph.lock();
        let name = graph.name(self.place.next.name.as_deref(), "KTABLE-TOSTREAM-");
        let (keys, values, own) = (self.keys.clone(), self.values.clone(), name.clone());
        let make: NodeFactory = Arc::new(move |setup| {
            let (keys, values, topic) = (keys.clone(), values.clone(), setup.changelog(&own));
            Ok(Box::new(ToStream {
                keys,
                values,
                topic,
                is_cacheable: !setup.has_versioned_store(),
                cache: Default::default(),
                forward_time: None,
            }))
        });

        let node = GraphNode::processor(&name, make, no_stores(), Vec::new());
        let node = graph.add_below(&[self.place.node], node);
        drop(graph);
        KStream::new(self.place.at(node, name), false, Some(self.keys.clone()), Some(self.values.clone()))
    }
}

type Map<K, V, R> = Arc<dyn Fn(&K, &V) -> Result<Option<R>, BoxError> + Send + Sync>;

/// A table derived row by row from a parent table, by a filter or a value mapper.
struct Transformed<K, V, R> {
    parent: Arc<dyn TableNode<K, V>>,
    map: Map<K, V, R>,
    /// If not materialized, each lookup recomputes the value from the parent.
    spec: Option<TableSpec<K, R>>,
    is_filter: bool,
    sends_old_values: Arc<AtomicBool>,
    has_versioned_input: Arc<AtomicBool>,
}

impl<K: 'static, V: 'static, R: 'static> Transformed<K, V, R> {
    /// Builds the node that maps each change. If the table is materialized, the node stores the result, and takes the
    /// old value from its store. Otherwise it maps the parent's old value.
    fn make(&self) -> NodeFactory {
        let (map, spec, is_filter) = (self.map.clone(), self.spec.clone(), self.is_filter);
        let (old, versions) = (self.sends_old_values.clone(), self.has_versioned_input.clone());
        Arc::new(move |setup| {
            let map = map.clone();
            let store = spec.as_ref().map(|spec| spec.open(setup)).transpose()?;
            let sends_old_values = old.load(Ordering::Relaxed);
            // A filter skips an update from null to null, unless its input table is versioned.
            let skips_null_to_null = is_filter && sends_old_values && !versions.load(Ordering::Relaxed);
            Ok(step(move |context, flow| {
                let Some(key) = flow.key::<K>() else {
                    context.drop_record("it has no key");
                    return Ok(());
                };

                let new = flow.value::<V>().map_or(Ok(None), |value| map(key, value))?;
                let bytes = store.as_ref().map(|store| store.key(key)).transpose()?;
                let old = match (&store, &bytes) {
                    _ if !sends_old_values => None,
                    (Some(store), Some(bytes)) => store.get(context, bytes, None)?.map(|(old, _)| old),
                    _ => flow.old::<V>().map_or(Ok(None), |value| map(key, value))?,
                };
                if skips_null_to_null && old.is_none() && new.is_none() {
                    return Ok(());
                }

                let mut change = flow.with_change(new.as_ref(), old.as_ref());

                // Only a versioned store reports anything but `Latest`. It discards a value outside its history
                // retention.
                if let (Some(store), Some(bytes)) = (&store, &bytes) {
                    match store.put(context, bytes, new.as_ref(), flow.timestamp)? {
                        Put::Expired => return Ok(()),
                        put => change.is_latest = put == Put::Latest,
                    }
                }
                context.forward(&change)
            }))
        })
    }
}

impl<K: 'static, V: 'static, R: 'static> TableNode<K, R> for Transformed<K, V, R> {
    fn send_old_values(&self, force: bool) -> bool {
        if self.spec.is_some() || self.parent.send_old_values(force) {
            self.sends_old_values.store(true, Ordering::Relaxed);
        }
        self.sends_old_values.load(Ordering::Relaxed)
    }

    fn view(&self) -> View<K, R> {
        if let Some(spec) = &self.spec {
            return view_of(spec.clone());
        }
        let View { stores, open } = self.parent.view();
        let map = self.map.clone();
        let open: OpenView<K, R> = Arc::new(move |setup| {
            let (mut parent, map) = (open(setup)?, map.clone());
            let getter: Getter<K, R> = Box::new(move |context, key, as_of| {
                let Some((value, timestamp)) = parent(context, key, as_of)? else { return Ok(None) };
                Ok(map(key, &value)?.map(|mapped| (mapped, timestamp)))
            });
            Ok(getter)
        });
        View { stores, open }
    }
}
