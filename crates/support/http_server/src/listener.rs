//! The TLS handshake of an accepted connection, and what it reveals about the client.

mod certificate;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use net::transport::{LoginBudget, Transport, tls_failure};
use security::Principal;
use security::tls::ServerTls;
use tokio::net::TcpStream;

pub(super) use certificate::Tls;

const TLS_HANDSHAKE_RECORD: u8 = 0x16;

/// The client of a connection.
#[derive(Clone)]
pub(super) struct Peer {
    pub(super) address: IpAddr,
    /// The principal of the client's certificate.
    pub(super) principal: Option<Principal>,
    /// Whether the client sent plain HTTP to an HTTPS port.
    pub(super) lacks_tls: bool,
}

/// Performs the TLS handshake, and returns `None` if it fails. A client that does not speak TLS is passed on in
/// plaintext, so that it can be told to use HTTPS.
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
