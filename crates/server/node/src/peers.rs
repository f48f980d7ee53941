//! Outbound connections to other nodes.
//!
//! A Kafka node handles one request per connection at a time, so a delayed request blocks those behind it.
//! Connections are therefore keyed by address and [`Purpose`].

use std::collections::BTreeMap;
use std::sync::Arc;

use base::ids::NodeId;
use base::sync::Mutex;
use net::peer::{Call, Peer, Route};

/// A callback that starts driving the connection to a peer.
pub type Dial = Box<dyn FnMut(&Arc<Peer>) + Send>;

/// The class of a request. Each class has its own connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// Fetches of the metadata log, which long-poll.
    MetadataLog,
    /// Raft requests other than fetches: elections and voter changes.
    Quorum,
    /// Broker registration and heartbeats.
    Membership,
    /// All other requests to the active controller, forwarded or internal.
    Requests,
    /// Checks whether a broker's process is still there.
    LivenessProbe(Route),
    /// Replica fetches, which long-poll.
    Replicas,
    /// AddPartitionsToTxn requests.
    Transactions,
    /// WriteTxnMarkers requests, which wait until the markers are committed.
    Markers,
    /// Requests to share coordinators.
    ShareState,
    /// Writes to dead-letter topics and to `__remote_log_metadata`.
    Writes,
    /// Reads that never wait for records.
    Reads,
}

impl Purpose {
    fn route(self) -> Route {
        match self {
            Self::MetadataLog | Self::Quorum | Self::Membership | Self::Requests => Route::Controller,
            Self::Replicas
            | Self::Transactions
            | Self::Markers
            | Self::ShareState
            | Self::Writes
            | Self::Reads => Route::InterBroker,
            Self::LivenessProbe(route) => route,
        }
    }
}

/// The connections to other nodes.
pub(crate) struct Peers {
    dial: Arc<Mutex<Dial>>,
    client_id: String,
    peers: BTreeMap<(String, Purpose), Arc<Peer>>,
}

impl Peers {
    /// Returns an empty pool whose requests carry `client_id`.
    pub(crate) fn new(dial: Dial, client_id: String) -> Self {
        Self { dial: Arc::new(Mutex::new(dial)), client_id, peers: BTreeMap::new() }
    }

    /// Returns a pool with the same settings and separate connections.
    pub(crate) fn sibling(&self) -> Self {
        Self { dial: self.dial.clone(), client_id: self.client_id.clone(), peers: BTreeMap::new() }
    }

    /// Sends a request to an address. `node` is the node id expected there, if known.
    pub(crate) fn call(&mut self, node: Option<NodeId>, address: (&str, u16), purpose: Purpose, call: Call) {
        self.peer(node, address, purpose).call(call);
    }

    /// Returns the connection that [`Peers::call`] would use, for a caller that keeps it.
    pub(crate) fn peer(
        &mut self,
        node: Option<NodeId>,
        (host, port): (&str, u16),
        purpose: Purpose,
    ) -> &Arc<Peer> {
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        let (dial, client_id) = (&self.dial, &self.client_id);
        let peer = self.peers.entry((address, purpose)).or_insert_with_key(|(address, _)| {
            let peer = Peer::by_route(purpose.route(), address.clone(), client_id.clone());
            if matches!(purpose, Purpose::LivenessProbe(_)) {
                peer.silence();
            }
            dial.lock()(&peer);
            peer
        });
        peer.expect_node(node);
        peer
    }
}
