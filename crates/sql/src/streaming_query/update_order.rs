//! Orders the updates of a table whose producers write one key to several partitions. As in a pull query, offsets decide within a
//! partition, and timestamps between partitions.
//!
//! ```text
//! repartition topic   key → row, or nothing for a deletion | partition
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
    let updates =
        builder.repartitioned(&updates.process_values(|| AddPartition, &[]), Repartitioned::named(name));
    let own = store.clone();
    updates.process_values(move || KeepLatest(own.clone()), &[&store])
}

struct AddPartition;

impl Processor<Key, Row, Key, Row> for AddPartition {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let partition = Value::Integer(context.record_metadata().map_or(0, |(_, partition, _)| partition));
        let row = record.value.map_or(&[][..], |row| &row.0).iter().cloned().chain([partition]);
        context.forward(record.with_value(&Row(row.collect())))
    }
}

struct KeepLatest(String);

impl Processor<Key, Row, Key, Row> for KeepLatest {
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let (Some(key), Some((partition, row))) =
            (record.key, record.value.and_then(|row| row.0.split_last()))
        else {
            return Ok(());
        };
        let (time, mut store) =
            (Value::Bigint(record.timestamp), context.key_value_store::<Key, Row>(&self.0)?);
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
