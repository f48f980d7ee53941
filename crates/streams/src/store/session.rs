//! The session store.
//!
//! ```text
//! changelog   key | end i64 | start i64 |  →  value
//! engine      0 | segment i64 | key | end i64 | start i64 |  →  value
//!             1 | end i64 | start i64 | key |  →                only where sessions are read by time
//! ```
//! Invariant: lookups by key never return a session that ended a retention period or more before the store's
//! horizon, even if it is not yet deleted.

use bytes::Bytes;
use client::Record;

use super::engine::{Engine, Order};
use super::segments::{Segments, in_segment};
use super::stream_time::StreamTime;
use super::{Log, number_from_end};
use crate::error::BoxError;
use crate::window_definitions::Window;

/// The length of the end and the start that follow the key.
const SUFFIX: usize = 16;

pub(crate) struct SessionStore {
    pub(crate) log: Log,
    pub(crate) engine: Box<dyn Engine>,
    retention: i64,
    segments: Segments,
    by_time: bool,
    pub(super) time: StreamTime,
}

impl SessionStore {
    pub(crate) fn new(
        log: Log,
        engine: Box<dyn Engine>,
        retention: i64,
        by_time: bool,
    ) -> Result<Self, BoxError> {
        let ((time, _), segments) = (StreamTime::load(&*engine)?, Segments::open(&*engine, retention)?);
        Ok(Self { log, engine, retention, segments, by_time, time })
    }

    /// Returns the earliest session end that has not expired.
    fn oldest(&self) -> i64 {
        self.time.horizon().saturating_sub(self.retention).saturating_add(1).max(0)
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
        let session_key =
            Bytes::from([key, &session.end.to_be_bytes(), &session.start.to_be_bytes()].concat());
        self.time.advance(session.end);
        self.restore(&session_key, value.as_ref())?;
        self.log.write(outbox, session_key, value, timestamp);
        Ok(())
    }

    pub(crate) fn restore(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), BoxError> {
        let end = number_from_end(key, SUFFIX)?;
        self.time.latest = self.time.latest.max(end);

        // A session that ends exactly at the retention's limit has yet to be emitted.
        let kept_from = (self.oldest() - 1).max(0);
        self.segments.expire(&mut *self.engine, kept_from)?;

        let engine_key = in_segment(self.segments.of(end), key);
        let index = self.by_time.then(|| {
            let (key, times) = key.split_at(key.len() - SUFFIX);
            [&[1], times, key].concat()
        });
        match value {
            Some(_) if self.segments.of(end) < self.segments.of(kept_from) => Ok(()),
            Some(value) => {
                self.segments.add(end);
                index.map_or(Ok(()), |index| self.engine.put(index.into(), Bytes::new()))?;
                self.engine.put(engine_key.into(), value.clone())
            }
            None => {
                index.map_or(Ok(()), |index| self.engine.delete(&index))?;
                self.engine.delete(&engine_key)
            }
        }
    }

    /// Returns the sessions of a key that end at `earliest_end` or later and start at `latest_start` or earlier,
    /// ordered by their end.
    pub(crate) fn find(
        &self,
        key: &[u8],
        earliest_end: i64,
        latest_start: i64,
    ) -> Result<Vec<(Window, Bytes)>, BoxError> {
        let earliest_end = earliest_end.max(self.oldest());
        let mut found = Vec::new();
        for segment in self.segments.between(earliest_end, i64::MAX) {
            let prefix = in_segment(segment, key);
            let from = [&prefix[..], &earliest_end.to_be_bytes()].concat();
            let to = [&prefix[..], &[0xff]].concat();
            self.engine.scan(&from, Some(&to), Order::Ascending, &mut |engine_key, value| {
                if engine_key.len() == prefix.len() + SUFFIX && engine_key.starts_with(&prefix) {
                    let session = session_of(engine_key);
                    if session.start <= latest_start {
                        found.push((session, value.clone()));
                    }
                }
                true
            })?;
        }
        Ok(found)
    }

    /// Returns the value of one session, unless the session has expired.
    pub(crate) fn get(&self, key: &[u8], session: Window) -> Result<Option<Bytes>, BoxError> {
        if session.end < self.oldest() {
            return Ok(None);
        }
        self.stored(key, session)
    }

    fn stored(&self, key: &[u8], session: Window) -> Result<Option<Bytes>, BoxError> {
        let session_key = [key, &session.end.to_be_bytes(), &session.start.to_be_bytes()].concat();
        self.engine.get(&in_segment(self.segments.of(session.end), &session_key))
    }

    /// Returns all sessions that end in this range, oldest first, with their keys.
    pub(crate) fn ended(&self, from: i64, to: i64) -> Result<Vec<(Bytes, Window, Bytes)>, BoxError> {
        debug_assert!(self.by_time, "the store has an index by time");
        let index_prefix = |end: i64| [&[1][..], &end.to_be_bytes()].concat();
        let mut keys = Vec::new();
        let (from, to) = (index_prefix(from), index_prefix(to.saturating_add(1)));
        self.engine.scan(&from, Some(&to), Order::Ascending, &mut |index_key, _| {
            keys.push(index_key.clone());
            true
        })?;

        let mut found = Vec::with_capacity(keys.len());
        for index_key in keys {
            let (times, key) = (index_key.slice(1..1 + SUFFIX), index_key.slice(1 + SUFFIX..));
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
