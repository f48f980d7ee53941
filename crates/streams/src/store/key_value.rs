//! The timestamped key-value store.
//!
//! Changelog: `key → value`. The changelog record's timestamp is the value's timestamp.

use bytes::Bytes;
use client::Record;

use super::engine::{Engine, Order, Visit};
use super::{Log, into_unstamped};
use crate::error::BoxError;

pub(crate) struct KeyValueStore {
    pub(crate) log: Log,
    pub(crate) engine: Box<dyn Engine>,
}

impl KeyValueStore {
    pub(crate) fn new(log: Log, engine: Box<dyn Engine>) -> Self {
        Self { log, engine }
    }

    pub(crate) fn get(&self, key: &[u8]) -> Result<Option<(Bytes, i64)>, BoxError> {
        self.engine.get(key)?.map(into_unstamped).transpose()
    }

    /// Writes a value; `None` deletes the key.
    pub(crate) fn put(
        &mut self,
        outbox: &mut Vec<Record>,
        key: &Bytes,
        value: Option<Bytes>,
        timestamp: i64,
    ) -> Result<(), BoxError> {
        self.restore(key, value.as_ref(), timestamp)?;
        self.log.write(outbox, key.clone(), value, timestamp);
        Ok(())
    }

    pub(crate) fn restore(
        &mut self,
        key: &Bytes,
        value: Option<&Bytes>,
        timestamp: i64,
    ) -> Result<(), BoxError> {
        match value {
            Some(value) => self.engine.put_stamped(key, timestamp, value),
            None => self.engine.delete(key),
        }
    }

    /// Visits the entries of `[from, to)` in the order of their keys' bytes. Values are passed without their
    /// timestamps.
    pub(crate) fn scan(
        &self,
        from: &[u8],
        to: Option<&[u8]>,
        order: Order,
        visit: Visit<'_>,
    ) -> Result<(), BoxError> {
        self.engine.scan(from, to, order, &mut |key, value| visit(key, &value.slice(8.min(value.len())..)))
    }

    /// Collects the entries of `[from, to)` in ascending order.
    pub(crate) fn range(&self, from: &[u8], to: Option<&[u8]>) -> Result<Vec<(Bytes, Bytes)>, BoxError> {
        let mut found = Vec::new();
        self.scan(from, to, Order::Ascending, &mut |key, value| {
            found.push((key.clone(), value.clone()));
            true
        })?;
        Ok(found)
    }
}
