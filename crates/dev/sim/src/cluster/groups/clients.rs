//! The members and admin clients of a run, and their requests and responses in transit.
//!
//! Invariant: one client's requests arrive in the order in which it sent them.

mod brokers;
mod phases;

use std::collections::BTreeMap;
use std::sync::Arc;

use base::time::{MonoTime, Now};
use metadata::image::Image;

use self::phases::Phase;
use super::Counts;
use super::admin::Admin;
use super::call::{Answer, Call, CallId, Life, Question};
use super::check::Checks;
use super::classic::ClassicMember;
use super::consumer::ConsumerMember;
use super::log::CommittedLog;
use super::member::{Client, Io};
use super::plan::{Kind, Plan};
use crate::check::Violation;
use crate::cluster::machine::Machine;
use crate::cluster::operator::Operator;
use crate::network::ConnectionId;
use crate::random::Random;
use crate::transcript::Transcript;

/// The clients' view of the cluster during one step.
pub(in crate::cluster) struct Cluster<'a> {
    pub(in crate::cluster) machines: &'a mut [Machine],
    pub(in crate::cluster) operator: &'a mut Operator,
    pub(in crate::cluster) transcript: &'a mut Transcript,
    pub(in crate::cluster) now: Now,
}

/// All clients of the groups world, with their checks.
pub(in crate::cluster) struct Clients {
    plan: Plan,
    random: Random,
    /// The latest metadata image of any machine.
    image: Arc<Image>,
    clients: Vec<Seat>,
    /// The messages in transit, by arrival time.
    messages: BTreeMap<(MonoTime, u64), Message>,
    sent: u64,
    /// The requests in flight on brokers, in arrival order, each on its own connection.
    open: Vec<(Call, usize, ConnectionId)>,
    next_call: CallId,
    next_offset: i64,
    /// The last coordinator load seen on each machine.
    lives: BTreeMap<usize, Life>,
    /// The run's phase. It is evaluated again at `next_look`.
    phase: Phase,
    next_look: MonoTime,
    log: CommittedLog,
    checks: Checks,
    counts: Counts,
}

/// A client and its connection state.
struct Seat {
    client: Box<dyn Client>,
    /// Its cached coordinator.
    coordinator: Option<usize>,
    /// The arrival time of its last request.
    arrival: MonoTime,
}

/// A message from or to the client with this index.
enum Message {
    /// A request, with its API version.
    Question(usize, CallId, i16, Box<Question>),
    /// A response, or `None` for a lost connection.
    Answer(usize, CallId, Option<Box<Answer>>),
}

impl Clients {
    pub(super) fn new(plan: Plan, mut random: Random, now: Now) -> Self {
        let image = Arc::new(Image::empty(""));
        let (mut next_call, mut next_offset) = (0, 0);
        let clients = people(&plan, &mut Io::new(now, &mut random, &image, &mut next_call, &mut next_offset));
        Self {
            plan,
            random,
            image,
            clients: clients
                .into_iter()
                .map(|client| Seat { client, coordinator: None, arrival: now.mono })
                .collect(),
            messages: BTreeMap::new(),
            sent: 0,
            open: Vec::new(),
            next_call,
            next_offset,
            lives: BTreeMap::new(),
            phase: Phase::Begins,
            next_look: now.mono,
            log: CommittedLog::new(),
            checks: Checks::new(),
            counts: Counts::default(),
        }
    }

    pub(super) fn counts(&self) -> Counts {
        Counts { appends: self.log.batches(), compacted: self.log.is_compacted.into(), ..self.counts }
    }

    /// Returns the time of the next client timer, message arrival or phase evaluation.
    pub(in crate::cluster) fn next_timeout(&self) -> MonoTime {
        let message = self.messages.first_key_value().map(|((at, _), _)| *at);
        self.clients.iter().map(|seat| seat.client.due()).chain(message).fold(self.next_look, MonoTime::min)
    }

    pub(in crate::cluster) fn is_ready(&self, machines: &[Machine], now: Now) -> bool {
        self.next_timeout() <= now.mono
            || self.open.iter().any(|(_, to, connection)| machines[*to].network.readable(*connection))
    }

    /// Handles one event that is due.
    pub(in crate::cluster) fn step(&mut self, cluster: &mut Cluster<'_>) -> Result<(), Violation> {
        let now = cluster.now.mono;
        self.take_answers(cluster)?;
        if let Some(first) = self.messages.first_entry().filter(|first| first.key().0 <= now) {
            return match first.remove() {
                Message::Question(client, id, version, question) => {
                    self.ask(client, id, (version, *question), cluster)
                }
                Message::Answer(client, id, answer) => {
                    self.with_client(client, cluster, |client, io| client.told(io, id, answer.as_deref()))
                }
            };
        }
        match self.clients.iter().position(|seat| seat.client.due() <= now) {
            Some(index) => self.with_client(index, cluster, |client, io| client.act(io)),
            None if self.next_look <= now => self.look(cluster),
            None => Ok(()),
        }
    }

    /// Runs a client's action, checks its claims, and sends its requests.
    fn with_client(
        &mut self,
        index: usize,
        Cluster { transcript, now, .. }: &mut Cluster<'_>,
        act: impl FnOnce(&mut dyn Client, &mut Io<'_>),
    ) -> Result<(), Violation> {
        let client = self.clients[index].client.as_mut();
        let mut io = Io::new(*now, &mut self.random, &self.image, &mut self.next_call, &mut self.next_offset);
        act(client, &mut io);
        let (Io { asked, claims, said, .. }, name) = (io, client.name());
        for text in said {
            transcript.line(format_args!("{name} {text}"));
        }
        for claim in claims {
            transcript.line(format_args!(
                "{name} consumes {:?} from {} until {}",
                claim.partitions, now.mono.0, claim.until.0
            ));
            self.checks.claimed(index, &claim, now.mono)?;
        }
        for (id, version, question) in asked {
            self.post(index, id, (version, question), *now);
        }
        Ok(())
    }

    /// Sends a request. The request or its response may be lost.
    fn post(&mut self, client: usize, id: CallId, (version, question): (i16, Question), now: Now) {
        let at = self.within_ms(self.plan.way_ms, now).max(self.clients[client].arrival);
        self.clients[client].arrival = at;
        if self.random.chance(self.plan.lost, 1000) {
            let given_up = at.plus_ms(self.random.range(0, 2000));
            self.send_at(given_up, Message::Answer(client, id, None));
            if self.random.chance(1, 2) {
                return;
            }
        }
        self.send_at(at, Message::Question(client, id, version, Box::new(question)));
    }

    /// Sends a response. After a coordinator error or a lost connection, the client forgets its cached
    /// coordinator.
    fn tell(&mut self, client: usize, id: CallId, answer: Option<Answer>, now: Now) {
        if !matches!(answer, Some(Ok(_))) {
            self.clients[client].coordinator = None;
        }
        let at = self.within_ms(self.plan.way_ms, now);
        self.send_at(at, Message::Answer(client, id, answer.map(Box::new)));
    }

    fn within_ms(&mut self, most: i64, now: Now) -> MonoTime {
        MonoTime(now.mono.0 + self.random.below(most as u64 * 1_000_000))
    }

    fn send_at(&mut self, at: MonoTime, message: Message) {
        self.sent += 1;
        self.messages.insert((at, self.sent), message);
    }
}

fn people(plan: &Plan, io: &mut Io<'_>) -> Vec<Box<dyn Client>> {
    let (topics, groups) = (plan.topic_names(), plan.group_names());
    let mut clients: Vec<Box<dyn Client>> = Vec::new();
    for (group, members) in groups.iter().zip(&plan.groups) {
        for kind in members {
            let (name, is_static) = (format!("member{}", clients.len()), io.random.chance(plan.statics, 4));
            clients.push(match kind {
                Kind::Classic => {
                    let kind = (is_static, members.contains(&Kind::Consumer));
                    Box::new(ClassicMember::new(name, group, &topics, kind, io))
                }
                Kind::Consumer => Box::new(ConsumerMember::new(
                    name,
                    group,
                    &topics,
                    is_static,
                    plan.session_timeout_ms,
                    io,
                )),
            });
        }
    }
    for index in 0..plan.admins {
        clients.push(Box::new(Admin::new(format!("admin{index}"), &groups, &topics, io)));
    }
    clients
}
