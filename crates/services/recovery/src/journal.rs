//! Remembers in the cluster which steps of a restore are done, so that another run does not undo later changes.
//!
//! The topic `__ottla_restore` has one record for each step. Its key is `BACKUP STEP`, where `BACKUP` is the backup's id,
//! or `segments` without one. The value is a JSON array: for a compacted topic, how many records each partition had before.

use std::collections::BTreeMap;

use base::ids::TopicId;
use client::Record;
use client::admin::{NewTopic, TopicDescription};
use cluster_access::{ErrorKind, Result};
use storage::remote::Owner;

use super::cluster::ClusterApi;

pub(super) const TOPIC: &str = Owner::RESTORE_TOPIC;

/// The step with which every restore begins.
const BEGUN: &str = "begun";
/// The step that follows when all others are done.
pub(super) const FINISHED: &str = "finished";

/// The steps that earlier runs have done.
#[derive(Default)]
pub(super) struct Journal {
    steps: BTreeMap<String, Vec<i64>>,
    /// The backup of the last restore that has begun.
    pub(super) last_backup: Option<TopicId>,
}

fn key(backup: Option<TopicId>, step: &str) -> String {
    format!("{} {step}", backup.map_or_else(|| "segments".to_owned(), |id| id.0.to_string()))
}

impl Journal {
    /// Reads the journal, which is empty if `topics`, the cluster's topics, do not include its topic.
    pub(super) async fn read(cluster: &dyn ClusterApi, topics: &[TopicDescription]) -> Result<Self> {
        let mut journal = Self::default();
        if !topics.iter().any(|topic| *topic.name == *TOPIC) {
            return Ok(journal);
        }
        for record in cluster.read_all(TOPIC).await? {
            let key = String::from_utf8_lossy(&record.key.unwrap_or_default()).into_owned();
            if let Some((backup, BEGUN)) = key.split_once(' ') {
                journal.last_backup = backup.parse().ok().map(TopicId);
            }
            journal
                .steps
                .insert(key, serde_json::from_slice(&record.value.unwrap_or_default()).unwrap_or_default());
        }
        Ok(journal)
    }

    /// Returns whether the last restore has steps left.
    pub(super) fn is_unfinished(&self) -> bool {
        self.last_backup.is_some() && self.get(self.last_backup, FINISHED).is_none()
    }

    /// Returns the value of a step, if it is done.
    pub(super) fn get(&self, backup: Option<TopicId>, step: &str) -> Option<&[i64]> {
        self.steps.get(&key(backup, step)).map(Vec::as_slice)
    }
}

/// Records the steps of this run.
pub(super) struct JournalWriter<'a> {
    /// `None` if nothing is recorded.
    cluster: Option<&'a dyn ClusterApi>,
    backup: Option<TopicId>,
}

impl<'a> JournalWriter<'a> {
    pub(super) fn disabled() -> Self {
        Self { cluster: None, backup: None }
    }

    pub(super) async fn begin(cluster: &'a dyn ClusterApi, backup: Option<TopicId>) -> Result<Self> {
        let mut topic = NewTopic::new(TOPIC).partitions(1).config("cleanup.policy", "compact");
        topic = topic.config("remote.storage.enable", "false");
        topic.replication_factor = Some(cluster.brokers().await?.1.len().clamp(1, 3) as i16);
        match cluster.create_topic(topic).await {
            Err(error) if error.kind != ErrorKind::Conflict => return Err(error),
            _ => {}
        }
        let writer = Self { cluster: Some(cluster), backup };
        writer.record(BEGUN, &[]).await?;
        Ok(writer)
    }

    pub(super) async fn record(&self, step: &str, value: &[i64]) -> Result<()> {
        let Some(cluster) = self.cluster else { return Ok(()) };
        let record = Record::new(TOPIC).partition(0).key(key(self.backup, step));
        cluster.write(vec![record.value(serde_json::json!(value).to_string())]).await
    }
}
