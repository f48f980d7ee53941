//! A consumer group member (KIP-848) that follows the protocol strictly: it consumes a partition only while
//! it can be sure that no other member does.
//!
//! ```text
//!  response assigns it ─► consumes it ─► response revokes it ─► releases it ─► heartbeat without it
//! ```
//! It derives that from its own clock. Its session timeout started no earlier than it sent the last
//! successful heartbeat, and its rebalance timeout no earlier than it sent the first heartbeat whose response
//! may have revoked a partition.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::time::{MonoTime, Now};
use base::uuid::Uuid;
use groups::{GroupRequest, Reply};
use metadata::image::Image;
use protocol::messages::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions};
use protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;

use super::call::{Answer, CallId, Question};
use super::member::{Claim, Client, Io, NEVER, Share};
use super::offsets::{self, By};
use super::topics::Place;

const BACKOFF_MS: i64 = 200;
/// The member epochs for leaving, and for a static member that leaves temporarily.
const LEAVES: i32 = -1;
const WILL_BE_BACK: i32 = -2;

type Partitions = BTreeSet<(Uuid, i32)>;

/// A simulated member of a consumer group.
pub(super) struct ConsumerMember {
    name: String,
    group: String,
    instance: Option<String>,
    assignor: Option<String>,
    session_timeout_ms: i64,
    rebalance_timeout_ms: i32,
    choice: Vec<String>,
    topics: Vec<String>,
    /// The number of subscription changes.
    subscriptions: u64,
    state: State,
    /// The number of times that its process has started.
    process: u64,
    member_id: String,
    epoch: i32,
    /// The partitions that it consumes.
    owned: Partitions,
    /// The assignment from the last response that had one.
    target: Partitions,
    /// When the revocation in progress completes.
    revoked_at: Option<MonoTime>,
    /// The owned partitions that it last reported; `None` makes the next heartbeat a full one.
    reported: Option<Partitions>,
    open: Option<Heartbeat>,
    /// The send time of the last successful heartbeat.
    alive_at: MonoTime,
    /// The send time of the first heartbeat whose response may have started the revocation in progress.
    revoking_since: Option<MonoTime>,
    /// The send time of the first heartbeat whose response was lost.
    in_doubt_since: Option<MonoTime>,
    others: BTreeSet<CallId>,
    /// Topic names by id, for its offset commits and fetches.
    names: Vec<(Uuid, String)>,
    behaves: bool,
    leaves: bool,
}

struct Heartbeat {
    call: CallId,
    sent_at: MonoTime,
    subscriptions: u64,
    /// The owned partitions that the heartbeat reports, if any.
    owned: Option<Partitions>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    /// The process is down until this time.
    Away(MonoTime),
    /// It heartbeats at this time.
    Lives(MonoTime),
    /// Its leave request, with this member epoch, is in flight.
    Leaving(i32),
    Gone,
}

impl ConsumerMember {
    pub(super) fn new(
        name: String,
        group: &str,
        choice: &[String],
        is_static: bool,
        session_timeout_ms: i64,
        io: &mut Io<'_>,
    ) -> Self {
        let mut member = Self {
            instance: is_static.then(|| format!("static-{name}")),
            name,
            group: group.to_owned(),
            assignor: io.random.pick(&[None, Some("uniform"), Some("range")]).map(str::to_owned),
            session_timeout_ms,
            rebalance_timeout_ms: *io.random.pick(&[3000, 10_000, 20_000]),
            choice: choice.to_vec(),
            topics: Vec::new(),
            subscriptions: 0,
            state: State::Away(io.within_ms(4000)),
            process: 0,
            member_id: String::new(),
            epoch: 0,
            owned: Partitions::new(),
            target: Partitions::new(),
            revoked_at: None,
            reported: None,
            open: None,
            alive_at: MonoTime(0),
            revoking_since: None,
            in_doubt_since: None,
            others: BTreeSet::new(),
            names: Vec::new(),
            behaves: false,
            leaves: false,
        };
        member.subscribe(io);
        member
    }

    fn subscribe(&mut self, io: &mut Io<'_>) {
        self.subscriptions += 1;
        self.topics = self.choice.iter().filter(|_| io.random.chance(2, 3)).cloned().collect();
        if self.topics.is_empty() {
            self.topics.push(io.random.pick(&self.choice).clone());
        }
    }

    /// Starts or restarts the member's process.
    fn begin(&mut self, io: &mut Io<'_>) {
        self.process += 1;
        self.member_id = format!("{}-{:x}", self.name, io.random.draw());
        self.others.clear();
        self.open = None;
        self.join_anew(io);
    }

    /// Drops all partitions, and rejoins with the next heartbeat.
    fn join_anew(&mut self, io: &mut Io<'_>) {
        self.epoch = 0;
        self.give_up_all(io);
        self.state = State::Lives(io.within_ms(BACKOFF_MS));
    }

    fn give_up_all(&mut self, io: &mut Io<'_>) {
        self.owned.clear();
        self.target.clear();
        self.reported = None;
        (self.revoked_at, self.revoking_since, self.in_doubt_since) = (None, None, None);
        self.claim(io);
    }

    /// Reports the partitions that it consumes, and until when it may.
    fn claim(&self, io: &mut Io<'_>) {
        let session = self.alive_at.plus_ms(self.session_timeout_ms);
        let asked_since = self.open.as_ref().map(|open| open.sent_at);
        let limits = [self.revoking_since, self.in_doubt_since, asked_since];
        let limits =
            limits.into_iter().flatten().map(|since| since.plus_ms(self.rebalance_timeout_ms.into()));
        io.claims.push(Claim {
            group: self.group.clone(),
            process: self.process,
            partitions: self.owned.clone(),
            until: limits.fold(session, MonoTime::min),
        });
    }

    fn beat(&mut self, io: &mut Io<'_>) {
        let is_full = self.epoch == 0 || self.reported.is_none();
        let says_owned = is_full || self.reported.as_ref() != Some(&self.owned);
        let owned = says_owned.then(|| self.owned.clone());
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.member_id.clone(),
            member_epoch: self.epoch,
            instance_id: self.instance.clone(),
            rebalance_timeout_ms: if is_full { self.rebalance_timeout_ms } else { -1 },
            subscribed_topic_names: is_full.then(|| self.topics.clone()),
            server_assignor: self.assignor.clone().filter(|_| is_full),
            topic_partitions: owned.as_ref().map(by_topic),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let call = io.ask(1, Question::Decide(GroupRequest::ConsumerGroupHeartbeat(request)));
        self.open = Some(Heartbeat { call, sent_at: io.now.mono, subscriptions: self.subscriptions, owned });
        self.claim(io);
        self.state = State::Lives(io.within_ms(self.session_timeout_ms / 3));
    }

    fn say_goodbye(&mut self, epoch: i32, io: &mut Io<'_>) {
        self.commit(io);
        self.give_up_all(io);
        let request = ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.member_id.clone(),
            member_epoch: epoch,
            instance_id: self.instance.clone(),
            ..ConsumerGroupHeartbeatRequest::default()
        };
        let call = io.ask(1, Question::Decide(GroupRequest::ConsumerGroupHeartbeat(request)));
        self.open =
            Some(Heartbeat { call, sent_at: io.now.mono, subscriptions: self.subscriptions, owned: None });
        self.state = State::Leaving(epoch);
    }

    fn live(&mut self, io: &mut Io<'_>) {
        if self.leaves {
            return self.say_goodbye(LEAVES, io);
        }
        if self.revoked_at.is_some_and(|at| at <= io.now.mono) {
            self.reconcile(io);
        }
        if !self.behaves && self.epoch > 0 {
            match io.random.below(80) {
                0 => {
                    if io.random.chance(1, 2) {
                        io.say("dies");
                        self.give_up_all(io);
                        // If the process never restarts, only its session timeout removes it from the group.
                        if io.random.chance(1, 4) {
                            return self.state = State::Gone;
                        }
                    } else {
                        io.say("hangs, and will be killed");
                    }
                    return self.state = State::Away(io.within_ms(15_000));
                }
                1 => {
                    io.say("leaves");
                    let epoch = if self.instance.is_some() { WILL_BE_BACK } else { LEAVES };
                    return self.say_goodbye(epoch, io);
                }
                2 => {
                    io.say("changes its subscription");
                    self.subscribe(io);
                    self.reported = None;
                }
                _ => {}
            }
        }
        if self.open.is_none() {
            self.beat(io);
        } else {
            self.state = State::Lives(io.within_ms(self.session_timeout_ms / 3));
        }
        if io.random.chance(1, 2) {
            self.commit(io);
        }
    }

    /// Completes the revocation and adopts the assignment.
    fn reconcile(&mut self, io: &mut Io<'_>) {
        self.revoked_at = None;
        self.owned.clone_from(&self.target);
        self.claim(io);
    }

    fn answered(&mut self, response: &ConsumerGroupHeartbeatResponse, beat: Heartbeat, io: &mut Io<'_>) {
        match response.error_code {
            ErrorCode::NONE => {}
            ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::GROUP_ID_NOT_FOUND => {
                return self.join_anew(io);
            }
            ErrorCode::UNRELEASED_INSTANCE_ID => {
                return self.state = State::Lives(io.within_ms(3000));
            }
            ErrorCode::FENCED_INSTANCE_ID => {
                self.give_up_all(io);
                return self.state = State::Away(io.within_ms(3000));
            }
            _ => return self.lost(beat, io),
        }
        self.epoch = response.member_epoch;
        self.alive_at = beat.sent_at;
        // If the subscription changed since the heartbeat was sent, the next one must be a full one.
        self.reported =
            beat.owned.or(self.reported.take()).filter(|_| beat.subscriptions == self.subscriptions);
        let since = self.in_doubt_since.take().unwrap_or(beat.sent_at);
        if let Some(assignment) = &response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.target = topics
                .flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition)))
                .collect();
        }
        self.learn_names(io.image);
        if !self.owned.is_subset(&self.target) {
            self.revoking_since.get_or_insert(since);
            if self.revoked_at.is_none() {
                io.say("must revoke partitions");
                let slow_ms = if self.behaves || !io.random.chance(1, 4) { 500 } else { 25_000 };
                self.revoked_at = Some(io.within_ms(slow_ms));
            }
        } else {
            if self.reported.as_ref() == Some(&self.owned) {
                // The coordinator has seen the revocation complete.
                self.revoking_since = None;
            }
            self.revoked_at = None;
            self.owned.clone_from(&self.target);
        }
        if self.revoked_at.is_none() && self.reported.as_ref() != Some(&self.owned) {
            self.state = State::Lives(io.within_ms(10));
        }
        self.claim(io);
    }

    /// Handles a heartbeat with an unknown outcome: the next one is a full one.
    fn lost(&mut self, beat: Heartbeat, io: &mut Io<'_>) {
        self.reported = None;
        self.in_doubt_since.get_or_insert(beat.sent_at);
        self.state = State::Lives(io.within_ms(BACKOFF_MS));
        self.claim(io);
    }

    fn by(&self) -> By<'_> {
        By {
            group: &self.group,
            member_id: &self.member_id,
            epoch: self.epoch,
            instance: self.instance.as_deref(),
        }
    }

    fn learn_names(&mut self, image: &Image) {
        for topic in image.topics() {
            if !self.names.iter().any(|(id, _)| *id == topic.id.0) {
                self.names.push((topic.id.0, topic.name.to_string()));
            }
        }
    }

    fn places(&self) -> BTreeSet<Place> {
        let name = |id: Uuid| self.names.iter().find(|(known, _)| *known == id).map(|(_, name)| name.clone());
        self.owned.iter().filter_map(|(id, partition)| Some((name(*id)?, *partition))).collect()
    }

    fn commit(&mut self, io: &mut Io<'_>) {
        let places = self.places();
        if self.epoch > 0 && !places.is_empty() {
            let call = match io.random.chance(2, 3) {
                true => offsets::commit(io, 10, self.by(), &places),
                false => offsets::fetch(io, self.by(), true, Some(&places)),
            };
            self.others.insert(call);
        }
    }
}

impl Client for ConsumerMember {
    fn name(&self) -> &str {
        &self.name
    }

    fn due(&self) -> MonoTime {
        match self.state {
            State::Away(at) => at,
            State::Lives(at) => self.revoked_at.map_or(at, |revoked_at| at.min(revoked_at)),
            State::Leaving(_) | State::Gone => NEVER,
        }
    }

    fn act(&mut self, io: &mut Io<'_>) {
        match self.state {
            State::Away(_) if self.leaves && self.instance.is_none() => self.state = State::Gone,
            State::Away(_) => self.begin(io),
            State::Lives(_) if self.leaves && self.epoch == 0 && self.instance.is_none() => {
                self.state = State::Gone;
            }
            State::Lives(_) if self.leaves && self.epoch == 0 && self.open.is_none() => self.beat(io),
            State::Lives(_) => self.live(io),
            State::Leaving(_) | State::Gone => {}
        }
    }

    fn told(&mut self, io: &mut Io<'_>, call: CallId, answer: Option<&Answer>) {
        let Some(beat) = self.open.take_if(|open| open.call == call) else {
            self.others.remove(&call);
            return;
        };
        let response = match answer {
            Some(Ok(Reply::ConsumerGroupHeartbeat(response))) => Some(response),
            Some(Ok(other)) => panic!("{} received {other:?}", self.name),
            Some(Err(_)) | None => None,
        };
        match (self.state, response) {
            (State::Leaving(LEAVES), Some(_)) if self.leaves => self.state = State::Gone,
            (State::Leaving(epoch), None) if self.leaves => self.say_goodbye(epoch, io),
            (State::Leaving(_), _) => self.state = State::Away(io.within_ms(8000)),
            (State::Lives(_), Some(response)) => self.answered(response, beat, io),
            (State::Lives(_), None) => self.lost(beat, io),
            (State::Away(_) | State::Gone, _) => {}
        }
    }

    fn awaits(&self, call: CallId) -> bool {
        self.open.as_ref().is_some_and(|open| open.call == call) || self.others.contains(&call)
    }

    fn behave(&mut self) {
        self.behaves = true;
    }

    fn leave(&mut self, now: Now) {
        self.leaves = true;
        if let State::Lives(at) | State::Away(at) = &mut self.state {
            *at = now.mono;
        }
    }

    fn is_gone(&self) -> bool {
        self.state == State::Gone
    }

    fn share(&self) -> Option<Share> {
        let is_settled = matches!(self.state, State::Lives(_)) && self.epoch > 0 && self.owned == self.target;
        is_settled.then(|| Share {
            group: self.group.clone(),
            epoch: self.epoch,
            topics: self.topics.clone(),
            has: self.places(),
        })
    }
}

fn by_topic(partitions: &Partitions) -> Vec<TopicPartitions> {
    let mut topics: Vec<TopicPartitions> = Vec::new();
    for (topic_id, partition) in partitions {
        if topics.last().is_none_or(|last| last.topic_id != *topic_id) {
            topics.push(TopicPartitions { topic_id: *topic_id, ..TopicPartitions::default() });
        }
        topics.last_mut().expect("an entry was just pushed").partitions.push(*partition);
    }
    topics
}
