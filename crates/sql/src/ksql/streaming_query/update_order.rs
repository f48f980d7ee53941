//! Orders the updates of a table whose producers write one key to several partitions. As in a pull query, offsets decide within a
//! partition, and the records' own timestamps between partitions. Plans of version 3 compare event times, which a deletion lacks.
//!
//! ```text
//! repartition topic   key → row, or nothing for a deletion | partition | timestamp (since version 4)
//! store               key → partition | timestamp          of the update that counts, also of a deletion
//! ```

use streams::{BoxError, KStream, Processor, ProcessorContext, Record, Repartitioned, StoreBuilder};

use super::topology::Builder;
use crate::data::value::{Key, Row, Value};

/// Repartitions a source's records, and drops those that are superseded.
pub(super) fn latest_updates(
    builder: &Builder,
    updates: &KStream<Key, Row>,
    name: &str,
) -> KStream<Key, Row> {
    let store = format!("{name}-Order");
    builder.streams.add_state_store(StoreBuilder::key_value(&store));
    let has_timestamp = builder.guard.plan_version.orders_updates_by_timestamp();
    let updates = builder.repartitioned(
        &updates.process_values(move || AddPartition { has_timestamp }, &[]),
        Repartitioned::named(name),
    );
    let store_name = store.clone();
    updates.process_values(move || KeepLatest { store: store_name.clone(), has_timestamp }, &[&store])
}

struct AddPartition {
    has_timestamp: bool,
}

impl Processor<Key, Row, Key, Row> for AddPartition {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let partition = Value::Integer(context.record_metadata().map_or(0, |(_, partition, _)| partition));
        let timestamp = context.log_timestamp().filter(|_| self.has_timestamp).map(Value::Bigint);
        let row =
            record.value.map_or(&[][..], |row| &row.0).iter().cloned().chain([partition]).chain(timestamp);
        context.forward(record.with_value(&Row(row.collect())))
    }
}

struct KeepLatest {
    store: String,
    has_timestamp: bool,
}

impl Processor<Key, Row, Key, Row> for KeepLatest {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let Some(key) = record.key else { return Ok(()) };
        let (row, partition, time) = match (record.value.map(|row| &row.0[..]), self.has_timestamp) {
            (Some([row @ .., partition, time]), true) => (row, partition, time.clone()),
            (Some([row @ .., partition]), false) => (row, partition, Value::Bigint(record.timestamp)),
            _ => return Ok(()),
        };

        // An update is dropped if another partition has already supplied a later update of the key.
        let mut store = context.key_value_store::<Key, Row>(&self.store)?;
        if store
            .get(key)?
            .is_some_and(|Row(known)| matches!(&known[..], [from, at] if from != partition && *at > time))
        {
            return Ok(());
        }

        store.put(key, Some(&Row(vec![partition.clone(), time])))?;
        let row = (!row.is_empty()).then(|| Row(row.to_vec()));
        context.forward(Record { value: row.as_ref(), ..record })
    }
}
