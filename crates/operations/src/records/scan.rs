//! Browses, searches and follows a topic.
//!
//! Invariant: each offset of the query has been read once or is in [`Scan::remaining`], so a scan can stop anywhere and be resumed.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::str::FromStr;

use client::ConsumerRecord;
use serde_json::{Value as Json, json};
use sql::{Candidate, Predicate};

use super::reader::{Reader, Span, UNBOUNDED};
use super::{Decoder, Format};
use crate::{Error, ErrorKind, Result, Session, snapshot, time};

/// Where a scan begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Start {
    /// At the oldest record.
    #[default]
    Oldest,
    /// At the newest record, towards older ones.
    Newest,
    /// After the newest record.
    End,
    /// At this offset of each partition.
    Offset(i64),
    /// At the first record with this timestamp or a later one.
    Time(i64),
}

/// `oldest`, `newest`, `end`, an offset, or a time.
impl FromStr for Start {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        Ok(match (text.trim(), text.trim().parse::<u64>()) {
            ("oldest" | "earliest" | "beginning", _) => Self::Oldest,
            ("newest", _) => Self::Newest,
            ("end" | "latest", _) => Self::End,
            (_, Ok(offset)) => Self::Offset(offset.try_into().unwrap_or(i64::MAX)),
            (text, _) => Self::Time(time::parse(text.trim_start_matches('@'))?),
        })
    }
}

/// Which records to read.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Query {
    /// The topic.
    pub topic: String,
    /// Its partitions, or all if empty.
    pub partitions: Vec<i32>,
    /// Where to begin.
    pub start: Start,
    /// What an earlier scan has left. It replaces the offsets that `start` means.
    pub resume: Option<Vec<Span>>,
    /// Whether to wait for new records at the end.
    pub follow: bool,
    /// The most records to return. Without a filter, these are the oldest or newest of all partitions by timestamp.
    pub limit: Option<usize>,
    /// The decoded key that records must have.
    pub key: Option<String>,
    /// A SQL condition that they must meet.
    pub filter: Option<String>,
    /// How keys and values are decoded.
    pub formats: [Format; 2],
    /// Whether to read open and aborted transactions too.
    pub uncommitted: bool,
}

/// A running query. Dropping it ends its fetches.
pub struct Scan {
    reader: Reader,
    /// To be read after the reader's open spans.
    queued: Vec<Span>,
    /// Beyond the page that was asked for.
    beyond: Vec<Span>,
    /// The number of offsets to read at a time, from the end. `None` reads forwards.
    window: Option<i64>,
    limit: u64,
    total: i64,
    matcher: Matcher,
}

struct Matcher {
    decoder: Decoder,
    key: Option<String>,
    predicate: Option<Predicate>,
    scanned: u64,
    matched: u64,
    /// Records for which the filter could not be evaluated, and why for the first.
    skipped: u64,
    reason: Option<String>,
}

impl Scan {
    /// Resolves the offsets of a query.
    ///
    /// # Errors
    /// An invalid filter, an unknown topic or partition, or a partition without a leader.
    pub async fn open(session: &Session, query: Query) -> Result<Self> {
        let filter = query.filter.as_deref().filter(|filter| !filter.trim().is_empty());
        let predicate = filter
            .map(|filter| Predicate::parse(filter).map_err(|error| Error::invalid(error.explain(filter))))
            .transpose()?;
        let mut reader = Reader::new(session, &query.topic, !query.uncommitted).await?;
        let mut queued = spans(session, &reader, &query).await?;
        let (is_search, newest) = (predicate.is_some() || query.key.is_some(), query.start == Start::Newest);
        let is_one_each =
            queued.iter().map(|span| span.partition).collect::<BTreeSet<_>>().len() == queued.len();
        let (mut beyond, mut window, mut limit) = (Vec::new(), newest.then_some(1000), query.limit);
        if let Some(count) = limit.filter(|_| !is_search && is_one_each && (newest || !query.follow)) {
            let page = reader.split_off_page(&mut queued, count, newest).await?;
            (beyond, window, limit) = (std::mem::replace(&mut queued, page), None, None);
        }
        if query.follow {
            if window.is_some() {
                return Err(Error::invalid("A search from the newest record cannot follow the topic."));
            }
            queued.iter_mut().for_each(|span| span.to = UNBOUNDED);
        }
        queued.retain(|span| span.len() > 0);
        let decoder = Decoder::new(session, &query.topic, query.formats);
        let matcher =
            Matcher { decoder, key: query.key, predicate, scanned: 0, matched: 0, skipped: 0, reason: None };
        let total = length(&queued);
        Ok(Self {
            reader,
            queued,
            beyond,
            window,
            limit: limit.map_or(u64::MAX, |limit| limit as u64),
            total,
            matcher,
        })
    }

    /// Returns the next matches, which may be none, or `None` at the end. It returns within milliseconds.
    ///
    /// # Errors
    /// The principal may not read the topic, or a partition is unavailable or corrupt.
    pub async fn next(&mut self) -> Result<Option<Vec<ConsumerRecord>>> {
        if self.matcher.matched >= self.limit || self.reader.open.is_empty() && self.queued.is_empty() {
            return Ok(None);
        }
        if self.reader.open.is_empty() {
            self.queued.sort_unstable();
            if self.window.is_some() {
                self.queued.reverse();
            }
            let (mut seen, window) = (BTreeSet::new(), self.window);
            let next = self
                .queued
                .iter_mut()
                .filter(|span| seen.insert(span.partition))
                .map(|span| span.take(window.unwrap_or(i64::MAX), window.is_some()));
            self.reader.start(next)?;
            self.queued.retain(|span| span.len() > 0);
            self.window = window.map(|window| (4 * window).min(1 << 20));
        }
        let (mut matches, matcher, limit) = (Vec::new(), &mut self.matcher, self.limit);
        let take = |record| {
            if matcher.matches(&record) {
                matches.push(record);
            }
            if matcher.matched < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        self.reader.poll(take).await?;
        Ok(Some(matches))
    }

    /// The decoder of its records.
    pub fn decoder(&mut self) -> &mut Decoder {
        &mut self.matcher.decoder
    }

    /// The offsets that have not been read.
    pub fn remaining(&self) -> Vec<Span> {
        self.reader
            .open
            .values()
            .chain(&self.queued)
            .chain(&self.beyond)
            .copied()
            .filter(|span| span.len() > 0)
            .collect()
    }

    /// Its counters. `done` and `total` count offsets, and mean nothing while following.
    pub fn progress(&self) -> Json {
        let (matcher, open) = (&self.matcher, Vec::from_iter(self.reader.open.values().copied()));
        json!({
            "scanned": matcher.scanned, "matched": matcher.matched, "skipped": matcher.skipped, "skipped_because": matcher.reason,
            "done": self.total - length(&open).saturating_add(length(&self.queued)).min(self.total), "total": self.total, "unread": length(&self.remaining()),
        })
    }
}

fn length(spans: &[Span]) -> i64 {
    spans.iter().map(Span::len).fold(0, i64::saturating_add)
}

async fn spans(session: &Session, reader: &Reader, query: &Query) -> Result<Vec<Span>> {
    let topic = snapshot::layout_of(session.admin().await?, &query.topic).await?;
    let chosen = query
        .resume
        .as_ref()
        .map_or_else(|| query.partitions.clone(), |spans| spans.iter().map(|span| span.partition).collect());
    let partitions: Vec<_> = super::choose_partitions(&query.topic, &topic, &chosen)?
        .into_iter()
        .map(|index| reader.partition(index))
        .collect();
    if let Some(offline) = partitions.iter().find(|one| topic.partitions[&one.partition.0].leader.is_none()) {
        return Err(Error::new(
            ErrorKind::Unavailable,
            format!("Partition {offline} has no leader. Choose the other partitions to read them."),
        ));
    }
    let consumer = &reader.consumer;
    let (starts, ends) =
        (consumer.beginning_offsets(&partitions).await?, consumer.end_offsets(&partitions).await?);
    let within_log = |Span { partition: index, from, to }| {
        let (start, end) = (starts[&reader.partition(index)].0, ends[&reader.partition(index)].0);
        Span::new(index, from.min(end).max(start), to.min(end).max(start))
    };
    if let Some(spans) = &query.resume {
        return Ok(spans.iter().copied().map(within_log).collect());
    }
    let at_time = match query.start {
        Start::Time(ms) => {
            consumer
                .offsets_for_times(
                    &partitions.iter().map(|partition| (partition.clone(), ms)).collect::<Vec<_>>(),
                )
                .await?
        }
        _ => Default::default(),
    };
    let from = |partition| match query.start {
        Start::Oldest | Start::Newest => 0,
        Start::End => i64::MAX,
        Start::Offset(offset) => offset,
        Start::Time(_) => {
            at_time.get(partition).and_then(|listed| Some(listed.as_ref()?.offset.0)).unwrap_or(i64::MAX)
        }
    };
    Ok(partitions
        .iter()
        .map(|partition| within_log(Span::new(partition.partition.0, from(partition), i64::MAX)))
        .collect())
}

impl Matcher {
    fn matches(&mut self, record: &ConsumerRecord) -> bool {
        let matches = self.test(record).unwrap_or_else(|reason| {
            self.skipped += 1;
            self.reason.get_or_insert_with(|| {
                format!("partition {}, offset {}: {reason:.300}", record.partition, record.offset)
            });
            false
        });
        self.scanned += 1;
        self.matched += u64::from(matches);
        matches
    }

    fn test(&mut self, record: &ConsumerRecord) -> Result<bool, String> {
        let (uses_key, uses_value) = self.predicate.as_ref().map_or((false, false), Predicate::uses);
        let key = record
            .key
            .as_ref()
            .filter(|_| uses_key || self.key.is_some())
            .map(|key| self.decoder.text(key, true))
            .transpose()?;
        if let Some(wanted) = &self.key {
            // A string in a registry format is shown in quotes.
            let is_quoted = |key: &str| {
                key.starts_with('"') && serde_json::from_str::<String>(key).is_ok_and(|key| key == *wanted)
            };
            if !key.as_deref().is_some_and(|key| key == wanted || is_quoted(key)) {
                return Ok(false);
            }
        }
        let Some(predicate) = &mut self.predicate else { return Ok(true) };
        let value = record
            .value
            .as_ref()
            .filter(|_| uses_value)
            .map(|value| self.decoder.text(value, false))
            .transpose()?;
        predicate.matches(&Texts { record, key: key.as_deref(), value: value.as_deref() })
    }
}

struct Texts<'a> {
    record: &'a ConsumerRecord,
    key: Option<&'a str>,
    value: Option<&'a str>,
}

impl Candidate for Texts<'_> {
    fn key(&self) -> Option<&str> {
        self.key
    }

    fn value(&self) -> Option<&str> {
        self.value
    }

    fn header(&self, name: &str) -> Option<String> {
        Some(String::from_utf8_lossy(&self.record.headers.last(name)??).into_owned())
    }

    fn position(&self) -> (i32, i64, i64) {
        (self.record.partition.0, self.record.offset.0, self.record.timestamp)
    }
}
