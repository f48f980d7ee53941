//! The folder with a topic's objects, and the record that the topic was deleted.
//!
//! ```text
//! <key.prefix><topic>-<topic id>/                 the segments of all partitions
//! <key.prefix>ottla-deleted/<topic>-<topic id>    {"format": 1, "time": …}
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use base::ids::TopicId;
use base::time::WallTime;
use serde_json::json;

use super::small_object;
use super::store::{RemoteStore, StoreError, folders_at};

/// The length of a topic id in base64.
const ID_LENGTH: usize = 22;
/// The folder of the deletion records, after the key prefix.
const DELETED: &str = "ottla-deleted/";

/// A topic's identity in the store.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct TopicFolder {
    /// The topic's name.
    pub name: Arc<str>,
    /// The topic's id.
    pub id: TopicId,
}

impl TopicFolder {
    /// A topic's folder.
    pub fn new(name: Arc<str>, id: TopicId) -> Self {
        Self { name, id }
    }

    /// Parses `<topic>-<topic id>`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let (name, id) = text.split_at_checked(text.len().checked_sub(ID_LENGTH)?)?;
        Some(Self::new(name.strip_suffix('-')?.into(), TopicId(id.parse().ok()?)))
    }

    /// Returns the key prefix of all the topic's objects, with the final `/`.
    pub fn path(&self, prefix: &str) -> String {
        format!("{prefix}{}-{}/", self.name, self.id.0)
    }

    /// Lists the topics that have a folder. If the store is a directory, such a folder may be empty.
    ///
    /// # Errors
    /// The store failed.
    pub async fn list(store: &dyn RemoteStore, prefix: &str) -> Result<BTreeSet<Self>, StoreError> {
        let folders = folders_at(store, prefix).await?;
        let parse = |folder: &String| Self::parse(folder.strip_prefix(prefix)?.strip_suffix('/')?);
        Ok(folders.iter().filter_map(parse).collect())
    }

    /// Lists the topics whose deletion is recorded.
    ///
    /// # Errors
    /// The store failed.
    pub async fn list_deleted(store: &dyn RemoteStore, prefix: &str) -> Result<BTreeSet<Self>, StoreError> {
        let folder = format!("{prefix}{DELETED}");
        let objects = store.list(&folder).await?;
        Ok(objects.iter().filter_map(|object| Self::parse(object.key.strip_prefix(&folder)?)).collect())
    }

    /// Returns the key of the topic's deletion record.
    pub fn deletion_key(&self, prefix: &str) -> String {
        format!("{prefix}{DELETED}{}-{}", self.name, self.id.0)
    }

    /// Records that the topic was deleted. An earlier record stays.
    ///
    /// # Errors
    /// The store failed.
    pub async fn record_deletion(
        &self,
        store: &dyn RemoteStore,
        prefix: &str,
        time: WallTime,
    ) -> Result<(), StoreError> {
        let record = small_object::encode(json!({"time": time.0}));
        store.put_if_absent(&self.deletion_key(prefix), record).await.map(drop)
    }

    /// Returns when the topic was deleted, if that is recorded.
    ///
    /// # Errors
    /// The store failed, or the record is unusable.
    pub async fn deletion_time(
        &self,
        store: &dyn RemoteStore,
        prefix: &str,
    ) -> Result<Option<WallTime>, StoreError> {
        let read = small_object::read(store, self.deletion_key(prefix), |record| record["time"].as_i64());
        Ok(small_object::optional(read.await)?.map(WallTime))
    }
}
