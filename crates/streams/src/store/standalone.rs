//! A persistent store for a task that writes its own changelog.

use std::path::Path;

use bytes::Bytes;

use super::disk::Disk;
use super::engine::{Engine, Order};
use crate::error::BoxError;

/// An ordered map of bytes in a file. When it is opened, it is at its last checkpoint or empty.
pub struct StandaloneStore(Disk);

impl StandaloneStore {
    /// Opens the store's file. Discards the contents if the file is unreadable or has another `origin`.
    pub fn open(path: &Path, origin: &str) -> Result<Self, BoxError> {
        let (mut disk, _) = Disk::open_or_replace(path)?;
        if disk.origin()?.as_deref() != Some(origin) {
            disk.clear()?;
            disk.set_origin(origin)?;
        }
        Ok(Self(disk))
    }

    /// Returns the value of a key.
    pub fn get(&self, key: &[u8]) -> Result<Option<Bytes>, BoxError> {
        self.0.get(key)
    }

    /// Sets the value of a key; `None` deletes the key.
    pub fn put(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<(), BoxError> {
        self.0.change(key, value.map(|value| [&[], value]))
    }

    /// Returns the first `count` entries of `[from, to)`.
    pub fn range(&self, from: &[u8], to: &[u8], count: usize) -> Result<Vec<(Bytes, Bytes)>, BoxError> {
        let mut entries = Vec::new();
        self.0.scan(from, Some(to), Order::Ascending, &mut |key, value| {
            entries.push((key.clone(), value.clone()));
            entries.len() < count
        })?;
        entries.truncate(count);
        Ok(entries)
    }

    /// Persists all entries, together with the changelog offset that they reflect.
    pub fn checkpoint(&mut self, offset: i64) -> Result<(), BoxError> {
        self.0.commit(offset)
    }

    /// Whether the write buffer has spilled since the last checkpoint. Until the next one, a restart may find no entries.
    pub fn has_spilled(&self) -> bool {
        self.0.is_ahead()
    }

    /// The offset of the last checkpoint.
    pub fn checkpoint_offset(&self) -> Option<i64> {
        self.0.committed()
    }

    /// Deletes the entries and the checkpoint.
    pub fn clear(&mut self) -> Result<(), BoxError> {
        self.0.clear()
    }
}
