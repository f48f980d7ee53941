//! Judges a connector, query, view or mirror by its progress instead of its state. Such a part has a problem if input
//! has waited for a minute while the part made no progress, or if the part has rejected all its input for that long. A
//! part that is idle or merely behind has no problem.

/// How long input may wait without progress.
pub const PATIENCE_MS: i64 = 60_000;
/// A part that has accepted records before counts as rejecting all its input only after this many rejections in a row.
/// Fewer rejections are just bad records.
const REJECTIONS_MIN: u64 = 5;
/// How long skipped records are reported after the last record was skipped.
const SKIPS_SHOWN_MS: i64 = 3_600_000;

/// The records that were rejected since the last accepted record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Rejections {
    /// The time of the first rejection.
    pub since_ms: i64,
    /// The number of rejected records.
    pub count: u64,
}

/// What a connector, query, view or mirror has done with its input.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// Since when input has waited without progress; `None` if no input waits.
    waiting_since_ms: Option<i64>,
    rejections: Option<Rejections>,
    has_accepted: bool,
    /// The position that the last [`Self::observe`] was given.
    position: Option<i64>,
}

impl Progress {
    /// Records that the part made progress and still has input, so that the wait for further progress starts now.
    pub fn advance(&mut self, now_ms: i64) {
        self.waiting_since_ms = Some(now_ms);
    }

    /// Records a sample of a part whose `position`, such as the sum of its offsets, changes with any progress.
    pub fn observe(&mut self, position: i64, has_waiting_input: bool, now_ms: i64) {
        let has_moved = self.position.replace(position) != Some(position);
        if !has_waiting_input {
            self.waiting_since_ms = None;
        } else if has_moved || self.waiting_since_ms.is_none() {
            self.advance(now_ms);
        }
    }

    /// Records that a record was accepted.
    pub fn accept(&mut self) {
        self.has_accepted = true;
        self.rejections = None;
    }

    /// Records that records were rejected.
    pub fn reject(&mut self, count: u64, now_ms: i64) {
        if count > 0 {
            self.rejections.get_or_insert(Rejections { since_ms: now_ms, count: 0 }).count += count;
        }
    }

    /// Returns since when input has waited without progress, if that is at least [`PATIENCE_MS`].
    pub fn stalled_since(&self, now_ms: i64) -> Option<i64> {
        self.waiting_since_ms.filter(|since_ms| now_ms - since_ms >= PATIENCE_MS)
    }

    /// Returns the rejections, if the part has rejected all its input for at least [`PATIENCE_MS`].
    pub fn rejects_all(&self, now_ms: i64) -> Option<Rejections> {
        let run = self.rejections?;
        let is_all = run.count >= REJECTIONS_MIN || !self.has_accepted;
        (is_all && now_ms - run.since_ms >= PATIENCE_MS).then_some(run)
    }
}

/// Turns a growing count of skipped records into a warning, which ends an hour after the count last grew.
#[derive(Clone, Debug, Default)]
pub struct Skips {
    count: u64,
    /// The times of the first and the last skipped record of the current warning.
    period_ms: Option<(i64, i64)>,
}

impl Skips {
    /// Records the current count of skipped records. Returns when the warning began, if there is a warning.
    pub fn observe(&mut self, count: u64, now_ms: i64) -> Option<i64> {
        if self.period_ms.is_some_and(|(_, last_ms)| count == 0 || now_ms - last_ms >= SKIPS_SHOWN_MS) {
            self.period_ms = None;
        }

        if count > self.count {
            let (_, last_ms) = self.period_ms.get_or_insert((now_ms, now_ms));
            *last_ms = now_ms;
        }
        self.count = count;
        self.period_ms.map(|(first_ms, _)| first_ms)
    }

    /// Ends the warning until the next record is skipped.
    pub fn dismiss(&mut self) {
        self.period_ms = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_waiting_input_without_progress_is_a_stall() {
        // A sample is a time in seconds, a position, and whether input waits.
        let check = |case: &str, samples: &[(i64, i64, bool)], expect: Option<i64>| {
            let mut progress = Progress::default();
            for (seconds, position, is_waiting) in samples {
                progress.observe(*position, *is_waiting, seconds * 1000);
            }
            let now_ms = samples[samples.len() - 1].0 * 1000;
            assert_eq!(progress.stalled_since(now_ms), expect.map(|seconds| seconds * 1000), "{case}");
        };
        check("idle", &[(0, 5, false), (900, 5, false)], None);
        check("behind", &[(0, 5, true), (59, 6, true), (118, 7, true)], None);
        check("a burst after an idle hour", &[(0, 5, false), (3600, 5, true), (3659, 5, true)], None);
        check("stuck", &[(0, 5, false), (10, 5, true), (70, 5, true)], Some(10));
        check("repaired", &[(0, 5, true), (70, 5, true), (71, 6, true)], None);
    }

    #[test]
    fn a_bad_record_is_not_all_input() {
        // `a` is an accepted record, and `r` a rejected one.
        for (records, expect) in
            [("r", Some(1)), ("ar", None), ("arrrr", None), ("arrrrr", Some(5)), ("rrrrra", None), ("", None)]
        {
            let mut progress = Progress::default();
            for record in records.chars() {
                if record == 'a' { progress.accept() } else { progress.reject(1, 0) }
            }
            assert_eq!(progress.rejects_all(PATIENCE_MS - 1), None, "{records}");
            assert_eq!(progress.rejects_all(PATIENCE_MS).map(|run| run.count), expect, "{records}");
        }
    }

    #[test]
    fn the_warning_about_skipped_records_ends_an_hour_after_the_last() {
        let mut skips = Skips::default();
        let samples = [(0, 0), (1, 10), (2, 20), (2, 19 + SKIPS_SHOWN_MS), (2, 20 + SKIPS_SHOWN_MS)];
        let shown = samples.map(|(count, now_ms)| skips.observe(count, now_ms));
        assert_eq!(shown, [None, Some(10), Some(10), Some(10), None]);
    }
}
