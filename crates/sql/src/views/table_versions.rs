//! Keeps the rows of a table, to retract them. A key has a version for each partition that it was written to, and they rank as in
//! [`crate::table_store::row`]. A tombstone is kept for a while, because an older version in another partition can be read after it.
//!
//! ```text
//! k | key               → (timestamp | is in the default partition | partition | content)…
//! t | time read | key   → 1, for each tombstone
//! ```

use super::dataflow::Context;
use super::state::{self, Cursor, Store, inconsistent};
use crate::data::codec;
use crate::data::value::Value;
use crate::error::Result;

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
    pub(super) fn emit(self, context: &mut Context<'_>, key: &[Value], count: i64) -> Result<()> {
        match self {
            Self::Row(row) => context.emit(row, count),
            Self::Error(message) => context.fail(key, count, message),
            Self::Tombstone { .. } => Ok(()),
        }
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

fn current(versions: &[Version]) -> Content {
    let latest = versions
        .iter()
        .max_by_key(|version| (version.timestamp, version.is_default_partition, version.partition));
    latest.map_or(Content::Tombstone { read_at: 0 }, |version| version.content.clone())
}

pub(super) fn apply(
    context: &mut Context<'_>,
    key: &[Value],
    version: Version,
    partitions: usize,
) -> Result<()> {
    let key = state::key(context.id, b'k', key);
    let mut versions = load(context.store, &key)?;
    let old = current(&versions);
    versions.retain(|known| known.partition != version.partition);
    versions.push(version);
    let new = current(&versions);
    match new {
        Content::Tombstone { .. } if partitions == 1 => versions.clear(),
        Content::Tombstone { read_at } => {
            let entry = [state::key(context.id, b't', [&Value::Bigint(read_at)]), key.clone()].concat();
            context.store.write(entry, &[Value::Integer(1)])?;
        }
        _ => {}
    }
    context.store.write(key.clone(), &Vec::from_iter(versions.into_iter().flat_map(Version::encode)))?;
    // Equal values, such as both zeros, can differ in their bytes, by which other operators find them.
    if let (Content::Row(old), Content::Row(new)) = (&old, &new)
        && old == new
        && codec::encode(old) == codec::encode(new)
    {
        return Ok(());
    }
    let identity = [Value::Bytes(key.into())];
    old.emit(context, &identity, -1)?;
    new.emit(context, &identity, 1)
}

pub(super) fn forget_tombstones(store: &mut dyn Store, operator: usize, before: i64) -> Result<()> {
    let end = state::key(operator, b't', [&Value::Bigint(before)]);
    let key_start = end.len();
    let mut cursor = Cursor::new(state::key(operator, b't', []), end);
    while let Some((entry, _)) = cursor.next(store)? {
        let key = &entry[key_start..];
        if matches!(current(&load(store, key)?), Content::Tombstone { read_at } if read_at < before) {
            store.put(key.to_vec(), None)?;
        }
        store.put(entry.to_vec(), None)?;
    }
    Ok(())
}
