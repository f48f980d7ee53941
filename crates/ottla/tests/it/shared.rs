//! One cluster for the tests that do not interfere with each other.

use std::sync::{Arc, Weak};

use base::sync::Mutex;
use testkit::Cluster;

use crate::connect::QUICK_HEARTBEATS;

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
