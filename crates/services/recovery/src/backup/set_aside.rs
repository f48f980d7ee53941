//! Keeps the saved records of compacted topics that the cluster has lost.
//!
//! Invariant: the backup drops a compacted topic only if its deletion is known, and drops saved records only if the log
//! may have compacted them. Otherwise they are first copied to a backup of their own, which only the operator deletes.
//! Checked by the `ottla` test `a_cluster_that_is_put_back_continues_after_the_store`.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use base::ids::TopicId;
use base::uuid::Uuid;
use cluster_access::Result;
use storage::remote::{StoreError, TopicFolder};

use super::Backup;
use crate::backup_format::{Cluster, Folder, SetAside, Topic};
use crate::journal::{FINISHED, Journal};

impl Backup {
    /// Returns the topics with saved records that the cluster neither has nor has deleted.
    pub(super) async fn vanished_topics(
        &self,
        cluster: &Cluster,
        previous: &Cluster,
    ) -> Result<BTreeSet<String>> {
        // A broker halts if its metadata is rolled back while it runs, so no topic can have vanished since this task's
        // own backup. A backup without an interval is from a release that recorded no deletions.
        if previous.time == self.written.load(Relaxed) || previous.interval_ms == 0 {
            return Ok(BTreeSet::new());
        }

        let has_vanished = |(name, topic): &(&String, &Topic)| {
            topic.has_pieces() && cluster.topics.get(*name).is_none_or(|present| present.id != topic.id)
        };
        let mut vanished: Vec<_> = previous.topics.iter().filter(has_vanished).collect();
        if !vanished.is_empty() {
            let deleted = TopicFolder::list_deleted(&*self.store, &self.prefix).await?;
            vanished.retain(|(_, topic)| deleted.iter().all(|folder| folder.id.0.to_string() != topic.id));
        }
        Ok(vanished.into_iter().map(|(name, _)| name.clone()).collect())
    }

    /// Copies `topics` from `previous` to a new backup. Each attempt derives the same id for the new backup.
    pub(super) async fn set_aside(
        &self,
        incarnation: TopicId,
        previous: &Cluster,
        topics: BTreeSet<String>,
    ) -> Result<SetAside> {
        let id = TopicId(Uuid::from_u128(incarnation.0.as_u128() ^ u128::from(previous.time.unsigned_abs())));
        let (from, to) = (Folder::of(&self.prefix, incarnation), Folder::of(&self.prefix, id));
        let mut saved = Cluster {
            cluster_id: previous.cluster_id.clone(),
            time: previous.time,
            interval_ms: previous.interval_ms,
            topics: previous.topics.clone(),
            is_set_aside: true,
            ..Cluster::default()
        };
        saved.topics.retain(|name, _| topics.contains(name));

        for (from, to) in from.pieces_of(&saved).into_iter().zip(to.pieces_of(&saved)) {
            match self.store.get(&from, None).await {
                // A restore of the new backup reports the missing piece.
                Err(StoreError::NotFound(_)) => {}
                bytes => self.store.put(&to, bytes?).await?,
            }
        }
        to.write(&*self.store, &saved).await?;
        Ok(SetAside { id: id.0.to_string(), topics })
    }

    /// Returns the backups that were set aside, and that the operator has neither restored nor deleted.
    pub(super) async fn still_set_aside(
        &self,
        previous: &Cluster,
        journal: &Journal,
    ) -> Result<Vec<SetAside>> {
        let mut left = Vec::new();
        for set_aside in &previous.set_aside {
            let Ok(id) = set_aside.id.parse().map(TopicId) else { continue };
            if journal.get(Some(id), FINISHED).is_none()
                && !self.store.list(&Folder::of(&self.prefix, id).0).await?.is_empty()
            {
                left.push(set_aside.clone());
            }
        }
        Ok(left)
    }

    pub(super) fn describe(&self, SetAside { id, topics }: &SetAside) -> String {
        format!(
            "records of {} that the cluster has lost. They are set aside: bring them back with `ottla restore --from {id}`, or \
             delete {}{}{id}/ from the store",
            Vec::from_iter(topics.iter().map(String::as_str)).join(", "),
            self.prefix,
            crate::backup_format::FOLDER
        )
    }
}
