//! The `suppress` operator: buffers a table's updates and emits only the latest per key.

use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use super::graph::{GraphNode, Role, stores};
use super::table::{Getter, KTable, TableNode, View};
use crate::error_handler::error_from_message;
use crate::processor_node::{Flow, step};
use crate::serdes::{DefaultSerde, SerdeRef, from_bytes, to_bytes};
use crate::store::time_ordered_buffer::{Cause, Waiting};
use crate::store::{Kind, Layout, StoreSpec};
use crate::topology::NodeFactory;
use crate::window_definitions::{Windowed, ms};

/// What to do when the buffer exceeds its limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WhenFull {
    EmitEarly,
    ShutDown,
}

/// The limits of a suppression buffer.
#[derive(Clone, Copy, Debug)]
pub struct BufferConfig {
    records_max: usize,
    bytes_max: usize,
    when_full: WhenFull,
    logged: bool,
}

impl BufferConfig {
    /// Creates a buffer without limits.
    pub fn unbounded() -> Self {
        let all = usize::MAX;
        Self { records_max: all, bytes_max: all, when_full: WhenFull::ShutDown, logged: true }
    }

    /// Limits the buffer to this many keys, and emits early when it is full.
    pub fn max_records(records: usize) -> Self {
        Self { records_max: records, when_full: WhenFull::EmitEarly, ..Self::unbounded() }
    }

    /// Limits the buffer to this many bytes, and emits early when it is full.
    pub fn max_bytes(bytes: usize) -> Self {
        Self { bytes_max: bytes, when_full: WhenFull::EmitEarly, ..Self::unbounded() }
    }

    /// Sets the maximum number of keys.
    pub fn with_max_records(mut self, records: usize) -> Self {
        self.records_max = records;
        self
    }

    /// Sets the maximum size in bytes.
    pub fn with_max_bytes(mut self, bytes: usize) -> Self {
        self.bytes_max = bytes;
        self
    }

    /// Stops the application instead of emitting early when the buffer is full.
    pub fn shut_down_when_full(mut self) -> Self {
        self.when_full = WhenFull::ShutDown;
        self
    }

    /// Disables the changelog. Buffered updates are lost when the task migrates.
    pub fn without_logging(mut self) -> Self {
        self.logged = false;
        self
    }
}

/// Specifies how long [`KTable::suppress`] buffers updates.
#[derive(Clone, Copy, Debug)]
pub struct Suppressed<K> {
    /// The time limit; `None` buffers until the window closes.
    time: Option<i64>,
    buffer: BufferConfig,
    key: PhantomData<fn(K)>,
    window_end: Option<fn(&K) -> i64>,
}

impl<K> Suppressed<K> {
    /// Buffers a key's updates until this much stream time has passed since the first of them.
    pub fn until_time_limit(time: Duration, buffer: BufferConfig) -> Self {
        Self { time: Some(ms(time)), buffer, key: PhantomData, window_end: None }
    }
}

impl<K> Suppressed<Windowed<K>> {
    /// Emits only the final result of each window, when it closes. The buffer never emits early: if it is
    /// full, the application stops.
    pub fn until_window_closes(buffer: BufferConfig) -> Self {
        let buffer = buffer.shut_down_when_full();
        Self { time: None, buffer, key: PhantomData, window_end: Some(|windowed| windowed.window.end) }
    }
}

impl<K: DefaultSerde, V: DefaultSerde> KTable<K, V> {
    /// Suppresses intermediate updates of the table.
    pub fn suppress(&self, suppressed: Suppressed<K>) -> Self {
        let mut graph = self.place.graph.lock();
        let given = self.place.next.name.clone();
        let name = given.clone().unwrap_or_else(|| graph.generate("KTABLE-SUPPRESS-"));

        // Without a time limit, updates wait for the grace period of the windows upstream. If that cannot be
        // determined, the problem is reported when the topology is built.
        let grace = suppressed.time.map_or_else(|| graph.window_grace(self.place.node, ""), Ok);
        let wait = grace.unwrap_or_else(|problem| {
            graph.problem(problem);
            0
        });

        let store = match given {
            Some(name) => format!("{name}-store"),
            None => graph.generate("KTABLE-SUPPRESS-STATE-STORE-"),
        };
        let spec = StoreSpec {
            name: store,
            layout: Layout::Suppress,
            kind: Kind::Memory,
            logged: suppressed.buffer.logged,
        };

        // `true` materializes the parent table if it cannot send old values otherwise.
        self.table.send_old_values(true);
        let make = make(&spec.name, &suppressed, wait, (self.keys.clone(), self.values.clone()));
        let mut node = GraphNode::processor(&name, make, stores(vec![spec.clone()]), Vec::new());

        // By this role the graph refuses a suppression of a versioned table when the topology is built.
        (node.role, node.is_versioned) = (Role::Suppress, Some(false));
        let node = graph.add_below(&[self.place.node], node);
        drop(graph);

        let table = SuppressedTable {
            parent: self.table.clone(),
            store: spec.name,
            keys: self.keys.clone(),
            values: self.values.clone(),
        };
        KTable::new(self.place.at(node, name), Arc::new(table), self.keys.clone(), self.values.clone())
    }
}

/// Builds the node that buffers updates. An update is due `wait` milliseconds after its timestamp or its window's end.
fn make<K: 'static, V: 'static>(
    store: &str,
    suppressed: &Suppressed<K>,
    wait: i64,
    (keys, values): (SerdeRef<K>, SerdeRef<V>),
) -> NodeFactory {
    let (buffer, window_end) = (suppressed.buffer, suppressed.window_end);
    let name = store.to_owned();
    Arc::new(move |setup| {
        let (store, topic) = (setup.store(&name)?, setup.changelog(&name));
        let (keys, values) = (keys.clone(), values.clone());
        Ok(step(move |context, flow| {
            let Some(key) = flow.key::<K>() else {
                context.drop_record("it has no key");
                return Ok(());
            };

            let stream_time = context.advance_time(store, flow.timestamp);
            let record = &context.state.record;
            let cause = Cause {
                timestamp: flow.timestamp,
                offset: record.offset,
                topic: record.topic.clone(),
                partition: record.partition,
                headers: flow.headers.to_vec(),
            };
            let old = to_bytes(&*values, &topic, flow.old())?;
            let new = to_bytes(&*values, &topic, flow.value())?;

            // `window_end` is set only if updates are suppressed until their window closes.
            let time = window_end.map_or(flow.timestamp, |end| end(key));

            // `prior` is the key's value before its first buffered change, which lookups in the suppressed table
            // return meanwhile.
            let change = Waiting { cause, prior: old.clone(), old, new };
            context.state.stores[store].suppress().put(time, keys.serialize(&topic, key)?, change);

            // Emit the oldest updates while they are due or the buffer is over its limits.
            loop {
                let waiting = context.state.stores[store].suppress();
                let is_due = waiting.oldest().is_some_and(|time| time <= stream_time - wait);
                let is_full = waiting.len() > buffer.records_max || waiting.size() > buffer.bytes_max;
                if !is_due && is_full && buffer.when_full == WhenFull::ShutDown {
                    return Err(error_from_message(format!(
                        "the buffer exceeded its max capacity, with {} records and {} bytes",
                        waiting.len(),
                        waiting.size()
                    )));
                }
                if !is_due && !is_full {
                    return Ok(());
                }
                let Some((key, change)) = waiting.pop() else { return Ok(()) };

                let new = from_bytes(&*values, &topic, change.new.as_ref())?;
                let old = from_bytes(&*values, &topic, change.old.as_ref())?;
                // No result of this window was ever emitted, so no tombstone is needed.
                if new.is_none() && window_end.is_some() {
                    continue;
                }
                let key = keys.deserialize(&topic, &key)?;
                let result = flow.with_key(Some(&key)).with_change(new.as_ref(), old.as_ref());
                let headers = &change.cause.headers;
                context.forward(&Flow { headers, ..result }.at(change.cause.timestamp))?;
            }
        }))
    })
}

/// A view of the table without the updates that are still buffered.
struct SuppressedTable<K, V> {
    parent: Arc<dyn TableNode<K, V>>,
    store: String,
    keys: SerdeRef<K>,
    values: SerdeRef<V>,
}

impl<K: 'static, V: 'static> TableNode<K, V> for SuppressedTable<K, V> {
    fn send_old_values(&self, force: bool) -> bool {
        self.parent.send_old_values(force)
    }

    fn view(&self) -> View<K, V> {
        let View { mut stores, open } = self.parent.view();
        stores.insert(0, self.store.clone());
        let (name, keys, values) = (self.store.clone(), self.keys.clone(), self.values.clone());
        View {
            stores,
            open: Arc::new(move |setup| {
                let (store, topic, mut parent) = (setup.store(&name)?, setup.changelog(&name), open(setup)?);
                let (keys, values) = (keys.clone(), values.clone());
                let getter: Getter<K, V> = Box::new(move |context, key, as_of| {
                    let bytes = keys.serialize(&topic, key)?;
                    match context.state.stores[store].suppress().prior(&bytes) {
                        Some(prior) => Ok(from_bytes(&*values, &topic, prior)?.map(|prior| (prior, -1))),
                        None => parent(context, key, as_of),
                    }
                });
                Ok(getter)
            }),
        }
    }
}
