//! The storage engine interface: an ordered map of bytes.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;

use super::stamped;
use crate::error::BoxError;

/// The direction of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    Ascending,
    Descending,
}

/// A scan callback. Returning `false` stops the scan.
pub(crate) type Visit<'a> = &'a mut dyn FnMut(&Bytes, &Bytes) -> bool;

/// An ordered map of bytes. Ranges are `[from, to)`, unbounded if `to` is `None`.
pub(crate) trait Engine: Send + Sync {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BoxError>;
    fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), BoxError>;
    fn delete(&mut self, key: &[u8]) -> Result<(), BoxError>;
    fn scan(&self, from: &[u8], to: Option<&[u8]>, order: Order, visit: Visit<'_>) -> Result<(), BoxError>;

    /// Like [`Self::put`] with the [`stamped`] value.
    fn put_stamped(&mut self, key: &[u8], timestamp: i64, value: &[u8]) -> Result<(), BoxError> {
        self.put(Bytes::copy_from_slice(key), stamped(timestamp, value))
    }

    fn delete_range(&mut self, from: &[u8], to: Option<&[u8]>) -> Result<(), BoxError> {
        let mut keys = Vec::new();
        self.scan(from, to, Order::Ascending, &mut |key, _| {
            keys.push(key.clone());
            true
        })?;
        keys.into_iter().try_for_each(|key| self.delete(&key))
    }

    /// Persists all entries together with the changelog offset.
    fn commit(&mut self, _offset: i64) -> Result<(), BoxError> {
        Ok(())
    }

    fn committed(&self) -> Option<i64> {
        None
    }

    /// Whether a flush has invalidated the last checkpoint.
    fn is_ahead(&self) -> bool {
        false
    }
}

/// Returns the smallest key greater than all keys with this prefix, or `None` if there is none.
pub(crate) fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return Some(end);
        }
    }
    None
}

/// Whether a range can hold anything.
pub(crate) fn is_range(from: &[u8], to: Option<&[u8]>) -> bool {
    to.is_none_or(|to| from < to)
}

pub(crate) fn bounds<'a>(from: &'a [u8], to: Option<&'a [u8]>) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
    (Bound::Included(from), to.map_or(Bound::Unbounded, Bound::Excluded))
}

/// The in-memory engine. After a restart it is restored from the changelog.
#[derive(Default)]
pub(crate) struct Memory(BTreeMap<Bytes, Bytes>);

impl Engine for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BoxError> {
        Ok(self.0.get(key).cloned())
    }

    fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), BoxError> {
        self.0.insert(key, value);
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), BoxError> {
        self.0.remove(key);
        Ok(())
    }

    fn scan(&self, from: &[u8], to: Option<&[u8]>, order: Order, visit: Visit<'_>) -> Result<(), BoxError> {
        if !is_range(from, to) {
            return Ok(());
        }
        let mut range = self.0.range::<[u8], _>(bounds(from, to));
        let mut next = || match order {
            Order::Ascending => range.next(),
            Order::Descending => range.next_back(),
        };
        while let Some((key, value)) = next() {
            if !visit(key, value) {
                break;
            }
        }
        Ok(())
    }
}
