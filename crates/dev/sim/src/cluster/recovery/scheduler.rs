//! Runs several clusters, their store and asynchronous clients on one simulated clock.

use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use base::time::{MonoTime, Now};
use bytes::Bytes;
use futures_channel::oneshot;
use futures_util::future::LocalBoxFuture;

use super::{Checked, broken, lock};
use crate::check::Violation;
use crate::clock::Clock;
use crate::cluster::Ways;
use crate::cluster::machine::Machine;
use crate::cluster::tiering::store::MemoryStore;
use crate::network::ConnectionId;
use crate::node::Flag;
use crate::random::Random;
use crate::transcript::Transcript;

/// The longest that anything may take, in simulated time.
const PATIENCE_MS: i64 = 120_000;

/// A request to a broker. Dropping it fails the request.
pub(super) struct Call {
    pub(super) cluster: usize,
    pub(super) place: usize,
    pub(super) frame: Bytes,
    pub(super) responder: oneshot::Sender<Bytes>,
}

/// What the clients and the scheduler share.
#[derive(Default)]
pub(super) struct Mailbox {
    pub(super) now: Now,
    pub(super) calls: Vec<Call>,
    pub(super) timers: Vec<(MonoTime, oneshot::Sender<()>)>,
    /// How long the next read of a range of records stalls.
    pub(super) read_delay_ms: Option<i64>,
    /// Ends the run.
    pub(super) violation: Option<Violation>,
}

pub(super) struct Scheduler {
    /// The machines of each cluster. The first is its controller.
    pub(super) clusters: Vec<Vec<Machine>>,
    pub(super) store: Arc<MemoryStore>,
    /// What a broker sees while the store is not mounted.
    pub(super) empty_store: Arc<MemoryStore>,
    pub(super) mailbox: Arc<Mutex<Mailbox>>,
    pub(super) transcript: Transcript,
    pub(super) clock: Clock,
    pub(super) steps: u64,
    /// Whether a node may halt, after which it stays down.
    pub(super) may_halt: bool,
    /// Endless background tasks, each with its cluster.
    tasks: Vec<(usize, LocalBoxFuture<'static, ()>)>,
    woken: Flag,
    in_flight: Vec<(Call, ConnectionId)>,
    random: Random,
}

impl Scheduler {
    pub(super) fn new(store: Arc<MemoryStore>, mut random: Random, transcript: Transcript) -> Self {
        Self {
            clusters: Vec::new(),
            store,
            empty_store: Arc::new(MemoryStore::reliable(random.fork(), 1)),
            mailbox: Arc::default(),
            transcript,
            clock: Clock::new(),
            steps: 0,
            may_halt: false,
            tasks: Vec::new(),
            woken: Flag::default(),
            in_flight: Vec::new(),
            random,
        }
    }

    pub(super) fn spawn(&mut self, cluster: usize, task: impl Future<Output = ()> + 'static) {
        self.tasks.push((cluster, Box::pin(task)));
    }

    pub(super) fn start(&mut self, cluster: usize, place: usize) -> Checked {
        self.transcript.line(format_args!("m{place} of cluster {cluster} starts"));
        let started = self.clusters[cluster][place].start(self.clock.now(), self.random.fork());
        started.or_else(|what| self.halt(cluster, place, &what))
    }

    pub(super) fn kill(&mut self, cluster: usize, place: usize) {
        self.transcript.line(format_args!("m{place} of cluster {cluster} is killed"));
        Machine::crash(&mut self.clusters[cluster], place, None, MonoTime(u64::MAX));
    }

    /// Kills a cluster's machines and its tasks.
    pub(super) fn kill_all(&mut self, cluster: usize) {
        self.tasks.retain(|(of, _)| *of != cluster);
        (0..self.clusters[cluster].len()).for_each(|place| self.kill(cluster, place));
    }

    fn halt(&mut self, cluster: usize, place: usize, what: &str) -> Checked {
        let what = format!("m{place} of cluster {cluster} halts: {what}");
        if !self.may_halt {
            return broken("no node halts", what);
        }
        self.transcript.line(format_args!("{what}"));
        self.kill(cluster, place);
        Ok(())
    }

    /// Runs everything until `future` completes.
    pub(super) fn block_on<T>(&mut self, what: &str, future: impl Future<Output = T>) -> Checked<T> {
        let (mut future, waker) = (pin!(future), self.woken.waker());
        let (mut context, deadline) =
            (Context::from_waker(&waker), self.clock.now().mono.plus_ms(PATIENCE_MS));
        self.woken.set();
        while self.clock.now().mono < deadline {
            lock(&self.mailbox).now = self.clock.now();
            if self.woken.is_set() {
                self.woken.take();
                self.tasks.retain_mut(|(_, task)| task.as_mut().poll(&mut context).is_pending());
                if let Poll::Ready(output) = future.as_mut().poll(&mut context) {
                    return Ok(output);
                }
            }
            self.exchange()?;
            self.step(deadline)?;
        }
        broken("every client is served", format!("no end of: {what}"))
    }

    /// Sends the clients' requests, and delivers their responses and timers.
    fn exchange(&mut self) -> Checked {
        let (mut mailbox, now) = (lock(&self.mailbox), self.clock.now().mono);
        for call in mailbox.calls.drain(..) {
            let network = &mut self.clusters[call.cluster][call.place].network;
            if let Some(connection) = network.connect() {
                network.send(connection, call.frame.clone());
                self.in_flight.push((call, connection));
            }
        }
        for (call, connection) in std::mem::take(&mut self.in_flight) {
            let network = &mut self.clusters[call.cluster][call.place].network;
            if !network.readable(connection) {
                self.in_flight.push((call, connection));
                continue;
            }
            if let Some(frame) = network.receive(connection) {
                let _ = call.responder.send(frame);
            }
            network.close_by_client(connection);
        }
        mailbox.timers.extract_if(.., |(at, _)| *at <= now).for_each(|(_, timer)| _ = timer.send(()));
        mailbox.violation.take().map_or(Ok(()), Err)
    }

    /// Runs one ready component, or advances the time if none is ready.
    fn step(&mut self, deadline: MonoTime) -> Checked {
        self.steps += 1;
        self.clock.pass_ns(1000 + self.random.below(50_000));
        let (now, ways, stores) = (self.clock.now(), Ways::default(), [&self.store, &self.empty_store]);
        if let Some(store) = stores.iter().find(|store| store.next_timeout().is_some_and(|at| at <= now.mono))
        {
            store.step(&mut self.transcript, now);
            self.clusters.iter_mut().flatten().for_each(Machine::look_again);
            return Ok(());
        }
        let (mut ready, mut clusters) = (Vec::new(), Vec::new());
        for (cluster, machines) in self.clusters.iter_mut().enumerate() {
            for place in 0..machines.len() {
                Machine::ready(machines, place, &ways, now, &mut ready);
            }
            clusters.resize(ready.len(), cluster);
        }
        if ready.is_empty() {
            if !self.woken.is_set() {
                let machines = self.clusters.iter().flatten().map(|machine| machine.next_timeout(now.mono));
                let timer = lock(&self.mailbox).timers.iter().map(|(at, _)| *at).min();
                let others = stores.iter().filter_map(|store| store.next_timeout()).chain(timer);
                self.clock.pass_until(machines.chain(others).fold(deadline, MonoTime::min));
            }
            return Ok(());
        }
        let index = self.random.below(ready.len() as u64) as usize;
        let (cluster, (place, turn)) = (clusters[index], ready[index]);
        let turned = Machine::turn(&mut self.clusters[cluster], place, turn, &ways, &mut self.random, now);
        turned.or_else(|what| self.halt(cluster, place, &what))
    }
}
