//! The member state machine for the classic group protocol (JoinGroup, SyncGroup, Heartbeat). No I/O.
//!
//! ```text
//! Unjoined ──revoke──► Joining ──► Syncing ──► Stable ──rebalance, topics changed──► revoke, Joining
//!    ▲                    │           ▲           │
//!    │                    └─► Leading ┘           │      Leading: the leader computes the assignment
//!    └── unknown member, illegal generation, ◄────┘
//!        poll timeout
//! ```
//! Invariant: under the eager protocol, a member owns no partitions when it sends JoinGroup. It first waits
//! until `poll` has revoked them all or reported them lost, because the rebalance may reassign any of them
//! (test `an_eager_member_gives_up_everything_before_it_joins_again`). The coordinator waits only until the
//! rebalance timeout, so it can still reassign the partitions of a member that is slow to poll.
//!
//! The protocol is cooperative (KIP-429) only if `cooperative-sticky` is the member's sole assignor. A member
//! that stays subscribed then keeps its partitions until SyncGroup returns an assignment without them (test
//! `a_cooperative_member_keeps_what_it_has_until_others_need_it`), with two exceptions. It loses all of them
//! after UNKNOWN_MEMBER_ID, ILLEGAL_GENERATION, a poll timeout or a fatal error. It revokes those of
//! unsubscribed topics before the first JoinGroup of a rebalance, but does not check again before a retry.

mod responses;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};
use regex_lite::Regex;
use tokio::time::Instant;

use super::assignor::{Assignor, MemberSubscription, PartitionCounts};
use super::embedded_protocol;
use super::member::{Action, MemberStatus, Membership, Subscription};
use super::options::GroupOptions;
use super::poll_timer_and_events::ApplicationState;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// The JoinGroup protocol type of consumer groups.
const PROTOCOL_TYPE: &str = "consumer";

/// A member of a classic group.
#[derive(Debug)]
pub(crate) struct ClassicMember {
    pub(super) application: ApplicationState,
    options: GroupOptions,
    group_id: String,
    rack: String,
    /// Interval at which a subscription pattern is matched against all topics.
    metadata_max_age: Duration,
    state: MemberState,
    member_id: String,
    /// The current generation, or -1 if there is none.
    generation: i32,
    /// The assignor that the coordinator selected for this generation.
    assignor: Assignor,
    pattern: Option<Pattern>,
    /// The subscribed topics: the named ones, or those that currently match `pattern`.
    topics: BTreeSet<Arc<str>>,
    /// The subscription sent in the last JoinGroup request.
    joined: BTreeSet<Arc<str>>,
    /// The reason for a requested rebalance, which the next JoinGroup request carries.
    rejoin: Option<String>,
    /// When the next heartbeat is due; `None` means immediately.
    heartbeat_at: Option<Instant>,
    /// The last assignment and its generation.
    last: Option<(Vec<TopicPartition>, i32)>,
    /// On the group leader: the group's topics, and the partition counts that the assignment was based on.
    leader_snapshot: Option<(BTreeSet<Arc<str>>, PartitionCounts)>,
    /// Whether the next action must be a backoff, after a retriable failure.
    backoff_pending: bool,
}

#[derive(Debug)]
struct Pattern {
    regex: Regex,
    /// When to list all topics again; `None` means immediately.
    refresh_at: Option<Instant>,
}

#[derive(Debug, PartialEq)]
enum MemberState {
    Unjoined,
    Joining,
    /// This member is the leader and computes the assignment. With `skip`, a restarted static leader keeps
    /// the existing assignment and only monitors the group's topics (KIP-814).
    Leading {
        members: Vec<MemberSubscription>,
        skip: bool,
    },
    Syncing(Vec<SyncGroupRequestAssignment>),
    Stable,
    Leaving(MemberIdentity),
    Failed(Error),
}

impl ClassicMember {
    pub(super) fn new(options: GroupOptions, rack: &str, metadata_max_age: Duration) -> Self {
        Self {
            application: ApplicationState::new(options.max_poll_interval),
            group_id: options.group_id.clone().unwrap_or_default(),
            rack: rack.to_owned(),
            metadata_max_age,
            state: MemberState::Unjoined,
            member_id: String::new(),
            generation: -1,
            assignor: options.assignors()[0],
            pattern: None,
            topics: BTreeSet::new(),
            joined: BTreeSet::new(),
            rejoin: None,
            heartbeat_at: None,
            last: None,
            leader_snapshot: None,
            backoff_pending: false,
            options,
        }
    }

    pub(super) fn subscribe(&mut self, subscription: Subscription) -> Result<()> {
        match subscription {
            Subscription::Topics(topics) => {
                self.pattern = None;
                self.topics = topics;
            }
            Subscription::Pattern(text) => {
                let regex = Regex::new(&format!("^(?:{text})$"));
                let regex =
                    regex.map_err(|error| Error::Invalid(format!("regular expression {text}: {error}")))?;
                self.pattern = Some(Pattern { regex, refresh_at: None });
            }
        }
        if let MemberState::Failed(_) = self.state {
            self.state = MemberState::Unjoined;
        }
        Ok(())
    }

    /// Clears the subscription and the assignment, and starts leaving the group as `membership` specifies.
    pub(super) fn leave(&mut self, membership: Membership) {
        let send_leave = match membership {
            Membership::Default => self.options.group_instance_id.is_none(),
            Membership::Leave => true,
            Membership::Remain => false,
        };

        self.pattern = None;
        self.topics.clear();
        self.application.forget();
        self.leave_group(send_leave, "the consumer unsubscribed or is being closed");
    }

    /// Resets the membership, and queues a LeaveGroup request if `send_leave` is set and the member had
    /// joined.
    fn leave_group(&mut self, send_leave: bool, reason: &str) {
        let member_id = std::mem::take(&mut self.member_id);
        let had_joined = !matches!(self.state, MemberState::Unjoined | MemberState::Failed(_));
        self.state = if send_leave && had_joined && !member_id.is_empty() {
            MemberState::Leaving(MemberIdentity {
                member_id,
                group_instance_id: self.options.group_instance_id.clone(),
                reason: Some(reason.to_owned()),
            })
        } else {
            MemberState::Unjoined
        };
        self.reset_generation();
    }

    /// Re-evaluates the pattern before the next join, so that all members match it against current topics.
    fn refresh_pattern(&mut self) {
        if let Some(pattern) = &mut self.pattern {
            pattern.refresh_at = None;
        }
    }

    fn reset_generation(&mut self) {
        self.generation = -1;
        self.rejoin = None;
        self.leader_snapshot = None;
    }

    pub(super) fn has_left(&self) -> bool {
        matches!(self.state, MemberState::Unjoined | MemberState::Failed(_))
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.state, MemberState::Leaving(_))
    }

    pub(super) fn failure(&self) -> Option<Error> {
        if let MemberState::Failed(error) = &self.state { Some(error.clone()) } else { None }
    }

    pub(super) fn status(&self) -> MemberStatus {
        match self.state {
            // Until the join phase completes, the coordinator accepts commits for the previous generation.
            MemberState::Stable | MemberState::Joining if self.generation >= 0 => {
                MemberStatus::Member { member_id: self.member_id.clone(), epoch: self.generation }
            }
            MemberState::Leading { .. } | MemberState::Syncing(_) => MemberStatus::Rebalancing,
            _ => MemberStatus::Unjoined,
        }
    }

    /// Requests a rebalance. The first reason is kept until the member has rejoined.
    pub(super) fn rejoin(&mut self, reason: &str) {
        self.rejoin.get_or_insert_with(|| reason.to_owned());
    }

    /// Handles the error of an OffsetCommit that was sent in generation `epoch`. Returns whether the commit can be
    /// retried in a later generation.
    pub(super) fn on_commit_error(&mut self, code: ErrorCode, epoch: i32) -> bool {
        let is_generation_error =
            matches!(code, ErrorCode::REBALANCE_IN_PROGRESS | ErrorCode::ILLEGAL_GENERATION);
        // The member has moved on since the commit was sent, so the error says nothing about its present state.
        if self.state != MemberState::Stable || self.generation != epoch {
            return is_generation_error && !self.has_left();
        }

        match code {
            ErrorCode::REBALANCE_IN_PROGRESS => self.rejoin("offset commit failed: the group is rebalancing"),
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION => self.reset_and_rejoin(code),
            ErrorCode::FENCED_INSTANCE_ID => self.fail(Error::refused(code, None)),
            _ => {}
        }
        false
    }

    /// On the group leader, requests a rebalance if the partition counts of the group's topics have changed.
    pub(super) fn on_partition_counts(&mut self, partition_count: impl Fn(&str) -> Option<i32>) {
        if self.state != MemberState::Stable {
            return;
        }
        if let Some((topics, partition_counts)) = &self.leader_snapshot {
            let current = topics.iter().filter_map(|topic| Some((topic.clone(), partition_count(topic)?)));
            if current.collect::<PartitionCounts>() != *partition_counts {
                self.rejoin("topics or their partitions have changed");
            }
        }
    }

    pub(super) fn has_missing_topics(&self) -> bool {
        self.leader_snapshot
            .as_ref()
            .is_some_and(|(topics, partition_counts)| partition_counts.len() < topics.len())
    }

    /// Returns the action that the driver must perform next.
    pub(super) fn next(&mut self, now: Instant) -> Action {
        if std::mem::take(&mut self.backoff_pending) {
            return Action::Backoff;
        }
        if let Some(action) = self.maybe_start_join(now) {
            return action;
        }

        // `Wait(None)` waits without a deadline. `Describe` asks for the partition counts that the leader needs to
        // compute the assignment.
        match &self.state {
            MemberState::Unjoined | MemberState::Failed(_) => Action::Wait(None),
            MemberState::Joining => match self.join_request() {
                Ok(request) => Action::Join(request),
                Err(error) => {
                    self.fail(error);
                    Action::Wait(None)
                }
            },
            MemberState::Leading { members, .. } => {
                Action::Describe(members.iter().flat_map(|member| member.topics.iter().cloned()).collect())
            }
            MemberState::Syncing(assignments) => Action::Sync(self.sync_request(assignments.clone())),
            MemberState::Leaving(identity) => Action::Leave(identity.clone()),
            MemberState::Stable if self.heartbeat_at.is_none_or(|at| at <= now) => {
                Action::Heartbeat(HeartbeatRequest {
                    group_id: self.group_id.clone(),
                    generation_id: self.generation,
                    member_id: self.member_id.clone(),
                    group_instance_id: self.options.group_instance_id.clone(),
                })
            }
            MemberState::Stable => {
                let refresh_at = self.pattern.as_ref().and_then(|pattern| pattern.refresh_at);
                let deadlines = [self.heartbeat_at, self.application.poll_deadline(), refresh_at];
                Action::Wait(deadlines.into_iter().flatten().min())
            }
        }
    }

    /// While unjoined or stable: handles a poll timeout, refreshes the pattern, and starts a join if one is needed.
    /// Returns an action only if the topics must be listed for the subscription's pattern. A join is started by
    /// changing the state.
    fn maybe_start_join(&mut self, now: Instant) -> Option<Action> {
        if !matches!(self.state, MemberState::Unjoined | MemberState::Stable) {
            return None;
        }

        // A member whose application has stopped polling leaves, and does not join until the next poll.
        if !self.application.is_alive(now) {
            if self.state == MemberState::Stable {
                tracing::warn!(
                    group = self.group_id,
                    "the application did not poll within max.poll.interval.ms: leaving"
                );

                // The first argument says whether to send LeaveGroup. A static member, which has an instance ID, sends
                // none.
                self.leave_group(
                    self.options.group_instance_id.is_none(),
                    "consumer poll timeout has expired.",
                );
                self.application.lose_all();
            }
            return None;
        }

        if self.pattern.as_ref().is_some_and(|pattern| pattern.refresh_at.is_none_or(|at| at <= now)) {
            return Some(Action::ListTopics);
        }

        let subscribed = self.pattern.is_some() || !self.topics.is_empty();

        // `topics` is the current subscription, and `joined` the one that the member last joined with.
        if self.state == MemberState::Stable && self.topics != self.joined {
            self.rejoin("the subscription has changed");
        }

        // `is_ready` means that no rebalance event waits for the application. `prepare_join` queues the revocation
        // that must precede the join, and returns true if there is nothing to wait for.
        let needs_join = subscribed && (self.state == MemberState::Unjoined || self.rejoin.is_some());
        if needs_join && self.application.is_ready() && self.prepare_join() {
            self.state = MemberState::Joining;
        }
        None
    }

    /// Queues the revocation that must precede a JoinGroup request. Returns true if no event is pending.
    fn prepare_join(&mut self) -> bool {
        if self.generation < 0 {
            self.application.lose_all();
        } else {
            let all = self.application.partitions().iter();
            let cooperative = self.is_cooperative();
            let revoked = all
                .filter(|partition| !cooperative || !self.topics.contains(&partition.topic))
                .cloned()
                .collect();
            self.application.revoke(revoked);
        }
        self.application.is_ready()
    }

    /// Returns whether every configured assignor supports cooperative rebalancing.
    fn is_cooperative(&self) -> bool {
        self.options.assignors().iter().all(|assignor| *assignor == Assignor::CooperativeSticky)
    }

    fn join_request(&mut self) -> Result<JoinGroupRequest> {
        self.joined = self.topics.clone();
        let subscription = MemberSubscription {
            id: String::new(),
            instance_id: None,
            topics: self.joined.clone(),
            owned: self.application.partitions().iter().cloned().collect(),
            generation: self.generation,
        };
        let protocol = |assignor: &Assignor| {
            let metadata =
                embedded_protocol::subscription(*assignor, &subscription, self.last.as_ref(), &self.rack)?;
            Ok(JoinGroupRequestProtocol { name: assignor.name().to_owned(), metadata })
        };

        Ok(JoinGroupRequest {
            group_id: self.group_id.clone(),
            session_timeout_ms: ms(self.options.session_timeout()),
            rebalance_timeout_ms: ms(self.options.max_poll_interval),
            member_id: self.member_id.clone(),
            group_instance_id: self.options.group_instance_id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            protocols: self.options.assignors().iter().map(protocol).collect::<Result<_>>()?,
            reason: self.rejoin.clone(),
        })
    }

    fn sync_request(&self, assignments: Vec<SyncGroupRequestAssignment>) -> SyncGroupRequest {
        SyncGroupRequest {
            group_id: self.group_id.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.options.group_instance_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: Some(self.assignor.name().to_owned()),
            assignments,
        }
    }

    /// Gives up the membership after a fatal error, until the application subscribes again.
    fn fail(&mut self, error: Error) {
        tracing::error!(group = self.group_id, %error, "the member is out of its group");
        self.reset_generation();
        self.member_id.clear();
        self.application.lose_all();
        self.state = MemberState::Failed(error);
    }

    /// Resets the generation, and the member ID too unless `code` is ILLEGAL_GENERATION, in order to rejoin.
    fn reset_and_rejoin(&mut self, code: ErrorCode) {
        tracing::info!(group = self.group_id, member = self.member_id, %code, "joining again");
        self.reset_generation();
        if code != ErrorCode::ILLEGAL_GENERATION {
            self.member_id.clear();
        }
        self.refresh_pattern();
        self.state = MemberState::Unjoined;
    }
}

fn ms(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
