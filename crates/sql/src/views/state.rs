//! The one ordered store that holds all state of a view.
//!
//! ```text
//! key    operator u16 | section u8 | as the operator's file says      parts that are searched or ordered are sort keys
//! value  values in the encoding of data/codec.rs
//! ```

use bytes::Bytes;
use standard_sql::views::SortKey;

use crate::data::sort_key::Order;
use crate::data::value::Value;
use crate::data::{codec, sort_key};
use crate::error::{Error, Result};

/// The operator of the entries that belong to the whole view.
pub(crate) const VIEW: usize = u16::MAX as usize;
/// The length of the operator and the section at the start of each key.
pub(super) const KEY_HEADER_BYTES: usize = 3;
const PAGE_ENTRIES: usize = 1024;

/// A map with a fast hasher, for the maps that each row passes through.
pub(crate) type FastMap<K, V> = std::collections::HashMap<K, V, foldhash::fast::RandomState>;

/// Where a view keeps its state and sends its results. Both must be committed together.
pub(crate) trait Store {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>>;
    /// `None` deletes the key.
    fn put(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<()>;
    /// Returns the first `count` entries of `[from, to)`.
    fn range(&self, from: &[u8], to: &[u8], count: usize) -> Result<Vec<(Bytes, Bytes)>>;
    /// Writes a record to the view's topic.
    fn publish(&mut self, key: Option<String>, value: Option<String>) -> Result<()>;
}

/// Returns the error for state that contradicts itself. The error stops the view.
pub(crate) fn inconsistent(what: impl std::fmt::Display) -> Error {
    Error::statement(format!("Its state is inconsistent ({what}). Drop it and create it again."))
}

pub(crate) fn key<'a>(operator: usize, section: u8, values: impl IntoIterator<Item = &'a Value>) -> Vec<u8> {
    let mut key = Vec::with_capacity(64);
    key.extend((operator as u16).to_be_bytes());
    key.push(section);
    for value in values {
        sort_key::put(&mut key, value);
    }
    key
}

/// Appends the sort keys of some columns of a row.
pub(super) fn put_sort_keys(key: &mut Vec<u8>, order: impl IntoIterator<Item = SortKey>, row: &[Value]) {
    for SortKey { column, is_descending, nulls_first } in order {
        sort_key::put_ordered(key, &row[column], Order { is_descending, nulls_first });
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<Vec<Value>> {
    codec::decode(bytes).map_err(inconsistent)
}

/// Returns the integer at `index` of an entry, or 0 if there is none.
pub(super) fn number(values: &[Value], index: usize) -> i64 {
    values.get(index).and_then(Value::as_i64).unwrap_or(0)
}

/// Adds to a count, which cannot become negative.
pub(super) fn plus(count: i64, change: i64) -> Result<i64> {
    count.checked_add(change).filter(|sum| *sum >= 0).ok_or_else(|| inconsistent("a count is out of range"))
}

/// Identifies bytes that are too long to keep.
pub(super) fn hash(bytes: &[u8]) -> u128 {
    use sha2::Digest;
    u128::from_be_bytes(*sha2::Sha256::digest(bytes).first_chunk().expect("a digest has 32 bytes"))
}

/// The least key after all with this prefix.
pub(super) fn after(prefix: &[u8]) -> Vec<u8> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX).expect("a section is a letter");
    [&prefix[..last], &[prefix[last] + 1]].concat()
}

impl dyn Store + '_ {
    /// A missing entry has no values.
    pub(super) fn read(&self, key: &[u8]) -> Result<Vec<Value>> {
        decode(&self.get(key)?.unwrap_or_default())
    }

    /// Writing no values deletes the entry.
    pub(super) fn write(&mut self, key: Vec<u8>, values: &[Value]) -> Result<()> {
        self.put(key, (!values.is_empty()).then(|| codec::encode(values)))
    }

    /// Changes an entry of a count and a `detail`, which exists while the count is positive. Returns the count before.
    pub(super) fn count(&mut self, key: Vec<u8>, change: i64, detail: Value) -> Result<i64> {
        let before = number(&self.read(&key)?, 0);
        match plus(before, change)? {
            0 => self.put(key, None)?,
            count => self.write(key, &[Value::Bigint(count), detail])?,
        }
        Ok(before)
    }

    /// Deletes the entries of `[from, to)`.
    pub(super) fn delete_range(&mut self, from: Vec<u8>, to: Vec<u8>) -> Result<()> {
        let mut cursor = Cursor::new(from, to);
        while let Some((key, _)) = cursor.next_encoded(self)? {
            self.put(key.to_vec(), None)?;
        }
        Ok(())
    }

    /// The detail of the first counted entry with a prefix, or null.
    pub(super) fn first_detail(&self, prefix: &[u8]) -> Result<Value> {
        let (_, value) = self.range(prefix, &after(prefix), 1)?.pop().unwrap_or_default();
        Ok(decode(&value)?.pop().unwrap_or_default())
    }
}

/// Reads a range in pages. The store can be written in between.
pub(super) struct Cursor {
    /// The start of the next page, or `None` after the last page.
    from: Option<Vec<u8>>,
    to: Vec<u8>,
    page: std::vec::IntoIter<(Bytes, Bytes)>,
}

impl Cursor {
    pub(super) fn new(from: Vec<u8>, to: Vec<u8>) -> Self {
        Self { from: Some(from), to, page: Default::default() }
    }

    pub(super) fn next(&mut self, store: &dyn Store) -> Result<Option<(Bytes, Vec<Value>)>> {
        self.next_encoded(store)?.map(|(key, value)| Ok((key, decode(&value)?))).transpose()
    }

    fn next_encoded(&mut self, store: &dyn Store) -> Result<Option<(Bytes, Bytes)>> {
        if self.page.len() == 0
            && let Some(from) = self.from.take()
        {
            let page = store.range(&from, &self.to, PAGE_ENTRIES)?;
            self.from = page.get(PAGE_ENTRIES - 1).map(|(key, _)| [&key[..], &[0]].concat());
            self.page = page.into_iter();
        }
        Ok(self.page.next())
    }
}
