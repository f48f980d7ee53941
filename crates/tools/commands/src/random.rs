//! The source of new cluster and directory ids.

use metadata::controller::Random;

/// The operating system's random number generator.
pub struct SystemRandom;

impl Random for SystemRandom {
    fn bits(&mut self) -> u128 {
        let mut bytes = [0; 16];
        let mut filled = 0;
        while filled < bytes.len() {
            let flags = rustix::rand::GetRandomFlags::empty();
            filled += rustix::rand::getrandom(&mut bytes[filled..], flags).unwrap_or(0);
        }
        u128::from_ne_bytes(bytes)
    }
}
