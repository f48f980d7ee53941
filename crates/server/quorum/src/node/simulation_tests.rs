//! A seeded simulation of a quorum with delayed and lost messages, and with crashes that lose unsynced
//! records. Most runs also add and remove voters continuously.
//!
//! It checks election safety (one leader per epoch), state machine safety (committed entries are the same on
//! every replica and are never truncated) and liveness (the quorum recovers once the faults stop).

use std::collections::BTreeMap;

use base::error_code::ErrorCode;
use base::ids::{DirectoryId, LeaderEpoch, NodeId, Offset};
use base::time::{MonoTime, Now, WallTime};
use base::uuid::Uuid;
use bytes::Bytes;
use wire::builder::BatchBuilder;
use wire::compress::Compression;

use super::{Effect, Loaded, Quorum, RequestFailure, Settings, Timing};
use crate::batch::{Content, LogBatches};
use crate::control_records::ControlRecord;
use crate::fetch_messages::{InboundRequest, Payload, RaftRequest, RaftResponse};
use crate::log_divergence::{LogRange, truncation_offset};
use crate::rng::Rng;
use crate::state_file::StateFile;
use crate::voter_changes::Change;
use crate::voters::{Endpoint, ReplicaKey, Voter, VoterHistory, VoterSet};

/// How long faults are injected.
const FAULT_PHASE_MS: i64 = 20_000;
/// How long the quorum may take to recover afterwards.
const RECOVERY_MS: i64 = 20_000;

/// One batch of a log.
#[derive(Clone, Debug, PartialEq)]
struct Entry {
    base: Offset,
    end: Offset,
    epoch: LeaderEpoch,
    bytes: Bytes,
}

/// A simulated node: its disk and, while it is up, its replica.
#[derive(Default)]
struct Machine {
    state: Option<String>,
    log: Vec<Entry>,
    /// The number of fsynced entries.
    synced: usize,
    quorum: Option<Quorum>,
    /// Incremented on each start and crash. Events for an earlier incarnation are dropped.
    incarnation: u64,
    /// The number of entries already checked against the committed log.
    verified: usize,
}

enum Event {
    Request { to: usize, inbound: InboundRequest, from: usize, incarnation: u64, number: u64 },
    Response { to: usize, incarnation: u64, number: u64, response: Result<RaftResponse, RequestFailure> },
    Synced { node: usize, incarnation: u64, entries: usize, end: Offset },
    Write,
    Crash,
    ChangeVoters,
    Start(usize),
}

struct World {
    rng: Rng,
    now: Now,
    events: BTreeMap<(MonoTime, u64), Event>,
    sequence: u64,
    machines: Vec<Machine>,
    /// The bootstrap voter set.
    bootstrap_voters: VoterHistory,
    /// The maximum interval between voter changes, in ms.
    change_ms: i64,
    /// The number of committed voter changes.
    changes: u64,
    /// One in this many messages is lost; 0 once the faults have stopped.
    loss: i64,
    /// The maximum message delay, in ms. It may exceed the election timeout.
    delay_ms: i64,
    /// The maximum fsync latency, in ms.
    sync_ms: i64,
    /// The maximum interval between crashes, in ms.
    crash_ms: i64,
    leaders: BTreeMap<LeaderEpoch, usize>,
    committed: Vec<Entry>,
}

fn voter(index: usize) -> Voter {
    Voter {
        key: ReplicaKey::new(NodeId(index as i32), DirectoryId(Uuid::from_u128(100 + index as u128))),
        endpoints: vec![Endpoint { name: "C".to_owned(), host: "h".to_owned(), port: index as u16 }],
        kraft_versions: (0, 1),
    }
}

fn log_end(log: &[Entry]) -> Offset {
    log.last().map_or(Offset::ZERO, |entry| entry.end)
}

fn last_epoch(log: &[Entry]) -> LeaderEpoch {
    log.last().map_or(LeaderEpoch(0), |entry| entry.epoch)
}

/// Returns the largest epoch that does not exceed `epoch`, and its end offset.
fn end_of(log: &[Entry], epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
    let last = log.iter().rev().find(|entry| entry.epoch <= epoch)?;
    Some((last.epoch, last.end))
}

/// Returns the voter history after replaying `log`.
fn history(first: &VoterHistory, log: &[Entry]) -> VoterHistory {
    let mut history = first.clone();
    let batches = log.iter().flat_map(|entry| LogBatches::new(entry.bytes.clone()));
    for (offset, record) in batches.flat_map(|batch| controls(batch.expect("well-formed").content)) {
        history.take(offset, &record).expect("a valid voter set");
    }
    history
}

fn controls(content: Content) -> Vec<(Offset, ControlRecord)> {
    match content {
        Content::Control(records) => records,
        Content::Data(_) => Vec::new(),
    }
}

impl World {
    fn new(seed: u64, count: usize) -> Self {
        let voters: VoterSet = (0..count).map(voter).collect();
        let mut world = Self {
            rng: Rng::new(seed),
            now: Now { wall: WallTime(0), mono: MonoTime(0) },
            events: BTreeMap::new(),
            sequence: 0,
            machines: (0..count).map(|_| Machine::default()).collect(),
            bootstrap_voters: VoterHistory::new(voters.clone()),
            change_ms: 0,
            changes: 0,
            loss: 0,
            delay_ms: 10,
            sync_ms: 5,
            crash_ms: 3_000,
            leaders: BTreeMap::new(),
            committed: Vec::new(),
        };
        world.loss = [5, 20, 200][world.rng.below(3) as usize];
        world.delay_ms = [10, 200, 800, 3_000][world.rng.below(4) as usize];
        world.sync_ms = [5, 300][world.rng.below(2) as usize];
        world.crash_ms = [300, 3_000][world.rng.below(2) as usize];
        world.change_ms = [0, 20, 100, 500][world.rng.below(4) as usize];
        if world.change_ms > 0 {
            world.bootstrap_voters.set_kraft_version(Offset::NONE, 1);
            world.bootstrap_voters.set_voters(Offset::NONE, voters);
            world.schedule(1_000, Event::ChangeVoters);
        }
        (0..count).for_each(|index| world.schedule(100, Event::Start(index)));
        world.schedule(50, Event::Write);
        world.schedule(2_000, Event::Crash);
        world
    }

    /// Schedules `event` at a random time within `within_ms`.
    fn schedule(&mut self, within_ms: i64, event: Event) {
        let at = self.now.mono.plus_ms(1 + self.rng.below(within_ms));
        self.sequence += 1;
        self.events.insert((at, self.sequence), event);
    }

    /// Runs the simulation. Returns the number of committed voter changes.
    fn run(&mut self) -> u64 {
        let faults_end = MonoTime(0).plus_ms(FAULT_PHASE_MS);
        while self.now.mono < faults_end {
            self.step();
        }
        (self.loss, self.delay_ms, self.sync_ms) = (0, 10, 5);
        for index in 0..self.machines.len() {
            if self.machines[index].quorum.is_none() {
                self.start(index);
            }
        }
        let (before, end) = (self.committed.len(), faults_end.plus_ms(RECOVERY_MS));
        while self.committed.len() < before + 10
            || self.machines.iter().any(|machine| machine.log != self.machines[0].log)
        {
            assert!(self.now.mono < end, "the quorum did not recover:\n{}", self.describe());
            self.step();
        }
        self.changes
    }

    /// Returns one line of state per running replica.
    fn describe(&self) -> String {
        let line = |quorum: &Quorum| {
            let Quorum { local, state, log_end, last_epoch, role, .. } = quorum;
            let voters: Vec<_> = quorum.history.voters().iter().map(|voter| voter.key.id.0).collect();
            format!("{}: {log_end} in {last_epoch}, voters {voters:?}, {state:?}, {role:?}\n", local.key.id)
        };
        self.machines.iter().filter_map(|machine| machine.quorum.as_ref()).map(line).collect()
    }

    fn step(&mut self) {
        let timeouts = self.machines.iter().map(|machine| machine.quorum.as_ref()?.next_timeout());
        let next = timeouts.enumerate().filter_map(|(index, at)| Some((at?, index))).min();
        let event =
            self.events.first_key_value().map(|((at, _), _)| *at).expect("a write is always scheduled");
        if let Some((at, index)) = next.filter(|(at, _)| *at <= event) {
            self.advance_to(at);
            return self.tick(index);
        }
        self.advance_to(event);
        let (_, event) = self.events.pop_first().expect("it was there");
        self.handle_event(event);
    }

    fn advance_to(&mut self, at: MonoTime) {
        self.now.mono = self.now.mono.max(at);
        self.now.wall = WallTime((self.now.mono.0 / 1_000_000) as i64);
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Start(index) => self.start(index),
            Event::Write => {
                for index in 0..self.machines.len() {
                    self.write(index);
                }
                self.schedule(50, Event::Write);
            }
            Event::Crash => {
                if self.loss > 0 {
                    let index = self.rng.below(self.machines.len() as i64) as usize;
                    self.crash(index);
                    self.schedule(self.crash_ms, Event::Crash);
                }
            }
            Event::ChangeVoters => {
                if self.loss > 0 {
                    (0..self.machines.len()).for_each(|index| self.change_voters(index));
                    self.schedule(self.change_ms, Event::ChangeVoters);
                }
            }
            Event::Request { to, inbound, from, incarnation, number } => {
                let response = self.respond(to, &inbound);
                if self.is_delivered() {
                    self.schedule(self.delay_ms, Event::Response { to: from, incarnation, number, response });
                } else {
                    self.schedule(
                        2_000,
                        Event::Response {
                            to: from,
                            incarnation,
                            number,
                            response: Err(RequestFailure::Unknown),
                        },
                    );
                }
            }
            Event::Response { to, incarnation, number, response }
                if self.machines[to].incarnation == incarnation =>
            {
                let (now, mut effects) = (self.now, Vec::new());
                let Some(quorum) = &mut self.machines[to].quorum else { return };
                match response {
                    Ok(response) => {
                        quorum.on_response(number, response, now, &mut effects).expect("no fatal error")
                    }
                    Err(failure) => quorum.on_request_failure(number, failure, now, &mut effects),
                }
                self.apply(to, effects);
            }
            Event::Synced { node, incarnation, entries, end }
                if self.machines[node].incarnation == incarnation =>
            {
                let machine = &mut self.machines[node];
                // Ignore an fsync of entries that have since been truncated.
                if log_end(machine.log.get(..entries).unwrap_or_default()) == end {
                    machine.synced = machine.synced.max(entries);
                    let mut effects = Vec::new();
                    machine.quorum.as_mut().expect("the node is up").durable(end, &mut effects);
                    self.apply(node, effects);
                }
            }
            Event::Response { .. } | Event::Synced { .. } => {}
        }
    }

    fn is_delivered(&mut self) -> bool {
        self.loss == 0 || self.rng.below(self.loss) > 0
    }

    fn start(&mut self, index: usize) {
        let servers = (0..self.machines.len()).flat_map(|index| voter(index).endpoints).collect();
        let machine = &mut self.machines[index];
        if machine.quorum.is_some() {
            return;
        }
        machine.incarnation += 1;
        let state =
            machine.state.as_ref().map(|text| StateFile::from_json(text.as_bytes()).expect("well-formed"));
        let loaded = Loaded {
            state,
            history: history(&self.bootstrap_voters, &machine.log),
            log_end: log_end(&machine.log),
            last_epoch: last_epoch(&machine.log),
        };
        let seed = self.rng.below(i64::MAX) as u64;
        let (local, timing) = (voter(index), Timing::default());
        let settings = Settings { local, servers, is_controller: true, auto_join: false, timing, seed };
        let mut quorum = Quorum::open(settings, loaded).expect("a voter");
        let mut effects = Vec::new();
        quorum.durable(log_end(&machine.log), &mut effects);
        quorum.start(self.now, &mut effects);
        machine.quorum = Some(quorum);
        self.apply(index, effects);
    }

    /// Crashes a node. A random prefix of its unsynced entries survives.
    fn crash(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        if machine.quorum.take().is_none() {
            return;
        }
        machine.incarnation += 1;
        let unsynced = machine.log.len() - machine.synced;
        let kept = self.rng.below(unsynced as i64 + 1) as usize;
        machine.log.truncate(machine.synced + kept);
        machine.synced = machine.log.len();
        machine.verified = 0;
        self.schedule(self.crash_ms, Event::Start(index));
    }

    /// Asks a node to add or remove a random voter, possibly itself. Only the leader accepts.
    fn change_voters(&mut self, index: usize) {
        let voter = voter(self.rng.below(self.machines.len() as i64) as usize);
        let Some(quorum) = &mut self.machines[index].quorum else { return };
        let change = match self.rng.below(5) {
            0 | 1 => Change::Remove(voter.key),
            _ => Change::Add { voter, timeout_ms: 2_000, waits: true },
        };
        let mut effects = Vec::new();
        quorum.change_voters(self.sequence, change, self.now, &mut effects);
        self.apply(index, effects);
    }

    /// Appends a record if the node is the leader.
    fn write(&mut self, index: usize) {
        let machine = &mut self.machines[index];
        let Some(quorum) = machine.quorum.as_mut().filter(|quorum| quorum.is_leader()) else { return };
        let (base, epoch) = (log_end(&machine.log), quorum.epoch());
        let mut batch = BatchBuilder::new(Compression::None).base_offset(base).partition_leader_epoch(epoch);
        let value = self.sequence.to_be_bytes();
        batch.append(self.now.wall.0, None, Some(&value), &[]);
        let end = base.next();
        machine.log.push(Entry { base, end, epoch, bytes: batch.finish() });
        quorum.appended(end);
        self.sync(index);
    }

    fn sync(&mut self, index: usize) {
        let machine = &self.machines[index];
        let (entries, end, incarnation) = (machine.log.len(), log_end(&machine.log), machine.incarnation);
        self.schedule(self.sync_ms, Event::Synced { node: index, incarnation, entries, end });
    }

    fn respond(&mut self, index: usize, request: &InboundRequest) -> Result<RaftResponse, RequestFailure> {
        let now = self.now;
        let machine = &mut self.machines[index];
        let Some(quorum) = &mut machine.quorum else { return Err(RequestFailure::Gone) };
        let mut effects = Vec::new();
        let success = RaftResponse::refusal(ErrorCode::NONE);
        match request.body {
            RaftRequest::UpdateVoter { .. } => return Ok(success),
            RaftRequest::Versions => {
                return Ok(RaftResponse { content: Payload::Versions((0, 1)), ..success });
            }
            _ => {}
        }
        let RaftRequest::Fetch { epoch, offset, last_epoch, .. } = request.body else {
            let response = quorum.on_request(request, now, &mut effects);
            self.apply(index, effects);
            return Ok(response);
        };
        let leadership = quorum.leadership(quorum.check_epoch(epoch));
        if leadership.code != ErrorCode::NONE {
            return Ok(RaftResponse { leadership, content: Payload::Nothing });
        }
        let log_range = LogRange { log_start: Offset::ZERO, log_end: log_end(&machine.log), snapshots: None };
        let divergence = log_range.divergence(offset, last_epoch, |epoch| end_of(&machine.log, epoch));
        quorum.on_fetch_from(request.key, divergence.is_none().then_some(offset), now, &mut effects);
        let high_watermark = quorum.high_watermark();
        let batches = machine.log.iter().filter(|entry| entry.base >= offset).take(5);
        let bytes = Bytes::from(batches.flat_map(|entry| entry.bytes.to_vec()).collect::<Vec<u8>>());
        self.apply(index, effects);
        Ok(RaftResponse {
            leadership,
            content: divergence.unwrap_or(Payload::Batches { bytes, high_watermark }),
        })
    }

    fn tick(&mut self, index: usize) {
        let now = self.now;
        let mut effects = Vec::new();
        self.machines[index].quorum.as_mut().expect("the node is up").tick(now, &mut effects);
        self.apply(index, effects);
        while let Some(outbound) =
            self.machines[index].quorum.as_mut().expect("the node is up").next_request(now)
        {
            let (key, incarnation) = (voter(index).key, self.machines[index].incarnation);
            let inbound = InboundRequest { body: outbound.body, key, max_wait_ms: 0, max_bytes: 0 };
            let (to, number) = (usize::from(outbound.recipient.port), outbound.number);
            if self.is_delivered() {
                self.schedule(
                    self.delay_ms,
                    Event::Request { to, inbound, from: index, incarnation, number },
                );
            } else {
                self.schedule(
                    2_000,
                    Event::Response {
                        to: index,
                        incarnation,
                        number,
                        response: Err(RequestFailure::Unknown),
                    },
                );
            }
        }
    }

    fn apply(&mut self, index: usize, effects: Vec<Effect>) {
        for effect in effects {
            let machine = &mut self.machines[index];
            let quorum = machine.quorum.as_mut().expect("the node is up");
            match effect {
                Effect::WriteState(text) => machine.state = Some(text),
                Effect::Append { base, end, batch } => {
                    machine.log.push(Entry { base, end, epoch: quorum.epoch(), bytes: batch });
                    self.sync(index);
                }
                Effect::Elected(epoch) => {
                    let known = *self.leaders.entry(epoch).or_insert(index);
                    assert_eq!(known, index, "two leaders in epoch {epoch}");
                }
                Effect::Resigned => {}
                Effect::Changed(_, outcome) => self.changes += u64::from(outcome.is_ok()),
                Effect::HighWatermark(offset) => self.commit(index, offset),
                Effect::Replicate(bytes) => {
                    let mut at = 0;
                    for batch in LogBatches::new(bytes.clone()) {
                        let batch = batch.expect("well-formed");
                        assert_eq!(batch.base, log_end(&machine.log), "a log has no gaps");
                        let (base, end, epoch) = (batch.base, batch.end, batch.epoch);
                        machine.log.push(Entry { base, end, epoch, bytes: bytes.slice(at..at + batch.size) });
                        at += batch.size;
                        for (offset, record) in controls(batch.content) {
                            quorum.apply_control_record(offset, &record).expect("a valid voter set");
                        }
                    }
                    quorum.on_log_replicated(log_end(&machine.log), last_epoch(&machine.log));
                    self.sync(index);
                }
                Effect::Follow(offset) => {
                    if let Some(offset) = quorum.follow_high_watermark(offset) {
                        self.commit(index, offset);
                    }
                }
                Effect::Truncate { epoch, end } => {
                    let to = truncation_offset(end_of(&machine.log, epoch), epoch, end, Offset::ZERO);
                    machine.log.retain(|entry| entry.end <= to);
                    machine.synced = machine.synced.min(machine.log.len());
                    assert!(
                        machine.verified <= machine.log.len(),
                        "committed entries were truncated on node {index}"
                    );
                    quorum.on_log_replicated(log_end(&machine.log), last_epoch(&machine.log));
                    self.sync(index);
                }
                Effect::InstallSnapshot(..) => unreachable!("there are no snapshots here"),
            }
        }
    }

    /// Checks that a replica's committed entries match those committed by every other replica.
    fn commit(&mut self, index: usize, offset: Offset) {
        let Machine { log, verified, .. } = &mut self.machines[index];
        for entry in log[*verified..].iter().take_while(|entry| entry.end <= offset) {
            match self.committed.get(*verified) {
                Some(known) => assert_eq!(known, entry, "a committed entry differs on node {index}"),
                None => self.committed.push(entry.clone()),
            }
            *verified += 1;
        }
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "SEEDS sets the number of seeds")]
fn committed_entries_survive_and_each_epoch_has_one_leader() {
    let seeds = std::env::var("SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(24);
    let mut changes = 0;
    for seed in 0..seeds {
        let count = if seed % 3 == 0 { 5 } else { 3 };
        let run = std::panic::catch_unwind(|| World::new(seed, count).run());
        changes += run.unwrap_or_else(|_| panic!("seed {seed} with {count} voters"));
    }
    println!("{seeds} seeds, {changes} changes of the voters");
    assert!(changes > seeds, "voter changes were exercised");
}
