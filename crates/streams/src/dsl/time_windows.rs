//! Aggregations in tumbling and hopping windows.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::aggregate::{Fold, KGroupedStream};
use super::graph::{GraphNode, stores};
use super::store_request::StoreUse;
use super::table::{Getter, KTable, TableNode, View};
use crate::error::{BoxError, Error, Result};
use crate::processor_node::{Context, Flow, step};
use crate::serdes::{DefaultSerde, SerdeRef, TimeWindowed, from_bytes, to_bytes};
use crate::store::engine::Order;
use crate::store::{Layout, Materialized, StoreSpec, WindowShape};
use crate::topology::{NodeFactory, Setup};
use crate::window_definitions::{EmitStrategy, TimeWindows, Window, Windowed};

/// A window definition that [`KGroupedStream::windowed_by`] accepts.
pub trait IntoWindowed<K, V> {
    /// The resulting windowed stream type.
    type Stream;

    /// Applies the windows to a grouped stream.
    fn window(self, stream: KGroupedStream<K, V>) -> Self::Stream;
}

impl<K, V> KGroupedStream<K, V> {
    /// Windows the stream, so that it is aggregated per key and window.
    pub fn windowed_by<W: IntoWindowed<K, V>>(&self, windows: W) -> W::Stream {
        windows.window(self.clone())
    }
}

impl<K, V> IntoWindowed<K, V> for TimeWindows {
    type Stream = TimeWindowedKStream<K, V>;

    fn window(self, stream: KGroupedStream<K, V>) -> Self::Stream {
        TimeWindowedKStream { stream, windows: self, emit: EmitStrategy::OnWindowUpdate }
    }
}

/// A grouped stream in tumbling or hopping windows.
pub struct TimeWindowedKStream<K, V> {
    stream: KGroupedStream<K, V>,
    windows: TimeWindows,
    emit: EmitStrategy,
}

impl<K, V> fmt::Debug for TimeWindowedKStream<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TimeWindowedKStream").field(&self.stream).field(&self.windows).finish()
    }
}

impl<K: DefaultSerde + Clone, V: DefaultSerde> TimeWindowedKStream<K, V> {
    /// Sets when results are emitted: on each update, or once when the window closes.
    pub fn emit_strategy(mut self, emit: EmitStrategy) -> Self {
        self.emit = emit;
        self
    }

    /// Sets the processor name of the next operator. By default the name is generated.
    pub fn named(mut self, name: impl Into<String>) -> Self {
        self.stream.place.next.name = Some(name.into());
        self
    }

    /// Configures the next operator's state store. A named store can be queried.
    pub fn materialized(mut self, materialized: impl Into<Materialized>) -> Self {
        self.stream.place.request_store(materialized.into());
        self
    }

    /// Counts the records per key and window.
    pub fn count(&self) -> KTable<Windowed<K>, i64> {
        self.stream.skip_name_index_of_count();
        self.fold("KSTREAM-AGGREGATE-", Fold::count())
    }

    /// Combines the values per key and window.
    pub fn reduce(&self, reduce: impl Fn(V, &V) -> V + Send + Sync + 'static) -> KTable<Windowed<K>, V>
    where
        V: Clone,
    {
        self.fold("KSTREAM-REDUCE-", Fold::reduce(reduce))
    }

    /// Aggregates the values per key and window, starting from `initial`.
    pub fn aggregate<A: DefaultSerde>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
    ) -> KTable<Windowed<K>, A> {
        self.fold("KSTREAM-AGGREGATE-", Fold::aggregate(initial, add))
    }

    fn fold<A: DefaultSerde>(&self, prefix: &str, fold: Fold<K, V, A>) -> KTable<Windowed<K>, A> {
        let TimeWindows { size, advance, grace } = self.windows;
        let table = WindowTable::new(
            &self.stream,
            prefix,
            WindowShape::Time { size, advance },
            size.saturating_add(grace),
            self.emit,
        );
        let make = aggregate(&table, self.windows, self.emit, fold);
        table.add(&self.stream, make, grace, size)
    }
}

/// A windowed table under construction.
pub(crate) struct WindowTable<K, A> {
    name: String,
    pub(crate) spec: WindowSpec<K, A>,
    pub(crate) sends_old_values: Arc<AtomicBool>,
}

impl<K: DefaultSerde, A: DefaultSerde> WindowTable<K, A> {
    pub(crate) fn new<V>(
        stream: &KGroupedStream<K, V>,
        prefix: &str,
        windows: WindowShape,
        retention: i64,
        emit: EmitStrategy,
    ) -> Self {
        let materialized = stream.place.next.store(StoreUse::Windows { retention }).unwrap_or_default();
        let mut graph = stream.place.graph.lock();
        let store = graph.store_name(&materialized, prefix);
        let name = graph.name(stream.place.next.name.as_deref(), prefix);
        drop(graph);
        Self { name, ..Self::of_store(store, &materialized, windows, retention, emit, stream.keys.clone()) }
    }

    /// Creates the table for a store with this name. The table's node has no name.
    pub(crate) fn of_store(
        name: String,
        materialized: &Materialized,
        windows: WindowShape,
        retention: i64,
        emit: EmitStrategy,
        keys: SerdeRef<K>,
    ) -> Self {
        let layout = Layout::Window {
            retention: materialized.retention.unwrap_or(retention),
            duplicates: false,
            by_time: emit == EmitStrategy::OnWindowClose,
            windows,
        };
        let Materialized { kind, logged, .. } = *materialized;
        let store = StoreSpec { name, layout, kind, logged };
        let spec = WindowSpec { store, keys, values: A::default_serde() };
        Self { name: String::new(), spec, sends_old_values: Arc::default() }
    }

    /// Adds the aggregation node. `size` is used to compute the window end of deserialized keys.
    pub(crate) fn add<V: DefaultSerde>(
        self,
        stream: &KGroupedStream<K, V>,
        make: NodeFactory,
        grace: i64,
        size: i64,
    ) -> KTable<Windowed<K>, A> {
        let store = self.spec.store.clone();
        let mut node = GraphNode::processor(&self.name, make, stores(vec![store.clone()]), Vec::new());
        (node.is_versioned, node.grace) = (Some(false), Some(grace));
        let mut graph = stream.place.graph.lock();
        let place = stream.add(&mut graph, &store.name, node);
        drop(graph);
        let keys = Arc::new(TimeWindowed { keys: stream.keys.clone(), size });
        KTable::new(place, Arc::new(self), keys, A::default_serde())
    }
}

impl<K: 'static, A: 'static> TableNode<Windowed<K>, A> for WindowTable<K, A> {
    fn send_old_values(&self, _force: bool) -> bool {
        self.sends_old_values.store(true, Ordering::Relaxed);
        true
    }

    fn view(&self) -> View<Windowed<K>, A> {
        window_view(self.spec.clone())
    }
}

pub(crate) fn window_view<K: 'static, A: 'static>(spec: WindowSpec<K, A>) -> View<Windowed<K>, A> {
    View {
        stores: vec![spec.store.name.clone()],
        open: Arc::new(move |setup| {
            let store = spec.open(setup)?;
            let getter: Getter<Windowed<K>, A> = Box::new(move |context, windowed: &Windowed<K>, _| {
                let key = store.key(&windowed.key)?;
                store.fetch_one(context, &key, windowed.window.start)
            });
            Ok(getter)
        }),
    }
}

/// The definition and serdes of a window store.
pub(crate) struct WindowSpec<K, A> {
    pub(crate) store: StoreSpec,
    pub(crate) keys: SerdeRef<K>,
    pub(crate) values: SerdeRef<A>,
}

impl<K, A> Clone for WindowSpec<K, A> {
    fn clone(&self) -> Self {
        Self { store: self.store.clone(), keys: self.keys.clone(), values: self.values.clone() }
    }
}

impl<K, A> WindowSpec<K, A> {
    pub(crate) fn open(&self, setup: &Setup<'_>) -> Result<TypedWindows<K, A>> {
        Ok(TypedWindows {
            store: setup.store(&self.store.name)?,
            topic: setup.changelog(&self.store.name),
            keys: self.keys.clone(),
            values: self.values.clone(),
        })
    }
}

/// A typed view of a window store.
pub(crate) struct TypedWindows<K, A> {
    store: usize,
    topic: Arc<str>,
    keys: SerdeRef<K>,
    values: SerdeRef<A>,
}

/// A fetched window: its start, its value and its highest record timestamp.
pub(crate) type Found<A> = (i64, A, i64);

impl<K, A> TypedWindows<K, A> {
    pub(crate) fn key(&self, key: &K) -> Result<Bytes, BoxError> {
        self.keys.serialize(&self.topic, key)
    }

    /// See [`Context::close_time`].
    pub(crate) fn close_time(
        &self,
        context: &mut Context<'_>,
        timestamp: i64,
        grace: i64,
        final_results: Option<&FinalResults>,
    ) -> i64 {
        context.close_time(self.store, timestamp, grace, final_results.is_some())
    }

    /// Advances the stream time to a record's timestamp, and returns it.
    pub(crate) fn advance_time(&self, context: &mut Context<'_>, timestamp: i64) -> i64 {
        context.advance_time(self.store, timestamp)
    }

    /// Clones a value by serializing and deserializing it.
    pub(crate) fn copy(&self, value: &A) -> Result<A, BoxError> {
        self.value(&self.values.serialize(&self.topic, value)?)
    }

    fn value(&self, bytes: &Bytes) -> Result<A, BoxError> {
        let value = from_bytes(&*self.values, &self.topic, Some(bytes))?;
        Ok(value.expect("non-null bytes deserialize to a value"))
    }

    fn failed(&self, source: BoxError) -> Error {
        Error::store(&self.topic, source)
    }

    /// Returns the start of the oldest window that has not expired.
    pub(crate) fn oldest(&self, context: &mut Context<'_>) -> i64 {
        context.state.stores[self.store].window().oldest()
    }

    pub(crate) fn fetch_one(
        &self,
        context: &mut Context<'_>,
        key: &[u8],
        start: i64,
    ) -> Result<Option<(A, i64)>, BoxError> {
        let store = context.state.stores[self.store].window();
        let found = store.fetch_one(key, start).map_err(|source| self.failed(source))?;
        found.map(|(value, timestamp)| Ok((self.value(&value)?, timestamp))).transpose()
    }

    pub(crate) fn fetch(
        &self,
        context: &mut Context<'_>,
        key: &[u8],
        starts: RangeInclusive<i64>,
        order: Order,
    ) -> Result<Vec<Found<A>>, BoxError> {
        let store = context.state.stores[self.store].window();
        let found = store.fetch(key, starts, order).map_err(|source| self.failed(source))?;
        found
            .into_iter()
            .map(|window| Ok((window.start, self.value(&window.value)?, window.timestamp)))
            .collect()
    }

    pub(crate) fn fetch_all(
        &self,
        context: &mut Context<'_>,
        starts: RangeInclusive<i64>,
    ) -> Result<Vec<(K, Found<A>)>, BoxError> {
        let store = context.state.stores[self.store].window();
        let found = store.fetch_all(starts).map_err(|source| self.failed(source))?;
        let read = |(key, window): (Bytes, crate::store::window::WindowEntry)| {
            let key = self.keys.deserialize(&self.topic, &key)?;
            Ok((key, (window.start, self.value(&window.value)?, window.timestamp)))
        };
        found.into_iter().map(read).collect()
    }

    /// Writes a window. Returns `false` if the store refuses it; the caller must then not forward the value.
    pub(crate) fn put(
        &self,
        context: &mut Context<'_>,
        key: &[u8],
        value: Option<&A>,
        start: i64,
        timestamp: i64,
    ) -> Result<bool, BoxError> {
        let value = to_bytes(&*self.values, &self.topic, value)?;
        let store = context.state.stores[self.store].window();
        let put = store.put(&mut context.state.outbox, key, value, start, timestamp);
        let is_stored = put.map_err(|source| self.failed(source))?;
        if !is_stored {
            context.drop_record("its window is older than the store's retention");
        }
        Ok(is_stored)
    }
}

/// Builds the node that adds each record to the aggregates of all windows that contain its timestamp.
pub(crate) fn aggregate<K: DefaultSerde + Clone, V: 'static, A: 'static>(
    table: &WindowTable<K, A>,
    windows: TimeWindows,
    emit: EmitStrategy,
    fold: Fold<K, V, A>,
) -> NodeFactory {
    let (spec, old) = (table.spec.clone(), table.sends_old_values.clone());
    Arc::new(move |setup| {
        let (store, fold) = (spec.open(setup)?, fold.clone());
        let sends_old_values = old.load(Ordering::Relaxed);
        let final_results =
            (emit == EmitStrategy::OnWindowClose).then(|| FinalResults::new(&spec.store.name));
        Ok(step(move |context, flow| {
            let Some(key) = flow.key::<K>() else {
                context.drop_record("it has no key");
                return Ok(());
            };
            let value = flow.value::<V>();

            // Only a count takes a record without a value.
            if !fold.takes(value) {
                context.drop_record("it has no value");
                return Ok(());
            }

            // Final results are emitted before the stream time advances, because the store's retention could then hide
            // them.
            let close_time = store.close_time(context, flow.timestamp, windows.grace, final_results.as_ref());

            // The windows that have closed since the previous close time are emitted. `first` and `last` bound their
            // starts.
            if let Some(final_results) = &final_results {
                let last = close_time - windows.size;
                let first = |closed: i64| (closed - windows.size).max(0) + 1;
                final_results.emit(context, flow, &store, close_time, (first, last), windows.size)?;
            }
            store.advance_time(context, flow.timestamp);

            let bytes = store.key(key)?;
            for window in windows.windows_for(flow.timestamp) {
                if window.end <= close_time {
                    context.drop_late_record("its window is closed");
                    continue;
                }

                let before = store.fetch_one(context, &bytes, window.start)?;
                let timestamp = before.as_ref().map_or(flow.timestamp, |(_, time)| flow.timestamp.max(*time));
                let before = before.map(|(aggregate, _)| aggregate).or_else(&*fold.initial);
                let old =
                    before.as_ref().filter(|_| sends_old_values).map(|old| store.copy(old)).transpose()?;
                let new = fold.add(key, value, before);

                // The store refuses a window that is older than its retention. With final results, the update is only
                // stored.
                if store.put(context, &bytes, Some(&new), window.start, timestamp)? && final_results.is_none()
                {
                    let windowed = Windowed { key: key.clone(), window };
                    let change = flow.with_key(Some(&windowed)).with_change(Some(&new), old.as_ref());
                    context.forward(&change.at(timestamp))?;
                }
            }
            Ok(())
        }))
    })
}

/// Emits the final result of each window when it closes.
///
/// Callers emit before they advance the stream time to the record that closes the windows, because the store's retention
/// could then hide them. For the same reason emission is not throttled.
pub(crate) struct FinalResults {
    store: Arc<str>,
}

impl FinalResults {
    pub(crate) fn new(store: &str) -> Self {
        Self { store: store.into() }
    }

    /// Returns `None` if the close time has not advanced. Otherwise returns the previous close time, which is itself
    /// `None` before the first emission.
    pub(crate) fn is_due(&self, context: &Context<'_>, close_time: i64) -> Option<Option<i64>> {
        let closed = context.state.closed.get(&self.store).copied();
        closed.is_none_or(|closed| closed < close_time).then_some(closed)
    }

    /// Records that the windows up to this close time have been emitted.
    pub(crate) fn done(&self, context: &mut Context<'_>, close_time: i64) {
        context.state.closed.insert(self.store.clone(), close_time);
    }

    /// Emits the windows that start between `first(previous close time)` and `last`.
    pub(crate) fn emit<K: 'static, A: 'static>(
        &self,
        context: &mut Context<'_>,
        flow: &Flow<'_>,
        store: &TypedWindows<K, A>,
        close_time: i64,
        (first, last): (impl Fn(i64) -> i64, i64),
        size: i64,
    ) -> Result<(), BoxError> {
        let Some(closed) = self.is_due(context, close_time) else { return Ok(()) };
        if last < 0 {
            return Ok(());
        }

        let ready = store.fetch_all(context, closed.map_or(0, first)..=last)?;
        for (key, (start, value, timestamp)) in ready {
            let windowed = Windowed { key, window: Window { start, end: start.saturating_add(size) } };
            let change = flow.with_key(Some(&windowed)).with_change(Some(&value), None);
            context.forward(&change.at(timestamp))?;
        }

        self.done(context, close_time);
        Ok(())
    }
}
