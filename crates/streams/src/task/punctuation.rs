//! Runs the punctuations that processors have scheduled, by stream time or wall-clock time.

use super::{Current, PunctuationType, Schedule, Task, nothing};
use crate::error::Result;

impl Task {
    /// Runs the wall-clock punctuations that are due. Returns whether there was one.
    pub(crate) fn advance_clock(&mut self, now: i64) -> Result<bool> {
        self.state.now = now;
        let is_due =
            |schedule: &Schedule| schedule.kind == PunctuationType::WallClockTime && schedule.at <= now;
        let was_due = self.state.schedules.iter().any(is_due);
        self.punctuate(PunctuationType::WallClockTime, now).map(|()| was_due)
    }

    /// Moves the stream-time punctuations past the restored stream time, up to which they ran before the commit.
    pub(super) fn skip_committed_punctuations(&mut self) {
        let time = self.state.stream_time;
        self.state.schedules.retain_mut(|schedule| {
            if schedule.kind != PunctuationType::StreamTime || time < 0 {
                return true;
            }
            let Some(next) = time.checked_add(schedule.interval - time % schedule.interval) else {
                return false;
            };
            schedule.at = next;
            true
        });
    }

    /// Runs each due punctuation once, earliest first. Missed intervals are skipped.
    pub(super) fn punctuate(&mut self, kind: PunctuationType, time: i64) -> Result<()> {
        loop {
            let of_kind = |schedule: &&mut Schedule| schedule.kind == kind && schedule.at <= time;
            let due = self.state.schedules.iter_mut().filter(of_kind).min_by_key(|schedule| schedule.at);
            let Some(due) = due else { return Ok(()) };

            let (node, id) = (due.node, due.id);
            let late = (time.abs_diff(due.at) % due.interval.unsigned_abs()) as i64;
            match time.checked_add(due.interval - late) {
                Some(next) => due.at = next,
                // Beyond the largest timestamp: never due again.
                None => self.state.schedules.retain(|schedule| schedule.id != id),
            }

            self.state.record = Current { timestamp: time, ..Current::none() };
            let flow = nothing(time);
            let done =
                self.context(node).enter(node, &flow, |node, context| node.punctuate(context, id, time));
            done.map_err(|error| self.fatal(error))?;
        }
    }
}
