//! A TCP proxy on loopback that drops a connection at a chosen point.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::SeqCst};

/// Forwards connections to a local port until it is dropped.
#[derive(Debug)]
pub struct FaultProxy {
    port: u16,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Chunks left until the fault. Zero or less: no fault is pending.
    countdown: AtomicI64,
    closed: AtomicBool,
}

impl FaultProxy {
    /// Starts a proxy for the server on `target`.
    ///
    /// # Panics
    /// If no port can be bound.
    pub fn start(target: u16) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let proxy =
            Self { port: listener.local_addr().expect("a bound socket").port(), state: Arc::default() };
        let state = proxy.state.clone();
        std::thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !state.closed.load(SeqCst)) {
                let Ok(server) = TcpStream::connect(("127.0.0.1", target)) else { continue };
                let (client, server) = (Arc::new(client), Arc::new(server));
                for (from, to) in [(client.clone(), server.clone()), (server, client)] {
                    let state = state.clone();
                    std::thread::spawn(move || forward(&from, &to, &state));
                }
            }
        });
        proxy
    }

    /// The port that clients connect to.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Drops the `n`th chunk from now, in either direction, together with its connection. A chunk is one read of up to 16 KiB,
    /// so counting up from 1 fails every request and every response in turn.
    pub fn fail_at(&self, n: u32) {
        self.state.countdown.store(n.into(), SeqCst);
    }

    /// Cancels the pending fault. Returns whether it had happened already.
    pub fn disarm(&self) -> bool {
        self.state.countdown.swap(0, SeqCst) <= 0
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        self.state.closed.store(true, SeqCst);
        // Wakes the accepting thread.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

fn forward(mut from: &TcpStream, mut to: &TcpStream, state: &State) {
    let _ = to.set_nodelay(true);
    let mut buffer = [0; 16 * 1024];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        if state.countdown.fetch_sub(1, SeqCst) == 1 || to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    let _ = from.shutdown(Shutdown::Both);
    let _ = to.shutdown(Shutdown::Both);
}
