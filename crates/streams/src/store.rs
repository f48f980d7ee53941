//! State stores: a task's serialized local state, backed by changelog topics.
//!
//! ```text
//! node ──► key_value, window, session, versioned, buffer ──► engine (memory, disk)
//!                            └──► outbox: a record for the changelog topic, in Kafka's layout
//! ```
//! Invariant: every write to a logged store is also added to the outbox, and replaying the changelog
//! reproduces the store.

pub(crate) mod disk;
pub(crate) mod engine;
pub(crate) mod key_value;
mod segments;
pub(crate) mod session;
pub(crate) mod standalone;
mod stream_time;
pub(crate) mod time_ordered_buffer;
pub(crate) mod versioned;
pub(crate) mod window;
mod write_buffer;

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use client::{Record, RecordHeader};

use crate::error::{BoxError, Error, Result};
use crate::window_definitions::ms;
use engine::Engine;
use key_value::KeyValueStore;
use session::SessionStore;
use stream_time::StreamTime;
use time_ordered_buffer::{SuppressBuffer, WaitingBuffer};
use versioned::VersionedStore;
use window::WindowStore;

/// How much longer than its store a changelog retains records: one day, in milliseconds.
pub(crate) const CHANGELOG_EXTRA_RETENTION: i64 = 24 * 3600 * 1000;

/// The store type and its retention. `by_time` adds an index for reading windows by time, and `duplicates` keeps
/// several values per key and time. `Waiting` is the grace-period buffer of a stream-table join.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Layout {
    KeyValue,
    Versioned { history: i64 },
    Window { retention: i64, duplicates: bool, by_time: bool, windows: WindowShape },
    Session { retention: i64, by_time: bool, gap: i64 },
    Suppress,
    Waiting { grace: i64 },
}

/// The windows whose start times are in a store's keys.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum WindowShape {
    /// The keys have the timestamps of records, or times that a custom processor chooses.
    Points,
    Time {
        size: i64,
        advance: i64,
    },
    Sliding {
        difference: i64,
    },
}

impl Layout {
    /// Describes what the entries mean. State that was built under another definition gives wrong results.
    /// The text is hashed into stored data, so it must not change.
    pub(crate) fn definition(&self) -> String {
        match *self {
            // A table may become versioned, since both have the same changelog.
            Self::KeyValue | Self::Versioned { .. } => "table".to_owned(),
            Self::Window { windows: WindowShape::Points, .. } => "points".to_owned(),
            Self::Window { windows: WindowShape::Time { size, advance }, .. } => {
                format!("time {size} {advance}")
            }
            Self::Window { windows: WindowShape::Sliding { difference }, .. } => {
                format!("sliding {difference}")
            }
            Self::Session { gap, .. } => format!("session {gap}"),
            Self::Suppress => "suppress".to_owned(),
            Self::Waiting { .. } => "waiting".to_owned(),
        }
    }

    /// Whether the changelog's retention deletes records that the store no longer needs.
    pub(crate) fn expires(&self) -> bool {
        matches!(self, Self::Window { .. } | Self::Session { .. })
    }

    /// Returns for how long the changelog must keep a record, if the store's entries [expire](Self::expires).
    pub(crate) fn changelog_retention(&self) -> Option<i64> {
        match self {
            Self::Window { retention, .. } | Self::Session { retention, .. } => {
                Some(retention.saturating_add(CHANGELOG_EXTRA_RETENTION))
            }
            _ => None,
        }
    }

    /// Describes the arrangement of the engine's keys. A state file can be read only with the key format that wrote
    /// it.
    pub(crate) fn key_format(&self) -> String {
        match *self {
            Self::KeyValue | Self::Suppress | Self::Waiting { .. } => "key-value".to_owned(),
            Self::Versioned { .. } => "versioned".to_owned(),
            Self::Window { retention, duplicates, by_time, .. } => {
                format!(
                    "window segment={} duplicates={duplicates} index={by_time}",
                    segments::length(retention)
                )
            }
            Self::Session { retention, by_time, .. } => {
                format!("session segment={} index={by_time}", segments::length(retention))
            }
        }
    }
}

/// The storage engine of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Memory,
    Disk,
    /// The application's default store type.
    Default,
}

/// A store's definition in the topology.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StoreSpec {
    pub(crate) name: String,
    pub(crate) layout: Layout,
    pub(crate) kind: Kind,
    pub(crate) logged: bool,
}

/// Options for a DSL operator's state store: its name for interactive queries, its storage and its retention.
///
/// A name alone is enough: `table.materialized("totals")`.
#[derive(Clone, Debug)]
pub struct Materialized {
    pub(crate) name: Option<String>,
    pub(crate) kind: Kind,
    pub(crate) logged: bool,
    pub(crate) retention: Option<i64>,
    pub(crate) history: Option<i64>,
}

impl Default for Materialized {
    fn default() -> Self {
        Self { name: None, kind: Kind::Default, logged: true, retention: None, history: None }
    }
}

impl Materialized {
    /// Creates options for a store with this name.
    pub fn named(name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..Self::default() }
    }

    /// Uses an in-memory store, overriding the application's default.
    pub fn in_memory(mut self) -> Self {
        self.kind = Kind::Memory;
        self
    }

    /// Uses a persistent store, overriding the application's default.
    pub fn on_disk(mut self) -> Self {
        self.kind = Kind::Disk;
        self
    }

    /// Disables the changelog. The state is lost when its task migrates.
    pub fn without_logging(mut self) -> Self {
        self.logged = false;
        self
    }

    /// Sets the retention period of a windowed store. It must cover the window size plus the grace period.
    pub fn retention(mut self, retention: Duration) -> Self {
        self.retention = Some(ms(retention));
        self
    }

    /// Makes the store versioned, with this history retention. Joins then see the value as of each record's
    /// timestamp.
    pub fn versioned(mut self, history: Duration) -> Self {
        self.history = Some(ms(history));
        self
    }
}

impl From<&str> for Materialized {
    fn from(name: &str) -> Self {
        Self::named(name)
    }
}

impl From<String> for Materialized {
    fn from(name: String) -> Self {
        Self::named(name)
    }
}

/// A store's changelog writer.
#[derive(Clone, Debug)]
pub(crate) struct Log {
    /// The store's name.
    pub(crate) store: Arc<str>,
    /// The changelog topic. Serdes receive this name even if logging is disabled.
    pub(crate) topic: Arc<str>,
    pub(crate) partition: i32,
    pub(crate) enabled: bool,
    /// Whether the topic restores the store. A source topic can, although the store does not write it.
    pub(crate) is_restored: bool,
}

impl Log {
    pub(crate) fn write(&self, outbox: &mut Vec<Record>, key: Bytes, value: Option<Bytes>, timestamp: i64) {
        self.write_with(outbox, key, value, Some(timestamp), Vec::new());
    }

    /// Adds a changelog record. Without a timestamp the producer assigns one, as for Kafka Streams' buffers.
    pub(crate) fn write_with(
        &self,
        outbox: &mut Vec<Record>,
        key: Bytes,
        value: Option<Bytes>,
        timestamp: Option<i64>,
        headers: Vec<RecordHeader>,
    ) {
        if self.enabled {
            let mut record = Record::new(self.topic.clone()).partition(self.partition);
            (record.key, record.value) = (Some(key), value);
            (record.timestamp, record.headers) = (timestamp, headers);
            outbox.push(record);
        }
    }
}

/// One of a task's stores.
pub(crate) enum StateStore {
    KeyValue(KeyValueStore),
    Versioned(VersionedStore),
    Window(WindowStore),
    Session(SessionStore),
    Suppress(SuppressBuffer),
    Waiting(WaitingBuffer),
}

macro_rules! as_kind {
    ($($name:ident: $kind:ident($type:ty);)+) => {$(
        pub(crate) fn $name(&mut self) -> &mut $type {
            match self {
                Self::$kind(store) => store,
                other => panic!("store {} is another kind of store", other.log().store),
            }
        }
    )+};
}

impl StateStore {
    pub(crate) fn new(spec: &StoreSpec, log: Log, engine: Box<dyn Engine>) -> Result<Self> {
        let failed = |source| Error::store(&spec.name, source);
        Ok(match spec.layout {
            Layout::KeyValue => Self::KeyValue(KeyValueStore::new(log, engine)),
            Layout::Versioned { history } => {
                Self::Versioned(VersionedStore::new(log, engine, history).map_err(failed)?)
            }
            Layout::Window { retention, duplicates, by_time, .. } => {
                Self::Window(WindowStore::new(log, engine, retention, duplicates, by_time).map_err(failed)?)
            }
            Layout::Session { retention, by_time, .. } => {
                Self::Session(SessionStore::new(log, engine, retention, by_time).map_err(failed)?)
            }
            Layout::Suppress => Self::Suppress(SuppressBuffer::new(log)),
            Layout::Waiting { grace } => Self::Waiting(WaitingBuffer::new(log, grace)),
        })
    }

    /// Creates an empty in-memory store.
    pub(crate) fn in_memory(spec: &StoreSpec, log: Log) -> Self {
        Self::new(spec, log, Box::new(engine::Memory::default())).expect("reading an empty map cannot fail")
    }

    /// Returns the store's stream time, unless nothing in it depends on time.
    pub(crate) fn time(&mut self) -> Option<&mut StreamTime> {
        match self {
            Self::KeyValue(_) => None,
            Self::Versioned(store) => Some(&mut store.time),
            Self::Window(store) => Some(&mut store.time),
            Self::Session(store) => Some(&mut store.time),
            Self::Suppress(store) => Some(&mut store.time),
            Self::Waiting(store) => Some(&mut store.time),
        }
    }

    /// Advances the stream time to the highest restored timestamp, but not beyond `limit`. This is for state whose
    /// stream time was not committed, such as the state of Kafka Streams and of earlier releases.
    pub(crate) fn derive_time(&mut self, limit: i64) -> Result<()> {
        let highest = match self {
            Self::Window(store) => {
                store.highest_timestamp().map_err(|source| Error::store(&store.log.store, source))?
            }
            _ => -1,
        };
        if let Some(time) = self.time() {
            time.advance(highest.max(time.latest).min(limit));
        }
        Ok(())
    }

    as_kind! {
        key_value: KeyValue(KeyValueStore);
        window: Window(WindowStore);
        session: Session(SessionStore);
        suppress: Suppress(SuppressBuffer);
        waiting: Waiting(WaitingBuffer);
    }

    pub(crate) fn log(&self) -> &Log {
        match self {
            Self::KeyValue(store) => &store.log,
            Self::Versioned(store) => &store.log,
            Self::Window(store) => &store.log,
            Self::Session(store) => &store.log,
            Self::Suppress(store) => &store.log,
            Self::Waiting(store) => &store.log,
        }
    }

    /// Whether only the last changelog record of a key matters.
    pub(crate) fn is_cacheable(&self) -> bool {
        matches!(self, Self::KeyValue(_) | Self::Session(_) | Self::Window(_))
    }

    fn engine(&mut self) -> Option<&mut dyn Engine> {
        match self {
            Self::KeyValue(store) => Some(&mut *store.engine),
            Self::Versioned(store) => Some(&mut *store.engine),
            Self::Window(store) => Some(&mut *store.engine),
            Self::Session(store) => Some(&mut *store.engine),
            Self::Suppress(_) | Self::Waiting(_) => None,
        }
    }

    /// Applies a changelog record.
    pub(crate) fn restore(&mut self, record: &Restored) -> Result<()> {
        let Some(key) = &record.key else { return Ok(()) };
        let restored = match self {
            Self::KeyValue(store) => store.restore(key, record.value.as_ref(), record.timestamp),
            Self::Versioned(store) => store.restore(key, record.value.as_ref(), record.timestamp),
            Self::Window(store) => store.restore(key, record.value.as_ref(), record.timestamp),
            Self::Session(store) => store.restore(key, record.value.as_ref()),
            Self::Suppress(store) => store.restore(key, record.value.as_ref()),
            Self::Waiting(store) => store.restore(key, record.value.as_ref()),
        };
        restored.map_err(|source| Error::store(&self.log().store, source))
    }

    /// Writes the changelog records that are deferred until a commit.
    pub(crate) fn flush(&mut self, outbox: &mut Vec<Record>) {
        if let Self::Suppress(store) = self {
            store.flush(outbox);
        }
    }

    /// Persists an on-disk store, with the changelog offset that it reflects.
    pub(crate) fn commit(&mut self, offset: i64) -> Result<()> {
        let saved = match self {
            Self::Window(store) => store.save_time(),
            Self::Session(store) => store.time.save(&mut *store.engine, 0),
            Self::Versioned(store) => store.time.save(&mut *store.engine, 0),
            Self::KeyValue(_) | Self::Suppress(_) | Self::Waiting(_) => Ok(()),
        };
        let committed = saved.and_then(|()| self.engine().map_or(Ok(()), |engine| engine.commit(offset)));
        committed.map_err(|source| Error::store(&self.log().store, source))
    }

    /// Whether a restart before the next checkpoint would have to restore the whole store.
    pub(crate) fn is_ahead(&mut self) -> bool {
        self.engine().is_some_and(|engine| engine.is_ahead())
    }

    /// Returns the checkpointed changelog offset, from which restoration resumes.
    pub(crate) fn committed(&mut self) -> Option<i64> {
        self.engine().and_then(|engine| engine.committed())
    }
}

/// A changelog record to restore.
#[derive(Clone, Debug)]
pub(crate) struct Restored {
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    pub(crate) timestamp: i64,
}

/// Prefixes a value with its timestamp, as Kafka's timestamped stores do: `timestamp i64 | value |`.
pub(crate) fn stamped(timestamp: i64, value: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(8 + value.len());
    bytes.extend_from_slice(&timestamp.to_be_bytes());
    bytes.extend_from_slice(value);
    bytes.into()
}

/// Splits a stored value into the value and its timestamp.
pub(crate) fn unstamped(bytes: &Bytes) -> Result<(Bytes, i64), BoxError> {
    into_unstamped(bytes.clone())
}

pub(crate) fn into_unstamped(mut bytes: Bytes) -> Result<(Bytes, i64), BoxError> {
    let timestamp = bytes.try_get_i64().map_err(|_| "a stored value without a timestamp")?;
    Ok((bytes, timestamp))
}

/// Reads the `i64` that starts `from_end` bytes before the end of a store key.
pub(crate) fn number_from_end(key: &[u8], from_end: usize) -> Result<i64, BoxError> {
    let bytes = key.len().checked_sub(from_end).and_then(|at| key[at..].first_chunk());
    Ok(i64::from_be_bytes(*bytes.ok_or("a key that is too short for its window")?))
}
