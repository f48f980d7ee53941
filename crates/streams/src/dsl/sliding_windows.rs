//! Aggregations in sliding windows: one window per distinct set of records within the time difference.
//!
//! ```text
//! records of a key      a        b   c
//! windows of 10 ms      └ ends with a ┘      each record ends its left window,
//!                        └ starts after a ┘   and its right window starts 1 ms later, if not empty
//! ```
//! Invariant: a window is stored by its start. It exists only if it ends at a record or starts just after
//! one.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::aggregate::{Fold, KGroupedStream};
use super::table::KTable;
use super::time_windows::{FinalResults, Found, IntoWindowed, TypedWindows, WindowTable};
use crate::error::BoxError;
use crate::processor_node::{Context, Flow, step};
use crate::serdes::DefaultSerde;
use crate::store::engine::Order;
use crate::store::{Materialized, WindowShape};
use crate::topology::NodeFactory;
use crate::window_definitions::{EmitStrategy, SlidingWindows, Window, Windowed};

impl<K, V> IntoWindowed<K, V> for SlidingWindows {
    type Stream = SlidingWindowedKStream<K, V>;

    fn window(self, stream: KGroupedStream<K, V>) -> Self::Stream {
        SlidingWindowedKStream { stream, windows: self, emit: EmitStrategy::OnWindowUpdate }
    }
}

/// A grouped stream in sliding windows.
pub struct SlidingWindowedKStream<K, V> {
    stream: KGroupedStream<K, V>,
    windows: SlidingWindows,
    emit: EmitStrategy,
}

impl<K, V> fmt::Debug for SlidingWindowedKStream<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SlidingWindowedKStream").field(&self.stream).field(&self.windows).finish()
    }
}

impl<K: DefaultSerde + Clone, V: DefaultSerde> SlidingWindowedKStream<K, V> {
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
        let SlidingWindows { difference, grace } = self.windows;
        let retention = difference.saturating_mul(2).saturating_add(grace);
        let table =
            WindowTable::new(&self.stream, prefix, WindowShape::Sliding { difference }, retention, self.emit);
        let make = self.make(&table, fold);
        // A sliding window includes its end, so it closes a millisecond later than a time window.
        table.add(&self.stream, make, grace.saturating_add(1), difference)
    }

    fn make<A: DefaultSerde>(&self, table: &WindowTable<K, A>, fold: Fold<K, V, A>) -> NodeFactory {
        let (spec, old) = (table.spec.clone(), table.sends_old_values.clone());
        let (windows, emit) = (self.windows, self.emit);
        Arc::new(move |setup| {
            let mut aggregator = Aggregator {
                store: spec.open(setup)?,
                windows,
                fold: fold.clone(),
                sends_old_values: old.load(Ordering::Relaxed),
                final_results: (emit == EmitStrategy::OnWindowClose)
                    .then(|| FinalResults::new(&spec.store.name)),
            };
            Ok(step(move |context, flow| aggregator.process(context, flow)))
        })
    }
}

/// The node of a sliding-window aggregation in one task.
struct Aggregator<K, V, A> {
    store: TypedWindows<K, A>,
    windows: SlidingWindows,
    fold: Fold<K, V, A>,
    sends_old_values: bool,
    /// Present if only final results are emitted.
    final_results: Option<FinalResults>,
}

/// The input record, with the data needed to update its windows.
struct Arrival<'a, K, V> {
    flow: &'a Flow<'a>,
    key: &'a K,
    /// The serialized key.
    bytes: Bytes,
    value: &'a V,
    close_time: i64,
}

impl<K: Clone + 'static, V: 'static, A: 'static> Aggregator<K, V, A> {
    /// Adds a record to its windows. `final_results` is set if each window is emitted only once, when it closes. A
    /// window that ends before `close_time` is closed.
    fn process(&mut self, context: &mut Context<'_>, flow: &Flow<'_>) -> Result<(), BoxError> {
        let (Some(key), Some(value)) = (flow.key::<K>(), flow.value::<V>()) else {
            context.drop_record("it has no key or no value");
            return Ok(());
        };

        let (difference, time) = (self.windows.difference, flow.timestamp);
        let close_time =
            self.store.close_time(context, time, self.windows.grace, self.final_results.as_ref());
        if time.saturating_add(difference) < close_time {
            context.drop_late_record("its windows are closed");
            return Ok(());
        }

        let arrival = Arrival { flow, key, bytes: self.store.key(key)?, value, close_time };
        if time < difference {
            // Kafka Streams does not emit final results after an early record.
            self.store.advance_time(context, time);
            return self.process_early(context, &arrival);
        }

        // Emit the windows that have closed since the previous close time. `first` and `last` bound their starts.
        if let Some(final_results) = &self.final_results {
            let first = |closed: i64| (closed - difference).max(0);
            let last = close_time - difference - 1;
            final_results.emit(context, flow, &self.store, close_time, (first, last), difference)?;
        }

        self.store.advance_time(context, time);
        self.process_in_windows(context, &arrival)
    }

    /// Scans the windows near the record from newest to oldest. Updates those that contain it, and creates
    /// its left and right windows if they are missing.
    fn process_in_windows(
        &self,
        context: &mut Context<'_>,
        arrival: &Arrival<'_, K, V>,
    ) -> Result<(), BoxError> {
        let (difference, time) = (self.windows.difference, arrival.flow.timestamp);

        // The scan reaches back twice the difference, to the left window of any earlier record that lies within the
        // difference of this one. The last start, `time + 1`, is that of this record's right window.
        let starts = (time - 2 * difference).max(0)..=time + 1;
        let windows = self.store.fetch(context, &arrival.bytes, starts, Order::Descending)?;

        // `newest` is the highest record timestamp in a window. `right` becomes the latest window that contains the
        // record, as it was before the update, and `left` the aggregate of the latest window that ends before it.
        // `has_left` and `has_right` say whether the record's own two windows exist.
        let mut existing_starts = BTreeSet::new();
        let (mut left, mut right, mut previous_record_time) = (None, None, None);
        let (mut has_left, mut has_right) = (false, false);
        for (start, aggregate, newest) in windows {
            existing_starts.insert(start);
            let end = start + difference;
            if start == time + 1 {
                has_right = true;
            } else if end > time {
                if right.is_none() {
                    right = self.store.fetch_one(context, &arrival.bytes, start)?;
                }
                self.update(context, arrival, start, Some(aggregate), newest)?;
            } else if end == time {
                has_left = true;
                self.update(context, arrival, start, Some(aggregate), newest)?;
                if newest >= time {
                    // An earlier record had the same timestamp, so its windows already exist.
                    return Ok(());
                }
                previous_record_time = Some(newest);
            } else {
                left = Some(aggregate);
                previous_record_time = Some(newest);
                break;
            }
        }

        // Create the right window of the previous record, if the window is missing and contains this record.
        if let Some(previous_record_time) = previous_record_time {
            let start = previous_record_time + 1;
            if !existing_starts.contains(&start) && start + difference >= time {
                self.update(context, arrival, start, (self.fold.initial)(), time)?;
            }
        }

        // Create this record's left window. That window also holds the earlier records, if the previous one lies in
        // it.
        if !has_left {
            let holds_previous = previous_record_time
                .is_some_and(|previous_record_time| time - difference <= previous_record_time);
            let aggregate = if holds_previous { left } else { (self.fold.initial)() };
            self.update(context, arrival, time - difference, aggregate, time)?;
        }

        // Create this record's right window, if a later record falls into it.
        match right {
            Some((aggregate, newest)) if !has_right && newest > time => {
                self.create_right_window(context, arrival, &aggregate, newest)
            }
            _ => Ok(()),
        }
    }

    /// Handles an early record, whose left window would start before the epoch. Such records share one window
    /// that starts at 0.
    fn process_early(&self, context: &mut Context<'_>, arrival: &Arrival<'_, K, V>) -> Result<(), BoxError> {
        let time = arrival.flow.timestamp;
        let windows = self.store.fetch(context, &arrival.bytes, 0..=time + 1, Order::Ascending)?;

        // `combined` is the shared window at 0, and `right` the start of the latest other window that contains the
        // record. `newest` is the highest record timestamp in a window. `has_right` says whether the record's right
        // window exists.
        let mut existing_starts = BTreeSet::new();
        let (mut combined, mut right, mut previous_record_time): (Option<Found<A>>, Option<i64>, _) =
            (None, None, None);
        let mut has_right = false;
        for (start, aggregate, newest) in windows {
            existing_starts.insert(start);
            if start == 0 {
                if newest < time {
                    previous_record_time = Some(newest);
                }
                combined = Some((start, aggregate, newest));
            } else if start <= time {
                right = Some(start);
            } else {
                has_right = true;
            }
        }

        // Update the windows that start after 0 and contain the record. The aggregate for the record's right window is
        // read first, because that window must not include the record.
        let after = existing_starts.range(1..=time).copied().collect::<Vec<_>>();
        let mut aggregate_right = match right {
            Some(start) => self.store.fetch_one(context, &arrival.bytes, start)?,
            None => None,
        };
        for start in after {
            if let Some((aggregate, newest)) = self.store.fetch_one(context, &arrival.bytes, start)? {
                self.update(context, arrival, start, Some(aggregate), newest)?;
            }
        }

        // Create this record's right window, if a later record falls into it.
        if aggregate_right.is_none() && combined.as_ref().is_some_and(|(_, _, newest)| *newest > time) {
            aggregate_right = self.store.fetch_one(context, &arrival.bytes, 0)?;
        }
        if let Some((aggregate, newest)) = aggregate_right
            && !has_right
            && newest > time
        {
            self.create_right_window(context, arrival, &aggregate, newest)?;
        }

        // Create the right window of the previous record, if the window is missing.
        if let Some(start) = previous_record_time.map(|previous_record_time| previous_record_time + 1)
            && !existing_starts.contains(&start)
        {
            self.update(context, arrival, start, (self.fold.initial)(), time)?;
        }

        // Update the window that all early records share.
        match combined {
            None => self.update(context, arrival, 0, (self.fold.initial)(), time),
            Some((_, aggregate, newest)) => self.update(context, arrival, 0, Some(aggregate), newest),
        }
    }

    /// Creates the record's right window, which aggregates the records after it.
    fn create_right_window(
        &self,
        context: &mut Context<'_>,
        arrival: &Arrival<'_, K, V>,
        aggregate: &A,
        newest: i64,
    ) -> Result<(), BoxError> {
        let start = arrival.flow.timestamp + 1;
        if !self.store.put(context, &arrival.bytes, Some(aggregate), start, newest)? {
            return Ok(());
        }
        self.forward(context, arrival, start, aggregate, None, newest)
    }

    /// Adds the record to a window, given the window's current aggregate and highest timestamp.
    fn update(
        &self,
        context: &mut Context<'_>,
        arrival: &Arrival<'_, K, V>,
        start: i64,
        before: Option<A>,
        newest: i64,
    ) -> Result<(), BoxError> {
        if start + self.windows.difference < arrival.close_time {
            context.drop_late_record("its window is closed");
            return Ok(());
        }

        let time = arrival.flow.timestamp;
        let newest = if before.is_none() { time } else { time.max(newest) };
        let old = before.as_ref().filter(|_| self.sends_old_values).map(|old| self.store.copy(old));
        let old = old.transpose()?;

        let new = self.fold.add(arrival.key, Some(arrival.value), before);
        if !self.store.put(context, &arrival.bytes, Some(&new), start, newest)? {
            return Ok(());
        }
        self.forward(context, arrival, start, &new, old.as_ref(), newest)
    }

    /// Forwards a window's change, unless only final results are emitted.
    fn forward(
        &self,
        context: &mut Context<'_>,
        arrival: &Arrival<'_, K, V>,
        start: i64,
        new: &A,
        old: Option<&A>,
        timestamp: i64,
    ) -> Result<(), BoxError> {
        if self.final_results.is_some() {
            return Ok(());
        }
        let window = Window { start, end: start + self.windows.difference };
        let windowed = Windowed { key: arrival.key.clone(), window };
        let change = arrival.flow.with_key(Some(&windowed)).with_change(Some(new), old);
        context.forward(&change.at(timestamp))
    }
}
