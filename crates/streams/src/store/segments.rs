//! The segments of a window or session store. A segment holds the entries of one time range, so that expired
//! entries are deleted together.
//!
//! ```text
//! 0 | segment i64 | key with its window   the entries
//! 1 | time i64 | …                        the time index, if the store has one
//! ```

use std::collections::BTreeSet;

use super::engine::{Engine, Order};
use crate::error::BoxError;

/// Segments are never shorter than a minute.
const LENGTH_MIN: i64 = 60_000;

pub(super) struct Segments {
    length: i64,
    /// The segments that may have entries. Reads visit only these, however wide their time range is.
    present: BTreeSet<i64>,
}

/// Returns the segment length of a store with this retention.
pub(super) fn length(retention: i64) -> i64 {
    (retention / 2).max(LENGTH_MIN)
}

/// Returns the engine key of an entry. The vector's capacity is exact, so that it becomes `Bytes` without another
/// allocation.
pub(super) fn in_segment(segment: i64, key: &[u8]) -> Vec<u8> {
    in_segment_with(segment, key, &[])
}

pub(super) fn in_segment_with(segment: i64, key: &[u8], suffix: &[u8]) -> Vec<u8> {
    let mut engine_key = Vec::with_capacity(9 + key.len() + suffix.len());
    engine_key.push(0);
    engine_key.extend_from_slice(&segment.to_be_bytes());
    engine_key.extend_from_slice(key);
    engine_key.extend_from_slice(suffix);
    engine_key
}

/// Returns the first time index key of a time.
pub(super) fn index_prefix(time: i64) -> Vec<u8> {
    [&[1][..], &time.max(0).to_be_bytes()].concat()
}

impl Segments {
    /// Finds the segments that the engine holds, with one seek for each.
    pub(super) fn open(engine: &dyn Engine, retention: i64) -> Result<Self, BoxError> {
        let mut present = BTreeSet::<i64>::new();
        loop {
            let (from, mut found) = (in_segment(present.last().map_or(0, |last| last + 1), &[]), None);
            engine.scan(&from, Some(&[1]), Order::Ascending, &mut |engine_key, _| {
                found = engine_key[1..].first_chunk().map(|segment| i64::from_be_bytes(*segment));
                false
            })?;
            match found {
                Some(segment) if present.last().is_none_or(|last| segment > *last) => present.insert(segment),
                _ => return Ok(Self { length: length(retention), present }),
            };
        }
    }

    /// Returns the segment that holds this time.
    pub(super) fn of(&self, time: i64) -> i64 {
        time / self.length
    }

    /// Records that the segment of this time has an entry.
    pub(super) fn add(&mut self, time: i64) {
        self.present.insert(self.of(time));
    }

    /// Returns the segments that may have entries from `first` to `last`, oldest first.
    pub(super) fn between(&self, first: i64, last: i64) -> impl DoubleEndedIterator<Item = i64> {
        let range = (first <= last).then(|| self.present.range(self.of(first)..=self.of(last)));
        range.into_iter().flatten().copied()
    }

    /// Deletes the segments that end before this time.
    pub(super) fn expire(&mut self, engine: &mut dyn Engine, before: i64) -> Result<(), BoxError> {
        let first = self.of(before);
        if self.present.first().is_none_or(|oldest| *oldest >= first) {
            return Ok(());
        }
        self.present = self.present.split_off(&first);
        engine.delete_range(&[0], Some(&in_segment(first, &[])))?;
        engine.delete_range(&[1], Some(&index_prefix(first * self.length)))
    }
}
