//! Reads the store, and decides what a restore brings back. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::config::remote::RemoteSettings;
use base::ids::TopicId;
use storage::remote::{ObjectKind, ObjectName, RemoteStore, StoreError};

use super::Restore;
use crate::tiers::backup_format::{Folder, Topic};
use crate::tiers::inventory::Inventory;
use crate::tiers::journal::Journal;
use crate::tiers::retrying_store::RetryingStore;
use crate::tiers::selection::{self, Candidate, Heartbeat};
use crate::tiers::store::ObjectStorage;
use crate::tiers::{describe, incarnation};
use crate::{Error, Result, Session};

impl Restore {
    /// Reads the store. `from` chooses a backup; the default is the one that the cluster was restored from before, or else the latest
    /// of another cluster. Without a session, the plan can only be [verified](Self::verify). `backup_interval_ms` is assumed for a
    /// backup that does not state its own.
    ///
    /// # Errors
    /// The store is unavailable, has nothing to restore, or has backups of unrelated clusters.
    pub async fn plan(
        session: Option<&Session>,
        store: ObjectStorage,
        settings: &RemoteSettings,
        from: Option<TopicId>,
        backup_interval_ms: i64,
    ) -> Result<Self> {
        let (present, brokers, journal) = match session {
            None => (Vec::new(), usize::MAX, Journal::default()),
            Some(session) => {
                let admin = session.admin().await?;
                (
                    describe(admin, &[]).await?,
                    admin.describe_cluster().await?.brokers.len(),
                    Journal::read(session).await?,
                )
            }
        };
        let (store, prefix, own) =
            (RetryingStore(Arc::new(store)), &settings.key_prefix, incarnation(&present));
        let (inventory, mut candidates) = (Inventory::list(&store, prefix).await?, Vec::new());
        let from = from.or(journal.last_backup.filter(|id| inventory.backups.contains(id)));
        for id in inventory.backups.iter().copied().filter(|id| Some(*id) != own || Some(*id) == from) {
            match Folder::of(prefix, id).read(&store).await {
                Ok((saved, damage)) => candidates.push(Candidate { id, saved, damage }),
                Err(StoreError::Unusable { .. }) if from.is_some_and(|from| from != id) => {}
                Err(error @ StoreError::Unusable { .. }) => {
                    return Err(Error::invalid(format!(
                        "Nothing was changed: {error}, and so is every earlier generation. Choose another backup with --from, or move \
                         that folder out of the store to restore the segments alone."
                    )));
                }
                Err(error) => return Err(Error::from(error).at("Nothing was changed")),
            }
        }
        let heartbeat = |Candidate { id, saved, .. }: &Candidate| Heartbeat {
            id: *id,
            time: saved.time,
            interval_ms: if saved.interval_ms > 0 { saved.interval_ms } else { backup_interval_ms.max(0) },
        };
        let others = candidates.iter().filter(|candidate| Some(candidate.id) != own).map(heartbeat).collect();
        let chosen = selection::choose(&candidates, from)?.map(|index| candidates.remove(index));
        let mut notes: Vec<_> = candidates
            .iter()
            .map(|other| format!("{} would restore another backup.", other.describe()))
            .collect();
        let damage = chosen.as_ref().and_then(|chosen| chosen.damage.as_ref());
        notes.extend(
            damage.map(|damage| format!("The newest readable generation of the backup is used: {damage}.")),
        );
        let mut plan = Self {
            store,
            settings: settings.clone(),
            folder: chosen.as_ref().map(|chosen| (chosen.id, Folder::of(prefix, chosen.id))),
            saved: chosen.map(|chosen| chosen.saved).unwrap_or_default(),
            extents: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            others,
            journal,
            notes,
            problems: Vec::new(),
        };
        // Of several topics with one name, the latest comes last.
        let mut stored: Vec<_> = inventory.topics.iter().collect();
        stored.sort_by_key(|(_, topic)| topic.modified);
        for ((name, id), topic) in stored {
            let (id_text, name) = (id.0.to_string(), name.to_string());
            let known = plan.saved.topics.get(&name).filter(|known| known.id == id_text);
            let is_leftover = topic.modified < plan.saved.time && known.is_none_or(|known| !known.is_tiered);
            if is_leftover || known.is_some_and(|known| known.is_compacted) {
                plan.notes.push(format!("Objects of topic {name} ({id_text}) are ignored: it was deleted or not tiered at the time of the backup."));
                continue;
            }
            if known.is_none() {
                let is_own = present.iter().any(|topic| topic.id == *id);
                if is_own && plan.saved.topics.contains_key(&name) {
                    continue;
                }
                plan.notes.extend((!is_own).then(|| {
                    format!("Topic {name} is in no backup: it gets unlimited retention and default configs.")
                }));
                let configs = [
                    ("retention.ms", "-1"),
                    ("retention.bytes", "-1"),
                    ("local.retention.ms", "86400000"),
                    ("cleanup.policy", "delete"),
                ];
                let configs =
                    configs.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
                plan.saved.topics.insert(name.clone(), Topic { id: id_text, configs, ..Topic::default() });
            }
            let extents = match topic.extents(&plan.store, settings).await {
                Err(error @ (StoreError::Unusable { .. } | StoreError::NotFound(_))) => {
                    plan.problems.push(format!("topic {name}: {error}. Repair the object, or delete it to restore without its segment, and run the restore again"));
                    plan.unreadable.insert(name);
                    continue;
                }
                extents => extents.map_err(|error| Error::from(error).at("Nothing was changed"))?,
            };
            let saved = plan.saved.topics.get_mut(&name).expect("it was added");
            saved.is_tiered = true;
            saved.partitions.resize(
                saved.partitions.len().max(extents.keys().last().map_or(1, |last| last + 1)),
                Default::default(),
            );
            plan.extents.insert(name, extents);
        }
        for segment in &inventory.incomplete {
            plan.report_incomplete(segment).await?;
        }
        if let Some(factor) = plan
            .saved
            .topics
            .values()
            .map(|topic| topic.replication_factor)
            .max()
            .filter(|factor| *factor > brokers)
        {
            plan.notes.push(format!("Topics had up to {factor} replicas, and get at most {brokers}. Start the other brokers first, or run `ottla cluster replicate {factor}` later."));
        }
        match plan.folder.is_none() && plan.saved.topics.is_empty() {
            true => Err(Error::invalid(
                "The store has no segments and no backup of another cluster. Check the bucket and rsm.config.key.prefix.",
            )),
            false => Ok(plan),
        }
    }

    /// Reports a segment that has lost an object, if a restore would need it.
    async fn report_incomplete(&mut self, segment: &ObjectName) -> Result<()> {
        let (name, index) = (&*segment.partition.topic, segment.partition.index.0 as usize);
        let is_restored =
            |topic: &&Topic| topic.is_tiered && topic.id == segment.partition.topic_id.0.to_string();
        let Some(topic) = self.saved.topics.get(name).filter(is_restored) else { return Ok(()) };
        let extent = self.extents.get(name).and_then(|extents| extents.get(&index));
        let start = topic.partitions.get(index).map_or(0, |saved| saved.start);
        // A hole within the extent is reported as such.
        if extent.is_some_and(|extent| {
            extent.offsets.contains(&segment.start.0)
                || segment.start.0 < start && extent.offsets.start <= start
        }) {
            return Ok(());
        }
        // The listing may have raced with an upload or a deletion.
        let objects = self.store.list(&segment.partition.folder(&self.settings.key_prefix)).await?;
        let names =
            objects.iter().filter_map(|object| ObjectName::parse(&self.settings.key_prefix, &object.key));
        let kinds: Vec<_> = names.filter(|other| other.id == segment.id).map(|other| other.kind).collect();
        if kinds.contains(&ObjectKind::Manifest) && kinds.len() < ObjectKind::ALL.len() {
            self.problems.push(format!(
                "{name}-{index}: the segment that starts at offset {} has lost an object",
                segment.start
            ));
        }
        Ok(())
    }
}
