//! Seeded input for property tests and mutation fuzzing.

/// A SplitMix64 generator.
#[derive(Debug)]
pub struct Random(u64);

impl Random {
    /// Uses this seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Uses `OTTLA_SEED` if it is set, and a fixed seed otherwise.
    pub fn seeded() -> Self {
        Self(std::env::var("OTTLA_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(1))
    }

    /// 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// A number in `0..bound`.
    pub fn below(&mut self, bound: usize) -> usize {
        (self.bits() % bound.max(1) as u64) as usize
    }

    /// One of the items.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len())]
    }

    /// One of the samples after a few random deletions, insertions, repetitions and splices.
    pub fn mutated(&mut self, samples: &[impl AsRef<[u8]>]) -> Vec<u8> {
        const EDGES: [&[u8]; 7] = [
            b"\xff\xff\xff\xff\x07",
            b"\0",
            b"-",
            b"9223372036854775807",
            b"2147483647",
            "é".as_bytes(),
            b"'",
        ];
        let mut bytes = self.pick(samples).as_ref().to_vec();
        for _ in 0..=self.below(3) {
            let start = self.below(bytes.len() + 1);
            let range = start..(start + self.below(4)).min(bytes.len());
            let replacement = match self.below(5) {
                0 => Vec::new(),
                1 => vec![self.bits() as u8],
                2 => self.pick(&EDGES).to_vec(),
                3 => bytes[range.clone()].repeat(self.below(24)),
                _ => {
                    let other = self.pick(samples).as_ref();
                    other.iter().skip(self.below(other.len())).take(self.below(12)).copied().collect()
                }
            };
            bytes.splice(range, replacement);
        }
        bytes
    }

    /// [`mutated`](Self::mutated), as text.
    pub fn mutated_text(&mut self, samples: &[impl AsRef<[u8]>]) -> String {
        String::from_utf8_lossy(&self.mutated(samples)).into_owned()
    }
}
