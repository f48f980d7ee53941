//! Maps the offsets of a source partition to those of its copy.
//!
//! Invariant: every record at or after a source offset has a copy at or after its translation, or is still to be copied.

/// The most runs in a mapping. Beyond that, runs are dropped, and the older ones more often.
const RUNS_MAX: usize = 64;

/// Records with consecutive offsets whose copies have consecutive offsets too.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    pub(super) upstream: i64,
    pub(super) downstream: i64,
    pub(super) length: i64,
}

/// Runs in ascending order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OffsetMapping(pub(super) Vec<Run>);

impl OffsetMapping {
    /// Adds a copied record. After a restart, the record may have been copied before, and the new copy replaces the
    /// old one in the mapping.
    pub(super) fn add(&mut self, upstream: i64, downstream: i64) {
        let runs = &mut self.0;
        while runs.pop_if(|run| run.upstream >= upstream || run.downstream >= downstream).is_some() {}
        if let Some(last) = runs.last_mut() {
            last.length = last.length.min(upstream - last.upstream).min(downstream - last.downstream);
            if (last.upstream + last.length, last.downstream + last.length) == (upstream, downstream) {
                last.length += 1;
                return;
            }
        }

        runs.push(Run { upstream, downstream, length: 1 });
        if runs.len() > RUNS_MAX {
            // The run to drop is the one without which a group would read the fewest records twice, relative to its
            // lag.
            let loss = |index: &usize| {
                let (before, after) = (runs[index - 1], runs[index + 1]);
                (after.downstream - before.downstream - before.length) as f64
                    / (downstream + 1 - after.downstream) as f64
            };
            let least = (1..RUNS_MAX).min_by(|left, right| loss(left).total_cmp(&loss(right)));
            runs.remove(least.expect("the range is not empty"));
        }
    }

    /// Returns `None` for an offset before all runs.
    pub(super) fn translate(&self, upstream: i64) -> Option<i64> {
        let run = self.0.iter().rfind(|run| run.upstream <= upstream)?;
        Some(run.downstream + run.length.min(upstream - run.upstream))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_translation_never_passes_an_unread_record_and_stays_close() {
        let (mut mapping, mut copies, mut next) = (OffsetMapping::default(), Vec::new(), 0);
        for step in 1..20_000 {
            // Restarts copy records again, and transaction markers leave gaps.
            next += if step % 997 == 0 { -50 } else { 1 };
            if next % 7 != 0 {
                mapping.add(next, copies.len() as i64);
                copies.push(next);
            }
        }
        assert_eq!(mapping.0.len(), RUNS_MAX);
        for offset in (1..next).step_by(53).filter(|offset| offset % 7 != 0) {
            let exact = copies.iter().rposition(|copy| *copy == offset).unwrap() as i64;
            let repeated = exact - mapping.translate(offset).unwrap();
            assert!((0..=(copies.len() as i64 - exact) / 2).contains(&repeated), "{repeated} at {offset}");
        }
    }
}
