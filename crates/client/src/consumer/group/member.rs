//! A group member of either protocol: a state machine that returns actions and is given their results. No
//! I/O.
//!
//! ```text
//!            subscribe, poll, event completed, leave                        next ──► Action
//! consumer ────────────────────────────────────────► member ◄── driver ──► coordinator
//!           ◄─── rebalance events, failure, status                          on_result ◄── ActionResult
//! ```
//! Invariant: every [`Action`] except `Wait` and `Backoff` gets exactly one [`ActionResult`] before the next
//! call to [`Member::next`]. Both `next` and [`Member::on_result`] assert this. A dropped consumer does not wait for
//! the result, and takes its leave request from [`Member::last_request`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::join_group_request::JoinGroupRequest;
use protocol::messages::join_group_response::JoinGroupResponse;
use protocol::messages::leave_group_request::MemberIdentity;
use protocol::messages::sync_group_request::SyncGroupRequest;
use protocol::messages::sync_group_response::SyncGroupResponse;
use tokio::time::Instant;

use super::assignor::PartitionCounts;
use super::classic::ClassicMember;
use super::consumer_protocol::ConsumerMember;
use super::poll_timer_and_events::ApplicationState;
use crate::error::{Error, Result};

/// The topics that a member subscribes to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Subscription {
    /// Explicit topic names.
    Topics(BTreeSet<Arc<str>>),
    /// Topics whose whole name matches this regular expression.
    Pattern(String),
}

/// What the driver must do next for the member.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Action {
    Join(JoinGroupRequest),
    Sync(SyncGroupRequest),
    Heartbeat(HeartbeatRequest),
    Leave(MemberIdentity),
    ConsumerHeartbeat(ConsumerGroupHeartbeatRequest),
    /// List all topic names.
    ListTopics,
    /// Look up the partition counts of these topics.
    Describe(BTreeSet<Arc<str>>),
    /// Resolve these topic IDs to names.
    Name(BTreeSet<TopicId>),
    /// Wait for the retry backoff.
    Backoff,
    /// Wait until this time, or until the member or the metadata changes.
    Wait(Option<Instant>),
}

/// The result of an [`Action`].
#[derive(Clone, Debug)]
pub(super) enum ActionResult {
    Join(JoinGroupResponse),
    Sync(SyncGroupResponse),
    Heartbeat(ErrorCode),
    ConsumerHeartbeat(ConsumerGroupHeartbeatResponse),
    Topics(BTreeSet<Arc<str>>),
    PartitionCounts(PartitionCounts),
    Names(BTreeMap<TopicId, Arc<str>>),
    /// The LeaveGroup request, or the ConsumerGroupHeartbeat that leaves, was attempted. Its outcome is
    /// ignored.
    Left,
    /// There is no result, because the member started leaving.
    Done,
    /// The request failed, or its response could not be decoded.
    Failed(Error),
}

/// The membership under which offsets can be committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MemberStatus {
    /// A member with this ID and generation or member epoch.
    Member { member_id: String, epoch: i32 },
    /// Between JoinGroup and SyncGroup, when commits must wait.
    Rebalancing,
    /// Not a member.
    Unjoined,
}

/// Whether a closing consumer leaves its group, like Java's `GroupMembershipOperation` (KIP-1092).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum Membership {
    /// A dynamic member leaves; a static member remains.
    #[default]
    Default,
    /// Leave the group, so that the partitions are reassigned immediately.
    Leave,
    /// Remain in the group until the session times out.
    Remain,
}

/// A group member, which forwards each call to the state machine of its protocol.
#[derive(Debug)]
pub(crate) struct Member {
    protocol: Protocol,
    /// Whether the last action still lacks its result.
    awaits_result: bool,
}

#[derive(Debug)]
enum Protocol {
    Classic(Box<ClassicMember>),
    Consumer(Box<ConsumerMember>),
}

/// Evaluates `$call` with `$name` bound to the state machine of whichever protocol the member uses.
macro_rules! either {
    ($member:expr, $name:ident => $call:expr) => {
        match $member {
            Member { protocol: Protocol::Classic($name), .. } => $call,
            Member { protocol: Protocol::Consumer($name), .. } => $call,
        }
    };
}

impl Member {
    pub(super) fn classic(member: ClassicMember) -> Self {
        Self { protocol: Protocol::Classic(Box::new(member)), awaits_result: false }
    }

    pub(super) fn consumer(member: ConsumerMember) -> Self {
        Self { protocol: Protocol::Consumer(Box::new(member)), awaits_result: false }
    }

    /// Switches to the classic protocol if the consumer protocol was rejected.
    pub(super) fn fall_back(&mut self, metadata_max_age: Duration) {
        if let Protocol::Consumer(refused) = &mut self.protocol
            && let Some(classic) = refused.as_classic(metadata_max_age)
        {
            self.protocol = Protocol::Classic(Box::new(classic));
        }
    }

    /// Replaces the subscription.
    pub(crate) fn subscribe(&mut self, subscription: Subscription) -> Result<()> {
        either!(self, member => member.subscribe(subscription))
    }

    /// Clears the subscription and starts leaving the group. Pending rebalance events are discarded.
    pub(crate) fn leave(&mut self, membership: Membership) {
        either!(self, member => member.leave(membership))
    }

    /// Returns whether the member is outside the group, with no leave request pending.
    pub(crate) fn has_left(&self) -> bool {
        either!(self, member => member.has_left())
    }

    pub(crate) fn is_leaving(&self) -> bool {
        either!(self, member => member.is_leaving())
    }

    /// Returns the action that the driver must perform next.
    pub(super) fn next(&mut self, now: Instant) -> Action {
        assert!(!self.awaits_result, "an action gets its result before the next one begins");
        let action = either!(&mut *self, member => member.next(now));
        self.awaits_result = !matches!(action, Action::Wait(_) | Action::Backoff);
        action
    }

    /// Returns the leave request of a leaving member, and skips a pending backoff. Unlike `next`, this does not
    /// require the last action to have its result, because the driver may have been aborted during that action.
    pub(super) fn last_request(&mut self, now: Instant) -> Action {
        match either!(&mut *self, member => member.next(now)) {
            Action::Backoff => either!(self, member => member.next(now)),
            request => request,
        }
    }

    pub(super) fn on_result(&mut self, now: Instant, result: ActionResult) {
        assert!(self.awaits_result, "an action has one result");
        self.awaits_result = false;
        either!(self, member => member.on_result(now, result))
    }

    /// Reports the current partition counts, which the leader of a classic group monitors.
    pub(super) fn on_partition_counts(&mut self, partition_count: impl Fn(&str) -> Option<i32>) {
        if let Protocol::Classic(member) = &mut self.protocol {
            member.on_partition_counts(partition_count);
        }
    }

    /// Returns whether this member leads a classic group that subscribes to a topic missing from the
    /// metadata.
    pub(super) fn has_missing_topics(&self) -> bool {
        matches!(&self.protocol, Protocol::Classic(member) if member.has_missing_topics())
    }

    /// Requests a rebalance. Does nothing under the consumer protocol.
    pub(crate) fn rejoin(&mut self, reason: &str) {
        if let Protocol::Classic(member) = &mut self.protocol {
            member.rejoin(reason);
        }
    }

    /// Handles an OffsetCommit error for a commit sent in `epoch`. Returns whether only the epoch was stale,
    /// so that the commit can be retried in the next one.
    pub(super) fn on_commit_error(&mut self, code: ErrorCode, epoch: i32) -> bool {
        either!(self, member => member.on_commit_error(code, epoch))
    }

    pub(crate) fn application(&mut self) -> &mut ApplicationState {
        either!(self, member => &mut member.application)
    }

    pub(crate) fn status(&self) -> MemberStatus {
        either!(self, member => member.status())
    }

    /// Returns the error that `poll` must report: a fatal one, or a topic authorization error that is being
    /// retried.
    pub(crate) fn failure(&self) -> Option<Error> {
        either!(self, member => member.failure())
    }
}
