//! State that is stored in a topic: [`Reader`] replays it, and [`Journal`] adds a fenced writer.

mod internal_topics;
mod journal;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use client::call::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use client::{Consumer, ConsumerOptions, Error, IsolationLevel, Secured, TopicPartition};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

pub use internal_topics::{InternalTopic, check_not_internal};
pub use journal::{Entry, Journal, JournalOptions, Replay, Shared};

/// The next offset of each partition.
pub type Positions = HashMap<TopicPartition, i64>;

/// Transaction markers advance a position without ending a poll, so a waiter wakes the reader this often.
const WAKE_INTERVAL: Duration = Duration::from_millis(20);

/// Replays the committed records of a topic from its start, and follows it until dropped.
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
        consumer.assign(partitions)?;
        consumer.seek_to_beginning(&[])?;
        let ((sender, positions), wake) = (watch::channel(Positions::new()), Arc::new(Notify::new()));
        let task = tokio::spawn(follow(consumer, replay, sender, wake.clone())).abort_handle();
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

async fn follow(
    mut consumer: Consumer,
    mut replay: Replay,
    positions: watch::Sender<Positions>,
    wake: Arc<Notify>,
) {
    loop {
        let polled = tokio::select! {
            polled = consumer.poll(Duration::from_secs(3600)) => polled,
            () = wake.notified() => consumer.poll(Duration::ZERO).await,
        };
        crate::panics::failpoint("replay");
        match polled {
            Ok(records) => {
                for record in &records {
                    if let Some(key) = &record.key {
                        replay(record.offset.0, key, record.value.as_ref());
                    }
                }
                positions.send_replace(
                    consumer
                        .consumed()
                        .into_iter()
                        .map(|(partition, next)| (partition, next.offset.0))
                        .collect(),
                );
            }
            Err(error) => {
                tracing::warn!(%error, "cannot read a state topic");
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
        }
    }
}

/// Checks that a topic is not the read-only copy of another cluster's. Without DescribeConfigs on it, only a write finds out.
///
/// # Errors
/// POLICY_VIOLATION if it is, or the cluster cannot be reached.
pub async fn check_writable(admin: &client::Admin, topic: &str) -> Result<(), Error> {
    const MIRROR: &str = "ottla.mirror";
    let resource = DescribeConfigsResource {
        resource_type: client::admin::ResourceType::Topic.number(),
        resource_name: topic.to_owned(),
        configuration_keys: Some(vec![MIRROR.to_owned()]),
    };
    let (cluster, request) =
        (admin.cluster(), DescribeConfigsRequest { resources: vec![resource], ..Default::default() });
    let response = cluster.retry("describing a topic", || cluster.call_any(&request)).await?;
    if response.results.iter().flat_map(|result| &result.configs).any(|config| config.name == MIRROR) {
        let message = format!(
            "The topic {topic} is a read-only mirror. Use this service at its source, or promote the topic."
        );
        return Err(Error::refused(base::error_code::ErrorCode::POLICY_VIOLATION, Some(message)));
    }
    Ok(())
}
