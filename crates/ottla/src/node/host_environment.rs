//! The node's real environment: threads, sockets, clocks, disk and randomness.

use std::sync::Arc;
use std::task::Waker;

use base::config::BrokerConfig;
use base::config::tiered_storage::RemoteSettings;
use base::time::{MonoTime, Now};
use broker::broker::{CoordinatorQueues, Random};
use broker::coordinator_runtime::CoordinatorSettings;
use broker::relay::{Relay, RelaySettings};
use broker::remote::TieredStorage;
use broker::replica_manager::CreateLogs;
use broker::shard::ShardQueue;
use broker::share::Shares;
use commands::random::SystemRandom;
use groups::GroupCoordinator;
use metadata::controller::Random as _;
use net::clock::SystemClock;
use net::connection::Limits;
use net::memory_permits::Permits;
use net::peer_driver;
use node::{Background, Dial, FetcherThreads, Host};
use storage::disk::Disk;
use storage::disk::os::OsDisk;
use transactions::TransactionCoordinator;

use super::cleaner::CleanerWaker;
use super::coordinators::CoordinatorThread;
use super::fetchers::FetcherPool;
use super::log_dirs::{self, Threads};
use super::network_threads::Spawner;
use super::relay::RelayThreads;
use super::security::NodeSecurity;
use super::shards::ShardThreads;
use super::share_groups::ShareThreads;
use super::thread_wakers::Parking;
use super::tiered_storage::RemoteThreads;
use super::write_back::Syncs;

/// The maximum size of a response from another node, such as a Fetch or FetchSnapshot response.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// The memory pool for large responses, shared by all connections to other nodes.
const RESPONSE_MEMORY: usize = 64 << 20;

/// The operating system resources and threads of a node.
pub struct Machine {
    /// The wall clock and the monotonic clock.
    pub clock: SystemClock,
    /// Parks and wakes the metadata thread.
    pub parking: Parking,
    /// Tracks the fsyncs that requests are waiting for.
    pub syncs: Syncs,
    /// Wakes the log cleaner.
    pub cleaner_waker: CleanerWaker,
    /// The group coordinators, once started.
    pub groups: Option<CoordinatorThread<GroupCoordinator>>,
    /// The transaction coordinators, once started.
    pub transactions: Option<CoordinatorThread<TransactionCoordinator>>,
    /// The share coordinators and the share worker.
    pub shares: Option<ShareThreads>,
    /// Tiered storage, if it is enabled.
    pub remote: Option<RemoteThreads>,
    /// Replication through the object store, if it is enabled.
    pub relay: Option<RelayThreads>,
    /// The shards of each log directory.
    pub shards: Vec<ShardThreads>,
    /// The socket options of connections to other nodes.
    pub peer_sockets: net::socket_options::SocketOptions,
    security: Arc<NodeSecurity>,
    network: Spawner,
    max_idle_ms: i64,
    open_files_max: usize,
}

impl Machine {
    /// Starts no threads yet. `network` drives the sockets; idle connections close after `max_idle_ms`.
    pub fn new(
        clock: SystemClock,
        network: Spawner,
        max_idle_ms: i64,
        open_files_max: usize,
        security: Arc<NodeSecurity>,
    ) -> Self {
        let (parking, cleaner_waker) = Default::default();
        Self {
            clock,
            parking,
            syncs: Syncs::new(clock),
            cleaner_waker,
            groups: None,
            transactions: None,
            shares: None,
            remote: None,
            relay: None,
            shards: Vec::new(),
            peer_sockets: Default::default(),
            security,
            network,
            max_idle_ms,
            open_files_max,
        }
    }
}

impl Host for Machine {
    type Workers = Threads;

    fn workers(&self) -> &Threads {
        &Threads
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(OsDisk)
    }

    fn open_files_max(&self) -> usize {
        self.open_files_max
    }

    fn now(&self) -> Now {
        self.clock.now()
    }

    fn disk_clock(&self) -> fn() -> MonoTime {
        storage::disk::os::monotonic_time
    }

    fn background(&self) -> Background {
        let spawner = self.network.clone();
        Box::new(move |work| spawner.spawn_blocking(work))
    }

    fn random(&self) -> Random {
        Arc::new(|| SystemRandom.bits())
    }

    fn create_logs(&self) -> CreateLogs {
        Box::new(log_dirs::create_logs)
    }

    fn both<A: Send, B>(&self, first: impl FnOnce() -> A + Send, second: impl FnOnce() -> B) -> (A, B) {
        std::thread::scope(|scope| {
            let first = scope.spawn(first);
            let second = second();
            (first.join().unwrap_or_else(|_| std::process::abort()), second)
        })
    }

    fn metadata_waker(&self) -> Waker {
        self.parking.waker()
    }

    fn start_coordinators(&mut self, config: &BrokerConfig) -> Result<CoordinatorQueues, String> {
        let no_thread = |error| format!("cannot spawn a coordinator thread: {error}");
        let load_threads = usize::try_from(config.group_coordinator_threads).unwrap_or(1);
        let settings = CoordinatorSettings::of_groups(config);
        let groups = CoordinatorThread::start("groups", settings, load_threads, self.clock);
        let groups = self.groups.insert(groups.map_err(no_thread)?);

        let settings = CoordinatorSettings::of_transactions(config);
        let transactions = CoordinatorThread::start("transactions", settings, load_threads, self.clock);
        let transactions = self.transactions.insert(transactions.map_err(no_thread)?);
        Ok(CoordinatorQueues { groups: groups.queue().clone(), transactions: transactions.queue().clone() })
    }

    fn start_shares(&mut self, config: &BrokerConfig) -> Result<Option<Shares>, String> {
        let threads = ShareThreads::start(config, self.clock)
            .map_err(|error| format!("cannot spawn the share group threads: {error}"))?;
        Ok(Some(self.shares.insert(threads).handle()))
    }

    fn open_tiered_storage(&mut self, settings: RemoteSettings) -> Result<Arc<TieredStorage>, String> {
        let (threads, tiers) = RemoteThreads::open(settings).map_err(|error| error.to_string())?;
        self.remote = Some(threads);
        Ok(tiers)
    }

    fn open_relay(
        &mut self,
        store: RemoteSettings,
        settings: RelaySettings,
    ) -> Result<Option<Arc<Relay>>, String> {
        let (threads, relay) = RelayThreads::open(store, settings).map_err(|error| error.to_string())?;
        self.relay = Some(threads);
        Ok(Some(relay))
    }

    fn start_shards(&mut self, dir: usize) -> Result<Vec<Arc<ShardQueue>>, String> {
        let shards = ShardThreads::start(dir, shard_count(), self.clock, &self.syncs, &self.cleaner_waker)
            .map_err(|error| format!("cannot spawn the log directory threads: {error}"))?;
        let queues = shards.queues();
        self.shards.push(shards);
        Ok(queues)
    }

    fn fetcher_threads(&self) -> Option<Box<dyn FetcherThreads>> {
        Some(Box::new(FetcherPool::new(self.clock)))
    }

    fn dial(&self) -> Dial {
        let (network, clock, sockets) = (self.network.clone(), self.clock, self.peer_sockets);
        let limits = Limits {
            request_max_bytes: RESPONSE_BYTES_MAX,
            max_idle_ms: self.max_idle_ms,
            permits: Permits::new(RESPONSE_MEMORY),
        };

        let security = self.security.clone();
        Box::new(move |peer| {
            let (security, route) = (security.clone(), peer.route());
            network.spawn(peer_driver::keep_secured(
                peer.clone(),
                limits.clone(),
                clock,
                sockets,
                move || security.current().connector(route),
            ));
        })
    }
}

/// Returns the number of shards per log directory. It is small because one thread can saturate a disk.
fn shard_count() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| (usize::from(cores) / 2).clamp(1, 8))
}
