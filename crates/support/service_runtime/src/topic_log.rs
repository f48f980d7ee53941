//! State that is stored in a topic: [`Reader`] replays it, and [`Journal`] adds a fenced writer.

mod internal_topics;
mod journal;
mod mirrored;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::ids::TopicId;
use client::{Cluster, Consumer, ConsumerOptions, Error, IsolationLevel, Secured, TopicPartition};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

pub use internal_topics::{InternalTopic, check_not_internal};
pub use journal::{Entry, Journal, JournalOptions, Replay, Shared};
pub use mirrored::check_writable;

/// The next offset of each partition.
pub type Positions = HashMap<TopicPartition, i64>;

/// Transaction markers advance a position without ending a poll, so a waiter wakes the reader this often.
const WAKE_INTERVAL: Duration = Duration::from_millis(20);

/// How often an idle reader looks at its cached metadata.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);

/// Replays the committed records of a topic from its start, and follows it until dropped.
///
/// If the topic is replaced or truncated, the replayed state is stale: the reader stops, and a supervised service restarts.
#[derive(Debug)]
pub struct Reader {
    positions: watch::Receiver<Positions>,
    wake: Arc<Notify>,
    task: AbortHandle,
}

impl Reader {
    /// Starts reading on the current runtime.
    ///
    /// # Errors
    /// If the cluster or the topic is unavailable.
    pub async fn start(
        mut options: Secured<ConsumerOptions>,
        topic: &str,
        replay: Replay,
    ) -> Result<Self, Error> {
        options.group.group_id = None;
        options.isolation_level = IsolationLevel::ReadCommitted;
        let mut consumer = options.build().await?;
        let partitions = consumer.partitions_of(topic).await?;
        let identity = TopicIdentity::new(consumer.cluster(), topic);
        consumer.assign(partitions)?;

        // An empty list stands for all assigned partitions.
        consumer.seek_to_beginning(&[])?;

        let ((sender, positions), wake) = (watch::channel(Positions::new()), Arc::new(Notify::new()));
        let truncated = mirrored::watch_truncation(consumer.cluster().clone(), topic.to_owned()).await?;
        let task_wake = wake.clone();
        let task = tokio::spawn(async move {
            let change = tokio::select! {
                () = follow(consumer, &identity, replay, sender, task_wake) => "replaced",
                () = identity.replaced() => "replaced",
                () = truncated => "truncated by a mirror",
            };
            tracing::warn!(
                topic = identity.name,
                "the state topic was {change}, so this service must restart"
            );

            // This ends the service's run, so that its supervisor starts it again with fresh state.
            crate::supervisor::report_stale_state();
        })
        .abort_handle();
        Ok(Self { positions, wake, task })
    }

    /// Waits until all records below these offsets are replayed.
    ///
    /// # Errors
    /// If the reader has stopped.
    pub async fn wait_for(&self, ends: &Positions) -> Result<(), Error> {
        let mut positions = self.positions.clone();
        loop {
            let reached = positions
                .wait_for(|now| ends.iter().all(|(partition, end)| now.get(partition).unwrap_or(&0) >= end));
            match tokio::time::timeout(WAKE_INTERVAL, reached).await {
                Ok(reached) => return reached.map(drop).map_err(|_| Error::Closed),
                Err(_) => self.wake.notify_one(),
            }
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The topic that a reader has begun to replay.
struct TopicIdentity {
    cluster: Cluster,
    name: String,
    id: Option<TopicId>,
}

impl TopicIdentity {
    fn new(cluster: &Cluster, name: &str) -> Self {
        Self { cluster: cluster.clone(), name: name.to_owned(), id: cached_id(cluster, name) }
    }

    /// Whether the consumer has seen another topic of this name.
    fn is_replaced(&self) -> bool {
        self.id.zip(cached_id(&self.cluster, &self.name)).is_some_and(|(first, current)| first != current)
    }

    async fn replaced(&self) {
        while !self.is_replaced() {
            tokio::time::sleep(WATCH_INTERVAL).await;
        }
    }
}

fn cached_id(cluster: &Cluster, name: &str) -> Option<TopicId> {
    cluster.metadata().topics.get(name).map(|topic| topic.id).filter(|id| *id != TopicId::ZERO)
}

/// Replays the consumer's records and publishes its positions. Returns once the topic has been replaced, so that no
/// record of the new topic is replayed. `wake` interrupts the long poll, so that the positions are published at once.
/// Records without a key are skipped.
async fn follow(
    mut consumer: Consumer,
    identity: &TopicIdentity,
    mut replay: Replay,
    positions: watch::Sender<Positions>,
    wake: Arc<Notify>,
) {
    loop {
        let polled = tokio::select! {
            polled = consumer.poll(Duration::from_secs(3600)) => polled,
            () = wake.notified() => consumer.poll(Duration::ZERO).await,
        };

        // `failpoint` lets a test plant a panic here.
        crate::panics::failpoint("replay");
        if identity.is_replaced() {
            return;
        }

        match polled {
            Ok(records) => {
                for record in &records {
                    if let Some(key) = &record.key {
                        replay(record.offset.0, key, record.value.as_ref());
                    }
                }
                let consumed = consumer.consumed().into_iter();
                positions
                    .send_replace(consumed.map(|(partition, next)| (partition, next.offset.0)).collect());
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read a state topic");
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
    }
}
