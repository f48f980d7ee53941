//! Disasters and restores: clusters that share one store, with the product's own backup and restore.
//!
//! ```text
//!  create the topics ─► write, delete records, back up ─► a disaster ─► compare with the model ─┐
//!                        ▲──────────────────────────────────────────────────────────────────────┘
//! ```
//! Every run restores at least once. Invariant: the same seed gives the same transcript.

mod api;
mod disasters;
mod model;
pub(super) mod scheduler;
mod store;
mod workload;

use std::fmt;
use std::ops::AddAssign;
use std::sync::Arc;

use base::sync::{Mutex, MutexGuard};
use base::uuid::Uuid;

use super::plan::Plan;
use super::tiering::store::MemoryStore;
use crate::check::Violation;
use crate::plan::Options;
use crate::random::Random;
use crate::run::Run;
use crate::transcript::Transcript;
use model::Model;
use scheduler::Scheduler;

const BACKUP_INTERVAL_MS: i64 = 400;
/// `orphan.grace.ms`. It spans several backups, as it does in production.
const GRACE_MS: i64 = 2_500;

/// Clusters that are lost and restored.
pub struct World {
    random: Random,
    /// The plan of every cluster. They also have the same cluster id.
    plan: Plan,
    cluster_id: String,
    /// The replication factor of tiered topics.
    factor: i16,
    scheduler: Scheduler,
    model: Arc<Mutex<Model>>,
    next_value: u64,
    /// The partitions in which a restore has reported a gap. Consumers stop there, and skipping it is the operator's decision, so
    /// the run ends once the other partitions are compared.
    reported_gaps: Vec<client::TopicPartition>,
    counts: Counts,
}

/// The statistics of a run.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Counts {
    /// Scheduler steps.
    pub steps: u64,
    /// Disasters of any kind.
    pub disasters: u64,
    /// Restores that ran to their end.
    pub restores: u64,
    /// Restores that were interrupted.
    pub interruptions: u64,
    /// Records that were read and compared with the model.
    pub compared: u64,
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.steps += other.steps;
        self.disasters += other.disasters;
        self.restores += other.restores;
        self.interruptions += other.interruptions;
        self.compared += other.compared;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { steps, disasters, restores, interruptions, compared } = self;
        write!(
            f,
            "{steps} steps, {disasters} disasters, {restores} restores, {interruptions} interrupted restores, \
             {compared} records compared"
        )
    }
}

pub(super) type Checked<T = ()> = Result<T, Violation>;

pub(super) fn broken<T>(check: &'static str, what: String) -> Checked<T> {
    Err(Violation { check, what })
}

impl Run for World {
    type Counts = Counts;

    fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed);
        let brokers = *random.pick(&[1, 1, 2, 2, 2, 3]);
        let configs = [
            ("remote.log.manager.task.interval.ms", 400),
            ("remote.log.manager.task.retry.backoff.ms", 50),
            ("remote.log.manager.task.retry.backoff.max.ms", 500),
            ("rlmm.config.remote.log.metadata.topic.num.partitions", 1),
            ("rlmm.config.remote.log.metadata.topic.replication.factor", brokers),
            ("rsm.config.orphan.grace.ms", GRACE_MS),
            ("controller.quorum.fetch.timeout.ms", 1_000),
            ("request.timeout.ms", 5_000),
            ("ottla.scrub.interval.ms", 600_000),
            ("log.cleaner.backoff.ms", 200),
            ("log.retention.check.interval.ms", 3_000),
            ("log.flush.offset.checkpoint.interval.ms", 60_000),
        ];
        let texts = [("remote.log.storage.system.enable", "true"), ("rsm.config.storage.root", "/simulated")];
        let configs = configs.map(|(name, value)| (name.to_owned(), value.to_string())).into_iter();
        let plan = Plan {
            brokers: brokers as usize,
            weak: None,
            snapshot_bytes: 20 << 20,
            session_ms: 3_000,
            has_dynamic_voters: true,
            configs: configs.chain(texts.map(|(name, value)| (name.to_owned(), value.to_owned()))).collect(),
            ..Plan::draw(&mut random)
        };
        let store = Arc::new(MemoryStore::reliable(random.fork(), *random.pick(&[1, 10, 30])));
        Self {
            plan,
            cluster_id: Uuid::from_u128(random.bits()).to_string(),
            factor: *random.pick(&[1, brokers as i16]),
            scheduler: Scheduler::new(store, random.fork(), Transcript::new(options.trace)),
            model: Arc::default(),
            random,
            next_value: 0,
            reported_gaps: Vec::new(),
            counts: Counts::default(),
        }
    }

    fn run(&mut self) -> Checked {
        self.note(&format!("{} brokers, factor {}", self.plan.brokers, self.factor));
        self.add_cluster()?;
        self.create_topics()?;
        self.await_backup()?;
        if self.random.chance(3, 4) {
            self.work()?;
            self.cause_disaster()?;
        }
        if self.counts.restores == 0 {
            self.work()?;
            self.lose_and_restore()?;
        }
        Ok(())
    }

    fn transcript(&self) -> &Transcript {
        &self.scheduler.transcript
    }

    fn counts(&self) -> Counts {
        Counts { steps: self.scheduler.steps, ..self.counts }
    }
}

impl World {
    fn note(&mut self, what: &str) {
        self.scheduler.transcript.line(format_args!("== {what}"));
    }

    fn model(&self) -> MutexGuard<'_, Model> {
        self.model.lock()
    }

    /// Returns the index of the production cluster.
    fn owner(&self) -> usize {
        self.model().owner
    }
}
