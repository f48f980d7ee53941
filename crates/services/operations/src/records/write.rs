//! Produces records and accounts for each.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use client::{
    Admin, Compression, CompressionType, Delivery, Producer, Record, RecordMetadata, Transaction,
    TransactionError, TransactionalProducer,
};
use tokio::time::Instant;

use crate::{Error, ErrorKind, Result, Session, offset_snapshot};

/// The most records that may be sent and not yet acknowledged.
const IN_FLIGHT_MAX: usize = 20_000;
/// How long to wait for an automatically created topic. A broker responds alike while it creates a topic and if it
/// never will.
const CREATION_TIMEOUT: Duration = Duration::from_secs(5);
const CREATION_BACKOFF: Duration = Duration::from_millis(50);

/// How a [`Writer`] sends.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ProducerSettings {
    /// The compression codec of the batches.
    pub compression: CompressionType,
    /// With an id, all records are one transaction.
    pub transactional_id: Option<String>,
}

enum Sender {
    Idempotent(Producer),
    /// A producer whose transaction is open until the writer finishes or fails.
    Transactional(Box<TransactionalProducer>),
}

/// Sends records to topics that exist. The writer stops at the first failure, whose message says how many records were
/// written.
pub struct Writer<'a> {
    session: &'a Session,
    sender: Sender,
    partition_counts: BTreeMap<Arc<str>, usize>,
    in_flight: VecDeque<Delivery>,
    written: u64,
    last: Option<RecordMetadata>,
}

impl<'a> Writer<'a> {
    /// Creates a writer with the default settings.
    ///
    /// # Errors
    /// An unreachable cluster.
    pub async fn new(session: &'a Session) -> Result<Self> {
        Self::with_settings(session, &ProducerSettings::default()).await
    }

    /// Creates a writer, and begins its transaction if `settings` has a transactional id.
    ///
    /// # Errors
    /// An unreachable cluster, or a transactional id that the cluster refuses.
    pub async fn with_settings(session: &'a Session, settings: &ProducerSettings) -> Result<Self> {
        let mut options = session.producer_options();
        options.compression = Compression::with_default_level(settings.compression);
        let sender = match &settings.transactional_id {
            Some(id) => {
                let mut producer = options.transactional(id).await.map_err(cause)?;
                producer.begin().await.map_err(cause)?;
                Sender::Transactional(Box::new(producer))
            }
            None => Sender::Idempotent(options.build().await?),
        };
        Ok(Self {
            session,
            sender,
            partition_counts: BTreeMap::new(),
            in_flight: VecDeque::new(),
            written: 0,
            last: None,
        })
    }

    /// Sends a record without waiting for its acknowledgement.
    ///
    /// # Errors
    /// This record or an earlier one has failed.
    pub async fn send(&mut self, record: Record) -> Result<()> {
        match self.try_send(record).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.fail(error).await),
        }
    }

    async fn try_send(&mut self, record: Record) -> Result<()> {
        // The topic and partition are checked first, so that a typing mistake neither creates a topic nor waits for a
        // partition to be added.
        let needed = record.partition.map_or(0, |index| usize::try_from(index.0).unwrap_or(0));
        if self.partition_counts.get(&record.topic).is_none_or(|count| needed >= *count) {
            let count = offset_snapshot::layout_of(self.session.admin().await?, &record.topic)
                .await?
                .partitions
                .len();
            if needed >= count {
                let text = format!("Topic '{}' has no partition {needed}: it has {count}.", record.topic);
                return Err(Error::new(ErrorKind::Invalid, text));
            }
            self.partition_counts.insert(record.topic.clone(), count);
        }

        let delivery = match &mut self.sender {
            Sender::Idempotent(producer) => producer.send(record).await?,
            Sender::Transactional(producer) => transaction(producer)?.send(record).await.map_err(cause)?,
        };
        self.in_flight.push_back(delivery);
        self.await_all_but(IN_FLIGHT_MAX).await
    }

    async fn await_all_but(&mut self, count: usize) -> Result<()> {
        while self.in_flight.len() > count {
            self.last = Some(self.in_flight.pop_front().expect("it is not empty").await?);
            self.written += 1;
        }
        Ok(())
    }

    /// Waits for the records in flight, and adds to `error` how many were written.
    pub async fn fail(&mut self, error: Error) -> Error {
        while self.await_all_but(0).await.is_err() {}
        if let Sender::Transactional(producer) = &mut self.sender {
            if let Some(mut transaction) = producer.current() {
                // If this fails, the coordinator aborts the transaction at its timeout.
                let _ = transaction.abort().await;
            }
            return Error::new(error.kind, format!("{} (No record was committed.)", error.message));
        }
        match self.written {
            0 => error,
            count => {
                Error::new(error.kind, format!("{} ({count} other records were written.)", error.message))
            }
        }
    }

    /// Passes the error of another step through [`Self::fail`].
    ///
    /// # Errors
    /// That error.
    pub async fn or_fail<T>(&mut self, result: Result<T>) -> Result<T> {
        match result {
            Ok(value) => Ok(value),
            Err(error) => Err(self.fail(error).await),
        }
    }

    /// Waits for all acknowledgements. Returns the number of records, and where the last one is.
    ///
    /// # Errors
    /// A record has failed.
    pub async fn finish(mut self) -> Result<(u64, Option<RecordMetadata>)> {
        if let Err(error) = self.await_all_but(0).await {
            return Err(self.fail(error).await);
        }
        if let Sender::Transactional(producer) = &mut self.sender {
            transaction(producer)?
                .commit()
                .await
                .map_err(|error| cause(error).at("The commit was not confirmed"))?;
        }
        Ok((self.written, self.last))
    }
}

fn transaction(producer: &mut TransactionalProducer) -> Result<Transaction<'_>> {
    producer.current().ok_or_else(|| Error::invalid("The transaction has been aborted."))
}

fn cause(error: TransactionError) -> Error {
    match error {
        TransactionError::Retriable(error)
        | TransactionError::Abortable(error)
        | TransactionError::Fatal(error) => error.into(),
    }
}

/// Asks the broker to create a topic, which it does if `auto.create.topics.enable` and the ACLs allow.
pub(super) async fn auto_create(admin: &Admin, topic: &str) -> Result<()> {
    let names = [topic.into()];
    let cluster = admin.cluster();
    cluster.retry("creating the topic", || cluster.ask_metadata(Some(&names), true)).await?;
    let deadline = Instant::now() + CREATION_TIMEOUT;
    loop {
        let layout = offset_snapshot::layout_of(admin, topic).await;
        if layout.is_ok() || Instant::now() >= deadline {
            return layout.map(drop);
        }
        tokio::time::sleep(CREATION_BACKOFF).await;
    }
}
