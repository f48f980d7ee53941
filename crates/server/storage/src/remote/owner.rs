//! The record of which cluster may change a store.
//!
//! ```text
//! <key.prefix>ottla-owner/<generation, 20 digits>   {"format": 1, "cluster_id": …, "topics": […], "directories": […]}
//! <key.prefix>ottla-owner/heartbeat                 {"format": 1, "time": …, "interval_ms": …}
//! ```
//! The marker of the highest generation names the owner. A marker is created by a conditional write and never changed,
//! so if two clusters claim the same generation, only one succeeds.
//!
//! A cluster id does not identify a cluster, because operators reuse the id for a restored cluster. So a marker also
//! lists random ids that no other cluster has: those of some internal topics, and of the log directories.

use std::collections::{BTreeMap, BTreeSet};

use base::sync::Mutex;
use base::time::WallTime;
use base::uuid::Uuid;
use serde_json::{Value, json};

use super::small_object;
use super::store::{RemoteStore, StoreError, StoredObject, folders_at};

/// The folder of the markers, after the key prefix.
const FOLDER: &str = "ottla-owner/";
/// The folder of the backups, after the key prefix.
pub const BACKUP_FOLDER: &str = "ottla-backup/";

/// The ids by which a cluster is recognized.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Owner {
    /// The cluster id.
    pub cluster_id: String,
    /// The ids of the cluster's topics among [`Owner::TOPICS`].
    pub topics: BTreeSet<Uuid>,
    /// The ids of the log directories of the cluster's brokers.
    pub directories: BTreeSet<Uuid>,
}

/// The marker that was read last. While the marker's entry in the listing is unchanged, a check of the owner needs
/// only the listing request.
#[derive(Default)]
pub struct OwnerCache(Mutex<Option<(StoredObject, Owner)>>);

/// The owner's latest sign of life.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Heartbeat {
    /// When the heartbeat was written, by the writer's clock.
    pub time: WallTime,
    /// The time until the next heartbeat.
    pub interval_ms: i64,
}

impl Owner {
    /// The topic in which a restore lists its finished steps.
    pub const RESTORE_TOPIC: &str = "__ottla_restore";
    /// The topics whose ids identify a cluster. A restore copies neither topic.
    pub const TOPICS: [&str; 2] = [base::config::tiered_storage::METADATA_TOPIC, Self::RESTORE_TOPIC];

    /// A cluster with these ids.
    pub fn new(cluster_id: String, topics: BTreeSet<Uuid>, directories: BTreeSet<Uuid>) -> Self {
        Self { cluster_id, topics, directories }
    }

    /// Returns whether both clusters have the same cluster id and an identifying topic in common.
    pub fn shares_topic(&self, other: &Self) -> bool {
        self.cluster_id == other.cluster_id && !self.topics.is_disjoint(&other.topics)
    }

    /// Returns whether both clusters have the same cluster id and a log directory in common.
    pub fn shares_directory(&self, other: &Self) -> bool {
        self.cluster_id == other.cluster_id && !self.directories.is_disjoint(&other.directories)
    }

    /// Returns the generations in the store, in ascending order.
    ///
    /// # Errors
    /// The store failed.
    pub async fn generations(store: &dyn RemoteStore, prefix: &str) -> Result<Vec<u64>, StoreError> {
        Ok(list_markers(store, prefix).await?.into_keys().collect())
    }

    /// Returns the key prefixes of other clusters whose topic folders cannot be distinguished from those under
    /// `prefix`. For example, with the prefixes `prod` and `prod2`, the folder `prod2orders-ID/` may belong to the
    /// topic `2orders` or to `orders`.
    ///
    /// # Errors
    /// The store failed.
    pub async fn overlapping_prefixes(
        store: &dyn RemoteStore,
        prefix: &str,
    ) -> Result<BTreeSet<String>, StoreError> {
        let folders = folders_at(store, prefix).await?;
        // A backup folder also reveals a cluster, because earlier releases wrote backups but no owner marker.
        let prefixes = folders
            .iter()
            .filter_map(|folder| folder.strip_suffix(FOLDER).or(folder.strip_suffix(BACKUP_FOLDER)));
        let overlaps =
            |other: &&str| *other != prefix && (other.starts_with(prefix) || prefix.starts_with(other));
        Ok(prefixes.filter(overlaps).map(str::to_owned).collect())
    }

    /// Returns the highest generation and its owner; `None` for a store without a marker.
    ///
    /// # Errors
    /// The store failed, or the marker is unusable.
    pub async fn current(store: &dyn RemoteStore, prefix: &str) -> Result<Option<(u64, Self)>, StoreError> {
        OwnerCache::default().current(store, prefix).await
    }

    /// Reads one generation.
    ///
    /// # Errors
    /// The store failed, or the marker is missing or unusable.
    pub async fn read(store: &dyn RemoteStore, prefix: &str, generation: u64) -> Result<Self, StoreError> {
        let ids = |list: &Value| -> Option<BTreeSet<Uuid>> {
            list.as_array()?.iter().map(|id| id.as_str()?.parse().ok()).collect()
        };
        small_object::read(store, key(prefix, generation), |marker| {
            let cluster_id = marker["cluster_id"].as_str()?.to_owned();
            Some(Self::new(cluster_id, ids(&marker["topics"])?, ids(&marker["directories"])?))
        })
        .await
    }

    /// Writes the marker of the generation after `previous`. Returns false if that marker exists, even if an earlier
    /// attempt of this cluster wrote it.
    ///
    /// # Errors
    /// The store failed, or has no conditional writes.
    pub async fn claim(
        &self,
        store: &dyn RemoteStore,
        prefix: &str,
        previous: Option<u64>,
    ) -> Result<bool, StoreError> {
        let texts = |ids: &BTreeSet<Uuid>| ids.iter().map(Uuid::to_string).collect::<Vec<_>>();
        let marker = json!({
            "cluster_id": self.cluster_id, "topics": texts(&self.topics), "directories": texts(&self.directories),
        });
        let generation = previous.unwrap_or(0).saturating_add(1);
        store.put_if_absent(&key(prefix, generation), small_object::encode(marker)).await
    }
}

impl OwnerCache {
    /// Like [`Owner::current`].
    ///
    /// # Errors
    /// The store failed, or the marker is unusable.
    pub async fn current(
        &self,
        store: &dyn RemoteStore,
        prefix: &str,
    ) -> Result<Option<(u64, Owner)>, StoreError> {
        let Some((generation, object)) = list_markers(store, prefix).await?.pop_last() else {
            return Ok(None);
        };
        let cached = self.0.lock().clone();
        let owner = match cached {
            Some((known, owner)) if known == object => owner,
            _ => Owner::read(store, prefix, generation).await?,
        };
        *self.0.lock() = Some((object, owner.clone()));
        Ok(Some((generation, owner)))
    }
}

/// Returns the markers by generation.
async fn list_markers(
    store: &dyn RemoteStore,
    prefix: &str,
) -> Result<BTreeMap<u64, StoredObject>, StoreError> {
    let folder = format!("{prefix}{FOLDER}");
    let objects = store.list(&folder).await?.into_iter();
    Ok(objects.filter_map(|object| Some((object.key.strip_prefix(&folder)?.parse().ok()?, object))).collect())
}

fn key(prefix: &str, generation: u64) -> String {
    format!("{prefix}{FOLDER}{generation:020}")
}

impl Heartbeat {
    /// A heartbeat.
    pub fn new(time: WallTime, interval_ms: i64) -> Self {
        Self { time, interval_ms }
    }

    /// Reads the heartbeat. Returns `None` if no owner has written a heartbeat.
    ///
    /// # Errors
    /// The store failed, or the object is unusable.
    pub async fn read(store: &dyn RemoteStore, prefix: &str) -> Result<Option<Self>, StoreError> {
        let parse =
            |beat: &Value| Some(Self::new(WallTime(beat["time"].as_i64()?), beat["interval_ms"].as_i64()?));
        small_object::optional(small_object::read(store, format!("{prefix}{FOLDER}heartbeat"), parse).await)
    }

    /// Replaces the previous heartbeat in the store.
    ///
    /// # Errors
    /// The store failed.
    pub async fn write(&self, store: &dyn RemoteStore, prefix: &str) -> Result<(), StoreError> {
        let beat = json!({"time": self.time.0, "interval_ms": self.interval_ms});
        store.put(&format!("{prefix}{FOLDER}heartbeat"), small_object::encode(beat)).await
    }
}
