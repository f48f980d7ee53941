//! Closes the windows of EMIT FINAL while no records arrive: event time then advances with the clock.
//!
//! A step before the aggregate, in the aggregate's only partition, sends heartbeats. A heartbeat has a key without
//! columns, and the results for that key are dropped.

use std::time::Duration;

use streams::{
    BoxError, KStream, Processor, ProcessorContext, PunctuationType, Record, ScheduleId, StoreBuilder,
};

use super::topology::Builder;
use crate::data::value::{Key, Row};
use crate::syntax::statement::{WindowClause, WindowKind};

const TICK_MS: i64 = 1000;
/// The keys of the store, whose values are the greatest timestamps so far.
const LAST_RECORD: i32 = 0;
const LAST_HEARTBEAT: i32 = 1;

#[derive(Clone)]
pub(super) struct IdleTimeout {
    store: String,
    timeout_ms: i64,
    /// All windows of a record are closed once event time is more than this far past the record.
    open_ms: i64,
    /// The time since the last record. This is counted in ticks, so that time in which the task was stopped or blocked
    /// does not count as idle.
    idle_ms: i64,
}

pub(super) fn is_heartbeat(key: &Key) -> bool {
    key.columns.is_empty()
}

impl IdleTimeout {
    pub(super) fn new(name: &str, timeout_ms: i64, window: WindowClause) -> Self {
        let (WindowKind::Tumbling { size }
        | WindowKind::Hopping { size, .. }
        | WindowKind::Session { gap: size }) = window.kind;
        Self {
            store: format!("{name}-Idle"),
            timeout_ms,
            open_ms: size.saturating_add(window.grace.unwrap_or(0)),
            idle_ms: 0,
        }
    }

    pub(super) fn build(self, arguments: &KStream<Key, Row>, builder: &Builder) -> KStream<Key, Row> {
        let store = self.store.clone();
        builder.streams.add_state_store(StoreBuilder::key_value(&store));
        arguments.process_values(move || self.clone(), &[&store])
    }
}

impl Processor<Key, Row, Key, Row> for IdleTimeout {
    fn init(&mut self, context: &mut ProcessorContext<'_, Key, Row>) -> Result<(), BoxError> {
        context.schedule(Duration::from_millis(TICK_MS.unsigned_abs()), PunctuationType::WallClockTime);
        Ok(())
    }

    fn process(
        &mut self,
        record: Record<'_, Key, Row>,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        self.idle_ms = 0;
        let mut store = context.key_value_store::<i32, i64>(&self.store)?;
        if store.get(&LAST_RECORD)? < Some(record.timestamp) {
            store.put(&LAST_RECORD, Some(&record.timestamp))?;
        }
        context.forward(record)
    }

    fn punctuate(
        &mut self,
        _: ScheduleId,
        _: i64,
        context: &mut ProcessorContext<'_, Key, Row>,
    ) -> Result<(), BoxError> {
        // The first tick can follow a record at once, so a tick counts only from the next tick on.
        let idle_ms = self.idle_ms;
        self.idle_ms += TICK_MS;
        if idle_ms < self.timeout_ms {
            return Ok(());
        }

        // A heartbeat advances event time no further than is needed to close the windows of the last record.
        let mut store = context.key_value_store::<i32, i64>(&self.store)?;
        let Some(last_record) = store.get(&LAST_RECORD)? else { return Ok(()) };
        let time = last_record.saturating_add(idle_ms.min(self.open_ms.saturating_add(1)));
        if store.get(&LAST_HEARTBEAT)? >= Some(time) {
            return Ok(());
        }
        store.put(&LAST_HEARTBEAT, Some(&time))?;
        context.forward(Record::new(&Key::default(), &Row::default(), time))
    }
}
