//! A log that is not persisted.

use async_trait::async_trait;

use super::{Entry, Log, Replay};
use crate::error::Result;

/// Replays each entry immediately, and stores nothing.
pub(crate) struct MemoryLog(Replay);

impl MemoryLog {
    /// Creates a log that passes its entries to `replay`.
    pub(crate) fn new(replay: Replay) -> Self {
        Self(replay)
    }
}

#[async_trait]
impl Log for MemoryLog {
    async fn append(&self, entries: Vec<Entry>) -> Result<()> {
        entries.iter().for_each(|(key, value)| (self.0)(key, value.as_ref()));
        Ok(())
    }

    async fn catch_up(&self) -> Result<()> {
        Ok(())
    }
}
