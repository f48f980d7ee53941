//! What a running cluster reads from its own newest backup.

use std::collections::BTreeMap;

use base::ids::TopicId;
use cluster_access::Result;
use storage::remote::StoreError;

use super::backup_format::Folder;
use super::store::ObjectStorage;

/// The end offsets of each topic's partitions.
pub type SavedEnds = BTreeMap<TopicId, Vec<i64>>;

/// Returns when the newest backup began, in milliseconds since 1970, or `None` if there is none. `incarnation` is
/// the id of the cluster's `__remote_log_metadata`.
///
/// # Errors
/// The store is unavailable.
pub async fn backup_time(store: &ObjectStorage, prefix: &str, incarnation: TopicId) -> Result<Option<i64>> {
    let folder = Folder::of(prefix, incarnation);
    if let Some(time) = folder.peek_time(store).await {
        return Ok(Some(time));
    }
    match folder.read(store).await {
        Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => Ok(None),
        read => Ok(Some(read?.0.time)),
    }
}

/// Returns the end offset of each tiered partition in the newest readable backup.
///
/// # Errors
/// The store is unavailable.
pub async fn saved_ends(
    store: &ObjectStorage,
    prefix: &str,
    incarnation: TopicId,
) -> Result<SavedEnds, StoreError> {
    let saved = match Folder::of(prefix, incarnation).read(store).await {
        Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => return Ok(SavedEnds::new()),
        read => read?.0,
    };
    let tiered = saved.topics.values().filter(|topic| topic.is_tiered);
    let ends = tiered.filter_map(|topic| {
        Some((TopicId(topic.id.parse().ok()?), topic.partitions.iter().map(|saved| saved.end).collect()))
    });
    Ok(ends.collect())
}
