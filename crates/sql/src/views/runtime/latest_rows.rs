//! The last value of each key of a view's topic, in a temporary file. All methods block.

use std::path::{Path, PathBuf};

use bytes::Bytes;
use streams::StandaloneStore;

use crate::error::{Error, Result};

const PAGE_ROWS: usize = 256;
/// Precedes each key, so that a range can end after all of them.
const PREFIX: u8 = 0;

pub(super) struct LatestRows {
    store: StandaloneStore,
    file: PathBuf,
}

fn disk_failed(error: impl std::fmt::Display) -> Error {
    Error::server(format!("cannot use a temporary file in state.dir: {error}"))
}

fn stored_key(key: &[u8]) -> Vec<u8> {
    [&[PREFIX], key].concat()
}

impl LatestRows {
    pub(super) fn create(directory: &Path) -> Result<Self> {
        let file = directory.join(format!("rows-{:016x}.redb", crate::clock_and_random::bits()));
        Ok(Self { store: StandaloneStore::open(&file, "").map_err(disk_failed)?, file })
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.store.get(&stored_key(key)).map_err(disk_failed)
    }

    /// `None` deletes the key.
    pub(super) fn put(&mut self, key: &[u8], value: Option<&[u8]>) -> Result<()> {
        self.store.put(&stored_key(key), value).map_err(disk_failed)?;
        // The file reuses its free pages only after a checkpoint.
        if self.store.has_spilled() { self.store.checkpoint(0).map_err(disk_failed) } else { Ok(()) }
    }

    /// Returns the next page of keys and values after a key, or the first page. The page is empty at the end.
    pub(super) fn page(&self, after: Option<&[u8]>) -> Result<Vec<(Bytes, Bytes)>> {
        let from = after.map_or(vec![PREFIX], |key| [&[PREFIX], key, &[0]].concat());
        let entries = self.store.range(&from, &[PREFIX + 1], PAGE_ROWS).map_err(disk_failed)?;
        Ok(entries.into_iter().map(|(key, value)| (key.slice(1..), value)).collect())
    }
}

impl Drop for LatestRows {
    fn drop(&mut self) {
        // If this fails, the next start of the server deletes the file.
        let _ = std::fs::remove_file(&self.file);
    }
}
