//! Makes a listener on 127.0.0.1 reachable at ::1 too, because `localhost` usually has both addresses.
//!
//! Invariant: ::1 is only an alias. A client of ::1 counts as 127.0.0.1, so the same ACLs, quotas and connection
//! limits apply whichever address a client picks.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use tokio::net::{TcpListener, TcpStream};

/// Binds the alias of `address` with `bind`. Returns `None` if `address` is not 127.0.0.1, if the alias is among the
/// `configured` addresses, or if it cannot be bound, as on a machine without IPv6.
pub fn bind_alias<T>(
    address: SocketAddr,
    configured: &[SocketAddr],
    bind: impl FnOnce(SocketAddr) -> io::Result<T>,
) -> Option<T> {
    let alias = alias_of(address).filter(|alias| !configured.contains(alias))?;
    match bind(alias) {
        Ok(socket) => Some(socket),
        Err(error) => {
            if error.kind() == io::ErrorKind::AddrInUse {
                tracing::warn!(
                    "another program listens on {alias}; connect to {address} instead of localhost"
                );
            }
            None
        }
    }
}

/// Returns `[::1]:PORT` for `127.0.0.1:PORT`.
pub fn alias_of(address: SocketAddr) -> Option<SocketAddr> {
    (address.ip() == Ipv4Addr::LOCALHOST).then(|| (Ipv6Addr::LOCALHOST, address.port()).into())
}

/// Returns the address as which a client of an alias counts.
pub fn peer_of_alias(peer: SocketAddr) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, peer.port()).into()
}

/// A listening socket, with its alias if it has one.
#[derive(Debug)]
pub struct Acceptor {
    socket: TcpListener,
    alias: Option<TcpListener>,
}

impl Acceptor {
    /// `alias` is the result of [`bind_alias`].
    pub fn new(socket: TcpListener, alias: Option<TcpListener>) -> Self {
        Self { socket, alias }
    }

    /// Waits for a connection to either address. This method is cancel safe.
    ///
    /// # Errors
    /// The errors of `accept(2)`.
    pub async fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let Some(alias) = &self.alias else { return self.socket.accept().await };
        tokio::select! {
            accepted = self.socket.accept() => accepted,
            accepted = alias.accept() => accepted.map(|(stream, peer)| (stream, peer_of_alias(peer))),
        }
    }
}
