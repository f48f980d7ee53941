//! Seeded choices.

use std::ops::RangeInclusive;

pub(crate) struct Random(testkit::Random);

impl Random {
    /// The streams of one seed are independent.
    pub(crate) fn new(seed: u64, stream: u64) -> Self {
        Self(testkit::Random::new(seed << 8 | stream))
    }

    pub(crate) fn within(&mut self, range: RangeInclusive<i64>) -> i64 {
        range.start() + self.0.below((range.end() - range.start() + 1) as usize) as i64
    }

    pub(crate) fn percent(&mut self, chance: i64) -> bool {
        self.within(0..=99) < chance
    }

    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        *self.0.pick(items)
    }
}
