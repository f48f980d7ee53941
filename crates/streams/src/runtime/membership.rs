//! Group membership and task assignment of the stream threads.
//!
//! Members use the classic consumer group protocol, so group tools show their partitions. The user data is
//! JSON: [`Info`] in the subscription and [`Assignment`] in the assignment. The protocol name is specific to this
//! library, so other applications cannot join by mistake.
//!
//! Invariant: heartbeats continue during processing, until the thread has not polled for
//! `max.poll.interval.ms`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::{Duration, Instant};

use base::error_code::ErrorCode;
use bytes::Bytes;
use client::membership::{GroupMember, MembershipOptions};
use client::{Cluster, GroupMetadata, OffsetAndMetadata, TopicPartition};
use protocol::Message;
use protocol::messages::consumer_protocol_assignment::{self as assignment, ConsumerProtocolAssignment};
use protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tokio::task::AbortHandle;
use wire::output::Output;
use wire::reader::Reader;

use super::Shared;
use super::assignor::{Assignment, Info, assign, assign_colocated, hosts};
use super::task_and_topic_layout::Layout;
use super::topic_watch;
use crate::error::{Error, Result};
use crate::task::TaskId;

const PROTOCOL: &str = "ottla-streams";

/// The version of the subscription and assignment that this library writes.
const VERSION: i16 = 1;

/// How long to wait for members with another protocol to expire. Exceeds their default session timeout.
const OTHER_PROTOCOL_TIMEOUT: Duration = Duration::from_secs(60);

/// How often a join that keeps failing is logged.
const SLOW_JOIN: Duration = Duration::from_secs(10);

/// A member's state in its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberState {
    Member = 0,
    /// The group is rebalancing.
    Rebalancing = 1,
    /// The member was fenced, and its tasks may have been reassigned.
    Lost = 2,
}

/// What a thread shares with its heartbeats.
struct Liveness {
    member: Mutex<GroupMember>,
    member_state: AtomicU8,
    polled: base::sync::Mutex<Instant>,
}

impl Liveness {
    fn member_state(&self) -> MemberState {
        match self.member_state.load(Ordering::Relaxed) {
            0 => MemberState::Member,
            1 => MemberState::Rebalancing,
            _ => MemberState::Lost,
        }
    }

    /// Lowers the member state, unless it is already worse. Only a join improves the state.
    fn degrade(&self, member_state: MemberState) {
        self.member_state.fetch_max(member_state as u8, Ordering::Relaxed);
    }

    /// Returns whether an error means a rebalance or fencing, and updates the member state if so.
    fn note_rebalance_error(&self, error: &client::Error) -> bool {
        self.degrade(match error.code() {
            // The rebalance is waiting for this member, which commits before it rejoins.
            Some(ErrorCode::REBALANCE_IN_PROGRESS) => MemberState::Rebalancing,
            Some(ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION) => MemberState::Lost,
            _ => return false,
        });
        true
    }
}

/// A stream thread's membership in the application's group, with the background task that sends its heartbeats.
pub(crate) struct Membership {
    liveness: Arc<Liveness>,
    heartbeats: AbortHandle,
    commit_timeout: Duration,
}

impl Drop for Membership {
    fn drop(&mut self) {
        self.heartbeats.abort();
    }
}

impl Membership {
    pub(crate) fn new(shared: &Arc<Shared>, thread: usize, cluster: Cluster) -> Result<Self> {
        let (poll_interval, commit_timeout) =
            (shared.options.consumer()?.group.max_poll_interval, cluster.options().api_timeout);
        let options = MembershipOptions {
            group_id: shared.application_id().to_owned(),
            protocol_type: "consumer".to_owned(),
            session_timeout: shared.options.session_timeout,
            rebalance_timeout: poll_interval,
        };

        let instance_id = shared.options.instance_id.as_ref().map(|id| format!("{id}-{thread}"));
        let liveness = Arc::new(Liveness {
            member: Mutex::new(GroupMember::new(cluster, options).with_instance_id(instance_id)),
            member_state: AtomicU8::new(MemberState::Rebalancing as u8),
            polled: base::sync::Mutex::new(Instant::now()),
        });
        let heartbeats =
            tokio::spawn(send_heartbeats(shared.clone(), thread, liveness.clone(), poll_interval))
                .abort_handle();
        Ok(Self { liveness, heartbeats, commit_timeout })
    }

    pub(crate) fn member_state(&self) -> MemberState {
        self.liveness.member_state()
    }

    /// Requests a rebalance in the next iteration of the thread's loop.
    pub(crate) fn rejoin(&self) {
        self.liveness.degrade(MemberState::Rebalancing);
    }

    /// Records a poll, which resets the `max.poll.interval.ms` timer.
    pub(crate) fn record_poll(&self) {
        *self.liveness.polled.lock() = Instant::now();
    }

    /// Joins the group and returns this thread's assignment. The group leader computes the assignment and
    /// creates missing internal topics.
    pub(crate) async fn join(&self, shared: &Shared, info: &Info) -> Result<(Assignment, Arc<Layout>)> {
        let mut member = self.liveness.member.lock().await;
        let (began, mut warn_after) = (Instant::now(), SLOW_JOIN);

        // A static member without a member id has just started.
        let mut may_inherit = shared.options.instance_id.is_some() && member.id().is_empty();
        loop {
            match self.join_once(&mut member, shared, info).await {
                // A static member inherits its previous assignment, which may be for another topology.
                // Leaving and rejoining forces a rebalance.
                Ok((share, layout)) if may_inherit && !is_assignment_current(&share, &layout, info) => {
                    may_inherit = false;
                    member.leave().await?;
                }
                Ok(joined) => {
                    self.liveness.member_state.store(MemberState::Member as u8, Ordering::Relaxed);
                    self.record_poll();
                    return Ok(joined);
                }
                Err(Error::Client(error)) => match error.code() {
                    // These two kinds of error only need another attempt, the second one under a new member id.
                    Some(ErrorCode::REBALANCE_IN_PROGRESS) => {}
                    Some(ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::ILLEGAL_GENERATION) => member.forget(),
                    // Kafka Streams sends no LeaveGroup, so its members remain until their sessions expire.
                    Some(ErrorCode::INCONSISTENT_GROUP_PROTOCOL)
                        if began.elapsed() < OTHER_PROTOCOL_TIMEOUT =>
                    {
                        tracing::warn!(
                            group = shared.application_id(),
                            "the group has members with another protocol"
                        );
                        tokio::time::sleep(Duration::from_secs(1)).await;
                    }
                    _ if error.retriable() => {
                        if began.elapsed() > warn_after {
                            warn_after += SLOW_JOIN;
                            tracing::warn!(group = shared.application_id(), %error, "cannot join the group yet");
                        }
                        tokio::time::sleep(Duration::from_millis(200)).await;
                    }
                    _ => return Err(error.into()),
                },
                Err(error) => return Err(error),
            }
        }
    }

    /// Makes one round of JoinGroup and SyncGroup.
    async fn join_once(
        &self,
        member: &mut GroupMember,
        shared: &Shared,
        info: &Info,
    ) -> Result<(Assignment, Arc<Layout>)> {
        let subscription = ConsumerProtocolSubscription {
            topics: shared.sources.clone(),
            user_data: Some(json(info)),
            ..Default::default()
        };
        let joined = member.join(&[(PROTOCOL, encode(&subscription)?)]).await?;

        // The topics may have changed since the last join. The refresh also creates the internal topics of new tasks.
        let layout = topic_watch::refresh(shared).await?;

        let mut assignments = Vec::new();
        if joined.leader == member.id() {
            let mut members = BTreeMap::new();
            for (id, metadata) in joined.members {
                let subscription: ConsumerProtocolSubscription = decode(metadata)?;
                members.insert(id, read(subscription.user_data.as_ref()));
            }
            for (id, share) in assign_tasks(shared, &members, &layout) {
                // The total number of tasks lets a static member see that an assignment which it inherits is for
                // another layout.
                let share = Assignment { tasks: layout.tasks.len(), ..share };
                assignments.push((id, encode(&assignment_of(&share, &layout))?));
            }
        }

        let assigned = member.sync(assignments).await?;

        // Empty bytes mean that the leader has assigned nothing to this member.
        if assigned.is_empty() {
            return Ok((Assignment::default(), layout));
        }
        let assignment: ConsumerProtocolAssignment = decode(assigned)?;
        Ok((read(assignment.user_data.as_ref()), layout))
    }

    /// Commits offsets as a group member. If a rebalance rejects the commit, [`MemberState`] is updated.
    pub(crate) async fn commit(
        &self,
        offsets: &HashMap<TopicPartition, OffsetAndMetadata>,
    ) -> client::error::Result<()> {
        let member = self.liveness.member.lock().await;
        let deadline = Instant::now() + self.commit_timeout;
        loop {
            let committed = member.commit_offsets(offsets).await;
            let Err(error) = committed else { return Ok(()) };
            if !self.note_rebalance_error(&error) && error.retriable() && Instant::now() < deadline {
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
            return Err(error);
        }
    }

    /// Returns the group metadata for transactional offset commits.
    pub(crate) async fn metadata(&self) -> GroupMetadata {
        self.liveness.member.lock().await.metadata()
    }

    /// Returns whether a commit failed because of a rebalance or fencing, and updates [`MemberState`] if so.
    pub(crate) fn note_rebalance_error(&self, error: &client::Error) -> bool {
        self.liveness.note_rebalance_error(error)
    }

    pub(crate) async fn leave(&self) {
        self.heartbeats.abort();
        if let Err(error) = self.liveness.member.lock().await.leave().await {
            tracing::debug!(%error, "leaving the group");
        }
    }
}

/// Sends heartbeats, also while the thread finishes its record for a rebalance. Leaves the group if the thread is
/// stuck, which means that it has not polled for `poll_interval`.
async fn send_heartbeats(
    shared: Arc<Shared>,
    thread: usize,
    liveness: Arc<Liveness>,
    poll_interval: Duration,
) {
    loop {
        tokio::time::sleep(shared.options.effective_heartbeat_interval()).await;
        let mut member = liveness.member.lock().await;

        // A member that has lost its tasks, or has not joined yet, sends no heartbeat.
        if liveness.member_state() == MemberState::Lost || member.id().is_empty() {
            continue;
        }

        // `note_rebalance_error` updates the member state if a failed heartbeat means a rebalance or fencing. Any
        // other failure, except a fenced instance id, is ignored until the next heartbeat.
        if liveness.polled.lock().elapsed() > poll_interval {
            tracing::error!(
                application = shared.application_id(),
                thread,
                "the thread gives up its tasks: one record has taken longer than max.poll.interval.ms"
            );
            liveness.degrade(MemberState::Lost);
            shared.metrics.set_thread_running(thread, false);
            if let Err(error) = member.leave().await {
                tracing::debug!(%error, "leaving the group");
            }
        } else if let Err(error) = member.heartbeat().await
            && !liveness.note_rebalance_error(&error)
            && error.code() == Some(ErrorCode::FENCED_INSTANCE_ID)
        {
            // Another member has taken this member's instance id. The next join reports that error.
            liveness.degrade(MemberState::Lost);
        }
    }
}

/// Computes the assignment as the group leader, and warns if the tasks cannot keep event-time order.
fn assign_tasks(
    shared: &Shared,
    members: &BTreeMap<String, Info>,
    layout: &Layout,
) -> BTreeMap<String, Assignment> {
    let options = &shared.options;
    let tasks: BTreeSet<TaskId> = layout.tasks.keys().copied().collect();
    let stateful = tasks.iter().copied().filter(|id| !layout.tasks[id].stores.is_empty()).collect();

    let stages = super::event_time_order::plan(&layout.subtopologies, options.output_order);
    for topic in super::event_time_order::unordered_topics(&layout.subtopologies, &stages) {
        tracing::warn!(
            application = shared.application_id(),
            "several streams write {topic}, so a backlog reaches a window or a join out of order: `merge` them before `to`"
        );
    }

    // `ordered` holds the tasks that keep event-time order only if they all run on one thread.
    let mut ordered = tasks.clone();
    ordered.retain(|id| {
        stages.iter().any(|stage| stage.subtopology == id.subtopology && stage.needs_one_thread)
    });
    let mut shares = match options.task_colocation {
        true => assign_colocated(members, &tasks, &stateful, options.standbys, &ordered),
        false => assign(members, &tasks, &stateful, options.standbys),
    };

    // Every member learns which instance hosts each stateful task, so that it can route queries.
    let hosts = hosts(members, &shares, &stateful);
    shares.values_mut().for_each(|share| share.hosts.clone_from(&hosts));
    if !shares.values().any(|share| ordered.is_subset(&share.active)) {
        tracing::warn!(
            application = shared.application_id(),
            "several threads repartition for a window or a join, so a backlog arrives out of order: see task.colocation"
        );
    }
    shares
}

/// Returns whether an assignment matches the current tasks and this member's address.
fn is_assignment_current(share: &Assignment, layout: &Layout, info: &Info) -> bool {
    share.tasks == layout.tasks.len()
        && share.active.iter().chain(&share.standby).all(|task| layout.tasks.contains_key(task))
        && info.server.as_ref().is_none_or(|server| share.servers.contains(server))
}

/// Returns an assignment in the consumer protocol's format, so that group tools show the tasks' input partitions.
fn assignment_of(share: &Assignment, layout: &Layout) -> ConsumerProtocolAssignment {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for input in share.active.iter().flat_map(|task| &layout.tasks[task].inputs) {
        topics.entry(&input.topic).or_default().push(input.partition.0);
    }
    let topic =
        |(topic, partitions): (&str, _)| assignment::TopicPartition { topic: topic.to_owned(), partitions };
    ConsumerProtocolAssignment {
        assigned_partitions: topics.into_iter().map(topic).collect(),
        user_data: Some(json(share)),
    }
}

fn json<T: Serialize>(data: &T) -> Bytes {
    serde_json::to_vec(data).expect("these types are serializable as JSON").into()
}

/// Parses user data. Unreadable data, as from an older member, gives the default: no known tasks.
fn read<T: DeserializeOwned + Default>(bytes: Option<&Bytes>) -> T {
    bytes.and_then(|bytes| serde_json::from_slice(bytes).ok()).unwrap_or_default()
}

fn encode<M: Message>(message: &M) -> Result<Bytes> {
    let mut out = Output::new();
    out.put_i16(VERSION);
    message.encode(VERSION, &mut out).map_err(client::Error::from)?;
    out.to_bytes().map_err(|error| Error::Config(error.to_string()))
}

fn decode<M: Message>(bytes: Bytes) -> Result<M> {
    let mut reader = Reader::new(bytes);
    let version = reader.i16().map_err(client::Error::from)?;
    Ok(M::decode(&mut reader, version.min(VERSION)).map_err(client::Error::from)?)
}
