//! Redelivery of released records and of those whose lock expired: the backoff and the delivery limit.

use base::time::MonoTime;

use super::SharePartition;
use super::in_flight_window::{RecordState, Span};
use crate::settings::Settings;

impl SharePartition {
    /// Returns the earliest lock expiry or end of a delay, when [`SharePartition::expire`] must be called.
    pub fn next_timeout(&self) -> Option<MonoTime> {
        self.window.next_deadline().map(|(at, _)| at)
    }

    /// Releases expired locks, and ends delays.
    pub fn expire(&mut self, now: MonoTime) {
        while let Some((_, span)) = self.window.next_deadline().filter(|(at, _)| *at <= now) {
            let span = span.clone();
            if matches!(span.state, RecordState::Acquired(..)) {
                self.counts.expired += span.len();
                self.release(span, now);
            } else {
                self.window.set(Span { state: RecordState::Available, ..span });
            }
        }
        self.window.advance(0);
    }

    /// Releases all records of a member whose session ended.
    pub fn release_member(&mut self, member: &str, now: MonoTime) {
        let is_held =
            |span: &Span| matches!(&span.state, RecordState::Acquired(holder, _) if **holder == *member);
        for span in self.window.within(self.window.start..self.window.end).filter(is_held).collect::<Vec<_>>()
        {
            self.counts.released += span.len();
            self.release(span, now);
        }
        self.window.advance(0);
    }

    /// Makes acquired records available again after their backoff, unless they have reached the delivery limit.
    pub(super) fn release(&mut self, span: Span, now: MonoTime) {
        if span.deliveries >= self.settings.delivery_limit {
            self.counts.exhausted += span.len();
            return self.archive_or_dead_letter(span);
        }
        self.store(Span { state: self.after_backoff(span.deliveries, now), ..span });
    }

    /// Ends the delivery of records that were not accepted.
    pub(super) fn archive_or_dead_letter(&mut self, span: Span) {
        let state = match self.settings.dead_letter_topic {
            Some(_) => RecordState::Archiving,
            None => RecordState::Archived,
        };
        self.store(Span { state, ..span });
    }

    /// Returns the state in which a record that was delivered `deliveries` times waits for its next delivery.
    pub(super) fn after_backoff(&self, deliveries: i16, now: MonoTime) -> RecordState {
        match self.settings.backoff_after(deliveries) {
            0 => RecordState::Available,
            ms => RecordState::Delayed(now.plus_ms(ms)),
        }
    }
}

impl Settings {
    /// Returns the delay before a record that was delivered `deliveries` times is delivered again.
    fn backoff_after(&self, deliveries: i16) -> i64 {
        match deliveries {
            ..=0 => 0,
            _ => self
                .backoff_ms
                .saturating_mul(1 << (deliveries - 1).min(32))
                .min(self.backoff_max_ms.max(self.backoff_ms)),
        }
    }
}
