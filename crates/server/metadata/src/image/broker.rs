//! Registered brokers and controllers.

use std::collections::BTreeMap;

use base::ids::{BrokerEpoch, DirectoryId, NodeId};
use base::uuid::Uuid;

/// A broker's registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broker {
    /// The broker's `node.id`.
    pub id: NodeId,
    /// The epoch of this incarnation.
    pub epoch: BrokerEpoch,
    /// The incarnation id, generated at each process start.
    pub incarnation_id: Uuid,
    /// The broker's advertised listeners, in registration order.
    pub endpoints: Vec<Endpoint>,
    /// The feature levels that the broker supports.
    pub features: BTreeMap<String, SupportedVersions>,
    /// The broker's `broker.rack`.
    pub rack: Option<String>,
    /// Whether the broker is fenced: it has not caught up, or its session expired. A fenced broker is neither elected
    /// nor listed to clients.
    pub fenced: bool,
    /// Whether the broker is in controlled shutdown.
    pub in_controlled_shutdown: bool,
    /// Whether this is a ZooKeeper broker in migration, which occurs only in very old logs.
    pub is_migrating_zk_broker: bool,
    /// The ids of the broker's log directories that are online, sorted.
    pub directories: Vec<DirectoryId>,
    /// The directories that must not get new replicas; `None` until the broker reports them (KIP-1066).
    pub cordoned_directories: Option<Vec<DirectoryId>>,
}

/// A controller's registration (KIP-919).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Controller {
    /// The controller's `node.id`.
    pub id: NodeId,
    /// The incarnation id, generated at each process start.
    pub incarnation_id: Uuid,
    /// Whether the controller could have taken part in a migration from ZooKeeper.
    pub zk_migration_ready: bool,
    /// The controller's advertised listeners.
    pub endpoints: Vec<Endpoint>,
    /// The feature levels that the controller supports.
    pub features: BTreeMap<String, SupportedVersions>,
}

/// An advertised listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// The advertised host.
    pub host: String,
    /// The advertised port.
    pub port: u16,
    /// The number of the listener's security protocol: 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// A range of feature levels, both ends inclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedVersions {
    /// The minimum level.
    pub min: i16,
    /// The maximum level.
    pub max: i16,
}

impl Broker {
    /// Returns whether the broker may become a leader: it is unfenced and not in controlled shutdown.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// Returns the endpoint of a listener.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name == listener)
    }

    /// Returns whether the directory is online. Every directory counts as online if the broker registered none, and
    /// `UNASSIGNED` and `MIGRATING` always do.
    pub fn has_online_directory(&self, directory: DirectoryId) -> bool {
        self.directories.is_empty()
            || directory == DirectoryId::UNASSIGNED
            || directory == DirectoryId::MIGRATING
            || self.directories.binary_search(&directory).is_ok()
    }
}

impl SupportedVersions {
    /// Returns whether the level is in the range.
    pub fn contains(self, level: i16) -> bool {
        self.min <= level && level <= self.max
    }
}
