//! Keeps a controller that has lost its disk from founding a second cluster.
//!
//! An unformatted controller with one bootstrap server formats itself. Its configuration does not show whether it is the first
//! node of a new cluster, or a voter of an existing one.

use std::collections::BTreeSet;
use std::net::{ToSocketAddrs, UdpSocket};
use std::path::Path;

use base::config::NodeConfig;
use base::config::listener::HostPort;
use base::sync::Mutex;
use net::peer::{Call, Peer, Route};
use node::Host;
use protocol::messages::describe_cluster_request::DescribeClusterRequest;
use protocol::request::{Request, Response};
use tokio::sync::oneshot;

use super::host_environment::Machine;
use crate::error::StartError;

const PROBE_TIMEOUT_MS: i64 = 5000;
/// DescribeCluster's endpoint type for controllers (KIP-919).
const CONTROLLER_ENDPOINTS: i8 = 2;

/// The metadata directories in which this process has founded a cluster. The environment formats them before a node starts.
static FOUNDED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// If this node is about to found a cluster, fails if its bootstrap server belongs to one, and warns otherwise.
/// Returns a note for the status, if it has warned.
pub(super) async fn check(config: &NodeConfig, machine: &Machine) -> Result<Option<String>, StartError> {
    let mut dirs = config.log_dirs.iter().chain([&config.metadata_log_dir]);
    let is_formatted = dirs.any(|dir| Path::new(dir).join(storage::meta_properties::FILE_NAME).exists());
    let controllers =
        if config.voters.is_empty() { config.bootstrap_servers.len() } else { config.voters.len() };
    if is_formatted || !config.roles.controller || controllers > 1 {
        return Ok(note(config));
    }

    if let [HostPort { host, port }] = &config.bootstrap_servers[..]
        && config.voters.is_empty()
        && !is_only_controller(config)
    {
        let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
        if let Some(cluster_id) = cluster_at(&address, config, machine).await {
            return Err(StartError::ClusterExists { dirs: config.log_dirs.join(", "), address, cluster_id });
        }
    }

    warn(config);
    Ok(note(config))
}

fn note(config: &NodeConfig) -> Option<String> {
    let dir = FOUNDED.lock().take(&config.metadata_log_dir)?;
    Some(format!(
        "{dir} was empty at the start, so this is a new cluster. If you expected data, stop the node and mount its volume"
    ))
}

/// Warns that this node founds a cluster without proof that none exists, and remembers that for the status.
pub fn warn(config: &NodeConfig) {
    FOUNDED.lock().insert(config.metadata_log_dir.clone());
    tracing::warn!(
        "{} is not formatted, so this node founds a new cluster. If it belongs to an existing one, stop it and mount its \
         volume, or empty the directory and run ottla storage format with that cluster's id and --no-initial-controllers",
        config.metadata_log_dir
    );
}

/// Returns the cluster id of the controller at this address, if one responds.
async fn cluster_at(address: &str, config: &NodeConfig, machine: &Machine) -> Option<String> {
    let peer =
        Peer::by_route(Route::Controller, address, broker::inter_broker_requests::client_id(config.node_id));
    let mut dial = machine.dial();
    dial(&peer);

    let request = DescribeClusterRequest { endpoint_type: CONTROLLER_ENDPOINTS, ..Default::default() };
    let (sender, receiver) = oneshot::channel();
    peer.call(Call {
        request: Request::DescribeCluster(request),
        deadline: machine.clock.mono().plus_ms(PROBE_TIMEOUT_MS),
        on_response: Box::new(move |response| _ = sender.send(response)),
    });
    match receiver.await {
        Ok(Ok(Response::DescribeCluster(response))) if response.error_code.is_none() => {
            Some(response.cluster_id)
        }
        _ => None,
    }
}

/// Whether `controller.quorum.bootstrap.servers` names this node and no other.
pub fn is_only_controller(config: &NodeConfig) -> bool {
    let [server] = &config.bootstrap_servers[..] else { return false };
    let is_local = || {
        let mut addresses = (server.host.as_str(), 0).to_socket_addrs().into_iter().flatten();
        addresses.any(|address| UdpSocket::bind(address).is_ok())
    };
    let binds_all = config.controller_listeners().any(|listener| listener.named_host().is_none());
    let is_named_local = ["localhost", "127.0.0.1"].contains(&server.host.as_str());
    node::settings::controller_endpoints(config).iter().any(|endpoint| {
        endpoint.port == server.port
            && (endpoint.host == server.host || is_named_local || binds_all && is_local())
    })
}
