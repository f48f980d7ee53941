//! Which remote records belong to a replica's log.
//!
//! After an unclean election the store holds records that the log no longer has. A remote record belongs to the log if
//! the log has the same leader epoch at that record's offset. In that case all earlier records agree too.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use base::ids::{LeaderEpoch, Offset};
use base::uuid::Uuid;

use super::segment::RemoteSegment;
use crate::leader_epochs::{EpochStart, LeaderEpochCache};
use crate::read::LogReader;

/// The completely uploaded segments of a partition.
#[derive(Clone, Debug, Default)]
pub struct RemoteLog {
    by_end: BTreeMap<(Offset, Uuid), Arc<RemoteSegment>>,
}

/// A log's leader epoch lineage and log end offset.
#[derive(Clone, Debug)]
pub struct History {
    epochs: LeaderEpochCache,
    log_end: Offset,
}

/// The part of a remote segment that a log uses.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Span {
    /// The segment.
    pub segment: Arc<RemoteSegment>,
    /// The first offset.
    pub start: Offset,
    /// One past the last offset.
    pub end: Offset,
}

impl LogReader {
    /// The log's history as of now.
    pub fn history(&self) -> History {
        // The log end offset is read first, because a truncation lowers that offset before it changes the epochs.
        let log_end = self.ends().log_end;
        History { epochs: self.epochs().clone(), log_end }
    }
}

impl History {
    pub(super) fn new(epochs: LeaderEpochCache, log_end: Offset) -> Self {
        Self { epochs, log_end }
    }

    /// Returns the history of a log that continues in a new leader epoch from `offsets.start` to `offsets.end`.
    pub fn continued(earlier: Option<&Self>, epoch: LeaderEpoch, offsets: Range<Offset>) -> Self {
        let mut epochs = earlier.map(|earlier| earlier.epochs.clone()).unwrap_or_default();
        epochs.assign(epoch, offsets.start);
        Self { epochs, log_end: offsets.end }
    }

    pub(super) fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// Returns the offset at which the segment ends or diverges from this log.
    pub fn agrees_until(&self, segment: &RemoteSegment) -> Offset {
        let own = self.epochs.entries();
        let end_of = |entries: &[EpochStart], index: usize, end: Offset| {
            entries.get(index + 1).map_or(end, |next| next.start.min(end))
        };

        // Find the segment's latest epoch in which both have records. They agree until that epoch ends in either.
        let common = segment.epochs.iter().enumerate().rev().find_map(|(index, entry)| {
            let own_index = own.binary_search_by_key(&entry.epoch, |own| own.epoch).ok()?;
            let end = end_of(&segment.epochs, index, segment.end).min(end_of(own, own_index, self.log_end));
            (end > entry.start.max(own[own_index].start)).then_some(end)
        });

        // A replica that lost its epoch checkpoint cannot contradict anything before its first local record.
        common.unwrap_or_else(|| own.first().map_or(self.log_end, |first| first.start).min(segment.end))
    }
}

impl Span {
    /// Returns the span's estimated size in bytes.
    pub fn size(&self) -> u64 {
        let records = |start: Offset, end: Offset| u128::from(end.0.abs_diff(start.0));
        (u128::from(self.segment.size) * records(self.start, self.end)
            / records(self.segment.start, self.segment.end).max(1)) as u64
    }
}

impl RemoteLog {
    /// Adds a segment.
    pub fn insert(&mut self, segment: Arc<RemoteSegment>) {
        self.by_end.insert((segment.end, segment.id), segment);
    }

    /// Removes a segment.
    pub fn remove(&mut self, segment: &RemoteSegment) {
        self.by_end.remove(&(segment.end, segment.id));
    }

    /// Returns the segments that end after `offset`, ordered by end offset.
    pub fn after(&self, offset: Offset) -> impl DoubleEndedIterator<Item = &Arc<RemoteSegment>> {
        self.by_end.range((offset.plus(1), Uuid::ZERO)..).map(|(_, segment)| segment)
    }

    /// The last segment of the latest leader.
    pub fn newest(&self) -> Option<&Arc<RemoteSegment>> {
        self.by_end.values().max_by_key(|segment| (segment.last_epoch(), segment.end))
    }

    /// Returns the span that begins at `offset`. If a segment was uploaded twice, the later copy is used, because that
    /// copy may repair the earlier copy.
    pub fn find(&self, history: &History, offset: Offset) -> Option<Span> {
        let at_offset = |segment: &Arc<RemoteSegment>| {
            if segment.start <= offset { span(history, segment, offset) } else { None }
        };
        let mut segments = self.after(offset);
        let mut chosen = segments.find_map(at_offset)?;

        let end = chosen.segment.end;
        for copy in segments.take_while(|other| other.end == end).filter_map(at_offset) {
            let is_later = copy.segment.created > chosen.segment.created;
            if is_later && copy.end == chosen.end && !copy.segment.is_gap() {
                chosen = copy;
            }
        }
        Some(chosen)
    }

    /// Returns the spans of the log's remote records from `from` on. If a span begins after the end of the previous
    /// span, the offsets between them are a hole.
    pub fn spans<'a>(&'a self, history: &'a History, mut from: Offset) -> impl Iterator<Item = Span> + 'a {
        std::iter::from_fn(move || {
            let later = || {
                self.after(from)
                    .filter_map(|segment| span(history, segment, from))
                    .min_by_key(|span| span.start)
            };
            let span = self.find(history, from).or_else(later)?;
            from = span.end;
            Some(span)
        })
    }

    /// The parts of `offsets` that are not in the store.
    pub fn holes(&self, history: &History, offsets: Range<Offset>) -> Vec<Range<Offset>> {
        let mut holes = Vec::new();
        let mut from = offsets.start;
        for span in self.spans(history, from).take_while(|span| span.start < offsets.end) {
            holes.push(from..span.start);
            from = span.end;
        }
        holes.push(from..offsets.end);
        holes.retain(|hole| !hole.is_empty());
        holes
    }

    /// The first offset from `from` on that is not in the store.
    pub fn covered_end(&self, history: &History, mut from: Offset) -> Offset {
        while let Some(span) = self.find(history, from) {
            from = span.end;
        }
        from
    }
}

/// Returns the part of `segment` from `from` on that belongs to the log, unless that part is empty.
fn span(history: &History, segment: &Arc<RemoteSegment>, from: Offset) -> Option<Span> {
    let (start, end) = (from.max(segment.start), history.agrees_until(segment));
    (start < end).then(|| Span { segment: segment.clone(), start, end })
}
