//! A source task's producer: plain, or transactional with the source offsets in the same transaction
//! (KIP-618).
//!
//! Invariant: with transactions, `read_committed` consumers see records and their source offsets atomically,
//! unless the records go to another cluster than the offsets.

use std::time::Duration;

use client::{Cluster, Delivery, Producer, Record, RecordMetadata, TransactionError, TransactionalProducer};
use tokio::time::Instant;

use super::client_configs;
use super::error_tolerance_and_dlq::is_record_error;
use super::task::Task;
use crate::error::{Error, Result};
use crate::{Properties, TopicIdentity};

/// How long a broker may take to learn of the offsets topic.
const TOPIC_WAIT: Duration = Duration::from_secs(2);

#[expect(clippy::large_enum_variant, reason = "a transactional task has a transactional id")]
pub(super) enum SourceProducer {
    Plain(Producer),
    Transactional(TransactionalProducer),
}

impl SourceProducer {
    /// Creates the task's producer. With transactions, all earlier instances of the task are fenced when it
    /// returns.
    pub(super) async fn open(task: &Task) -> Result<Self> {
        let setup = &task.setup;
        let client_id = format!("connector-producer-{}", setup.id);
        let options = client_configs::producer(&setup.worker, &setup.connector, &client_id)?;
        let Some(fence) = &setup.fence else { return Ok(Self::Plain(options.build().await?)) };

        // The configuration is checked only after the producer has its epoch, because newer tasks may have started in
        // between.
        fence.raise().await?;
        let producer = options.transactional(fence.transactional_id()).await.map_err(transaction_error)?;
        if !fence.is_current().await? {
            return Err(Error::retriable("the task's configuration has been superseded"));
        }
        Ok(Self::Transactional(producer))
    }

    pub(super) fn cluster(&self) -> &Cluster {
        match self {
            Self::Plain(producer) => producer.cluster(),
            Self::Transactional(producer) => producer.cluster(),
        }
    }

    /// Returns whether a transaction can include the source offsets. It cannot if the producer is directed to another
    /// cluster.
    pub(super) async fn reaches_offsets(&self, task: &Task) -> Result<bool> {
        if !self.is_transactional() {
            return Ok(false);
        }
        let worker = task.setup.worker.for_itself()?;
        let (own, target) = (client_configs::admin(&worker, &Properties::new())?, self.cluster());
        if own.bootstrap_servers == target.options().bootstrap_servers {
            return Ok(true);
        }

        // Different addresses may still lead to the same cluster, which the identity of the offsets topic shows.
        let topic = worker.originals().get("offset.storage.topic").map_or("", |name| name.trim());
        let identity = TopicIdentity::fetch(own.admin().await?.cluster(), topic).await?;
        match target.topic(topic, false, Instant::now() + TOPIC_WAIT).await {
            Ok(_) if TopicIdentity::of(target, topic) == Some(identity) => return Ok(true),
            Ok(_) | Err(client::Error::TimedOut(_)) => {}
            Err(error) => return Err(error.into()),
        }

        let cause = "the producer's bootstrap.servers is not the cluster that stores the offsets";
        if task.config.string("exactly.once.support").eq_ignore_ascii_case("required") {
            return Err(Error::config(format!("exactly.once.support=required cannot be met: {cause}")));
        }
        tracing::warn!(task = %task.setup.id, "a crash can repeat the last transaction: {cause}");
        Ok(false)
    }

    /// Whether records are sent in transactions.
    pub(super) fn is_transactional(&self) -> bool {
        matches!(self, Self::Transactional(_))
    }

    /// Begins a transaction unless one is open.
    async fn begin(producer: &mut TransactionalProducer) -> Result<()> {
        if producer.current().is_none() {
            producer.begin().await.map_err(transaction_error)?;
        }
        Ok(())
    }

    /// Sends a record, and returns the future of its delivery.
    pub(super) async fn send(&mut self, record: Record) -> Result<Delivery> {
        match self {
            Self::Plain(producer) => Ok(producer.send(record).await?),
            Self::Transactional(producer) => {
                Self::begin(producer).await?;
                let mut transaction = producer.current().expect("a transaction is open");
                transaction.send(record).await.map_err(transaction_error)
            }
        }
    }

    /// Sends a record, and reports its delivery to a callback. A transaction can commit without an invalid record that `is_skippable`.
    pub(super) async fn send_then(
        &mut self,
        record: Record,
        is_skippable: bool,
        delivered: impl FnOnce(client::error::Result<RecordMetadata>) + Send + 'static,
    ) -> Result<()> {
        match self {
            Self::Plain(producer) => Ok(producer.send_then(record, delivered).await?),
            Self::Transactional(producer) => {
                Self::begin(producer).await?;
                let mut transaction = producer.current().expect("a transaction is open");
                if is_skippable {
                    transaction.send_skippable(record, delivered).await.map_err(transaction_error)
                } else {
                    transaction.send_then(record, delivered).await.map_err(transaction_error)
                }
            }
        }
    }

    /// Waits for the records in flight.
    pub(super) async fn flush(&mut self) {
        match self {
            Self::Plain(producer) => producer.flush().await,
            Self::Transactional(producer) => {
                if let Some(mut transaction) = producer.current() {
                    transaction.flush().await;
                }
            }
        }
    }

    /// Commits or aborts the open transaction.
    pub(super) async fn end(&mut self, commit: bool) -> Result<()> {
        let Self::Transactional(producer) = self else { return Ok(()) };
        let Some(mut transaction) = producer.current() else { return Ok(()) };
        let ended = if commit { transaction.commit().await } else { transaction.abort().await };
        ended.map_err(transaction_error)
    }
}

/// Converts any transaction error alike, because the task restarts with a new producer epoch in every case.
fn transaction_error(error: TransactionError) -> Error {
    let (TransactionError::Retriable(error)
    | TransactionError::Abortable(error)
    | TransactionError::Fatal(error)) = error;
    produce_error(error).within("a transaction failed")
}

/// Converts a producer's error. A refused record is a data error, because it would be refused again after a restart.
pub(super) fn produce_error(error: client::Error) -> Error {
    if is_record_error(&error) { Error::data(error.to_string()) } else { error.into() }
}
