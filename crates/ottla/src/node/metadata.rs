//! The metadata thread. It runs the node's KRaft replica: a controller, or an observer of the quorum.
//!
//! This thread fsyncs the metadata log itself, because the replica must not proceed until the write is
//! durable. A metadata log failure exits the process, since the node's view of the cluster could no longer be
//! trusted.

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use base::ids::BrokerEpoch;
use broker::replica_manager::ReplicaManager;
use net::clock::SystemClock;
use node::Metadata;
use tokio::sync::oneshot;

use super::inline_worker::InlineLimit;
use super::thread_wakers::Parking;
use super::write_back::Syncs;

/// The running thread.
pub struct MetadataThread {
    commands: Sender<Command>,
    parking: Parking,
    thread: JoinHandle<Stopped>,
}

/// The state that the thread returns when it stops.
pub struct Stopped {
    /// The broker's logs, still to be closed; `None` on a controller-only node.
    pub replica_manager: Option<ReplicaManager>,
    /// The last broker epoch.
    pub epoch: BrokerEpoch,
}

enum Command {
    /// Begin a controlled shutdown. The sender is notified when leadership has moved to other brokers.
    HandOver(Sender<()>),
    Stop,
}

impl MetadataThread {
    /// Starts the thread. `serving` is notified when the node has joined the cluster and is ready to serve.
    ///
    /// # Errors
    /// The thread cannot be spawned.
    pub fn start(
        metadata: Metadata,
        parking: &Parking,
        clock: SystemClock,
        syncs: Syncs,
        serving: oneshot::Sender<()>,
    ) -> io::Result<Self> {
        let (commands, received) = channel();
        let own = parking.clone();
        let run = move || run(metadata, &own, clock, &syncs, serving, &received);
        let thread = std::thread::Builder::new().name("metadata".to_owned()).spawn(run)?;
        Ok(Self { commands, parking: parking.clone(), thread })
    }

    /// Requests a controlled shutdown, and waits up to `at_most` for leadership to move to other brokers.
    pub fn hand_over(&self, timeout: Duration) {
        let (done, handed_over) = channel();
        self.send(Command::HandOver(done));
        if handed_over.recv_timeout(timeout).is_err() {
            tracing::warn!("controlled shutdown timed out; stopping anyway");
        }
    }

    /// Ends the thread and closes the metadata log.
    pub fn stop(self) -> Stopped {
        self.send(Command::Stop);
        self.thread.join().unwrap_or_else(|_| std::process::abort())
    }

    fn send(&self, send: Command) {
        // The receiver lives until the thread gets `Stop`.
        let _ = self.commands.send(send);
        self.parking.wake();
    }
}

/// The body of the metadata thread: drives `metadata` until `Command::Stop`, and sleeps on `parking` while there is no
/// work. `serving` is notified once the node is ready for clients.
///
/// A hand-over is the graceful part of a shutdown: the broker requests a controlled shutdown, and then an active
/// controller resigns.
fn run(
    mut metadata: Metadata,
    parking: &Parking,
    clock: SystemClock,
    syncs: &Syncs,
    serving: oneshot::Sender<()>,
    commands: &Receiver<Command>,
) -> Stopped {
    parking.register_thread();
    // This thread runs no worker inline, because a shard may hang on its disk while heartbeats must go on.
    InlineLimit::new(0).apply_to_this_thread();

    let (mut serving, mut handing_over) = (Some(serving), None);
    loop {
        match commands.try_recv() {
            Ok(Command::Stop) => break,
            Ok(Command::HandOver(done)) => {
                metadata.begin_hand_over();
                handing_over = Some(done);
            }

            // No command is waiting.
            Err(_) => {}
        }

        exit_on_error(metadata.run(clock.now()));
        if let Some(serving) = serving.take_if(|_| metadata.is_ready_for_clients()) {
            // The receiver is gone if the node is already shutting down.
            let _ = serving.send(());
        }
        if metadata.has_handed_over()
            && let Some(done) = handing_over.take()
        {
            let _ = done.send(());
        }

        // After an fsync the loop runs again without parking, because the replica may now be able to proceed.
        match metadata.take_sync() {
            Some(job) => {
                let synced = syncs.run(job);
                exit_on_error(metadata.synced(synced, clock.now()));
            }
            None => parking.park(Some(metadata.next_timeout().since(clock.now().mono))),
        }
    }

    let epoch = metadata.broker_epoch();
    let (replica_manager, closed) = metadata.close(clock.now());
    exit_on_error(closed);
    Stopped { replica_manager, epoch }
}

/// Logs a fatal error and exits with status 1.
fn exit_on_error<T>(result: Result<T, String>) -> T {
    result.unwrap_or_else(|message| {
        tracing::error!("{message}");
        std::process::exit(1)
    })
}
