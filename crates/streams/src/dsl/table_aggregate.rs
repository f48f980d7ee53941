//! Grouped tables and their aggregations. An update subtracts the old value from its group's aggregate and
//! adds the new value to its group's.
//!
//! Updates pass through a repartition topic, encoded as:
//!
//! ```text
//! new | 1 |        old | 0 |        length of new, varint | new | old | 2 |
//! ```

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::sync::Mutex;
use bytes::{Buf, Bytes};
use wire::reader::Reader;
use wire::varint::put_varint;

use super::aggregate::{AddValue, Aggregate, ChangeValue};
use super::graph::{Graph, GraphNode, GraphPosition, Role, stores};
use super::store_request::StoreUse;
use super::table::KTable;
use super::table_store::TableSpec;
use crate::error::BoxError;
use crate::error_handler::Stage;
use crate::processor_node::{Context, Flow, Node, erase, step};
use crate::serdes::{DefaultSerde, SerdeRef, from_bytes, to_bytes};
use crate::source_and_sink::outgoing;
use crate::store::Materialized;
use crate::store::versioned::Put;
use crate::task::{Input, Source};
use crate::topology::{NodeFactory, Topics};

/// A table regrouped by a new key. Aggregating it produces another [`KTable`].
pub struct KGroupedTable<K, V> {
    place: GraphPosition,
    keys: SerdeRef<K>,
    values: SerdeRef<V>,
    given: Option<String>,
    repartitioned: Arc<Mutex<Option<(usize, String)>>>,
}

impl<K, V> Clone for KGroupedTable<K, V> {
    fn clone(&self) -> Self {
        Self {
            place: self.place.clone(),
            keys: self.keys.clone(),
            values: self.values.clone(),
            given: self.given.clone(),
            repartitioned: self.repartitioned.clone(),
        }
    }
}

impl<K, V> fmt::Debug for KGroupedTable<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KGroupedTable").field(&self.place.name).finish()
    }
}

impl<K: DefaultSerde, V: DefaultSerde> KTable<K, V> {
    /// Regroups the table. The function returns each row's new key and the value to aggregate.
    pub fn group_by<K2: DefaultSerde + PartialEq, V2: DefaultSerde>(
        &self,
        select: impl Fn(&K, &V) -> (K2, V2) + Send + Sync + 'static,
    ) -> KGroupedTable<K2, V2> {
        let select = Arc::new(select);
        let has_versioned_input = Arc::new(std::sync::atomic::AtomicBool::new(false));
        let versions = has_versioned_input.clone();
        let make: NodeFactory = Arc::new(move |_| {
            let select = select.clone();
            let has_versioned_input = versions.load(Ordering::Relaxed);
            Ok(step(move |context, flow| {
                let Some(key) = flow.key::<K>() else {
                    return Err("the record has no key".into());
                };

                // An out-of-order update of a versioned table does not change the current row, so it is ignored.
                if has_versioned_input && !flow.is_latest {
                    return Ok(());
                }

                // A row that stays in its group is one change. A row that moves is subtracted from one group and added
                // to another.
                let new = flow.value::<V>().map(|value| select(key, value));
                let old = flow.old::<V>().map(|value| select(key, value));
                match (&new, &old) {
                    (Some((key, new)), Some((before, old))) if key == before => {
                        context.forward(&flow.with_key(Some(key)).with_change(Some(new), Some(old)))
                    }
                    _ => {
                        if let Some((key, old)) = &old {
                            context.forward(&flow.with_key(Some(key)).with_change(None, Some(old)))?;
                        }
                        let Some((key, new)) = &new else { return Ok(()) };
                        context.forward(&flow.with_key(Some(key)).with_change(Some(new), None))
                    }
                }
            }))
        });

        let given = self.place.next.name.clone();
        let mut graph = self.place.graph.lock();
        let name = graph.name(given.as_deref(), "KTABLE-SELECT-");
        let node = GraphNode::processor(&name, make, super::graph::no_stores(), Vec::new());
        let mark_versioned = Arc::new(move |_: &str| has_versioned_input.store(true, Ordering::Relaxed));
        let node = graph.add_below(&[self.place.node], node.with_role(Role::Versioned(mark_versioned)));
        drop(graph);

        // The old values are needed for the subtraction. `true` materializes the table if that is necessary.
        self.table.send_old_values(true);

        KGroupedTable {
            place: self.place.at(node, name),
            keys: K2::default_serde(),
            values: V2::default_serde(),
            given,
            repartitioned: Arc::default(),
        }
    }
}

/// The initializer, adder and subtractor of a table aggregation.
struct TableAggregator<K, V, A> {
    initial: Arc<dyn Fn() -> Option<A> + Send + Sync>,
    add: AddValue<K, V, A>,
    subtract: ChangeValue<K, V, A>,
}

impl<K, V> KGroupedTable<K, V> {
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

impl<K: DefaultSerde, V: DefaultSerde> KGroupedTable<K, V> {
    /// Counts the rows per key.
    pub fn count(&self) -> KTable<K, i64> {
        self.fold(
            "KTABLE-AGGREGATE-",
            TableAggregator {
                initial: Arc::new(|| Some(0)),
                add: Arc::new(|_, _, count: Option<i64>| count.unwrap_or_default() + 1),
                subtract: Arc::new(|_, _, count| count - 1),
            },
        )
    }

    /// Combines the values per key. `add` applies a new value, and `subtract` retracts an old one.
    pub fn reduce(
        &self,
        add: impl Fn(V, &V) -> V + Send + Sync + 'static,
        subtract: impl Fn(V, &V) -> V + Send + Sync + 'static,
    ) -> KTable<K, V>
    where
        V: Clone,
    {
        let add = move |_: &K, value: &V, aggregate: Option<V>| match aggregate {
            None => value.clone(),
            Some(aggregate) => add(aggregate, value),
        };
        self.fold(
            "KTABLE-REDUCE-",
            TableAggregator {
                initial: Arc::new(|| None),
                add: Arc::new(add),
                subtract: Arc::new(move |_, value, aggregate| subtract(aggregate, value)),
            },
        )
    }

    /// Aggregates the values per key, starting from `initial`, with an adder and a subtractor.
    pub fn aggregate<A: DefaultSerde>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
        subtract: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> KTable<K, A> {
        let add = move |key: &K, value: &V, aggregate: Option<A>| {
            add(key, value, aggregate.expect("an aggregate begins with its initial value"))
        };
        self.fold(
            "KTABLE-AGGREGATE-",
            TableAggregator {
                initial: Arc::new(move || Some(initial())),
                add: Arc::new(add),
                subtract: Arc::new(subtract),
            },
        )
    }

    /// Adds the aggregation node and its store, after a repartition topic. `prefix` begins the node's generated name.
    fn fold<A: DefaultSerde>(&self, prefix: &str, aggregator: TableAggregator<K, V, A>) -> KTable<K, A> {
        let materialized = self.place.next.store(StoreUse::Table).unwrap_or_default();
        let mut graph = self.place.graph.lock();
        let store = graph.store_name(&materialized, "KTABLE-AGGREGATE-");
        let given = self.place.next.name.as_deref();
        let sink = graph.name_part(given, "-sink", "KSTREAM-SINK-");
        let source = graph.name_part(given, "-source", "KSTREAM-SOURCE-");
        let name = graph.name(given, prefix);
        let (parent, source) = self.partitioned_by_key(&mut graph, &store, (sink, source));

        let spec = TableSpec::new(store, &materialized, self.keys.clone(), A::default_serde());
        let table = Arc::new(Aggregate { spec, sends_old_values: Arc::default() });
        let make = aggregate(&table, Arc::new(aggregator));
        let mut node = GraphNode::processor(&name, make, stores(vec![table.spec.store.clone()]), Vec::new());
        node.is_versioned = Some(materialized.history.is_some());
        let node = graph.add_below(&[parent], node);
        drop(graph);

        let mut place = self.place.at(node, name);
        place.sources = [source].into();
        KTable::new(place, table, self.keys.clone(), A::default_serde())
    }

    /// Returns the repartition node and the name of its source. Aggregations of one named grouping share
    /// them.
    fn partitioned_by_key(
        &self,
        graph: &mut Graph,
        store: &str,
        (sink, source): (String, String),
    ) -> (usize, String) {
        let mut shared = self.repartitioned.lock();
        let (node, source) = match &*shared {
            Some(known) if self.given.is_some() => known.clone(),
            _ => {
                let topic = format!("{}-repartition", self.given.as_deref().unwrap_or(store));
                (graph.add(self.through_topic(topic, sink, source.clone())), source)
            }
        };
        *shared = Some((node, source.clone()));
        graph.link(&[self.place.node], node);
        (node, source)
    }

    /// Creates the node that writes changes to a repartition topic and reads them back.
    fn through_topic(&self, topic: String, sink: String, source: String) -> GraphNode {
        let (keys, values) = (self.keys.clone(), self.values.clone());
        let name = source.clone();
        let reader = Arc::new(ChangeSource { keys: keys.clone(), values: values.clone() });
        let write = move |topology: &mut crate::topology::Topology, placement: &super::graph::Placement| {
            topology.add_internal_topic(&topic, None);
            let (name, keys, values) = (topic.clone(), keys.clone(), values.clone());
            let make: NodeFactory = Arc::new(move |setup| {
                let (keys, values) = (keys.clone(), values.clone());
                Ok(Box::new(ChangeSink { topic: setup.topic(&name), keys, values }))
            });
            topology.add_sink(&sink, Some(topic.clone()), &placement.parents, make)?;
            topology.add_source(&source, Topics::Names(vec![topic.clone()]), reader.clone(), None, false)
        };
        GraphNode::new(&name, Arc::new(write))
    }
}

/// Builds the node that applies each change to its group's aggregate.
fn aggregate<K: 'static, V: 'static, A: 'static>(
    table: &Aggregate<K, A>,
    aggregator: Arc<TableAggregator<K, V, A>>,
) -> NodeFactory {
    let (spec, old) = (table.spec.clone(), table.sends_old_values.clone());
    Arc::new(move |setup| {
        let (store, aggregator) = (spec.open(setup)?, aggregator.clone());
        let sends_old_values = old.load(Ordering::Relaxed);
        Ok(step(move |context, flow| {
            let Some(key) = flow.key::<K>() else { return Err("the record has no key".into()) };

            let bytes = store.key(key)?;

            // `None` reads the latest version. The result has the later of the record's and the old aggregate's
            // timestamps. The old aggregate is copied, because the aggregators consume it.
            let before = store.get(context, &bytes, None)?;
            let timestamp = before.as_ref().map_or(flow.timestamp, |(_, time)| flow.timestamp.max(*time));
            let before = before.map(|(aggregate, _)| aggregate);
            let old = before.as_ref().filter(|_| sends_old_values).map(|old| store.copy(old)).transpose()?;

            // The old value is subtracted before the new value is added, as in Kafka Streams.
            let mut aggregate = match (before, flow.old::<V>()) {
                (Some(before), Some(value)) => Some((aggregator.subtract)(key, value, before)),
                (before, _) => before,
            };
            if let Some(value) = flow.value::<V>() {
                let current = aggregate.or_else(&*aggregator.initial);
                aggregate = Some((aggregator.add)(key, value, current));
            }

            // Only a versioned store reports anything but `Latest`. It discards a value outside its history retention.
            let put = store.put(context, &bytes, aggregate.as_ref(), timestamp)?;
            if put == Put::Expired {
                return Ok(());
            }
            let mut change = flow.with_change(aggregate.as_ref(), old.as_ref()).at(timestamp);
            change.is_latest = put == Put::Latest;
            context.forward(&change)
        }))
    })
}

/// Writes changes to the repartition topic, in the encoding shown at the top of this file.
struct ChangeSink<K, V> {
    topic: Arc<str>,
    keys: SerdeRef<K>,
    values: SerdeRef<V>,
}

impl<K: 'static, V: 'static> Node for ChangeSink<K, V> {
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let key = to_bytes(&*self.keys, &self.topic, flow.key())?;
        let new = to_bytes(&*self.values, &self.topic, flow.value())?;
        let old = to_bytes(&*self.values, &self.topic, flow.old())?;

        let mut change = Vec::new();
        let kind = match (&new, &old) {
            (Some(new), Some(_)) => {
                put_varint(&mut change, i32::try_from(new.len())?);
                2
            }
            (Some(_), None) => 1,
            (None, Some(_)) => 0,
            (None, None) => return Err("neither an old nor a new value".into()),
        };
        change.extend(new.into_iter().chain(old).flatten());
        change.push(kind);

        let data = (key, Some(change.into()));
        context.state.outbox.push(outgoing(self.topic.clone(), None, data, flow.timestamp, flow.headers));
        Ok(())
    }
}

/// Splits an encoded change into its new and old value.
fn split_change(bytes: &Bytes) -> Result<(Option<Bytes>, Option<Bytes>), BoxError> {
    let (kind, _) = bytes.split_last().ok_or("a change without its kind")?;
    let mut data = bytes.slice(..bytes.len() - 1);
    Ok(match kind {
        0 => (None, Some(data)),
        1 => (Some(data), None),
        2 => {
            let mut reader = Reader::new(data.clone());
            let length = reader.varint().ok().and_then(|length| usize::try_from(length).ok());
            let length = length.ok_or("a change without the length of its new value")?;
            data.advance(reader.position());

            if length > data.len() {
                return Err("truncated change".into());
            }
            (Some(data.split_to(length)), Some(data))
        }
        kind => return Err(format!("unknown change type {kind}").into()),
    })
}

/// Reads the changes that [`ChangeSink`] wrote.
struct ChangeSource<K, V> {
    keys: SerdeRef<K>,
    values: SerdeRef<V>,
}

/// A key with its new and its old value.
type Change<K, V> = (Option<K>, Option<V>, Option<V>);

impl<K, V> ChangeSource<K, V> {
    fn decode(&self, input: &Input) -> Result<Change<K, V>, BoxError> {
        let (new, old) = split_change(input.value.as_ref().ok_or("a change without a value")?)?;
        let value = |bytes: Option<Bytes>| match bytes {
            Some(bytes) => from_bytes(&*self.values, &input.topic, Some(&bytes)),
            None => Ok(None),
        };
        Ok((from_bytes(&*self.keys, &input.topic, input.key.as_ref())?, value(new)?, value(old)?))
    }
}

impl<K: 'static, V: 'static> Source for ChangeSource<K, V> {
    fn timestamp(&self, input: &Input, _partition_time: i64, _now: i64) -> Result<i64, BoxError> {
        Ok(input.timestamp)
    }

    fn read(&self, context: &mut Context<'_>, input: &Input, timestamp: i64) -> Result<(), BoxError> {
        let (key, new, old) = match self.decode(input) {
            Ok(decoded) => decoded,
            Err(error) => return context.decide(Stage::Deserialization, error, &input.headers),
        };
        context.state.stream_time = context.state.stream_time.max(timestamp);
        context.forward(&Flow {
            key: erase(key.as_ref()),
            value: erase(new.as_ref()),
            old: erase(old.as_ref()),
            is_latest: true,
            timestamp,
            headers: &input.headers,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_cut_where_it_was_joined() {
        let mut change = Vec::new();
        put_varint(&mut change, 200);
        assert_eq!(change, [0x90, 3]);
        change.extend([7; 200]);
        change.extend(b"old\x02");
        let (new, old) = split_change(&change.into()).unwrap();
        assert_eq!((new.unwrap().len(), old.unwrap()), (200, Bytes::from("old")));
        assert!(split_change(&Bytes::from_static(b"\x10ab\x02")).is_err());
        assert!(split_change(&Bytes::from_static(b"\xff\x02")).is_err());
        assert!(split_change(&Bytes::new()).is_err());
    }
}
