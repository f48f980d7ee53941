//! Produces records and accounts for each.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use client::{Delivery, Producer, Record, RecordMetadata};

use crate::{Error, ErrorKind, Result, Session, snapshot};

/// The most records whose acknowledgement is not awaited.
const IN_FLIGHT_MAX: usize = 20_000;

/// Sends records to topics that exist. It stops at the first failure, whose message says how many were written.
pub struct Writer<'a> {
    session: &'a Session,
    producer: Producer,
    partition_counts: BTreeMap<Arc<str>, usize>,
    in_flight: VecDeque<Delivery>,
    written: u64,
    last: Option<RecordMetadata>,
}

impl<'a> Writer<'a> {
    /// Connects.
    ///
    /// # Errors
    /// An unreachable cluster.
    pub async fn new(session: &'a Session) -> Result<Self> {
        Ok(Self {
            session,
            producer: session.producer().await?,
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
        // A typing mistake must neither create a topic nor wait for a partition to be added.
        let needed = record.partition.map_or(0, |index| usize::try_from(index.0).unwrap_or(0));
        if self.partition_counts.get(&record.topic).is_none_or(|count| needed >= *count) {
            let count =
                snapshot::layout_of(self.session.admin().await?, &record.topic).await?.partitions.len();
            if needed >= count {
                let text = format!("Topic '{}' has no partition {needed}: it has {count}.", record.topic);
                return Err(Error::new(ErrorKind::Invalid, text));
            }
            self.partition_counts.insert(record.topic.clone(), count);
        }
        self.in_flight.push_back(self.producer.send(record).await?);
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
        match self.await_all_but(0).await {
            Ok(()) => Ok((self.written, self.last)),
            Err(error) => Err(self.fail(error).await),
        }
    }
}
