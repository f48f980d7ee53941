//! State topics that a cluster mirror copies or truncates. Brokers report both facts in hidden topic configs, so a
//! login without DescribeConfigs learns neither.

use base::error_code::ErrorCode;
use client::call::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use client::{Admin, Cluster, Error, TopicPartition};

use super::WATCH_INTERVAL;

const MIRROR: &str = "ottla.mirror";
const FAILOVER: &str = "ottla.mirror-failover";
const TRUNCATION: &str = "ottla.mirror-truncation";

/// Returns the value of one topic config, requested by its name.
async fn describe(cluster: &Cluster, topic: &str, name: &str) -> Result<Option<String>, Error> {
    let resource = DescribeConfigsResource {
        resource_type: client::admin::ResourceType::Topic.number(),
        resource_name: topic.to_owned(),
        configuration_keys: Some(vec![name.to_owned()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = cluster.retry("describing a topic", || cluster.call_any(&request)).await?;
    Ok(response
        .results
        .into_iter()
        .flat_map(|result| result.configs)
        .find(|config| config.name == name)
        .and_then(|config| config.value))
}

/// Checks that a topic is not the read-only copy of another cluster's.
///
/// # Errors
/// POLICY_VIOLATION if the topic is such a copy. Also fails if the cluster cannot be reached.
pub async fn check_writable(admin: &Admin, topic: &str) -> Result<(), Error> {
    if describe(admin.cluster(), topic, MIRROR).await?.is_some() {
        let message = format!(
            "The topic {topic} is a read-only mirror. Use this service at its source, or promote the topic."
        );
        return Err(Error::refused(ErrorCode::POLICY_VIOLATION, Some(message)));
    }
    Ok(())
}

/// Identifies the failover that has made a topic writable, for as long as its mirror exists.
pub(super) async fn failover_id(admin: &Admin, topic: &str) -> Result<Option<String>, Error> {
    describe(admin.cluster(), topic, FAILOVER).await
}

/// Returns a future that completes when a mirror truncates the topic. A truncation raises the topic's leader epochs,
/// so the future sends requests only after the consumer has seen a new epoch.
pub(super) async fn watch_truncation(
    cluster: Cluster,
    topic: String,
) -> Result<impl Future<Output = ()>, Error> {
    /// How often to ask after a new epoch. Once is not enough, because the broker that responds may have older
    /// metadata than the consumer.
    const CHECKS: u32 = 8;
    let first = TopicPartition::new(topic.as_str(), 0);
    let epoch =
        move |cluster: &Cluster| cluster.metadata().partition(&first).map(|partition| partition.leader_epoch);
    let mut known_epoch = epoch(&cluster);
    let mut checks = 0;
    let before = describe(&cluster, &topic, TRUNCATION).await?;

    Ok(async move {
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let current_epoch = epoch(&cluster);
            if current_epoch != known_epoch {
                known_epoch = current_epoch;
                checks = CHECKS;
            }
            if checks > 0
                && let Ok(now) = describe(&cluster, &topic, TRUNCATION).await
            {
                if now.is_some() && now != before {
                    return;
                }
                checks -= 1;
            }
        }
    })
}
