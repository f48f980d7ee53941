//! The admin client: manages topics, configs, offsets, groups and the cluster.
//!
//! Most calls are retried until they succeed, fail with a non-retriable error, or exceed `api_timeout`; those
//! that make a single attempt say so. Most calls that take several items return a result per item; an `Err`
//! from the call itself applies to all of them.
//!
//! Some public methods only await a private `_boxed` twin. The module `boxed` explains why.

mod acls;
mod configs;
mod coordinators;
mod delete_records;
mod elections_and_reassignments;
mod features;
mod groups;
mod log_dirs;
mod offsets;
mod quorum;
mod quotas;
mod scram_and_tokens;
mod topics;
mod transactions;

use std::sync::Arc;

use base::ids::NodeId;
use protocol::api::ApiKey;
use protocol::messages::describe_cluster_response::DescribeClusterBroker;

pub use configs::{ConfigChange, ConfigEntry, ConfigSource, ConfigSynonym, ResourceType};
pub use elections_and_reassignments::{ElectionType, Reassignment, is_not_needed};
pub use features::{FeatureDescription, UpgradeType};
pub use groups::{
    CommittedOffset, ConsumerGroupDescription, GroupListing, GroupState, GroupType, MemberDescription,
    SharePartitionOffset, StreamsGroupDescription, StreamsMember, StreamsTasks, Subtopology,
};
pub use log_dirs::{LogDirDescription, LogDirPartition, Volume};
pub use offsets::{ListedOffset, OffsetSpec};
pub(crate) use offsets::{list_offsets, list_offsets_once};
pub use quorum::{QuorumDescription, QuorumEndpoint, QuorumReplica};
pub use quotas::QuotaEntity;
pub use scram_and_tokens::DelegationToken;
pub use security::sasl::scram::Hash as ScramMechanism;
pub use security::{Principal, acl};
pub use topics::{CreatedTopic, NewTopic, TopicDescription, TopicName, TopicPartitionDescription};
pub use transactions::{ProducerState, TransactionDescription, TransactionListing};

use crate::api_versions::{VersionRange, usable};
use crate::boxed::BoxFuture;
use crate::cluster::{Broker, Cluster};
use crate::error::{Error, Result};
use crate::options::ClientOptions;

/// A Kafka admin client. Clones are cheap and share their connections.
#[derive(Clone, Debug)]
pub struct Admin {
    cluster: Cluster,
}

/// The result of [`Admin::describe_cluster`].
#[derive(Clone, Debug)]
pub struct ClusterDescription {
    /// The cluster ID.
    pub cluster_id: String,
    /// The node to send controller requests to.
    pub controller: Option<NodeId>,
    /// The live brokers, sorted by ID.
    pub brokers: Vec<Broker>,
}

/// A node returned by [`Admin::list_endpoints`].
#[derive(Clone, Debug)]
pub struct Endpoint {
    /// The node's ID, address and rack.
    pub node: Broker,
    /// Whether the broker is registered but fenced.
    pub is_fenced: bool,
}

fn endpoint(row: DescribeClusterBroker) -> Endpoint {
    let node = Broker { id: NodeId(row.broker_id), host: row.host, port: row.port, rack: row.rack };
    Endpoint { node, is_fenced: row.is_fenced }
}

/// An API returned by [`Admin::api_versions`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApiVersion {
    /// The API key, which this client may not know.
    pub key: ApiKey,
    /// The versions that the broker supports.
    pub broker: VersionRange,
    /// The versions that both broker and client support, if any.
    pub usable: Option<VersionRange>,
}

impl Admin {
    /// Connects to a cluster.
    ///
    /// # Errors
    /// The same as [`Cluster::connect`].
    pub async fn connect(options: ClientOptions) -> Result<Self> {
        Ok(Self { cluster: Cluster::connect(options).await? })
    }

    /// Returns an admin client that uses an existing cluster handle.
    pub fn of(cluster: Cluster) -> Self {
        Self { cluster }
    }

    /// Returns the cluster handle that this client uses.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Sends a request to any broker and converts the response with `read`. The request is retried if sending it or
    /// `read` fails with a retriable error. `what` names the operation in the timeout message.
    async fn request<R: crate::Call, T>(
        &self,
        what: &str,
        request: R,
        read: impl Fn(R::Response) -> Result<T>,
    ) -> Result<T> {
        self.cluster.retry(what, || async { read(self.cluster.call_any(&request).await?) }).await
    }

    /// Returns the cluster's ID, controller and brokers.
    ///
    /// # Errors
    /// If no broker responds in time.
    pub async fn describe_cluster(&self) -> Result<ClusterDescription> {
        self.describe_cluster_boxed().await
    }

    fn describe_cluster_boxed(&self) -> BoxFuture<'_, Result<ClusterDescription>> {
        Box::pin(async move {
            let described =
                self.cluster.retry("describing the cluster", || self.cluster.describe_nodes(false));
            let response = match described.await {
                Err(Error::Unsupported(_)) => return self.cluster_from_metadata().await,
                response => response?,
            };

            let brokers = response.brokers.into_iter().map(|row| endpoint(row).node).collect();
            let controller = (response.controller_id >= 0).then_some(NodeId(response.controller_id));
            Ok(ClusterDescription { cluster_id: response.cluster_id, controller, brokers })
        })
    }

    /// Returns the brokers' endpoints sorted by ID, or the controllers' if the client is connected to
    /// controllers.
    ///
    /// # Errors
    /// If no node responds in time.
    pub async fn list_endpoints(&self, with_fenced: bool) -> Result<Vec<Endpoint>> {
        let response =
            self.cluster.retry("listing endpoints", || self.cluster.describe_nodes(with_fenced)).await?;
        Ok(response.brokers.into_iter().map(endpoint).collect())
    }

    /// Describes the cluster from a Metadata response, for brokers without DescribeCluster.
    async fn cluster_from_metadata(&self) -> Result<ClusterDescription> {
        self.cluster.refresh().await?;
        let metadata = self.cluster.metadata();
        Ok(ClusterDescription {
            cluster_id: metadata.cluster_id.clone().unwrap_or_default(),
            controller: metadata.controller,
            brokers: metadata.brokers.values().cloned().collect(),
        })
    }

    /// Returns the API versions that a broker supports, sorted by key.
    ///
    /// # Errors
    /// If the broker cannot be reached.
    pub async fn api_versions(&self, node: NodeId) -> Result<Vec<ApiVersion>> {
        let connection =
            self.cluster.retry("connecting", || async { self.cluster.connection(node).await }).await?;
        let rows = connection.all_versions().into_iter();
        Ok(rows.map(|(key, broker)| ApiVersion { key, broker, usable: usable(key, broker) }).collect())
    }

    /// Returns whether an arbitrary broker supports the API in a version that this client knows.
    ///
    /// # Errors
    /// If no broker can be reached.
    pub async fn has(&self, key: ApiKey) -> Result<bool> {
        let connection =
            self.cluster.retry("connecting", || async { self.cluster.any_connection().await }).await?;
        Ok(connection.versions(key).is_some_and(|range| usable(key, range).is_some()))
    }

    /// Returns all topic names, sorted. Internal topics are included if `internal` is set.
    ///
    /// # Errors
    /// If no broker responds in time.
    pub async fn list_topics(&self, internal: bool) -> Result<Vec<Arc<str>>> {
        let response = self
            .cluster
            .retry("listing topics", || async { self.cluster.ask_metadata(None, false).await })
            .await?;
        let topics = response.topics.into_iter().filter(|topic| internal || !topic.is_internal);
        let mut names: Vec<Arc<str>> = topics.filter_map(|topic| topic.name.map(Into::into)).collect();
        names.sort_unstable();
        Ok(names)
    }
}
