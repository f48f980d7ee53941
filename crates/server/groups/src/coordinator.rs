//! The state machine of one `__consumer_offsets` partition: dispatches requests and timers by group type.
//!
//! Requests must have passed [`crate::admit()`]. Classic groups are kept in [`ClassicGroups`], because most
//! of their state is never persisted; the other types are defined by their records ([`Groups`]).
//!
//! Invariant: no request or timer makes a group id belong to two group types (classic, consumer, share,
//! streams) at once. A request for another type either fails, is served by the existing group, or converts
//! it; each type's handler checks this, not the dispatch here. A timeout can also downgrade a consumer group.
//! A conversion writes the old group's tombstones and the new group's records in one batch. The test
//! `a_downgraded_group_rebalances_after_a_failover` and the `groups/migration` scenarios check only
//! conversions between classic and consumer groups. Replay does not assert the invariant, because a bad
//! record in the log must not cause a panic.

use base::time::{MonoTime, Now};
use machine::{ExpiryClock, InTransaction, LeaderState, Ticket, TimerChange, View};

use crate::classic::{ClassicGroups, ClassicTimer};
use crate::consumer::{self, ConsumerTimer, TransientState};
use crate::list::GroupType;
use crate::request::{Client, CoordinatorContext, GroupRequest, Reply, Request};
use crate::state::Groups;
use crate::streams::StreamsTimer;
use crate::{GroupId, MemberId, offsets, share, streams};

/// The outcome of one request or timer: records to append, replies and timer changes.
pub(crate) type Decision = machine::Decision<GroupCoordinator>;

/// The group coordinator of one `__consumer_offsets` partition. It runs on that partition's leader.
#[derive(Debug)]
pub struct GroupCoordinator {
    pub(crate) coordinator_context: CoordinatorContext,
    pub(crate) classic: ClassicGroups,
    pub(crate) transient_state: TransientState,
    expiry_clock: ExpiryClock,
}

/// A timer of the group coordinator.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    /// The periodic scan that expires offsets and empty groups.
    Expiry,
    /// A timer of a classic group.
    Classic(GroupId, ClassicTimer),
    /// A timer of a consumer group.
    Consumer(GroupId, ConsumerTimer),
    /// The session timeout of a share group's member.
    ShareSession(GroupId, MemberId),
    /// A timer of a streams group.
    Streams(GroupId, StreamsTimer),
}

/// The read-only inputs of a decision.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    /// The replayed state, including records that are not committed yet.
    pub(crate) groups: &'a Groups,
    pub(crate) coordinator: &'a CoordinatorContext,
    /// The client that sent the request; the default value for a timer.
    pub(crate) client: &'a Client,
    pub(crate) now: Now,
}

impl Context<'_> {
    /// Returns the monotonic time `ms` milliseconds from now.
    pub(crate) fn after_ms(&self, ms: impl Into<i64>) -> MonoTime {
        self.now.mono.plus_ms(ms.into())
    }
}

impl GroupCoordinator {
    /// Creates a coordinator that is not the leader yet.
    pub fn new(coordinator_context: CoordinatorContext) -> Self {
        let transient_state = TransientState::new(&coordinator_context.image);
        Self {
            coordinator_context,
            classic: ClassicGroups::default(),
            transient_state,
            expiry_clock: ExpiryClock::default(),
        }
    }

    /// Returns the current configs and metadata image.
    pub fn coordinator_context(&self) -> &CoordinatorContext {
        &self.coordinator_context
    }

    /// Calls a handler with the in-memory state and a [`Context`].
    fn with_context<T>(
        &mut self,
        view: &View<'_, Groups>,
        now: Now,
        client: &Client,
        decide: impl FnOnce(&mut ClassicGroups, &mut TransientState, &Context<'_>) -> T,
    ) -> T {
        let context =
            Context { groups: view.replicated, coordinator: &self.coordinator_context, client, now };
        decide(&mut self.classic, &mut self.transient_state, &context)
    }

    fn next_expiry(&self, now: Now) -> TimerChange<Timer> {
        let interval_ms = self.coordinator_context.config.offsets_retention_check_interval_ms;
        TimerChange::Arm(Timer::Expiry, now.mono.plus_ms(interval_ms))
    }
}

/// Returns the timers of the members of all consumer, share and streams groups.
fn member_timers(context: &Context<'_>) -> Vec<TimerChange<Timer>> {
    [consumer::load, share::load, streams::load].into_iter().flat_map(|load| load(context)).collect()
}

impl LeaderState for GroupCoordinator {
    type Replicated = Groups;
    type Request = Request;
    type Reply = Reply;
    type Effect = std::convert::Infallible;
    type Timer = Timer;

    fn decide(&mut self, view: View<'_, Groups>, now: Now, ticket: Ticket, request: Request) -> Decision {
        let Request { client, body } = request;
        if let GroupRequest::UpdateContext { now: coordinator_context, deleted_topics } = body {
            // A new metadata image marks every group for a refresh of its topic metadata.
            self.transient_state
                .metadata_changed(&self.coordinator_context.image, &coordinator_context.image);
            self.coordinator_context = coordinator_context;
            return Decision::write(
                offsets::delete::deleted_topic_tombstones(view.replicated, &deleted_topics),
                Reply::Done,
            );
        }
        if let GroupRequest::EndTransaction(marker) = body {
            return Decision { in_transaction: InTransaction::End(marker), ..Decision::reply(Reply::Done) };
        }

        // During an online migration, a consumer group also serves the requests of the classic protocol. The guarded
        // arms route those requests. The guard of JoinGroup covers all other group types, because a JoinGroup replaces
        // an empty consumer or streams group with a classic group, and must be refused by a share group.
        self.with_context(&view, now, &client, |classic, transient_state, context| match body {
            GroupRequest::JoinGroup(request)
                if context
                    .groups
                    .type_of(&request.group_id)
                    .is_some_and(|kind| kind != GroupType::Classic) =>
            {
                consumer::classic_members::join(classic, transient_state, context, ticket, request)
            }
            GroupRequest::JoinGroup(request) => classic.join(context, ticket, request),
            GroupRequest::SyncGroup(request)
                if context.groups.consumer.contains_key(request.group_id.as_str()) =>
            {
                consumer::classic_members::sync(transient_state, context, request)
            }
            GroupRequest::SyncGroup(request) => classic.sync(context, ticket, request),
            GroupRequest::Heartbeat(request)
                if context.groups.consumer.contains_key(request.group_id.as_str()) =>
            {
                consumer::classic_members::heartbeat(transient_state, context, request)
            }
            GroupRequest::Heartbeat(request) => classic.heartbeat(context, request),
            GroupRequest::LeaveGroup(request)
                if context.groups.consumer.contains_key(request.group_id.as_str()) =>
            {
                consumer::classic_members::leave(classic, transient_state, context, request)
            }
            GroupRequest::LeaveGroup(request) => classic.leave(context, request),
            GroupRequest::ConsumerGroupHeartbeat(request) => {
                consumer::heartbeat(classic, transient_state, context, request)
            }
            GroupRequest::RestrictedHeartbeat(request, filter) => {
                // The client may describe only the topics that pass `filter`. If its heartbeat schedules a resolution
                // of regular expressions, the filter is kept for that resolution.
                let decision = consumer::heartbeat(classic, transient_state, context, request);
                for timer in &decision.timers {
                    if let TimerChange::Arm(Timer::Consumer(group, ConsumerTimer::Resolve), _) = timer {
                        transient_state.topic_filters.insert(group.clone(), filter.clone());
                    }
                }
                decision
            }
            GroupRequest::Share(id, body) => share::decide(transient_state, context, &id, body),
            GroupRequest::StreamsGroupHeartbeat(request) => {
                streams::heartbeat(classic, transient_state, context, &request)
            }

            // The last argument is the producer of a transactional commit.
            GroupRequest::OffsetCommit(request) => offsets::commit::commit(classic, context, &request, None),
            GroupRequest::TxnOffsetCommit(producer, request) => {
                offsets::commit::commit(classic, context, &request, Some(producer))
            }
            GroupRequest::OffsetFetch(request) => {
                // `true` stands for `RequireStable`. Only an OffsetFetch with that flag passes through the state
                // machine.
                let response = offsets::fetch::fetch(context.groups, &request, true);
                Decision::reply(Reply::OffsetFetch(response))
            }
            GroupRequest::OffsetDelete(request) => offsets::delete::delete(classic, context, request),
            GroupRequest::DeleteGroups(ids) => offsets::delete::delete_groups(classic, context, ids),
            GroupRequest::EndTransaction(_) | GroupRequest::UpdateContext { .. } => {
                unreachable!("handled above")
            }
        })
    }

    fn elected(&mut self, view: View<'_, Groups>, now: Now) -> Decision {
        let next = self.next_expiry(now);
        self.expiry_clock.read(now);
        self.transient_state = TransientState::new(&self.coordinator_context.image);
        self.with_context(&view, now, &Client::default(), |classic, _, context| {
            let mut decision = classic.load(context);
            decision.timers.extend(member_timers(context));
            decision.timers.push(next);
            decision
        })
    }

    fn resigned(&mut self) -> Vec<Ticket> {
        self.classic.unload()
    }

    fn restored(&mut self, view: View<'_, Groups>, now: Now) -> Decision {
        self.transient_state.attempts.clear();
        self.with_context(&view, now, &Client::default(), |classic, _, context| {
            let mut decision = classic.restore(context);
            decision.timers.extend(member_timers(context));
            decision
        })
    }

    fn timer(&mut self, view: View<'_, Groups>, now: Now, timer: Timer) -> Decision {
        let next = self.next_expiry(now);
        let now = if timer == Timer::Expiry { self.expiry_clock.read(now) } else { now };
        self.with_context(&view, now, &Client::default(), |classic, transient_state, context| match timer {
            Timer::Expiry => {
                classic.expire_removed(now.mono);
                let records = offsets::expire(classic, context);
                Decision { records, timers: vec![next], ..Decision::nothing() }
            }
            Timer::Classic(group, timer) => classic.timer(context, &group, timer),
            Timer::Consumer(group, timer) => {
                consumer::timer(classic, transient_state, context, &group, timer)
            }
            Timer::ShareSession(group, member) => share::expire_session(context, &group, &member),
            Timer::Streams(group, timer) => streams::timer(transient_state, context, &group, timer),
        })
    }
}
