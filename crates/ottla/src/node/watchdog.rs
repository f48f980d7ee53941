//! The thread of the disk watchdog, and the sockets that it closes when the broker withdraws.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::sync::Arc;

use base::sync::Mutex;
use broker::log_dirs::{Watchdog, WatchdogEvent};
use net::clock::SystemClock;
use tokio::net::TcpStream;
use tokio::runtime::Handle;

use super::worker_thread::WorkerThread;

/// The sockets of all clients, with their peers. The watchdog closes them, because a connection cannot close its own
/// socket while its thread hangs in an append.
#[derive(Default)]
pub struct ClientSockets(Mutex<HashMap<RawFd, SocketAddr>>);

/// Keeps a socket in [`ClientSockets`] until this guard is dropped.
pub(super) struct ListedSocket {
    sockets: Arc<ClientSockets>,
    descriptor: RawFd,
    peer: SocketAddr,
}

impl ClientSockets {
    pub(super) fn add(self: &Arc<Self>, stream: &TcpStream, peer: SocketAddr) -> ListedSocket {
        self.0.lock().insert(stream.as_raw_fd(), peer);
        ListedSocket { sockets: self.clone(), descriptor: stream.as_raw_fd(), peer }
    }

    #[expect(unsafe_code, reason = "a duplicate of each descriptor would halve the limit on connections")]
    fn shut_down_all(&self) {
        for (descriptor, peer) in &*self.0.lock() {
            // SAFETY: the descriptor may have been closed a moment ago. Duplicating it then fails, or gives another
            // file, which the comparison of peers leaves alone.
            let Ok(duplicate) = unsafe { BorrowedFd::borrow_raw(*descriptor) }.try_clone_to_owned() else {
                continue;
            };
            let stream = std::net::TcpStream::from(duplicate);
            if stream.peer_addr().is_ok_and(|address| address == *peer) {
                // The client may have closed the connection already.
                let _ = stream.shutdown(std::net::Shutdown::Both);
            }
        }
    }
}

impl Drop for ListedSocket {
    fn drop(&mut self) {
        let mut sockets = self.sockets.0.lock();
        // A new connection may have the descriptor already.
        if sockets.get(&self.descriptor) == Some(&self.peer) {
            sockets.remove(&self.descriptor);
        }
    }
}

/// Starts the watchdog's thread. Events are logged on `runtime`, so that a hanging log file cannot block the watchdog.
pub(super) fn start(
    mut watchdog: Watchdog,
    sockets: Arc<ClientSockets>,
    runtime: Handle,
    clock: SystemClock,
) -> io::Result<WorkerThread> {
    let mut thread = WorkerThread::default();
    thread.start("watchdog", clock, move |now| {
        let events = watchdog.tick(now);
        if events.contains(&WatchdogEvent::Withdrawn) {
            sockets.shut_down_all();
        }
        if !events.is_empty() {
            runtime.spawn_blocking(move || events.iter().for_each(WatchdogEvent::log));
        }
        Some(watchdog.next_timeout())
    })?;
    Ok(thread)
}
