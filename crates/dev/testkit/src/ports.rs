//! Ports for the servers that tests start.
//!
//! Invariant: a port stays its server's over restarts. It lies below those that the system gives to outgoing connections, and this
//! process holds the UDP port of the same number, which keeps other tests and the demos away.

use std::net::{TcpStream, UdpSocket};
use std::ops::Range;

/// Above those of the tests of the crate `ottla`.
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
