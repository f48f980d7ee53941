//! Binds the node's listeners and accepts connections on them.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;

use base::config::{Listener, NodeConfig};
use broker::broker::Broker;
use broker::request_context::{Advertised, ListenerContext};
use net::clock::SystemClock;
use net::connection::Limits;
use net::listener::{Connections, accept_paced, bind};
use net::loopback::{Acceptor, bind_alias};
use net::socket_options::SocketOptions;
use tokio::net::TcpListener;

use super::closed_connections::ClosedConnections;
use super::connection_admission::Admission;
use super::network_threads::Spawner;
use super::security::NodeSecurity;
use super::watchdog::ClientSockets;
use crate::error::StartError;

/// A bound listener that does not accept connections yet.
pub struct Bound {
    /// The socket.
    pub socket: TcpListener,
    /// The socket on ::1, if the other is on 127.0.0.1.
    alias: Option<TcpListener>,
    /// The listener's settings, shared by its connections.
    pub context: Arc<ListenerContext>,
}

impl Bound {
    /// Returns the advertised host and port; `host_name` is the fallback for the host.
    pub fn endpoint(&self, host_name: &str) -> (String, u16) {
        let Advertised { host, port } = &self.context.advertised;
        let own_port = || self.socket.local_addr().map_or(0, |local| local.port());
        (host.clone().unwrap_or_else(|| host_name.to_owned()), port.unwrap_or_else(own_port))
    }
}

/// The state shared by all connections.
#[derive(Clone)]
pub struct Service {
    /// Handles requests.
    pub broker: Arc<Broker>,
    /// The per-connection limits.
    pub limits: Limits,
    /// The clock.
    pub clock: SystemClock,
    /// Keys and credentials.
    pub security: Arc<NodeSecurity>,
    /// The name of the inter-broker listener, if clients have other listeners. Connection limits of the whole node do
    /// not apply to this listener.
    pub protected_listener: Option<String>,
    /// The connections that the node has closed.
    pub closed: Arc<ClosedConnections>,
    /// The open connections, except those of controller listeners.
    pub client_sockets: Arc<ClientSockets>,
}

/// Returns the host name if it resolves locally, in which case it probably resolves for clients too.
pub fn host_name() -> Option<String> {
    let name = whoami::hostname().ok()?;
    (name.as_str(), 0).to_socket_addrs().ok()?.next().map(|_| name)
}

/// The minimum listen backlog. When a leader fails, all its clients connect to the new leader at once, and a
/// client whose SYN is dropped retries only after a second.
const BACKLOG_MIN: u32 = 4096;

/// Binds every listener.
///
/// # Errors
/// A message that names the listener and the remedy.
pub fn bind_all(config: &NodeConfig) -> Result<Vec<Bound>, StartError> {
    let backlog = u32::try_from(config.broker.socket_listen_backlog_size).unwrap_or(0).max(BACKLOG_MIN);
    let options = socket_options(config, "socket.receive.buffer.bytes");
    let listen = |address| bind(address, backlog).and_then(|socket| options.apply(&socket).map(|()| socket));

    let mut all = Vec::new();
    for listener in &config.listeners {
        let is_controller = config.is_controller_listener(&listener.name);
        let address = resolve(listener)?;
        let socket = match listen(address).map_err(|error| bind_error(listener, address, error)) {
            Ok(socket) => socket,
            // A combined node reaches its controller in process, so it can run without this listener.
            Err(error) if is_controller && config.roles.broker => {
                tracing::info!("{error}. Until then no other node can join this one");
                continue;
            }
            Err(error) => return Err(error),
        };

        let advertised = Advertised::of(listener, config.advertised_listeners.as_deref());
        let context = Arc::new(ListenerContext { name: listener.name.clone(), advertised, is_controller });
        all.push(Bound { socket, alias: None, context });
    }

    // Aliases on ::1 are bound last, so that none takes the address of a configured listener.
    let configured: Vec<_> = all.iter().filter_map(|bound| bound.socket.local_addr().ok()).collect();
    for bound in &mut all {
        if let Ok(address) = bound.socket.local_addr() {
            bound.alias = bind_alias(address, &configured, listen);
        }
    }
    Ok(all)
}

/// Returns the socket settings that are set explicitly. Kafka's defaults would turn off the kernel's autotuning.
pub fn socket_options(config: &NodeConfig, receive_buffer: &str) -> SocketOptions {
    let set = |name: &str| {
        config.layers.static_broker.get(name)?.trim().parse().ok().filter(|value| *value > 0_usize)
    };
    let mut options = SocketOptions::default();
    options.send_buffer = set("socket.send.buffer.bytes");
    options.receive_buffer = set(receive_buffer);
    options.connect_timeout =
        set("socket.connection.setup.timeout.ms").map(|ms| std::time::Duration::from_millis(ms as u64));
    options
}

/// Serves every connection of a listener, until the task is aborted.
pub async fn serve_all(bound: Bound, connections: Connections, service: Service, spawner: Spawner) {
    let closed = service.closed.clone();
    let client_sockets = (!bound.context.is_controller).then(|| service.client_sockets.clone());
    let admission = Arc::new(Admission::new(bound.context.clone(), service));
    accept_paced(
        Acceptor::new(bound.socket, bound.alias),
        &bound.context.name,
        connections,
        || admission.pause(),
        |stream, peer, slot| {
            let admission = admission.clone();
            let closed = closed.clone();
            let listed = client_sockets.as_ref().map(|sockets| sockets.add(&stream, peer));
            spawner.spawn(async move {
                let reason = admission.serve(stream, peer.ip(), slot).await;
                drop(listed);
                closed.record(peer, &reason);
            });
        },
        |peer| closed.record_rejected(peer),
    )
    .await;
}

fn resolve(listener: &Listener) -> Result<SocketAddr, StartError> {
    let Some(host) = &listener.host else {
        return Ok(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), listener.port));
    };
    let unknown =
        |source| StartError::Resolve { listener: listener.name.clone(), host: host.clone(), source };
    let addresses = (host.as_str(), listener.port).to_socket_addrs().map_err(unknown)?;
    // Prefer IPv4 if the name resolves to both address families, as Java does.
    addresses.min_by_key(SocketAddr::is_ipv6).ok_or_else(|| unknown(io::Error::other("it has no address")))
}

fn bind_error(listener: &Listener, address: SocketAddr, source: io::Error) -> StartError {
    let advice = match source.kind() {
        io::ErrorKind::AddrInUse => {
            "the port is in use by another process: stop it or choose another port in `listeners` or with --listen"
        }
        io::ErrorKind::PermissionDenied => {
            "ports below 1024 need privileges: choose another one in `listeners`"
        }
        io::ErrorKind::AddrNotAvailable => "this machine has no such address: correct `listeners`",
        _ => "correct `listeners`",
    };
    StartError::Bind { listener: listener.name.clone(), address, source, advice }
}
