//! The backup of a cluster in the store, format 1:
//!
//! ```text
//! <key.prefix>ottla-backup/<incarnation>/cluster.json                              {"format": 1, "crc32c": …, "cluster": {…}}
//! <key.prefix>ottla-backup/<incarnation>/cluster-<time>.json                       the last generations of that file
//! <key.prefix>ottla-backup/<incarnation>/<topic id>/<partition>-<from>-<to>-<crc>.jsonl   records of a compacted topic, as an export
//! ```
//! Each incarnation of a cluster has its own folder, so a new cluster never overwrites the backup that it is restored from.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::TopicId;
use bytes::Bytes;
use cluster_access::access::{AclRow, QuotaRow};
use cluster_access::{Error, Result};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use storage::remote::{RemoteStore, StoreError, StoredObject};
use wire::crc::crc32c;

const FORMAT: u32 = 1;
pub(super) const FOLDER: &str = storage::remote::BACKUP_FOLDER;
const FILE: &str = "cluster.json";

pub(super) type Configs = BTreeMap<String, String>;

/// The contents of `cluster.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Cluster {
    pub(super) cluster_id: String,
    /// When the backup began, in milliseconds since 1970.
    pub(super) time: i64,
    /// The time between two backups; 0 if an earlier release wrote this one.
    #[serde(default)]
    pub(super) interval_ms: i64,
    pub(super) topics: BTreeMap<String, Topic>,
    pub(super) groups: BTreeMap<String, Group>,
    pub(super) group_configs: BTreeMap<String, Configs>,
    /// The dynamic defaults of all brokers, without secrets.
    pub(super) broker_configs: Configs,
    pub(super) acls: Vec<AclRow>,
    pub(super) quotas: Vec<QuotaRow>,
    /// What the cluster had and a restore cannot bring back, as a sentence each.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) not_saved: Vec<String>,
    /// The cluster's own restore had not finished, so this backup does not replace the one that it came from.
    #[serde(default)]
    pub(super) is_restore_unfinished: bool,
    /// The id of the backup from which the cluster was restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) restored_from: Option<String>,
    /// The backups with records that this cluster has lost, until they are restored or deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) set_aside: Vec<SetAside>,
    /// Whether this backup holds set-aside records. It then has only the affected topics, and is restored only on
    /// request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_set_aside: bool,
    /// The topics that were deleted within the last `orphan.grace.ms`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) deleted_topics: Vec<DeletedTopic>,
}

/// A topic as the last backup before its deletion had it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct DeletedTopic {
    pub(super) name: String,
    /// When the last backup with the topic began, in milliseconds since 1970.
    pub(super) saved_at: i64,
    /// When the first backup without the topic began.
    pub(super) missing_since: i64,
    pub(super) topic: Topic,
    /// The groups' offsets in this topic.
    pub(super) groups: BTreeMap<String, Group>,
}

impl Cluster {
    /// Returns what this backup has of one of its topics.
    pub(super) fn extract(&self, name: &str, missing_since: i64) -> DeletedTopic {
        let mut groups = BTreeMap::new();
        for (id, group) in &self.groups {
            let offsets: Vec<_> = group.offsets.iter().filter(|(topic, ..)| topic == name).cloned().collect();
            let lags = group.offsets.iter().zip(&group.lags).filter(|((topic, ..), _)| topic == name);
            if !offsets.is_empty() {
                let lags = lags.map(|(_, lag)| *lag).collect();
                groups.insert(id.clone(), Group { is_share: group.is_share, offsets, lags });
            }
        }
        DeletedTopic {
            name: name.to_owned(),
            saved_at: self.time,
            missing_since,
            topic: self.topics[name].clone(),
            groups,
        }
    }

    fn encode(&self) -> Result<Bytes> {
        let invalid = |error: serde_json::Error| Error::invalid(error.to_string());
        let cluster = serde_json::value::to_raw_value(self).map_err(invalid)?;
        let envelope =
            Envelope { format: FORMAT, crc32c: crc32c(cluster.get().as_bytes()), cluster: &cluster };
        Ok(serde_json::to_vec(&envelope).map_err(invalid)?.into())
    }
}

/// A backup of its own with saved records that the cluster has lost, and the topics of those records.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct SetAside {
    pub(super) id: String,
    pub(super) topics: BTreeSet<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Topic {
    pub(super) id: String,
    pub(super) replication_factor: usize,
    pub(super) leader_epoch: i32,
    pub(super) is_tiered: bool,
    pub(super) is_compacted: bool,
    /// The effective `delete.retention.ms`. Only the running backup needs it.
    #[serde(skip)]
    pub(super) tombstone_retention_ms: i64,
    /// Whether the store has only segments of this topic. Only a restore sets this field.
    #[serde(skip)]
    pub(super) is_in_no_backup: bool,
    /// Changes when a mirror truncates the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) truncation: Option<String>,
    pub(super) configs: Configs,
    pub(super) partitions: Vec<Partition>,
}

impl Topic {
    pub(super) fn has_pieces(&self) -> bool {
        self.partitions.iter().any(|partition| !partition.pieces.is_empty())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Partition {
    pub(super) start: i64,
    pub(super) end: i64,
    /// The offset after the uploaded segments of a tiered topic; 0 if an earlier release wrote this.
    #[serde(default)]
    pub(super) uploaded: i64,
    /// The saved records of a compacted topic, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) pieces: Vec<Piece>,
    /// The leader epoch when the backup began.
    #[serde(default)]
    pub(super) leader_epoch: i32,
    /// The offset and the checksum of the last record in the pieces.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) last_record: Option<(i64, u32)>,
    /// How many of the pieces the last complete copy wrote.
    #[serde(default)]
    pub(super) base: usize,
    /// When the pieces last had every record, in milliseconds since 1970; 0 if an earlier release wrote them.
    #[serde(default)]
    pub(super) complete_at: i64,
}

impl Partition {
    pub(super) fn keep_records_of(&mut self, before: &Self) {
        (self.pieces, self.base) = (before.pieces.clone(), before.base);
        (self.complete_at, self.last_record) = (before.complete_at, before.last_record);
    }

    /// Returns whether the records of a compacted partition were left out.
    pub(super) fn lacks_records(&self) -> bool {
        self.pieces.is_empty() && self.start < self.end
    }
}

/// A file with the records of a compacted partition at the offsets `from..to`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Piece {
    pub(super) from: i64,
    pub(super) to: i64,
    pub(super) size: usize,
    pub(super) crc32c: u32,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Group {
    pub(super) is_share: bool,
    /// The topic, the partition and the offset of each commit.
    pub(super) offsets: Vec<(String, i32, i64)>,
    /// For a share group, how many records after each start offset were not completed, if that was known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) lags: Vec<Option<i64>>,
}

/// The outer object of `cluster.json`. The checksum covers the text of `cluster`.
#[derive(Serialize, Deserialize)]
struct Envelope<'a> {
    format: u32,
    crc32c: u32,
    #[serde(borrow)]
    cluster: &'a RawValue,
}

/// The folder of one backup.
#[derive(Clone, Debug)]
pub(super) struct Folder(pub(super) String);

impl Folder {
    pub(super) fn of(prefix: &str, incarnation: TopicId) -> Self {
        Self(format!("{prefix}{FOLDER}{}/", incarnation.0))
    }

    /// The incarnation whose backup has this key.
    pub(super) fn incarnation(prefix: &str, key: &str) -> Option<TopicId> {
        let (id, file) = key.strip_prefix(prefix)?.strip_prefix(FOLDER)?.split_once('/')?;
        id.parse().ok().map(TopicId).filter(|_| file == FILE || generation_time(file).is_some())
    }

    pub(super) fn cluster_key(&self) -> String {
        format!("{}{FILE}", self.0)
    }

    pub(super) fn piece_key(&self, topic_id: &str, partition: usize, piece: &Piece) -> String {
        format!("{}{topic_id}/{partition}-{}-{}-{:08x}.jsonl", self.0, piece.from, piece.to, piece.crc32c)
    }

    fn generation_key(&self, time: i64) -> String {
        format!("{}cluster-{time}.json", self.0)
    }

    /// Returns the keys of the generations in a listing, newest first.
    pub(super) fn generations(&self, objects: &[StoredObject]) -> Vec<String> {
        let time = |object: &StoredObject| generation_time(object.key.strip_prefix(&self.0)?);
        let times: BTreeSet<i64> = objects.iter().filter_map(time).collect();
        times.into_iter().rev().map(|time| self.generation_key(time)).collect()
    }

    /// Reads the backup, or else its newest readable generation. Also returns why it had to fall back.
    pub(super) async fn read(
        &self,
        store: &dyn RemoteStore,
    ) -> Result<(Cluster, Option<StoreError>), StoreError> {
        let damage = match Self::read_file(store, self.cluster_key()).await {
            Err(damage @ (StoreError::NotFound(_) | StoreError::Unusable { .. })) => damage,
            read => return Ok((read?, None)),
        };
        for key in self.generations(&store.list(&self.0).await?) {
            match Self::read_file(store, key).await {
                Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => {}
                read => return Ok((read?, Some(damage))),
            }
        }
        Err(damage)
    }

    pub(super) async fn read_file(store: &dyn RemoteStore, key: String) -> Result<Cluster, StoreError> {
        let bytes = store.get(&key, None).await?;
        let parse = || {
            let Envelope { format, crc32c: stored, cluster } =
                serde_json::from_slice(&bytes).map_err(|error| error.to_string())?;
            match format {
                FORMAT if crc32c(cluster.get().as_bytes()) == stored => {
                    serde_json::from_str(cluster.get()).map_err(|error| error.to_string())
                }
                FORMAT => Err("its checksum does not match".to_owned()),
                _ => Err(format!("format {format} needs a later version of Ottla")),
            }
        };
        parse().map_err(|reason| StoreError::Unusable { key, reason })
    }

    /// Reads the backup's time from the first bytes of its file, without verifying the checksum.
    pub(super) async fn peek_time(&self, store: &dyn RemoteStore) -> Option<i64> {
        const HEAD_BYTES: u64 = 128;
        let head = store.get(&self.cluster_key(), Some(0..HEAD_BYTES)).await.ok()?;
        let head = String::from_utf8_lossy(&head);
        head.split_once(r#","time":"#)?.1.split_once(',')?.0.parse().ok()
    }

    pub(super) async fn write(&self, store: &dyn RemoteStore, cluster: &Cluster) -> Result<()> {
        let bytes = cluster.encode()?;
        store.put(&self.generation_key(cluster.time), bytes.clone()).await?;
        Ok(store.put(&self.cluster_key(), bytes).await?)
    }

    /// Writes a backup that differs from the last generation only in its time.
    pub(super) async fn renew(&self, store: &dyn RemoteStore, cluster: &Cluster) -> Result<()> {
        Ok(store.put(&self.cluster_key(), cluster.encode()?).await?)
    }

    /// Returns the keys of the pieces that a backup needs.
    pub(super) fn pieces_of(&self, cluster: &Cluster) -> Vec<String> {
        let mut keys = Vec::new();
        for topic in
            cluster.topics.values().chain(cluster.deleted_topics.iter().map(|deleted| &deleted.topic))
        {
            for (index, partition) in topic.partitions.iter().enumerate() {
                keys.extend(partition.pieces.iter().map(|piece| self.piece_key(&topic.id, index, piece)));
            }
        }
        keys
    }
}

fn generation_time(file: &str) -> Option<i64> {
    file.strip_prefix("cluster-")?.strip_suffix(".json")?.parse().ok()
}
