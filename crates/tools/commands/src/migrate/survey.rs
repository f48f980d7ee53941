//! Reads what decides a takeover from a running cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::config::{Properties, SERVICE_URLS};
use client::Admin;
use client::admin::{ConfigEntry, ConfigSource, ResourceType, TopicDescription};
use client::cluster::Broker;
use operations::Result;
use tokio::task::JoinSet;

/// How long to wait for one node. A broker may advertise an address that cannot be reached from here.
const NODE_TIMEOUT: Duration = Duration::from_secs(15);
/// How many topics are described at once. The response has about 40 configs for each.
const TOPICS_PER_REQUEST: usize = 500;

/// A fact, or why it could not be read.
pub(super) type Observed<T> = Result<T, String>;

#[derive(Clone)]
pub(super) struct ClusterFacts {
    pub(super) id: String,
    pub(super) features: BTreeMap<String, i16>,
    pub(super) brokers: Vec<BrokerFacts>,
    pub(super) voters: Observed<Vec<i32>>,
    pub(super) topics: Vec<TopicFacts>,
}

#[derive(Clone)]
pub(super) struct BrokerFacts {
    pub(super) id: i32,
    pub(super) address: String,
    /// The highest `metadata.version` that the broker's release supports, if the release has that feature.
    pub(super) highest_level: Observed<Option<i16>>,
    pub(super) configs: Observed<BrokerConfigs>,
}

#[derive(Clone, Default)]
pub(super) struct BrokerConfigs {
    pub(super) in_file: Properties,
    pub(super) dynamic: Properties,
    pub(super) is_ottla: bool,
}

#[derive(Clone)]
pub(super) struct TopicFacts {
    pub(super) name: Arc<str>,
    pub(super) partitions: Vec<PartitionFacts>,
    /// The topic's configs, or `None` if this user may not describe them.
    pub(super) configs: Option<TopicConfigs>,
}

#[derive(Clone)]
pub(super) struct PartitionFacts {
    pub(super) replicas: Vec<i32>,
    pub(super) in_sync: usize,
}

#[derive(Clone, Default)]
pub(super) struct TopicConfigs {
    pub(super) overrides: Properties,
    pub(super) min_in_sync: usize,
}

pub(super) async fn survey(admin: &Admin) -> Result<ClusterFacts> {
    let description = admin.describe_cluster().await?;
    let mut tasks = JoinSet::new();
    for broker in description.brokers {
        tasks.spawn(survey_broker(admin.clone(), broker));
    }
    let mut brokers = tasks.join_all().await;
    brokers.sort_by_key(|broker| broker.id);

    let quorum = within_timeout(admin.describe_quorum()).await;
    Ok(ClusterFacts {
        id: description.cluster_id,
        features: admin.describe_features(None).await?.finalized,
        brokers,
        voters: quorum.map(|quorum| quorum.voters.iter().map(|voter| voter.id.0).collect()),
        topics: survey_topics(admin).await?,
    })
}

async fn within_timeout<T>(request: impl Future<Output = Result<T, client::Error>>) -> Observed<T> {
    match tokio::time::timeout(NODE_TIMEOUT, request).await {
        Ok(response) => response.map_err(|error| error.to_string()),
        Err(_) => Err(format!("no response within {} s", NODE_TIMEOUT.as_secs())),
    }
}

async fn survey_broker(admin: Admin, broker: Broker) -> BrokerFacts {
    let name = broker.id.to_string();
    let (features, configs, services) = tokio::join!(
        within_timeout(admin.describe_features(Some(broker.id))),
        within_timeout(admin.describe_config(ResourceType::Broker, &name, true)),
        within_timeout(admin.describe_broker_configs(broker.id, &[SERVICE_URLS]))
    );
    // Only an Ottla broker has the config `SERVICE_URLS`.
    let is_ottla = services.is_ok_and(|entries| !entries.is_empty());
    BrokerFacts {
        id: broker.id.0,
        address: format!("{}:{}", broker.host, broker.port),
        highest_level: features
            .map(|features| features.supported.get(metadata::image::METADATA_VERSION).map(|range| range.1)),
        configs: configs.map(|entries| BrokerConfigs { is_ottla, ..broker_configs(&entries) }),
    }
}

/// Sorts a broker's configs into static and dynamic ones. An entry's source may stem from a synonym of another name,
/// so only the synonyms show which name is set where.
fn broker_configs(entries: &[ConfigEntry]) -> BrokerConfigs {
    let mut configs = BrokerConfigs::default();
    for entry in entries {
        for synonym in entry.synonyms.iter().filter(|synonym| synonym.name == entry.name) {
            let layer = match synonym.source {
                ConfigSource::StaticBroker => &mut configs.in_file,
                ConfigSource::DynamicBroker | ConfigSource::DynamicDefaultBroker => &mut configs.dynamic,
                _ => continue,
            };
            // Kafka withholds the values of Ottla's own settings, and an empty one could be invalid.
            if synonym.value.is_some() || !entry.name.starts_with("ottla.") {
                layer.entry(entry.name.clone()).or_insert_with(|| synonym.value.clone().unwrap_or_default());
            }
        }
    }
    configs
}

async fn survey_topics(admin: &Admin) -> Result<Vec<TopicFacts>> {
    let mut topics = Vec::new();
    for names in admin.list_topics(true).await?.chunks(TOPICS_PER_REQUEST) {
        let descriptions = admin.describe_topics(names).await?;
        let names: Vec<&str> = names.iter().map(|name| &**name).collect();
        let configs = admin.describe_configs(ResourceType::Topic, &names).await?;
        // A topic that was deleted meanwhile has no description.
        let described = descriptions.into_iter().zip(configs);
        topics.extend(described.filter_map(|(topic, configs)| Some(topic_facts(topic.ok()?, configs.ok()))));
    }
    Ok(topics)
}

fn topic_facts(topic: TopicDescription, entries: Option<Vec<ConfigEntry>>) -> TopicFacts {
    let partitions = topic.partitions.iter().map(|partition| PartitionFacts {
        replicas: partition.replicas.iter().map(|node| node.0).collect(),
        in_sync: partition.isr.len(),
    });
    TopicFacts { partitions: partitions.collect(), name: topic.name, configs: entries.map(topic_configs) }
}

fn topic_configs(entries: Vec<ConfigEntry>) -> TopicConfigs {
    let min_in_sync = entries.iter().find(|entry| entry.name == "min.insync.replicas");
    let min_in_sync = min_in_sync.and_then(|entry| entry.value.as_ref()?.parse().ok()).unwrap_or(1);
    let overrides = entries.into_iter().filter(|entry| entry.source == ConfigSource::DynamicTopic);
    let overrides = overrides.map(|entry| (entry.name, entry.value.unwrap_or_default()));
    TopicConfigs { overrides: overrides.collect(), min_in_sync }
}
