//! Stream-table joins. Each stream record looks up its key in the table; table updates produce no output.

use std::sync::Arc;
use std::time::Duration;

use super::graph::{GraphNode, stores};
use super::stream::KStream;
use super::table::{Getter, KTable};
use crate::error::BoxError;
use crate::processor_node::{Context, Flow, step};
use crate::serdes::{DefaultSerde, SerdeRef};
use crate::store::time_ordered_buffer::Cause;
use crate::store::{Kind, Layout, StoreSpec};
use crate::topology::NodeFactory;
use crate::window_definitions::ms;

/// Joins a value with a table row. Returns `None` if there is no result.
pub(crate) type JoinRow<V, R, J> = Arc<dyn Fn(&V, Option<&R>) -> Option<J> + Send + Sync>;

impl<K: DefaultSerde, V: DefaultSerde> KStream<K, V> {
    /// Inner join with a table. A versioned table is read as of the record's timestamp.
    pub fn join_table<R: DefaultSerde, J: 'static>(
        &self,
        table: &KTable<K, R>,
        join: impl Fn(&V, &R) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        self.join_rows(table, None, false, Arc::new(move |value, row| Some(join(value, row?))))
    }

    /// Like [`join_table`](Self::join_table), and calls `on_miss` for each record whose key is not in the table.
    #[doc(hidden)]
    pub fn join_table_or_else<R: DefaultSerde, J: 'static>(
        &self,
        table: &KTable<K, R>,
        join: impl Fn(&V, &R) -> J + Send + Sync + 'static,
        on_miss: impl Fn() + Send + Sync + 'static,
    ) -> KStream<K, J> {
        let join_row = move |value: &V, row: Option<&R>| {
            if row.is_none() {
                on_miss();
            }
            Some(join(value, row?))
        };
        self.join_rows(table, None, false, Arc::new(join_row))
    }

    /// Left join with a table: also emits records whose key is not in the table.
    pub fn left_join_table<R: DefaultSerde, J: 'static>(
        &self,
        table: &KTable<K, R>,
        join: impl Fn(&V, Option<&R>) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        self.join_rows(table, None, true, Arc::new(move |value, row| Some(join(value, row))))
    }

    /// Like [`join_table`](Self::join_table) for a versioned table, but buffers records for the grace period
    /// so that out-of-order table updates can arrive.
    pub fn join_table_with_grace<R: DefaultSerde, J: 'static>(
        &self,
        table: &KTable<K, R>,
        grace: Duration,
        join: impl Fn(&V, &R) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        self.join_rows(table, Some(grace), false, Arc::new(move |value, row| Some(join(value, row?))))
    }

    /// Like [`left_join_table`](Self::left_join_table) for a versioned table, but buffers records for the
    /// grace period so that out-of-order table updates can arrive.
    pub fn left_join_table_with_grace<R: DefaultSerde, J: 'static>(
        &self,
        table: &KTable<K, R>,
        grace: Duration,
        join: impl Fn(&V, Option<&R>) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        self.join_rows(table, Some(grace), true, Arc::new(move |value, row| Some(join(value, row))))
    }

    /// Adds the node of a stream-table join. With a grace period, the node buffers the stream's records. `is_left`
    /// selects a left join, and `join` returns `None` if a record has no result.
    fn join_rows<R: DefaultSerde, J: 'static>(
        &self,
        table: &KTable<K, R>,
        grace: Option<Duration>,
        is_left: bool,
        join: JoinRow<V, R, J>,
    ) -> KStream<K, J> {
        let given = self.place.next.name.clone();

        // The stream is repartitioned only if its key was changed. `copartition` demands equal partition counts of the
        // stream's and the table's source topics, and returns those sources.
        let stream = self.repartitioned_for_join(given.clone());
        let sources = stream.place.copartition(&table.place);

        let prefix = if is_left { "KSTREAM-LEFTJOIN-" } else { "KSTREAM-JOIN-" };
        let mut graph = self.place.graph.lock();
        let name = graph.name(given.as_deref(), prefix);
        let (keys, values) = (stream.key_serde(), stream.value_serde());
        let buffer = grace.map(|grace| StoreSpec {
            name: format!("{name}-Buffer"),
            layout: Layout::Waiting { grace: ms(grace) },
            kind: Kind::Memory,
            logged: true,
        });

        let view = table.table.view();
        let buffer_parts = buffer.clone().map(|store| (store.name, keys.clone(), values));
        let open = view.open;
        let make: NodeFactory = Arc::new(move |setup| {
            let joiner = RowJoiner { table: open(setup)?, is_left, join: join.clone() };
            match &buffer_parts {
                None => Ok(unbuffered_join(joiner)),
                Some((name, keys, values)) => {
                    let store = (setup.store(name)?, setup.changelog(name));
                    Ok(buffered_join(joiner, store, keys.clone(), values.clone()))
                }
            }
        });

        let others = view.stores.clone();
        let (node, table_stores, wait) = (name.clone(), view.stores, grace.map(ms));
        let own = stores(buffer.into_iter().collect());
        let join_node = GraphNode::processor(&name, make, own, others);

        // A buffered record looks up the row as of its own timestamp, so the table must keep versions for the whole
        // grace period. The table's stores are known only at build time, so that is checked then.
        let check = move |topology: &crate::topology::Topology| {
            let Some(wait) = wait else { return Ok(()) };
            for store in &table_stores {
                match topology.store(store).map(|spec| &spec.layout) {
                    Some(Layout::Versioned { history }) if *history >= wait => {}
                    Some(Layout::Versioned { .. }) => {
                        let text = "History retention must be at least grace period.";
                        return Err(crate::Error::Topology(format!("{node}: {text}")));
                    }
                    _ => {
                        let text = "KTable must be versioned to use a grace period in a stream table join.";
                        return Err(crate::Error::Topology(format!("{node}: {text}")));
                    }
                }
            }
            Ok(())
        };

        let mut join_node = join_node.checked(Arc::new(check));

        // The flag tells a repartition upstream not to drop the records without a key.
        join_node.takes_null_keys = is_left;
        let node = graph.add_below(&[stream.place.node], join_node);
        drop(graph);

        let mut place = stream.place.at(node, name);
        place.sources = sources;

        // The result needs no repartitioning, keeps the key serde, and has no value serde yet.
        KStream::new(place, false, Some(keys), None)
    }
}

/// Looks up the row of each record.
struct RowJoiner<K, V, R, J> {
    table: Getter<K, R>,
    is_left: bool,
    join: JoinRow<V, R, J>,
}

impl<K: 'static, V: 'static, R: 'static, J: 'static> RowJoiner<K, V, R, J> {
    /// Returns whether the record can be joined, and counts it as dropped if not.
    fn takes(&self, context: &mut Context<'_>, flow: &Flow<'_>) -> bool {
        let takes = flow.value.is_some() && (flow.key.is_some() || self.is_left);
        if !takes {
            context.drop_record("it has no key or no value");
        }
        takes
    }

    fn join(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let Some(value) = flow.value::<V>() else { return Ok(()) };
        let row = match flow.key::<K>() {
            Some(key) => (self.table)(context, key, Some(flow.timestamp))?,
            None => None,
        };
        let joined = (self.join)(value, row.as_ref().map(|(row, _)| row));
        joined.map_or(Ok(()), |joined| context.forward(&flow.with_value(Some(&joined))))
    }
}

fn unbuffered_join<K: 'static, V: 'static, R: 'static, J: 'static>(
    mut joiner: RowJoiner<K, V, R, J>,
) -> Box<dyn crate::processor_node::Node> {
    step(move |context, flow| if joiner.takes(context, flow) { joiner.join(context, flow) } else { Ok(()) })
}

/// Creates a node that buffers each record in a store, and joins it when its grace period has passed. `store` is the
/// buffer's index in the task, and `topic` its changelog.
fn buffered_join<K: 'static, V: 'static, R: 'static, J: 'static>(
    mut joiner: RowJoiner<K, V, R, J>,
    (store, topic): (usize, Arc<str>),
    keys: SerdeRef<K>,
    values: SerdeRef<V>,
) -> Box<dyn crate::processor_node::Node> {
    step(move |context, flow| {
        if !joiner.takes(context, flow) {
            return Ok(());
        }
        // A record without a key cannot match, so it is not buffered.
        let (Some(key), Some(value)) = (flow.key::<K>(), flow.value::<V>()) else {
            return joiner.join(context, flow);
        };

        // The cause keeps the record's timestamp and headers for the later join, and the place of its input record.
        let record = &context.state.record;
        let cause = Cause {
            timestamp: flow.timestamp,
            offset: record.offset,
            topic: record.topic.clone(),
            partition: record.partition,
            headers: flow.headers.to_vec(),
        };
        let (key, value) = (keys.serialize(&topic, key)?, values.serialize(&topic, value)?);
        let outbox = &mut context.state.outbox;

        // The buffer refuses a record whose grace period has passed already.
        if !context.state.stores[store].waiting().put(outbox, &key, value, cause) {
            return joiner.join(context, flow);
        }

        // Join the buffered records whose grace period has now passed.
        while let Some((key, buffered)) = context.state.stores[store].waiting().pop(&mut context.state.outbox)
        {
            let key = keys.deserialize(&topic, &key)?;
            let value = buffered.new.map(|value| values.deserialize(&topic, &value)).transpose()?;
            let ready = flow.with_key(Some(&key)).with_value(value.as_ref()).at(buffered.cause.timestamp);
            joiner.join(context, &Flow { headers: &buffered.cause.headers, ..ready })?;
        }
        Ok(())
    })
}
