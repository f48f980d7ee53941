//! What a node gets from the machine that it runs on.

use std::sync::Arc;
use std::task::Waker;

use base::config::BrokerConfig;
use base::config::remote::RemoteSettings;
use base::time::Now;
use broker::broker::{CoordinatorQueues, Random};
use broker::hosting::CreateLogs;
use broker::log_dirs::Workers;
use broker::remote::TieredStorage;
use broker::shard::ShardQueue;
use broker::share::Shares;
use storage::disk::Disk;

use crate::fetchers::FetcherThreads;
use crate::peers::Dial;

/// A machine, as a node sees it at its start. What it starts runs until the machine ends it.
pub trait Host {
    /// Who opens and closes logs.
    type Workers: Workers;

    /// Who opens and closes logs.
    fn workers(&self) -> &Self::Workers;

    /// Its disk.
    fn disk(&self) -> Arc<dyn Disk>;

    /// How many files the node may keep open.
    fn open_files_max(&self) -> usize {
        usize::MAX
    }

    /// Its clocks.
    fn now(&self) -> Now;

    /// Its source of random bits.
    fn random(&self) -> Random;

    /// How new logs are made.
    fn create_logs(&self) -> CreateLogs;

    /// Does two things beside each other, or one after the other.
    fn both<A: Send, B>(&self, one: impl FnOnce() -> A + Send, other: impl FnOnce() -> B) -> (A, B);

    /// Makes whoever runs the node's [`crate::Metadata`] look again.
    fn metadata_waker(&self) -> Waker;

    /// Starts the coordinators of groups and of transactions, who lead nothing yet.
    ///
    /// # Errors
    /// One sentence that says what is missing.
    fn start_coordinators(&mut self, config: &BrokerConfig) -> Result<CoordinatorQueues, String>;

    /// Starts the share coordinators and the share worker. A node without them does not serve share groups.
    ///
    /// # Errors
    /// One sentence that says what is missing.
    fn start_shares(&mut self, _config: &BrokerConfig) -> Result<Option<Shares>, String> {
        Ok(None)
    }

    /// Opens the store of tiered storage. The host runs a [`broker::remote::TieringWorker`] once the node has started.
    ///
    /// # Errors
    /// One sentence that says what is missing.
    fn open_tiered_storage(&mut self, _settings: RemoteSettings) -> Result<Arc<TieredStorage>, String> {
        Err("this host has no tiered storage".to_owned())
    }

    /// Starts the shards of log directory number `dir`, at least one.
    ///
    /// # Errors
    /// One sentence that says what is missing.
    fn start_shards(&mut self, dir: usize) -> Result<Vec<Arc<ShardQueue>>, String>;

    /// Threads for the replica fetchers. Without them, [`crate::Metadata`] runs the fetchers.
    fn fetcher_threads(&self) -> Option<Box<dyn FetcherThreads>> {
        None
    }

    /// Drives the connections to other nodes.
    fn dial(&self) -> Dial;
}
