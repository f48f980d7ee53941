//! Time-ordered buffers: one for suppressed table updates, and one for stream records in a join's grace
//! period.
//!
//! ```text
//! changelog   key → context | prior | old | new | buffer time i64 |        lengths are i32, -1 is none, -2 in old means «as prior»
//!             context: timestamp i64 | offset i64 | topic | partition i32 | headers: count i32, then key and value of each |
//! ```
//! Both buffers are in memory and are restored from the start of their changelog.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use client::{Record, RecordHeader};

use super::Log;
use super::stream_time::StreamTime;
use crate::error::BoxError;

/// The record that caused an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cause {
    pub(crate) timestamp: i64,
    pub(crate) offset: i64,
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) headers: Vec<RecordHeader>,
}

/// A buffered change. `prior` is the key's value before its first buffered change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Waiting {
    pub(crate) cause: Cause,
    pub(crate) prior: Option<Bytes>,
    pub(crate) old: Option<Bytes>,
    pub(crate) new: Option<Bytes>,
}

impl Cause {
    /// Returns the size as Kafka Streams computes it, so that byte limits are equivalent.
    fn size(&self) -> usize {
        let headers = self.headers.iter();
        20 + self.topic.len()
            + headers
                .map(|header| header.key.len() + header.value.as_ref().map_or(0, Bytes::len))
                .sum::<usize>()
    }
}

impl Waiting {
    fn size(&self) -> usize {
        let length = |data: &Option<Bytes>| data.as_ref().map_or(0, Bytes::len);
        let old = if self.old == self.prior { 0 } else { length(&self.old) };
        self.cause.size() + length(&self.prior) + old + length(&self.new)
    }

    /// Encodes the change and its buffer time as a changelog value.
    fn write(&self, time: i64) -> Bytes {
        let mut out = Vec::with_capacity(self.size() + 40);
        let nullable = |out: &mut Vec<u8>, data: Option<&[u8]>| {
            out.put_i32(data.map_or(-1, |data| data.len() as i32));
            out.put_slice(data.unwrap_or_default());
        };

        out.put_i64(self.cause.timestamp);
        out.put_i64(self.cause.offset);
        nullable(&mut out, Some(self.cause.topic.as_bytes()));
        out.put_i32(self.cause.partition);
        out.put_i32(self.cause.headers.len() as i32);
        for header in &self.cause.headers {
            nullable(&mut out, Some(&header.key));
            nullable(&mut out, header.value.as_deref());
        }

        nullable(&mut out, self.prior.as_deref());
        match &self.old {
            Some(old) if self.prior.as_ref() == Some(old) => out.put_i32(-2),
            old => nullable(&mut out, old.as_deref()),
        }
        nullable(&mut out, self.new.as_deref());
        out.put_i64(time);
        out.into()
    }

    /// Decodes a changelog value into the change and its buffer time.
    fn read(bytes: &Bytes) -> Result<(Self, i64), BoxError> {
        let mut bytes = bytes.clone();
        let (timestamp, offset) = (bytes.try_get_i64()?, bytes.try_get_i64()?);
        let topic = nullable(&mut bytes)?.ok_or("a buffered record without a topic")?;
        let partition = bytes.try_get_i32()?;
        let mut headers = Vec::new();
        for _ in 0..bytes.try_get_i32()? {
            let key = nullable(&mut bytes)?.ok_or("a header without a key")?;
            headers.push(RecordHeader { key, value: nullable(&mut bytes)? });
        }
        let topic = std::str::from_utf8(&topic)?.into();
        let cause = Cause { timestamp, offset, topic, partition, headers };

        let prior = nullable(&mut bytes)?;
        let old = match bytes.try_get_i32()? {
            -2 => prior.clone(),
            length => sized(&mut bytes, length)?,
        };
        let new = nullable(&mut bytes)?;
        Ok((Self { cause, prior, old, new }, bytes.try_get_i64()?))
    }
}

fn nullable(bytes: &mut Bytes) -> Result<Option<Bytes>, BoxError> {
    let length = bytes.try_get_i32()?;
    sized(bytes, length)
}

fn sized(bytes: &mut Bytes, length: i32) -> Result<Option<Bytes>, BoxError> {
    match usize::try_from(length) {
        Err(_) => Ok(None),
        Ok(length) if length > bytes.remaining() => Err("truncated buffered record".into()),
        Ok(length) => Ok(Some(bytes.split_to(length))),
    }
}

/// The buffer of `suppress`: one change per key, ordered by the time of the key's first buffered change.
pub(crate) struct SuppressBuffer {
    pub(crate) log: Log,
    buffer_times: HashMap<Bytes, i64>,
    waiting: BTreeMap<(i64, Bytes), Waiting>,
    size: usize,
    /// The keys not yet written to the changelog.
    dirty: BTreeSet<Bytes>,
    pub(super) time: StreamTime,
}

/// Version 3 of Kafka Streams' buffer changelog format.
const VERSION: &[u8] = &[3];

impl SuppressBuffer {
    pub(crate) fn new(log: Log) -> Self {
        let (buffer_times, waiting, dirty) = Default::default();
        Self { log, buffer_times, waiting, size: 0, dirty, time: StreamTime::default() }
    }

    pub(crate) fn put(&mut self, time: i64, key: Bytes, mut change: Waiting) {
        if let Some(before) =
            self.buffer_times.get(&key).and_then(|time| self.waiting.get(&(*time, key.clone())))
        {
            change.prior.clone_from(&before.prior);
        }
        self.dirty.insert(key.clone());
        self.insert(time, key, change);
    }

    /// Adds or replaces a key's change. A key keeps the buffer time of its first change.
    fn insert(&mut self, time: i64, key: Bytes, change: Waiting) {
        let time = *self.buffer_times.entry(key.clone()).or_insert(time);
        let cost = 8 + key.len();
        self.size += cost + change.size();
        if let Some(before) = self.waiting.insert((time, key), change) {
            self.size -= cost + before.size();
        }
    }

    /// Returns the value that table lookups see while the key's change is buffered.
    pub(crate) fn prior(&self, key: &Bytes) -> Option<Option<&Bytes>> {
        let time = self.buffer_times.get(key)?;
        self.waiting.get(&(*time, key.clone())).map(|waiting| waiting.prior.as_ref())
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the buffer's size in bytes, as Kafka Streams counts them.
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Returns the buffer time of the oldest change.
    pub(crate) fn oldest(&self) -> Option<i64> {
        self.waiting.first_key_value().map(|((time, _), _)| *time)
    }

    /// Removes and returns the oldest change.
    pub(crate) fn pop(&mut self) -> Option<(Bytes, Waiting)> {
        let ((_, key), change) = self.waiting.pop_first()?;
        self.buffer_times.remove(&key);
        self.size -= 8 + key.len() + change.size();
        self.dirty.insert(key.clone());
        Some((key, change))
    }

    /// Writes a changelog record for each key that has changed since the last flush.
    pub(crate) fn flush(&mut self, outbox: &mut Vec<Record>) {
        for key in std::mem::take(&mut self.dirty) {
            let time = self.buffer_times.get(&key).copied();
            let waiting = time.and_then(|time| Some((time, self.waiting.get(&(time, key.clone()))?)));
            let headers = waiting.map(|_| RecordHeader::new("v", VERSION)).into_iter().collect();
            let value = waiting.map(|(time, change)| change.write(time));
            self.log.write_with(outbox, key, value, None, headers);
        }
    }

    pub(crate) fn restore(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), BoxError> {
        match value {
            Some(value) => {
                let (change, time) = Waiting::read(value)?;
                self.time.latest = self.time.latest.max(change.cause.timestamp);
                self.insert(time, key.clone(), change);
            }
            None => {
                if let Some(time) = self.buffer_times.remove(key)
                    && let Some(change) = self.waiting.remove(&(time, key.clone()))
                {
                    self.size -= 8 + key.len() + change.size();
                }
            }
        }
        Ok(())
    }
}

/// Buffers stream records for the grace period of a join with a versioned table.
pub(crate) struct WaitingBuffer {
    pub(crate) log: Log,
    grace: i64,
    pub(super) time: StreamTime,
    sequence: i32,
    waiting: BTreeMap<Bytes, Waiting>,
}

impl WaitingBuffer {
    pub(crate) fn new(log: Log, grace: i64) -> Self {
        Self { log, grace, time: StreamTime::default(), sequence: 0, waiting: BTreeMap::new() }
    }

    /// Buffers a record. Returns `false` if its grace period has already passed.
    pub(crate) fn put(&mut self, outbox: &mut Vec<Record>, key: &[u8], value: Bytes, cause: Cause) -> bool {
        let time = cause.timestamp;
        if self.time.now.saturating_sub(self.grace) > time {
            return false;
        }
        self.time.advance(time);

        self.sequence = (self.sequence + 1) & i32::MAX;
        // Kafka's time-first window key: 0 | time | key | sequence.
        let store_key = [&[0][..], &time.to_be_bytes(), key, &self.sequence.to_be_bytes()].concat();
        let store_key = Bytes::from(store_key);
        let waiting = Waiting { cause, prior: None, old: None, new: Some(value) };
        self.log.write_with(outbox, store_key.clone(), Some(waiting.write(0)), None, Vec::new());
        self.waiting.insert(store_key, waiting);
        true
    }

    /// Removes and returns the next record whose grace period has passed, with its key.
    pub(crate) fn pop(&mut self, outbox: &mut Vec<Record>) -> Option<(Bytes, Waiting)> {
        let (store_key, waiting) = self.waiting.first_key_value()?;
        if waiting.cause.timestamp > self.time.now.saturating_sub(self.grace) {
            return None;
        }
        let store_key = store_key.clone();
        let waiting = self.waiting.remove(&store_key)?;
        self.log.write_with(outbox, store_key.clone(), None, None, Vec::new());
        Some((store_key.slice(9..store_key.len() - 4), waiting))
    }

    pub(crate) fn restore(&mut self, key: &Bytes, value: Option<&Bytes>) -> Result<(), BoxError> {
        match value {
            Some(value) => {
                let (waiting, _) = Waiting::read(value)?;
                self.time.latest = self.time.latest.max(waiting.cause.timestamp);
                self.sequence =
                    self.sequence.max(key.last_chunk().map_or(0, |bytes| i32::from_be_bytes(*bytes)));
                self.waiting.insert(key.clone(), waiting);
            }
            None => {
                self.waiting.remove(key);
            }
        }
        Ok(())
    }
}
