//! MIN and MAX over a table with one store entry for each group and value, so that an update does not log all values of its group.
//!
//! ```text
//! row ──► group | change ──► repartition ──► count the values ──► group | change, with the extremes in place of the values
//! change   the old row's arguments, or null | the new row's arguments, or null
//! ```

use std::sync::Arc;

use bytes::Bytes;
use streams::{BoxError, KStream, KTable, Processor, ProcessorContext, Record, Repartitioned, StoreBuilder};

use super::aggregate_calls::Totals;
use super::topology::Builder;
use crate::aggregates::Aggregate;
use crate::data::sort_key::{self, Order};
use crate::data::value::{Key, Row, Value};

/// Returns the group of a row, and the arguments of all aggregates.
type Entry = Arc<dyn Fn(&Row) -> (Key, Row) + Send + Sync>;

/// The step before the aggregate, which counts each group's values and replaces them by the group's current extremes.
#[derive(Clone)]
pub(super) struct Extremes {
    /// The store that maps `group | slot | value` to `value | count`. The extreme of each group and slot sorts first.
    store: String,
    /// The positions of the values among the arguments.
    slots: Vec<(usize, Order)>,
}

fn pack(change: [Option<Row>; 2]) -> Row {
    Row(change.map(|arguments| arguments.map_or(Value::Null, |row| Value::Struct(row.0.into()))).into())
}

/// Returns the old and the new arguments.
pub(super) fn unpack(change: &Row) -> [Option<Row>; 2] {
    std::array::from_fn(|index| match change.0.get(index)? {
        Value::Struct(arguments) => Some(Row(arguments.to_vec())),
        _ => None,
    })
}

impl Extremes {
    /// Replaces the aggregate of each MIN and MAX call, and returns the step that the replacements need.
    pub(super) fn plan(totals: &mut Totals, name: &str) -> Option<Self> {
        let mut slots = Vec::new();
        let mut slot = 0;
        for call in &mut totals.0 {
            if matches!(call.name(), "MIN" | "MAX") {
                call.aggregate = Arc::new(LatestArgument);
                slots.push((slot, Order { is_descending: call.name() == "MAX", nulls_first: false }));
            }
            slot += call.argument_count();
        }
        (!slots.is_empty()).then(|| Self { store: format!("{name}-Extremes"), slots })
    }

    /// Returns the changes, in the partitions of their groups.
    pub(super) fn build(
        self,
        table: &KTable<Key, Row>,
        entry: Entry,
        builder: &Builder,
    ) -> KStream<Key, Row> {
        let values = self.store.clone();
        let rows = format!("{values}-Rows");
        for store in [&values, &rows] {
            builder.streams.add_state_store(StoreBuilder::key_value(store));
        }
        let regroup = Regroup { entry, store: rows.clone() };
        let changes = table.to_stream().process(move || regroup.clone(), &[&rows]);
        builder
            .repartitioned(&changes, Repartitioned::named(&values))
            .process_values(move || self.clone(), &[&values])
    }
}

impl Processor<Key, Row, Key, Row> for Extremes {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let (Some(group), Some(change)) = (record.key, record.value) else { return Ok(()) };
        let mut change = unpack(change);
        let mut store = context.key_value_store::<Bytes, Row>(&self.store)?;
        for &(slot, order) in &self.slots {
            let mut prefix = Vec::new();
            group.columns.iter().for_each(|value| sort_key::put(&mut prefix, value));
            sort_key::put_i64(&mut prefix, slot as i64);

            // The count of the old value goes down, and the count of the new value goes up.
            for (arguments, difference) in change.iter().zip([-1, 1]) {
                let Some(Row(arguments)) = arguments else { continue };
                let mut key = prefix.clone();
                sort_key::put_ordered(&mut key, &arguments[slot], order);
                let key = Bytes::from(key);
                let count = store.get(&key)?.and_then(|entry| entry.0[1].as_i64()).unwrap_or(0) + difference;
                let entry = Row(vec![arguments[slot].clone(), Value::Bigint(count)]);
                store.put(&key, (count > 0).then_some(&entry))?;
            }

            // The group's extreme sorts first. It replaces the value in both the old and the new arguments.
            let first = store.first_with_prefix(&Bytes::from(prefix))?;
            let extreme = first.map_or(Value::Null, |(_, entry)| entry.0[0].clone());
            for arguments in change.iter_mut().flatten() {
                arguments.0[slot] = extreme.clone();
            }
        }
        context.forward(record.with_value(&pack(change)))
    }
}

/// Turns the updates of rows into the changes of their groups.
#[derive(Clone)]
struct Regroup {
    entry: Entry,
    /// The store that maps each key of the table to its current `group | arguments`.
    store: String,
}

impl Processor<Key, Row, Key, Row> for Regroup {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let Some(key) = record.key else { return Ok(()) };
        let (group, arguments) = record.value.map(&*self.entry).unzip();
        let mut store = context.key_value_store::<Key, Row>(&self.store)?;
        let [old_group, mut old] = unpack(&store.get(key)?.unwrap_or_default());
        let stored = group.as_ref().map(|group| pack([Some(Row(group.columns.to_vec())), arguments.clone()]));
        store.put(key, stored.as_ref())?;

        // A row that has left its group is retracted from the old group in a change of its own.
        if let Some(old_group) = old_group.map(|columns| Key::of(columns.0))
            && Some(&old_group) != group.as_ref()
        {
            context.forward(record.with_key(&old_group).with_value(&pack([old.take(), None])))?;
        }
        let Some(group) = group else { return Ok(()) };
        context.forward(record.with_key(&group).with_value(&pack([old, arguments])))
    }
}

/// Stands in for MIN and MAX. The step before the aggregate has already put the extreme into the argument.
struct LatestArgument;

impl Aggregate for LatestArgument {
    fn add(&self, _: Value, arguments: &[Value]) -> Value {
        arguments[0].clone()
    }

    fn undo(&self, _: Value, arguments: &[Value]) -> Value {
        arguments[0].clone()
    }

    fn merge(&self, _: Value, _: Value) -> Value {
        unreachable!("a table has no sessions")
    }
}
