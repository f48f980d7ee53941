//! Acquisition. The caller reads the log from [`SharePartition::next_offset`] and offers each batch in turn.

use std::ops::Range;
use std::sync::Arc;

use base::time::MonoTime;
use protocol::messages::share_fetch_response::AcquiredRecords;

use super::SharePartition;
use super::in_flight_window::{RecordState, Span};

/// With this many spans no new record enters the window. The limit bounds the number of delayed records, each of which
/// may need a span of its own.
const SPANS_MAX: usize = 10_000;
/// How many records a log batch may add beyond the lock limit. With [`SPANS_MAX`] it keeps the stored state
/// below 1 MB.
const OVERRUN_MAX: i64 = 20_000;

/// One fetch's acquisition in one share partition.
#[derive(Debug)]
pub struct Acquisition {
    member: Arc<str>,
    records_left: i64,
    is_exact: bool,
    batch_size: i64,
    acquired: Vec<AcquiredRecords>,
}

impl Acquisition {
    /// Acquires up to `max_records`. Unless `is_exact`, it continues to the end of a log batch. Acquired
    /// ranges are split between log batches once they have `batch_size` records.
    pub fn new(member: Arc<str>, max_records: i64, is_exact: bool, batch_size: i64) -> Self {
        Self { member, records_left: max_records, is_exact, batch_size, acquired: Vec::new() }
    }

    /// Whether no further log batch is wanted.
    pub fn is_full(&self) -> bool {
        self.records_left <= 0
    }

    /// How many more records the fetch wants.
    pub fn records_left(&self) -> i64 {
        self.records_left
    }

    /// The acquired ranges.
    pub fn finish(self) -> Vec<AcquiredRecords> {
        self.acquired
    }

    /// Adds an acquired span to the result. `begins_batch` says whether it is the first span of its log batch.
    fn add(&mut self, span: &Span, begins_batch: bool) {
        self.records_left -= span.len();
        let (first_offset, last_offset) = (span.offsets.start, span.offsets.end - 1);
        match self.acquired.last_mut() {
            Some(last)
                if (last.last_offset + 1, last.delivery_count) == (first_offset, span.deliveries)
                    && (self.is_exact
                        || !begins_batch
                        || first_offset - last.first_offset < self.batch_size) =>
            {
                last.last_offset = last_offset;
            }
            _ => self.acquired.push(AcquiredRecords {
                first_offset,
                last_offset,
                delivery_count: span.deliveries,
            }),
        }
    }
}

impl SharePartition {
    /// The first offset from `from` on that may be acquired if the log has it.
    pub fn next_offset(&self, from: i64) -> Option<i64> {
        let available = self.window.first_available(from..i64::MAX).map(|span| span.offsets.start);
        available.or_else(|| (self.room() > 0 && from <= self.window.end).then_some(self.window.end))
    }

    /// How many new records may enter the window.
    fn room(&self) -> i64 {
        let window = &self.window;
        // With delays, the window may grow past records that hold no lock.
        let passed = if self.settings.has_delays() { window.complete + window.delayed } else { 0 };
        if window.span_count() >= SPANS_MAX {
            0
        } else {
            self.settings.max_locks - (window.end - window.start - passed)
        }
    }

    /// Lets the new offsets of a log batch enter the window, if it has room. Returns the offsets that are in
    /// the window.
    pub fn admit(&mut self, offsets: Range<i64>) -> Range<i64> {
        let room = self.room();
        if room > 0 && offsets.start <= self.window.end {
            self.extend_to(offsets.end.min(self.window.end + room + OVERRUN_MAX));
        }
        offsets.start.max(self.window.start)..offsets.end.min(self.window.end)
    }

    /// Archives offsets that have nothing to deliver: compacted records, markers and aborted transactions.
    pub fn skip(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        if offsets.start <= self.window.end {
            self.extend_to(offsets.end);
        }
        while let Some(span) = self.window.first_available(offsets.clone()) {
            self.store(Span { state: RecordState::Archived, ..span });
        }
        self.window.advance(0);
    }

    /// Whether any of these offsets is available and was never delivered.
    pub fn has_undelivered(&self, offsets: Range<i64>) -> bool {
        self.window.within(offsets).any(|span| span.state == RecordState::Available && span.deliveries == 0)
    }

    /// Holds back a record that was never delivered.
    pub fn delay(&mut self, offset: i64, until: MonoTime) {
        if self.has_undelivered(offset..offset + 1) {
            self.window.set(Span {
                offsets: offset..offset + 1,
                state: RecordState::Delayed(until),
                deliveries: 0,
            });
        }
    }

    /// Locks the available records among the admitted offsets of one log batch. Returns whether there were
    /// any.
    pub fn acquire(&mut self, offsets: Range<i64>, acquisition: &mut Acquisition, now: MonoTime) -> bool {
        let lock_ms = i64::from(self.settings.lock_ms);
        let state = RecordState::Acquired(acquisition.member.clone(), now.plus_ms(lock_ms));
        let mut from = offsets.start;
        let mut has_acquired = false;

        while let Some(span) = self.window.first_available(from..offsets.end) {
            // A span that is throttled after repeated failures is delivered alone, and `throttled` limits how many of
            // its records are. Setting `records_left` to 0 ends the acquisition.
            let throttled = self.throttled_count(&span);
            if throttled.is_some() && !acquisition.acquired.is_empty() {
                acquisition.records_left = 0;
                break;
            }

            let mut count = throttled.unwrap_or(span.len());

            // An exact acquisition never exceeds its record limit. Any other one takes the whole log batch.
            if acquisition.is_exact {
                count = count.min(acquisition.records_left);
            }
            from = span.offsets.start + count;

            let span = Span {
                offsets: span.offsets.start..from,
                state: state.clone(),
                deliveries: span.deliveries.saturating_add(1),
            };

            // The second argument says whether this is the first span of the log batch. Unless the acquisition is
            // exact, the result's batch size can begin a new entry only there, so that it does not split a log batch.
            acquisition.add(&span, !has_acquired);
            self.counts.acquired += count;
            self.window.set(span);
            has_acquired = true;

            if throttled.is_some() || (acquisition.is_exact && acquisition.is_full()) {
                acquisition.records_left = 0;
                break;
            }
        }
        has_acquired
    }

    /// Returns how many records of a span may be delivered together, or `None` for no limit.
    ///
    /// Records that failed repeatedly are delivered apart from others, in halving portions, and one at a time on the
    /// last attempt. A poison record then does not take its neighbors to the delivery limit.
    fn throttled_count(&self, span: &Span) -> Option<i64> {
        let limit = self.settings.delivery_limit;
        let throttled_from = ((limit + 1) / 2).max(2);
        if span.deliveries < throttled_from {
            None
        } else if span.deliveries >= limit - 1 {
            Some(1)
        } else {
            Some((span.len() >> (span.deliveries - throttled_from + 1)).max(1))
        }
    }
}
