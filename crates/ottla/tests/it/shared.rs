//! One cluster for the tests that do not interfere with each other.

use std::sync::{Arc, Weak};

use base::sync::Mutex;
use testkit::Cluster;

/// Broker settings for tests whose sinks start before their topics exist. A sink learns of a new topic at its
/// next heartbeat.
pub const QUICK_HEARTBEATS: &[&str] = &[
    "group.consumer.min.heartbeat.interval.ms=200",
    "group.consumer.heartbeat.interval.ms=200",
    "group.consumer.assignment.interval.ms=0",
];

/// The Ottla or Apache Kafka cluster that `BOOTSTRAP_SERVERS` names, or else a node that ends with its last user.
pub struct SharedCluster {
    pub servers: String,
    _node: Option<Arc<Cluster>>,
}

impl SharedCluster {
    pub fn join() -> Self {
        static RUNNING: Mutex<Weak<Cluster>> = Mutex::new(Weak::new());
        if let Ok(servers) = std::env::var("BOOTSTRAP_SERVERS") {
            return Self { servers, _node: None };
        }
        let mut running = RUNNING.lock();
        let node =
            running.upgrade().unwrap_or_else(|| Arc::new(Cluster::standalone(QUICK_HEARTBEATS).started()));
        *running = Arc::downgrade(&node);
        Self { servers: node.servers().to_owned(), _node: Some(node) }
    }
}
