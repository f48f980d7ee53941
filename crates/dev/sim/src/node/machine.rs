//! The [`Host`] on which a simulated node starts. It spawns nothing: the scheduler runs every component.

use std::sync::Arc;
use std::task::Waker;

use base::config::BrokerConfig;
use base::config::tiered_storage::RemoteSettings;
use base::sync::Mutex;
use base::time::Now;
use broker::broker::CoordinatorQueues;
use broker::coordinator_runtime::CoordinatorSettings;
use broker::log_dirs::Workers;
use broker::relay::{Relay, RelaySettings};
use broker::remote::TieredStorage;
use broker::replica_manager::CreateLogs;
use broker::shard::ShardQueue;
use broker::share::Shares;
use groups::GroupCoordinator;
use net::peer::Peer;
use node::{Dial, Host};
use storage::disk::Disk;
use storage::log::Log;
use storage::remote::RemoteStore;
use transactions::TransactionCoordinator;

use super::Flag;
use super::coordinators::Coordinating;
use super::shards::Shards;
use super::shares::Sharing;
use crate::random::Random;

/// Runs work items sequentially.
pub(super) struct Alone;

impl Workers for Alone {
    fn map<T: Send, R: Send>(&self, _threads: usize, items: Vec<T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
        items.into_iter().map(work).collect()
    }
}

/// The host, and the components that the node starts on it.
pub(super) struct Machine {
    disk: Arc<dyn Disk>,
    now: Now,
    random: broker::broker::Random,
    shards_per_dir: usize,
    pub(super) woken: Flag,
    pub(super) groups: Option<Coordinating<GroupCoordinator>>,
    pub(super) transactions: Option<Coordinating<TransactionCoordinator>>,
    pub(super) shares: Option<Sharing>,
    /// The store of tiered storage, and what wakes its tasks.
    pub(super) store: Option<(Arc<dyn RemoteStore>, Waker)>,
    /// The same for replication through the store.
    pub(super) relay_store: Option<(Arc<dyn RemoteStore>, Waker)>,
    pub(super) shards: Shards,
    /// The peers that the node has created.
    pub(super) peers: Arc<Mutex<Vec<Arc<Peer>>>>,
}

impl Machine {
    pub(super) fn new(disk: Arc<dyn Disk>, now: Now, random: Random, shards_per_dir: usize) -> Self {
        let random = Mutex::new(random);
        let random = Arc::new(move || random.lock().bits());
        let (woken, shards, peers) = Default::default();
        Self {
            disk,
            now,
            random,
            shards_per_dir,
            woken,
            groups: None,
            transactions: None,
            shares: None,
            store: None,
            relay_store: None,
            shards,
            peers,
        }
    }
}

impl Host for Machine {
    type Workers = Alone;

    fn workers(&self) -> &Alone {
        &Alone
    }

    fn disk(&self) -> Arc<dyn Disk> {
        self.disk.clone()
    }

    /// So few that files are evicted and reopened all the time.
    fn open_files_max(&self) -> usize {
        16
    }

    /// So small that a journal is trimmed many times in a run, and is sometimes full.
    fn journal_file_bytes(&self) -> u64 {
        2500
    }

    fn now(&self) -> Now {
        self.now
    }

    fn random(&self) -> broker::broker::Random {
        self.random.clone()
    }

    fn create_logs(&self) -> CreateLogs {
        Box::new(|specs, now| specs.into_iter().map(|spec| Log::create(spec, now)).collect())
    }

    fn both<A: Send, B>(&self, one: impl FnOnce() -> A + Send, other: impl FnOnce() -> B) -> (A, B) {
        (one(), other())
    }

    fn metadata_waker(&self) -> Waker {
        self.woken.waker()
    }

    fn start_coordinators(&mut self, config: &BrokerConfig) -> Result<CoordinatorQueues, String> {
        let groups = self.groups.insert(Coordinating::new(CoordinatorSettings::of_groups(config)));
        let settings = CoordinatorSettings::of_transactions(config);
        let transactions = self.transactions.insert(Coordinating::new(settings));
        Ok(CoordinatorQueues { groups: groups.queue().clone(), transactions: transactions.queue().clone() })
    }

    fn start_shares(&mut self, config: &BrokerConfig) -> Result<Option<Shares>, String> {
        Ok(Some(self.shares.insert(Sharing::new(config)).handle()))
    }

    fn open_tiered_storage(&mut self, settings: RemoteSettings) -> Result<Arc<TieredStorage>, String> {
        let (store, waker) = self.store.take().ok_or("this world has no store")?;
        Ok(TieredStorage::new(store, settings, waker))
    }

    fn open_relay(
        &mut self,
        _store: RemoteSettings,
        mut settings: RelaySettings,
    ) -> Result<Option<Arc<Relay>>, String> {
        // So short that objects are deleted and swept within a run.
        settings.object_lifetime_ms = super::RELAY_OBJECT_LIFETIME_MS;
        settings.sweep_interval_ms = 2_000;
        Ok(self.relay_store.take().map(|(store, waker)| Relay::new(store, settings, waker)))
    }

    fn start_shards(&mut self, _dir: usize) -> Result<Vec<Arc<ShardQueue>>, String> {
        Ok((0..self.shards_per_dir).map(|_| self.shards.add()).collect())
    }

    fn dial(&self) -> Dial {
        let peers = self.peers.clone();
        Box::new(move |peer| peers.lock().push(peer.clone()))
    }
}
