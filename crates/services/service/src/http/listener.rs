//! Accepts HTTP and HTTPS connections. Handshakes run concurrently, so a stalled client delays no other.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use axum::extract::connect_info::Connected;
use axum::serve::{IncomingStream, Listener};
use net::system::SYSTEM;
use net::transport::{LOGIN_TIMEOUT_MS, LoginBudget, Transport, tls_failure};
use security::tls::{FILE_SETTINGS, ServerTls};
use security::{Environment, Principal, Result, Settings};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

const RELOAD_INTERVAL: Duration = Duration::from_secs(1);
const TLS_HANDSHAKE_RECORD: u8 = 0x16;

/// The certificate of a service, reloaded when its files change.
pub(super) struct Tls {
    settings: Settings,
    loaded: Mutex<Loaded>,
}

struct Loaded {
    tls: Arc<ServerTls>,
    files: Vec<Option<Vec<u8>>>,
    checked: Instant,
}

impl Tls {
    pub(super) fn load(settings: Settings) -> Result<Self> {
        let loaded = Loaded { files: files(&settings), tls: server_tls(&settings)?, checked: Instant::now() };
        Ok(Self { settings, loaded: Mutex::new(loaded) })
    }

    pub(super) fn current(&self) -> Arc<ServerTls> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if loaded.checked.elapsed() > RELOAD_INTERVAL {
            loaded.checked = Instant::now();
            let previous = std::mem::replace(&mut loaded.files, files(&self.settings));
            if previous != loaded.files {
                match server_tls(&self.settings) {
                    Ok(tls) => loaded.tls = tls,
                    Err(error) => tracing::error!("keeping the previous HTTPS certificate: {error}"),
                }
            }
        }
        loaded.tls.clone()
    }
}

fn files(settings: &Settings) -> Vec<Option<Vec<u8>>> {
    FILE_SETTINGS.iter().map(|name| SYSTEM.read(settings.get(name)?).ok()).collect()
}

fn server_tls(settings: &Settings) -> Result<Arc<ServerTls>> {
    let mut tls = ServerTls::load(settings, SYSTEM)?;
    Arc::make_mut(&mut tls.config).alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(tls))
}

/// The client of a connection.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) address: IpAddr,
    /// The principal of its certificate.
    pub(super) principal: Option<Principal>,
    /// It sent plain HTTP to an HTTPS port.
    pub(super) lacks_tls: bool,
}

pub(super) struct Acceptor {
    socket: TcpListener,
    tls: Option<Arc<Tls>>,
    budget: LoginBudget,
    handshakes: JoinSet<Option<(Transport, Peer)>>,
}

impl Acceptor {
    pub(super) fn new(socket: TcpListener, tls: Option<Arc<Tls>>) -> Self {
        Self { socket, tls, budget: LoginBudget::default(), handshakes: JoinSet::new() }
    }
}

impl Listener for Acceptor {
    type Io = Transport;
    type Addr = Peer;

    async fn accept(&mut self) -> (Transport, Peer) {
        loop {
            let (stream, address) = tokio::select! {
                accepted = Listener::accept(&mut self.socket) => accepted,
                Some(finished) = self.handshakes.join_next() => match finished {
                    Ok(Some(connection)) => return connection,
                    _ => continue,
                },
            };
            // Streamed rows must not wait for the acknowledgement of their header.
            let _ = stream.set_nodelay(true);
            let peer = Peer::plain(address);
            let Some(tls) = &self.tls else { return (stream.into(), peer) };
            let tls = tls.current();
            let handshake = handshake(stream, peer, (tls.clone(), tls.config.clone()), self.budget.clone());
            let limit = Duration::from_millis(LOGIN_TIMEOUT_MS as u64);
            self.handshakes.spawn(async move { tokio::time::timeout(limit, handshake).await.ok()? });
        }
    }

    fn local_addr(&self) -> io::Result<Peer> {
        self.socket.local_addr().map(Peer::plain)
    }
}

pub(super) async fn handshake(
    stream: TcpStream,
    peer: Peer,
    (tls, config): (Arc<ServerTls>, Arc<rustls::ServerConfig>),
    budget: LoginBudget,
) -> Option<(Transport, Peer)> {
    let mut first = [0];
    stream.peek(&mut first).await.ok()?;
    if first != [TLS_HANDSHAKE_RECORD] {
        return Some((stream.into(), Peer { lacks_tls: true, ..peer }));
    }
    let failed =
        |reason: String| tracing::warn!("the HTTPS handshake with {} failed: {reason}", peer.address);
    let accepted = Transport::accept(stream, Some(config), &budget).await;
    let mut transport = accepted.map_err(|error| tls_failure(&error).map(failed)).ok()?;
    transport.finish_login();
    let principal = transport.peer_certificate().map(|certificate| tls.principal(certificate)).transpose();
    let principal = principal.map_err(|error| failed(error.to_string())).ok()?;
    Some((transport, Peer { principal, ..peer }))
}

impl Peer {
    pub(super) fn plain(address: SocketAddr) -> Self {
        Self { address: address.ip().to_canonical(), principal: None, lacks_tls: false }
    }
}

impl std::fmt::Debug for Peer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.address.fmt(f)
    }
}

impl Connected<IncomingStream<'_, Acceptor>> for Peer {
    fn connect_info(stream: IncomingStream<'_, Acceptor>) -> Self {
        stream.remote_addr().clone()
    }
}
