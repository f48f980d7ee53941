//! The other nodes that this one asks.
//!
//! Kafka's nodes take up one request of a connection at a time, so that one that waits holds up those behind it. Invariant: each
//! purpose has a connection of its own.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use base::ids::NodeId;
use net::peer::{Call, Peer, Route};

/// Drives the connection to a peer from now on.
pub type Dial = Box<dyn FnMut(&Arc<Peer>) + Send>;

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Purpose {
    /// The metadata log is followed: the answer comes when there is something new.
    MetadataLog,
    /// Who leads the metadata quorum is decided.
    Quorum,
    /// This node registers and beats.
    Membership,
    /// What clients ask of the active controller, and what their requests need.
    Requests,
    /// Checks whether a broker's process is still there.
    LivenessProbe(Route),
    /// The replicas that another broker leads are fetched: the answer comes when there is something new.
    Replicas,
    /// Partitions are said to take part in transactions.
    Transactions,
    /// Partitions are told how transactions ended: the answer comes when that is committed.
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

/// All of them.
pub(crate) struct Peers {
    dial: Arc<Mutex<Dial>>,
    client_id: String,
    peers: BTreeMap<(String, Purpose), Arc<Peer>>,
}

impl Peers {
    /// Nobody was asked yet. Others know this node as `client_id`.
    pub(crate) fn new(dial: Dial, client_id: String) -> Self {
        Self { dial: Arc::new(Mutex::new(dial)), client_id, peers: BTreeMap::new() }
    }

    /// The same nodes, over connections of its own.
    pub(crate) fn sibling(&self) -> Self {
        Self { dial: self.dial.clone(), client_id: self.client_id.clone(), peers: BTreeMap::new() }
    }

    /// Sends a request to an address, where `node` is expected if that is known.
    pub(crate) fn call(
        &mut self,
        node: Option<NodeId>,
        (host, port): (&str, u16),
        purpose: Purpose,
        call: Call,
    ) {
        let address = match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        let (dial, client_id) = (&self.dial, &self.client_id);
        let peer = self.peers.entry((address, purpose)).or_insert_with_key(|(address, _)| {
            let peer = Peer::by_route(purpose.route(), address.clone(), client_id.clone());
            if matches!(purpose, Purpose::LivenessProbe(_)) {
                peer.silence();
            }
            dial.lock().unwrap_or_else(PoisonError::into_inner)(&peer);
            peer
        });
        peer.expect_node(node);
        peer.call(call);
    }
}
