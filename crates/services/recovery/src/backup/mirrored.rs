//! Handles topics that a cluster mirror has truncated. The records after a truncation are quarantined, not lost, and a
//! restore must not bring them back. Brokers report mirrors and truncations in hidden topic configs.

use std::collections::{BTreeMap, BTreeSet};

use client::admin::ResourceType;
use client::call::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use cluster_access::Result;

use crate::backup_format::Cluster;
use crate::cluster::ClusterApi;

const MIRROR: &str = "ottla.mirror";
const TRUNCATION: &str = "ottla.mirror-truncation";

/// Notes the last truncation of each topic, and removes the topics from `previous` that were truncated since.
pub(super) async fn forget_truncated(
    api: &dyn ClusterApi,
    cluster: &mut Cluster,
    previous: &mut Cluster,
) -> Result<()> {
    let mut truncations = hidden_config(api, cluster.topics.keys().cloned().collect(), TRUNCATION).await?;
    for (name, topic) in &mut cluster.topics {
        topic.truncation = truncations.remove(name);
        let has_changed =
            previous.topics.get(name).is_some_and(|before| before.truncation != topic.truncation);
        if topic.truncation.is_some() && has_changed {
            previous.topics.remove(name);
        }
    }
    Ok(())
}

/// Removes the mirrored, read-only topics from `topics`. Such a topic may be in the middle of a truncation, and its
/// source cluster has the records that it lacks.
pub(super) async fn retain_own(api: &dyn ClusterApi, topics: &mut BTreeSet<String>) -> Result<()> {
    let mirrors = hidden_config(api, topics.iter().cloned().collect(), MIRROR).await?;
    topics.retain(|name| !mirrors.contains_key(name));
    Ok(())
}

/// Returns the value of the config `name` for the topics that have it.
async fn hidden_config(
    api: &dyn ClusterApi,
    topics: Vec<String>,
    name: &str,
) -> Result<BTreeMap<String, String>> {
    let Some(session) = api.session().filter(|_| !topics.is_empty()) else { return Ok(BTreeMap::new()) };

    let resource = |resource_name| DescribeConfigsResource {
        resource_type: ResourceType::Topic.number(),
        resource_name,
        configuration_keys: Some(vec![name.to_owned()]),
    };
    let request = DescribeConfigsRequest {
        resources: topics.into_iter().map(resource).collect(),
        ..Default::default()
    };

    let cluster = session.admin().await?.cluster();
    let response = cluster.retry("describing topics", || cluster.call_any(&request)).await?;
    let values = response.results.into_iter().filter_map(|result| {
        let config = result.configs.into_iter().find(|config| config.name == name)?;
        Some((result.resource_name, config.value?))
    });
    Ok(values.collect())
}
