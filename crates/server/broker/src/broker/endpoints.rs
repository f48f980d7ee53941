//! The broker endpoints that are advertised to a client.

use std::collections::BTreeSet;

use base::ids::NodeId;

use super::Broker;
use crate::request_context::ConnectionContext;

/// A broker's address for one client's listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerEndpoint {
    /// The broker id.
    pub id: NodeId,
    /// The host name or IP address.
    pub host: String,
    /// The port.
    pub port: i32,
    /// The broker's rack, if it has one.
    pub rack: Option<String>,
    /// Whether the broker is registered but fenced.
    pub is_fenced: bool,
}

impl Broker {
    /// Returns the registered brokers' endpoints for the listener of `connection`. This node's endpoint is the address
    /// that the client connected to, unless another is configured.
    pub fn endpoints(&self, connection: &ConnectionContext) -> impl Iterator<Item = BrokerEndpoint> {
        let image = self.image();
        let brokers = image.brokers().filter_map(|broker| {
            let (host, port) = if broker.id == self.node {
                connection.own_endpoint()
            } else {
                let endpoint = broker.endpoint(&connection.listener.name)?;
                (endpoint.host.clone(), i32::from(endpoint.port))
            };
            let rack = broker.rack.clone();
            Some(BrokerEndpoint { id: broker.id, host, port, rack, is_fenced: broker.fenced })
        });
        brokers.collect::<Vec<_>>().into_iter()
    }

    /// Returns a random unfenced broker. KRaft reports one as the controller id, because every broker
    /// forwards to the controller.
    pub fn any_broker(&self) -> NodeId {
        let image = self.image();
        let live: Vec<NodeId> =
            image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id).collect();
        match live.len() {
            0 => NodeId::NONE,
            count => live[((self.random)() % count as u128) as usize],
        }
    }

    /// Returns the endpoints of the unfenced brokers among `leaders`, for responses that redirect a client
    /// (KIP-951).
    pub(crate) fn leader_endpoints(
        &self,
        connection: &ConnectionContext,
        leaders: &BTreeSet<NodeId>,
    ) -> impl Iterator<Item = BrokerEndpoint> {
        self.endpoints(connection).filter(|endpoint| !endpoint.is_fenced && leaders.contains(&endpoint.id))
    }
}
