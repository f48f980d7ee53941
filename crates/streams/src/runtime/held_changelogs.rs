//! Under at-least-once, holds changelog records back until the output that precedes them is acknowledged. Pure.
//!
//! Otherwise a crash could keep the deletion of a buffered record and lose its result, or keep a table's new row and
//! lose the update of its aggregate. Processing the input again would repair neither.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use client::Record;

/// A commit releases the records once they take this much memory.
const BYTES_MAX: usize = 16 << 20;

/// The changelog records of one or more turns.
struct Batch<T> {
    /// Each unacknowledged output record of those turns holds a reference.
    outputs: Arc<()>,
    records: Vec<(Record, T)>,
    bytes: usize,
    /// The records before this index keep their order.
    ordered: usize,
}

impl<T> Default for Batch<T> {
    fn default() -> Self {
        Self { outputs: Arc::default(), records: Vec::new(), bytes: 0, ordered: 0 }
    }
}

/// `T` accompanies each record.
pub(super) struct HeldChangelogs<T> {
    open: Batch<T>,
    closed: VecDeque<Batch<T>>,
}

impl<T> Default for HeldChangelogs<T> {
    fn default() -> Self {
        Self { open: Batch::default(), closed: VecDeque::new() }
    }
}

impl<T> HeldChangelogs<T> {
    /// Returns a receipt for an output record, to be dropped when its delivery has ended.
    pub(super) fn output(&self) -> Arc<()> {
        self.open.outputs.clone()
    }

    pub(super) fn hold(&mut self, record: Record, with: T) {
        let data: usize = [&record.key, &record.value].into_iter().flatten().map(Bytes::len).sum();
        self.open.bytes += size_of::<(Record, T)>() + data;
        self.open.records.push((record, with));
    }

    /// Holds a merged session before the deletions of its parts, which precede it. A crash in between then leaves
    /// the records counted twice, and not lost.
    pub(super) fn hold_session(&mut self, record: Record, with: T) {
        if record.value.is_none() {
            return self.hold(record, with);
        }
        let is_part = |(held, _): &&(Record, T)| {
            held.value.is_none() && held.topic == record.topic && held.partition == record.partition
        };
        let parts = self.open.records[self.open.ordered..].iter().rev().take_while(is_part).count();
        let mut deletions = self.open.records.split_off(self.open.records.len() - parts);
        deletions.retain(|(deletion, _)| deletion.key != record.key);
        self.hold(record, with);
        self.open.records.append(&mut deletions);
        self.open.ordered = self.open.records.len();
    }

    /// Ends a batch. All output that its records cause must have been sent.
    pub(super) fn close_batch(&mut self) {
        if !self.open.records.is_empty() {
            self.closed.push_back(std::mem::take(&mut self.open));
        }
    }

    /// Removes the oldest batch if all deliveries up to it have ended.
    pub(super) fn release(&mut self) -> Option<Vec<(Record, T)>> {
        self.closed
            .pop_front_if(|batch| Arc::get_mut(&mut batch.outputs).is_some())
            .map(|batch| batch.records)
    }

    /// Removes all records. The output must have been flushed.
    pub(super) fn release_all(&mut self) -> impl Iterator<Item = (Record, T)> + use<T> {
        let Self { open, closed } = std::mem::take(self);
        closed.into_iter().chain([open]).flat_map(|batch| batch.records)
    }

    pub(super) fn is_full(&self) -> bool {
        self.closed.iter().chain([&self.open]).map(|batch| batch.bytes).sum::<usize>() > BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merged_session_precedes_the_deletion_of_its_parts() {
        let mut held = HeldChangelogs::default();
        for (key, value) in [("1-2", None), ("1-9", None), ("1-9", Some("merged")), ("1-2", Some("new"))] {
            let mut record = Record::new("changelog").key(key);
            record.value = value.map(Into::into);
            held.hold_session(record, (key, value));
        }
        let order: Vec<_> = held.release_all().map(|(_, with)| with).collect();
        assert_eq!(order, [("1-9", Some("merged")), ("1-2", None), ("1-2", Some("new"))]);
    }

    #[test]
    fn a_batch_waits_for_its_own_and_all_earlier_output() {
        let mut held = HeldChangelogs::default();
        let receipt = held.output();
        held.close_batch();
        for number in [1, 2] {
            held.hold(Record::new("changelog"), number);
            held.close_batch();
        }
        assert!(held.release().is_none());
        drop(receipt);
        assert_eq!(std::iter::from_fn(|| Some(held.release()?[0].1)).collect::<Vec<_>>(), [1, 2]);
    }
}
