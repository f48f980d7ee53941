//! Identifies the node at the other end of an inter-node connection.
//!
//! If an ApiVersions request has the software name [`NODE_SOFTWARE`], the response includes an extra supported feature
//! whose name encodes the responder's identity. Clients never see that feature, and Apache Kafka does not send it.

use base::ids::{BrokerEpoch, NodeId};
use protocol::messages::api_versions_request::ApiVersionsRequest;
use protocol::messages::api_versions_response::{ApiVersionsResponse, SupportedFeatureKey};

/// The software name with which nodes connect to each other.
pub const NODE_SOFTWARE: &str = "ottla-node";
const PREFIX: &str = "ottla.identity/";

/// The identity of a running node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The cluster ID.
    pub cluster_id: String,
    /// The `node.id`.
    pub node: NodeId,
    /// The broker epoch, if the node is a registered broker.
    pub epoch: BrokerEpoch,
}

impl Identity {
    /// Returns an identity with these fields.
    pub fn new(cluster_id: &str, node: NodeId, epoch: BrokerEpoch) -> Self {
        Self { cluster_id: cluster_id.to_owned(), node, epoch }
    }

    /// Returns the ApiVersions request to which a node responds with its identity.
    pub fn request() -> ApiVersionsRequest {
        ApiVersionsRequest {
            client_software_name: NODE_SOFTWARE.to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        }
    }

    /// Adds the identity to a response.
    pub fn write(&self, response: &mut ApiVersionsResponse) {
        let name = format!("{PREFIX}{}/{}/{}", self.node, self.epoch, self.cluster_id);
        response.supported_features.push(SupportedFeatureKey { name, min_version: 1, max_version: 1 });
    }

    /// Reads the identity in a response, if it has one.
    pub fn read(response: &ApiVersionsResponse) -> Option<Self> {
        let name =
            response.supported_features.iter().find_map(|feature| feature.name.strip_prefix(PREFIX))?;
        let mut parts = name.splitn(3, '/');
        let (node, epoch) = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
        Some(Self::new(parts.next()?, NodeId(node), BrokerEpoch(epoch)))
    }
}
