//! A classic group member, modeled on the Java consumer: it joins, assigns if it is the leader, syncs, and
//! heartbeats until it must rejoin.
//!
//! ```text
//!  Away ─► Joins ─► Joining ─► Syncing ─► Stable ─► Joins …
//!    ▲       requests to the coordinator      └─ crashes, leaves, changes its subscription
//!    └────────────────────────────────────────┘
//! ```

mod assignment;

use std::collections::{BTreeMap, BTreeSet};

use base::error_code::ErrorCode;
use base::time::{MonoTime, Now};
use groups::{GroupRequest, Reply};
use protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::messages::join_group_response::JoinGroupResponse;
use protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use protocol::messages::sync_group_request::SyncGroupRequest;
use protocol::messages::sync_group_response::SyncGroupResponse;

pub(super) use self::assignment::places;
use self::assignment::{assign, embedded};
use super::call::{Answer, CallId, Question};
use super::member::{Claim, Client, Io, NEVER, Share};
use super::offsets::{self, By};
use super::topics::{Place, partitions};

/// The protocols that every member supports, each in its own order. The set must be the same for all: the
/// group's record keeps only the selected protocol, so after a failover a member without it would be
/// rejected.
const PROTOCOLS: [&str; 2] = ["range", "sticky"];
const BACKOFF_MS: i64 = 200;

/// The API versions that one client uses.
#[derive(Clone, Copy, Debug)]
struct Versions {
    join: i16,
    sync: i16,
    heartbeat: i16,
    leave: i16,
    commit: i16,
}

const NEW: Versions = Versions { join: 9, sync: 5, heartbeat: 4, leave: 5, commit: 10 };
/// Versions with static membership, but without `SkipAssignment` (KIP-814).
const MIDDLE: Versions = Versions { join: 7, sync: 5, heartbeat: 4, leave: 4, commit: 8 };
/// Versions without MEMBER_ID_REQUIRED (KIP-394).
const OLD: Versions = Versions { join: 3, sync: 2, heartbeat: 2, leave: 2, commit: 6 };

/// A simulated member of a classic group.
pub(super) struct ClassicMember {
    name: String,
    group: String,
    instance: Option<String>,
    versions: Versions,
    session_timeout_ms: i32,
    rebalance_timeout_ms: i32,
    /// The topics that it may subscribe to.
    choice: Vec<String>,
    topics: Vec<String>,
    /// Whether it prefers the last protocol. Never set in a group with mixed protocols: a consumer group
    /// expects each classic member's first protocol, which may not be the one that its generation selected.
    prefers_last: bool,
    state: State,
    /// The number of times that its process has started.
    process: u64,
    member_id: String,
    generation: i32,
    protocol: Option<String>,
    assigned: BTreeSet<Place>,
    /// The partition counts from which it computed the assignment; `None` if it is not the leader.
    assigned_of: Option<BTreeMap<String, i32>>,
    /// Whether it may be a restarted static leader that skipped the assignment (KIP-814), and so missed topic
    /// changes during its downtime.
    may_lead: bool,
    heartbeat: Option<(CallId, MonoTime)>,
    /// A lower bound of the time at which the coordinator last reset its session timeout.
    alive_at: MonoTime,
    /// When the first unanswered JoinGroup was sent. The group may have admitted the member since then.
    joining_since: Option<MonoTime>,
    /// Offset commits and fetches in flight.
    others: BTreeSet<CallId>,
    behaves: bool,
    leaves: bool,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    /// The process is down until this time.
    Away(MonoTime),
    /// It sends JoinGroup at this time.
    Joins(MonoTime),
    Joining(CallId),
    Syncing(CallId),
    /// It heartbeats at this time.
    Stable(MonoTime),
    /// Its LeaveGroup is in flight.
    Leaving(CallId),
    Gone,
}

impl ClassicMember {
    pub(super) fn new(
        name: String,
        group: &str,
        choice: &[String],
        (is_static, meets_others): (bool, bool),
        io: &mut Io<'_>,
    ) -> Self {
        let versions = match io.random.below(if is_static { 3 } else { 4 }) {
            0 | 1 => NEW,
            2 => MIDDLE,
            _ => OLD,
        };
        let mut member = Self {
            // A static member's id starts with its instance id; a dynamic member's with its client id.
            instance: is_static.then(|| format!("static-{name}")),
            name,
            group: group.to_owned(),
            versions,
            session_timeout_ms: *io.random.pick(&[6000, 10_000]),
            rebalance_timeout_ms: *io.random.pick(&[3000, 10_000, 20_000]),
            choice: choice.to_vec(),
            topics: Vec::new(),
            prefers_last: !meets_others && io.random.chance(1, 2),
            state: State::Away(io.within_ms(4000)),
            process: 0,
            member_id: String::new(),
            generation: -1,
            protocol: None,
            assigned: BTreeSet::new(),
            assigned_of: None,
            may_lead: false,
            heartbeat: None,
            alive_at: MonoTime(0),
            joining_since: None,
            others: BTreeSet::new(),
            behaves: false,
            leaves: false,
        };
        member.subscribe(io);
        member
    }

    fn subscribe(&mut self, io: &mut Io<'_>) {
        self.topics = self.choice.iter().filter(|_| io.random.chance(2, 3)).cloned().collect();
        if self.topics.is_empty() {
            self.topics.push(io.random.pick(&self.choice).clone());
        }
    }

    /// Starts or restarts the member's process.
    fn begin(&mut self, io: &mut Io<'_>) {
        self.process += 1;
        self.member_id.clear();
        self.forget_generation(io);
        self.others.clear();
        self.state = State::Joins(io.now.mono);
    }

    fn forget_generation(&mut self, io: &mut Io<'_>) {
        self.generation = -1;
        self.heartbeat = None;
        self.assigned.clear();
        self.assigned_of = None;
        self.claim(io);
    }

    fn join_soon(&mut self, io: &mut Io<'_>) {
        self.heartbeat = None;
        self.state = State::Joins(io.within_ms(BACKOFF_MS));
    }

    fn join(&mut self, io: &mut Io<'_>) {
        let metadata = embedded(&ConsumerProtocolSubscription {
            topics: self.topics.clone(),
            ..ConsumerProtocolSubscription::default()
        });
        let mut names = PROTOCOLS.to_vec();
        names.rotate_left(usize::from(self.prefers_last));
        let protocols = names
            .into_iter()
            .map(|name| JoinGroupRequestProtocol { name: name.to_owned(), metadata: metadata.clone() });
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: self.rebalance_timeout_ms,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: "consumer".to_owned(),
            protocols: protocols.collect(),
            ..JoinGroupRequest::default()
        };
        self.assigned.clear();
        self.claim(io);
        let call = io.ask(self.versions.join, Question::Decide(GroupRequest::JoinGroup(request)));
        self.joining_since.get_or_insert(io.now.mono);
        self.state = State::Joining(call);
    }

    fn joined(&mut self, response: &JoinGroupResponse, io: &mut Io<'_>) {
        let since = self.joining_since.take();
        match response.error_code {
            ErrorCode::NONE => {}
            ErrorCode::MEMBER_ID_REQUIRED => {
                self.member_id.clone_from(&response.member_id);
                self.state = State::Joins(io.now.mono);
                return;
            }
            code => return self.send_back(code, io),
        }
        self.may_lead = self.instance.is_some() && self.member_id.is_empty();
        self.member_id.clone_from(&response.member_id);
        // As in Kafka, rejoining the current generation returns it again and does not reset the session
        // timeout.
        if self.generation != response.generation_id {
            self.alive_at = since.unwrap_or(self.alive_at);
        }
        self.generation = response.generation_id;
        self.protocol.clone_from(&response.protocol_name);
        let leads = response.leader == response.member_id;
        self.assigned_of = leads.then(|| self.known(io));
        let assignments = match leads && !response.skip_assignment {
            true => assign(&response.members, io),
            false => Vec::new(),
        };
        let is_named = self.versions.sync >= 5;
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
            protocol_type: is_named.then(|| "consumer".to_owned()),
            protocol_name: self.protocol.clone().filter(|_| is_named),
            assignments,
        };
        let call = io.ask(self.versions.sync, Question::Decide(GroupRequest::SyncGroup(request)));
        self.state = State::Syncing(call);
    }

    fn synced(&mut self, response: &SyncGroupResponse, io: &mut Io<'_>) {
        if !response.error_code.is_none() {
            return self.send_back(response.error_code, io);
        }
        self.assigned = places(&response.assignment);
        self.claim(io);
        self.state = State::Stable(io.within_ms(i64::from(self.session_timeout_ms) / 3));
        if !self.assigned.is_empty() {
            let by = By { epoch: -1, ..self.by() };
            let fetch = offsets::fetch(io, by, true, Some(&self.assigned));
            self.others.insert(fetch);
        }
    }

    /// Handles a group error as the Java consumer does.
    fn send_back(&mut self, code: ErrorCode, io: &mut Io<'_>) {
        match code {
            ErrorCode::UNKNOWN_MEMBER_ID => {
                self.member_id.clear();
                self.forget_generation(io);
            }
            ErrorCode::ILLEGAL_GENERATION => self.forget_generation(io),
            ErrorCode::FENCED_INSTANCE_ID => {
                self.forget_generation(io);
                self.state = State::Away(io.within_ms(3000));
                return;
            }
            _ => {}
        }
        self.join_soon(io);
    }

    fn by(&self) -> By<'_> {
        By {
            group: &self.group,
            member_id: &self.member_id,
            epoch: self.generation,
            instance: self.instance.as_deref(),
        }
    }

    fn known(&self, io: &Io<'_>) -> BTreeMap<String, i32> {
        // The leader watches the topics of all members.
        self.choice.iter().map(|topic| (topic.clone(), partitions(io.image, topic))).collect()
    }

    /// Heartbeats, or at random crashes, leaves or changes the subscription.
    fn live(&mut self, io: &mut Io<'_>) {
        self.state = State::Stable(io.within_ms(i64::from(self.session_timeout_ms) / 3));
        if self.leaves {
            return self.say_goodbye(io);
        }
        if self.assigned_of.as_ref().is_some_and(|known| *known != self.known(io)) {
            io.say("rejoins because the topics changed");
            return self.join_soon(io);
        }
        if self.behaves && std::mem::take(&mut self.may_lead) {
            io.say("asks for a rebalance");
            return self.join_soon(io);
        }
        if !self.behaves {
            match io.random.below(60) {
                0 => {
                    if io.random.chance(1, 2) {
                        io.say("dies");
                        self.forget_generation(io);
                        // If the process never restarts, only its session timeout removes it from the group.
                        if io.random.chance(1, 4) {
                            return self.state = State::Gone;
                        }
                    } else {
                        io.say("hangs, and will be killed");
                    }
                    return self.state = State::Away(io.within_ms(15_000));
                }
                1 if self.instance.is_none() => {
                    io.say("leaves");
                    return self.say_goodbye(io);
                }
                2 => {
                    io.say("changes its subscription");
                    self.subscribe(io);
                    return self.join_soon(io);
                }
                _ => {}
            }
        }
        if self.heartbeat.is_none() {
            let request = HeartbeatRequest {
                group_id: self.group.clone(),
                generation_id: self.generation,
                member_id: self.member_id.clone(),
                group_instance_id: self.instance.clone(),
            };
            let question = Question::Decide(GroupRequest::Heartbeat(request));
            self.heartbeat = Some((io.ask(self.versions.heartbeat, question), io.now.mono));
        }
        if io.random.chance(1, 2) {
            self.commit(io);
        }
    }

    fn commit(&mut self, io: &mut Io<'_>) {
        if !self.assigned.is_empty() {
            let commit = offsets::commit(io, self.versions.commit, self.by(), &self.assigned);
            self.others.insert(commit);
        }
    }

    fn say_goodbye(&mut self, io: &mut Io<'_>) {
        self.commit(io);
        let identity = MemberIdentity {
            member_id: self.member_id.clone(),
            group_instance_id: self.instance.clone(),
            ..MemberIdentity::default()
        };
        let mut request = LeaveGroupRequest { group_id: self.group.clone(), ..LeaveGroupRequest::default() };
        match self.versions.leave {
            3.. => request.members = vec![identity],
            _ => request.member_id = identity.member_id,
        }
        self.forget_generation(io);
        self.state =
            State::Leaving(io.ask(self.versions.leave, Question::Decide(GroupRequest::LeaveGroup(request))));
    }

    /// Reports the partitions that it consumes, and until when it may: no generation can start without it
    /// before then. A static member claims none.
    fn claim(&self, io: &mut Io<'_>) {
        let id = |name: &str| io.image.topic_by_name(name).map(|topic| topic.id.0);
        let partitions = self.assigned.iter().filter_map(|(topic, partition)| Some((id(topic)?, *partition)));
        let claim = Claim {
            group: self.group.clone(),
            process: self.process,
            partitions: partitions.filter(|_| self.instance.is_none()).collect(),
            until: self.alive_at.plus_ms(self.session_timeout_ms.min(self.rebalance_timeout_ms).into()),
        };
        io.claims.push(claim);
    }

    fn group_answered(&mut self, answer: Option<&Answer>, io: &mut Io<'_>) {
        match answer {
            // Look up the coordinator again and retry.
            None | Some(Err(_)) => self.join_soon(io),
            Some(Ok(Reply::JoinGroup(response))) => self.joined(response, io),
            Some(Ok(Reply::SyncGroup(response))) => self.synced(response, io),
            Some(Ok(other)) => panic!("{} received {other:?}", self.name),
        }
    }

    fn heartbeat_answered(&mut self, answer: Option<&Answer>, io: &mut Io<'_>) {
        let Some((_, sent_at)) = self.heartbeat.take() else { return };
        let Some(Ok(Reply::Heartbeat(response))) = answer else { return };
        match response.error_code {
            ErrorCode::NONE => {
                self.alive_at = sent_at;
                self.claim(io);
            }
            ErrorCode::REBALANCE_IN_PROGRESS => {
                if io.random.chance(1, 2) {
                    self.commit(io);
                }
                self.join_soon(io);
            }
            code => self.send_back(code, io),
        }
    }
}

impl Client for ClassicMember {
    fn name(&self) -> &str {
        &self.name
    }

    fn due(&self) -> MonoTime {
        match self.state {
            State::Away(at) | State::Joins(at) | State::Stable(at) => at,
            State::Joining(_) | State::Syncing(_) | State::Leaving(_) | State::Gone => NEVER,
        }
    }

    fn act(&mut self, io: &mut Io<'_>) {
        match self.state {
            State::Away(_) if self.leaves && self.instance.is_none() => self.state = State::Gone,
            State::Away(_) => self.begin(io),
            State::Joins(_) if self.leaves && self.member_id.is_empty() && self.instance.is_none() => {
                self.state = State::Gone;
            }
            State::Joins(_) if self.leaves && !self.member_id.is_empty() => self.say_goodbye(io),
            State::Joins(_) => self.join(io),
            State::Stable(_) => self.live(io),
            _ => {}
        }
    }

    fn told(&mut self, io: &mut Io<'_>, call: CallId, answer: Option<&Answer>) {
        match self.state {
            State::Joining(open) | State::Syncing(open) if open == call => self.group_answered(answer, io),
            State::Leaving(open) if open == call => {
                let is_done = matches!(answer, Some(Ok(_)));
                self.state = match self.leaves {
                    true if is_done => State::Gone,
                    // Retry the LeaveGroup.
                    true => State::Joins(io.within_ms(BACKOFF_MS)),
                    false => State::Away(io.within_ms(8000)),
                };
            }
            State::Stable(_) if self.heartbeat.is_some_and(|(open, _)| open == call) => {
                self.heartbeat_answered(answer, io)
            }
            _ => _ = self.others.remove(&call),
        }
    }

    fn awaits(&self, call: CallId) -> bool {
        let is_group = match self.state {
            State::Joining(open) | State::Syncing(open) | State::Leaving(open) => open == call,
            _ => self.heartbeat.is_some_and(|(open, _)| open == call),
        };
        is_group || self.others.contains(&call)
    }

    fn behave(&mut self) {
        self.behaves = true;
    }

    fn leave(&mut self, now: Now) {
        self.leaves = true;
        if let State::Stable(at) | State::Away(at) | State::Joins(at) = &mut self.state {
            *at = now.mono;
        }
    }

    fn is_gone(&self) -> bool {
        self.state == State::Gone
    }

    fn share(&self) -> Option<Share> {
        matches!(self.state, State::Stable(_)).then(|| Share {
            group: self.group.clone(),
            epoch: self.generation,
            topics: self.topics.clone(),
            has: self.assigned.clone(),
        })
    }
}
