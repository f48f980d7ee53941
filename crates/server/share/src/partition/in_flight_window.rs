//! The states of the offsets in flight, as spans of offsets with equal state.
//!
//! Invariants:
//! - Every offset in `start..end` is in exactly one span. `set` asserts that it leaves no gap.
//! - The indexes (`available`, `archiving`, `deadlines`) and the record counts (`complete`, `delayed`,
//!   `acquired`) equal what a scan of the spans would find.
//!
//! Debug builds check each index change, and check the coverage and counts in `SharePartition::take_update`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use base::time::MonoTime;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RecordState {
    Available,
    /// Becomes available at this time.
    Delayed(MonoTime),
    /// Acquired by a member, whose acquisition lock expires at this time.
    Acquired(Arc<str>, MonoTime),
    /// Waits to be written to the dead-letter topic.
    Archiving,
    Acknowledged,
    Archived,
}

impl RecordState {
    pub(super) fn is_complete(&self) -> bool {
        matches!(self, Self::Acknowledged | Self::Archived)
    }
}

/// Consecutive offsets with the same state and delivery count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) offsets: Range<i64>,
    pub(super) state: RecordState,
    pub(super) deliveries: i16,
}

impl Span {
    pub(super) fn len(&self) -> i64 {
        self.offsets.end - self.offsets.start
    }
}

/// The offsets `start..end` that are in flight, from the share-partition start offset on.
#[derive(Debug, Default)]
pub(super) struct Window {
    pub(super) start: i64,
    pub(super) end: i64,
    /// The spans, keyed by first offset like the indexes below.
    spans: BTreeMap<i64, Span>,
    available: BTreeSet<i64>,
    archiving: BTreeSet<i64>,
    deadlines: BTreeSet<(MonoTime, i64)>,
    /// The number of records that are complete. The next two fields count the delayed and the acquired records.
    pub(super) complete: i64,
    pub(super) delayed: i64,
    pub(super) acquired: i64,
}

impl Window {
    pub(super) fn new(start: i64) -> Self {
        Self { start, end: start, ..Self::default() }
    }

    pub(super) fn span_count(&self) -> usize {
        self.spans.len()
    }

    /// Returns the span that contains `offset`.
    pub(super) fn at(&self, offset: i64) -> Option<&Span> {
        self.spans.range(..=offset).next_back().map(|(_, span)| span).filter(|span| offset < span.offsets.end)
    }

    /// The spans within `offsets`, clipped to them.
    pub(super) fn within(&self, offsets: Range<i64>) -> impl Iterator<Item = Span> {
        let Range { start, end } = offsets;
        let from = self.at(start).map_or(start, |span| span.offsets.start);
        self.spans.range(from..).take_while(move |(first, _)| start.max(**first) < end).map(
            move |(_, span)| Span {
                offsets: span.offsets.start.max(start)..span.offsets.end.min(end),
                ..span.clone()
            },
        )
    }

    /// The first available span within `offsets`, clipped to them.
    pub(super) fn first_available(&self, offsets: Range<i64>) -> Option<Span> {
        let from = self.at(offsets.start).map_or(offsets.start, |span| span.offsets.start);
        let first = *self.available.range(from..).next()?;
        self.within(first.max(offsets.start)..offsets.end).next()
    }

    pub(super) fn archiving(&self) -> impl Iterator<Item = &Span> {
        self.archiving.iter().map(|first| &self.spans[first])
    }

    /// The earliest lock expiry or end of a delay.
    pub(super) fn next_deadline(&self) -> Option<(MonoTime, &Span)> {
        self.deadlines.first().map(|(at, first)| (*at, &self.spans[first]))
    }

    /// Replaces the state of some offsets, extending the window if they reach past its end.
    pub(super) fn set(&mut self, mut span: Span) {
        let Range { start, end } = span.offsets;
        assert!(self.start <= start && start <= self.end && start < end, "spans leave no gap");
        self.clear(start..end);
        self.end = self.end.max(end);

        // The span is merged with each neighbor that has the same state and delivery count.
        for neighbor in [start - 1, end] {
            let is_equal = |other: &&Span| other.state == span.state && other.deliveries == span.deliveries;
            if let Some(Range { start, end }) =
                self.at(neighbor).filter(is_equal).map(|other| other.offsets.clone())
            {
                self.remove(start);
                span.offsets = start.min(span.offsets.start)..end.max(span.offsets.end);
            }
        }
        self.insert(span);
    }

    /// Moves the start to at least `offset`, and then past all complete records.
    pub(super) fn advance(&mut self, offset: i64) {
        if offset > self.start {
            self.clear(self.start..offset);
            (self.start, self.end) = (offset, self.end.max(offset));
        }
        while self.spans.first_key_value().is_some_and(|(_, span)| span.state.is_complete()) {
            self.start = self.remove(self.start).offsets.end;
        }
    }

    /// Whether the spans cover `start..end` without gaps, and the counts equal a recount.
    pub(super) fn is_consistent(&self) -> bool {
        let end = self
            .spans
            .values()
            .try_fold(self.start, |next, span| (span.offsets.start == next).then_some(span.offsets.end));
        let count = |is_counted: fn(&RecordState) -> bool| -> i64 {
            self.spans.values().filter(|span| is_counted(&span.state)).map(Span::len).sum()
        };
        end == Some(self.end)
            && self.complete == count(RecordState::is_complete)
            && self.delayed == count(|state| matches!(state, RecordState::Delayed(_)))
            && self.acquired == count(|state| matches!(state, RecordState::Acquired(..)))
    }

    /// Removes these offsets from the spans, and keeps the parts of a span that lie outside them.
    fn clear(&mut self, offsets: Range<i64>) {
        let mut cursor = self.at(offsets.start).map_or(offsets.start, |span| span.offsets.start);
        while let Some((&first, _)) =
            self.spans.range(cursor..).next().filter(|(first, _)| **first < offsets.end)
        {
            let span = self.remove(first);
            cursor = span.offsets.end;
            for rest in [first..offsets.start, offsets.end..span.offsets.end] {
                if !rest.is_empty() {
                    self.insert(Span { offsets: rest, ..span.clone() });
                }
            }
        }
    }

    fn insert(&mut self, span: Span) {
        self.index(&span, true);
        self.spans.insert(span.offsets.start, span);
    }

    fn remove(&mut self, first: i64) -> Span {
        let span = self.spans.remove(&first).expect("a span begins at this offset");
        self.index(&span, false);
        span
    }

    /// Adds a span to the indexes and the record counts, or removes it from them.
    fn index(&mut self, span: &Span, is_added: bool) {
        fn update<T: Ord>(set: &mut BTreeSet<T>, entry: T, is_added: bool) {
            let is_changed = if is_added { set.insert(entry) } else { set.remove(&entry) };
            debug_assert!(is_changed, "the indexes agree with the spans");
        }

        let first = span.offsets.start;
        let records = if is_added { span.len() } else { -span.len() };
        match span.state {
            RecordState::Available => update(&mut self.available, first, is_added),
            RecordState::Archiving => update(&mut self.archiving, first, is_added),
            RecordState::Delayed(until) => {
                update(&mut self.deadlines, (until, first), is_added);
                self.delayed += records;
            }
            RecordState::Acquired(_, until) => {
                update(&mut self.deadlines, (until, first), is_added);
                self.acquired += records;
            }
            RecordState::Acknowledged | RecordState::Archived => self.complete += records,
        }
    }
}
