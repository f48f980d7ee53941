//! The health of a cluster.
//!
//! A cluster is healthy only if every replica is in sync, every controller is fetching from the quorum
//! leader, and no broker reports a problem. [`Health::troubles`] lists the violations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use base::config::health_keys;
use base::ids::NodeId;
use tokio::time::timeout;

use super::{Admin, QuorumDescription, TopicDescription, TopicPartitionDescription};
use crate::TopicPartition;
use crate::cluster::Broker;
use crate::error::Result;

/// A node that takes longer is reported as not responding.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// A voter that has not fetched for this long counts as not following. It equals the quorum's fetch timeout.
const FETCH_TIMEOUT_MS: i64 = 2000;

/// What a cluster reports about itself.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Health {
    /// The live brokers.
    pub brokers: Vec<Broker>,
    /// The IDs of the live brokers; `None` if the cluster did not respond.
    pub alive: Option<BTreeSet<NodeId>>,
    /// The metadata quorum; `None` if it did not respond.
    pub quorum: Option<QuorumDescription>,
    /// All topics.
    pub topics: Vec<TopicDescription>,
    /// The size of each replica in bytes.
    pub sizes: BTreeMap<(NodeId, TopicPartition), i64>,
    /// The problems that brokers report.
    pub problems: BTreeSet<String>,
    /// Informational messages from brokers, which do not make the cluster unhealthy.
    pub notices: Vec<String>,
}

impl Admin {
    /// Fills `health`. What was gathered stays in it if a request fails or the future is dropped.
    ///
    /// # Errors
    /// A request that fails or is denied.
    pub async fn gather_health(&self, health: &mut Health) -> Result<()> {
        let names = self.list_topics(true).await?;
        health.topics = self.describe_topics(&names).await?.into_iter().flatten().collect();
        health.brokers = self.describe_cluster().await?.brokers;
        let ids: BTreeSet<NodeId> = health.brokers.iter().map(|broker| broker.id).collect();
        health.alive = Some(ids.clone());
        health.quorum = timeout(RESPONSE_TIMEOUT, self.describe_quorum()).await.ok().transpose()?;
        for id in ids {
            match timeout(RESPONSE_TIMEOUT, gather_broker_health(self, id, health)).await {
                Ok(result) => result?,
                Err(_) => _ = health.problems.insert(format!("broker {id} does not respond")),
            }
        }
        Ok(())
    }
}

async fn gather_broker_health(admin: &Admin, id: NodeId, health: &mut Health) -> Result<()> {
    let keys = [health_keys::BROKER, health_keys::CLUSTER, health_keys::NOTICES];
    let reports = admin.describe_broker_configs(id, &keys).await?;
    for report in &reports {
        for line in report.value.iter().flat_map(|value| value.lines()) {
            match report.name.as_str() {
                health_keys::BROKER => _ = health.problems.insert(format!("broker {id}: {line}")),
                health_keys::CLUSTER => _ = health.problems.insert(line.to_owned()),
                _ => health.notices.push(format!("broker {id}: {line}")),
            }
        }
    }
    for dir in admin.describe_log_dirs(id).await? {
        // Apache Kafka has no health reports, so check its log directories here.
        if reports.is_empty() && !dir.error.is_none() {
            health.problems.insert(format!("broker {id}: log directory {} has failed", dir.path));
        }
        health.sizes.extend(dir.partitions.into_iter().map(|row| ((id, row.partition), row.size)));
    }
    Ok(())
}

impl Health {
    /// Returns the partitions of all topics.
    pub fn partitions(&self) -> impl Iterator<Item = &TopicPartitionDescription> {
        self.topics.iter().flat_map(|topic| &topic.partitions)
    }

    /// Returns a description of each problem, most severe first. Empty if the cluster is healthy.
    pub fn troubles(&self) -> Vec<String> {
        let (Some(alive), Some(quorum)) = (&self.alive, &self.quorum) else {
            let unresponsive = if self.alive.is_some() { "the controller quorum" } else { "the cluster" };
            return [format!("{unresponsive} does not answer")]
                .into_iter()
                .chain(self.problems.clone())
                .collect();
        };
        let count = |predicate: fn(&TopicPartitionDescription) -> bool| {
            self.partitions().filter(|one| predicate(one)).count()
        };
        let (leaderless, under_replicated) =
            (count(|one| one.leader.is_none()), count(|one| one.isr.len() < one.replicas.len()));
        let mut troubles = Vec::new();
        if leaderless > 0 {
            troubles.push(format!("{leaderless} partitions have no leader"));
        }
        if under_replicated > 0 {
            troubles.push(format!("{under_replicated} partitions lack replicas"));
        }
        troubles.extend(self.problems.iter().cloned());
        let replicas: BTreeSet<NodeId> =
            self.partitions().flat_map(|one| one.replicas.iter().copied()).collect();
        troubles.extend(replicas.difference(alive).map(|id| format!("broker {id} is away")));
        // The leader reports its current time as its own last fetch time.
        let leader = quorum.voters.iter().find(|one| one.id == quorum.leader);
        let now = leader.and_then(|one| one.last_fetch_ms);
        let unresponsive = quorum.voters.iter().filter(|one| one.id != quorum.leader).filter(|one| {
            now.is_some_and(|now| one.last_fetch_ms.is_none_or(|at| now - at > FETCH_TIMEOUT_MS))
        });
        troubles.extend(unresponsive.map(|one| format!("controller {} does not follow", one.id)));
        troubles
    }
}
