//! A seeded random number generator, so that a replica's timeouts, and with them a simulation, are
//! reproducible.

/// The random number generator of one replica.
#[derive(Clone, Debug)]
pub(crate) struct Rng(u64);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns a number in `0..end`, or 0 if that range is empty.
    pub(crate) fn below(&mut self, end: i64) -> i64 {
        // Sebastiano Vigna's SplitMix64.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((bits ^ (bits >> 31)) >> 1) as i64 % end.max(1)
    }
}
