//! The window store.
//!
//! ```text
//! changelog   key | start i64 | sequence i32 |  →  value
//! engine      0 | segment i64 | key | start i64 | sequence i32 |  →  timestamp i64 | value |
//!             1 | start i64 | key | sequence i32 |  →                   only where windows are read by time
//! ```
//!
//! Invariant: reads never return a window that starts a retention period or more before the store's horizon, even
//! if it is not yet deleted. With a time index, a window that starts exactly then stays visible, because it may only
//! just have closed.

use std::ops::RangeInclusive;

use bytes::Bytes;
use client::Record;

use super::engine::{Engine, Order};
use super::segments::{Segments, in_segment, in_segment_with, index_prefix};
use super::stream_time::StreamTime;
use super::{Log, into_unstamped, number_from_end, unstamped};
use crate::error::BoxError;

/// The length of the window start and the sequence number that follow the key.
const SUFFIX: usize = 12;

fn suffix(start: i64, sequence: [u8; 4]) -> [u8; SUFFIX] {
    let mut suffix = [0; SUFFIX];
    suffix[..8].copy_from_slice(&start.to_be_bytes());
    suffix[8..].copy_from_slice(&sequence);
    suffix
}

pub(crate) struct WindowStore {
    pub(crate) log: Log,
    pub(crate) engine: Box<dyn Engine>,
    retention: i64,
    segments: Segments,
    duplicates: bool,
    by_time: bool,
    sequence: i32,
    pub(super) time: StreamTime,
}

/// A window's value, with its timestamp.
pub(crate) struct WindowEntry {
    pub(crate) start: i64,
    pub(crate) value: Bytes,
    pub(crate) timestamp: i64,
}

impl WindowStore {
    pub(crate) fn new(
        log: Log,
        engine: Box<dyn Engine>,
        retention: i64,
        duplicates: bool,
        by_time: bool,
    ) -> Result<Self, BoxError> {
        let ((time, sequence), segments) =
            (StreamTime::load(&*engine)?, Segments::open(&*engine, retention)?);
        Ok(Self { log, engine, retention, segments, duplicates, by_time, sequence, time })
    }

    pub(super) fn save_time(&mut self) -> Result<(), BoxError> {
        self.time.save(&mut *self.engine, self.sequence)
    }

    /// Returns the highest timestamp of a window. Reads the whole store.
    pub(super) fn highest_timestamp(&self) -> Result<i64, BoxError> {
        let mut highest = self.time.latest;
        self.engine.scan(&[0], Some(&[1]), Order::Ascending, &mut |_, value| {
            highest = highest.max(unstamped(value).map_or(-1, |(_, timestamp)| timestamp));
            true
        })?;
        Ok(highest)
    }

    /// Returns the earliest window start that has not expired.
    pub(crate) fn oldest(&self) -> i64 {
        self.time.horizon().saturating_sub(self.retention).saturating_add((!self.by_time).into()).max(0)
    }

    /// Writes a window; `None` deletes it. If the store retains duplicates, `None` is only written to the
    /// changelog, as in Kafka Streams. Returns `false` if the window has expired.
    pub(crate) fn put(
        &mut self,
        outbox: &mut Vec<Record>,
        key: &[u8],
        value: Option<Bytes>,
        start: i64,
        timestamp: i64,
    ) -> Result<bool, BoxError> {
        if self.duplicates {
            self.sequence = (self.sequence + 1) & i32::MAX;
        }
        let mut window_key = Vec::with_capacity(key.len() + SUFFIX);
        window_key.extend_from_slice(key);
        window_key.extend_from_slice(&start.to_be_bytes());
        window_key.extend_from_slice(&self.sequence.to_be_bytes());
        let window_key = Bytes::from(window_key);

        let changes_nothing = self.duplicates && value.is_none();
        self.time.advance(start);
        let kept = changes_nothing || self.write(&window_key, start, value.as_ref(), timestamp)?;
        if kept {
            self.log.write(outbox, window_key, value, timestamp);
        }
        Ok(kept)
    }

    pub(crate) fn restore(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        timestamp: i64,
    ) -> Result<(), BoxError> {
        let start = number_from_end(key, SUFFIX)?;
        if self.duplicates {
            let sequence = key.last_chunk().expect("it was long enough for the start");
            self.sequence = self.sequence.max(i32::from_be_bytes(*sequence));
        }
        self.write(key, start, value, timestamp).map(drop)
    }

    /// Writes a window to the engine, and deletes expired segments. Returns `false` if the window itself has expired.
    fn write(
        &mut self,
        key: &Bytes,
        start: i64,
        value: Option<&Bytes>,
        timestamp: i64,
    ) -> Result<bool, BoxError> {
        self.time.latest = self.time.latest.max(start);
        let oldest = self.oldest();
        self.segments.expire(&mut *self.engine, oldest)?;
        if start < oldest {
            return Ok(false);
        }

        let engine_key = in_segment(self.segments.of(start), key);
        let index = self.by_time.then(|| time_first(key, start));
        match value {
            Some(value) => {
                self.segments.add(start);
                self.engine.put_stamped(&engine_key, timestamp, value)?;
                index.map_or(Ok(()), |index| self.engine.put(index.into(), Bytes::new()))?;
            }
            None => {
                self.engine.delete(&engine_key)?;
                index.map_or(Ok(()), |index| self.engine.delete(&index))?;
            }
        }
        Ok(true)
    }

    /// Returns the value and the timestamp of one window, unless the window has expired.
    pub(crate) fn fetch_one(&self, key: &[u8], start: i64) -> Result<Option<(Bytes, i64)>, BoxError> {
        if start < self.oldest() {
            return Ok(None);
        }
        let window_key = in_segment_with(self.segments.of(start), key, &suffix(start, [0; 4]));
        self.engine.get(&window_key)?.map(into_unstamped).transpose()
    }

    /// Returns the windows of a key that start in this span of time.
    pub(crate) fn fetch(
        &self,
        key: &[u8],
        starts: RangeInclusive<i64>,
        order: Order,
    ) -> Result<Vec<WindowEntry>, BoxError> {
        let (first, last) = ((*starts.start()).max(self.oldest()), *starts.end());
        let mut found = Vec::new();
        let mut segments = self.segments.between(first, last);
        while let Some(segment) =
            if order == Order::Ascending { segments.next() } else { segments.next_back() }
        {
            // The bounds have the lowest and the highest sequence number, which tells duplicates with the same start
            // apart.
            let bound = |start, sequence| in_segment_with(segment, key, &suffix(start, sequence));
            let (from, to) = (bound(first, [0; 4]), bound(last, [0xff; 4]));
            let prefix = &from[..from.len() - SUFFIX];

            let mut failure = None;
            self.engine.scan(&from, Some(&to), order, &mut |engine_key, value| {
                // The range may include longer keys with the same prefix.
                if engine_key.len() == prefix.len() + SUFFIX && engine_key.starts_with(prefix) {
                    let entry = number_from_end(engine_key, SUFFIX)
                        .and_then(|start| unstamped(value).map(|(value, at)| (start, value, at)));
                    match entry {
                        Ok((start, value, timestamp)) => found.push(WindowEntry { start, value, timestamp }),
                        Err(error) => failure = Some(error),
                    }
                }
                failure.is_none()
            })?;
            failure.map_or(Ok(()), Err)?;
        }
        Ok(found)
    }

    /// Returns all windows that start in this span of time, oldest first, each with its key.
    pub(crate) fn fetch_all(
        &self,
        starts: RangeInclusive<i64>,
    ) -> Result<Vec<(Bytes, WindowEntry)>, BoxError> {
        debug_assert!(self.by_time, "the store has an index by time");
        let first = (*starts.start()).max(self.oldest());
        let mut keys = Vec::new();
        let (from, to) = (index_prefix(first), index_prefix(starts.end().saturating_add(1)));
        self.engine.scan(&from, Some(&to), Order::Ascending, &mut |engine_key, _| {
            keys.push(engine_key.clone());
            true
        })?;

        let mut found = Vec::with_capacity(keys.len());
        for engine_key in keys {
            let start =
                i64::from_be_bytes(*engine_key[1..].first_chunk().ok_or("an index entry without a time")?);
            let key = engine_key.slice(9..engine_key.len() - 4);
            if let Some((value, timestamp)) = self.fetch_one(&key, start)? {
                found.push((key, WindowEntry { start, value, timestamp }));
            }
        }
        Ok(found)
    }

    /// Returns all windows that have not expired, ordered by segment and key.
    pub(crate) fn all(&self) -> Result<Vec<(Bytes, WindowEntry)>, BoxError> {
        let mut entries = Vec::new();
        self.engine.scan(&[0], Some(&[1]), Order::Ascending, &mut |engine_key, value| {
            entries.push((engine_key.clone(), value.clone()));
            true
        })?;

        let mut found = Vec::with_capacity(entries.len());
        for (engine_key, value) in entries {
            let start = number_from_end(&engine_key, SUFFIX)?;
            if start >= self.oldest() {
                let (value, timestamp) = unstamped(&value)?;
                found.push((
                    engine_key.slice(9..engine_key.len() - SUFFIX),
                    WindowEntry { start, value, timestamp },
                ));
            }
        }
        Ok(found)
    }
}

/// Converts `key | start | sequence |` to its time index key.
fn time_first(key: &[u8], start: i64) -> Vec<u8> {
    let mut engine_key = index_prefix(start);
    engine_key.extend_from_slice(&key[..key.len() - SUFFIX]);
    engine_key.extend_from_slice(&key[key.len() - 4..]);
    engine_key
}
