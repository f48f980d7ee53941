//! The Processor API: custom processors with state stores and punctuation.

use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::RecordHeader;

use super::graph::{GraphNode, no_stores};
use super::stream::KStream;
use crate::error::{BoxError, Error};
use crate::processor_node::{Context, Flow, Node, erase};
use crate::serdes::{DefaultSerde, from_bytes, to_bytes};
use crate::store::engine::{Order, after_prefix};
use crate::store::{Kind, Layout, StoreSpec, WindowShape};
use crate::task::{PunctuationType, Schedule};
use crate::topology::NodeFactory;
use crate::window_definitions::ms;

/// A record as processors see it.
#[derive(Debug)]
pub struct Record<'a, K, V> {
    /// The key.
    pub key: Option<&'a K>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a V>,
    /// The timestamp, in milliseconds since the epoch.
    pub timestamp: i64,
    /// The record headers.
    pub headers: &'a [RecordHeader],
}

impl<K, V> Clone for Record<'_, K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Record<'_, K, V> {}

impl<'a, K, V> Record<'a, K, V> {
    /// Creates a record without headers.
    pub fn new(key: &'a K, value: &'a V, timestamp: i64) -> Self {
        Self { key: Some(key), value: Some(value), timestamp, headers: &[] }
    }

    /// Returns the record with another key.
    pub fn with_key<K2>(self, key: &'a K2) -> Record<'a, K2, V> {
        let Self { value, timestamp, headers, .. } = self;
        Record { key: Some(key), value, timestamp, headers }
    }

    /// Returns the record with another value.
    pub fn with_value<V2>(self, value: &'a V2) -> Record<'a, K, V2> {
        let Self { key, timestamp, headers, .. } = self;
        Record { key, value: Some(value), timestamp, headers }
    }

    /// Returns the record with another timestamp.
    pub fn with_timestamp(self, timestamp: i64) -> Self {
        Self { timestamp, ..self }
    }
}

/// Identifies a punctuation registered with [`ProcessorContext::schedule`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScheduleId(usize);

/// A custom processor from records of `K` and `V` to records of `K2` and `V2`. Each task has its own
/// instance.
///
/// ```
/// use streams::{BoxError, Processor, ProcessorContext, Record};
///
/// /// Lets each key through once.
/// struct Distinct;
///
/// impl Processor<String, String, String, String> for Distinct {
///     fn process(
///         &mut self,
///         record: Record<'_, String, String>,
///         context: &mut ProcessorContext<'_, String, String>,
///     ) -> Result<(), BoxError> {
///         let Some(key) = record.key else { return Ok(()) };
///         let mut seen = context.key_value_store::<String, bool>("seen")?;
///         if seen.get(key)?.is_none() {
///             seen.put(key, Some(&true))?;
///             context.forward(record)?;
///         }
///         Ok(())
///     }
/// }
///
/// let builder = streams::StreamsBuilder::new();
/// builder.add_state_store(streams::StoreBuilder::key_value("seen"));
/// builder.stream::<String, String>("orders").process(|| Distinct, &["seen"]).to("first-orders");
/// # builder.build().unwrap();
/// ```
#[expect(unused_variables, reason = "the parameter names document the trait for implementors")]
pub trait Processor<K, V, K2, V2>: Send + 'static {
    /// Called after the stores are restored and before the first record. Schedule punctuations here.
    ///
    /// # Errors
    /// An error stops the application.
    fn init(&mut self, context: &mut ProcessorContext<'_, K2, V2>) -> Result<(), BoxError> {
        Ok(())
    }

    /// Processes a record.
    ///
    /// # Errors
    /// An error goes to the application's error handler.
    fn process(
        &mut self,
        record: Record<'_, K, V>,
        context: &mut ProcessorContext<'_, K2, V2>,
    ) -> Result<(), BoxError>;

    /// Called when a scheduled punctuation is due.
    ///
    /// # Errors
    /// An error is handled like one from [`process`](Self::process).
    fn punctuate(
        &mut self,
        schedule: ScheduleId,
        time: i64,
        context: &mut ProcessorContext<'_, K2, V2>,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    /// Called when the task is closed.
    fn close(&mut self) {}
}

/// A processor's connected stores by name, each with its index in the task and its changelog topic.
type Stores = BTreeMap<String, (usize, Arc<str>)>;

/// A processor's access to forwarding, state stores, punctuation and record metadata.
pub struct ProcessorContext<'a, K, V> {
    context: Context<'a>,
    stores: &'a Stores,
    /// For `process_values`: the input key, which replaces the key of every forwarded record.
    fixed_key: Option<Flow<'a>>,
    results: PhantomData<fn(K, V)>,
}

impl<K, V> fmt::Debug for ProcessorContext<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ProcessorContext")
            .field("task_id", &self.context.state.task_id)
            .finish_non_exhaustive()
    }
}

impl<'a, K: 'static, V: 'static> ProcessorContext<'a, K, V> {
    /// Forwards a record to all child nodes.
    ///
    /// # Errors
    /// A fatal downstream error, which the processor should propagate.
    pub fn forward(&mut self, record: Record<'_, K, V>) -> Result<(), BoxError> {
        let flow = self.flow(record);
        self.context.forward(&flow)
    }

    /// Forwards a record to the named child node only.
    ///
    /// # Errors
    /// An unknown child name, or a fatal downstream error.
    pub fn forward_to(&mut self, child: &str, record: Record<'_, K, V>) -> Result<(), BoxError> {
        let flow = self.flow(record);
        self.context.forward_to(child, &flow)
    }

    fn flow<'b>(&self, record: Record<'b, K, V>) -> Flow<'b>
    where
        'a: 'b,
    {
        let Record { key, value, timestamp, headers } = record;
        let key = self.fixed_key.map_or(erase(key), |flow| flow.key);
        Flow { key, value: erase(value), old: None, is_latest: true, timestamp, headers }
    }

    /// Schedules periodic calls of [`Processor::punctuate`], by stream time or wall-clock time.
    pub fn schedule(&mut self, interval: Duration, kind: PunctuationType) -> ScheduleId {
        let interval = ms(interval).max(1);
        let state = &mut *self.context.state;
        let id = state.next_schedule;
        state.next_schedule += 1;

        // Stream-time punctuations are aligned to the epoch, so that all tasks use the same times.
        let at = match kind {
            PunctuationType::StreamTime => 0,
            PunctuationType::WallClockTime => state.now + interval,
        };
        state.schedules.push(Schedule { node: self.context.node, id, at, interval, kind });
        ScheduleId(id)
    }

    /// Cancels a scheduled punctuation.
    pub fn cancel(&mut self, schedule: ScheduleId) {
        self.context.state.schedules.retain(|scheduled| scheduled.id != schedule.0);
    }

    /// Requests a commit as soon as possible.
    pub fn commit(&mut self) {
        self.context.state.commit_requested = true;
    }

    /// Returns the task's stream time: the highest record timestamp so far, or -1 before the first record.
    pub fn stream_time(&self) -> i64 {
        // The task's stream time may include later records, which were read while this record waited for an async
        // call.
        self.context.state.stream_time.min(self.context.state.record.order.stream_time)
    }

    /// Returns the wall-clock time.
    pub fn wall_clock_time(&self) -> i64 {
        self.context.state.now
    }

    /// Returns the task id, such as `0_3`.
    pub fn task_id(&self) -> &str {
        &self.context.state.task_id
    }

    /// Returns the topic, partition and offset of the current input record, or `None` in a punctuation.
    pub fn record_metadata(&self) -> Option<(&str, i32, i64)> {
        let record = &self.context.state.record;
        (record.partition >= 0).then_some((&record.topic, record.partition, record.offset))
    }

    /// Returns all headers of the input record, if its serdes have [dropped](crate::Serde::drops_schema_id_header) a
    /// schema ID header.
    pub fn original_headers(&self) -> Option<&[RecordHeader]> {
        self.context.state.record.original_headers.as_deref()
    }

    /// Returns the timestamp that the input record has in its topic, whatever the timestamp extractor has made of it.
    pub fn log_timestamp(&self) -> Option<i64> {
        let record = &self.context.state.record;
        (record.partition >= 0).then_some(record.log_timestamp)
    }

    fn store(&self, name: &str) -> Result<(usize, Arc<str>), BoxError> {
        self.stores.get(name).cloned().ok_or_else(|| {
            let node = &self.context.plan.names[self.context.node];
            format!("{node} has no access to the store {name}: it is not connected to the processor").into()
        })
    }

    /// Returns the named key-value store.
    ///
    /// # Errors
    /// Fails if the store is not connected to this processor.
    pub fn key_value_store<SK: DefaultSerde, SV: DefaultSerde>(
        &mut self,
        name: &str,
    ) -> Result<KeyValueStore<'_, SK, SV>, BoxError> {
        let (store, topic) = self.store(name)?;
        Ok(KeyValueStore::new(self.context.reborrow(), store, topic))
    }

    /// Returns the named window store.
    ///
    /// # Errors
    /// Fails if the store is not connected to this processor.
    pub fn window_store<SK: DefaultSerde, SV: DefaultSerde>(
        &mut self,
        name: &str,
    ) -> Result<WindowStore<'_, SK, SV>, BoxError> {
        let (store, topic) = self.store(name)?;
        Ok(WindowStore { context: self.context.reborrow(), store, topic, types: PhantomData })
    }
}

/// A processor's handle to a key-value state store.
pub struct KeyValueStore<'a, K, V> {
    context: Context<'a>,
    store: usize,
    topic: Arc<str>,
    types: PhantomData<fn(K, V)>,
}

impl<'a, K, V> KeyValueStore<'a, K, V> {
    pub(super) fn new(context: Context<'a>, store: usize, topic: Arc<str>) -> Self {
        Self { context, store, topic, types: PhantomData }
    }
}

impl<K, V> fmt::Debug for KeyValueStore<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeyValueStore").field(&self.topic).finish()
    }
}

impl<K: DefaultSerde, V: DefaultSerde> KeyValueStore<'_, K, V> {
    fn key(&self, key: &K) -> Result<Bytes, BoxError> {
        K::default_serde().serialize(&self.topic, key)
    }

    /// Returns the value of a key.
    ///
    /// # Errors
    /// Fails on a storage or serde error.
    pub fn get(&mut self, key: &K) -> Result<Option<V>, BoxError> {
        let key = self.key(key)?;
        let found = self.context.state.stores[self.store].key_value().get(&key)?;
        found.map(|(value, _)| V::default_serde().deserialize(&self.topic, &value)).transpose()
    }

    /// Sets the value of a key; `None` deletes the key.
    ///
    /// # Errors
    /// Fails on a storage or serde error.
    pub fn put(&mut self, key: &K, value: Option<&V>) -> Result<(), BoxError> {
        let value = to_bytes(&*V::default_serde(), &self.topic, value)?;
        let (key, state) = (self.key(key)?, &mut *self.context.state);
        let timestamp = state.record.timestamp;
        state.stores[self.store].key_value().put(&mut state.outbox, &key, value, timestamp)
    }

    /// Returns the first entry whose serialized key starts with that of `prefix`.
    ///
    /// # Errors
    /// Fails on a storage or serde error.
    pub fn first_with_prefix(&mut self, prefix: &K) -> Result<Option<(K, V)>, BoxError> {
        Ok(self.entries_with_prefix(prefix, 1)?.pop())
    }

    /// Like [`Self::first_with_prefix`], for the first `limit` entries. `limit` must be positive.
    #[doc(hidden)]
    pub fn entries_with_prefix(&mut self, prefix: &K, limit: usize) -> Result<Vec<(K, V)>, BoxError> {
        let prefix = self.key(prefix)?;
        let mut found = Vec::new();
        let store = self.context.state.stores[self.store].key_value();
        store.scan(&prefix, after_prefix(&prefix).as_deref(), Order::Ascending, &mut |key, value| {
            found.push((key.clone(), value.clone()));
            found.len() < limit
        })?;

        let keys = K::default_serde();
        let values = V::default_serde();
        found
            .iter()
            .map(|(key, value)| {
                Ok((keys.deserialize(&self.topic, key)?, values.deserialize(&self.topic, value)?))
            })
            .collect()
    }

    /// Returns all entries, ordered by serialized key.
    ///
    /// # Errors
    /// Fails on a storage or serde error.
    pub fn all(&mut self) -> Result<Vec<(K, V)>, BoxError> {
        let found = self.context.state.stores[self.store].key_value().range(&[], None)?;
        let read = |(key, value): (Bytes, Bytes)| {
            let key = K::default_serde().deserialize(&self.topic, &key)?;
            Ok((key, V::default_serde().deserialize(&self.topic, &value)?))
        };
        found.into_iter().map(read).collect()
    }
}

/// A processor's handle to a window store, indexed by key and window start.
pub struct WindowStore<'a, K, V> {
    context: Context<'a>,
    store: usize,
    topic: Arc<str>,
    types: PhantomData<fn(K, V)>,
}

impl<K, V> fmt::Debug for WindowStore<'_, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("WindowStore").field(&self.topic).finish()
    }
}

impl<K: DefaultSerde, V: DefaultSerde> WindowStore<'_, K, V> {
    /// Returns the key's windows that start in this range, oldest first.
    ///
    /// # Errors
    /// Fails on a storage or serde error.
    pub fn fetch(&mut self, key: &K, starts: RangeInclusive<i64>) -> Result<Vec<(i64, V)>, BoxError> {
        let key = K::default_serde().serialize(&self.topic, key)?;
        let found = self.context.state.stores[self.store].window().fetch(&key, starts, Order::Ascending)?;
        let values = V::default_serde();
        let read = |window: crate::store::window::WindowEntry| {
            Ok((
                window.start,
                from_bytes(&*values, &self.topic, Some(&window.value))?
                    .expect("non-null bytes deserialize to a value"),
            ))
        };
        found.into_iter().map(read).collect()
    }

    /// Sets the value of a key's window; `None` deletes it. A write to an expired window is counted as a dropped
    /// record.
    ///
    /// # Errors
    /// Fails on a storage or serde error.
    pub fn put(&mut self, key: &K, start: i64, value: Option<&V>) -> Result<(), BoxError> {
        let key = K::default_serde().serialize(&self.topic, key)?;
        let value = to_bytes(&*V::default_serde(), &self.topic, value)?;
        let state = &mut *self.context.state;
        let timestamp = state.record.timestamp;
        let store = state.stores[self.store].window();
        if !store.put(&mut state.outbox, &key, value, start, timestamp)? {
            self.context.drop_record("its window is older than the store's retention");
        }
        Ok(())
    }
}

/// Defines a state store for custom processors. Key and value types are chosen when the store is accessed.
#[derive(Clone, Debug)]
pub struct StoreBuilder(StoreSpec);

impl StoreBuilder {
    fn new(name: &str, layout: Layout) -> Self {
        Self(StoreSpec { name: name.to_owned(), layout, kind: Kind::Default, logged: true })
    }

    /// Defines a key-value store.
    pub fn key_value(name: &str) -> Self {
        Self::new(name, Layout::KeyValue)
    }

    /// Defines a window store with this retention period.
    pub fn window(name: &str, retention: Duration) -> Self {
        Self::new(
            name,
            Layout::Window {
                retention: ms(retention),
                duplicates: false,
                by_time: false,
                windows: WindowShape::Points,
            },
        )
    }

    /// Uses an in-memory store, overriding the application's default.
    pub fn in_memory(mut self) -> Self {
        self.0.kind = Kind::Memory;
        self
    }

    /// Uses a persistent store, overriding the application's default.
    pub fn on_disk(mut self) -> Self {
        self.0.kind = Kind::Disk;
        self
    }

    /// Disables the changelog. The state is lost when its task migrates.
    pub fn without_logging(mut self) -> Self {
        self.0.logged = false;
        self
    }

    pub(crate) fn spec(self) -> StoreSpec {
        self.0
    }
}

impl<K: 'static, V: 'static> KStream<K, V> {
    /// Adds a custom processor, connected to the named stores. `make` creates one instance per task.
    pub fn process<P, K2: 'static, V2: 'static>(
        &self,
        make: impl Fn() -> P + Send + Sync + 'static,
        stores: &[&str],
    ) -> KStream<K2, V2>
    where
        P: Processor<K, V, K2, V2>,
    {
        let (place, _) = self.add_processor(make, stores, false, "KSTREAM-PROCESSOR-");
        KStream::new(place, true, None, None)
    }

    /// Adds a fixed-key processor: forwarded records keep the input key, so no repartition is needed
    /// downstream.
    pub fn process_values<P, V2: 'static>(
        &self,
        make: impl Fn() -> P + Send + Sync + 'static,
        stores: &[&str],
    ) -> KStream<K, V2>
    where
        P: Processor<K, V, K, V2>,
    {
        let (place, repartition) = self.add_processor(make, stores, true, "KSTREAM-PROCESSVALUES-");
        KStream::new(place, repartition, self.keys.clone(), None)
    }

    /// Adds the node of a custom processor. Returns the node's position, and whether its input needed a repartition.
    fn add_processor<P, K2: 'static, V2: 'static>(
        &self,
        make: impl Fn() -> P + Send + Sync + 'static,
        stores: &[&str],
        keeps_key: bool,
        prefix: &str,
    ) -> (super::graph::GraphPosition, bool)
    where
        P: Processor<K, V, K2, V2>,
    {
        let names: Vec<String> = stores.iter().map(|name| (*name).to_owned()).collect();
        let named = names.clone();
        let make: NodeFactory = Arc::new(move |setup| {
            let store =
                |name: &String| Ok::<_, Error>((name.clone(), (setup.store(name)?, setup.changelog(name))));
            let stores = named.iter().map(store).collect::<Result<_, _>>()?;
            Ok(Box::new(ProcessorNode { processor: make(), stores, keeps_key, types: PhantomData }))
        });

        let mut graph = self.place.graph.lock();
        // Unlike in other operators, an explicit name does not consume a name index here.
        let name = self.place.next.name.clone().unwrap_or_else(|| graph.generate(prefix));
        let node = GraphNode::processor(&name, make, no_stores(), names);
        let node = graph.add_below(&[self.place.node], node);
        drop(graph);
        (self.place.at(node, name), self.repartition_required)
    }
}

/// A task's instance of a custom processor.
struct ProcessorNode<P, K, V, K2, V2> {
    processor: P,
    stores: Stores,
    keeps_key: bool,
    types: PhantomData<fn(K, V, K2, V2)>,
}

impl<P: Processor<K, V, K2, V2>, K: 'static, V: 'static, K2: 'static, V2: 'static>
    ProcessorNode<P, K, V, K2, V2>
{
    fn run(
        &mut self,
        context: &mut Context<'_>,
        flow: Option<&Flow<'_>>,
        run: impl FnOnce(&mut P, &mut ProcessorContext<'_, K2, V2>) -> Result<(), BoxError>,
    ) -> Result<(), BoxError> {
        let mut context = ProcessorContext {
            context: context.reborrow(),
            stores: &self.stores,
            fixed_key: flow.copied().filter(|_| self.keeps_key),
            results: PhantomData,
        };
        run(&mut self.processor, &mut context)
    }
}

impl<P, K, V, K2, V2> Node for ProcessorNode<P, K, V, K2, V2>
where
    P: Processor<K, V, K2, V2>,
    K: 'static,
    V: 'static,
    K2: 'static,
    V2: 'static,
{
    fn start(&mut self, context: &mut Context<'_>) -> Result<(), BoxError> {
        self.run(context, None, |processor, context| processor.init(context))
    }

    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let record =
            Record { key: flow.key(), value: flow.value(), timestamp: flow.timestamp, headers: flow.headers };
        self.run(context, Some(flow), |processor, context| processor.process(record, context))
    }

    fn punctuate(&mut self, context: &mut Context<'_>, schedule: usize, time: i64) -> Result<(), BoxError> {
        self.run(context, None, |processor, context| processor.punctuate(ScheduleId(schedule), time, context))
    }

    fn close(&mut self) {
        self.processor.close();
    }
}
