//! A share group on a cluster with faults: a producer, workers that accept, release, reject, stall and
//! vanish, and a dead-letter topic.
//!
//! The checks are in [`history`].

mod history;
mod producer;
mod worker;

use base::time::{MonoTime, Now};

use super::incidents::Incidents;
use super::link::{OnStage, Stage};
use super::machine::Machine;
use super::plan::Plan;
use super::{Counts, STEPS};
use crate::check::Violation;
use crate::plan::Options;
use crate::random::Random;
use crate::run::Run;
use crate::transcript::Transcript;
use history::History;
use producer::Producer;
use worker::Worker;

const GROUP: &str = "workers";
const TOPIC: &str = "jobs";
const DEAD_LETTERS: &str = "dlq.jobs";
const TIME_HEADER: &str = "due";
const LOCK_MS: i64 = 1_000;

/// A cluster whose clients use a share group.
pub struct World(super::World);

/// The share group parameters that a seed chooses.
#[derive(Clone, Copy, Debug)]
struct QueuePlan {
    partitions: i32,
    delivery_limit: i16,
    backoff_ms: i64,
    has_delivery_times: bool,
    starts_at_latest: bool,
}

/// The environment of a client's step.
struct Scene<'a> {
    machines: &'a mut [Machine],
    random: &'a mut Random,
    history: &'a mut History,
    transcript: &'a mut Transcript,
    plan: QueuePlan,
    is_ending: bool,
    now: Now,
}

impl OnStage for Scene<'_> {
    fn stage(&mut self) -> Stage<'_> {
        Stage { machines: self.machines, random: self.random, transcript: self.transcript, now: self.now }
    }
}

/// The producer and the workers.
pub(super) struct Clients {
    plan: QueuePlan,
    random: Random,
    producer: Producer,
    workers: Vec<Worker>,
    history: History,
    is_ending: bool,
}

impl Run for World {
    type Counts = Counts;

    const STEPS: u64 = STEPS;

    fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed);
        let configs = [
            ("offsets.topic.num.partitions", 1),
            ("offsets.topic.replication.factor", 3),
            ("share.coordinator.state.topic.num.partitions", random.range(1, 2)),
            ("share.coordinator.snapshot.update.records.per.snapshot", *random.pick(&[0, 5, 500])),
            ("share.coordinator.state.topic.prune.interval.ms", 700),
            ("share.coordinator.cold.partition.snapshot.interval.ms", 1_500),
            ("group.share.min.record.lock.duration.ms", LOCK_MS),
            ("group.share.record.lock.duration.ms", LOCK_MS),
            ("group.share.min.session.timeout.ms", 6_000),
            ("group.share.session.timeout.ms", 6_000),
            ("group.share.assignment.interval.ms", 0),
            ("group.share.initialize.retry.interval.ms", *random.pick(&[300, 5_000])),
            ("group.share.partition.max.record.locks", 100),
            ("log.retention.check.interval.ms", 10_000),
            ("log.flush.offset.checkpoint.interval.ms", 3_000),
        ];
        let plan = Plan {
            writers: 0,
            crash_every: *random.pick(&[400, 1_000, 3_000]),
            break_every: *random.pick(&[100, 400, 2_000]),
            // The checks read the logs, and would see a flipped bit before the scrub does.
            incidents: Incidents { bit_flips: false, ..Incidents::draw(&mut Random::new(!options.seed)) },
            configs: configs.map(|(name, value)| (name.to_owned(), value.to_string())).into(),
            ..Plan::draw(&mut random)
        };
        let mut world = super::World::of(plan, random.fork(), options);
        world.queues = Some(Clients::new(random));
        Self(world)
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.0.run()
    }

    fn transcript(&self) -> &Transcript {
        self.0.transcript()
    }

    fn counts(&self) -> Counts {
        let (acked, accepted) = self.0.queues.as_ref().map_or((0, 0), |clients| clients.history.counts());
        Counts { acked, accepted, ..self.0.counts() }
    }
}

impl Clients {
    fn new(mut random: Random) -> Self {
        let plan = QueuePlan {
            partitions: random.range(1, 3) as i32,
            delivery_limit: *random.pick(&[2, 5, 10]),
            backoff_ms: *random.pick(&[0, 0, 30]),
            has_delivery_times: random.chance(1, 3),
            starts_at_latest: random.chance(1, 4),
        };
        let workers = (0..random.range(2, 4) as usize).map(Worker::new).collect();
        Self {
            plan,
            random,
            producer: Producer::default(),
            workers,
            history: History::default(),
            is_ending: false,
        }
    }

    pub(super) fn wind_down(&mut self) {
        self.is_ending = true;
    }

    pub(super) fn next_timeout(&self) -> MonoTime {
        self.workers.iter().map(|worker| worker.link.due()).fold(self.producer.link.due(), MonoTime::min)
    }

    pub(super) fn is_ready(&self, machines: &[Machine], now: Now) -> bool {
        self.ready(machines, now).next().is_some()
    }

    /// Lets one client that is ready send a request or take its response.
    pub(super) fn step(
        &mut self,
        machines: &mut [Machine],
        transcript: &mut Transcript,
        now: Now,
    ) -> Result<(), Violation> {
        let ready: Vec<usize> = self.ready(machines, now).collect();
        let client = *self.random.pick(&ready);
        let mut scene = Scene {
            machines,
            random: &mut self.random,
            history: &mut self.history,
            transcript,
            plan: self.plan,
            is_ending: self.is_ending,
            now,
        };
        match self.workers.get_mut(client) {
            Some(worker) => worker.step(&mut scene),
            None => {
                self.producer.step(&mut scene);
                Ok(())
            }
        }
    }

    /// Describes what the run still waits for.
    pub(super) fn waits_for(&mut self, machines: &[Machine]) -> Option<String> {
        self.producer.waits_for().or_else(|| self.history.unsettled(machines, self.plan))
    }

    pub(super) fn check_dead_letters(&self, machines: &[Machine]) -> Result<(), Violation> {
        self.history.check_dead_letters(machines, self.plan)
    }

    /// Returns the ready clients: the workers by index, and the next index for the producer.
    fn ready(&self, machines: &[Machine], now: Now) -> impl Iterator<Item = usize> {
        let links = self.workers.iter().map(|worker| &worker.link).chain([&self.producer.link]);
        links.enumerate().filter(move |(_, link)| link.is_ready(machines, now)).map(|(client, _)| client)
    }
}
