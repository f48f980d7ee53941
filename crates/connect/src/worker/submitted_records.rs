//! Tracks a source's unacknowledged records. Invariant: an offset becomes committable only when its record
//! and all earlier ones are acknowledged or skipped.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::record::{OffsetMap, SourceRecord};

/// The in-flight records of each `poll`.
#[derive(Debug, Default)]
pub(super) struct Submitted {
    polls: VecDeque<Poll>,
    /// The polls with records that [`Self::take_delivered`] has not counted.
    uncounted: VecDeque<Pending>,
}

#[derive(Debug)]
struct Poll {
    left: Pending,
    offsets: Vec<(Arc<OffsetMap>, OffsetMap)>,
}

/// The number of unacknowledged records of one `poll`.
#[derive(Clone, Debug)]
pub(super) struct Pending(Arc<AtomicUsize>);

impl Pending {
    /// Marks one record as acknowledged or skipped.
    pub(super) fn done(&self) {
        let before = self.0.fetch_sub(1, Ordering::AcqRel);
        debug_assert!(before > 0, "more records were acknowledged than sent");
    }
}

impl Submitted {
    /// Starts tracking the records of a `poll`.
    pub(super) fn add(&mut self, records: &[SourceRecord]) -> Pending {
        let mut offsets: Vec<(Arc<OffsetMap>, OffsetMap)> = Vec::new();
        // Keep the last offset of each source partition. There is usually only one partition.
        for record in records.iter().rev() {
            let Some(offset) = &record.source_offset else { continue };
            let same = |known: &Arc<OffsetMap>| {
                Arc::ptr_eq(known, &record.source_partition) || *known == record.source_partition
            };
            if !offsets.iter().any(|(known, _)| same(known)) {
                offsets.push((record.source_partition.clone(), offset.clone()));
            }
        }

        let left = Pending(Arc::new(AtomicUsize::new(records.len())));
        self.polls.push_back(Poll { left: left.clone(), offsets });
        self.uncounted.push_back(left.clone());
        left
    }

    /// Returns how many polls have been completely delivered since the last call. A poll counts only once all earlier
    /// polls are delivered too.
    pub(super) fn take_delivered(&mut self) -> u64 {
        let mut delivered = 0;
        while self.uncounted.pop_front_if(|left| left.0.load(Ordering::Acquire) == 0).is_some() {
            delivered += 1;
        }
        delivered
    }

    /// Adds offsets without records, after everything so far.
    pub(super) fn advance(&mut self, offsets: Vec<(Arc<OffsetMap>, OffsetMap)>) {
        self.polls.push_back(Poll { left: Pending(Arc::default()), offsets });
    }

    /// Takes back offsets that could not be stored, so that the next commit includes them.
    pub(super) fn put_back(&mut self, offsets: Vec<(Arc<OffsetMap>, OffsetMap)>) {
        self.polls.push_front(Poll { left: Pending(Arc::default()), offsets });
    }

    /// Takes the offsets that are committable now.
    pub(super) fn take_done(&mut self) -> Vec<(Arc<OffsetMap>, OffsetMap)> {
        self.take(|poll| poll.left.0.load(Ordering::Acquire) == 0)
    }

    /// Takes all offsets, for a transaction that commits them together with their records.
    pub(super) fn take_all(&mut self) -> Vec<(Arc<OffsetMap>, OffsetMap)> {
        self.take(|_| true)
    }

    fn take(&mut self, is_committable: impl Fn(&mut Poll) -> bool) -> Vec<(Arc<OffsetMap>, OffsetMap)> {
        let mut done: Vec<(Arc<OffsetMap>, OffsetMap)> = Vec::new();
        while let Some(poll) = self.polls.pop_front_if(&is_committable) {
            for (partition, offset) in poll.offsets {
                match done.iter_mut().find(|(known, _)| *known == partition) {
                    Some((_, known)) => *known = offset,
                    None => done.push((partition, offset)),
                }
            }
        }
        done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::SchemaAndValue;
    use crate::record::ConnectRecord;

    fn map(name: &str, value: i64) -> OffsetMap {
        OffsetMap::from_iter([(name.to_owned(), value.into())])
    }

    fn record(partition: i64, offset: Option<i64>) -> SourceRecord {
        SourceRecord {
            record: ConnectRecord::new("t", SchemaAndValue::NULL),
            source_partition: Arc::new(map("file", partition)),
            source_offset: offset.map(|offset| map("position", offset)),
        }
    }

    #[test]
    fn offsets_wait_for_everything_before_them() {
        let mut submitted = Submitted::default();
        let first =
            submitted.add(&[record(1, Some(10)), record(2, Some(5)), record(1, Some(11)), record(1, None)]);
        let second = submitted.add(&[record(1, Some(12))]);
        second.done();
        assert!(submitted.take_done().is_empty());
        (0..4).for_each(|_| first.done());
        let mut done: Vec<_> = submitted
            .take_done()
            .into_iter()
            .map(|(partition, offset)| ((*partition).clone(), offset))
            .collect();
        done.sort_by_key(|(partition, _)| partition["file"].as_i64());
        assert_eq!(done, [(map("file", 1), map("position", 12)), (map("file", 2), map("position", 5))]);
        assert!(submitted.take_done().is_empty());
    }
}
