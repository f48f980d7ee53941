//! Ports for the servers that tests start.
//!
//! Invariant: a port stays reserved for its server across restarts. It is below the ephemeral port range, and
//! this process binds the UDP port of the same number as a lock against other tests and the demos.

use std::net::{TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

const PORTS: Range<u16> = 27_000..32_000;

/// A loopback port that stays reserved until this is dropped.
#[derive(Debug)]
pub struct Port {
    number: u16,
    _locks: Vec<UdpSocket>,
}

impl Port {
    /// Reserves a port on which nothing listens.
    pub fn reserve() -> Self {
        Self::reserve_with(&[])
    }

    /// Also reserves the ports at these distances above it, for a server that derives them from the first.
    pub fn reserve_with(distances: &[u16]) -> Self {
        // Ports are taken in turn, so that a late client of one test does not reach the server of the next.
        static TRIED: AtomicUsize = AtomicUsize::new(0);
        // Processes with adjacent ids start far apart.
        let origin = std::process::id() as usize * 211;
        for _ in PORTS {
            let index = (origin + TRIED.fetch_add(1, Ordering::Relaxed)) % PORTS.len();
            let number = PORTS.start + index as u16;
            let locks = [0].iter().chain(distances).map(|distance| lock(number + distance)).collect();
            if let Some(locks) = locks {
                return Self { number, _locks: locks };
            }
        }
        panic!("no port in {PORTS:?} is free");
    }

    /// Returns the port's number.
    pub fn number(&self) -> u16 {
        self.number
    }

    /// Returns `127.0.0.1:NUMBER`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.number)
    }
}

/// Returns a loopback port that stays reserved until the process exits.
pub fn free_port() -> u16 {
    std::mem::ManuallyDrop::new(Port::reserve()).number
}

fn lock(port: u16) -> Option<UdpSocket> {
    if !PORTS.contains(&port) {
        return None;
    }
    let lock = UdpSocket::bind(("127.0.0.1", port)).ok()?;
    TcpStream::connect(("127.0.0.1", port)).is_err().then_some(lock)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserved_port_is_locked_against_others_and_free_for_its_server() {
        let port = Port::reserve_with(&[100]);
        for number in [port.number(), port.number() + 100, free_port()] {
            assert!(lock(number).is_none(), "{number}");
            std::net::TcpListener::bind(("127.0.0.1", number)).unwrap();
        }
    }
}
