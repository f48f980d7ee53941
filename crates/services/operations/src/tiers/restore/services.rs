//! Keeps Connect and the schema registry from continuing as if nothing had happened after the backup.

use std::collections::BTreeMap;

use client::{Record, TopicPartition};

use super::{Offsets, Outcome, Restore, topic_step};
use crate::tiers::cluster::ClusterApi;
use crate::tiers::journal::{FINISHED, JournalWriter};
use crate::tiers::service_records::{self, connector_name};
use crate::{Error, ErrorKind, Result};

/// Added to the highest saved schema id: restored records and running producers may have later ones.
const SCHEMA_ID_MARGIN: i64 = 10_000;

/// What a compacted topic holds.
pub(super) enum Content {
    Connectors(Connectors),
    /// With the highest id.
    Schemas(i64),
    Other,
}

#[derive(Default)]
pub(super) struct Connectors {
    /// The last configuration record of each connector.
    configs: BTreeMap<String, Record>,
    damage: Vec<String>,
}

impl Restore {
    /// Reads a topic's saved records, up to the first that no service would write.
    pub(super) async fn content_of(&self, name: &str) -> Result<Content> {
        let (Some(place), [partition]) = (self.place(name, 0), &self.saved.topics[name].partitions[..])
        else {
            return Ok(Content::Other);
        };
        let (mut connectors, mut highest) = (Connectors::default(), None);
        for piece in partition.pieces.iter().filter(|piece| piece.to > partition.start) {
            for (_, record) in place.intact_records(piece, partition.start, &mut connectors.damage).await? {
                if let Some(id) = service_records::schema_id(&record) {
                    highest = highest.max(Some(id));
                } else if !service_records::is_connect_config(&record) {
                    return Ok(highest.map_or(Content::Other, Content::Schemas));
                } else if let Some(connector) = connector_name(record.key.as_ref()) {
                    connectors.configs.insert(connector.to_owned(), record);
                }
            }
        }
        Ok(match highest {
            Some(id) => Content::Schemas(id),
            None if connectors.configs.values().all(|config| config.value.is_none()) => Content::Other,
            None => Content::Connectors(connectors),
        })
    }

    /// Creates the connectors that the cluster has never had, in the state STOPPED. Running workers may write to the topic
    /// meanwhile, so it is compared by key.
    pub(super) async fn restore_connectors(
        &self,
        cluster: &dyn ClusterApi,
        name: &str,
        connectors: Connectors,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) -> Result<()> {
        if self.is_done(&topic_step(name)) {
            return Ok(());
        }
        let partition = TopicPartition::new(name, 0);
        let end = cluster.end_of(&partition).await?;
        let (records, next) = cluster.read(partition, 0..end, usize::MAX).await?;
        if next < end {
            return Err(Error::new(ErrorKind::Unavailable, "it cannot be read to its end"));
        }
        let present: BTreeMap<_, _> = records.into_iter().map(|record| (record.key, record.value)).collect();
        for (connector, config) in connectors.configs.into_iter().filter(|(_, config)| config.value.is_some())
        {
            match present.get(&config.key) {
                None => {
                    cluster.write(vec![service_records::stop_connector(name, &connector), config]).await?
                }
                Some(value) if *value == config.value => {}
                Some(_) => {
                    outcome.differences.push(format!(
                        "Connector {connector} was changed in this cluster, and stays as it is."
                    ));
                    continue;
                }
            }
            outcome.differences.push(format!(
                "Connector {connector} is stopped, because its offsets may be ahead of the restored records. Check or reset them, and then resume it."
            ));
        }
        outcome.partitions.insert((name.to_owned(), 0), Offsets::Renumbered(Vec::new()));
        self.finish_table(cluster, name).await?;
        match connectors.damage.is_empty() {
            true => journal.record(&topic_step(name), &[]).await,
            false => Err(Error::invalid(connectors.damage.join("; "))),
        }
    }

    /// Makes the registry skip the ids that it may have issued after the backup. Its topic must be restored.
    pub(super) async fn reserve_schema_ids(
        &self,
        cluster: &dyn ClusterApi,
        name: &str,
        highest: i64,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) {
        // At the highest possible id, the registry asks the operator where to continue.
        let last = highest.saturating_add(SCHEMA_ID_MARGIN).try_into().unwrap_or(i32::MAX);
        if !self.is_done(FINISHED) {
            let write = async { cluster.write(vec![service_records::reserve_schema_ids(name, last)]).await };
            self.once(format!("schema ids in {name}"), write, journal, outcome).await;
            outcome.notes.push(format!("New schemas in {name} get ids above {last}."));
        }
    }
}
