//! The interface of the source offset store.

use std::sync::Arc;

use async_trait::async_trait;
use client::Record;

use crate::connector::StoredOffsets;
use crate::error::Result;
use crate::record::OffsetMap;

/// A source partition with its offset. `None` deletes the offset.
pub(crate) type SourceOffset = (Arc<OffsetMap>, Option<OffsetMap>);

/// Stores source offsets, separately for each connector.
#[async_trait]
pub(crate) trait OffsetStore: Send + Sync {
    /// Returns a connector's offsets, including all that any worker stored before this call.
    ///
    /// # Errors
    /// The offsets cannot be read.
    async fn read(&self, connector: &str) -> Result<StoredOffsets>;

    /// Stores offsets, which are durable when the call returns.
    ///
    /// # Errors
    /// A failed write. The previous offsets remain.
    async fn store(&self, connector: &str, offsets: Vec<SourceOffset>) -> Result<()>;

    /// Returns the records that store these offsets, to be sent in the source's transaction. There are none if the
    /// store has no topic.
    fn records(&self, connector: &str, offsets: Vec<SourceOffset>) -> Vec<Record>;
}
