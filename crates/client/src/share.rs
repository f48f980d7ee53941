//! The consumer of a share group (KIP-932): members share partitions and acknowledge records individually.
//!
//! ```text
//! poll, commit ──► state (acquired records, queued acknowledgements) ◄── fetcher ──► leaders, one session each
//!                    ▲ assignment
//!                  membership task ──► the group's coordinator
//! ```
//! Invariants:
//! - A ShareFetch is sent only on behalf of a poll that found no buffered records, because fetching starts
//!   the records' acquisition locks. Records can still be acquired between polls: the request may be sent or
//!   answered after that poll has returned. They are buffered for a later poll, and dropped if their locks
//!   expire or their share session is lost or closed first.
//! - `commit` and `acknowledgement_results` report success only after the partition leader has confirmed the
//!   acknowledgement. After a failure, the record may be delivered again.
//!
//! The test `records_are_fetched_only_for_a_poll_and_acknowledged_with_the_next_fetch` checks both invariants in the
//! request manager, without calling these methods. That test has no poll that times out or is cancelled.
//!
//! ```no_run
//! use client::share::{AcknowledgeType, AcknowledgementMode, ShareConsumer};
//! use std::time::Duration;
//!
//! # async fn example() -> Result<(), client::Error> {
//! let options = ShareConsumer::builder("127.0.0.1:9092", "workers");
//! let mut consumer = options.acknowledgement_mode(AcknowledgementMode::Explicit).build().await?;
//! consumer.subscribe(["jobs"])?;
//! for _ in 0..1000 {
//!     for job in consumer.poll(Duration::from_secs(1)).await? {
//!         let outcome = if job.value.is_some() { AcknowledgeType::Accept } else { AcknowledgeType::Reject };
//!         consumer.acknowledge(&job, outcome)?;
//!     }
//!     for (partition, result) in consumer.commit().await {
//!         if let Err(error) = result {
//!             eprintln!("jobs of {partition} may be delivered again: {error}");
//!         }
//!     }
//! }
//! consumer.close().await
//! # }
//! ```

mod acknowledgement;
mod acquired_records;
mod fetcher;
mod membership;
mod options;
mod request_manager;
mod session;

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use base::sync::{Mutex, MutexGuard};
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};

pub use acknowledgement::{AcknowledgeType, Acknowledged};
pub use options::{AcknowledgementMode, AcquireMode, ShareConsumerOptions};

use crate::Secured;
use crate::cluster::Cluster;
use crate::error::{Error, Result};
use crate::options::{MAX_DURATION, clamp};
use crate::random::new_member_id;
use crate::record::{ConsumerRecord, TopicPartition};
use acquired_records::Delivery;
use fetcher::ShareFetchDriver;
use membership::ShareMember;
use request_manager::ShareConsumeState;

/// A record that a share consumer has acquired. Dereferences to the record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShareRecord {
    /// The record.
    pub record: ConsumerRecord,
    /// How many times the record has been delivered to the group, including this time.
    pub delivery_count: i16,
}

impl Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

/// A member of a share group. Dropping it without [`ShareConsumer::close`] discards unsent acknowledgements,
/// and logs a warning if there are any.
pub struct ShareConsumer {
    cluster: Cluster,
    options: ShareConsumerOptions,
    member_id: String,
    shared: Arc<Shared>,
    /// Passes the subscribed topics to the membership task. Dropping this sender makes the member leave its group.
    subscription: watch::Sender<BTreeSet<Arc<str>>>,
    /// The records of the last poll.
    delivery: Option<Delivery>,
    /// The task that sends requests to the leaders.
    driver: JoinSet<()>,
    /// The task that sends heartbeats to the coordinator.
    membership: JoinSet<()>,
}

/// The state that the consumer shares with its two tasks.
struct Shared {
    state: Mutex<ShareConsumeState>,
    /// Wakes the driver: the assignment, the demand for records or the queued acknowledgements changed.
    work: Notify,
    /// Wakes a poll: records or an error arrived.
    arrived: Notify,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, ShareConsumeState> {
        self.state.lock()
    }
}

/// Stops repeated fetching when a poll returns or is cancelled. One more round of fetches may still start.
struct PollGuard<'a>(&'a Shared);

impl Drop for PollGuard<'_> {
    fn drop(&mut self) {
        self.0.state().end_poll();
    }
}

impl ShareConsumer {
    /// Returns options with Kafka's defaults. Call [`ShareConsumerOptions::build`] to connect.
    pub fn builder(bootstrap_servers: &str, group_id: impl Into<String>) -> ShareConsumerOptions {
        ShareConsumerOptions::new(bootstrap_servers, group_id)
    }

    pub(crate) async fn start(
        Secured { mut options, security, .. }: Secured<ShareConsumerOptions>,
    ) -> Result<Self> {
        options.validate()?;
        options.client.clamp_durations();
        clamp([&mut options.fetch_max_wait]);
        let cluster = security.attach(options.client.clone()).connect().await?;

        let member_id = new_member_id();
        let state = Mutex::new(ShareConsumeState::new(options.clone(), member_id.clone(), cluster.backoff()));
        let shared = Arc::new(Shared { state, work: Notify::new(), arrived: Notify::new() });

        let (subscription, topics) = watch::channel(BTreeSet::new());
        let (mut driver, mut membership) = (JoinSet::new(), JoinSet::new());
        driver.spawn(ShareFetchDriver::new(cluster.clone(), &options, shared.clone()).run());
        membership.spawn(
            ShareMember::new(cluster.clone(), &options, member_id.clone(), shared.clone()).run(topics),
        );
        Ok(Self { cluster, options, member_id, shared, subscription, delivery: None, driver, membership })
    }

    /// Returns the cluster handle that this consumer uses.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// Returns the consumer's member ID.
    pub fn member_id(&self) -> &str {
        &self.member_id
    }

    /// Replaces the subscription. With no topics the member leaves its group.
    ///
    /// # Errors
    /// [`Error::Invalid`] for an empty topic name.
    pub fn subscribe<T: Into<Arc<str>>>(&mut self, topics: impl IntoIterator<Item = T>) -> Result<()> {
        let topics: BTreeSet<Arc<str>> = topics.into_iter().map(Into::into).collect();
        if topics.iter().any(|topic| topic.trim().is_empty()) {
            let text = "Topic collection to subscribe to cannot contain null or empty topic";
            return Err(Error::Invalid(text.to_owned()));
        }
        topics.iter().for_each(|topic| self.cluster.track(topic));
        self.shared.state().subscribe(topics.clone());
        self.subscription.send_replace(topics);
        Ok(())
    }

    /// Returns the assigned partitions. Other members may be assigned the same ones.
    pub fn assignment(&self) -> Vec<TopicPartition> {
        self.shared.state().assigned(&self.cluster.metadata()).0.into_values().collect()
    }

    /// Returns the acquisition lock duration that a leader last reported.
    pub fn acquisition_lock_timeout(&self) -> Option<Duration> {
        self.shared.state().lock_timeout
    }

    /// Returns a channel with the result of every acknowledgement from now on, including those that a poll
    /// sends.
    pub fn acknowledgement_results(&mut self) -> mpsc::UnboundedReceiver<Acknowledged> {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.shared.state().results = Some(sender);
        receiver
    }

    /// Sends the acknowledgements for the last poll and waits at most `time` for records. In implicit mode
    /// that accepts all records of the last poll. Renewed records are returned again, before any new ones.
    /// Cancelling a poll loses no record.
    ///
    /// # Errors
    /// [`Error::Invalid`] without a subscription, or in explicit mode if a record of the last poll is not
    /// acknowledged; [`Error::Refused`] if the group or a topic cannot be read; [`Error::Corrupt`] for
    /// corrupt records, which are released.
    pub async fn poll(&mut self, time: Duration) -> Result<Vec<ShareRecord>> {
        if self.subscription.borrow().is_empty() {
            return Err(Error::Invalid("Consumer is not subscribed to any topics.".to_owned()));
        }
        let deadline = Instant::now() + time.min(MAX_DURATION);

        // The records of the last poll, which `delivery` holds, are settled first. A renewal extends a record's
        // acquisition lock, and is sent at once so that the record can be returned again.
        self.accept_implicitly();
        if let Some(delivery) = &self.delivery {
            if delivery.has_unacknowledged() {
                let text = "All records must be acknowledged in explicit acknowledgement mode.";
                return Err(Error::Invalid(text.to_owned()));
            }
            if delivery.has_renewals() {
                self.commit().await;
            }
        }

        let renewed = self.delivery.as_mut().map(Delivery::take_renewed).unwrap_or_default();
        if !renewed.is_empty() {
            return Ok(renewed);
        }

        // While the guard lives, the fetcher may fetch for this poll. Dropping it, also on cancellation, ends that
        // demand.
        let shared = self.shared.clone();
        let _polling = PollGuard(&shared);
        loop {
            let arrived = shared.arrived.notified();
            // Queueing and polling share one critical section, so that the acknowledgements are piggybacked on
            // the next fetch.
            let taken = {
                let mut state = shared.state();
                if let Some(mut last) = self.delivery.take() {
                    state.queue(&mut last, Instant::now());
                }
                state.poll(Instant::now())
            };

            // The fetcher is woken to send the acknowledgements, and a fetch if no records were buffered.
            shared.work.notify_one();

            if let Some((delivery, records)) = taken? {
                self.delivery = Some(delivery);
                return Ok(records);
            }
            if timeout_at(deadline, arrived).await.is_err() {
                return Ok(Vec::new());
            }
        }
    }

    /// Sends explicit acknowledgements, releases all other records and leaves the group. In implicit mode,
    /// commit first to accept the records of the last poll.
    ///
    /// # Errors
    /// The first error of those acknowledgements, or of earlier ones that were still pending and whose result
    /// has no other receiver; [`Error::TimedOut`] if a leader does not respond in
    /// `request.timeout.ms`.
    pub async fn close(mut self) -> Result<()> {
        let sent = self.delivery.take().map(|mut last| self.shared.state().queue(&mut last, Instant::now()));

        // The sessions are closed before the member leaves, because closing sends the last acknowledgements.
        self.shared.state().close();
        self.shared.work.notify_one();
        let time = self.options.client.request_timeout;
        let closed = timeout(time, self.driver.join_next()).await;

        // Dropping the sender makes the member leave.
        self.subscription = watch::Sender::default();
        if timeout(time, self.membership.join_next()).await.is_err() {
            tracing::warn!(group = self.options.group_id, "timed out leaving the share group");
        }

        if closed.is_err() {
            return Err(Error::TimedOut(format!(
                "Timed out after {} ms closing share sessions",
                time.as_millis()
            )));
        }
        sent.into_iter()
            .flatten()
            .try_for_each(|(_, mut result)| result.try_recv().unwrap_or(Err(Error::Closed)))?;
        self.shared.state().close_error.take().map_or(Ok(()), Err)
    }
}

impl Drop for ShareConsumer {
    fn drop(&mut self) {
        let unsent = self.delivery.as_mut().map(Delivery::take_ranges).unwrap_or_default();
        let has_unsent = unsent.iter().flat_map(|(_, _, ranges)| ranges).any(|range| range.outcome.is_some());
        if has_unsent || self.shared.state().has_pending_acknowledgements() {
            tracing::warn!(
                group = self.options.group_id,
                "a share consumer was dropped with unconfirmed acknowledgements: records may be redelivered"
            );
        }
    }
}
