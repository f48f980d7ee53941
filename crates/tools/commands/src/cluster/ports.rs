//! Ports for the processes of a demo or an ephemeral cluster.
//!
//! Invariant: a port stays available while its process is down. The port is below the ephemeral range, and this
//! process holds the UDP port with the same number as a lock against other Ottla processes.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::ops::Range;

use terminal::failure::{Result, failed};

use crate::cluster::{TO_CONTROLLER, TO_INTERNAL};

const PORTS: Range<u16> = 27_000..32_000;

/// An address of this machine for one listener.
pub fn free_address() -> Result<SocketAddr> {
    Ok((Ipv4Addr::LOCALHOST, claim(&[0])?).into())
}

/// Reserves ports for `nodes` brokers and their controllers, and returns the lowest.
pub fn first_port(nodes: u16) -> Result<u16> {
    claim(&(0..nodes).flat_map(|index| [index, TO_CONTROLLER + index]).collect::<Vec<_>>())
}

/// Like [`first_port`] for a secured cluster, whose brokers have an internal listener too.
pub fn first_secured_port(nodes: u16) -> Result<u16> {
    let of_node = |index| [index, TO_CONTROLLER + index, TO_INTERNAL + index];
    claim(&(0..nodes).flat_map(of_node).collect::<Vec<_>>())
}

/// Reserves `count` consecutive ports, and returns the lowest.
pub fn consecutive(count: u16) -> Result<u16> {
    claim(&Vec::from_iter(0..count))
}

/// Finds a base port for which the ports at all `distances` are free, and reserves them.
fn claim(distances: &[u16]) -> Result<u16> {
    let claim_one = |port| {
        let claim = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
        base::platform::check_port_is_free((Ipv4Addr::LOCALHOST, port).into()).ok()?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok().then_some(claim)
    };

    // Processes with adjacent ids begin their search far apart, so that they rarely compete for a port.
    let origin = std::process::id() as usize * 211 % PORTS.len();
    for first in PORTS.skip(origin).chain(PORTS) {
        let claims: Option<Vec<_>> = distances.iter().map(|distance| claim_one(first + distance)).collect();
        if let Some(claims) = claims {
            // The UDP sockets stay bound until the process exits.
            claims.leak();
            return Ok(first);
        }
    }
    failed(format!("No port from {} to {} is free.", PORTS.start, PORTS.end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_port_is_given_twice_though_nothing_listens_there() {
        let first = first_port(2).unwrap();
        let mut given = vec![first, first + 1, first + TO_CONTROLLER, first + TO_CONTROLLER + 1];
        for _ in 0..TO_CONTROLLER {
            let port = free_address().unwrap().port();
            assert!(!given.contains(&port), "{port}");
            given.push(port);
        }
    }
}
