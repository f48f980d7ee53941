//! The interface to an object store.

use std::collections::BTreeSet;
use std::ops::Range;
use std::pin::Pin;

use base::time::WallTime;
use bytes::Bytes;

/// A request in flight. The request runs whether or not this future is polled, and always ends, because the store
/// enforces a deadline.
pub type Call<T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send>>;

/// An object store: a bucket, or a directory that stands in for a bucket.
pub trait RemoteStore: Send + Sync {
    /// Stores an object durably.
    fn put(&self, key: &str, bytes: Bytes) -> Call<()>;

    /// Stores an object unless its key exists, in one atomic step. Returns whether the object was stored.
    fn put_if_absent(&self, key: &str, _bytes: Bytes) -> Call<bool> {
        let unsupported =
            StoreError::Failed(format!("cannot write {key}: the store has no conditional writes"));
        Box::pin(std::future::ready(Err(unsupported)))
    }

    /// Begins an object that is stored in parts.
    fn begin_upload(&self, key: &str) -> Call<Box<dyn Upload>>;

    /// Reads an object, or a range of it. The caller verifies the length and the content.
    fn get(&self, key: &str, range: Option<Range<u64>>) -> Call<Bytes>;

    /// Lists the objects below a prefix that ends at a `/`, or is empty.
    fn list(&self, prefix: &str) -> Call<Vec<StoredObject>>;

    /// Lists the folders directly below a prefix that ends at a `/`, or is empty. Each folder is returned as a whole
    /// prefix with its final `/`.
    fn list_folders(&self, prefix: &str) -> Call<BTreeSet<String>> {
        let objects = self.list(prefix);
        let length = prefix.len();
        let folder = move |key: &str| Some(key[..=length + key.get(length..)?.find('/')?].to_owned());
        Box::pin(async move { Ok(objects.await?.iter().filter_map(|object| folder(&object.key)).collect()) })
    }

    /// Deletes an object. A missing object is no error.
    fn delete(&self, key: &str) -> Call<()>;

    /// Returns whether the response to the last [`RemoteStore::put`] showed that deleted objects are kept as versions.
    fn keeps_versions(&self) -> bool {
        false
    }
}

/// Lists the folders at the level of a key prefix, which may end inside a name. The result includes folders that do
/// not match the prefix, so the caller must filter it.
pub(super) fn folders_at(store: &dyn RemoteStore, prefix: &str) -> Call<BTreeSet<String>> {
    store.list_folders(prefix.rfind('/').map_or("", |slash| &prefix[..=slash]))
}

/// A multipart upload. Dropping this value before [`Upload::finish`] aborts the upload.
pub trait Upload: Send {
    /// Stores the next part.
    fn put_part(&mut self, bytes: Bytes) -> Call<()>;

    /// Makes the object visible and durable, after all parts were stored.
    fn finish(self: Box<Self>) -> Call<()>;
}

/// An entry of a listing.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredObject {
    /// The object's whole key.
    pub key: String,
    /// The object's size in bytes.
    pub size: u64,
    /// When the object was stored, by the store's clock.
    pub modified: WallTime,
}

impl StoredObject {
    /// An entry.
    pub fn new(key: String, size: u64, modified: WallTime) -> Self {
        Self { key, size, modified }
    }
}

/// Why an object could not be stored or read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The object does not exist.
    #[error("{0} does not exist")]
    NotFound(String),
    /// The request failed or timed out. A write may have succeeded nevertheless.
    #[error("{0}")]
    Failed(String),
    /// The object is truncated, corrupt, or in a format that Ottla does not read.
    #[error("{key} is unusable: {reason}")]
    Unusable {
        /// The object.
        key: String,
        /// What is wrong with the object.
        reason: String,
    },
}
