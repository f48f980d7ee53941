//! Finds share groups that cannot deliver because the share coordinator has no state for their partitions, as after
//! `__share_group_state` has lost records. Where to continue is the operator's decision.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use ::share::Key;
use base::sync::{Mutex, MutexGuard};
use base::time::MonoTime;

/// Loads must keep failing for this long, because a fetch can race with the deletion of its group.
const FAILING_MIN_MS: i64 = 2_000;
/// A failure is forgotten this long after the last fetch.
const QUIET_MS: i64 = 60_000;

/// The first and the last failed load of each share partition.
#[derive(Debug, Default)]
pub(crate) struct LostState(Mutex<BTreeMap<Key, RangeInclusive<MonoTime>>>);

impl LostState {
    pub(super) fn on_missing(&self, key: &Key, now: MonoTime) {
        let mut failures = self.current(now);
        let first = failures.get(key).map_or(now, |times| *times.start());
        failures.insert(key.clone(), first..=now);
    }

    pub(super) fn on_loaded(&self, key: &Key, now: MonoTime) {
        self.current(now).remove(key);
    }

    /// Returns a sentence for each affected group.
    pub(crate) fn problems(&self, now: MonoTime) -> Vec<String> {
        let failures = self.current(now);
        let lasting =
            failures.iter().filter(|(_, times)| times.start().plus_ms(FAILING_MIN_MS) <= *times.end());
        let sentence = |group| {
            format!(
                "share group {group} gets no records, because its state is lost: stop its workers, and run kafka-share-groups \
                 --reset-offsets"
            )
        };
        BTreeSet::from_iter(lasting.map(|(key, _)| &key.group)).into_iter().map(sentence).collect()
    }

    fn current(&self, now: MonoTime) -> MutexGuard<'_, BTreeMap<Key, RangeInclusive<MonoTime>>> {
        let mut failures = self.0.lock();
        failures.retain(|_, times| now < times.end().plus_ms(QUIET_MS));
        failures
    }
}
