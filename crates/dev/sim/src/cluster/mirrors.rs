//! Two clusters, one of which mirrors the other.
//!
//! ```text
//!  write, crash, cut the link ─► an incident at the source ─► promote or fail over ─► write to both ─► reverse ─┐
//!   ▲───────────────────────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//! The seed also decides whether both clusters tier the topic, whether the copy's name is taken, and whether a stop is
//! first rehearsed.
//!
//! Invariant: the same seed gives the same transcript.

mod check;
mod clients;
mod host;
mod standby;
mod store;
mod story;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::AddAssign;
use std::rc::Rc;
use std::sync::Arc;

use base::time::MonoTime;
use base::uuid::Uuid;
use bytes::Bytes;
use metadata::image::Image;
use storage::remote::RemoteSegment;

use super::machine::Machine;
use super::plan::Plan;
use super::recovery::scheduler::Scheduler;
use super::recovery::{Checked, broken};
use super::tiering::store::MemoryStore;
use crate::plan::Options;
use crate::random::Random;
use crate::run::Run;
use crate::transcript::Transcript;
use host::{Link, SimulatedHost};

const TOPIC: &str = "orders";
const GROUP: &str = "billing";
const PATIENCE_MS: i64 = 90_000;

/// A cluster and its mirror.
pub struct World {
    random: Random,
    is_tiered: bool,
    is_name_taken: bool,
    is_rehearsed: bool,
    /// Whether a group reads only the copy, so that it can miss records.
    has_local_reader: bool,
    /// The segment that each manifest in the store describes.
    manifests: RefCell<BTreeMap<String, Arc<RemoteSegment>>>,
    scheduler: Scheduler,
    link: Rc<Link>,
    /// The index of the source cluster. The other has the copy.
    source: usize,
    /// The name of the current mirror.
    mirror: String,
    partitions: i32,
    producers: [clients::Producer; 2],
    /// The open transactions at the source, by partition and producer id.
    transactions: Vec<(i32, i64)>,
    /// Every batch that a source has stored, with its partition.
    history: BTreeSet<(i32, Bytes)>,
    next_value: i64,
    counts: Counts,
}

/// The statistics of a run.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Counts {
    /// Scheduler steps.
    pub steps: u64,
    /// Crashed nodes.
    pub crashes: u64,
    /// Promotions and failovers.
    pub stops: u64,
    /// Reversals, returns after a rehearsal, and truncations after unclean elections.
    pub truncations: u64,
    /// Copied batches that were compared with the source's.
    pub compared: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.steps += other.steps;
        self.crashes += other.crashes;
        self.stops += other.stops;
        self.truncations += other.truncations;
        self.compared += other.compared;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { steps, crashes, stops, truncations, compared } = self;
        write!(
            f,
            "{steps} steps, {crashes} crashes, {stops} stops, {truncations} truncations, {compared} batches compared"
        )
    }
}

impl Run for World {
    type Counts = Counts;

    fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed);
        let store = Arc::new(MemoryStore::reliable(random.fork(), 1));
        let scheduler = Scheduler::new(store, random.fork(), Transcript::new(options.trace));
        let link = Rc::new(Link::new(scheduler.mailbox.clone(), random.fork()));
        let (mirror, producers, transactions, history, counts) = Default::default();
        Self {
            random,
            is_tiered: options.seed.is_multiple_of(2),
            is_name_taken: options.seed % 5 < 2,
            is_rehearsed: options.seed % 3 < 2,
            has_local_reader: false,
            manifests: RefCell::default(),
            scheduler,
            link,
            source: 0,
            mirror,
            partitions: 2,
            producers,
            transactions,
            history,
            next_value: 0,
            counts,
        }
    }

    fn run(&mut self) -> Checked {
        self.add_cluster();
        self.add_cluster();
        self.heal()?;
        self.play()
    }

    fn transcript(&self) -> &Transcript {
        &self.scheduler.transcript
    }

    fn counts(&self) -> Counts {
        Counts { steps: self.scheduler.steps, ..self.counts }
    }
}

impl World {
    fn copy(&self) -> usize {
        1 - self.source
    }

    fn brokers(&self, cluster: usize) -> usize {
        self.scheduler.clusters[cluster].len() - 1
    }

    fn note(&mut self, text: impl fmt::Display) {
        self.scheduler
            .transcript
            .line(format_args!("{} ms: {text}", self.scheduler.clock.now().mono.0 / 1_000_000));
    }

    fn add_cluster(&mut self) {
        let brokers = *self.random.pick(&[1, 2, 2, 3]);
        let configs = [
            ("default.replication.factor", brokers),
            ("offsets.topic.replication.factor", brokers),
            ("offsets.topic.num.partitions", 1),
            ("mirror.metadata.refresh.interval.ms", 1500),
            ("mirror.num.replica.fetchers", self.random.range(1, 2)),
            ("ottla.scrub.interval.ms", 600_000),
            ("log.cleaner.backoff.ms", 600_000),
            ("log.retention.check.interval.ms", 3000),
            ("log.flush.offset.checkpoint.interval.ms", 3000),
        ];
        let mut configs = configs.map(|(name, value)| (name.to_owned(), value.to_string())).to_vec();
        // The clients write their markers themselves.
        configs.push(("transaction.partition.verification.enable".to_owned(), "false".to_owned()));
        if self.is_tiered {
            configs.extend(store::broker_configs(self.scheduler.clusters.len(), brokers as usize));
        }
        let plan = Plan {
            brokers: brokers as usize,
            weak: None,
            session_ms: 2000,
            has_dynamic_voters: true,
            configs,
            ..Plan::draw(&mut self.random)
        };
        let cluster_id = Uuid::from_u128(self.random.bits()).to_string();
        let mut machines: Vec<_> =
            (0..=plan.brokers).map(|place| Machine::new(place, &plan, &mut self.random)).collect();
        for (place, machine) in machines.iter_mut().enumerate() {
            if self.is_tiered {
                machine.store = Some(self.scheduler.store.clone());
            }
            machine.format(&cluster_id, plan.initial_voters(place), &mut self.random);
        }
        self.scheduler.clusters.push(machines);
    }

    fn start(&mut self, cluster: usize, place: usize) -> Checked {
        if self.scheduler.clusters[cluster][place].is_up() {
            return Ok(());
        }
        self.scheduler.start(cluster, place)?;
        let (broker, dirs) = self.scheduler.clusters[cluster][place].node().expect("it has started").shared();
        let host = Rc::new(SimulatedHost { link: self.link.clone(), cluster, broker: broker.clone(), dirs });
        if place != super::CONTROLLER {
            self.scheduler.spawn(2 * place + cluster, mirror::run(broker, "PLAINTEXT".to_owned(), host));
        }
        Ok(())
    }

    fn crash(&mut self, cluster: usize, place: usize) {
        self.record_history();
        let torn = self.random.chance(1, 2).then(|| self.random.draw());
        self.note(format_args!("m{place} of cluster {cluster} crashes, losing power: {}", torn.is_some()));
        self.scheduler.cancel(2 * place + cluster);
        Machine::crash(&mut self.scheduler.clusters[cluster], place, torn, MonoTime(u64::MAX));
        self.counts.crashes += 1;
    }

    fn start_all(&mut self, cluster: usize) -> Checked {
        (0..=self.brokers(cluster)).try_for_each(|place| self.start(cluster, place))
    }

    fn heal(&mut self) -> Checked {
        self.link.is_cut.set(false);
        self.start_all(0).and_then(|()| self.start_all(1))
    }

    /// Returns the newest metadata of a cluster's running nodes.
    fn image(&self, cluster: usize) -> Arc<Image> {
        let images = self.scheduler.clusters[cluster].iter().filter_map(Machine::image);
        images.max_by_key(|image| image.offset()).unwrap_or_else(|| Arc::new(Image::empty("")))
    }

    fn pass(&mut self, ms: i64) -> Checked {
        self.scheduler.block_on("a pause", self.link.sleep(ms))
    }

    /// Repeats `attempt` until it returns something.
    fn until<T>(
        &mut self,
        what: &'static str,
        mut attempt: impl FnMut(&mut Self) -> Checked<Option<T>>,
    ) -> Checked<T> {
        self.note(format_args!("until {what}"));
        let deadline = self.scheduler.clock.now().mono.plus_ms(PATIENCE_MS);
        while self.scheduler.clock.now().mono < deadline {
            if let Some(value) = attempt(self)? {
                return Ok(value);
            }
            self.pass(100)?;
        }
        broken(what, self.describe())
    }
}
