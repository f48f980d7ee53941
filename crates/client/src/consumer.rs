//! The consumer: reads manually assigned partitions, or the partitions that a consumer group assigns to it.
//!
//! ```text
//! poll ──► subscription state (prefetched records) ◄── fetcher task ──► leaders, one fetch session each
//!  └─────► group (rebalances, offset commits) ◄─────── group tasks ───► group coordinator
//! ```
//! Between two seeks, `poll` returns each record of a partition once, in offset order. If a topic is deleted
//! and created again, the consumer logs that and continues at the start of the new one, or as `by_duration`
//! specifies; under `auto.offset.reset=none`, `poll` returns an error.
//!
//! ```no_run
//! use client::{AutoOffsetReset, Consumer};
//! use std::time::Duration;
//!
//! # async fn example() -> Result<(), client::Error> {
//! let options = Consumer::builder("127.0.0.1:9092").group_id("billing").auto_commit(false);
//! let mut consumer = options.auto_offset_reset(AutoOffsetReset::Earliest).build().await?;
//! consumer.subscribe(["readings", "tariffs"])?;
//! for _ in 0..1000 {
//!     for record in consumer.poll(Duration::from_secs(1)).await? {
//!         println!("{}-{}@{}: {:?}", record.topic, record.partition, record.offset, record.value);
//!     }
//!     consumer.commit().await?;
//! }
//! consumer.close().await
//! # }
//! ```

pub(crate) mod completed_fetch;
mod fetch_request;
mod fetch_session;
mod fetcher;
mod group;
mod offset_reset;
mod options;
mod subscribe_and_commit;
mod subscription_state;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{Offset, TopicId};
use base::sync::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::task::AbortHandle;
use tokio::time::{Instant, timeout_at};

pub use group::{
    Assignor, GroupMetadata, GroupOptions, GroupProtocol, ListenerFuture, Membership, OffsetAndMetadata,
    RebalanceListener,
};
pub use offset_reset::AutoOffsetReset;
pub use options::{ConsumerOptions, IsolationLevel};

use crate::admin::{ListedOffset, OffsetSpec, list_offsets};
use crate::boxed::BoxFuture;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::options::MAX_DURATION;
use crate::record::{ConsumerRecord, TopicPartition};
use fetcher::Fetcher;
use group::Group;
use subscribe_and_commit::{GroupRuntime, mixed_subscription_error};
use subscription_state::{Position, SubscriptionState, TopicPartitionState, no_position};

/// A Kafka consumer. A background task prefetches records for [`Consumer::poll`] until the consumer is
/// dropped.
pub struct Consumer {
    cluster: Cluster,
    options: ConsumerOptions,
    shared: Arc<Shared>,
    task: AbortHandle,
    group_runtime: Option<GroupRuntime>,
}

/// The state that the consumer shares with its background tasks.
struct Shared {
    cluster: Cluster,
    auto_offset_reset: AutoOffsetReset,
    state: Mutex<SubscriptionState>,
    /// Wakes the fetcher after a change to the assignment, a position or the free buffer space.
    wakeup: Notify,
    /// Wakes the application when records, positions, errors or rebalance events arrive.
    application_wakeup: Notify,
}

impl Shared {
    /// Locks the state, after resetting the positions in topics that the cached metadata shows as re-created.
    fn state(&self) -> MutexGuard<'_, SubscriptionState> {
        let mut state = self.state.lock();
        if state.on_metadata(&self.cluster.metadata(), self.auto_offset_reset) {
            self.wakeup.notify_one();
            self.application_wakeup.notify_waiters();
        }
        state
    }
}

impl Consumer {
    /// Returns options with Kafka's defaults. Call [`ConsumerOptions::build`] to connect.
    pub fn builder(bootstrap_servers: &str) -> ConsumerOptions {
        ConsumerOptions::new(bootstrap_servers)
    }

    pub(crate) fn start(
        crate::Secured { mut options, security, .. }: crate::Secured<ConsumerOptions>,
    ) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            options.group.validate()?;
            options.clamp_durations();

            let cluster = security.attach(options.client.clone()).connect().await?;
            let group = Group::new(&cluster, &options).await?.map(Arc::new);
            let shared = Arc::new(Shared {
                cluster: cluster.clone(),
                auto_offset_reset: options.auto_offset_reset,
                state: Mutex::default(),
                wakeup: Notify::new(),
                application_wakeup: Notify::new(),
            });

            let fetcher = Fetcher::new(cluster.clone(), options.clone(), shared.clone(), group.clone());
            let task = tokio::spawn(fetcher.run()).abort_handle();
            let interval = options.group.auto_commit_interval;
            let group_runtime = group.map(|group| GroupRuntime::start(&cluster, group, &shared, interval));
            Ok(Self { cluster, options, shared, task, group_runtime })
        })
    }

    /// Returns the cluster handle that this consumer uses.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns all partitions of a topic. Waits up to `api_timeout` for a topic that does not exist yet.
    ///
    /// # Errors
    /// The same as [`Cluster::topic`].
    pub async fn partitions_of(&self, topic: &str) -> Result<Vec<TopicPartition>> {
        let deadline = Instant::now() + self.options.client.api_timeout;
        let topic = self.cluster.topic(topic, false, deadline).await?;
        let all = topic.partitions.iter();
        Ok(all.map(|row| TopicPartition { topic: topic.name.clone(), partition: row.index }).collect())
    }

    /// Replaces the manual assignment. Partitions that stay assigned keep their positions. Unless a seek
    /// follows, a new partition starts at the committed offset of `group.id`, or else as `auto.offset.reset`
    /// specifies.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty topic name, and after [`Consumer::subscribe`].
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = TopicPartition>) -> Result<()> {
        if self.group_runtime.as_ref().is_some_and(|group_runtime| group_runtime.subscribed) {
            return Err(mixed_subscription_error());
        }

        let partitions: Vec<_> = partitions.into_iter().collect();
        for partition in &partitions {
            if partition.topic.is_empty() {
                return Err(Error::Invalid(
                    "Topic partitions to assign to cannot have null or empty topic".to_owned(),
                ));
            }
            self.cluster.track(&partition.topic);
        }

        let position = match self.options.auto_offset_reset.spec() {
            _ if self.group_runtime.is_some() => Position::Committed,
            Some(spec) => Position::Unresolved(spec),
            None => Position::Missing,
        };

        let mut state = self.shared.state();
        state.assign(partitions, position);
        state.forget_unassigned_topics();
        drop(state);
        self.shared.wakeup.notify_one();
        Ok(())
    }

    /// Returns the assigned partitions, sorted.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.shared.state().partitions.keys().cloned().collect()
    }

    /// Sets the offset of the next record that `poll` returns for the partition.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a negative offset or a partition that is not assigned.
    pub fn seek(&mut self, partition: &TopicPartition, offset: Offset) -> Result<()> {
        if offset.0 < 0 {
            return Err(Error::Invalid("seek offset must not be a negative number".to_owned()));
        }
        self.shared.state().seek(partition, Position::At(offset))?;
        self.shared.wakeup.notify_one();
        Ok(())
    }

    /// Returns the ID of the topic that the partition's last polled records came from.
    pub(crate) fn polled_topic_id(&self, partition: &TopicPartition) -> Option<TopicId> {
        self.shared.state().partitions.get(partition)?.returned_topic_id
    }

    /// Seeks to `offset`, unless the partition is not assigned or its topic no longer has the ID `id`, which means
    /// that the topic was re-created.
    pub(crate) fn seek_in_topic(&mut self, partition: &TopicPartition, id: Option<TopicId>, offset: Offset) {
        let mut state = self.shared.state();
        let is_replaced =
            matches!((id, state.topic_id(&partition.topic)), (Some(old), Some(new)) if old != new);
        if !is_replaced && state.seek(partition, Position::At(offset)).is_ok() {
            self.shared.wakeup.notify_one();
        }
    }

    /// Seeks to the log start offset of the given partitions, or of all assigned partitions if the slice is
    /// empty.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a partition that is not assigned.
    pub fn seek_to_beginning(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.seek_to(partitions, OffsetSpec::Earliest)
    }

    /// Seeks to the end of the given partitions, or of all assigned partitions if the slice is empty. The
    /// offset is looked up in the background; call [`Consumer::position`] to wait for it.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a partition that is not assigned.
    pub fn seek_to_end(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.seek_to(partitions, OffsetSpec::Latest)
    }

    fn seek_to(&mut self, partitions: &[TopicPartition], spec: OffsetSpec) -> Result<()> {
        let all = self.assignment();
        let mut state = self.shared.state();
        for partition in if partitions.is_empty() { &all } else { partitions } {
            state.seek(partition, Position::Unresolved(spec))?;
        }
        drop(state);
        self.shared.wakeup.notify_one();
        Ok(())
    }

    /// Stops fetching and returning records of these partitions until [`Consumer::resume`].
    ///
    /// # Errors
    /// [`Error::Invalid`] for a partition that is not assigned.
    pub fn pause(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let mut state = self.shared.state();
        partitions
            .iter()
            .try_for_each(|partition| state.assigned(partition).map(|assigned| assigned.paused = true))
    }

    /// Resumes partitions that [`Consumer::pause`] paused.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a partition that is not assigned.
    pub fn resume(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        let mut state = self.shared.state();
        partitions
            .iter()
            .try_for_each(|partition| state.assigned(partition).map(|assigned| assigned.paused = false))?;
        drop(state);
        self.shared.wakeup.notify_one();
        Ok(())
    }

    /// Returns the offset of the next record that `poll` will return for the partition, waiting until it is
    /// known.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the partition is not assigned or has no position; [`Error::TimedOut`] after
    /// `api_timeout`.
    pub async fn position(&self, partition: &TopicPartition) -> Result<Offset> {
        let time = self.options.client.api_timeout;
        let deadline = Instant::now() + time;
        loop {
            // The wakeup is registered before the state is read, so that no notification in between is missed.
            let application_wakeup = self.shared.application_wakeup.notified();
            {
                let mut state = self.shared.state();
                let assigned = state.assigned(partition)?;
                match (assigned.position, &assigned.error) {
                    (Position::At(offset), _) => return Ok(offset),
                    (_, Some(error)) => return Err(error.clone()),
                    (Position::Missing, None) => return Err(no_position(partition)),
                    (Position::Unresolved(_) | Position::Committed, None) => {}
                }
            }

            if timeout_at(deadline, application_wakeup).await.is_err() {
                return Err(Error::TimedOut(format!(
                    "Timeout of {} ms expired before the position for partition {partition} could be determined",
                    time.as_millis()
                )));
            }
        }
    }

    /// Returns the partition's high watermark from the latest Fetch response, or `None` before the first one.
    pub fn high_watermark(&self, partition: &TopicPartition) -> Option<Offset> {
        let state = self.shared.state();
        let known = state.partitions.get(partition)?.high_watermark;
        (known != Offset::NONE).then_some(known)
    }

    /// Returns the distance from the position to the high watermark, or to the last stable offset under
    /// `read_committed`, as of the latest Fetch response. Returns `None` while either is unknown.
    pub fn lag(&self, partition: &TopicPartition) -> Option<i64> {
        let state = self.shared.state();
        let assigned = state.partitions.get(partition)?;
        let end = match self.options.isolation_level {
            IsolationLevel::ReadUncommitted => assigned.high_watermark,
            IsolationLevel::ReadCommitted => assigned.last_stable_offset,
        };
        let Position::At(offset) = assigned.position else { return None };
        (end != Offset::NONE).then_some((end.0 - offset.0).max(0))
    }

    /// Returns the next records as soon as any are available, or an empty vector after `timeout`.
    ///
    /// For a group member this call also runs rebalances and auto-commits. A member that does not poll within
    /// `max.poll.interval.ms` loses its partitions.
    ///
    /// # Errors
    /// - A partition error: a non-retriable error code, corrupt data, or, under `auto.offset.reset=none`, a
    ///   missing or out-of-range position or a re-created topic. It is returned again until a seek, or until
    ///   the partition is unassigned.
    /// - A fatal group error. It is returned again until the next [`Consumer::subscribe`].
    /// - An error from the [`RebalanceListener`].
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ConsumerRecord>> {
        let deadline = Instant::now() + timeout.min(MAX_DURATION);
        let shared = self.shared.clone();
        let _polling = self.enter_poll();
        loop {
            // The wakeup is registered before the state is read, so that no notification in between is missed.
            let application_wakeup = shared.application_wakeup.notified();
            if !self.run_rebalance_events(deadline).await? {
                return Ok(Vec::new());
            }

            let commit_at = self.maybe_auto_commit();
            let records = shared.state().take(self.options.max_poll_records)?;
            // The fetcher is woken even if no record is returned, because skipping aborted records also frees buffer
            // space.
            shared.wakeup.notify_one();
            if !records.is_empty() {
                return Ok(records);
            }

            let wake = commit_at.map_or(deadline, |at| at.min(deadline));
            if timeout_at(wake, application_wakeup).await.is_err() && Instant::now() >= deadline {
                return Ok(Vec::new());
            }
        }
    }

    /// Bounds the memory for records from producers that are not trusted. A batch that decompresses to more than
    /// `bytes` fails its partition, as a corrupt batch does. A poll returns once its records add up to an eighth of
    /// `bytes`.
    pub fn limit_decompression(&self, bytes: usize) {
        self.shared.state().decompression_limit = Some(bytes);
    }

    /// Returns each failed partition with its position and the error that [`Consumer::poll`] reports for it.
    /// Seek past a corrupt record to continue.
    pub fn failures(&self) -> Vec<(TopicPartition, Offset, Error)> {
        let state = self.shared.state();
        let failed = |(partition, assigned): (&TopicPartition, &TopicPartitionState)| {
            assigned.error.clone().map(|error| (partition.clone(), assigned.offset(), error))
        };
        state.partitions.iter().filter_map(failed).collect()
    }

    /// Returns, for each partition, the first offset whose timestamp is at or after the given one, or `None`
    /// if there is no such record.
    ///
    /// # Errors
    /// If a partition's leader returns an error or does not respond in time.
    pub async fn offsets_for_times(
        &self,
        times: &[(TopicPartition, i64)],
    ) -> Result<HashMap<TopicPartition, Option<ListedOffset>>> {
        let requested: Vec<_> =
            times.iter().map(|(partition, time)| (partition.clone(), OffsetSpec::Timestamp(*time))).collect();
        let listed = self.list(&requested).await?;
        let if_found = |listed: ListedOffset| (listed.offset != Offset::NONE).then_some(listed);
        Ok(listed.into_iter().map(|(partition, listed)| (partition, if_found(listed))).collect())
    }

    /// Returns the log start offset of each partition.
    ///
    /// # Errors
    /// If a partition's leader returns an error or does not respond in time.
    pub async fn beginning_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<HashMap<TopicPartition, Offset>> {
        self.offsets(partitions, OffsetSpec::Earliest).await
    }

    /// Returns each partition's high watermark, or its last stable offset under `read_committed`.
    ///
    /// # Errors
    /// If a partition's leader returns an error or does not respond in time.
    pub async fn end_offsets(
        &self,
        partitions: &[TopicPartition],
    ) -> Result<HashMap<TopicPartition, Offset>> {
        self.offsets(partitions, OffsetSpec::Latest).await
    }

    async fn offsets(
        &self,
        partitions: &[TopicPartition],
        spec: OffsetSpec,
    ) -> Result<HashMap<TopicPartition, Offset>> {
        let requested: Vec<_> = partitions.iter().map(|partition| (partition.clone(), spec)).collect();
        Ok(self
            .list(&requested)
            .await?
            .into_iter()
            .map(|(partition, listed)| (partition, listed.offset))
            .collect())
    }

    /// Looks up offsets under the consumer's isolation level. Fails if the lookup of any partition fails.
    async fn list(
        &self,
        requested: &[(TopicPartition, OffsetSpec)],
    ) -> Result<HashMap<TopicPartition, ListedOffset>> {
        let listed = list_offsets(&self.cluster, requested, self.options.isolation_level.code()).await?;
        listed.into_iter().map(|(partition, result)| Ok((partition, result?))).collect()
    }
}

impl Drop for Consumer {
    fn drop(&mut self) {
        self.task.abort();

        if let Some(group_runtime) = self.group_runtime.take().filter(|runtime| runtime.subscribed) {
            let group = group_runtime.group.clone();
            drop(group_runtime);
            group.leave_on_drop(self.cluster.secured_options());
        }
    }
}
