//! Ports for the servers that tests start.
//!
//! Invariant: a port stays reserved for its server across restarts. It is below the ephemeral port range, and
//! this process binds the UDP port of the same number as a lock against other tests and the demos.

use std::net::{TcpStream, UdpSocket};
use std::ops::Range;

/// The ports to allocate from. The tests of the `ottla` crate allocate lower ones.
const PORTS: Range<u16> = 27_000..32_000;

/// Returns a loopback port that stays reserved until the process exits.
pub fn free_port() -> u16 {
    let (port, claim) = claim_port();
    std::mem::forget(claim);
    port
}

/// Returns a loopback port that stays reserved until the socket is dropped.
pub(crate) fn claim_port() -> (u16, UdpSocket) {
    let claim = |port| {
        let claim = UdpSocket::bind(("127.0.0.1", port)).ok()?;
        TcpStream::connect(("127.0.0.1", port)).is_err().then_some((port, claim))
    };
    let from = std::process::id() as usize % PORTS.len();
    PORTS.skip(from).chain(PORTS).find_map(claim).expect("a port is free")
}
