//! Seeded choices.

use std::ops::RangeInclusive;

/// A 64-bit linear congruential generator, of which the high bits are used.
pub(crate) struct Random(u64);

impl Random {
    /// The streams of one seed are independent.
    pub(crate) fn new(seed: u64, stream: u64) -> Self {
        let mixed = (seed << 8 | stream).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Self((mixed ^ mixed >> 29).wrapping_mul(0xbf58_476d_1ce4_e5b9))
    }

    pub(crate) fn within(&mut self, range: RangeInclusive<i64>) -> i64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        range.start() + (self.0 >> 33) as i64 % (range.end() - range.start() + 1)
    }

    pub(crate) fn percent(&mut self, chance: i64) -> bool {
        self.within(0..=99) < chance
    }

    pub(crate) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.within(0..=items.len() as i64 - 1) as usize]
    }
}
