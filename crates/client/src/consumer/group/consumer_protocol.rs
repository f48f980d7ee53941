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
//! - When a heartbeat lists the owned partitions, the list has every partition that the application has or is
//!   being assigned. A revoked partition stays listed until `poll` has completed its revocation, because the
//!   coordinator takes its absence as permission to reassign it (test
//!   `a_target_that_changes_on_the_way_is_reached_in_steps`).
//! - After the target assignment changes, the next heartbeat lists the owned partitions even if they are
//!   unchanged, unless it leaves the group (test `a_target_is_answered_even_when_it_changes_nothing`).
//!
//! The coordinator does not wait for the revocation once it has fenced or removed the member, for example
//! after the session or rebalance timeout. It reassigns the partitions, and the application learns of the
//! loss in a later `poll`. A member whose poll timer expires leaves the group itself. If it is static, the
//! coordinator keeps its partitions for it until the session times out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::error_code::ErrorCode;
use base::ids::TopicId;
use protocol::messages::consumer_group_heartbeat_request::{ConsumerGroupHeartbeatRequest, TopicPartitions};
use protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use tokio::time::Instant;

use super::classic::ClassicMember;
use super::member::{Action, ActionResult, MemberStatus, Membership, Subscription};
use super::options::GroupOptions;
use super::poll_timer_and_events::ApplicationState;
use crate::error::{Error, Result};
use crate::record::TopicPartition;

/// Partition numbers by topic ID.
type Partitions = BTreeMap<TopicId, BTreeSet<i32>>;

/// The member epoch of a heartbeat that joins the group.
const JOIN_GROUP_MEMBER_EPOCH: i32 = 0;
/// The member epoch of a heartbeat that leaves the group.
const LEAVE_GROUP_MEMBER_EPOCH: i32 = -1;
/// The member epoch of a heartbeat by which a static member leaves temporarily, and keeps its partitions.
const LEAVE_GROUP_STATIC_MEMBER_EPOCH: i32 = -2;

/// A member of a group that uses the consumer protocol.
#[derive(Debug)]
pub(crate) struct ConsumerMember {
    pub(super) application: ApplicationState,
    options: GroupOptions,
    group_id: String,
    rack: String,
    member_id: String,
    state: MemberState,
    subscription: Option<Subscription>,
    /// The target assignment from the coordinator.
    target: Partitions,
    /// The assignment being reconciled, whose rebalance events are still pending.
    reconciling: Option<Partitions>,
    /// The last fully reconciled assignment.
    owned: Partitions,
    /// The names of the topic IDs that have been resolved.
    names: BTreeMap<TopicId, Arc<str>>,
    /// Target topic IDs that the last Metadata response did not resolve: deleted, or not yet known to that
    /// broker.
    unresolved_topics: BTreeSet<TopicId>,
    /// The fields last sent to the coordinator. Heartbeats omit those that are unchanged.
    sent_fields: Option<SentFields>,
    /// When the next heartbeat is due; `None` means immediately.
    heartbeat_at: Option<Instant>,
    /// A TOPIC_AUTHORIZATION_FAILED error. `poll` reports it, but heartbeats continue because ACLs may
    /// change.
    authorization_error: Option<Error>,
    /// Whether the next action must be a backoff, after a retriable failure.
    backoff_pending: bool,
}

#[derive(Debug, PartialEq)]
enum MemberState {
    Unjoined,
    Joining,
    Member { epoch: i32 },
    Leaving { epoch: i32 },
    Failed(Error),
}

#[derive(Clone, Debug, PartialEq)]
struct SentFields {
    subscription: Option<Subscription>,
    /// `None` if a new target has arrived since and has not been acknowledged.
    owned: Option<Partitions>,
}

impl ConsumerMember {
    /// Creates an unjoined member. The client generates `member_id` and keeps it for the consumer's lifetime
    /// (KIP-1082).
    pub(super) fn new(options: GroupOptions, rack: &str, member_id: String) -> Self {
        Self {
            application: ApplicationState::new(options.max_poll_interval),
            group_id: options.group_id.clone().unwrap_or_default(),
            rack: rack.to_owned(),
            options,
            member_id,
            state: MemberState::Unjoined,
            subscription: None,
            target: Partitions::new(),
            reconciling: None,
            owned: Partitions::new(),
            names: BTreeMap::new(),
            unresolved_topics: BTreeSet::new(),
            sent_fields: None,
            heartbeat_at: None,
            authorization_error: None,
            backoff_pending: false,
        }
    }

    pub(super) fn subscribe(&mut self, subscription: Subscription) -> Result<()> {
        self.subscription = Some(subscription);
        self.heartbeat_at = None;
        self.authorization_error = None;
        if let MemberState::Failed(_) = self.state {
            self.state = MemberState::Unjoined;
        }
        Ok(())
    }

    pub(super) fn leave(&mut self, membership: Membership) {
        let epoch = match (membership, &self.options.group_instance_id) {
            (Membership::Remain, None) => None,
            (Membership::Leave, _) | (Membership::Default, None) => Some(LEAVE_GROUP_MEMBER_EPOCH),
            (Membership::Default | Membership::Remain, Some(_)) => Some(LEAVE_GROUP_STATIC_MEMBER_EPOCH),
        };
        self.subscription = None;
        self.application.forget();
        self.leave_group(epoch);
    }

    /// Discards the assignment. With an `epoch`, a member that has joined sends a last heartbeat with that epoch.
    fn leave_group(&mut self, epoch: Option<i32>) {
        self.state = match (&self.state, epoch) {
            (MemberState::Joining | MemberState::Member { .. }, Some(epoch)) => {
                MemberState::Leaving { epoch }
            }
            _ => MemberState::Unjoined,
        };
        self.forget_assignment();
    }

    fn forget_assignment(&mut self) {
        self.authorization_error = None;
        self.target.clear();
        self.owned.clear();
        self.reconciling = None;
        self.sent_fields = None;
    }

    pub(super) fn has_left(&self) -> bool {
        matches!(self.state, MemberState::Unjoined | MemberState::Failed(_))
    }

    pub(super) fn is_leaving(&self) -> bool {
        matches!(self.state, MemberState::Leaving { .. })
    }

    pub(super) fn failure(&self) -> Option<Error> {
        if let MemberState::Failed(error) = &self.state {
            Some(error.clone())
        } else {
            self.authorization_error.clone()
        }
    }

    pub(super) fn status(&self) -> MemberStatus {
        match self.state {
            MemberState::Member { epoch } => {
                MemberStatus::Member { member_id: self.member_id.clone(), epoch }
            }
            _ => MemberStatus::Unjoined,
        }
    }

    /// Returns whether to retry the commit. The coordinator may be one epoch ahead until the next heartbeat
    /// response.
    pub(super) fn on_commit_error(&mut self, code: ErrorCode, _epoch: i32) -> bool {
        code == ErrorCode::STALE_MEMBER_EPOCH && matches!(self.state, MemberState::Member { .. })
    }

    /// Returns the action that the driver must perform next.
    pub(super) fn next(&mut self, now: Instant) -> Action {
        if std::mem::take(&mut self.backoff_pending) {
            return Action::Backoff;
        }

        // The application is alive as long as it polls within `max.poll.interval.ms`.
        if !self.is_leaving() && !self.application.is_alive(now) {
            self.on_poll_timeout();
        }

        // The member joins only while the application is polling and has no rebalance event pending.
        if self.state == MemberState::Unjoined
            && self.subscription.is_some()
            && self.application.is_ready()
            && self.application.is_alive(now)
        {
            self.state = MemberState::Joining;
        }

        // Once the application has run its rebalance events, their result becomes `owned`, and a heartbeat is due at
        // once to acknowledge it.
        self.complete_reconciliation();

        match self.state {
            MemberState::Unjoined | MemberState::Failed(_) => Action::Wait(None),
            MemberState::Joining => Action::ConsumerHeartbeat(self.heartbeat(JOIN_GROUP_MEMBER_EPOCH)),
            MemberState::Leaving { epoch } => Action::ConsumerHeartbeat(self.heartbeat(epoch)),
            MemberState::Member { epoch } if self.heartbeat_at.is_none_or(|at| at <= now) => {
                Action::ConsumerHeartbeat(self.heartbeat(epoch))
            }
            MemberState::Member { .. } => self.reconcile().unwrap_or_else(|| {
                let deadlines = [self.heartbeat_at, self.application.poll_deadline()];
                Action::Wait(deadlines.into_iter().flatten().min())
            }),
        }
    }

    /// Leaves the group because `max.poll.interval.ms` was exceeded. The member rejoins on the next poll.
    fn on_poll_timeout(&mut self) {
        if !matches!(self.state, MemberState::Joining | MemberState::Member { .. }) {
            return;
        }
        tracing::warn!(
            group = self.group_id,
            "the application did not poll within max.poll.interval.ms: leaving"
        );

        let epoch = match self.options.group_instance_id {
            None => LEAVE_GROUP_MEMBER_EPOCH,
            Some(_) => LEAVE_GROUP_STATIC_MEMBER_EPOCH,
        };
        self.leave_group(Some(epoch));
        self.application.lose_all();
    }

    /// Completes a reconciliation whose events have run, and schedules an immediate heartbeat to acknowledge
    /// it, because another member may be waiting for the revoked partitions.
    fn complete_reconciliation(&mut self) {
        if !self.application.is_ready() {
            return;
        }

        let unacknowledged = self.sent_fields.as_ref().is_some_and(|sent_fields| sent_fields.owned.is_none());
        if let Some(reached) = self.reconciling.take() {
            self.owned = reached;
            self.heartbeat_at = None;
        } else if unacknowledged && self.target == self.owned {
            self.heartbeat_at = None;
        }
    }

    /// Returns the partitions that the application owns or is being assigned.
    fn held(&self) -> Partitions {
        let mut held = self.owned.clone();
        for (id, indexes) in self.reconciling.iter().flatten() {
            held.entry(*id).or_default().extend(indexes);
        }
        held
    }

    /// Starts reconciling the part of the target assignment whose topic IDs are resolved. Returns an action if names
    /// must be looked up first, or if only unresolved topics remain.
    fn reconcile(&mut self) -> Option<Action> {
        if !self.application.is_ready() || self.target == self.owned {
            return None;
        }

        // The coordinator assigns by topic ID, but the application knows partitions by topic name. IDs in
        // `unresolved_topics` have been looked up in vain, and do not hold up the other topics.
        let unknown = self.target.keys().filter(|id| !self.names.contains_key(id));
        let unknown: BTreeSet<_> =
            unknown.filter(|id| !self.unresolved_topics.contains(id)).copied().collect();
        if !unknown.is_empty() {
            return Some(Action::Name(unknown));
        }

        // If only unresolved topics are left to reconcile, their lookup is repeated after a backoff.
        let named = self.target.iter().filter(|(id, _)| self.names.contains_key(id));
        let named: Partitions = named.map(|(id, indexes)| (*id, indexes.clone())).collect();
        if named == self.owned {
            self.unresolved_topics.clear();
            return Some(Action::Backoff);
        }

        let target = named.iter().flat_map(|(id, indexes)| {
            indexes.iter().map(|index| TopicPartition::new(self.names[id].clone(), *index))
        });
        let target: BTreeSet<TopicPartition> = target.collect();
        let current = self.application.partitions();
        let revoked = current.difference(&target).cloned().collect();
        let added = target.difference(current).cloned().collect();

        self.reconciling = Some(named);
        self.application.revoke(revoked);
        self.application.assign(added);
        None
    }

    /// Builds a heartbeat with the fields that have changed since the last one. A heartbeat that leaves the group has
    /// none of the optional fields.
    fn heartbeat(&mut self, epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.group_id.clone(),
            member_id: self.member_id.clone(),
            member_epoch: epoch,
            instance_id: self.options.group_instance_id.clone(),
            ..Default::default()
        };

        // The negative epochs are those that leave the group.
        if epoch < JOIN_GROUP_MEMBER_EPOCH {
            return request;
        }

        let held = self.held();
        let current_fields =
            SentFields { subscription: self.subscription.clone(), owned: Some(held.clone()) };
        let sent_fields = self.sent_fields.replace(current_fields);

        // `sent_fields` is now what the previous heartbeat carried. Without it, this is a full heartbeat. These
        // settings never change, so only a full heartbeat carries them.
        if sent_fields.is_none() {
            request.rack_id = (!self.rack.is_empty()).then(|| self.rack.clone());
            request.rebalance_timeout_ms =
                i32::try_from(self.options.max_poll_interval.as_millis()).unwrap_or(i32::MAX);
            request.server_assignor = self.options.remote_assignor.clone();
        }

        let sent_subscription =
            sent_fields.as_ref().and_then(|sent_fields| sent_fields.subscription.as_ref());
        if sent_subscription != self.subscription.as_ref() {
            let was_pattern = matches!(sent_subscription, Some(Subscription::Pattern(_)));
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

        if sent_fields.is_none_or(|sent_fields| sent_fields.owned.as_ref() != Some(&held)) {
            let row = |(id, indexes): (&TopicId, &BTreeSet<i32>)| TopicPartitions {
                topic_id: id.0,
                partitions: indexes.iter().copied().collect(),
            };
            request.topic_partitions = Some(held.iter().map(row).collect());
        }
        request
    }

    pub(super) fn on_result(&mut self, now: Instant, result: ActionResult) {
        match result {
            ActionResult::Left if self.is_leaving() => self.state = MemberState::Unjoined,
            _ if self.is_leaving() => {}
            ActionResult::ConsumerHeartbeat(response) => {
                if matches!(self.state, MemberState::Joining | MemberState::Member { .. }) {
                    self.on_heartbeat(now, response);
                }
            }
            ActionResult::Names(names) => {
                self.names.extend(names);
                let unresolved_topics = self.target.keys().filter(|id| !self.names.contains_key(id));
                self.unresolved_topics = unresolved_topics.copied().collect();
            }
            ActionResult::Failed(error) if error.retriable() => self.retry_after_backoff(),
            ActionResult::Failed(error) => self.fail(error),
            _ => {}
        }
    }

    /// Sends a full heartbeat after a backoff, because the coordinator may not have processed the last one.
    fn retry_after_backoff(&mut self) {
        self.sent_fields = None;
        self.heartbeat_at = None;
        self.backoff_pending = true;
    }

    /// Applies a heartbeat response: adopts its member epoch, interval and target assignment, or handles its error. A
    /// response without an assignment leaves the target unchanged.
    fn on_heartbeat(&mut self, now: Instant, response: ConsumerGroupHeartbeatResponse) {
        match response.error_code {
            ErrorCode::NONE => {
                self.authorization_error = None;
                let interval = Duration::from_millis(response.heartbeat_interval_ms.max(0) as u64);
                self.heartbeat_at = Some(now + interval);
                self.state = MemberState::Member { epoch: response.member_epoch };
                self.member_id = response.member_id.unwrap_or(std::mem::take(&mut self.member_id));

                if let Some(assignment) = response.assignment {
                    let rows = assignment.topic_partitions.into_iter();
                    let rows = rows.map(|row| (TopicId(row.topic_id), row.partitions.into_iter().collect()));
                    let target = rows.collect();
                    // A changed target must be acknowledged, even if the owned partitions stay the same.
                    if self.target != target
                        && let Some(sent_fields) = &mut self.sent_fields
                    {
                        sent_fields.owned = None;
                    }
                    self.target = target;
                }
            }
            code @ (ErrorCode::FENCED_MEMBER_EPOCH | ErrorCode::UNKNOWN_MEMBER_ID) => {
                tracing::info!(group = self.group_id, member = self.member_id, %code, "joining again");
                self.state = MemberState::Unjoined;
                self.forget_assignment();
                self.application.lose_all();
            }
            code if code.retriable() => self.retry_after_backoff(),
            ErrorCode::TOPIC_AUTHORIZATION_FAILED => {
                self.authorization_error = Some(Error::refused(response.error_code, response.error_message));
                self.retry_after_backoff();
            }
            code => self.fail(Error::refused(code, response.error_message)),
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
        let placeholder = ApplicationState::new(self.options.max_poll_interval);
        member.application = std::mem::replace(&mut self.application, placeholder);
        if let Some(Err(error)) = self.subscription.take().map(|subscription| member.subscribe(subscription))
        {
            self.state = MemberState::Failed(error);
            return None;
        }

        tracing::info!(
            group = self.group_id,
            "the group has no newer protocol: going on with the classic one"
        );
        Some(member)
    }

    /// Gives up the membership after a fatal error, until the application subscribes again.
    fn fail(&mut self, error: Error) {
        tracing::error!(group = self.group_id, %error, "the member is out of its group");
        self.state = MemberState::Failed(error);
        self.forget_assignment();
        self.application.lose_all();
    }
}
