//! Keeps the rows of a table, to retract them. A key has a version for each partition that it was written to, and they rank as in
//! [`crate::storage::table_store::row`]. A tombstone is kept for a while, because an older version in another partition can be read after it.
//!
//! ```text
//! k | key               → (timestamp | is in the default partition | partition | content)…
//! t | time read | key   → 1, for each tombstone
//! ```
//! Invariant: a join refers to a row only while that version is stored. So its retraction passes the joins before it is replaced.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;

use super::dataflow::{BATCH_BYTES, BATCH_ROWS, Context, Delta};
use super::state::{self, Cursor, KEY_HEADER_BYTES, Store, inconsistent};
use crate::data::codec;
use crate::data::value::{Value, memory_size};
use crate::error::Result;

const ROWS: u8 = b'k';
const TOMBSTONES: u8 = b't';

#[derive(Clone)]
pub(super) enum Content {
    Row(Vec<Value>),
    Error(String),
    Tombstone { read_at: i64 },
}

pub(super) struct Version {
    pub(super) timestamp: i64,
    pub(super) is_default_partition: bool,
    pub(super) partition: i32,
    pub(super) content: Content,
}

impl Content {
    /// Emits a row, or records an error. `key` is the store key of the row's entry, if the row belongs to a table.
    pub(super) fn emit(self, context: &mut Context<'_>, key: Option<&Bytes>, count: i64) -> Result<()> {
        match self {
            Self::Row(row) => {
                let table_key =
                    key.filter(|_| context.is_referred_to()).map(|key| key.slice(KEY_HEADER_BYTES..));
                context.emit_delta(Delta { row, count, table_key })
            }
            Self::Error(message) => context.fail(key.cloned().map(Value::Bytes).as_slice(), count, message),
            Self::Tombstone { .. } => Ok(()),
        }
    }

    /// Whether both are the same row. The bytes are compared too, because other operators find rows by their bytes,
    /// and equal values such as both zeros can differ in them.
    fn is_same_row(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Row(a), Self::Row(b)) if a == b && codec::encode(a) == codec::encode(b))
    }

    fn memory_size(&self) -> usize {
        if let Self::Row(row) = self { memory_size(row) } else { 0 }
    }
}

impl Version {
    fn encode(self) -> [Value; 4] {
        let content = match self.content {
            Content::Row(row) => Value::Struct(row.into()),
            Content::Error(message) => Value::text(message),
            Content::Tombstone { read_at } => Value::Bigint(read_at),
        };
        [
            Value::Bigint(self.timestamp),
            Value::Boolean(self.is_default_partition),
            Value::Integer(self.partition),
            content,
        ]
    }

    fn decode(values: &[Value]) -> Option<Self> {
        let [
            Value::Bigint(timestamp),
            Value::Boolean(is_default_partition),
            Value::Integer(partition),
            ref content,
        ] = *values
        else {
            return None;
        };
        let content = match content {
            Value::Struct(row) => Content::Row(row.to_vec()),
            Value::String(message) => Content::Error(message.to_string()),
            other => Content::Tombstone { read_at: other.as_i64()? },
        };
        Some(Self { timestamp, is_default_partition, partition, content })
    }
}

fn load(store: &dyn Store, key: &[u8]) -> Result<Vec<Version>> {
    store
        .read(key)?
        .chunks(4)
        .map(Version::decode)
        .collect::<Option<_>>()
        .ok_or_else(|| inconsistent("a row of a table"))
}

fn latest(versions: &[Version]) -> Option<&Content> {
    let rank = |version: &&Version| (version.timestamp, version.is_default_partition, version.partition);
    versions.iter().max_by_key(rank).map(|version| &version.content)
}

fn current(versions: &[Version]) -> Content {
    latest(versions).cloned().unwrap_or(Content::Tombstone { read_at: 0 })
}

/// Returns the row that a join refers to.
pub(super) fn row(store: &dyn Store, scan: usize, table_key: &[u8]) -> Result<Vec<Value>> {
    match current(&load(store, &[&state::key(scan, ROWS, []), table_key].concat())?) {
        Content::Row(row) => Ok(row),
        _ => Err(inconsistent("a join refers to a missing row")),
    }
}

struct Change {
    old: Content,
    versions: Vec<Version>,
}

/// Versions that have been read, and are neither stored nor emitted yet.
#[derive(Default)]
pub(super) struct Changes {
    by_key: BTreeMap<Vec<u8>, Change>,
    bytes: usize,
}

impl Changes {
    /// Adds a version of a key, which replaces the key's earlier version from the same partition. `partitions` is the
    /// number of the topic's partitions.
    pub(super) fn add(
        &mut self,
        context: &mut Context<'_>,
        key: &[Value],
        version: Version,
        partitions: usize,
    ) -> Result<()> {
        let key = state::key(context.id, ROWS, key);
        let change = match self.by_key.entry(key.clone()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                let versions = load(context.store, &key)?;
                let old = current(&versions);
                self.bytes += old.memory_size();
                entry.insert(Change { old, versions })
            }
        };

        self.bytes += version.content.memory_size();
        change.versions.retain(|known| known.partition != version.partition);
        change.versions.push(version);

        // With one partition, no older version can follow a tombstone, so the key is forgotten at once.
        match latest(&change.versions) {
            Some(Content::Tombstone { .. }) if partitions == 1 => change.versions.clear(),
            Some(Content::Tombstone { read_at }) => {
                let entry = [state::key(context.id, TOMBSTONES, [&Value::Bigint(*read_at)]), key].concat();
                context.store.write(entry, &[Value::Integer(1)])?;
            }
            _ => {}
        }

        // Changes are collected only for a join that refers to the rows. Otherwise a retraction stays beside its
        // addition, so that an aggregate applies both at once.
        let collects = context.is_referred_to() && self.by_key.len() < BATCH_ROWS && self.bytes < BATCH_BYTES;
        if collects { Ok(()) } else { self.apply(context) }
    }

    pub(super) fn apply(&mut self, context: &mut Context<'_>) -> Result<()> {
        let mut additions = Vec::new();
        for (key, Change { old, versions }) in std::mem::take(self).by_key {
            let key = Bytes::from(key);
            let new = Some(current(&versions)).filter(|new| !new.is_same_row(&old));
            if new.is_some() {
                old.emit(context, Some(&key), -1)?;
            }
            additions.push((key, versions, new));
        }

        // The retractions must pass the joins while the old versions are still stored.
        if context.is_referred_to() {
            context.pass_on()?;
        }

        for (key, versions, new) in additions {
            context
                .store
                .write(key.to_vec(), &Vec::from_iter(versions.into_iter().flat_map(Version::encode)))?;
            if let Some(new) = new {
                new.emit(context, Some(&key), 1)?;
            }
        }
        Ok(())
    }
}

pub(super) fn forget_tombstones(store: &mut dyn Store, operator: usize, before: i64) -> Result<()> {
    let end = state::key(operator, TOMBSTONES, [&Value::Bigint(before)]);
    let key_start = end.len();
    let mut cursor = Cursor::new(state::key(operator, TOMBSTONES, []), end);
    while let Some((entry, _)) = cursor.next(store)? {
        let key = &entry[key_start..];
        if matches!(current(&load(store, key)?), Content::Tombstone { read_at } if read_at < before) {
            store.put(key.to_vec(), None)?;
        }
        store.put(entry.to_vec(), None)?;
    }
    Ok(())
}
