//! The group operations of [`Consumer`]: subscribing, committing, and running rebalance events inside `poll`.

mod auto_commit;

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

use super::group::{
    CommitCallback, CommitTask, Group, GroupMetadata, MemberStatus, Membership, MembershipDriver,
    OffsetAndMetadata, Offsets, PendingCommit, RebalanceEvent, RebalanceListener, Subscription, TopicOffsets,
};
use super::subscription_state::{Position, SubscriptionState, TopicPartitionState};
use super::{Consumer, Shared};
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::options::MAX_DURATION;
use crate::record::TopicPartition;

/// How long [`Consumer::close`] and [`Consumer::unsubscribe`] wait for the group.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(30);

/// The state and background tasks of a consumer that has a `group.id`.
pub(super) struct GroupRuntime {
    pub(super) group: Arc<Group>,
    commits: mpsc::UnboundedSender<PendingCommit>,
    /// The membership driver and the commit task.
    tasks: [AbortHandle; 2],
    /// Whether the group assigns the partitions, as opposed to [`Consumer::assign`].
    pub(super) subscribed: bool,
    listener: Option<Arc<Mutex<dyn RebalanceListener>>>,
    auto_commit_at: Instant,
    /// The in-flight commit that must complete before partitions are revoked.
    last_commit: Option<oneshot::Receiver<Result<()>>>,
}

impl GroupRuntime {
    pub(super) fn start(
        cluster: &Cluster,
        group: Arc<Group>,
        shared: &Arc<Shared>,
        interval: Duration,
    ) -> Self {
        let (commits, queue) = mpsc::unbounded_channel();
        let driver = MembershipDriver::new(cluster.clone(), group.clone(), shared.clone());
        let commit_task = CommitTask::new(cluster.clone(), group.clone(), queue);
        let tasks =
            [tokio::spawn(driver.run()).abort_handle(), tokio::spawn(commit_task.run()).abort_handle()];

        let auto_commit_at = Instant::now() + interval;
        Self { group, commits, tasks, subscribed: false, listener: None, auto_commit_at, last_commit: None }
    }

    /// Queues a commit, and returns a receiver for its result.
    fn commit(
        &self,
        offsets: TopicOffsets,
        deadline: Option<Instant>,
        automatic: bool,
    ) -> oneshot::Receiver<Result<()>> {
        let (done, result) = oneshot::channel();
        let (group_id, is_empty) = (self.group.group_id.clone(), offsets.offsets.is_empty());
        let then = move |result| {
            // If the caller has timed out or was cancelled, nobody receives the error, so it is logged.
            if let Err(Err(error)) = done.send(result)
                && !is_empty
            {
                tracing::warn!(group = group_id, %error, "offset commit failed");
            }
        };
        self.queue(offsets, deadline, automatic, CommitCallback::new(then));
        result
    }

    /// Hands a commit to the commit task, which calls `then` with the result.
    fn queue(&self, offsets: TopicOffsets, deadline: Option<Instant>, automatic: bool, then: CommitCallback) {
        let assignment_epoch =
            self.subscribed.then(|| self.group.with_member(|member| member.application().assignment_epoch()));
        let commit = PendingCommit { offsets, assignment_epoch, deadline, automatic, then };
        // If the task has ended, dropping the commit calls its callback.
        let _ = self.commits.send(commit);
    }
}

impl Drop for GroupRuntime {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

/// Marks the application as inside `poll`. Dropping it restarts the poll timer.
pub(super) struct PollGuard(Option<Arc<Group>>);

impl Drop for PollGuard {
    fn drop(&mut self) {
        if let Some(group) = &self.0 {
            group.update_member(|member| member.application().leave_poll(Instant::now()));
        }
    }
}

impl Consumer {
    /// Subscribes to these topics, replacing the current subscription. The group's assignment takes effect
    /// during later calls to [`Consumer::poll`].
    ///
    /// # Errors
    /// [`Error::Invalid`] without a `group.id`, if the list or a name is empty, or if partitions are assigned
    /// manually.
    pub fn subscribe<T: Into<Arc<str>>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<()> {
        let topics: BTreeSet<Arc<str>> = topics.into_iter().map(Into::into).collect();
        if topics.is_empty() || topics.iter().any(|topic| topic.trim().is_empty()) {
            let text = "Topic collection to subscribe to cannot be empty, nor contain an empty topic";
            return Err(Error::Invalid(text.to_owned()));
        }

        topics.iter().for_each(|topic| self.cluster.track(topic));
        self.subscribe_to(Subscription::Topics(topics.clone()))?;
        self.shared.state().subscribed = topics;
        self.shared.wakeup.notify_one();
        Ok(())
    }

    /// Subscribes to all current and future topics whose whole name matches a regular expression. The classic
    /// protocol matches on the client; the consumer protocol matches on the broker, with RE2 syntax.
    ///
    /// # Errors
    /// The same as [`Consumer::subscribe`]. An invalid expression fails here under the classic protocol, and
    /// in [`Consumer::poll`] under the consumer protocol.
    pub fn subscribe_pattern(&mut self, pattern: &str) -> Result<()> {
        if pattern.is_empty() {
            return Err(Error::Invalid("Topic pattern to subscribe to cannot be empty".to_owned()));
        }
        self.subscribe_to(Subscription::Pattern(pattern.to_owned()))
    }

    fn subscribe_to(&mut self, subscription: Subscription) -> Result<()> {
        let manually_assigned = !self.assignment().is_empty();
        let group_runtime = self.group_runtime.as_mut().ok_or_else(no_group)?;
        if manually_assigned && !group_runtime.subscribed {
            return Err(mixed_subscription_error());
        }

        group_runtime.group.update_member(|member| member.subscribe(subscription))?;
        group_runtime.subscribed = true;
        self.shared.state().subscribed.clear();
        Ok(())
    }

    /// Sets the listener that is called when partitions are assigned, revoked or lost.
    ///
    /// # Errors
    /// [`Error::Invalid`] without a `group.id`.
    pub fn on_rebalance(&mut self, listener: impl RebalanceListener + 'static) -> Result<()> {
        let group_runtime = self.group_runtime.as_mut().ok_or_else(no_group)?;
        group_runtime.listener = Some(Arc::new(Mutex::new(listener)));
        Ok(())
    }

    /// Clears the subscription or manual assignment and leaves the group. Commits first if
    /// `enable.auto.commit` is set.
    ///
    /// # Errors
    /// The same as [`Consumer::close`].
    pub async fn unsubscribe(&mut self) -> Result<()> {
        self.release(Membership::Default, Instant::now() + CLOSE_TIMEOUT).await
    }

    /// Closes the consumer: commits if `enable.auto.commit` is set, waits for pending commits, and leaves the
    /// group so that its partitions are reassigned immediately. A static member does not leave. A consumer
    /// that is dropped without closing leaves too, but commits nothing and does not call its listener.
    ///
    /// # Errors
    /// An error from the [`RebalanceListener`], or the failure of the final auto-commit. That failure is only
    /// logged if the partitions have moved to another member or their topic is deleted.
    pub async fn close(self) -> Result<()> {
        self.close_with(Membership::Default, CLOSE_TIMEOUT).await
    }

    /// Like [`Consumer::close`], but `membership` decides whether to leave the group, and `timeout` limits
    /// the wait.
    ///
    /// # Errors
    /// The same as [`Consumer::close`].
    pub async fn close_with(mut self, membership: Membership, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout.min(MAX_DURATION);
        let released = self.release(membership, deadline).await;
        if let Some(group_runtime) = &self.group_runtime {
            // Commits run in order, so this empty one completes after all earlier ones.
            let _ = timeout_at(deadline, group_runtime.commit(TopicOffsets::default(), None, false)).await;
        }
        released
    }

    /// Gives up all partitions: auto-commits, calls the listener, clears the subscription, and leaves the group.
    /// `membership` says whether the member tells the coordinator that it leaves, or remains until its session times
    /// out.
    async fn release(&mut self, membership: Membership, deadline: Instant) -> Result<()> {
        // A consumer without a group has nothing to commit and nothing to leave.
        let Some(group_runtime) = &self.group_runtime else {
            self.clear_subscription();
            return Ok(());
        };
        let (group, subscribed) = (group_runtime.group.clone(), group_runtime.subscribed);

        // The commit and the listener come first, while the consumer still owns its partitions.
        let committed = self.commit_before_leaving(deadline).await;
        let partitions: BTreeSet<_> = self.assignment().into_iter().collect();
        let listener_result = if subscribed && !partitions.is_empty() {
            // If the consumer is no longer a member, its partitions may already have other owners, so the listener is
            // told that they are lost.
            let is_member =
                matches!(group.with_member(|member| member.status()), MemberStatus::Member { .. });
            let event =
                if is_member { RebalanceEvent::Revoke(partitions) } else { RebalanceEvent::Lose(partitions) };
            self.invoke_listener(&event).await
        } else {
            Ok(())
        };

        self.clear_subscription();
        if let Some(group_runtime) = &mut self.group_runtime {
            group_runtime.subscribed = false;
            group_runtime.last_commit = None;
        }

        // Wait until the member has left. Reaching the deadline first is not an error.
        if subscribed {
            group.update_member(|member| member.leave(membership));
            loop {
                // The future is created before the check, so that a wakeup between the check and the wait is not
                // missed.
                let application_wakeup = self.shared.application_wakeup.notified();
                if group.with_member(|member| member.has_left())
                    || timeout_at(deadline, application_wakeup).await.is_err()
                {
                    break;
                }
            }
        }

        listener_result.and(committed)
    }

    fn clear_subscription(&self) {
        let mut state = self.shared.state();
        state.assign(Vec::new(), Position::Missing);
        state.subscribed.clear();
        state.forget_unassigned_topics();
        drop(state);
        self.shared.wakeup.notify_one();
    }

    /// Returns the position of each partition that has one. These are the offsets that [`Consumer::commit`]
    /// commits.
    pub fn consumed(&self) -> HashMap<TopicPartition, OffsetAndMetadata> {
        positions(&self.shared.state())
    }

    /// Pairs the given offsets, or else the current positions, with the IDs of their topics. Offsets that belong to a
    /// deleted topic are moved to `stale`.
    fn offsets_to_commit(&self, offsets: Option<Offsets>) -> TopicOffsets {
        let state = self.shared.state();
        let mut offsets = offsets.unwrap_or_else(|| positions(&state));
        let stale = offsets.extract_if(|partition, next| state.is_stale_offset(partition, next.offset));
        let stale = stale.map(|(partition, _)| partition).collect();

        // A topic that is being assigned has no confirmed ID yet, and its cached ID may be outdated.
        let id_of =
            |partition: &TopicPartition| Some((partition.topic.clone(), state.topic_id(&partition.topic)?));
        let topic_ids = offsets.keys().filter_map(id_of).collect();
        TopicOffsets { offsets, topic_ids, stale }
    }

    /// Commits the offsets of all records that `poll` has returned, and waits for the result.
    ///
    /// # Errors
    /// The same as [`Consumer::commit_offsets`].
    pub async fn commit(&self) -> Result<()> {
        self.commit_and_wait(self.offsets_to_commit(None)).await
    }

    /// Commits these offsets after any earlier commits, and waits for the result. Each offset is that of the
    /// next record to consume.
    ///
    /// # Errors
    /// - [`Error::Refused`] with `REBALANCE_IN_PROGRESS` during a rebalance: poll, then commit again.
    /// - [`Error::Refused`] with `UNKNOWN_MEMBER_ID`, `ILLEGAL_GENERATION` or `STALE_MEMBER_EPOCH` if the
    ///   consumer is no longer a member.
    /// - [`Error::TimedOut`] after `api_timeout`.
    /// - [`Error::Invalid`] without a `group.id`, or for a negative offset.
    /// - [`Error::Invalid`] for an offset in a topic that was re-created while this consumer read it, unless
    ///   the consumer has reached that offset in the new topic. The other offsets are committed.
    pub async fn commit_offsets(&self, offsets: HashMap<TopicPartition, OffsetAndMetadata>) -> Result<()> {
        check_not_negative(&offsets)?;
        self.commit_and_wait(self.offsets_to_commit(Some(offsets))).await
    }

    async fn commit_and_wait(&self, offsets: TopicOffsets) -> Result<()> {
        let group_runtime = self.group_runtime.as_ref().ok_or_else(no_group)?;
        let deadline = Instant::now() + self.options.client.api_timeout;
        group_runtime.commit(offsets, Some(deadline), false).await.unwrap_or(Err(Error::Closed))
    }

    /// Commits these offsets without waiting and without retries. `then` receives the result on another task,
    /// or [`Error::Closed`] if the consumer is dropped first. Commits are sent in call order.
    ///
    /// # Errors
    /// [`Error::Invalid`] without a `group.id`, or for a negative offset.
    pub fn commit_async(
        &self,
        offsets: HashMap<TopicPartition, OffsetAndMetadata>,
        then: impl FnOnce(Result<()>) + Send + 'static,
    ) -> Result<()> {
        let group_runtime = self.group_runtime.as_ref().ok_or_else(no_group)?;
        check_not_negative(&offsets)?;
        group_runtime.queue(self.offsets_to_commit(Some(offsets)), None, false, CommitCallback::new(then));
        Ok(())
    }

    /// Returns the group's committed offset for each partition, or `None` for a partition without one.
    ///
    /// # Errors
    /// [`Error::Invalid`] without a `group.id`. Also fails if the coordinator returns an error or does not
    /// respond in time.
    pub async fn committed(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<HashMap<TopicPartition, Option<OffsetAndMetadata>>> {
        let group = &self.group_runtime.as_ref().ok_or_else(no_group)?.group;
        let attempt = || group.fetch_committed_once(&self.cluster, partitions);
        self.cluster.retry("asking for committed offsets", attempt).await
    }

    /// Returns the consumer's group membership, or `None` without a `group.id`.
    pub fn group_metadata(&self) -> Option<GroupMetadata> {
        self.group_runtime
            .as_ref()
            .map(|group_runtime| group_runtime.group.metadata(group_runtime.subscribed))
    }

    /// Triggers a rebalance of a classic group. Does nothing under the consumer protocol.
    ///
    /// # Errors
    /// [`Error::Invalid`] without a `group.id`.
    pub fn enforce_rebalance(&mut self, reason: &str) -> Result<()> {
        let group_runtime = self.group_runtime.as_ref().ok_or_else(no_group)?;
        group_runtime.group.update_member(|member| member.rejoin(reason));
        Ok(())
    }

    /// Suspends the poll timer until the returned guard is dropped.
    pub(super) fn enter_poll(&self) -> PollGuard {
        let group_runtime = self.group_runtime.as_ref().filter(|group_runtime| group_runtime.subscribed);
        let group = group_runtime.map(|group_runtime| group_runtime.group.clone());
        if let Some(group) = &group {
            group.update_member(|member| member.application().enter_poll());
        }
        PollGuard(group)
    }

    /// Runs the pending rebalance events. Returns false if `deadline` passes while waiting for the commit
    /// that precedes a revocation.
    pub(super) async fn run_rebalance_events(&mut self, deadline: Instant) -> Result<bool> {
        let Some(group_runtime) =
            self.group_runtime.as_ref().filter(|group_runtime| group_runtime.subscribed)
        else {
            return Ok(true);
        };

        let group = group_runtime.group.clone();
        let mut listener_result = Ok(());
        while let Some((event_id, event)) = group.with_member(|member| member.application().next()) {
            let revoked = matches!(event, RebalanceEvent::Revoke(_));
            if revoked && !self.commit_before_revocation(deadline).await {
                return listener_result.map(|()| false);
            }

            // New partitions are added before the listener runs and revoked ones are removed after it, so that the
            // listener can seek in the former and commit the latter.
            if let RebalanceEvent::Assign(partitions) = &event {
                self.change_partitions(|all| all.extend(partitions.iter().cloned()));
            }

            // The poll timer runs during the callback, because that time is the application's.
            group.update_member(|member| member.application().leave_poll(Instant::now()));
            let result = self.invoke_listener(&event).await;

            if let RebalanceEvent::Revoke(partitions) | RebalanceEvent::Lose(partitions) = &event {
                self.change_partitions(|all| all.retain(|partition| !partitions.contains(partition)));
            }
            group.update_member(|member| {
                member.application().enter_poll();
                member.application().complete_event(event_id);
            });
            listener_result = listener_result.and(result);
        }

        // A listener's error is returned only now, so that it does not keep the remaining events from running.
        listener_result?;
        group.with_member(|member| member.failure()).map_or(Ok(true), Err)
    }

    /// Edits the list of assigned partitions. A new partition starts at its committed offset.
    fn change_partitions(&self, change: impl FnOnce(&mut Vec<TopicPartition>)) {
        let mut state = self.shared.state();
        let mut all = state.partitions.keys().cloned().collect();
        change(&mut all);
        all.iter().for_each(|partition| self.cluster.track(&partition.topic));
        state.assign(all, Position::Committed);
        drop(state);
        self.shared.wakeup.notify_one();
    }

    async fn invoke_listener(&mut self, event: &RebalanceEvent) -> Result<()> {
        let listener = self.group_runtime.as_ref().and_then(|group_runtime| group_runtime.listener.clone());
        let Some(listener) = listener else { return Ok(()) };
        // A consumer call from inside the listener does not invoke the listener recursively.
        let Ok(mut listener) = listener.try_lock() else { return Ok(()) };
        let list = |partitions: &BTreeSet<_>| partitions.iter().cloned().collect::<Vec<_>>();
        match event {
            RebalanceEvent::Revoke(partitions) => listener.revoked(self, &list(partitions)).await,
            RebalanceEvent::Lose(partitions) => listener.lost(self, &list(partitions)).await,
            RebalanceEvent::Assign(partitions) => listener.assigned(self, &list(partitions)).await,
        }
    }
}

/// Returns the position of each partition that has one, as an offset to commit.
fn positions(state: &SubscriptionState) -> Offsets {
    let position = |(partition, assigned): (&TopicPartition, &TopicPartitionState)| {
        let Position::At(offset) = assigned.position else { return None };
        let leader_epoch = assigned.position_epoch;
        Some((partition.clone(), OffsetAndMetadata { leader_epoch, ..OffsetAndMetadata::new(offset) }))
    };
    state.partitions.iter().filter_map(position).collect()
}

fn check_not_negative(offsets: &Offsets) -> Result<()> {
    match offsets.values().find(|committed| committed.offset.0 < 0) {
        Some(committed) => Err(Error::Invalid(format!("Invalid offset: {}", committed.offset))),
        None => Ok(()),
    }
}

pub(super) fn mixed_subscription_error() -> Error {
    Error::Invalid("Subscription to topics, partitions and pattern are mutually exclusive".to_owned())
}

fn no_group() -> Error {
    let text = "To use the group management or offset commit APIs, you must provide a valid group.id in the \
                consumer configuration.";
    Error::Invalid(text.to_owned())
}
