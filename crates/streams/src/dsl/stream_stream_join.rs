//! Windowed stream-stream joins.
//!
//! Each side stores its records in a window store and probes the other side's. In left and outer joins,
//! unmatched records wait in a third store until their join window closes.
//!
//! ```text
//! left ──► window ──► this ──┐          `this` probes the right store, `other` the left
//! right ─► window ──► other ─┴► merge
//! ```

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use client::Record;

use super::graph::{Graph, GraphNode, Placement, Role, stores};
use super::store_request::StoreUse;
use super::stream::{KStream, pass_through};
use super::time_windows::{TypedWindows, WindowSpec};
use crate::error::BoxError;
use crate::processor_node::{Context, Flow, step};
use crate::serdes::{DefaultSerde, SerdeRef};
use crate::store::engine::Order;
use crate::store::key_value::KeyValueStore;
use crate::store::{Layout, Materialized, StoreSpec, WindowShape};
use crate::topology::{NodeFactory, Setup, Topology};
use crate::window_definitions::JoinWindows;

type Join<L, R, J> = Arc<dyn Fn(Option<&L>, Option<&R>) -> J + Send + Sync>;

/// A further condition for a pair with equal keys.
type Matches<L, R> = Option<Arc<dyn Fn(&L, &R) -> bool + Send + Sync>>;

impl<K: DefaultSerde, V: DefaultSerde> KStream<K, V> {
    /// Windowed inner join: emits a result for each pair of records with equal keys within the join window.
    pub fn join<R: DefaultSerde, J: 'static>(
        &self,
        other: &KStream<K, R>,
        windows: JoinWindows,
        join: impl Fn(&V, &R) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        let join = move |left: Option<&V>, right: Option<&R>| match (left, right) {
            (Some(left), Some(right)) => join(left, right),
            _ => unreachable!("an inner join has both sides"),
        };
        self.join_as((false, false), other, windows, None, Arc::new(join))
    }

    /// Windowed left join: also emits each unmatched record of this stream when its window closes.
    pub fn left_join<R: DefaultSerde, J: 'static>(
        &self,
        other: &KStream<K, R>,
        windows: JoinWindows,
        join: impl Fn(&V, Option<&R>) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        let join = move |left: Option<&V>, right: Option<&R>| {
            join(left.expect("a left join has its left side"), right)
        };
        self.join_as((true, false), other, windows, None, Arc::new(join))
    }

    /// Windowed outer join: also emits each unmatched record of either stream when its window closes.
    pub fn outer_join<R: DefaultSerde, J: 'static>(
        &self,
        other: &KStream<K, R>,
        windows: JoinWindows,
        join: impl Fn(Option<&V>, Option<&R>) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        self.join_as((true, true), other, windows, None, Arc::new(join))
    }

    /// A left join, or with `is_outer` an outer join, in which a pair must also satisfy `matches`. The streams must differ.
    #[doc(hidden)]
    pub fn outer_join_where<R: DefaultSerde, J: 'static>(
        &self,
        other: &KStream<K, R>,
        windows: JoinWindows,
        is_outer: bool,
        matches: impl Fn(&V, &R) -> bool + Send + Sync + 'static,
        join: impl Fn(Option<&V>, Option<&R>) -> J + Send + Sync + 'static,
    ) -> KStream<K, J> {
        self.join_as((true, is_outer), other, windows, Some(Arc::new(matches)), Arc::new(join))
    }

    /// Adds the nodes and stores of a join. `emits_unmatched` selects the sides (left, right) whose unmatched records
    /// are emitted. `matches`, if set, is a further condition on the two values.
    fn join_as<R: DefaultSerde, J: 'static>(
        &self,
        emits_unmatched: (bool, bool),
        other: &KStream<K, R>,
        windows: JoinWindows,
        matches: Matches<V, R>,
        join: Join<V, R, J>,
    ) -> KStream<K, J> {
        let next = &self.place.next;
        let given = next.name.as_deref();
        let part = |suffix: &str| given.map(|name| format!("{name}{suffix}"));

        // A stream is repartitioned only if its key was changed. `copartition` demands equal partition counts of both
        // sides' source topics, and returns those sources.
        let left = self.repartitioned_for_join(part("-left"));
        let right = other.repartitioned_for_join(part("-right"));
        let sources = left.place.copartition(&right.place);

        let mut graph = self.place.graph.lock();
        let names = JoinNames::generate(&mut graph, given, emits_unmatched);

        // Define a window store per side (0 is the left), and for left and outer joins the store of unmatched records.
        // Both kinds emit the left side's, so that flag suffices. An eager join needs no such store, because it emits
        // an unmatched record at once.
        let materialized = next.store(StoreUse::Join).unwrap_or_default();
        let base = materialized.name.as_deref();
        let store = |side| window_store(&names.window_store(side, base), &materialized, windows);
        let (keys, left_values, right_values) = (left.key_serde(), left.value_serde(), right.value_serde());
        let left_spec = WindowSpec { store: store(0), keys: keys.clone(), values: left_values.clone() };
        let right_spec = WindowSpec { store: store(1), keys: keys.clone(), values: right_values.clone() };
        let outer_store = (emits_unmatched.0 && !windows.eager).then(|| {
            let name = names.outer_store(base, emits_unmatched.1);
            let Materialized { kind, logged, .. } = materialized;
            let store = StoreSpec { name, layout: Layout::KeyValue, kind, logged };
            OuterJoinStore { store, keys: keys.clone(), left_values, right_values }
        });

        add_window_node(&mut graph, left.place.node, &names.windows[0], &left_spec);
        add_window_node(&mut graph, right.place.node, &names.windows[1], &right_spec);

        let left_side = Side {
            windows,
            is_left: true,
            emits_unmatched: emits_unmatched.0,
            matches,
            join: join.clone(),
            own: left_spec.store.name.clone(),
            other: right_spec.clone(),
            outer_store: outer_store.clone(),
            id: names.merge.as_str().into(),
        };
        let right_side = left_side.opposite(left_spec.clone(), emits_unmatched.1);

        // Whether this is a self-join is known only at build time, so both forms are prepared.
        let make = [left_side.make(), right_side.make(), self_join(&left_spec, windows, join)];
        let nodes = JoinNodes {
            name: names.merge.clone(),
            windows: names.windows,
            sides: names.sides,
            stores: [right_spec.store, left_spec.store],
            outer_store: outer_store.map(|outer_store| outer_store.store),
            make,
        };

        // A join that emits unmatched records accepts null keys.
        let node = nodes.into_graph_node(emits_unmatched.0 || emits_unmatched.1);
        let node = graph.add_below(&[left.place.node, right.place.node], node);
        drop(graph);

        let mut place = left.place.at(node, names.merge);
        place.sources = sources;

        // The result needs no repartitioning, keeps the key serde, and has no value serde yet.
        KStream::new(place, false, Some(keys), None)
    }
}

/// The names that Kafka Streams gives to the nodes and stores of a join. Each array has the left side, then the right.
struct JoinNames {
    /// The nodes that store the records of each side.
    windows: [String; 2],
    /// The nodes that probe the other side's store.
    sides: [String; 2],
    /// The node that merges the results of both sides.
    merge: String,
    /// The generated names of `sides`. Unnamed stores are named after these, even if the join has a name.
    generated: [String; 2],
    /// The beginnings of the generated names.
    prefixes: [&'static str; 2],
    /// The endings that follow an explicit name.
    suffixes: [&'static str; 2],
}

impl JoinNames {
    /// Names the nodes of a join. `given` is the join's explicit name.
    fn generate(
        graph: &mut Graph,
        given: Option<&str>,
        (emits_unmatched_left, emits_unmatched_right): (bool, bool),
    ) -> Self {
        let prefixes = [
            if emits_unmatched_right { "KSTREAM-OUTERTHIS-" } else { "KSTREAM-JOINTHIS-" },
            if emits_unmatched_left { "KSTREAM-OUTEROTHER-" } else { "KSTREAM-JOINOTHER-" },
        ];
        let suffixes = [
            if emits_unmatched_right { "-outer-this-join" } else { "-this-join" },
            if emits_unmatched_left { "-outer-other-join" } else { "-other-join" },
        ];

        // Each name consumes an index, so the names are generated in the order of Kafka Streams.
        let left_window = graph.name_part(given, "-this-windowed", "KSTREAM-WINDOWED-");
        let right_window = graph.name_part(given, "-other-windowed", "KSTREAM-WINDOWED-");
        let generated = prefixes.map(|prefix| graph.generate(prefix));
        let merge = graph.name_part(given, "-merge", "KSTREAM-MERGE-");

        let sides = [0, 1].map(|side| match given {
            Some(name) => format!("{name}{}", suffixes[side]),
            None => generated[side].clone(),
        });
        Self { windows: [left_window, right_window], sides, merge, generated, prefixes, suffixes }
    }

    /// Returns the name of one side's window store. `base` is the explicit name of the join's stores.
    fn window_store(&self, side: usize, base: Option<&str>) -> String {
        match base {
            Some(base) => format!("{base}{}-store", self.suffixes[side]),
            None => format!("{}-store", self.generated[side]),
        }
    }

    /// Returns the name of the store of unmatched records. `base` is the explicit name of the join's stores.
    fn outer_store(&self, base: Option<&str>, is_outer: bool) -> String {
        let suffix = if is_outer { "-outer-shared-join" } else { "-left-shared-join" };
        let left_index = &self.generated[0][self.prefixes[0].len()..];
        match base {
            Some(base) => format!("{base}{suffix}-store"),
            None => format!("KSTREAM-OUTERSHARED-{left_index}-store"),
        }
    }
}

/// Adds the node that stores one side's records below `parent`.
fn add_window_node<K: 'static, V: 'static>(
    graph: &mut Graph,
    parent: usize,
    name: &str,
    spec: &WindowSpec<K, V>,
) {
    let node = GraphNode::processor(name, store_records(spec), stores(vec![spec.store.clone()]), Vec::new());
    graph.add_below(&[parent], node.with_role(Role::Window));
}

/// Defines the window store of one side. The store keeps duplicates, because records may share a key and a timestamp.
fn window_store(name: &str, materialized: &Materialized, windows: JoinWindows) -> StoreSpec {
    let retention = windows.size().saturating_add(windows.grace);
    StoreSpec {
        name: name.to_owned(),
        layout: Layout::Window { retention, duplicates: true, by_time: false, windows: WindowShape::Points },
        kind: materialized.kind,
        logged: materialized.logged,
    }
}

/// The nodes of a join downstream of its two window nodes.
struct JoinNodes {
    name: String,
    windows: [String; 2],
    sides: [String; 2],
    /// The window stores that the two sides probe.
    stores: [StoreSpec; 2],
    outer_store: Option<StoreSpec>,
    /// The factories of the left side's node, of the right side's node, and of the single node of a self-join.
    make: [NodeFactory; 3],
}

impl JoinNodes {
    /// Returns the single node of the DSL's graph that stands for these nodes.
    fn into_graph_node(self, takes_null_keys: bool) -> GraphNode {
        let name = self.name.clone();
        let right_window = self.windows[1].clone();
        let write = Arc::new(move |topology: &mut Topology, placement: &Placement| {
            self.write(topology, placement.is_self_join)
        });

        let mut node = GraphNode::new(&name, write);
        node.role = Role::StreamJoin { other: right_window };
        node.takes_null_keys = takes_null_keys;
        node
    }

    fn write(&self, topology: &mut Topology, is_self_join: bool) -> crate::Result<()> {
        let [this, other_side, self_join_node] = &self.make;
        if is_self_join {
            topology.add_processor(&self.name, &self.windows[..1], self_join_node.clone())?;
            return topology.add_store(&self.stores[1], &[&self.name]);
        }

        for (side, make) in [this, other_side].into_iter().enumerate() {
            let name = &self.sides[side];
            topology.add_processor(name, &self.windows[side..=side], make.clone())?;
            topology.add_store(&self.stores[side], &[name])?;
            self.outer_store.as_ref().map_or(Ok(()), |store| topology.add_store(store, &[name]))?;
        }

        topology.add_processor(&self.name, &self.sides, pass_through())
    }
}

/// Builds the node that stores one side's records. A record is joined before it is stored.
fn store_records<K: 'static, V: 'static>(spec: &WindowSpec<K, V>) -> NodeFactory {
    let spec = spec.clone();
    Arc::new(move |setup| {
        let store = spec.open(setup)?;
        Ok(step(move |context, flow| {
            context.forward(flow)?;
            let Some(key) = flow.key::<K>() else { return Ok(()) };
            let key = store.key(key)?;
            store.put(context, &key, flow.value::<V>(), flow.timestamp, flow.timestamp).map(drop)
        }))
    })
}

/// A lower bound on the timestamps of a join's unmatched records, for the right and the left side. Each bound starts
/// at 0, so that the first scan finds the restored records.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OldestUnmatched([i64; 2]);

/// The outer-join store, which holds records that are still unmatched.
struct OuterJoinStore<K, L, R> {
    store: StoreSpec,
    keys: SerdeRef<K>,
    left_values: SerdeRef<L>,
    right_values: SerdeRef<R>,
}

impl<K, L, R> Clone for OuterJoinStore<K, L, R> {
    fn clone(&self) -> Self {
        Self {
            store: self.store.clone(),
            keys: self.keys.clone(),
            left_values: self.left_values.clone(),
            right_values: self.right_values.clone(),
        }
    }
}

/// One side of a join: `T` is its own value, `O` that of the other side.
struct Side<K, T, O, J, L, R> {
    windows: JoinWindows,
    is_left: bool,
    /// Whether this side's unmatched records are emitted.
    emits_unmatched: bool,
    matches: Matches<T, O>,
    join: Join<T, O, J>,
    /// The name of the store with this side's records.
    own: String,
    other: WindowSpec<K, O>,
    outer_store: Option<OuterJoinStore<K, L, R>>,
    /// The name of the join, under which the task keeps the join's [`OldestUnmatched`].
    id: Arc<str>,
}

impl<K: 'static, T: 'static, O: 'static, J: 'static, L: 'static, R: 'static> Side<K, T, O, J, L, R> {
    /// Returns the other side of the same join. `own_store` is the store with this side's records.
    ///
    /// Both sides run the same code, so the other side gets the user's functions with their arguments swapped.
    fn opposite(&self, own_store: WindowSpec<K, T>, emits_unmatched: bool) -> Side<K, O, T, J, L, R> {
        let join = self.join.clone();
        let join: Join<O, T, J> = Arc::new(move |other, own| join(own, other));
        let matches: Matches<O, T> =
            self.matches.clone().map(|matches| Arc::new(move |other: &O, own: &T| matches(own, other)) as _);

        Side {
            windows: self.windows,
            is_left: !self.is_left,
            emits_unmatched,
            matches,
            join,
            own: self.other.store.name.clone(),
            other: own_store,
            outer_store: self.outer_store.clone(),
            id: self.id.clone(),
        }
    }

    fn make(self) -> NodeFactory {
        let side = Arc::new(self);
        Arc::new(move |setup| {
            let mut joiner = Joiner::new(side.clone(), setup)?;
            Ok(step(move |context, flow| joiner.process(context, flow)))
        })
    }
}

/// The node of one side of a join, in one task.
struct Joiner<K, T, O, J, L, R> {
    side: Arc<Side<K, T, O, J, L, R>>,
    /// The index of the store with this side's records.
    own: usize,
    other: TypedWindows<K, O>,
    /// The index of the outer-join store, and the topic name passed to serdes.
    outer_store: Option<(usize, Arc<str>)>,
    /// How much older (`before`) and newer (`after`) a matching record may be.
    before: i64,
    after: i64,
}

impl<K: 'static, T: 'static, O: 'static, J: 'static, L: 'static, R: 'static> Joiner<K, T, O, J, L, R> {
    fn new(side: Arc<Side<K, T, O, J, L, R>>, setup: &Setup<'_>) -> crate::Result<Self> {
        let other = side.other.open(setup)?;
        let outer_store = side.outer_store.as_ref().map(|outer_store| {
            let name = &outer_store.store.name;
            setup.store(name).map(|store| (store, setup.changelog(name)))
        });
        let JoinWindows { before, after, .. } = side.windows;
        let (before, after) = if side.is_left { (before, after) } else { (after, before) };
        Ok(Self {
            own: setup.store(&side.own)?,
            other,
            outer_store: outer_store.transpose()?,
            before,
            after,
            side,
        })
    }

    /// Joins a record of this side with the other side's stored records.
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let time = flow.timestamp;
        // Both sides advance both stores, so the join has one stream time.
        let stream_time = context.advance_time(self.own, time);
        let stream_time = self.other.advance_time(context, stream_time);

        let (key, value) = match (flow.key::<K>(), flow.value::<T>()) {
            (Some(key), Some(value)) => (key, value),

            // A record without a key can never match, so its result need not wait for the window to close.
            (None, Some(value)) if self.side.emits_unmatched => {
                let unmatched_result = (self.side.join)(Some(value), None);
                return context.forward(&flow.with_value(Some(&unmatched_result)));
            }
            _ => {
                context.drop_record("it has no key or no value");
                return Ok(());
            }
        };

        // Only a record that is not behind the stream time can have closed windows.
        if time == stream_time {
            self.emit_unmatched(context, flow, stream_time)?;
        }

        // Find the other side's records within the join window, and emit a result for each.
        let bytes = self.other.key(key)?;
        let (from, to) = (time.saturating_sub(self.before).max(0), time.saturating_add(self.after).max(0));
        let mut partners = self.other.fetch(context, &bytes, from..=to, Order::Ascending)?;
        if let Some(matches) = &self.side.matches {
            partners.retain(|(_, other, _)| matches(value, other));
        }
        let found = !partners.is_empty();
        let is_closed = to.saturating_add(self.side.windows.grace) < stream_time;
        // The record counts as late if some or all of its matches may have expired.
        let is_late = is_closed && (!found || from < self.other.oldest(context));
        context.state.late += u64::from(is_late);
        for (start, other, _) in partners {
            // The partner has a match now, so it no longer waits in the store of unmatched records.
            self.remove_unmatched(context, &bytes, (&other, start), time)?;
            let joined = (self.side.join)(Some(value), Some(&other));
            context.forward(&flow.with_value(Some(&joined)).at(time.max(start)))?;
        }

        if found || !self.side.emits_unmatched {
            return Ok(());
        }

        // The record has no match. Emit that result now, unless a match can still arrive and there is a store to wait
        // in.
        if is_closed || self.outer_store.is_none() {
            let unmatched_result = (self.side.join)(Some(value), None);
            return context.forward(&flow.with_value(Some(&unmatched_result)));
        }

        // Lower this side's bound on the timestamps of the unmatched records, and store the record until its window
        // closes.
        let oldest = &mut context.state.joins.entry(self.side.id.clone()).or_default().0;
        let oldest = &mut oldest[usize::from(self.side.is_left)];
        *oldest = time.min(*oldest);
        self.wait(context, &bytes, value, time)
    }

    /// Removes a record of the other side from the outer-join store, because the record now has a match.
    fn remove_unmatched(
        &self,
        context: &mut Context<'_>,
        key: &[u8],
        (other, start): (&O, i64),
        now: i64,
    ) -> Result<(), BoxError> {
        let Some((store, topic)) = &self.outer_store else { return Ok(()) };
        let store_key = outer_store_key(start, !self.side.is_left, key);
        let store = context.state.stores[*store].key_value();
        let Some((values, _)) = store.get(&store_key)? else { return Ok(()) };
        store.put(&mut context.state.outbox, &store_key, None, now)?;

        if self.side.matches.is_none() {
            return Ok(());
        }
        // Other records with this key and timestamp may not have matched.
        let matched = self.serialize(topic, !self.side.is_left, other)?;
        let mut unmatched = list(&values)?.into_iter().filter(|value| *value != matched);
        unmatched.try_for_each(|value| push(store, &mut context.state.outbox, &store_key, &value, start))
    }

    /// Serializes a value of the left or the right side for the outer-join store.
    fn serialize(&self, topic: &str, is_left: bool, value: &dyn std::any::Any) -> Result<Bytes, BoxError> {
        let outer_store =
            self.side.outer_store.as_ref().expect("a left or outer join has an outer-join store");
        if is_left {
            outer_store.left_values.serialize(topic, value.downcast_ref().expect("it is the left value"))
        } else {
            outer_store.right_values.serialize(topic, value.downcast_ref().expect("it is the right value"))
        }
    }

    /// Puts a record without a match into the outer-join store, where it waits for its window to close.
    fn wait(&self, context: &mut Context<'_>, key: &[u8], value: &T, time: i64) -> Result<(), BoxError> {
        let Some((store, topic)) = &self.outer_store else { return Ok(()) };
        let bytes = self.serialize(topic, self.side.is_left, value)?;
        let store = context.state.stores[*store].key_value();
        push(store, &mut context.state.outbox, &outer_store_key(time, self.side.is_left, key), &bytes, time)
    }

    /// Emits the unmatched records whose join window has closed.
    fn emit_unmatched(
        &self,
        context: &mut Context<'_>,
        flow: &Flow<'_>,
        stream_time: i64,
    ) -> Result<(), BoxError> {
        let Some((index, topic)) = &self.outer_store else { return Ok(()) };

        // `oldest` holds a lower bound on the timestamps of the unmatched records, for the right and the left side.
        // `open_from` gives the lowest timestamp whose window of the given length is still open. A scan stops when its
        // callback returns false.
        let JoinWindows { before, after, grace, .. } = self.side.windows;
        let oldest = &mut context.state.joins.entry(self.side.id.clone()).or_default().0;
        let store = context.state.stores[*index].key_value();
        let open_from = |wait: i64| stream_time.saturating_sub(wait).saturating_sub(grace);

        // As in Kafka Streams, a side looks for closed windows only once a window of its own length can have closed.
        let (from, to) = (oldest[0].min(oldest[1]), open_from(self.after));
        if from >= to {
            return Ok(());
        }

        // Raise the bounds to the timestamp of the oldest stored record, whose window may still be open.
        let mut first = i64::MAX;
        store.scan(&from.to_be_bytes(), None, Order::Ascending, &mut |store_key, _| {
            first = split_store_key(store_key).0;
            false
        })?;
        *oldest = oldest.map(|bound| bound.max(first));
        if first >= to {
            return Ok(());
        }

        // Collect the records of closed windows for each side, and note where the side's next scan begins.
        let mut unmatched = Vec::new();
        for ((is_left, wait), oldest) in [(false, before), (true, after)].into_iter().zip(oldest) {
            let open_from = open_from(wait);
            if *oldest >= open_from {
                continue;
            }
            let from = std::mem::replace(oldest, i64::MAX).to_be_bytes();
            store.scan(&from, None, Order::Ascending, &mut |store_key, values| {
                let (time, side, _) = split_store_key(store_key);
                if time >= open_from {
                    *oldest = time;
                } else if side == is_left {
                    unmatched.push((store_key.clone(), values.clone()));
                }
                time < open_from
            })?;
        }

        // Store keys begin with the timestamp, so sorting them emits the records of both sides in time order.
        unmatched.sort_unstable();

        for (store_key, values) in unmatched {
            let (time, is_left, key) = split_store_key(&store_key);
            let outer_store =
                self.side.outer_store.as_ref().expect("a left or outer join has an outer-join store");
            let key = outer_store.keys.deserialize(topic, &key)?;
            for value in list(&values)? {
                let joined = self.join_unmatched(outer_store, topic, is_left, &value)?;
                context.forward(&flow.with_key(Some(&key)).with_value(Some(&joined)).at(time))?;
            }
            let store = context.state.stores[*index].key_value();
            store.put(&mut context.state.outbox, &store_key, None, flow.timestamp)?;
        }
        Ok(())
    }

    /// Returns the join result of an unmatched record from the outer-join store.
    fn join_unmatched(
        &self,
        outer_store: &OuterJoinStore<K, L, R>,
        topic: &str,
        is_left: bool,
        value: &Bytes,
    ) -> Result<J, BoxError> {
        let value: Box<dyn std::any::Any> = if is_left {
            Box::new(outer_store.left_values.deserialize(topic, value)?)
        } else {
            Box::new(outer_store.right_values.deserialize(topic, value)?)
        };
        Ok(if is_left == self.side.is_left {
            (self.side.join)(Some(value.downcast_ref().expect("it is this side's value")), None)
        } else {
            (self.side.join)(None, Some(value.downcast_ref().expect("it is the other side's value")))
        })
    }
}

/// Returns the key of a record in the outer-join store: `time i64 | 1 left, 0 right | key`.
fn outer_store_key(time: i64, is_left: bool, key: &[u8]) -> Bytes {
    [&time.to_be_bytes()[..], &[u8::from(is_left)], key].concat().into()
}

/// Splits a key of the outer-join store into the timestamp, whether the record is a left one, and the record key.
fn split_store_key(store_key: &Bytes) -> (i64, bool, Bytes) {
    let time = store_key.first_chunk().map_or(0, |bytes| i64::from_be_bytes(*bytes));
    (time, store_key.get(8) == Some(&1), store_key.slice(9.min(store_key.len())..))
}

/// Appends to the list of records with the same key and timestamp, in the format of Kafka's `ListSerde`.
///
/// ```text
/// 1 | count i32 | length i32, 1 left or 0 right, value | …
/// ```
fn push(
    store: &mut KeyValueStore,
    outbox: &mut Vec<Record>,
    store_key: &Bytes,
    value: &[u8],
    time: i64,
) -> Result<(), BoxError> {
    let (count, before) = match store.get(store_key)? {
        Some((mut list, _)) => {
            list.try_get_u8()?;
            (list.try_get_i32()?, list)
        }
        None => (0, Bytes::new()),
    };

    let mut list = Vec::with_capacity(before.len() + value.len() + 13);
    list.put_u8(1);
    list.put_i32(count + 1);
    list.put_slice(&before);
    list.put_i32(value.len() as i32 + 1);
    list.put_u8(store_key[8]);
    list.put_slice(value);
    store.put(outbox, store_key, Some(list.into()), time)
}

/// Decodes the values of a list that [`push`] wrote.
fn list(bytes: &Bytes) -> Result<Vec<Bytes>, BoxError> {
    let mut rest = bytes.clone();
    rest.try_get_u8()?;
    let mut values = Vec::new();
    for _ in 0..rest.try_get_i32()? {
        let length = usize::try_from(rest.try_get_i32()?)?;
        if length == 0 || length > rest.len() {
            return Err("truncated list".into());
        }
        values.push(rest.split_to(length).slice(1..));
    }
    Ok(values)
}

/// Builds a self-join, in which each record also matches itself.
fn self_join<K: 'static, V: 'static, R: 'static, J: 'static>(
    spec: &WindowSpec<K, V>,
    windows: JoinWindows,
    join: Join<V, R, J>,
) -> NodeFactory {
    let spec = spec.clone();
    Arc::new(move |setup| {
        let (store, join) = (spec.open(setup)?, join.clone());
        let retention = windows.size().saturating_add(windows.grace);
        Ok(step(move |context, flow| {
            let (Some(key), Some(value)) = (flow.key::<K>(), flow.value::<V>()) else {
                context.drop_record("it has no key or no value");
                return Ok(());
            };

            let time = flow.timestamp;
            let stream_time = store.advance_time(context, time);
            // Both sides are one stream, so their types are the same.
            fn as_right<V: 'static, R: 'static>(value: &V) -> Option<&R> {
                (value as &dyn std::any::Any).downcast_ref()
            }
            let self_match = join(Some(value), as_right(value));

            // A record at or beyond the edge of the retention gets no match with itself, so that match counts as
            // emitted.
            let mut emitted_self_match = time <= stream_time - retention + 1;
            let key = store.key(key)?;
            let near = |before: i64, after: i64| (time - before).max(0)..=(time + after).max(0);

            // Join the record as the left side.
            let older = store.fetch(context, &key, near(windows.before, windows.after), Order::Ascending)?;
            for (start, other, _) in older {
                let joined = join(Some(value), as_right(&other));
                context.forward(&flow.with_value(Some(&joined)).at(time.max(start)))?;
            }

            // Join the record as the right side. The record's match with itself goes before those with later records.
            let newer = store.fetch(context, &key, near(windows.after, windows.before), Order::Ascending)?;
            for (start, other, _) in newer {
                if start > time && !emitted_self_match {
                    emitted_self_match = true;
                    context.forward(&flow.with_value(Some(&self_match)))?;
                }
                let joined = join(Some(&other), as_right(value));
                context.forward(&flow.with_value(Some(&joined)).at(time.max(start)))?;
            }
            if emitted_self_match { Ok(()) } else { context.forward(&flow.with_value(Some(&self_match))) }
        }))
    })
}
