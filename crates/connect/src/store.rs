//! The worker's backing stores: configs, statuses and source offsets.
//!
//! Each store is rebuilt by replaying a [`Log`] of keys and values: in memory, in a file, or in a compacted
//! topic that all workers read. Keys and values use Kafka Connect's formats, so its topics can be migrated in
//! both directions.

mod configs;
mod memory;
mod offset_file;
mod source_offsets;
mod statuses;
mod topic;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;

use crate::error::Result;

pub(crate) use configs::{Change, Configs, RestartRequest, SessionKey, Snapshot, Target};
pub(crate) use memory::MemoryLog;
pub(crate) use offset_file::FileLog;
pub(crate) use source_offsets::Offsets;
pub(crate) use statuses::Remarks;
pub(crate) use statuses::Statuses;
pub(crate) use topic::{TopicLog, TopicSettings};

/// A key and its value. `None` is a tombstone.
pub(crate) type Entry = (Bytes, Option<Bytes>);

/// The callback that applies each entry to a store, in log order.
pub(crate) type Replay = Arc<dyn Fn(&Bytes, Option<&Bytes>) + Send + Sync>;

/// A log of entries, which all workers read in the same order.
#[async_trait]
pub(crate) trait Log: Send + Sync {
    /// Appends entries. When it returns, they are durable and have been replayed locally.
    ///
    /// # Errors
    /// A failed write. Some of the entries may have been written.
    async fn append(&self, entries: Vec<Entry>) -> Result<()>;

    /// Waits until everything that any worker wrote before this call has been replayed locally.
    ///
    /// # Errors
    /// When the log cannot be read.
    async fn catch_up(&self) -> Result<()>;

    /// Returns the backing topic, if there is one.
    fn topic(&self) -> Option<&Arc<str>> {
        None
    }
}
