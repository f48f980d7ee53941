//! Aggregations in session windows.
//!
//! Invariant: a key's sessions are more than the inactivity gap apart. A record that bridges sessions merges
//! them: tombstones are emitted for the old sessions, and then the merged session.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;

use super::aggregate::{Fold, KGroupedStream};
use super::graph::{GraphNode, stores};
use super::processor_api::KeyValueStore;
use super::store_request::StoreUse;
use super::table::{Getter, KTable, TableNode, View};
use super::time_windows::{FinalResults, IntoWindowed, WindowSpec};
use crate::error::{BoxError, Error, Result};
use crate::processor_node::{Context, Flow, step};
use crate::serdes::{DefaultSerde, SerdeRef, SessionWindowed};
use crate::store::{Layout, Materialized, StoreSpec};
use crate::topology::{NodeFactory, Setup};
use crate::window_definitions::{EmitStrategy, SessionWindows, Window, Windowed};

impl<K, V> IntoWindowed<K, V> for SessionWindows {
    type Stream = SessionWindowedKStream<K, V>;

    fn window(self, stream: KGroupedStream<K, V>) -> Self::Stream {
        SessionWindowedKStream { stream, windows: self, emit: EmitStrategy::OnWindowUpdate }
    }
}

/// A grouped stream in session windows.
pub struct SessionWindowedKStream<K, V> {
    stream: KGroupedStream<K, V>,
    windows: SessionWindows,
    emit: EmitStrategy,
}

impl<K, V> fmt::Debug for SessionWindowedKStream<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SessionWindowedKStream").field(&self.stream).field(&self.windows).finish()
    }
}

/// Merges the aggregates of two sessions.
pub(crate) type Merge<K, A> = Arc<dyn Fn(&K, Option<A>, A) -> A + Send + Sync>;

/// Keeps the large parts of session aggregates in a key-value store, so that they are not logged with each record.
#[doc(hidden)]
pub trait SessionSideStore<A>: Send + Sync {
    /// The name of a store that was added to the builder.
    fn name(&self) -> &str;

    /// Changes the aggregate of a session before it is stored. No session that ends before `expired_before` is merged again.
    fn settle(
        &self,
        aggregate: &mut A,
        session_end: i64,
        expired_before: i64,
        store: &mut KeyValueStore<'_, Bytes, A>,
    ) -> Result<(), BoxError>;
}

impl<K: DefaultSerde + Clone, V: DefaultSerde> SessionWindowedKStream<K, V> {
    /// Sets when results are emitted: on each update, or once when the session closes.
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

    /// Counts the records per key and session.
    pub fn count(&self) -> KTable<Windowed<K>, i64> {
        self.stream.skip_name_index_of_count();
        let merge = |_: &K, first: Option<i64>, second| first.unwrap_or_default() + second;
        self.fold("KSTREAM-AGGREGATE-", Fold::count(), Arc::new(merge), None)
    }

    /// Combines the values per key and session.
    pub fn reduce(&self, reduce: impl Fn(V, &V) -> V + Send + Sync + 'static) -> KTable<Windowed<K>, V>
    where
        V: Clone,
    {
        let reduce = Arc::new(reduce);
        let merge = {
            let reduce = reduce.clone();
            move |_: &K, first: Option<V>, second: V| match first {
                None => second,
                Some(first) => reduce(first, &second),
            }
        };
        self.fold(
            "KSTREAM-REDUCE-",
            Fold::reduce(move |first, second| reduce(first, second)),
            Arc::new(merge),
            None,
        )
    }

    /// Aggregates the values per key and session, starting from `initial`. `merge` combines the aggregates of
    /// two sessions.
    pub fn aggregate<A: DefaultSerde>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
        merge: impl Fn(&K, A, A) -> A + Send + Sync + 'static,
    ) -> KTable<Windowed<K>, A> {
        self.aggregate_with_side_store(initial, add, merge, None)
    }

    /// Like [`Self::aggregate`], with an optional side store for the large parts of the aggregates.
    #[doc(hidden)]
    pub fn aggregate_with_side_store<A: DefaultSerde>(
        &self,
        initial: impl Fn() -> A + Send + Sync + 'static,
        add: impl Fn(&K, &V, A) -> A + Send + Sync + 'static,
        merge: impl Fn(&K, A, A) -> A + Send + Sync + 'static,
        side: Option<Arc<dyn SessionSideStore<A>>>,
    ) -> KTable<Windowed<K>, A> {
        let merge = move |key: &K, first: Option<A>, second| match first {
            Some(first) => merge(key, first, second),
            None => second,
        };
        self.fold("KSTREAM-AGGREGATE-", Fold::aggregate(initial, add), Arc::new(merge), side)
    }

    fn fold<A: DefaultSerde>(
        &self,
        prefix: &str,
        fold: Fold<K, V, A>,
        merge: Merge<K, A>,
        side: Option<Arc<dyn SessionSideStore<A>>>,
    ) -> KTable<Windowed<K>, A> {
        let place = &self.stream.place;
        let retention = self.windows.gap.saturating_add(self.windows.grace);
        let materialized = place.next.store(StoreUse::Windows { retention }).unwrap_or_default();
        let mut graph = place.graph.lock();
        let store = graph.store_name(&materialized, prefix);
        let name = graph.name(place.next.name.as_deref(), prefix);

        let spec = session_spec(&materialized, store, self.windows, self.emit, self.stream.keys.clone());
        let connected = side.iter().map(|side| side.name().to_owned()).collect();
        let table = SessionTable { spec, side, sends_old_values: Arc::default() };
        let make = table.make(self.windows, self.emit, fold, merge);
        let mut node = GraphNode::processor(&name, make, stores(vec![table.spec.store.clone()]), connected);
        node.is_versioned = Some(false);
        // A session includes its end, so it closes a millisecond later than a time window.
        node.grace = Some(retention.saturating_add(1));
        let place = self.stream.add(&mut graph, &table.spec.store.name, node);
        drop(graph);

        let keys = Arc::new(SessionWindowed(self.stream.keys.clone()));
        KTable::new(place, Arc::new(table), keys, A::default_serde())
    }
}

pub(crate) fn session_spec<K, A: DefaultSerde>(
    materialized: &Materialized,
    name: String,
    windows: SessionWindows,
    emit: EmitStrategy,
    keys: SerdeRef<K>,
) -> WindowSpec<K, A> {
    let retention = materialized.retention.unwrap_or(windows.gap.saturating_add(windows.grace));
    let layout =
        Layout::Session { retention, by_time: emit == EmitStrategy::OnWindowClose, gap: windows.gap };
    let store = StoreSpec { name, layout, kind: materialized.kind, logged: materialized.logged };
    WindowSpec { store, keys, values: A::default_serde() }
}

pub(crate) struct SessionTable<K, A> {
    pub(crate) spec: WindowSpec<K, A>,
    pub(crate) side: Option<Arc<dyn SessionSideStore<A>>>,
    pub(crate) sends_old_values: Arc<AtomicBool>,
}

impl<K: 'static, A: 'static> TableNode<Windowed<K>, A> for SessionTable<K, A> {
    fn send_old_values(&self, _force: bool) -> bool {
        self.sends_old_values.store(true, Ordering::Relaxed);
        true
    }

    fn view(&self) -> View<Windowed<K>, A> {
        session_view(self.spec.clone())
    }
}

pub(crate) fn session_view<K: 'static, A: 'static>(spec: WindowSpec<K, A>) -> View<Windowed<K>, A> {
    View {
        stores: vec![spec.store.name.clone()],
        open: Arc::new(move |setup| {
            let store = TypedSessions::open(&spec, setup)?;
            let getter: Getter<Windowed<K>, A> = Box::new(move |context, windowed: &Windowed<K>, _| {
                let key = store.keys.serialize(&store.topic, &windowed.key)?;
                let found = context.state.stores[store.store].session().get(&key, windowed.window)?;
                found.map(|value| Ok((store.value(&value)?, windowed.window.end))).transpose()
            });
            Ok(getter)
        }),
    }
}

/// A typed view of a session store.
struct TypedSessions<K, A> {
    store: usize,
    topic: Arc<str>,
    keys: SerdeRef<K>,
    values: SerdeRef<A>,
}

impl<K, A> TypedSessions<K, A> {
    fn open(spec: &WindowSpec<K, A>, setup: &Setup<'_>) -> Result<Self> {
        Ok(Self {
            store: setup.store(&spec.store.name)?,
            topic: setup.changelog(&spec.store.name),
            keys: spec.keys.clone(),
            values: spec.values.clone(),
        })
    }

    fn value(&self, bytes: &Bytes) -> Result<A, BoxError> {
        self.values.deserialize(&self.topic, bytes)
    }

    fn put(
        &self,
        context: &mut Context<'_>,
        key: &[u8],
        session: Window,
        value: Option<&A>,
        timestamp: i64,
    ) -> Result<(), BoxError> {
        let value = value.map(|value| self.values.serialize(&self.topic, value)).transpose()?;
        let store = context.state.stores[self.store].session();
        let put = store.put(&mut context.state.outbox, key, session, value, timestamp);
        put.map_err(|source| Error::store(&self.topic, source).into())
    }
}

impl<K: Clone + 'static, A: 'static> SessionTable<K, A> {
    pub(crate) fn make<V: 'static>(
        &self,
        windows: SessionWindows,
        emit: EmitStrategy,
        fold: Fold<K, V, A>,
        merge: Merge<K, A>,
    ) -> NodeFactory {
        let (spec, old) = (self.spec.clone(), self.sends_old_values.clone());
        let side = self.side.clone();
        Arc::new(move |setup| {
            let mut aggregator = Aggregator {
                side: side.clone().map(|side| OpenSideStore::open(side, &spec.store, setup)).transpose()?,
                store: TypedSessions::open(&spec, setup)?,
                windows,
                fold: fold.clone(),
                merge: merge.clone(),
                sends_old_values: old.load(Ordering::Relaxed),
                final_results: (emit == EmitStrategy::OnWindowClose)
                    .then(|| FinalResults::new(&spec.store.name)),
            };
            Ok(step(move |context, flow| aggregator.process(context, flow)))
        })
    }
}

/// A side store, resolved for one task.
struct OpenSideStore<A> {
    owner: Arc<dyn SessionSideStore<A>>,
    store: usize,
    topic: Arc<str>,
    session_retention: i64,
}

impl<A> OpenSideStore<A> {
    fn open(owner: Arc<dyn SessionSideStore<A>>, sessions: &StoreSpec, setup: &Setup<'_>) -> Result<Self> {
        let Layout::Session { retention, .. } = sessions.layout else { unreachable!("it stores sessions") };
        Ok(Self {
            store: setup.store(owner.name())?,
            topic: setup.changelog(owner.name()),
            session_retention: retention,
            owner,
        })
    }
}

/// The node of a session aggregation in one task.
struct Aggregator<K, V, A> {
    side: Option<OpenSideStore<A>>,
    store: TypedSessions<K, A>,
    windows: SessionWindows,
    fold: Fold<K, V, A>,
    merge: Merge<K, A>,
    sends_old_values: bool,
    /// Present if only final results are emitted.
    final_results: Option<FinalResults>,
}

impl<K: Clone + 'static, V: 'static, A: 'static> Aggregator<K, V, A> {
    /// Adds a record to its session, and merges the sessions that the record connects. `final_results` is set if each
    /// session is emitted only once, when it closes.
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let Some(key) = flow.key::<K>() else {
            context.drop_record("it has no key");
            return Ok(());
        };

        // Only a count takes a record without a value.
        if !self.fold.takes(flow.value::<V>()) {
            context.drop_record("it has no value");
            return Ok(());
        }

        let (time, gap) = (flow.timestamp, self.windows.gap);

        // A session that ends before `close_time` is closed. That time is the grace period and the gap behind the
        // stream time.
        let close_time = context.close_time(
            self.store.store,
            time,
            self.windows.grace.saturating_add(gap),
            self.final_results.is_some(),
        );

        // The stream time advances, and the sessions that are closed as of `close_time` are emitted.
        context.advance_time(self.store.store, time);
        self.emit_closed_sessions(context, flow, close_time)?;

        // Merge the sessions within the gap of the record into one session, which also covers the record.
        let bytes = self.store.keys.serialize(&self.store.topic, key)?;
        let nearby_sessions =
            context.state.stores[self.store.store].session().find(&bytes, time - gap, time + gap)?;
        let record_session = Window { start: time, end: time };
        let mut session = record_session;
        let mut aggregate = (self.fold.initial)();
        for (other, value) in &nearby_sessions {
            aggregate = Some((self.merge)(key, aggregate, self.store.value(value)?));
            session = Window { start: session.start.min(other.start), end: session.end.max(other.end) };
        }

        if session.end < close_time {
            context.drop_late_record("its session is closed");
            return Ok(());
        }

        // The record is aggregated, but counts as late if it may belong to a session that has expired or was emitted
        // as final.
        let reopens =
            self.final_results.is_some() && nearby_sessions.iter().any(|(other, _)| other.end < close_time);
        let may_miss_earlier_session = session.start == time && (time - gap).max(0) < close_time;
        context.state.late += u64::from(reopens || may_miss_earlier_session);

        // The merged sessions are deleted before the session that replaces them is stored and forwarded. If the
        // session is just the record's own instant, there is at most one old session, with the same window, which is
        // overwritten below.
        if session != record_session {
            for (other, value) in nearby_sessions {
                self.store.put(context, &bytes, other, None, time)?;
                let old = self.sends_old_values.then(|| self.store.value(&value)).transpose()?;
                self.forward(context, flow, key, other, None, old.as_ref())?;
            }
        }

        let mut aggregate = self.fold.add(key, flow.value::<V>(), aggregate);

        // A side store keeps the large parts of the aggregates apart, so that they are not logged with each record.
        // Its owner may change the aggregate before that is stored.
        if let Some(side) = &self.side {
            let mut store = KeyValueStore::new(context.reborrow(), side.store, side.topic.clone());
            let expired_before = time.saturating_sub(side.session_retention);
            side.owner.settle(&mut aggregate, session.end, expired_before, &mut store)?;
        }
        self.store.put(context, &bytes, session, Some(&aggregate), time)?;
        self.forward(context, flow, key, session, Some(&aggregate), None)
    }

    /// Forwards a session's change, unless only final results are emitted. The change has no headers, as in Kafka
    /// Streams.
    fn forward(
        &self,
        context: &mut Context<'_>,
        flow: &Flow<'_>,
        key: &K,
        window: Window,
        new: Option<&A>,
        old: Option<&A>,
    ) -> Result<(), BoxError> {
        if self.final_results.is_some() {
            return Ok(());
        }
        let windowed = Windowed { key: key.clone(), window };
        let change = flow.with_key(Some(&windowed)).with_change(new, old).at(window.end);
        context.forward(&Flow { headers: &[], ..change })
    }

    /// If only final results are emitted, forwards the sessions that have closed since the last call.
    fn emit_closed_sessions(
        &self,
        context: &mut Context<'_>,
        flow: &Flow<'_>,
        close_time: i64,
    ) -> Result<(), BoxError> {
        let Some(final_results) = &self.final_results else { return Ok(()) };
        let Some(closed) = final_results.is_due(context, close_time) else { return Ok(()) };
        let (first, last) = (closed.unwrap_or_default().max(0), close_time - 1);
        if last < 0 || last < first {
            return Ok(());
        }

        let ended = context.state.stores[self.store.store].session().ended(first, last)?;
        for (key, window, value) in ended {
            let key = self.store.keys.deserialize(&self.store.topic, &key)?;
            let value = self.store.value(&value)?;
            let windowed = Windowed { key, window };
            let change = flow.with_key(Some(&windowed)).with_change(Some(&value), None);
            context.forward(&change.at(window.end))?;
        }

        final_results.done(context, close_time);
        Ok(())
    }
}
