//! The session store.
//!
//! ```text
//! changelog   key | end i64 | start i64 |  →  value
//! engine      0 | segment i64 | key | end i64 | start i64 |  →  value
//!             1 | end i64 | start i64 | key |  →                only where sessions are read by time
//! ```
//! Invariant: lookups by key never return a session that ended at or before `stream time - retention`, even
//! if it is not yet deleted.

use bytes::Bytes;
use client::Record;

use super::engine::{Engine, Order, note, noted};
use super::{Log, number_from_end};
use crate::error::BoxError;
use crate::window_definitions::Window;

const SEGMENT_MIN: i64 = 60_000;
const SUFFIX: usize = 16;

pub(crate) struct SessionStore {
    pub(crate) log: Log,
    pub(crate) engine: Box<dyn Engine>,
    retention: i64,
    segment: i64,
    by_time: bool,
    /// The highest session end written so far.
    stream_time: i64,
    first_segment: i64,
}

impl SessionStore {
    pub(crate) fn new(log: Log, engine: Box<dyn Engine>, retention: i64, by_time: bool) -> Self {
        let segment = (retention / 2).max(SEGMENT_MIN);
        let [stream_time, _] = noted(&*engine);
        Self { log, engine, retention, segment, by_time, stream_time, first_segment: 0 }
    }

    /// Saves the stream time as store metadata.
    pub(crate) fn note(&mut self) -> Result<(), BoxError> {
        note(&mut *self.engine, [self.stream_time, 0])
    }

    fn oldest(&self) -> i64 {
        (self.stream_time - self.retention + 1).max(0)
    }

    /// Writes a session; `None` deletes it. `timestamp` is the input record's.
    pub(crate) fn put(
        &mut self,
        outbox: &mut Vec<Record>,
        key: &[u8],
        session: Window,
        value: Option<Bytes>,
        timestamp: i64,
    ) -> Result<(), BoxError> {
        let full = Bytes::from([key, &session.end.to_be_bytes(), &session.start.to_be_bytes()].concat());
        self.restore(&full, value.as_ref())?;
        self.log.write(outbox, &full, value, timestamp);
        Ok(())
    }

    pub(crate) fn restore(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), BoxError> {
        let end = number_from_end(key, SUFFIX)?;
        self.stream_time = self.stream_time.max(end);
        self.expire()?;
        let place = in_segment(end / self.segment, key);
        let index = self.by_time.then(|| {
            let (key, times) = key.split_at(key.len() - SUFFIX);
            [&[1], times, key].concat()
        });
        match value {
            Some(_) if end / self.segment < self.first_segment => Ok(()),
            Some(value) => {
                index.map_or(Ok(()), |index| self.engine.put(index.into(), Bytes::new()))?;
                self.engine.put(place.into(), value.clone())
            }
            None => {
                index.map_or(Ok(()), |index| self.engine.delete(&index))?;
                self.engine.delete(&place)
            }
        }
    }

    fn expire(&mut self) -> Result<(), BoxError> {
        let first = (self.stream_time - self.retention).max(0) / self.segment;
        if first > self.first_segment {
            self.first_segment = first;
            self.engine.delete_range(&[0], Some(&in_segment(first, &[])))?;
            if self.by_time {
                let end = (first * self.segment).to_be_bytes();
                self.engine.delete_range(&[1], Some(&[&[1][..], &end].concat()))?;
            }
        }
        Ok(())
    }

    /// The sessions of a key that end at `earliest_end` or later and start at `latest_start` or earlier, by their end.
    pub(crate) fn find(
        &self,
        key: &[u8],
        earliest_end: i64,
        latest_start: i64,
    ) -> Result<Vec<(Window, Bytes)>, BoxError> {
        let earliest_end = earliest_end.max(self.oldest());
        let mut found = Vec::new();
        for segment in earliest_end / self.segment..=self.stream_time.max(0) / self.segment {
            let prefix = in_segment(segment, key);
            let from = [&prefix[..], &earliest_end.to_be_bytes()].concat();
            let to = [&prefix[..], &[0xff]].concat();
            self.engine.scan(&from, Some(&to), Order::Ascending, &mut |place, value| {
                if place.len() == prefix.len() + SUFFIX && place.starts_with(&prefix) {
                    let session = session_of(place);
                    if session.start <= latest_start {
                        found.push((session, value.clone()));
                    }
                }
                true
            })?;
        }
        Ok(found)
    }

    /// The value of one session.
    pub(crate) fn get(&self, key: &[u8], session: Window) -> Result<Option<Bytes>, BoxError> {
        if session.end < self.oldest() {
            return Ok(None);
        }
        self.stored(key, session)
    }

    fn stored(&self, key: &[u8], session: Window) -> Result<Option<Bytes>, BoxError> {
        let full = [key, &session.end.to_be_bytes(), &session.start.to_be_bytes()].concat();
        self.engine.get(&in_segment(session.end / self.segment, &full))
    }

    /// Returns all sessions that end in this range, oldest first, with their keys.
    pub(crate) fn ended(&self, from: i64, to: i64) -> Result<Vec<(Bytes, Window, Bytes)>, BoxError> {
        debug_assert!(self.by_time, "the store has an index by time");
        let place = |end: i64| [&[1][..], &end.to_be_bytes()].concat();
        let mut keys = Vec::new();
        let (from, to) = (place(from), place(to.saturating_add(1)));
        self.engine.scan(&from, Some(&to), Order::Ascending, &mut |place, _| {
            keys.push(place.clone());
            true
        })?;
        let mut found = Vec::with_capacity(keys.len());
        for place in keys {
            let (times, key) = (place.slice(1..1 + SUFFIX), place.slice(1 + SUFFIX..));
            let session = session_of(&times);
            if let Some(value) = self.stored(&key, session)? {
                found.push((key, session, value));
            }
        }
        Ok(found)
    }
}

/// Parses the session window from the end of a store key.
fn session_of(key: &[u8]) -> Window {
    let number = |from_end| number_from_end(key, from_end).expect("its length was checked");
    Window { start: number(8), end: number(SUFFIX) }
}

fn in_segment(segment: i64, key: &[u8]) -> Vec<u8> {
    let mut place = Vec::with_capacity(9 + key.len());
    place.push(0);
    place.extend_from_slice(&segment.to_be_bytes());
    place.extend_from_slice(key);
    place
}
