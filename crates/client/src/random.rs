//! A non-cryptographic random number generator for jitter, partition choice and member IDs.

use std::hash::{BuildHasher, Hasher, RandomState};

use base::uuid::Uuid;

/// A xorshift generator.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    /// Returns a generator with a random seed.
    pub(crate) fn new() -> Self {
        Self::from_seed(RandomState::new().build_hasher().finish())
    }

    /// Returns a deterministic generator.
    pub(crate) fn from_seed(seed: u64) -> Self {
        Self(seed | 1)
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    /// Returns a number in `0..bound`. `bound` must be positive.
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.next()) * bound as u128) >> 64) as usize
    }

    /// Returns a backoff jitter factor from 0.8 to 1.2, as in Kafka (KIP-580).
    pub(crate) fn jitter(&mut self) -> f64 {
        0.8 + 0.4 * (self.next() >> 11) as f64 / (1u64 << 53) as f64
    }

    /// Returns a random UUID.
    pub(crate) fn uuid(&mut self) -> Uuid {
        loop {
            let bits = u128::from(self.next()) << 64 | u128::from(self.next());
            if let Some(id) = Uuid::from_random(bits) {
                return id;
            }
        }
    }
}
