//! A simulated cluster: one controller or a quorum, and brokers. Each machine has its own disk and clock, and
//! the connections between them stall, reset and are refused.
//!
//! ```text
//!  loop: a component on some machine is ready ─► it takes one step ─► the checks run
//!        nothing is ready                     ─► time advances to the next timer
//!        at random                            ─► a crash, a power loss, a connection reset, a network stall,
//!                                                a reassignment, a voter change
//! ```
//! Invariant: all randomness comes from this module's generator or its forks, so a seed determines the run.

mod blackout;
mod check;
mod client;
pub mod groups;
mod hung_disks;
mod incidents;
mod ledger;
mod link;
mod machine;
mod metadata_loss;
pub mod mirrors;
mod operator;
mod plan;
pub mod queues;
mod reader;
pub mod recovery;
pub mod relay;
pub mod schemas;
#[cfg(test)]
mod scripts;
pub mod tiering;
mod transactor;

use std::fmt;
use std::ops::AddAssign;

use base::time::MonoTime;
use base::uuid::Uuid;
use reports::findings::Finding;

use crate::check::Violation;
use crate::clock::Clock;
use crate::plan::{Mode, Options};
use crate::random::Random;
use crate::run::Run;
use crate::transcript::Transcript;

use check::Promises;
use client::Writer;
use incidents::Incidents;
use ledger::Ledger;
use machine::{Machine, Turn};
use operator::Operator;
use plan::Plan;
use reader::CommittedReader;
use relay::Relaying;
use tiering::store::MemoryStore;
use transactor::Transactor;

/// The machine index of the first controller. The brokers follow it, and then the other controllers.
const CONTROLLER: usize = 0;
/// The default number of steps before a run winds down. The cluster takes about a thousand to form.
const STEPS: u64 = 8000;
/// The most steps that winding down may take before the run counts as stuck.
const ENDING_STEPS: u64 = 400_000;
/// Correlated failures: after a crash or a restart, another crash may follow within this many steps.
const AFTERSHOCK_STEPS: i64 = 60;

/// The state of a cluster simulation.
pub struct World {
    plan: Plan,
    steps: u64,
    random: Random,
    clock: Clock,
    machines: Vec<Machine>,
    /// The step at which a correlated crash is due.
    aftershock: Option<u64>,
    /// The machine whose disk is full, and until when.
    full_disk: Option<(usize, MonoTime)>,
    ways: Ways,
    operator: Operator,
    writers: Vec<Writer>,
    transactors: Vec<Transactor>,
    /// A `read_committed` consumer of the transactors' records.
    reader: Option<CommittedReader>,
    groups: Option<groups::Clients>,
    queues: Option<queues::Clients>,
    tiering: Option<tiering::Tiering>,
    relaying: Option<Relaying>,
    ledger: Ledger,
    promises: Promises,
    transcript: Transcript,
    counts: Counts,
}

/// Network faults: one-way stalls between machines, which delay what is sent, and swapped addresses.
#[derive(Debug, Default)]
pub(crate) struct Ways {
    stalled: Vec<(usize, usize, MonoTime)>,
    /// Two machines whose addresses resolve to each other, and until when.
    swapped: Option<(usize, usize, MonoTime)>,
}

/// The statistics of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Scheduler steps.
    pub steps: u64,
    /// Machine crashes.
    pub crashes: u64,
    /// Network stalls and connection resets.
    pub breaks: u64,
    /// Records that were acknowledged to writers.
    pub acked: u64,
    /// Metadata images that were published, summed over all nodes.
    pub images: u64,
    /// Transactions whose commit was acknowledged.
    pub committed: u64,
    /// Reassignments that were begun or cancelled.
    pub reassignments: u64,
    /// Voters that were added or removed.
    pub voter_changes: u64,
    /// Snapshots that were compared with the log.
    pub snapshots: u64,
    /// Records that workers of a share group accepted.
    pub accepted: u64,
    /// Records that were read from tiered storage.
    pub remote_records: u64,
    /// Downloads of replication through the store.
    pub relay_downloads: u64,
}

/// A cluster with transactional producers and a `read_committed` consumer.
pub struct Transactions(World);

/// A cluster with a quorum of three or five controllers.
pub struct Controllers(World);

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.steps += other.steps;
        self.crashes += other.crashes;
        self.breaks += other.breaks;
        self.acked += other.acked;
        self.images += other.images;
        self.committed += other.committed;
        self.reassignments += other.reassignments;
        self.voter_changes += other.voter_changes;
        self.snapshots += other.snapshots;
        self.accepted += other.accepted;
        self.remote_records += other.remote_records;
        self.relay_downloads += other.relay_downloads;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            steps,
            crashes,
            breaks,
            acked,
            images,
            committed,
            reassignments,
            voter_changes,
            snapshots,
            accepted,
            remote_records,
            relay_downloads,
        } = self;
        write!(
            f,
            "{steps} steps, {crashes} crashes, {breaks} network faults, {acked} records acked, \
             {images} images published, {committed} transactions committed, {reassignments} reassignments, \
             {voter_changes} voter changes, {snapshots} snapshots compared, {accepted} records accepted, \
             {remote_records} remote records read, {relay_downloads} relay downloads"
        )
    }
}

impl Ways {
    /// Whether traffic from machine `from` to machine `to` is currently delivered.
    pub(crate) fn is_open(&self, from: usize, to: usize, now: MonoTime) -> bool {
        !self.stalled.iter().any(|way| (way.0, way.1) == (from, to) && now < way.2)
    }

    /// Returns the machine that the address of machine `place` resolves to.
    fn resolve(&self, place: usize, now: MonoTime) -> usize {
        match self.swapped.filter(|(.., until)| now < *until) {
            Some((one, other, _)) if place == one => other,
            Some((one, other, _)) if place == other => one,
            _ => place,
        }
    }

    /// Returns when the next stall ends.
    fn next_opening(&self, now: MonoTime) -> Option<MonoTime> {
        self.stalled.iter().map(|way| way.2).filter(|until| now < *until).min()
    }
}

impl Run for World {
    type Counts = Counts;

    const STEPS: u64 = STEPS;

    fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed);
        let plan =
            Plan { incidents: Incidents::draw(&mut Random::new(!options.seed)), ..Plan::draw(&mut random) };
        Self::of(plan, random, options)
    }

    fn run(&mut self) -> Result<(), Violation> {
        let plan = format!("{:?}", self.plan);
        self.transcript.line(format_args!("{plan}"));
        self.start_all()?;
        while self.counts.steps < ENDING_STEPS
            && self.tiering.as_ref().is_some_and(tiering::Tiering::is_warming_up)
        {
            self.step()?;
        }
        let end = self.counts.steps + self.steps;
        let mut old_copies = None;
        while self.counts.steps < end {
            self.copy_controllers_when_due(end, &mut old_copies);
            self.disturb()?;
            self.step()?;
        }
        self.bring_to_end()?;
        if self.relaying.is_some() {
            self.check_relay()?;
        }
        match old_copies {
            Some(copies) => self.lose_and_recover_metadata(&copies),
            None => self.check_hung_disks_if_planned().and_then(|()| self.black_out_if_planned()),
        }
    }

    fn transcript(&self) -> &Transcript {
        &self.transcript
    }

    fn counts(&self) -> Counts {
        let relay_downloads = self.relaying.as_ref().map_or(0, Relaying::downloads);
        Counts { committed: self.ledger.committed(), relay_downloads, ..self.counts }
    }
}

impl Run for Transactions {
    type Counts = Counts;

    const STEPS: u64 = STEPS;

    fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed);
        let (transactors, configs) = (random.range(1, 3) as usize, plan::compaction(200, &mut random));
        // The reader would see a flipped bit before the scrub does.
        let incidents = Incidents { bit_flips: false, ..Incidents::draw(&mut Random::new(!options.seed)) };
        let mut plan = Plan { writers: 0, incidents, transactors, configs, ..Plan::draw(&mut random) };
        plan.configs.push(("transaction.max.timeout.ms".to_owned(), transactor::TIMEOUT_MAX_MS.to_string()));
        plan.flushes_by_topic = plan.weak.is_none() && options.seed.is_multiple_of(2);
        Self(World::of(plan, random, options))
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.0.run()
    }

    fn transcript(&self) -> &Transcript {
        self.0.transcript()
    }

    fn counts(&self) -> Counts {
        self.0.counts()
    }
}

impl Run for Controllers {
    type Counts = Counts;

    const STEPS: u64 = STEPS;

    fn new(options: &Options) -> Self {
        let mut random = Random::new(options.seed);
        let (controllers, has_dynamic_voters) = (*random.pick(&[3, 5]), random.chance(3, 4));
        let incidents = Incidents::draw(&mut Random::new(!options.seed));
        let plan = Plan { controllers, incidents, has_dynamic_voters, brokers: 3, ..Plan::draw(&mut random) };
        Self(World::of(plan, random, options))
    }

    fn run(&mut self) -> Result<(), Violation> {
        self.0.run()
    }

    fn transcript(&self) -> &Transcript {
        self.0.transcript()
    }

    fn counts(&self) -> Counts {
        self.0.counts()
    }
}

impl World {
    fn of(mut plan: Plan, mut random: Random, options: &Options) -> Self {
        if options.mode == Some(Mode::Journal) {
            for (name, value) in [("ottla.log.journal.enable", "true"), ("log.flush.interval.messages", "1")]
            {
                plan.configs.push((name.to_owned(), value.to_owned()));
            }
        }
        let is_relayed = options.mode == Some(Mode::Relay);
        if is_relayed {
            plan.configs.extend(relay::draw_configs(&mut random));
        }
        let count = plan.brokers + plan.controllers;
        let mut machines: Vec<_> = (0..count).map(|place| Machine::new(place, &plan, &mut random)).collect();
        let relaying =
            is_relayed.then(|| Relaying::new(MemoryStore::new(random.fork()), &mut machines, random.fork()));
        if let Some(relaying) = relaying.as_ref().filter(|_| options.seed.is_multiple_of(2)) {
            // A store that fails often is bypassed for most of a run.
            relaying.heal();
        }
        let writers =
            (0..plan.writers).map(|number| Writer::new(number, plan.weak.is_some(), random.fork())).collect();
        let transactors: Vec<_> = (0..plan.transactors)
            .map(|number| Transactor::new(number, plan.flushes_by_topic, random.fork()))
            .collect();
        let reader = (!transactors.is_empty()).then(|| CommittedReader::new(random.fork()));
        Self {
            plan,
            steps: options.steps,
            operator: Operator::new(random.fork()),
            random,
            clock: Clock::new(),
            machines,
            aftershock: None,
            full_disk: None,
            ways: Ways::default(),
            writers,
            transactors,
            reader,
            groups: None,
            queues: None,
            tiering: None,
            relaying,
            ledger: Ledger::default(),
            promises: Promises::default(),
            transcript: Transcript::new(options.trace),
            counts: Counts::default(),
        }
    }

    fn start_all(&mut self) -> Result<(), Violation> {
        let mut places = 0..self.machines.len();
        let cluster_id = if self.plan.controllers > 1 {
            Uuid::from_u128(self.random.bits()).to_string()
        } else {
            // A single controller formats itself and generates the cluster id.
            self.start(CONTROLLER)?;
            places.start = 1;
            self.machines[CONTROLLER].cluster_id().expect("it has just started")
        };
        for place in places {
            self.machines[place].format(&cluster_id, self.plan.initial_voters(place), &mut self.random);
            self.start(place)?;
        }
        Ok(())
    }

    /// Restarts machines whose downtime is over, and injects faults and operator changes at random.
    fn disturb(&mut self) -> Result<(), Violation> {
        let now = self.clock.now().mono;
        for place in 0..self.machines.len() {
            if self.machines[place].is_due_to_start(now) {
                self.start(place)?;
                self.shake();
            }
        }
        if self.aftershock.take_if(|step| *step <= self.counts.steps).is_some()
            || self.random.chance(1, self.plan.crash_every)
        {
            let place = self.random.below(self.machines.len() as u64) as usize;
            self.crash(place)?;
        }
        self.cause_incidents();
        self.disturb_relay();
        self.operator.hear(&mut self.machines, &mut self.counts);
        if let Some(order) = self.operator.ask(&self.plan, &mut self.machines) {
            self.transcript.line(format_args!("the operator: {order}"));
        }
        if self.random.chance(1, self.plan.break_every) {
            self.counts.breaks += 1;
            let place = self.random.below(self.machines.len() as u64) as usize;
            if self.random.chance(1, 3) {
                self.transcript.line(format_args!("connections of m{place} are reset"));
                Machine::break_connections(&mut self.machines, place);
            } else {
                let other = self.random.below(self.machines.len() as u64) as usize;
                let until = now.plus_ms(self.random.range(1, self.plan.stall_ms));
                self.transcript
                    .line(format_args!("the network from m{place} to m{other} stalls until {until:?}"));
                self.ways.stalled.retain(|way| now < way.2);
                self.ways.stalled.push((place, other, until));
            }
        }
        Ok(())
    }

    fn start(&mut self, place: usize) -> Result<(), Violation> {
        self.transcript.line(format_args!("m{place} starts"));
        let (now, random) = (self.clock.now(), self.random.fork());
        let started = self.machines[place].start(now, random);
        started.map_err(|what| Violation { check: "always starts", what: format!("m{place}: {what}") })
    }

    /// Sometimes schedules a correlated crash within the next few steps.
    fn shake(&mut self) {
        let within = self.random.range(1, AFTERSHOCK_STEPS) as u64;
        if self.random.chance(1, 4) {
            self.aftershock = Some(self.counts.steps + within);
        }
    }

    fn crash(&mut self, place: usize) -> Result<(), Violation> {
        if !self.machines[place].is_up() {
            return Ok(());
        }
        let may_be_corrupt = self.plan.incidents.bit_flips && self.plan.weak == Some(place);
        self.promises.shown(&self.machines[place], may_be_corrupt)?;
        self.counts.snapshots += self.promises.snapshots(&self.machines[place])?;
        self.shake();
        self.counts.crashes += 1;
        let loses_power = self.random.chance(1, 2) && self.plan.weak.is_none_or(|weak| weak == place);
        let down_ms = self.random.range(1, self.plan.down_ms);
        self.transcript.line(format_args!("m{place} crashes, power lost: {loses_power}, for {down_ms} ms"));
        let up_at = self.clock.now().mono.plus_ms(down_ms);
        let torn = self.random.draw();
        let victim = self.choose_victim(place).zip(self.machines[place].cluster_id());
        Machine::crash(&mut self.machines, place, loses_power.then_some(torn), up_at);
        if let Some((victim, cluster_id)) = victim {
            self.tamper(place, victim, &cluster_id);
        }
        self.promises.forget(place);
        Ok(())
    }

    /// Runs one ready component, or advances the time if none is ready.
    fn step(&mut self) -> Result<(), Violation> {
        self.counts.steps += 1;
        self.clock.pass_ns(1000 + self.random.below(50_000));
        let now = self.clock.now();
        let mut ready: Vec<(usize, Turn)> = Vec::with_capacity(32);
        for place in 0..self.machines.len() {
            Machine::ready(&mut self.machines, place, &self.ways, now, &mut ready);
        }
        let nodes = ready.len();
        let writers = self.writers.iter().enumerate();
        let writers = writers.filter(|(_, writer)| writer.is_ready(&self.machines, now));
        ready.extend(writers.map(|(index, _)| (index, Turn::Writer)));
        let transactors = self.transactors.iter().enumerate();
        let transactors = transactors.filter(|(_, one)| one.is_ready(&self.machines, now));
        ready.extend(transactors.map(|(index, _)| (index, Turn::Transactor)));
        let reader = self.reader.iter().filter(|reader| reader.is_ready(&self.machines, now));
        ready.extend(reader.map(|_| (0, Turn::Reader)));
        let members = self.groups.iter().filter(|groups| groups.is_ready(&self.machines, now));
        ready.extend(members.map(|_| (0, Turn::Members)));
        ready.extend(
            self.queues
                .iter()
                .filter(|queues| queues.is_ready(&self.machines, now))
                .map(|_| (0, Turn::Workers)),
        );
        ready.extend(
            self.tiering
                .iter()
                .filter(|tiering| tiering.is_ready(&self.machines, now))
                .map(|_| (0, Turn::Store)),
        );
        if self.relaying.as_ref().is_some_and(|relaying| relaying.is_ready(now)) {
            ready.push((0, Turn::RelayStore));
        }
        if ready.is_empty() {
            return self.pass_time();
        }
        // Favor clients, which are few compared with the work that they cause on the nodes.
        let index = match ready.len() > nodes && self.random.chance(1, 4) {
            true => nodes + self.random.below((ready.len() - nodes) as u64) as usize,
            false => self.random.below(ready.len() as u64) as usize,
        };
        let (place, turn) = ready.swap_remove(index);
        self.transcript.line(format_args!("{turn:?} of {place}"));
        if turn == Turn::Writer {
            let acked = self.writers[place].step(&mut self.machines, now);
            self.counts.acked += u64::from(acked.is_some());
            return acked.map_or(Ok(()), |acked| self.promises.acked(acked, &self.machines, self.plan.weak));
        }
        if turn == Turn::Transactor {
            let said = self.transactors[place].step(&mut self.machines, &mut self.ledger, now);
            self.transcript.line(format_args!("producer {place}, {said}"));
            return Ok(());
        }
        if let (Turn::Reader, Some(reader)) = (turn, &mut self.reader) {
            return reader.step(&mut self.machines, &mut self.ledger, now);
        }
        if let (Turn::Workers, Some(queues)) = (turn, &mut self.queues) {
            return queues.step(&mut self.machines, &mut self.transcript, now);
        }
        if let (Turn::Store, Some(tiering)) = (turn, &mut self.tiering) {
            return tiering.step(&mut self.machines, &mut self.ledger, &mut self.transcript, now);
        }
        if let (Turn::RelayStore, Some(relaying)) = (turn, &self.relaying) {
            relaying.store.step(&mut self.transcript, now);
            self.machines.iter_mut().for_each(Machine::look_again);
            return Ok(());
        }
        if turn == Turn::Members {
            return self.with_groups(groups::Clients::step);
        }
        let before = self.machines[place].image();
        let turned = Machine::turn(&mut self.machines, place, turn, &self.ways, &mut self.random, now);
        turned.map_err(|what| Violation { check: "no node halts", what: format!("m{place}: {what}") })?;
        if turn == Turn::Metadata
            && let Some(image) = self.machines[place].image()
            && self.promises.published(place, image.clone())?
        {
            before.map_or(Ok(()), |before| self.check_outages(&before, &image))?;
            self.counts.images += 1;
            self.promises.news().iter().for_each(|line| self.transcript.line(format_args!("{line}")));
        }
        self.with_groups(|groups, cluster| groups.after(place, turn, cluster))
    }

    fn with_groups(
        &mut self,
        act: impl FnOnce(&mut groups::Clients, &mut groups::Cluster<'_>) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        let Self { groups: Some(groups), machines, operator, transcript, clock, .. } = self else {
            return Ok(());
        };
        act(groups, &mut groups::Cluster { machines, operator, transcript, now: clock.now() })
    }

    /// Returns what the running nodes report to `ottla status`.
    fn findings(&self) -> Vec<Finding> {
        let now = self.clock.now();
        let nodes = self.machines.iter().filter_map(|machine| Some((machine.node()?, machine.clock(now))));
        nodes.flat_map(|(node, now)| broker::health::report(node.broker(), now)).collect()
    }

    fn pass_time(&mut self) -> Result<(), Violation> {
        let now = self.clock.now().mono;
        let machines = self.machines.iter().map(|machine| machine.next_timeout(now));
        let writers = self.writers.iter().filter_map(|writer| writer.next_timeout());
        let transactors = self.transactors.iter().filter_map(Transactor::next_timeout);
        let reader = self.reader.iter().filter_map(CommittedReader::next_timeout);
        let clients = writers
            .chain(transactors)
            .chain(reader)
            .chain(self.queues.iter().map(queues::Clients::next_timeout))
            .chain(self.tiering.iter().map(tiering::Tiering::next_timeout))
            .chain(self.relaying.as_ref().and_then(|relaying| relaying.store.next_timeout()))
            .chain(self.groups.iter().map(groups::Clients::next_timeout));
        let Some(next) = machines.chain(clients).chain(self.ways.next_opening(now)).min() else {
            return Err(Violation {
                check: "every client is served",
                what: "no further progress is possible".to_owned(),
            });
        };
        self.clock.pass_until(next);
        Ok(())
    }

    /// Stops injecting faults, restarts all machines, runs until the cluster converges, and runs the final
    /// checks.
    fn bring_to_end(&mut self) -> Result<(), Violation> {
        self.transcript.line(format_args!("winding down"));
        self.ways.stalled.clear();
        self.end_incidents()?;
        for place in 0..self.machines.len() {
            if !self.machines[place].is_up() {
                self.start(place)?;
            }
        }
        self.writers.iter_mut().for_each(Writer::wind_down);
        self.transactors.iter_mut().for_each(Transactor::wind_down);
        self.groups.iter_mut().for_each(groups::Clients::wind_down);
        self.queues.iter_mut().for_each(queues::Clients::wind_down);
        self.tiering.iter_mut().for_each(tiering::Tiering::wind_down);
        if let Some(relaying) = &self.relaying {
            relaying.heal();
        }
        let last = self.counts.steps + ENDING_STEPS;
        // Until then, brokers' metadata may still show the state before the restarts.
        let settled = self.counts.steps + STEPS;
        // With tiered storage the wait is long, and a look at the store costs more than a step.
        let steps_per_look = if self.tiering.is_some() { 16 } else { 1 };
        while let Some(who) = self.waits_for() {
            if self.counts.steps >= last + self.tiering.as_ref().map_or(0, tiering::Tiering::extra_steps) {
                let what = format!("after {ENDING_STEPS} steps: {who}");
                return Err(Violation { check: "every client is served", what });
            }
            for _ in 0..steps_per_look {
                if self.counts.steps >= settled && self.counts.steps.is_multiple_of(STEPS) {
                    self.elect_where_no_candidate_is_left();
                }
                self.step()?;
            }
        }
        for machine in &self.machines {
            self.counts.snapshots += self.promises.snapshots(machine)?;
        }
        self.ledger.settled()?;
        self.queues.iter().try_for_each(|queues| queues.check_dead_letters(&self.machines))?;
        self.promises.settled(&self.machines)
    }

    fn waits_for(&mut self) -> Option<String> {
        let groups = self.groups.as_ref().and_then(groups::Clients::waits_for);
        if let Some(who) = groups.or_else(|| self.transactors.iter().find_map(Transactor::waits_for)) {
            return Some(who);
        }
        if let Some(place) = self.machines.iter().position(|machine| !machine.is_serving()) {
            return Some(format!("m{place} does not serve"));
        }
        let newest = self.machines[CONTROLLER].image().map(|image| image.offset());
        let is_behind =
            |machine: &Machine| machine.image().map(|image| image.offset()) != newest || machine.is_busy();
        if let Some(place) = self.machines.iter().position(is_behind) {
            return Some(format!("m{place} lags behind the latest metadata, or is busy"));
        }
        let image = self.machines[CONTROLLER].image().expect("it serves");
        if let Some(partition) = Promises::unsettled(&image) {
            return Some(format!("without a leader, under-replicated or being reassigned: {partition}"));
        }
        let workers = self.queues.as_mut().and_then(|queues| queues.waits_for(&self.machines));
        let writer = workers.or_else(|| self.writers.iter().find_map(Writer::waits_for));
        if let Some(who) = writer.or_else(|| Promises::lagging(&self.machines)) {
            return Some(who);
        }
        // This comes first because verifying all logs is slow.
        if let Some(who) = self.tiering.as_mut().and_then(|tiering| tiering.waits_for(&self.machines)) {
            return Some(who);
        }
        if let Some(place) = self.machines.iter().position(|machine| !machine.corrupt_logs().is_empty()) {
            return Some(format!("m{place} has not repaired {:?}", self.machines[place].corrupt_logs()));
        }
        // The reader's end offsets are final only now that everything is committed.
        let reader = self.reader.as_mut()?;
        reader.wind_down();
        reader.waits_for()
    }
}
