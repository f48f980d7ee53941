//! The versioned key-value store: keeps each key's versions for the history retention, for lookups as of a
//! timestamp.
//!
//! ```text
//! changelog   key → value, the record's timestamp is the version's valid-from time
//! engine      length u32 | key | from i64 |  →  0 |  or  1 | value |      0 is a tombstone
//! ```

use bytes::Bytes;
use client::Record;

use super::engine::{Engine, Order};
use super::stream_time::StreamTime;
use super::{Log, number_from_end};
use crate::error::BoxError;

/// The outcome of a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Put {
    /// The value is the key's latest version.
    Latest,
    /// The key has a newer version.
    Older,
    /// The timestamp is outside the history retention, and the value was discarded.
    Expired,
}

pub(crate) struct VersionedStore {
    pub(crate) log: Log,
    pub(crate) engine: Box<dyn Engine>,
    history: i64,
    pub(super) time: StreamTime,
}

impl VersionedStore {
    pub(crate) fn new(log: Log, engine: Box<dyn Engine>, history: i64) -> Result<Self, BoxError> {
        let (time, _) = StreamTime::load(&*engine)?;
        Ok(Self { log, engine, history, time })
    }

    /// Returns the start of the history retention.
    fn oldest(&self) -> i64 {
        self.time.now.saturating_sub(self.history)
    }

    pub(crate) fn put(
        &mut self,
        outbox: &mut Vec<Record>,
        key: &Bytes,
        value: Option<Bytes>,
        timestamp: i64,
    ) -> Result<Put, BoxError> {
        if timestamp < self.oldest() {
            return Ok(Put::Expired);
        }
        self.time.advance(timestamp);
        let put = self.write(key, value.as_ref(), timestamp)?;
        self.log.write(outbox, key.clone(), value, timestamp);
        Ok(put)
    }

    pub(crate) fn restore(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        timestamp: i64,
    ) -> Result<(), BoxError> {
        self.write(key, value, timestamp).map(drop)
    }

    fn write(&mut self, key: &Bytes, value: Option<&Bytes>, timestamp: i64) -> Result<Put, BoxError> {
        self.time.latest = self.time.latest.max(timestamp);
        let engine_key = version_key(key, timestamp);

        let mut has_newer_version = false;
        let next_version = version_key(key, timestamp.saturating_add(1));
        self.engine.scan(
            &next_version,
            Some(&version_key(key, i64::MAX)),
            Order::Ascending,
            &mut |_, _| {
                has_newer_version = true;
                false
            },
        )?;

        let stored = value.map_or_else(|| vec![0], |value| [&[1][..], value].concat());
        self.engine.put(engine_key.into(), stored.into())?;
        self.delete_superseded(key)?;
        Ok(if has_newer_version { Put::Older } else { Put::Latest })
    }

    /// Deletes the versions that were superseded before the history retention starts. No lookup can return
    /// them.
    fn delete_superseded(&mut self, key: &Bytes) -> Result<(), BoxError> {
        let begin = self.oldest();
        let mut valid = None;
        self.engine.scan(
            &version_key(key, 0),
            Some(&version_key(key, begin.max(0))),
            Order::Descending,
            &mut |engine_key, _| {
                valid = Some(engine_key.clone());
                false
            },
        )?;
        valid.map_or(Ok(()), |valid| self.engine.delete_range(&version_key(key, 0), Some(&valid)))
    }

    /// Returns the latest value of a key, and its timestamp.
    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<(Bytes, i64)>, BoxError> {
        self.valid_at(key, i64::MAX - 1)
    }

    /// Returns the version valid at this time. Outside the history retention, only the latest version can be
    /// returned.
    pub(crate) fn get_as_of(&self, key: &[u8], timestamp: i64) -> Result<Option<(Bytes, i64)>, BoxError> {
        if timestamp < self.oldest() {
            return Ok(self.get(key)?.filter(|(_, from)| *from <= timestamp));
        }
        self.valid_at(key, timestamp)
    }

    fn valid_at(&self, key: &[u8], timestamp: i64) -> Result<Option<(Bytes, i64)>, BoxError> {
        let mut found = None;
        let to = version_key(key, timestamp.saturating_add(1));
        self.engine.scan(&version_key(key, 0), Some(&to), Order::Descending, &mut |engine_key, value| {
            found = Some((engine_key.clone(), value.clone()));
            false
        })?;
        match found {
            Some((engine_key, value)) if value.first() == Some(&1) => {
                Ok(Some((value.slice(1..), number_from_end(&engine_key, 8)?)))
            }
            _ => Ok(None),
        }
    }
}

/// Returns the engine key of a key's version.
fn version_key(key: &[u8], timestamp: i64) -> Vec<u8> {
    let mut engine_key = Vec::with_capacity(12 + key.len());
    engine_key.extend_from_slice(&(key.len() as u32).to_be_bytes());
    engine_key.extend_from_slice(key);
    engine_key.extend_from_slice(&timestamp.to_be_bytes());
    engine_key
}
