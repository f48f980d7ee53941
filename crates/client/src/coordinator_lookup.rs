//! Finds and caches the coordinator of a group or transactional ID, and connects to it.
//!
//! Concurrent lookups are serialized by a lock, so one successful FindCoordinator serves all waiting callers.
//! The result is cached until [`Coordinator::mark_unknown`] is called or a connection attempt fails.

use std::collections::HashMap;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use base::sync::Mutex;
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;

use crate::cluster::Cluster;
use crate::connection::Connection;
use crate::error::{Error, Result};

/// The FindCoordinator key type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub(crate) enum CoordinatorType {
    /// A group of any type.
    Group = 0,
    /// A transactional ID.
    Transaction = 1,
}

/// The first FindCoordinator version that accepts several keys (KIP-699).
const FIRST_BATCHED_VERSION: i16 = 4;

/// Looks up the coordinators of these keys on any broker, without retries. Returns a result per key.
///
/// # Errors
/// If no broker responds.
pub(crate) async fn find_coordinators(
    cluster: &Cluster,
    coordinator_type: CoordinatorType,
    keys: &[String],
) -> Result<HashMap<String, Result<NodeId>>> {
    let connection = cluster.any_connection().await?;
    let version = connection.version_of::<FindCoordinatorRequest>()?;
    let time = cluster.options().request_timeout;
    let mut found = HashMap::new();

    if version >= FIRST_BATCHED_VERSION {
        let request = FindCoordinatorRequest {
            key_type: coordinator_type as i8,
            coordinator_keys: keys.to_vec(),
            ..Default::default()
        };
        for row in connection.call_as(version, &request, time).await?.coordinators {
            let result = Error::check(row.error_code, row.error_message).map(|()| NodeId(row.node_id));
            found.insert(row.key, result);
        }
        return Ok(found);
    }

    // Older brokers take one key per request.
    for key in keys {
        let request = FindCoordinatorRequest {
            key: key.clone(),
            key_type: coordinator_type as i8,
            ..Default::default()
        };
        let response = connection.call_as(version, &request, time).await?;
        let result =
            Error::check(response.error_code, response.error_message).map(|()| NodeId(response.node_id));
        found.insert(key.clone(), result);
    }
    Ok(found)
}

/// Returns whether `code` means that the coordinator must be looked up again.
pub(crate) fn is_coordinator_lost(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::NOT_COORDINATOR | ErrorCode::COORDINATOR_NOT_AVAILABLE)
}

/// The cached coordinator of one group or transactional ID.
#[derive(Debug)]
pub(crate) struct Coordinator {
    cluster: Cluster,
    coordinator_type: CoordinatorType,
    key: String,
    cached: Mutex<Option<NodeId>>,
    /// Held during a FindCoordinator lookup.
    lookup_lock: tokio::sync::Mutex<()>,
}

impl Coordinator {
    pub(crate) fn new(cluster: Cluster, coordinator_type: CoordinatorType, key: String) -> Self {
        Self {
            cluster,
            coordinator_type,
            key,
            cached: Mutex::default(),
            lookup_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the coordinator's node ID, with a single lookup if it is not cached.
    ///
    /// # Errors
    /// If no broker responds, or the coordinator is not available.
    pub(crate) async fn node(&self) -> Result<NodeId> {
        if let Some(node) = self.cached() {
            return Ok(node);
        }

        // Another caller may have finished a lookup while this one waited for the lock, so check again.
        let _guard = self.lookup_lock.lock().await;
        if let Some(node) = self.cached() {
            return Ok(node);
        }

        let keys = [self.key.clone()];
        let mut found = find_coordinators(&self.cluster, self.coordinator_type, &keys).await?;
        let not_available = || Err(Error::refused(ErrorCode::COORDINATOR_NOT_AVAILABLE, None));
        let node = found.remove(&self.key).unwrap_or_else(not_available)?;
        if !self.cluster.metadata().brokers.contains_key(&node) {
            self.cluster.refresh().await?;
        }

        tracing::info!(key = self.key, %node, "found the coordinator");
        *self.cached.lock() = Some(node);
        Ok(node)
    }

    /// Returns the shared connection to the coordinator, for requests that are answered promptly.
    ///
    /// # Errors
    /// The same as [`Coordinator::node`], or if the coordinator cannot be reached.
    pub(crate) async fn connection(&self) -> Result<(NodeId, Connection)> {
        let node = self.node().await?;
        match self.cluster.connection(node).await {
            Ok(connection) => Ok((node, connection)),
            Err(error) => {
                self.mark_unknown(node);
                Err(error)
            }
        }
    }

    /// Returns the separate connection for requests whose response can be delayed for long, such as
    /// JoinGroup.
    ///
    /// # Errors
    /// The same as [`Coordinator::connection`].
    pub(crate) async fn membership_connection(&self) -> Result<(NodeId, Connection)> {
        let node = self.node().await?;
        match self.cluster.membership_connection(node).await {
            Ok(connection) => Ok((node, connection)),
            Err(error) => {
                self.mark_unknown(node);
                Err(error)
            }
        }
    }

    /// Returns `request.timeout.ms`.
    pub(crate) fn request_timeout(&self) -> std::time::Duration {
        self.cluster.options().request_timeout
    }

    /// Clears the cached coordinator if it is still `node`, so that the next call looks it up again.
    pub(crate) fn mark_unknown(&self, node: NodeId) {
        let mut cached = self.cached.lock();
        if *cached == Some(node) {
            tracing::info!(key = self.key, %node, "the coordinator has to be found again");
            *cached = None;
        }
    }

    /// Returns the coordinator's address, if both the coordinator and its address are cached.
    pub(crate) fn cached_address(&self) -> Option<String> {
        let node = self.cached()?;
        Some(self.cluster.metadata().brokers.get(&node)?.address())
    }

    fn cached(&self) -> Option<NodeId> {
        *self.cached.lock()
    }
}
