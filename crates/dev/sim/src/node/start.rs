//! Starts a node from the contents of its disk.

use std::sync::Arc;

use base::config::NodeConfig;
use base::time::Now;
use broker::relay::RelayWorker;
use broker::remote::TieringWorker;
use protocol::messages::broker_registration_request::Listener;
use storage::disk::Disk;
use storage::remote::RemoteStore;

use super::machine::Machine;
use super::{Flag, Node};
use crate::random::Random;

impl Node {
    /// Starts with these `server.properties`.
    ///
    /// # Errors
    /// The config is invalid, or recovery failed.
    pub fn start(
        disk: Arc<dyn Disk>,
        properties: Vec<(String, String)>,
        shards_per_dir: usize,
        now: Now,
        random: Random,
    ) -> Result<Self, String> {
        Self::start_with(disk, None, None, properties, shards_per_dir, now, random)
    }

    /// Like [`Node::start`], with the stores of tiered storage and of replication.
    pub(crate) fn start_with(
        disk: Arc<dyn Disk>,
        store: Option<Arc<dyn RemoteStore>>,
        relay_store: Option<Arc<dyn RemoteStore>>,
        properties: Vec<(String, String)>,
        shards_per_dir: usize,
        now: Now,
        random: Random,
    ) -> Result<Self, String> {
        let config =
            NodeConfig::parse(properties.into_iter().collect()).map_err(|error| error.to_string())?;
        let listeners = config.broker_listeners().map(|listener| Listener {
            name: listener.name.clone(),
            host: listener.host.clone().unwrap_or_default(),
            port: listener.port,
            security_protocol: 0,
        });
        let listeners = listeners.collect();
        let mut machine = Machine::new(disk, now, random, shards_per_dir);
        let tiering_woken = Flag::default();
        machine.store = store.map(|store| (store, tiering_woken.waker()));
        let relay_woken = Flag::default();
        machine.relay_store = relay_store.map(|store| (store, relay_woken.waker()));
        let node::Node { broker, dirs, metadata } = node::start(&config, listeners, &mut machine)?;
        let Machine { woken, groups, transactions, shares, shards, peers, .. } = machine;
        // The metadata task runs once without a wake-up.
        woken.set();
        let groups = groups.expect("a node starts them");
        let transactions = transactions.expect("a node starts them");
        let (cleaner, scrubber, next_scrub, connections, ends) = Default::default();
        Ok(Self {
            tiering: TieringWorker::new(broker.clone(), tiering_woken.waker())
                .map(|worker| (worker, tiering_woken)),
            relay: RelayWorker::new(broker.clone(), relay_woken.waker()).map(|worker| (worker, relay_woken)),
            broker,
            metadata,
            is_starting_broker: config.roles.broker,
            woken,
            groups,
            transactions,
            shares,
            shards,
            cleaner,
            scrubber,
            next_scrub,
            connections,
            peers,
            dirs,
            ends,
        })
    }
}
