//! Produces records and accounts for each.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use client::{ConsumerRecord, Delivery, Producer, Record, RecordMetadata};
use serde_json::{Value as Json, json};

use super::{Query, Scan};
use crate::{Error, ErrorKind, Result, Session, snapshot};

/// The most records whose acknowledgement is not awaited.
const IN_FLIGHT_MAX: usize = 20_000;

/// The prefixes of the headers `topic` and `partition`, in which Connect, Kafka Streams and Spring name the origin of a dead letter.
const ORIGINS: [&str; 3] = ["__connect.errors.", "__streams.errors.", SPRING];
const SPRING: &str = "kafka_dlt-original-";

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

/// Sends the records of a query again, with their keys, values and headers unchanged, to `target` or else to the topic and partition that
/// their dead-letter headers name. Returns their number, and the scan's warnings.
///
/// # Errors
/// A record without a target, or an error of reading or writing.
pub async fn replay(session: &Session, query: Query, target: Option<&str>) -> Result<Json> {
    // A scan from the newest record would reverse the order of each key's records.
    let start = if query.start == super::Start::Newest { super::Start::Oldest } else { query.start };
    let (mut scan, mut writer) =
        (Scan::open(session, Query { follow: false, start, ..query }).await?, Writer::new(session).await?);
    loop {
        let batch = scan.next().await.and_then(|batch| {
            batch
                .map(|records| {
                    records.into_iter().map(|record| copy(record, target)).collect::<Result<Vec<_>>>()
                })
                .transpose()
        });
        match batch {
            Ok(Some(records)) => {
                for record in records {
                    writer.send(record).await?;
                }
            }
            Ok(None) => return Ok(json!({"records": writer.finish().await?.0, "warnings": scan.warnings()})),
            Err(error) => return Err(writer.fail(error).await),
        }
    }
}

fn copy(record: ConsumerRecord, target: Option<&str>) -> Result<Record> {
    let origin = |prefix: &str| {
        let header = |name: &str| record.headers.last(&format!("{prefix}{name}"))?;
        let partition = header("partition").and_then(|bytes| match <[u8; 4]>::try_from(&bytes[..]) {
            Ok(four) if prefix == SPRING && four[0] == 0 => Some(i32::from_be_bytes(four)),
            _ => std::str::from_utf8(&bytes).ok()?.parse().ok(),
        });
        Some((String::from_utf8(header("topic")?.into()).ok()?, partition.filter(|index| *index >= 0)))
    };
    let (topic, partition) = target.map(|topic| (topic.to_owned(), None)).or_else(|| ORIGINS.into_iter().find_map(origin)).ok_or_else(|| {
        Error::invalid(format!("The record at partition {}, offset {} has no header that names its original topic. Name a target topic.", record.partition, record.offset))
    })?;
    // Any producer can write such a header.
    if target.is_none() {
        service::topic_log::check_not_internal(&topic).map_err(|error| Error::invalid(error.to_string()))?;
    }
    Ok(Record {
        headers: record.headers.iter().collect(),
        partition: partition.map(Into::into),
        key: record.key,
        value: record.value,
        ..Record::new(topic)
    })
}
