//! Keeps connectors and SQL queries from continuing as if nothing had happened after the backup.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use client::Record;
use cluster_access::{Error, Result};

use super::{Outcome, Restore, topic_step};
use crate::cluster::ClusterApi;
use crate::compacted::Place;
use crate::journal::JournalWriter;
use crate::service_records::{self, configured_connector, connector_name, stop_connector};

const RISK: &str = "A source continues after lost records unless you reset it. A sink can overwrite their only copy unless you \
                    give it another destination first";

/// The content of one of Connect's config topics.
#[derive(Default)]
pub(super) struct Connectors {
    /// The last configuration record of each connector.
    configs: BTreeMap<String, Record>,
    damage: Vec<String>,
}

/// The connectors that the restored records name.
#[derive(Default)]
pub(super) struct SeenConnectors {
    /// The connectors that have restored offsets, or a configuration in a topic that also has other records.
    named: BTreeSet<String>,
    stopped: BTreeSet<String>,
}

impl SeenConnectors {
    /// Notes the connector that a restored record names, and marks the record if it is a sink's offset entry.
    pub(super) fn adapt(&mut self, record: &mut Record) {
        /// Limits the memory, because users' keys can look like the keys of Connect's offsets.
        const NAMES_MAX: usize = 10_000;
        if record.value.is_some() && self.named.len() < NAMES_MAX {
            self.named.extend(configured_connector(record).map(str::to_owned));
            self.named.extend(service_records::offset_key(record).map(|(name, _)| name));
        }
        service_records::mark_sink_restored(record);
    }

    pub(super) fn describe_unprotected(&self) -> Option<String> {
        let names = Vec::from_iter(self.named.difference(&self.stopped).map(String::as_str)).join(", ");
        (!names.is_empty()).then(|| {
            format!(
                "These connectors have restored records, but could not be stopped: {names:.2000}. {RISK}."
            )
        })
    }
}

/// Names the journal's step for a connector.
fn connector_step(topic: &str, connector: &str) -> String {
    format!("connector {topic} {connector}")
}

/// Returns the last value of each key.
async fn read_table(cluster: &dyn ClusterApi, name: &str) -> Result<BTreeMap<Option<Bytes>, Bytes>> {
    let records = cluster.read_all(name).await?;
    let latest: BTreeMap<_, _> = records.into_iter().map(|record| (record.key, record.value)).collect();
    Ok(latest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
}

impl Restore {
    /// Removes the groups and the internal topics of SQL queries whose statements were not saved. When the statements
    /// are run again, they get the same query ids, and would adopt the former offsets and state.
    pub(super) fn leave_out_sql_state(&mut self) {
        let lost = self.saved.topics.iter().filter(|(_, topic)| !topic.is_tiered && !topic.is_compacted);
        let services =
            lost.filter_map(|(name, _)| name.strip_prefix("_ottla_sql_")?.strip_suffix("statements"));
        for service in Vec::from_iter(services.map(str::to_owned)) {
            let prefix = format!("_confluent-ksql-{service}query_");
            self.saved.groups.retain(|id, _| !id.starts_with(&prefix));
            self.saved.topics.retain(|name, topic| topic.is_tiered || !name.starts_with(&prefix));
            self.differences.push(format!("The SQL service {service} has lost its statements, and the state of their queries. Run them again."));
        }
    }

    /// Returns Connect's config topics. Fails if one of their connectors already runs in the cluster.
    pub(super) async fn saved_connectors(
        &self,
        cluster: &dyn ClusterApi,
    ) -> Result<BTreeMap<String, Connectors>> {
        let topics = cluster.topics().await?;
        let mut found = BTreeMap::new();
        for name in self.saved.topics.keys() {
            let Some(connectors) = self.connectors_in(name).await? else { continue };
            if !self.is_done(&topic_step(name)) && topics.iter().any(|topic| *topic.name == **name) {
                let present = read_table(cluster, name).await?;
                for (connector, config) in &connectors.configs {
                    let state = present.get(&stop_connector(name, connector).key);
                    if present.contains_key(&config.key)
                        && !service_records::is_stopped(state)
                        && !self.is_done(&connector_step(name, connector))
                    {
                        return Err(Error::invalid(format!(
                            "Nothing was changed: connector {connector} already runs in this cluster. Stop it first."
                        )));
                    }
                }
            }
            found.insert(name.clone(), connectors);
        }
        Ok(found)
    }

    /// Reads the connectors of a saved Connect config topic. Returns `None` if the topic has a record that Connect
    /// would not write, or has no connector.
    async fn connectors_in(&self, name: &str) -> Result<Option<Connectors>> {
        let (Some(place), [partition]) = (self.place(name, 0), &self.saved.topics[name].partitions[..])
        else {
            return Ok(None);
        };

        let mut connectors = Connectors::default();
        for piece in partition.pieces.iter().filter(|piece| piece.to > partition.start) {
            for (_, record) in place.intact_records(piece, partition.start, &mut connectors.damage).await? {
                if !service_records::is_connect_config(&record) {
                    return Ok(None);
                } else if let Some(connector) = connector_name(record.key.as_ref()) {
                    connectors.configs.insert(connector.to_owned(), record);
                }
            }
        }

        connectors.configs.retain(|_, config| configured_connector(config).is_some());
        Ok(Some(connectors).filter(|connectors| !connectors.configs.is_empty()))
    }

    /// Creates the connectors that the cluster lacks, in the state STOPPED and so without tasks. Running workers may
    /// write to the config topic meanwhile, so records are compared by key and not by offset.
    pub(super) async fn restore_connectors(
        &self,
        cluster: &dyn ClusterApi,
        name: &str,
        connectors: Connectors,
        journal: &JournalWriter<'_>,
        outcome: &mut Outcome,
    ) -> Result<()> {
        outcome.connectors.stopped.extend(connectors.configs.keys().cloned());

        // There is nothing to write without a backup, or if an earlier run has finished this topic.
        let Some(place) = self.place(name, 0).filter(|_| !self.is_done(&topic_step(name))) else {
            return Ok(());
        };
        self.prepare_table(cluster, name, &|index| Place { index, ..place }, outcome).await?;

        let present = read_table(cluster, name).await?;
        for (connector, config) in connectors.configs {
            // `own` is the configuration that this cluster has for the connector already.
            let (own, step) = (present.get(&config.key), connector_step(name, &connector));
            // An earlier run has restored this connector, and the operator may have resumed it since.
            if own.is_some() && self.is_done(&step) {
                continue;
            }
            if own.is_some() && own != config.value.as_ref() {
                outcome.differences.push(format!(
                    "Connector {connector} keeps the other configuration that it has in this cluster."
                ));
            }

            // The record that stops the connector comes before its configuration, so that a running worker never
            // starts it.
            let records =
                [stop_connector(name, &connector)].into_iter().chain(own.is_none().then_some(config));
            cluster.write(records.collect()).await?;
            journal.record(&step, &[]).await?;
            outcome.differences.push(format!("Connector {connector} is stopped in {name}. {RISK}."));
        }

        self.finish_table(cluster, name).await?;
        match connectors.damage.is_empty() {
            true => journal.record(&topic_step(name), &[]).await,
            false => Err(Error::invalid(connectors.damage.join("; "))),
        }
    }
}
