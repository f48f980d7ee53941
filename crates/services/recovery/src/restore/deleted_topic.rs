//! Plans the restore of one topic that the running cluster has deleted. Changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::config::tiered_storage::RemoteSettings;
use base::ids::TopicId;
use cluster_access::{Error, Result, Session, time};
use storage::remote::{StoreError, TopicFolder};

use super::plan::{describe_unsaved, unsaved_topic};
use super::{Restore, Scope, id_of, is_closed};
use crate::backup_format::{Cluster, DeletedTopic, Folder};
use crate::cluster::{ClusterApi, Connected};
use crate::incarnation;
use crate::inventory::Inventory;
use crate::retrying_store::RetryingStore;
use crate::store::ObjectStorage;

impl Restore {
    /// Reads what the store has of a deleted topic. `id` chooses among several that had this name.
    ///
    /// # Errors
    /// The store has no records of the topic, or the cluster has a topic of this name.
    pub async fn plan_deleted_topic(
        session: &Session,
        store: ObjectStorage,
        settings: &RemoteSettings,
        name: &str,
        id: Option<TopicId>,
    ) -> Result<Self> {
        let cluster: &dyn ClusterApi = &Connected::new(session);
        let topics = cluster.topics().await?;
        // A topic of this name may exist only if an interrupted restore has left it closed.
        let closed_id = topics.iter().find(|topic| *topic.name == *name).map(|topic| topic.id);
        if closed_id.is_some() && !is_closed(&cluster.configs_of(name).await?) {
            return Err(Error::invalid(format!(
                "Nothing was changed: topic {name} exists. If a client has created it again, stop the client and delete that topic first."
            )));
        }

        let mut plan = Self::empty(Scope::DeletedTopic, Arc::new(RetryingStore(Arc::new(store))), settings);
        let mut backup = Cluster::default();

        // The incarnation identifies this cluster's own backup. If that is missing or unreadable, the plan uses only
        // the segments in the store.
        if let Some(incarnation) = incarnation(&topics) {
            let folder = Folder::of(&settings.key_prefix, incarnation);
            match folder.read(&*plan.store).await {
                Err(StoreError::NotFound(_) | StoreError::Unusable { .. }) => {}
                read => backup = read?.0,
            }
            plan.folder = Some((incarnation, folder));
        }

        let inventory = Inventory::list(&*plan.store, &settings.key_prefix).await?;
        let deleted = choose(name, candidates(name, &backup, &inventory, closed_id), closed_id.or(id))?;
        let folder = TopicFolder::new(name.into(), id_of(name, &deleted.topic)?);
        if deleted.topic.is_in_no_backup {
            plan.folder = None;
            plan.differences.push(describe_unsaved(name));
        }
        // The final end offsets of a deleted topic are unknown, so the plan cannot say exactly what is lost.
        plan.differences.push(format!(
            "Topic {name} may lack the records that it got after {}.",
            time::format(deleted.saved_at)
        ));

        let segments = inventory.topics.get(&folder).filter(|_| !deleted.topic.is_compacted);
        plan.saved = Cluster {
            cluster_id: backup.cluster_id,
            time: deleted.saved_at,
            interval_ms: backup.interval_ms,
            topics: BTreeMap::from([(deleted.name, deleted.topic)]),
            groups: deleted.groups,
            ..Cluster::default()
        };
        if let Some(segments) = segments {
            plan.read_segments(name, segments, closed_id.is_some()).await?;
            plan.undeleted.push(folder);
        }
        Ok(plan)
    }
}

/// Returns the former topics of this name that have records in the store. `closed_id` is the id of the topic that an
/// interrupted restore has left in the cluster.
fn candidates(
    name: &str,
    backup: &Cluster,
    inventory: &Inventory,
    closed_id: Option<TopicId>,
) -> Vec<DeletedTopic> {
    let mut saved: Vec<_> =
        backup.deleted_topics.iter().filter(|deleted| deleted.name == name).cloned().collect();
    if backup.topics.get(name).is_some_and(|topic| saved.iter().all(|deleted| deleted.topic.id != topic.id)) {
        saved.push(backup.extract(name, backup.time));
    }

    // A compacted topic has its records in the backup's files (pieces), and a tiered one in segments.
    let mut found: Vec<_> = saved.iter().filter(|deleted| deleted.topic.has_pieces()).cloned().collect();
    for (folder, stored) in inventory.topics.iter().filter(|(folder, _)| *folder.name == *name) {
        let id = folder.id.0.to_string();
        match saved.iter().find(|deleted| deleted.topic.id == id) {
            Some(deleted) if !deleted.topic.is_compacted => found.push(deleted.clone()),
            None if inventory.deleted.contains(folder) || closed_id == Some(folder.id) => {
                found.push(DeletedTopic {
                    name: name.to_owned(),
                    saved_at: stored.modified,
                    missing_since: stored.modified,
                    topic: unsaved_topic(id),
                    groups: BTreeMap::new(),
                })
            }

            // A saved compacted topic was handled above. Segments that are in no backup and whose deletion is not
            // recorded are no candidate.
            _ => {}
        }
    }
    found
}

/// Returns the only candidate, or the one with `id`.
fn choose(name: &str, mut candidates: Vec<DeletedTopic>, id: Option<TopicId>) -> Result<DeletedTopic> {
    candidates.retain(|deleted| id.is_none_or(|id| deleted.topic.id == id.0.to_string()));
    if candidates.len() > 1 {
        candidates.sort_by_key(|deleted| deleted.saved_at);
        let describe = |deleted: &DeletedTopic| {
            format!("--from {} (last saved {})", deleted.topic.id, time::format(deleted.saved_at))
        };
        let choices: Vec<_> = candidates.iter().map(describe).collect();
        return Err(Error::invalid(format!(
            "Several deleted topics had the name {name}. Choose one: {}.",
            choices.join(", ")
        )));
    }

    candidates.pop().ok_or_else(|| {
        let with_id = id.map(|id| format!(" with the id {}", id.0)).unwrap_or_default();
        Error::invalid(format!(
            "The store has no records of a deleted topic {name}{with_id}. It keeps those of tiered and compacted topics for \
             rsm.config.orphan.grace.ms, but gets the records of a tiered topic only when a segment closes, at the latest after \
             ottla.remote.segment.ms."
        ))
    })
}
