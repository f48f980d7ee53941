//! The member state machine for the consumer group protocol (KIP-848, ConsumerGroupHeartbeat). No I/O.
//!
//! ```text
//! Unjoined ──► Joining (epoch 0) ──► Member ──► Leaving (epoch -1, or -2 if static)
//!    ▲                                 │
//!    └── fenced, unknown member, ◄─────┘   all partitions are lost
//!        poll timeout
//!
//! target assignment ──► application revokes and assigns ──► owned, acknowledged immediately
//! ```
//! Invariants:
//! - A heartbeat reports as owned every partition that the application has or is being assigned, so the
//!   coordinator never reassigns one that is still consumed (test
//!   `a_target_that_changes_on_the_way_is_reached_in_steps`).
//! - Every new target is acknowledged with the owned partitions, even if they are unchanged (test
//!   `a_target_is_answered_even_when_it_changes_nothing`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use protocol::messages::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions};
use protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use tokio::time::Instant;

use super::application::Application;
use super::classic::ClassicMember;
use super::member::{Answer, Membership, Standing, Step, Subscription};
use super::options::GroupOptions;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// Partition numbers by topic ID.
type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

/// Reserved member epochs.
const JOIN: i32 = 0;
const LEAVE: i32 = -1;
const LEAVE_FOR_A_WHILE: i32 = -2;

#[derive(Debug)]
pub(crate) struct ConsumerMember {
    pub(super) application: Application,
    options: GroupOptions,
    group_id: String,
    rack: String,
    member_id: String,
    stage: Stage,
    subscription: Option<Subscription>,
    /// The target assignment from the coordinator.
    target: Partitions,
    /// The assignment being reconciled, whose rebalance events are still pending.
    coming: Option<Partitions>,
    /// The last fully reconciled assignment.
    owned: Partitions,
    names: BTreeMap<TopicId, Arc<str>>,
    /// Target topic IDs that the last Metadata response did not resolve: deleted, or not yet known to that
    /// broker.
    nameless: BTreeSet<TopicId>,
    /// The fields last sent to the coordinator. Heartbeats omit those that are unchanged.
    told: Option<Told>,
    heartbeat_at: Option<Instant>,
    /// A TOPIC_AUTHORIZATION_FAILED error. `poll` reports it, but heartbeats continue because ACLs may
    /// change.
    objection: Option<Error>,
    pause: bool,
}

#[derive(Debug, PartialEq)]
enum Stage {
    Outside,
    Joining,
    Member { epoch: i32 },
    Leaving { epoch: i32 },
    Failed(Error),
}

#[derive(Clone, Debug, PartialEq)]
struct Told {
    subscription: Option<Subscription>,
    /// `None` if a new target has arrived since and has not been acknowledged.
    owned: Option<Partitions>,
}

impl ConsumerMember {
    /// Creates an unjoined member. The client generates `member_id` and keeps it for the consumer's lifetime
    /// (KIP-1082).
    pub(super) fn new(options: GroupOptions, rack: &str, member_id: String) -> Self {
        Self {
            application: Application::new(options.max_poll_interval),
            group_id: options.group_id.clone().unwrap_or_default(),
            rack: rack.to_owned(),
            options,
            member_id,
            stage: Stage::Outside,
            subscription: None,
            target: Partitions::new(),
            coming: None,
            owned: Partitions::new(),
            names: BTreeMap::new(),
            nameless: BTreeSet::new(),
            told: None,
            heartbeat_at: None,
            objection: None,
            pause: false,
        }
    }

    pub(super) fn subscribe(&mut self, subscription: Subscription) -> Result<()> {
        self.subscription = Some(subscription);
        (self.heartbeat_at, self.objection) = (None, None);
        if let Stage::Failed(_) = self.stage {
            self.stage = Stage::Outside;
        }
        Ok(())
    }

    pub(super) fn leave(&mut self, membership: Membership) {
        let epoch = match (membership, &self.options.group_instance_id) {
            (Membership::Remain, None) => None,
            (Membership::Leave, _) | (Membership::Default, None) => Some(LEAVE),
            (Membership::Default | Membership::Remain, Some(_)) => Some(LEAVE_FOR_A_WHILE),
        };
        self.subscription = None;
        self.application.forget();
        self.go(epoch);
    }

    fn go(&mut self, epoch: Option<i32>) {
        self.stage = match (&self.stage, epoch) {
            (Stage::Joining | Stage::Member { .. }, Some(epoch)) => Stage::Leaving { epoch },
            _ => Stage::Outside,
        };
        self.forget_assignment();
    }

    fn forget_assignment(&mut self) {
        self.objection = None;
        self.target.clear();
        self.owned.clear();
        self.coming = None;
        self.told = None;
    }

    pub(super) fn is_gone(&self) -> bool {
        matches!(self.stage, Stage::Outside | Stage::Failed(_))
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.stage, Stage::Leaving { .. })
    }

    pub(super) fn failure(&self) -> Option<Error> {
        if let Stage::Failed(error) = &self.stage { Some(error.clone()) } else { self.objection.clone() }
    }

    pub(super) fn standing(&self) -> Standing {
        match self.stage {
            Stage::Member { epoch } => Standing::Member { member_id: self.member_id.clone(), epoch },
            _ => Standing::Outside,
        }
    }

    /// Returns whether to retry the commit. The coordinator may be one epoch ahead until the next heartbeat
    /// response.
    pub(super) fn on_commit_refused(&mut self, code: ErrorCode, _epoch: i32) -> bool {
        code == ErrorCode::STALE_MEMBER_EPOCH && matches!(self.stage, Stage::Member { .. })
    }

    pub(super) fn next(&mut self, now: Instant) -> Step {
        if std::mem::take(&mut self.pause) {
            return Step::Pause;
        }
        if !self.is_leaving() && !self.application.is_alive(now) {
            self.on_late();
        }
        if self.stage == Stage::Outside
            && self.subscription.is_some()
            && self.application.is_ready()
            && self.application.is_alive(now)
        {
            self.stage = Stage::Joining;
        }
        self.settle();
        match self.stage {
            Stage::Outside | Stage::Failed(_) => Step::Wait(None),
            Stage::Joining => Step::ConsumerHeartbeat(self.heartbeat(JOIN)),
            Stage::Leaving { epoch } => Step::ConsumerHeartbeat(self.heartbeat(epoch)),
            Stage::Member { epoch } if self.heartbeat_at.is_none_or(|at| at <= now) => {
                Step::ConsumerHeartbeat(self.heartbeat(epoch))
            }
            Stage::Member { .. } => self.reconcile().unwrap_or_else(|| {
                Step::Wait([self.heartbeat_at, self.application.late_at()].into_iter().flatten().min())
            }),
        }
    }

    /// Leaves the group because `max.poll.interval.ms` was exceeded. The member rejoins on the next poll.
    fn on_late(&mut self) {
        if !matches!(self.stage, Stage::Joining | Stage::Member { .. }) {
            return;
        }
        tracing::warn!(
            group = self.group_id,
            "the application did not poll within max.poll.interval.ms: leaving"
        );
        let dynamic = self.options.group_instance_id.is_none();
        self.go(Some(if dynamic { LEAVE } else { LEAVE_FOR_A_WHILE }));
        self.application.lose_all();
    }

    /// Completes a reconciliation whose events have run, and schedules an immediate heartbeat to acknowledge
    /// it, because another member may be waiting for the revoked partitions.
    fn settle(&mut self) {
        if !self.application.is_ready() {
            return;
        }
        let unanswered = self.told.as_ref().is_some_and(|told| told.owned.is_none());
        if let Some(reached) = self.coming.take() {
            self.owned = reached;
            self.heartbeat_at = None;
        } else if unanswered && self.target == self.owned {
            self.heartbeat_at = None;
        }
    }

    /// Returns the partitions that the application owns or is being assigned.
    fn held(&self) -> Partitions {
        let mut held = self.owned.clone();
        for (id, indexes) in self.coming.iter().flatten() {
            held.entry(*id).or_default().extend(indexes);
        }
        held
    }

    /// Starts reconciling the part of the target assignment whose topic IDs are resolved.
    fn reconcile(&mut self) -> Option<Step> {
        if !self.application.is_ready() || self.target == self.owned {
            return None;
        }
        let unknown = self.target.keys().filter(|id| !self.names.contains_key(id));
        let unknown: BTreeSet<_> = unknown.filter(|id| !self.nameless.contains(id)).copied().collect();
        if !unknown.is_empty() {
            return Some(Step::Name(unknown));
        }
        let named = self.target.iter().filter(|(id, _)| self.names.contains_key(id));
        let named: Partitions = named.map(|(id, indexes)| (*id, indexes.clone())).collect();
        if named == self.owned {
            self.nameless.clear();
            return Some(Step::Pause);
        }
        let all = named.iter().flat_map(|(id, indexes)| {
            indexes.iter().map(|index| TopicPartition::new(self.names[id].clone(), *index))
        });
        let all: BTreeSet<TopicPartition> = all.collect();
        let had = self.application.partitions();
        let revoked = had.difference(&all).cloned().collect();
        let added = all.difference(had).cloned().collect();
        self.coming = Some(named);
        self.application.revoke(revoked);
        self.application.assign(added);
        None
    }

    fn heartbeat(&mut self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.group_id.clone(),
            member_id: self.member_id.clone(),
            member_epoch: epoch,
            instance_id: self.options.group_instance_id.clone(),
            ..Default::default()
        };
        if epoch < JOIN {
            return request;
        }
        let held = self.held();
        let now = Told { subscription: self.subscription.clone(), owned: Some(held.clone()) };
        let told = self.told.replace(now);
        if told.is_none() {
            request.rack_id = (!self.rack.is_empty()).then(|| self.rack.clone());
            request.rebalance_timeout_ms =
                i32::try_from(self.options.max_poll_interval.as_millis()).unwrap_or(i32::MAX);
            request.server_assignor = self.options.remote_assignor.clone();
        }
        let before = told.as_ref().and_then(|told| told.subscription.as_ref());
        if before != self.subscription.as_ref() {
            let was_pattern = matches!(before, Some(Subscription::Pattern(_)));
            match &self.subscription {
                Some(Subscription::Topics(topics)) => {
                    request.subscribed_topic_names = Some(topics.iter().map(ToString::to_string).collect());
                    // An empty regex clears the previous one.
                    request.subscribed_topic_regex = was_pattern.then(String::new);
                }
                Some(Subscription::Pattern(text)) => {
                    request.subscribed_topic_names = Some(Vec::new());
                    request.subscribed_topic_regex = Some(text.clone());
                }
                None => {}
            }
        }
        if told.is_none_or(|told| told.owned.as_ref() != Some(&held)) {
            let row = |(id, indexes): (&TopicId, &BTreeSet<i32>)| TopicPartitions {
                topic_id: id.0,
                partitions: indexes.iter().copied().collect(),
            };
            request.topic_partitions = Some(held.iter().map(row).collect());
        }
        request
    }

    pub(super) fn answered(&mut self, now: Instant, answer: Answer) {
        match answer {
            Answer::Left if self.is_leaving() => self.stage = Stage::Outside,
            _ if self.is_leaving() => {}
            Answer::ConsumerHeartbeat(answer) => {
                if matches!(self.stage, Stage::Joining | Stage::Member { .. }) {
                    self.on_heartbeat(now, answer);
                }
            }
            Answer::Names(names) => {
                self.names.extend(names);
                let nameless = self.target.keys().filter(|id| !self.names.contains_key(id));
                self.nameless = nameless.copied().collect();
            }
            Answer::Failed(error) if error.retriable() => self.try_again(),
            Answer::Failed(error) => self.fail(error),
            _ => {}
        }
    }

    /// Sends a full heartbeat after a backoff, because the coordinator may not have processed the last one.
    fn try_again(&mut self) {
        self.told = None;
        self.heartbeat_at = None;
        self.pause = true;
    }

    fn on_heartbeat(&mut self, now: Instant, answer: ConsumerGroupHeartbeatResponse) {
        match answer.error_code {
            ErrorCode::NONE => {
                self.objection = None;
                let interval = Duration::from_millis(answer.heartbeat_interval_ms.max(0) as u64);
                self.heartbeat_at = Some(now + interval);
                self.stage = Stage::Member { epoch: answer.member_epoch };
                self.member_id = answer.member_id.unwrap_or(std::mem::take(&mut self.member_id));
                if let Some(assignment) = answer.assignment {
                    let rows = assignment.topic_partitions.into_iter();
                    let rows = rows.map(|row| (TopicId(row.topic_id), row.partitions.into_iter().collect()));
                    let target = rows.collect();
                    if let Some(told) = self.told.as_mut().filter(|_| self.target != target) {
                        told.owned = None;
                    }
                    self.target = target;
                }
            }
            code @ (ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID) => {
                tracing::info!(group = self.group_id, member = self.member_id, %code, "joining again");
                self.stage = Stage::Outside;
                self.forget_assignment();
                self.application.lose_all();
            }
            code if code.retriable() => self.try_again(),
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                self.objection = Some(Error::refused(answer.error_code, answer.error_message));
                self.try_again();
            }
            code => self.fail(Error::refused(code, answer.error_message)),
        }
    }

    /// Converts to a classic member if the cluster or this group has rejected the consumer protocol.
    pub(super) fn as_classic(&mut self, metadata_max_age: Duration) -> Option<ClassicMember> {
        let code = self.failure()?.code();
        let refused = [ErrorCode::UNSUPPORTED_VERSION, ErrorCode::GROUP_ID_NOT_FOUND];
        if !code.is_some_and(|code| refused.contains(&code)) {
            return None;
        }
        let mut member = ClassicMember::new(self.options.clone(), &self.rack, metadata_max_age);
        let none = Application::new(self.options.max_poll_interval);
        member.application = std::mem::replace(&mut self.application, none);
        if let Some(Err(error)) = self.subscription.take().map(|subscription| member.subscribe(subscription))
        {
            self.stage = Stage::Failed(error);
            return None;
        }
        tracing::info!(
            group = self.group_id,
            "the group has no newer protocol: going on with the classic one"
        );
        Some(member)
    }

    fn fail(&mut self, error: Error) {
        tracing::error!(group = self.group_id, %error, "the member is out of its group");
        self.stage = Stage::Failed(error);
        self.forget_assignment();
        self.application.lose_all();
    }
}
