//! Numbers the input rows of a session aggregate, so that merged sessions keep the order of the topic.
//!
//! Invariant: the numbers of a task grow, also across restarts and servers. Offsets cannot serve, since a join has two inputs.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use streams::{BoxError, KStream, Processor, ProcessorContext, Record, StoreBuilder};

use super::topology::Builder;
use crate::data::value::{Key, Row, Value};

/// Maps each row to its arguments, followed by its sequence number. `aggregate_store` names the store of the sessions.
pub(super) fn append(
    builder: &Builder,
    stream: &KStream<Key, Row>,
    aggregate_store: &str,
    arguments: impl Fn(&Row) -> Result<Row, BoxError> + Send + Sync + 'static,
) -> KStream<Key, Row> {
    if !builder.guard.plan_version.stores_sequence_numbers() {
        return stream.try_map_values(move |row| Ok(numbered(arguments(row)?, next_from_clock())));
    }
    let (store, arguments) = (format!("{aggregate_store}-Sequence"), Arc::new(arguments));
    builder.streams.add_state_store(StoreBuilder::key_value(&store));
    let name = store.clone();
    stream.process_values(move || Append { store: name.clone(), arguments: arguments.clone() }, &[&store])
}

fn numbered(mut arguments: Row, number: i64) -> Row {
    arguments.0.push(Value::Bigint(number));
    arguments
}

/// Returns the next number for a plan of version 4, which has no store for the numbers. Across servers, these numbers
/// grow only as far as the servers' clocks agree.
fn next_from_clock() -> i64 {
    static LAST: AtomicI64 = AtomicI64::new(0);
    LAST.fetch_max(crate::clock_and_random::now().saturating_mul(1_000_000), Ordering::Relaxed);
    LAST.fetch_add(1, Ordering::Relaxed)
}

struct Append<F> {
    /// Holds the task's last number, under the key 0.
    store: String,
    arguments: Arc<F>,
}

impl<F: Fn(&Row) -> Result<Row, BoxError> + Send + Sync + 'static> Processor<Key, Row, Key, Row>
    for Append<F>
{
    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        let Some(row) = record.value else { return context.forward(record) };
        let arguments = (self.arguments)(row)?;
        let mut store = context.key_value_store::<i32, i64>(&self.store)?;
        let number = store.get(&0)?.unwrap_or(0) + 1;
        store.put(&0, Some(&number))?;
        context.forward(record.with_value(&numbered(arguments, number)))
    }
}
