//! Writes the saved records of a compacted topic.
//!
//! Before the first record is written, the journal notes the offset at which the records begin in each partition.
//! Another run compares what the partition has with the saved records, and writes the rest.

use client::admin::ConfigChange;
use cluster_access::{Error, Result};

use super::{NOT_SAVED, Offsets, Outcome, Restore, topic_step};
use crate::cluster::ClusterApi;
use crate::compacted::Place;
use crate::journal::JournalWriter;
use crate::{configs, value};

impl Restore {
    /// Writes the saved records of a topic, and notes in `outcome` how their offsets have changed. A partition that
    /// fails becomes a problem in `outcome`, and the topic is then not recorded as finished.
    pub(super) async fn write_compacted(
        &self,
        cluster: &dyn ClusterApi,
        name: &str,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) -> Result<()> {
        let (Some(first), topic) = (self.place(name, 0), &self.saved.topics[name]) else { return Ok(()) };
        let place = |index| Place { index, ..first };

        // The journal has two steps: `step` says that writing has begun, and the topic's own step that it is `done`.
        // Both store the offsets at which the records begin.
        let step = format!("writing {name}");
        let done = self.journal.get(self.backup(), &topic_step(name));
        let mut starts = done.or(self.journal.get(self.backup(), &step)).unwrap_or_default().to_vec();
        starts.resize(topic.partitions.len(), 0);
        if done.is_none() {
            // The topic may have been deleted and created again since the last run, and then ends below the noted
            // start. Before the first write, a partition may have only the markers that a service writes when it
            // starts.
            for (index, start) in starts.iter_mut().enumerate() {
                let end = cluster.end_of(&place(index).partition()).await?;
                if end < *start
                    || (!self.is_done(&step) && place(index).has_only_markers(cluster, end).await?)
                {
                    *start = end;
                } else if !self.is_done(&step) {
                    return Err(place(index).has_other_records());
                }
            }
            self.prepare_table(cluster, name, &place, outcome).await?;
            journal.record(&step, &starts).await?;
        }

        // A topic that an earlier run has finished is only read, because groups need its former offsets.
        let target = done.is_none().then_some(cluster);
        let problems = outcome.problems.len();
        for ((index, partition), start) in topic.partitions.iter().enumerate().zip(&starts) {
            // The records before `start` are not from the backup, and get the former offset -1.
            let (mut offsets, mut damage) = (vec![-1; *start as usize], Vec::new());
            let restored = match partition.lacks_records() {
                true => Err(Error::invalid(NOT_SAVED)),
                false => {
                    place(index)
                        .restore(partition, target.map(|target| (target, *start)), &mut damage, |record| {
                            outcome.connectors.adapt(record)
                        })
                        .await
                }
            };
            match restored {
                Ok(former) => {
                    offsets.extend(former);
                    outcome.is_renumbered |= offsets.len() as i64 != partition.end;
                    outcome.partitions.insert((name.to_owned(), index), Offsets::Renumbered(offsets));
                }
                Err(error) => damage.push(error.to_string()),
            }
            outcome.problems.extend(damage.iter().map(|damage| format!("{name}-{index}: {damage}")));
        }

        if done.is_some() {
            return Ok(());
        }
        self.finish_table(cluster, name).await?;
        if outcome.problems.len() == problems {
            journal.record(&topic_step(name), &starts).await
        } else {
            Ok(())
        }
    }

    /// Returns a partition's place in the backup, or `None` if no backup is restored.
    pub(super) fn place<'a>(&'a self, topic: &'a str, index: usize) -> Option<Place<'a>> {
        let (_, folder) = self.folder.as_ref()?;
        Some(Place { store: &*self.store, folder, topic, topic_id: &self.saved.topics[topic].id, index })
    }

    /// Removes the configs that a topic has only while it is written.
    pub(super) async fn finish_table(&self, cluster: &dyn ClusterApi, name: &str) -> Result<()> {
        let changes =
            configs::after_writing(&cluster.configs_of(name).await?, &self.saved.topics[name].configs);
        if changes.is_empty() { Ok(()) } else { cluster.alter_topic(name, &changes).await }
    }

    /// Sets the configs with which a topic accepts its saved records, and does not delete them at once. The topic may
    /// have other configs, because a client may have created it.
    pub(super) async fn prepare_table<'a>(
        &self,
        cluster: &dyn ClusterApi,
        name: &str,
        place: &impl Fn(usize) -> Place<'a>,
        outcome: &mut Outcome,
    ) -> Result<()> {
        let (topic, mut present) = (&self.saved.topics[name], cluster.configs_of(name).await?);
        let mut wanted = topic.configs.clone();
        wanted.extend(configs::WHILE_WRITING.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let mut changes = configs::changes_to(&present, &wanted);

        // Retention is judged by the configs that the topic will have.
        for entry in &mut present {
            if let Some(value) = wanted.get(&entry.name) {
                entry.value = Some(value.clone());
            }
        }
        if value(&present, "cleanup.policy").is_some_and(|policy| policy.contains("delete")) {
            let (mut oldest, mut bytes) = (None, 0);
            for (index, partition) in topic.partitions.iter().enumerate() {
                oldest = oldest.into_iter().chain(place(index).oldest_timestamp(partition).await?).min();
                bytes = partition.pieces.iter().map(|piece| piece.size as i64).sum::<i64>().max(bytes);
            }
            let age_ms = oldest.map(|oldest| cluster.now_ms().saturating_sub(oldest));
            for limit in configs::reached_limits(&present, age_ms, oldest.map(|_| bytes)) {
                outcome.differences.push(limit.describe(name));
                changes.retain(|(other, _)| other != limit.name);

                // A retention limit that would delete restored records is lifted: -1 means unlimited.
                changes.push((limit.name.to_owned(), ConfigChange::Set("-1".to_owned())));
            }
        }

        if changes.is_empty() {
            return Ok(());
        }
        cluster.alter_topic(name, &changes).await?;
        // The leaders apply the change a moment later.
        cluster.sleep_ms(super::POLL_INTERVAL_MS).await;
        Ok(())
    }
}
