//! The threads of replication through the object store. Producers wait for these threads, so they share neither the
//! connections nor the low priority of tiered storage.

use std::io;
use std::sync::Arc;

use base::config::tiered_storage::RemoteSettings;
use broker::broker::Broker;
use broker::relay::{BYPASS_MS, Relay, RelaySettings, RelayWorker};
use net::clock::SystemClock;
use recovery::ObjectStorage;
use tokio::runtime::Runtime;

use super::worker_thread::WorkerThread;
use crate::error::StartError;

/// The timeout of a request to the store. It is as long as a bypass, so that an abandoned request frees its memory
/// before the store is used again.
const CALL_TIMEOUT_MS: u64 = BYPASS_MS.unsigned_abs();

/// The relay on this machine.
pub struct RelayThreads {
    runtime: Runtime,
    thread: WorkerThread,
}

impl RelayThreads {
    /// Opens the store. Nothing uses it before [`RelayThreads::start`].
    ///
    /// # Errors
    /// The store or its runtime cannot be set up.
    pub fn open(
        mut store: RemoteSettings,
        settings: RelaySettings,
    ) -> Result<(Self, Arc<Relay>), StartError> {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads((cores / 2).clamp(1, 4))
            .thread_name("relay-io")
            .on_thread_start(service_runtime::panics::unwind_on_this_thread)
            .enable_all()
            .build()
            .map_err(StartError::spawning("the relay threads"))?;

        store.call_timeout_ms = store.call_timeout_ms.min(CALL_TIMEOUT_MS);
        let store = ObjectStorage::open_for_transit(&store, runtime.handle().clone())
            .map_err(|error| StartError::ObjectStore(error.into()))?;

        let thread = WorkerThread::default();
        let relay = Relay::new(Arc::new(store), settings, thread.waker());
        Ok((Self { runtime, thread }, relay))
    }

    /// Starts the worker.
    ///
    /// # Errors
    /// The thread cannot be created.
    pub fn start(&mut self, broker: &Arc<Broker>, clock: SystemClock) -> io::Result<()> {
        let mut worker =
            RelayWorker::new(broker.clone(), self.thread.waker()).expect("the broker has this relay");
        self.thread.start("relay", clock, move |now| {
            worker.run(now);
            worker.next_timeout()
        })
    }

    /// Abandons the requests in flight. A later sweep deletes this broker's objects.
    pub fn stop(self) {
        self.thread.stop();
        self.runtime.shutdown_background();
    }
}
