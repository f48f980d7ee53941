//! The source of new cluster and directory ids.

use metadata::controller::Random;

/// The operating system's random number generator.
pub struct SystemRandom;

impl Random for SystemRandom {
    fn bits(&mut self) -> u128 {
        let mut bytes = [0; 16];
        getrandom::fill(&mut bytes).expect("the operating system has a source of random bits");
        u128::from_ne_bytes(bytes)
    }
}
