//! Identifies the log that a Kafka offset belongs to.

use std::fmt;
use std::time::Duration;

use base::ids::TopicId;
use client::Cluster;

use crate::error::{Error, Result};

const METADATA_TIMEOUT: Duration = Duration::from_secs(30);

/// A topic's cluster id and topic id, written as `CLUSTER/TOPIC`. Clusters before Kafka 2.8 have no topic ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TopicIdentity {
    cluster: String,
    topic: String,
}

impl TopicIdentity {
    /// Returns the identity that a client last saw for a topic, if the topic exists.
    pub fn of(cluster: &Cluster, topic: &str) -> Option<Self> {
        let metadata = cluster.metadata();
        let id = metadata.topics.get(topic).filter(|topic| topic.error.is_none())?.id;
        let topic = if id == TopicId::ZERO { String::new() } else { id.to_string() };
        Some(Self { cluster: metadata.cluster_id.clone().unwrap_or_default(), topic })
    }

    /// Like [`Self::of`], but requests the topic's metadata if the client has none.
    ///
    /// # Errors
    /// The topic does not exist, or the cluster cannot be reached.
    pub async fn fetch(cluster: &Cluster, topic: &str) -> Result<Self> {
        cluster.topic(topic, false, tokio::time::Instant::now() + METADATA_TIMEOUT).await?;
        Self::of(cluster, topic).ok_or_else(|| Error::retriable(format!("the topic {topic} was deleted")))
    }

    /// Returns whether offsets mean the same in both topics. A topic id survives a restore into another cluster, and
    /// so do the offsets up to the backup.
    pub fn is_same_log(&self, other: &Self) -> bool {
        if self.topic.is_empty() || other.topic.is_empty() {
            self.cluster == other.cluster
        } else {
            self.topic == other.topic
        }
    }
}

impl From<&str> for TopicIdentity {
    fn from(text: &str) -> Self {
        let (cluster, topic) = text.rsplit_once('/').unwrap_or((text, ""));
        Self { cluster: cluster.to_owned(), topic: topic.to_owned() }
    }
}

impl fmt::Display for TopicIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster, self.topic)
    }
}
