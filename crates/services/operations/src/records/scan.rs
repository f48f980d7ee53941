//! Browses, searches and follows a topic.
//!
//! Invariant: each offset of the query has been read once or is in [`Scan::remaining`], so a scan can stop anywhere and be resumed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use client::{Admin, ConsumerRecord, OffsetSpec, TopicPartition};
use cluster_access::reader::{Reader, Span, UNBOUNDED};
use serde::Serialize;
use serde_json::Value as Json;
use tokio::sync::watch::Receiver;

use super::filter::Filter;
use super::latest::LatestOffsets;
use super::registry::Typed;
use super::sample::Sample;
use super::search::Search;
use super::text_search::TextSearch;
use super::{Decoder, Format, ProtoFile, watch};
use crate::position::Logs;
use crate::{Error, ErrorKind, Position, Result, Session, needs_services, offset_snapshot};

/// The highest limit for which a search from the oldest record sorts its matches by timestamp. With a higher limit,
/// matches are returned as they arrive.
const SORTED_MAX: usize = 10_000;

const SAMPLE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(5);

/// Where a scan begins.
pub type Start = Position;

/// Which records to read.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Query {
    /// The topic.
    pub topic: String,
    /// The id that an earlier scan has found. If the topic has another now, the scan fails with [`ErrorKind::Conflict`].
    pub topic_id: Option<String>,
    /// The partitions to read, or all if empty.
    pub partitions: Vec<i32>,
    /// Where to begin.
    pub start: Start,
    /// Where to stop, if that is before the end. This is ignored with `follow`.
    pub end: Option<Position>,
    /// The spans that an earlier scan has left. These replace the offsets that `start` means.
    pub resume: Option<Vec<Span>>,
    /// Whether to wait for new records at the end.
    pub follow: bool,
    /// The most records to return. Up to 10,000, these are the oldest or newest of all partitions by timestamp.
    pub limit: Option<usize>,
    /// The decoded key that records must have.
    pub key: Option<String>,
    /// A SQL condition that records must meet.
    pub filter: Option<String>,
    /// The zone in which the condition compares times that name none, such as `Europe/Paris`. The default is UTC.
    pub time_zone: Option<String>,
    /// A text that a record's key, value or headers must contain.
    pub text: Option<String>,
    /// The schema of values that have no schema id.
    pub proto: Option<ProtoFile>,
    /// The message type in `proto`, if that has several.
    pub message: Option<String>,
    /// Like `proto`, for keys.
    pub key_proto: Option<ProtoFile>,
    /// Like `message`, for keys.
    pub key_message: Option<String>,
    /// How keys and values are decoded.
    pub formats: [Format; 2],
    /// Whether to read open and aborted transactions too.
    pub uncommitted: bool,
    /// Whether to return only the latest record of each key, and no tombstone. This is ignored with `follow`.
    pub is_latest_only: bool,
}

/// A running query. Dropping it ends its fetches.
pub struct Scan {
    pub(super) partition_count: usize,
    topic_id: String,
    /// Whether the scan fails if the topic is deleted and created again.
    is_bound_to_id: bool,
    reader: Reader,
    /// The spans to read after the reader's open ones.
    queued: Vec<Span>,
    /// The spans beyond the requested page. They are not read, but count as remaining.
    beyond: Vec<Span>,
    /// Replaces `queued` if only the oldest or newest matches are wanted.
    search: Option<Search>,
    /// The latest status of the topic, if it is followed.
    status: Option<Receiver<watch::Status>>,
    /// Whether partitions that are added are followed too.
    follows_all: bool,
    /// The offsets behind open transactions, which are not read.
    held_back: i64,
    /// For each partition, the empty span at the end of its log when the scan began.
    ends: Vec<Span>,
    matched: u64,
    limit: u64,
    total: i64,
    matcher: Matcher,
}

struct Matcher {
    decoder: Decoder,
    key: Option<String>,
    predicate: Option<Filter>,
    text: Option<TextSearch>,
    latest: Option<LatestOffsets>,
    scanned: u64,
    /// The number of records for which the filter could not be evaluated.
    skipped: u64,
    /// Why the first such record was skipped.
    reason: Option<String>,
}

/// The counters of a [`Scan`].
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ScanProgress {
    /// The records that were read.
    pub scanned: u64,
    /// The records that the query selects.
    pub matched: u64,
    /// The records that could not be tested.
    pub skipped: u64,
    /// See [`Scan::warnings`].
    pub warnings: Vec<String>,
    /// See [`Scan::trouble`].
    pub trouble: Option<String>,
    /// The warning about an open transaction. In a scan that follows, this warning comes and goes, and is not among
    /// `warnings`.
    pub held_back_warning: Option<String>,
    /// See [`Query::topic_id`].
    pub topic_id: String,
    /// Whether the query has a text.
    pub is_text_search: bool,
    /// The offsets that were covered.
    pub done: i64,
    /// The offsets to cover.
    pub total: i64,
    /// The offsets in [`Scan::remaining`].
    pub unread: i64,
}

impl Scan {
    /// Resolves the offsets of a query.
    ///
    /// # Errors
    /// An invalid filter, an unknown topic or partition, or a partition without a leader.
    pub async fn open(session: &Session, query: Query) -> Result<Self> {
        let filter = query.filter.as_deref().filter(|filter| !filter.trim().is_empty());
        let predicate = filter.map(|text| Filter::parse(text, query.time_zone.as_deref())).transpose()?;
        if !cfg!(feature = "services") && query.formats.contains(&Format::Registry) {
            return Err(needs_services("The registry format"));
        }

        let mut reader = Reader::new(session, &query.topic, !query.uncommitted).await?;
        let text = query.text.as_deref().filter(|text| !text.is_empty()).map(TextSearch::new).transpose()?;
        let topic = offset_snapshot::layout_of(session.admin().await?, &query.topic).await?;
        let topic_id = topic.id.to_string();
        if query.topic_id.as_ref().is_some_and(|wanted| *wanted != topic_id) {
            return Err(created_again());
        }

        let Offsets { spans: mut queued, ends, held_back } =
            offsets(session, &reader, &query, &topic).await?;

        // To know the newest record of each key, the logs are read once beforehand. That read goes to the log ends,
        // because a record after the query's end also replaces an earlier one.
        let mut latest = None;
        if query.is_latest_only && !query.follow {
            latest = Some(LatestOffsets::read(&mut reader, up_to_ends(&queued, &ends)).await?);
        }

        // Without a search, a limit is met by choosing the page of offsets beforehand. A search must find its matches
        // first. A page needs one span for each partition, which a resumed query may not have. `beyond` gets the
        // offsets outside the page, which are not read but count as remaining.
        let is_search = predicate.is_some() || text.is_some() || query.key.is_some() || latest.is_some();
        let newest = query.start == Start::Newest;
        let has_one_span_per_partition =
            queued.iter().map(|span| span.partition).collect::<BTreeSet<_>>().len() == queued.len();
        let (mut beyond, mut search, mut limit) = (Vec::new(), None, query.limit);
        if let Some(count) =
            limit.filter(|_| !is_search && has_one_span_per_partition && (newest || !query.follow))
        {
            let page = reader.split_off_page(&mut queued, count, newest).await?;
            (beyond, limit) = (std::mem::replace(&mut queued, page), None);
        } else if query.follow && newest {
            return Err(Error::invalid("A search from the newest record cannot follow the topic."));
        }

        if query.follow {
            for span in &mut queued {
                span.to = UNBOUNDED;
            }
        }
        queued.retain(|span| !span.is_empty());
        let total = length(&queued);

        // A limit that no page has met needs a `Search`, which finds the newest or oldest matches of all partitions. A
        // limit above `SORTED_MAX` on the oldest matches is only counted off.
        if let Some(count) = limit
            .filter(|count| has_one_span_per_partition && !query.follow && (newest || *count <= SORTED_MAX))
        {
            search = Some(Search::new(&std::mem::take(&mut queued), count, newest));
        }

        let decoder = decoder(session, &query, &topic).await?;
        Ok(Self {
            partition_count: topic.partitions.len(),
            topic_id,
            is_bound_to_id: query.topic_id.is_some(),
            status: query
                .follow
                .then(|| watch::start(Admin::of(reader.consumer.cluster().clone()), query.topic)),
            follows_all: query.partitions.is_empty(),
            held_back: if query.follow { 0 } else { held_back },
            ends,
            reader,
            queued,
            beyond,
            search,
            matched: 0,
            limit: limit.map_or(u64::MAX, |limit| limit as u64),
            total,
            matcher: Matcher {
                decoder,
                key: query.key,
                predicate,
                text,
                latest,
                scanned: 0,
                skipped: 0,
                reason: None,
            },
        })
    }

    /// Returns the next matches, which may be none, or `None` at the end. Each call returns within milliseconds.
    ///
    /// # Errors
    /// The principal may not read the topic, or a partition is unavailable or corrupt.
    pub async fn next(&mut self) -> Result<Option<Vec<ConsumerRecord>>> {
        if let Some(status) = self.status.as_ref().filter(|_| self.is_bound_to_id)
            && status.borrow().topic_id.as_ref().is_some_and(|id| *id != self.topic_id)
        {
            return Err(created_again());
        }

        let matcher = &mut self.matcher;
        if let Some(search) = &mut self.search {
            let matches = search.next(&mut self.reader, |record| matcher.matches(record)).await?;
            self.matched += matches.as_ref().map_or(0, Vec::len) as u64;
            return Ok(matches);
        }
        if self.matched >= self.limit || self.reader.open.is_empty() && self.queued.is_empty() {
            return Ok(None);
        }

        // The reader takes one span of each partition at a time, the lowest offsets first.
        if self.reader.open.is_empty() {
            self.queued.sort_unstable();
            let mut seen = BTreeSet::new();
            self.reader.start(self.queued.extract_if(.., |span| seen.insert(span.partition)))?;
        }

        // A scan that follows all partitions also follows those that are added later. `status` is the watch that
        // reports them.
        if let Some(status) =
            self.status.as_mut().filter(|status| self.follows_all && status.has_changed().unwrap_or(false))
        {
            let partitions = status.borrow_and_update().partitions.clone();
            // A deleted topic may come back with the same partitions.
            if !partitions.is_empty() {
                self.reader.follow_exactly(&partitions)?;
            }
        }

        let (mut matches, left) = (Vec::new(), self.limit - self.matched);
        let take = |record| {
            if matcher.matches(&record) {
                matches.push(record);
            }
            if (matches.len() as u64) < left { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        self.reader.poll(take).await?;
        self.matched += matches.len() as u64;
        Ok(Some(matches))
    }

    /// Why a topic that is followed may deliver no records.
    pub fn trouble(&self) -> Option<String> {
        let status = self.status.as_ref()?.borrow();
        let is_gone = |index: &&i32| !status.partitions.is_empty() && !status.partitions.contains(index);
        let gone = self.reader.open.keys().find(is_gone).filter(|_| !self.follows_all);
        status.trouble.clone().or(gone.map(|index| format!("Partition {index} does not exist any more.")))
    }

    fn unseen_field(&self) -> Option<String> {
        let Matcher { predicate, scanned, skipped, .. } = &self.matcher;
        predicate.as_ref().filter(|_| scanned > skipped)?.unseen_field()
    }

    /// Whether the filter could not test some records, or names a field that none had.
    pub(super) fn is_filter_doubtful(&self) -> bool {
        self.matcher.skipped > 0 || self.unseen_field().is_some()
    }

    /// Why the result may lack records that the user expects.
    pub fn warnings(&self) -> Vec<String> {
        let Matcher { skipped, reason, predicate, .. } = &self.matcher;
        let untested = reason
            .as_ref()
            .map(|reason| format!("Records that could not be tested: {skipped}. The first is at {reason}"));
        let unseen = self.unseen_field().map(|name| match self.matched {
            0 => {
                let advice = predicate.as_ref().map(Filter::unseen_field_advice).unwrap_or_default();
                format!("No record has the field {name}.{advice}")
            }
            _ => format!("No record that was read has the field {name}, so it counted as null."),
        });
        let held_back = held_back_warning(self.held_back);
        let floats = ["key", "value"]
            .into_iter()
            .zip(self.matcher.decoder.may_be_floats)
            .filter(|(_, may_be)| *may_be);
        let floats = floats.map(|(part, _)| {
            format!("The {part}s are read as integers, but may have the {part} format float or double.")
        });
        [untested, unseen, held_back].into_iter().flatten().chain(floats).collect()
    }

    /// The decoder of the scan's records.
    pub fn decoder(&mut self) -> &mut Decoder {
        &mut self.matcher.decoder
    }

    /// The spans from which to resume a scan that follows the records after those of this one.
    pub fn ends(&self) -> &[Span] {
        &self.ends
    }

    /// The offsets that have not been read.
    pub fn remaining(&self) -> Vec<Span> {
        if let Some(search) = &self.search {
            return search.remaining().filter(|span| !span.is_empty()).collect();
        }
        self.reader
            .open
            .values()
            .chain(&self.queued)
            .chain(&self.beyond)
            .copied()
            .filter(|span| !span.is_empty())
            .collect()
    }

    /// The scan's counters. `done` and `total` count offsets, and mean nothing while following.
    pub fn progress(&self) -> ScanProgress {
        let (matcher, open) = (&self.matcher, Vec::from_iter(self.reader.open.values().copied()));
        let waiting = self.search.as_ref().map_or_else(|| length(&self.queued), Search::uncovered);
        ScanProgress {
            scanned: matcher.scanned,
            matched: self.matched,
            skipped: matcher.skipped,
            warnings: self.warnings(),
            trouble: self.trouble(),
            held_back_warning: held_back_warning(if self.status.is_some() {
                self.reader.held_back()
            } else {
                self.held_back
            }),
            topic_id: self.topic_id.clone(),
            is_text_search: matcher.text.is_some(),
            done: self.total - length(&open).saturating_add(waiting).min(self.total),
            total: self.total,
            unread: length(&self.remaining()),
        }
    }
}

fn created_again() -> Error {
    Error::new(ErrorKind::Conflict, "The topic has been deleted and created again.")
}

fn is_same_object(a: &str, b: &str) -> bool {
    let parse = |text: &str| text.starts_with('{').then(|| serde_json::from_str::<Json>(text).ok()).flatten();
    parse(b).is_some_and(|b| parse(a) == Some(b))
}

fn length(spans: &[Span]) -> i64 {
    spans.iter().map(Span::len).fold(0, i64::saturating_add)
}

pub(super) async fn decoder(
    session: &Session,
    query: &Query,
    topic: &offset_snapshot::Topic,
) -> Result<Decoder> {
    let mut decoder = Decoder::new(session, &query.topic, query.formats);
    decoder.message =
        query.proto.as_ref().map(|file| Typed::of_file(file, query.message.as_deref())).transpose()?;
    if let Some(file) = &query.key_proto {
        decoder.key_message = Some(Typed::of_file(file, query.key_message.as_deref())?);
    }
    // Sampling may fail or time out, because a partition that cannot be read must not keep the others from being read.
    if query.formats.contains(&Format::Auto)
        && let Ok(Ok(sample)) =
            tokio::time::timeout(SAMPLE_TIMEOUT, Sample::take(session, &query.topic, topic, Sample::is_plain))
                .await
    {
        decoder.learn(&sample);
    }
    Ok(decoder)
}

pub(super) fn held_back_warning(offsets: i64) -> Option<String> {
    (offsets > 0).then(|| format!("Offsets behind an open transaction, which were not read: {offsets}."))
}

/// Returns for each partition the span from the first of its `spans` to its end.
fn up_to_ends(spans: &[Span], ends: &[Span]) -> Vec<Span> {
    let mut extended = BTreeMap::from_iter(ends.iter().map(|end| (end.partition, *end)));
    for span in spans {
        extended.entry(span.partition).and_modify(|known| known.from = known.from.min(span.from));
    }
    extended.into_values().collect()
}

/// The offsets of a query.
struct Offsets {
    /// The spans to read.
    spans: Vec<Span>,
    /// For each partition, the empty span at the end of its log.
    ends: Vec<Span>,
    /// The number of offsets behind open transactions.
    held_back: i64,
}

/// Resolves the query's start and end, or the spans that it resumes, to offsets within each partition's log. Also
/// counts the offsets that open transactions hold back.
async fn offsets(
    session: &Session,
    reader: &Reader,
    query: &Query,
    topic: &offset_snapshot::Topic,
) -> Result<Offsets> {
    let chosen = query
        .resume
        .as_ref()
        .map_or_else(|| query.partitions.clone(), |spans| spans.iter().map(|span| span.partition).collect());
    let partitions: Vec<_> = super::choose_partitions(&query.topic, topic, &chosen)?
        .into_iter()
        .map(|index| reader.partition(index))
        .collect();

    if let Some(offline) =
        partitions.iter().find(|partition| topic.partitions[&partition.partition.0].leader.is_none())
    {
        return Err(Error::new(
            ErrorKind::Unavailable,
            format!("Partition {offline} has no leader. Choose the other partitions to read them."),
        ));
    }

    let consumer = &reader.consumer;
    // The high watermarks are read before the last stable offsets, so that new records do not count as held back.
    let latest: Vec<_> = partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest)).collect();
    let high_watermarks = session.admin().await?.list_offsets(&latest).await?;
    let (starts, ends) =
        (consumer.beginning_offsets(&partitions).await?, consumer.end_offsets(&partitions).await?);
    let high_watermarks: Vec<_> = high_watermarks
        .into_iter()
        .filter_map(|(partition, listed)| Some((partition, listed.ok()?.offset.0)))
        .collect();
    let held_back = high_watermarks.iter().map(|(partition, high)| (high - ends[partition].0).max(0)).sum();

    let within_log = |Span { partition: index, from, to }| {
        let (start, end) = (starts[&reader.partition(index)].0, ends[&reader.partition(index)].0);
        Span::new(index, from.min(end).max(start), to.min(end).max(start))
    };
    let at_end =
        |partition: &TopicPartition| Span::new(partition.partition.0, ends[partition].0, ends[partition].0);
    let end_spans = partitions.iter().map(at_end).collect();
    if let Some(spans) = &query.resume {
        return Ok(Offsets {
            spans: spans.iter().copied().map(within_log).collect(),
            ends: end_spans,
            held_back,
        });
    }

    // `check_reached` refuses a start that is beyond the end of every partition. It gets the high watermarks, because
    // an offset that an open transaction holds back does exist.
    query.start.check_reached(high_watermarks.iter().map(|(_, high)| *high))?;
    let admin = session.admin().await?;
    let logs: Logs = partitions
        .iter()
        .map(|partition| (partition.clone(), starts[partition].0..ends[partition].0))
        .collect();
    // A scan from the newest record covers the whole log, backwards.
    let start = if query.start == Start::Newest { Start::Oldest } else { query.start };
    let from = start.resolve(admin, &logs).await?;
    let to = query.end.unwrap_or(Position::End).resolve_end(admin, &logs).await?;
    let spans = partitions
        .iter()
        .map(|partition| Span::new(partition.partition.0, from[partition].min(to[partition]), to[partition]));
    Ok(Offsets { spans: spans.collect(), ends: end_spans, held_back })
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
        matches
    }

    /// Returns whether a record passes all conditions of the query. The error says why a condition could not be
    /// evaluated.
    fn test(&mut self, record: &ConsumerRecord) -> Result<bool, String> {
        // `latest` is set if only the newest record of each key is wanted.
        if self.latest.as_ref().is_some_and(|latest| !latest.contains(record)) {
            return Ok(false);
        }

        let (uses_key, uses_value) = self.predicate.as_ref().map_or((false, false), Filter::uses);
        if let Some(text) = &mut self.text
            && !text.matches(record, &mut self.decoder)?
        {
            return Ok(false);
        }

        // The key (`true`) and the value (`false`) are decoded only if a condition needs them.
        let key = if uses_key || self.key.is_some() { self.decoder.text(record, true)? } else { None };
        if let Some(wanted) = &self.key {
            // A string in a registry format is shown in quotes.
            let is_quoted = |key: &str| {
                key.starts_with('"') && serde_json::from_str::<String>(key).is_ok_and(|key| key == *wanted)
            };
            if !key
                .as_deref()
                .is_some_and(|key| key == wanted || is_quoted(key) || is_same_object(key, wanted))
                && !self.decoder.is_windowed_key(record, wanted)
            {
                return Ok(false);
            }
        }

        let Some(predicate) = &mut self.predicate else { return Ok(true) };
        let value = if uses_value { self.decoder.text(record, false)? } else { None };
        predicate.matches(record, key.as_deref(), value.as_deref())
    }
}
