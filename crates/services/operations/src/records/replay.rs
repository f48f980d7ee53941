//! Sends records again with their keys, values and headers unchanged.
//!
//! Invariant: all records have been counted and checked before the first is sent, and no later ones are sent.

use std::collections::{BTreeMap, HashMap};
use std::hash::BuildHasher;

use client::{ConsumerRecord, Record};
use serde::Serialize;

use super::destination::PREVIEW;
use super::notes::Notes;
use super::sample::Sample;
use super::{Destination, Query, RecordSummary, Scan, Start, WriteOptions, Writer};
use crate::{Error, Result, Session};

/// The prefixes of the headers `topic` and `partition`, in which Connect, Kafka Streams and Spring name the origin of a dead letter.
const ORIGINS: [&[&str]; 3] =
    [&["__connect.errors."], &["__streams.errors."], &[SPRING_RETRY, "kafka_dlt-original-"]];
/// The prefix of Spring's retry headers. Each retry topic may append them again with its own name, so the first ones
/// count.
const SPRING_RETRY: &str = "kafka_original-";

/// The topic and partition that the headers of a dead letter name.
pub(super) fn origin(record: &ConsumerRecord) -> Option<(String, Option<i32>)> {
    origins(record).into_iter().next()
}

/// The origin according to each framework whose headers a record has.
fn origins(record: &ConsumerRecord) -> Vec<(String, Option<i32>)> {
    let with_prefix = |prefix: &str| {
        let header = |name: &str| {
            let mut all = record
                .headers
                .iter()
                .filter(|header| header.key.strip_prefix(prefix.as_bytes()) == Some(name.as_bytes()));
            if prefix == SPRING_RETRY { all.next() } else { all.last() }?.value
        };
        let partition = header("partition").and_then(|bytes| match <[u8; 4]>::try_from(&bytes[..]) {
            Ok(four @ [0, ..]) => Some(i32::from_be_bytes(four)),
            _ => std::str::from_utf8(&bytes).ok()?.parse().ok(),
        });
        Some((String::from_utf8(header("topic")?.into()).ok()?, partition.filter(|index| *index >= 0)))
    };
    ORIGINS.into_iter().filter_map(|prefixes| prefixes.iter().copied().find_map(with_prefix)).collect()
}

/// The records that a [`Replay`] will send.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ReplayPlan {
    /// The number of records.
    pub records: usize,
    /// The first few records.
    pub first: Vec<RecordSummary>,
    /// The topics that the records go to.
    pub topics: Vec<String>,
    /// The partition, first offset and end offset of each span that was read.
    pub spans: Vec<(i32, i64, i64)>,
    /// The warnings of the scan, and the notes of the targets.
    pub warnings: Vec<String>,
    /// Whether the filter could not test some records, or names a field that none has.
    pub is_filter_doubtful: bool,
}

/// The records that a [`Replay`] has sent.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Replayed {
    /// The number of records.
    pub records: u64,
    /// The warnings of the scan, and the notes of the targets.
    pub warnings: Vec<String>,
}

/// A replay that has been checked.
pub struct Replay<'a> {
    session: &'a Session,
    query: Query,
    target: Option<String>,
    options: WriteOptions,
    source: Destination<'a>,
    destinations: BTreeMap<String, Destination<'a>>,
    notes: Notes,
}

impl<'a> Replay<'a> {
    /// Reads the records of a query, which go to `target` or else to the origin in their headers.
    ///
    /// # Errors
    /// A record that has no target or that its target would refuse, or an error of reading.
    pub async fn plan(
        session: &'a Session,
        query: Query,
        target: Option<&str>,
        options: WriteOptions,
    ) -> Result<(Self, ReplayPlan)> {
        // A scan from the newest record would reverse the order of each key's records.
        let start = if query.start == Start::Newest { Start::Oldest } else { query.start };
        let query = Query { follow: false, start, ..query };
        let mut scan = Scan::open(session, query.clone()).await?;

        // The source topic is opened as a `Destination` only to learn how it is encoded and partitioned. Nothing is
        // written through it.
        let source = Destination::open(session, &query.topic, WriteOptions::default()).await?;

        // The replay is pinned to these offsets, so that it sends no record that arrives after the plan.
        let spans = scan.remaining().iter().map(|span| (span.partition, span.from, span.to)).collect();
        let query = Query { resume: Some(scan.remaining()), ..query };
        let mut replay = Self {
            session,
            query,
            target: target.map(str::to_owned),
            options,
            source,
            destinations: BTreeMap::new(),
            notes: Notes::default(),
        };

        let (mut count, mut first, mut source_partitions) = (0, Vec::new(), HashMap::new());
        while let Some(records) = scan.next().await? {
            for record in records {
                let copy = replay.copy(&record).await?;
                // Partitions are read in no particular order, so a key from several partitions may be reordered.
                if target.is_some() && record.key.is_some() && !replay.options.raw {
                    let key_hash = source_partitions.hasher().hash_one((&copy.key, copy.partition));
                    if *source_partitions.entry(key_hash).or_insert(record.partition) != record.partition {
                        replay.notes.add("Some keys are in several partitions, so their records may arrive out of order. An export and import merges them by time.");
                    }
                }
                if count < PREVIEW {
                    first.push(scan.decoder().summary(&copy));
                }
                count += 1;
            }
        }

        let warnings = replay.warnings(&scan);
        let topics = replay.destinations.keys().cloned().collect();
        Ok((
            replay,
            ReplayPlan {
                records: count,
                first,
                topics,
                spans,
                warnings,
                is_filter_doubtful: scan.is_filter_doubtful(),
            },
        ))
    }

    fn warnings(&self, scan: &Scan) -> Vec<String> {
        let of_targets = self.destinations.values().flat_map(Destination::notes);
        scan.warnings().into_iter().chain(self.notes.all().iter().chain(of_targets).cloned()).collect()
    }

    /// Returns the record to send for a stored one, checked against its target, which is opened on first use.
    async fn copy(&mut self, record: &ConsumerRecord) -> Result<Record> {
        let at = |error: Error| error.at(format!("Partition {}, offset {}", record.partition, record.offset));
        let chosen = self.target.clone().map(|topic| (topic, Some(record.partition.0)));
        let (topic, partition) = chosen.or_else(|| origin(record)).ok_or_else(|| {
            at(Error::invalid(
                "The record has no header that names its original topic. Name a target topic with --to.",
            ))
        })?;
        if self.target.is_none() && origins(record).iter().any(|(other, _)| *other != topic) {
            self.notes.add("The headers of some records disagree about their origin. Connect's come first, then those of Kafka Streams; --to names another topic.");
        }

        if !self.destinations.contains_key(&topic) {
            // Any producer can write an origin header, so the header must not lead into an internal topic.
            if self.target.is_none() {
                crate::topics::check_not_internal(&topic)?;
            }
            let mut destination =
                Destination::open(self.session, &topic, self.options.clone()).await.map_err(at)?;

            // `check_source` adds a note if the source's records have none of the target's formats and types.
            if self.target.is_some() {
                destination.check_source(&mut self.source);
            }
            // The sample is freed, because copies are not encoded and there may be many targets.
            destination.sample = Sample::default();
            self.destinations.insert(topic.clone(), destination);
        }

        let destination = self.destinations.get_mut(&topic).expect("it has been opened");
        let copy = Record {
            headers: record.headers.iter().collect(),
            partition: partition.map(Into::into),
            key: record.key.clone(),
            value: record.value.clone(),
            ..Record::new(topic)
        };

        // A copy into a chosen target is partitioned with regard to its source. A record that returns to its origin
        // has the partition of its headers, if they name one.
        if self.target.is_some() {
            destination.admit_copy(copy, &self.source.partitioning)
        } else {
            destination.check_outline(&copy);
            destination.admit(copy)
        }
        .map_err(at)
    }

    /// Sends the records. Returns their number, and the warnings.
    ///
    /// # Errors
    /// An error of reading or writing, with the number of records that were sent.
    pub async fn run(mut self) -> Result<Replayed> {
        let (mut scan, mut writer) =
            (Scan::open(self.session, self.query.clone()).await?, Writer::new(self.session).await?);
        self.destinations.values_mut().for_each(Destination::restart_count);
        while let Some(records) = writer.or_fail(scan.next().await).await? {
            for record in records {
                let copy = writer.or_fail(self.copy(&record).await).await?;
                writer.send(copy).await?;
            }
        }
        Ok(Replayed { records: writer.finish().await?.0, warnings: self.warnings(&scan) })
    }
}
