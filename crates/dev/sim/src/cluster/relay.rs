//! Replication through the store. With `--mode relay`, any cluster world uses it: topics change their mode at random,
//! objects vanish, and brokers lose the store. [`World`] checks what holds on an otherwise healthy cluster.

mod access;
mod story;

use std::sync::Arc;

use base::config::replication_mode::MODE;
use base::time::Now;
use broker::relay::RelayCounters;
use metadata::image::ResourceType;
use protocol::request::Request;

use super::CONTROLLER;
use super::machine::Machine;
use super::operator::Order;
use super::tiering::store::MemoryStore;
use crate::builders;
use crate::check::Violation;
use crate::random::Random;
use access::{Access, Reach};
pub use story::World;

const FOLDER: &str = "ottla-relay/";
/// Enough for a broker's session to expire, and for two sweeps.
const CLEANUP_MS: i64 = 60_000;

/// The store, and each machine's access to it.
pub(super) struct Relaying {
    random: Random,
    pub(super) store: Arc<MemoryStore>,
    access: Vec<Arc<Access>>,
}

/// Returns the configs of a cluster with a store.
fn configs(default_mode: &str, min_bytes: i32, random: &mut Random) -> Vec<(String, String)> {
    let configs = [
        ("remote.log.storage.system.enable", "true".to_owned()),
        ("rsm.config.storage.root", "/simulated".to_owned()),
        (MODE, default_mode.to_owned()),
        ("ottla.relay.interval.ms", random.pick(&[10, 50, 250]).to_string()),
        ("ottla.relay.object.bytes", random.pick(&[1024, 8 << 20]).to_string()),
        ("ottla.relay.min.bytes", min_bytes.to_string()),
    ];
    configs.map(|(name, value)| (name.to_owned(), value)).into()
}

/// Returns the configs of `--mode relay`.
pub(super) fn draw_configs(random: &mut Random) -> Vec<(String, String)> {
    let default_mode = *random.pick(&["store", "store", "store", "direct"]);
    let min_bytes = *random.pick(&[0, 0, 200]);
    configs(default_mode, min_bytes, random)
}

impl Relaying {
    pub(super) fn new(store: MemoryStore, machines: &mut [Machine], random: Random) -> Self {
        let store = Arc::new(store);
        let access: Vec<_> = machines.iter().map(|_| Arc::new(Access::new(store.clone()))).collect();
        for (machine, access) in machines.iter_mut().zip(&access) {
            machine.store = Some(store.clone());
            machine.relay_store = Some(access.clone());
        }
        Self { random, store, access }
    }

    pub(super) fn is_ready(&self, now: Now) -> bool {
        self.store.next_timeout().is_some_and(|at| at <= now.mono)
    }

    pub(super) fn heal(&self) {
        self.store.heal();
        self.access.iter().for_each(|access| access.set(Reach::Open));
    }

    /// Returns how many downloads have reached the store.
    pub(super) fn downloads(&self) -> u64 {
        self.access.iter().map(|access| access.downloads()).sum()
    }

    fn any_object(&self) -> Option<String> {
        self.store.objects().keys().find(|key| key.starts_with(FOLDER)).cloned()
    }
}

impl super::World {
    pub(super) fn disturb_relay(&mut self) {
        let Some(Relaying { random, store, access }) = &mut self.relaying else { return };
        let place = Machine::any_broker(&self.machines, random);
        if random.chance(1, 2_000) {
            self.transcript.line(format_args!("the relay's objects vanish"));
            store.objects().retain(|key, _| !key.starts_with(FOLDER));
        }
        if random.chance(1, 4_000) {
            let reach = *random.pick(&[Reach::Open, Reach::Refused, Reach::Silent]);
            self.transcript.line(format_args!("the store is {reach:?} for m{place}"));
            access.iter().for_each(|access| access.set(Reach::Open));
            access[place].set(reach);
        }
        if random.chance(1, 300)
            && let Some(image) = self.machines[place].image()
            && let Some(topic) = image.topics().nth(random.below(image.topic_count().max(1) as u64) as usize)
        {
            let mode = *random.pick(&["store", "store", "direct"]);
            self.transcript.line(format_args!("{} gets {MODE}={mode}", topic.name));
            self.operator.send(set_mode(&topic.name, mode), place, &mut self.machines);
        }
    }

    /// The final checks of a settled cluster.
    pub(super) fn check_relay(&mut self) -> Result<(), Violation> {
        let image = self.machines[CONTROLLER].image().expect("it serves");
        for topic in image.topics() {
            let is_tiered = image.topic_config(&topic.name).get("remote.storage.enable").is_some();
            // Each replica of these removes batches at its own time.
            if !is_tiered && base::internal_topics::owner(&topic.name).is_none() {
                for index in topic.partitions.keys() {
                    self.check_identical(&topic.name, index.0)?;
                }
            }
        }
        self.await_cleanup()
    }

    fn check_identical(&self, topic: &str, index: i32) -> Result<(), Violation> {
        let logs: Vec<_> =
            self.machines.iter().filter_map(|machine| Some(machine.batches(topic, index)?.1)).collect();
        if logs.iter().all(|batches| *batches == logs[0]) {
            return Ok(());
        }
        Err(Violation { check: "replicas are identical", what: format!("those of {topic}-{index} differ") })
    }

    fn await_cleanup(&mut self) -> Result<(), Violation> {
        let deadline = self.clock.now().mono.plus_ms(CLEANUP_MS);
        while let Some(key) = self.relaying.as_ref().and_then(Relaying::any_object) {
            if deadline < self.clock.now().mono {
                return Err(Violation {
                    check: "objects are deleted",
                    what: format!("{key} is still there"),
                });
            }
            self.step()?;
        }
        Ok(())
    }

    fn relay_counters(&self) -> impl Iterator<Item = &RelayCounters> {
        self.machines.iter().filter_map(|machine| Some(machine.node()?.broker().relay()?.counters()))
    }
}

fn set_mode(topic: &str, mode: &str) -> Order {
    let request = builders::alter_configs(ResourceType::Topic, topic, [(MODE, mode.to_owned())]);
    Order::new(&Request::IncrementalAlterConfigs(request), 1, String::new())
}
