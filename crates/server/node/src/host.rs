//! The interface between a node and its runtime: the `ottla` binary or the simulator.

use std::sync::Arc;
use std::task::Waker;

use base::config::BrokerConfig;
use base::config::tiered_storage::RemoteSettings;
use base::time::{MonoTime, Now};
use broker::broker::{CoordinatorQueues, Random};
use broker::log_dirs::Workers;
use broker::relay::{Relay, RelaySettings};
use broker::remote::TieredStorage;
use broker::replica_manager::CreateLogs;
use broker::shard::ShardQueue;
use broker::share::Shares;
use storage::disk::Disk;

use crate::fetcher_manager::FetcherThreads;
use crate::peers::Dial;

/// Runs its argument, if possible on another thread.
pub type Background = Box<dyn Fn(Box<dyn FnOnce() + Send>) + Send>;

/// The runtime services that a node needs at startup. The host owns and stops whatever it starts.
pub trait Host {
    /// The worker pool that opens and closes logs.
    type Workers: Workers;

    /// Returns the worker pool that opens and closes logs.
    fn workers(&self) -> &Self::Workers;

    /// Returns the disk.
    fn disk(&self) -> Arc<dyn Disk>;

    /// Returns how many files the node may keep open.
    fn open_files_max(&self) -> usize {
        usize::MAX
    }

    /// Returns the size of each file of a log directory's journal.
    fn journal_file_bytes(&self) -> u64 {
        storage::journal::FILE_BYTES
    }

    /// Returns the wall clock and monotonic time.
    fn now(&self) -> Now;

    /// Returns the clock that times disk operations. Its origin does not matter.
    fn disk_clock(&self) -> fn() -> MonoTime {
        || MonoTime(0)
    }

    /// Returns the means of running disk work that must not hold up the metadata loop.
    fn background(&self) -> Background {
        Box::new(|work| work())
    }

    /// Returns the source of random bits.
    fn random(&self) -> Random;

    /// Returns the means of creating new partition logs.
    fn create_logs(&self) -> CreateLogs;

    /// Runs both closures, in parallel if the host can, and returns their results.
    fn both<A: Send, B>(&self, first: impl FnOnce() -> A + Send, second: impl FnOnce() -> B) -> (A, B);

    /// Returns the waker that schedules a call of [`crate::Metadata::run`].
    fn metadata_waker(&self) -> Waker;

    /// Starts the group and transaction coordinators, with no partitions loaded yet.
    ///
    /// # Errors
    /// A message that gives the cause.
    fn start_coordinators(&mut self, config: &BrokerConfig) -> Result<CoordinatorQueues, String>;

    /// Starts the share coordinators and the share worker. A node without them does not serve share groups.
    ///
    /// # Errors
    /// A message that gives the cause.
    fn start_shares(&mut self, _config: &BrokerConfig) -> Result<Option<Shares>, String> {
        Ok(None)
    }

    /// Opens the store of tiered storage. The host runs a [`broker::remote::TieringWorker`] once the node has
    /// started.
    ///
    /// # Errors
    /// A message that gives the cause.
    fn open_tiered_storage(&mut self, _settings: RemoteSettings) -> Result<Arc<TieredStorage>, String> {
        Err("this host has no tiered storage".to_owned())
    }

    /// Opens the object store of tiered storage for replication too. The host runs a [`broker::relay::RelayWorker`]
    /// once the node has started. A node without a relay replicates directly.
    ///
    /// # Errors
    /// A message that gives the cause.
    fn open_relay(
        &mut self,
        _store: RemoteSettings,
        _settings: RelaySettings,
    ) -> Result<Option<Arc<Relay>>, String> {
        Ok(None)
    }

    /// Starts the shards of log directory number `dir`, at least one.
    ///
    /// # Errors
    /// A message that gives the cause.
    fn start_shards(&mut self, dir: usize) -> Result<Vec<Arc<ShardQueue>>, String>;

    /// Returns the threads for the replica fetchers. With `None`, [`crate::Metadata`] runs the fetchers.
    fn fetcher_threads(&self) -> Option<Box<dyn FetcherThreads>> {
        None
    }

    /// Returns the callback that drives connections to other nodes.
    fn dial(&self) -> Dial;
}
