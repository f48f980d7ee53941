//! Under at-least-once, holds changelog records back until the output that precedes them is acknowledged. This module
//! does no I/O.
//!
//! Otherwise a crash could keep the deletion of a buffered record and lose its result, or keep a table's new row and
//! lose the update of its aggregate. Processing the input again would repair neither.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use base::ids::PartitionIndex;
use bytes::Bytes;
use client::{Record, RecordHeader};

/// A commit releases the records once they take this much memory.
const BYTES_MAX: usize = 16 << 20;

/// A record whose key and value are in its batch's buffer. Many small allocations that live this long would fragment the heap.
struct Held {
    /// An index into the batch's `changelogs`.
    changelog: usize,
    timestamp: Option<i64>,
    key: Option<Range<usize>>,
    value: Option<Range<usize>>,
    headers: Vec<RecordHeader>,
}

/// The changelog records of one or more turns of the stream thread.
struct Batch<T: ?Sized> {
    /// Counts the unacknowledged output of the batch's turns: each delivery observer holds a reference.
    outputs: Arc<()>,
    changelogs: Vec<(Arc<str>, Option<PartitionIndex>, Arc<T>)>,
    records: Vec<Held>,
    data: Vec<u8>,
    /// The records before this index are never reordered by [`HeldChangelogs::hold_session`].
    ordered: usize,
}

impl<T: ?Sized> Default for Batch<T> {
    fn default() -> Self {
        Self {
            outputs: Arc::default(),
            changelogs: Vec::new(),
            records: Vec::new(),
            data: Vec::new(),
            ordered: 0,
        }
    }
}

impl<T: ?Sized> Batch<T> {
    /// Copies a record's key and value into the batch's buffer.
    fn copy(&mut self, record: Record, attachment: &Arc<T>) -> Held {
        let known = self.changelogs.iter().rposition(|(.., known)| Arc::ptr_eq(known, attachment));
        let changelog = known.unwrap_or_else(|| {
            self.changelogs.push((record.topic, record.partition, attachment.clone()));
            self.changelogs.len() - 1
        });
        let [key, value] = [record.key, record.value].map(|bytes| {
            let start = self.data.len();
            self.data.extend_from_slice(&bytes?);
            Some(start..self.data.len())
        });
        Held { changelog, timestamp: record.timestamp, key, value, headers: record.headers }
    }

    fn into_records(self) -> impl Iterator<Item = (Record, Arc<T>)> {
        let (data, changelogs) = (Bytes::from(self.data), self.changelogs);
        self.records.into_iter().map(move |Held { changelog, timestamp, key, value, headers }| {
            let (topic, partition, attachment) = changelogs[changelog].clone();
            let [key, value] = [key, value].map(|range| Some(data.slice(range?)));
            (Record { topic, partition, timestamp, key, value, headers }, attachment)
        })
    }
}

/// The held changelog records, in batches. Each changelog partition has one attached `T`, which is returned with its
/// records.
pub(super) struct HeldChangelogs<T: ?Sized> {
    open: Batch<T>,
    closed: VecDeque<Batch<T>>,
}

impl<T: ?Sized> Default for HeldChangelogs<T> {
    fn default() -> Self {
        Self { open: Batch::default(), closed: VecDeque::new() }
    }
}

impl<T: ?Sized> HeldChangelogs<T> {
    /// Returns a receipt for output records. The open batch is not released until all of its receipts have been
    /// dropped.
    pub(super) fn output(&self) -> Arc<()> {
        self.open.outputs.clone()
    }

    pub(super) fn hold(&mut self, record: Record, attachment: &Arc<T>) {
        let held = self.open.copy(record, attachment);
        self.open.records.push(held);
    }

    /// Holds a session record. A merged session is moved ahead of the deletions of its parts, although those were
    /// written first. A crash between them then leaves the session's records counted twice instead of lost.
    pub(super) fn hold_session(&mut self, record: Record, attachment: &Arc<T>) {
        if record.value.is_none() {
            return self.hold(record, attachment);
        }

        let session = self.open.copy(record, attachment);
        let Batch { records, data, ordered, .. } = &mut self.open;
        let is_part = |held: &&Held| held.value.is_none() && held.changelog == session.changelog;
        let parts = records[*ordered..].iter().rev().take_while(is_part).count();
        let mut deletions = records.split_off(records.len() - parts);
        let key = |held: &Held| held.key.clone().map(|range| &data[range]);
        deletions.retain(|deletion| key(deletion) != key(&session));
        records.push(session);
        records.append(&mut deletions);
        *ordered = records.len();
    }

    /// Ends the open batch. All output that the batch's records cause must have been sent.
    pub(super) fn close_batch(&mut self) {
        if !self.open.records.is_empty() {
            self.closed.push_back(std::mem::take(&mut self.open));
        }
    }

    /// Removes the oldest batch, if the deliveries of all output that precedes it have ended.
    pub(super) fn release(&mut self) -> Option<impl Iterator<Item = (Record, Arc<T>)> + use<T>> {
        self.closed.pop_front_if(|batch| Arc::get_mut(&mut batch.outputs).is_some()).map(Batch::into_records)
    }

    /// Removes all records. The output must have been flushed.
    pub(super) fn release_all(&mut self) -> impl Iterator<Item = (Record, Arc<T>)> + use<T> {
        let Self { open, closed } = std::mem::take(self);
        closed.into_iter().chain([open]).flat_map(Batch::into_records)
    }

    pub(super) fn is_full(&self) -> bool {
        let bytes = |batch: &Batch<T>| batch.data.len() + batch.records.len() * size_of::<Held>();
        self.closed.iter().chain([&self.open]).map(bytes).sum::<usize>() > BYTES_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_merged_session_precedes_the_deletion_of_its_parts() {
        let (mut held, changelog) = (HeldChangelogs::default(), Arc::new(()));
        for (key, value) in [("1-2", None), ("1-9", None), ("1-9", Some("merged")), ("1-2", Some("new"))] {
            let mut record = Record::new("changelog").key(key);
            record.value = value.map(Into::into);
            held.hold_session(record, &changelog);
        }
        let order: Vec<_> =
            held.release_all().map(|(record, _)| (record.key.unwrap(), record.value)).collect();
        let expected = [("1-9", Some("merged")), ("1-2", None), ("1-2", Some("new"))];
        assert_eq!(order, expected.map(|(key, value)| (Bytes::from(key), value.map(Bytes::from))));
    }

    #[test]
    fn a_batch_waits_for_its_own_and_all_earlier_output() {
        let mut held = HeldChangelogs::default();
        let receipt = held.output();
        held.close_batch();
        for number in [1, 2] {
            held.hold(Record::new("changelog"), &Arc::new(number));
            held.close_batch();
        }
        assert!(held.release().is_none());
        drop(receipt);
        assert_eq!(std::iter::from_fn(|| Some(*held.release()?.next()?.1)).collect::<Vec<_>>(), [1, 2]);
    }
}
