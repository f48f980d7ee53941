//! Ports for the servers that tests start, here and in the crates above.
//!
//! Invariant: a port stays its server's over restarts. It lies below those that the system gives to outgoing connections, and this
//! process holds the UDP port of the same number, which keeps other tests and the demos away.

use std::net::{TcpStream, UdpSocket};
use std::ops::Range;

/// Above those of the tests of the crate `ottla`.
const PORTS: Range<u16> = 27_000..32_000;

pub(crate) fn free_port() -> u16 {
    let claim = |port| {
        let claim = UdpSocket::bind(("127.0.0.1", port)).ok()?;
        TcpStream::connect(("127.0.0.1", port)).is_err().then_some((port, claim))
    };
    let from = std::process::id() as usize % PORTS.len();
    let (port, claim) = PORTS.skip(from).chain(PORTS).find_map(claim).expect("a port is free");
    std::mem::forget(claim);
    port
}
