//! The brokers of the cluster as a client is told of them.

use std::collections::BTreeSet;

use base::ids::NodeId;

use super::Broker;
use crate::context::ConnectionContext;

/// A broker as one client is to reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerEndpoint {
    /// Its id.
    pub id: NodeId,
    /// A name or address.
    pub host: String,
    /// A port.
    pub port: i32,
    /// Its rack, if it has one.
    pub rack: Option<String>,
    /// Whether it is registered but must not be used.
    pub is_fenced: bool,
}

impl Broker {
    /// The registered brokers as the client of `connection` is to reach them: by the listener that it came through, and
    /// this node by the address that it dialled unless another is configured.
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

    /// Any live broker: KRaft names one where clients look for the controller, because every broker forwards to it.
    pub fn any_broker(&self) -> NodeId {
        let image = self.image();
        let live: Vec<NodeId> =
            image.brokers().filter(|broker| !broker.fenced).map(|broker| broker.id).collect();
        match live.len() {
            0 => NodeId::NONE,
            count => live[((self.random)() % count as u128) as usize],
        }
    }

    /// Where those of `leaders` are that are alive: a client that is told who leads instead need not ask for metadata (KIP-951).
    pub(crate) fn leader_endpoints(
        &self,
        connection: &ConnectionContext,
        leaders: &BTreeSet<NodeId>,
    ) -> impl Iterator<Item = BrokerEndpoint> {
        self.endpoints(connection).filter(|endpoint| !endpoint.is_fenced && leaders.contains(&endpoint.id))
    }
}
