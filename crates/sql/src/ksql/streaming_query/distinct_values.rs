//! COUNT_DISTINCT with one store entry for each group and value, so that a record costs the same however large its group is.
//!
//! Time is cut into panes, which no window boundary crosses; without windows there is a single pane. A step before the
//! aggregate stores the panes in which each value has occurred, and passes on the nearest such panes in place of the
//! value. The aggregate does not know its window, only the first and last pane that it has seen. Those two are enough,
//! because every pane between them is in the window too.
//!
//! ```text
//! argument  pane | nearest pane of the value up to it | nearest after it        state  count | first pane | last pane
//! ```

use std::sync::Arc;
use std::time::Duration;

use streams::{BoxError, KStream, Processor, ProcessorContext, Record, StoreBuilder};

use super::aggregate_calls::Totals;
use super::topology::Builder;
use crate::aggregates::Aggregate;
use crate::data::sort_key;
use crate::data::value::{Key, Row, Value};
use crate::syntax::statement::{WindowClause, WindowKind};

/// The step before the aggregate, which stores the panes in which each value has occurred.
#[derive(Clone)]
pub(super) struct DistinctValues {
    store: String,
    /// The positions of the values among the arguments of all aggregates.
    slots: Vec<usize>,
    panes: Option<Panes>,
}

#[derive(Clone, Copy)]
struct Panes {
    length_ms: i64,
    window_ms: i64,
    grace_ms: i64,
}

fn greatest_common_divisor(a: i64, b: i64) -> i64 {
    if b == 0 { a } else { greatest_common_divisor(b, a % b) }
}

impl DistinctValues {
    /// Replaces the aggregate of each COUNT_DISTINCT call, and returns the step that the replacements need. Returns
    /// `None` for sessions, which can merge and therefore use [another store](super::session_values).
    pub(super) fn plan(totals: &mut Totals, window: Option<WindowClause>, store: String) -> Option<Self> {
        let grace_ms = window.and_then(|window| window.grace).unwrap_or(0);
        let panes = match window.map(|window| window.kind) {
            None => None,
            Some(WindowKind::Session { .. }) => return None,
            Some(WindowKind::Tumbling { size }) => Some(Panes { length_ms: size, window_ms: size, grace_ms }),
            Some(WindowKind::Hopping { size, advance }) => {
                Some(Panes { length_ms: greatest_common_divisor(size, advance), window_ms: size, grace_ms })
            }
        };

        let mut slots = Vec::new();
        let mut slot = 0;
        for call in &mut totals.0 {
            if call.name() == "COUNT_DISTINCT" {
                call.aggregate = Arc::new(CountNew);
                slots.push(slot);
            }
            slot += call.argument_count();
        }
        (!slots.is_empty()).then_some(Self { store, slots, panes })
    }

    /// Adds the store and the step. The records of `arguments` must already be in the partitions of their groups.
    pub(super) fn build(self, arguments: &KStream<Key, Row>, builder: &Builder) -> KStream<Key, Row> {
        let store = self.store.clone();
        builder.streams.add_state_store(match self.panes {
            None => StoreBuilder::key_value(&store),
            Some(panes) => {
                let retention_ms =
                    panes.window_ms.saturating_add(panes.grace_ms).saturating_add(panes.length_ms);
                StoreBuilder::window(&store, Duration::from_millis(retention_ms.unsigned_abs()))
            }
        });
        arguments.process_values(move || self.clone(), &[&store])
    }

    /// Stores an occurrence of a value. Returns its pane, and the value's nearest known panes up to and after that
    /// pane.
    fn occur(
        &self,
        key: &Key,
        timestamp: i64,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<[Option<i64>; 3], BoxError> {
        let Some(panes) = self.panes else {
            let mut store = context.key_value_store::<Key, i32>(&self.store)?;
            let earlier = store.get(key)?.map(|_| 0);
            if earlier.is_none() {
                store.put(key, Some(&0))?;
            }
            return Ok([Some(0), earlier, None]);
        };

        let pane = timestamp - timestamp % panes.length_ms;
        let reach = panes.window_ms - panes.length_ms;
        let mut store = context.window_store::<Key, i32>(&self.store)?;
        let known = store.fetch(key, (pane - reach).max(0)..=pane.saturating_add(reach))?;
        let earlier = known.iter().map(|(start, _)| *start).rfind(|start| *start <= pane);
        let later = known.iter().map(|(start, _)| *start).find(|start| *start > pane);
        if earlier != Some(pane) {
            store.put(key, pane, Some(&0))?;
        }
        Ok([Some(pane), earlier, later])
    }
}

impl Processor<Key, Row, Key, Row> for DistinctValues {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let (Some(group), Some(row)) = (record.key, record.value) else { return context.forward(record) };
        let mut arguments = row.clone();
        for slot in self.slots.iter().copied().filter(|slot| !row.0[*slot].is_null()) {
            let mut value = Vec::new();
            sort_key::put(&mut value, &row.0[slot]);
            let mut key = group.clone();
            key.columns.extend([Value::Integer(slot as i32), Value::Bytes(value.into())]);
            arguments.0[slot] = pack(self.occur(&key, record.timestamp, context)?);
        }
        context.forward(record.with_value(&arguments))
    }
}

fn pack(numbers: [Option<i64>; 3]) -> Value {
    Value::Struct(numbers.map(|number| number.map_or(Value::Null, Value::Bigint)).into())
}

fn unpack(value: &Value) -> [Option<i64>; 3] {
    let Value::Struct(numbers) = value else { return [None; 3] };
    std::array::from_fn(|index| numbers.get(index)?.as_i64())
}

/// Counts a value unless the value has occurred in another of the panes that this window has seen.
struct CountNew;

impl Aggregate for CountNew {
    fn add(&self, state: Value, arguments: &[Value]) -> Value {
        let [Some(pane), earlier, later] = unpack(&arguments[0]) else { return state };
        let [Some(count), Some(first), Some(last)] = unpack(&state) else {
            return pack([1, pane, pane].map(Some));
        };
        let is_counted = earlier.into_iter().chain(later).any(|other| (first..=last).contains(&other));
        pack([count + i64::from(!is_counted), first.min(pane), last.max(pane)].map(Some))
    }

    fn merge(&self, _: Value, _: Value) -> Value {
        unreachable!("sessions have another aggregate")
    }

    fn result(&self, state: &Value) -> Value {
        Value::Bigint(unpack(state)[0].unwrap_or(0))
    }
}
