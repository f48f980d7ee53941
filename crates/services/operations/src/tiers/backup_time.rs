//! The time of a cluster's newest backup, as the store has it.

use base::ids::TopicId;
use storage::remote::StoreError;

use super::backup_format::Folder;
use super::store::ObjectStorage;
use crate::Result;

/// Returns when the newest readable backup began, in milliseconds since 1970, or `None` if there is none. `incarnation` is
/// the id of the cluster's `__remote_log_metadata`.
///
/// # Errors
/// The store is unavailable.
pub async fn backup_time(store: &ObjectStorage, prefix: &str, incarnation: TopicId) -> Result<Option<i64>> {
    match Folder::of(prefix, incarnation).read(store).await {
        Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => Ok(None),
        read => Ok(Some(read?.0.time)),
    }
}
