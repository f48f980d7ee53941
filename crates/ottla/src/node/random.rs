//! The one source of random bits in the process.

use std::sync::Arc;

use broker::broker::Random;

/// The operating system's source.
#[derive(Clone, Copy, Debug)]
pub struct SystemRandom;

impl SystemRandom {
    /// Returns the source in the form that the broker takes.
    pub fn shared() -> Random {
        Arc::new(bits)
    }
}

fn bits() -> u128 {
    let mut bytes = [0; 16];
    let mut filled = 0;
    while filled < bytes.len() {
        let flags = rustix::rand::GetRandomFlags::empty();
        // This fails only on kernels without getrandom, which are not supported.
        filled +=
            rustix::rand::getrandom(&mut bytes[filled..], flags).expect("the kernel supports getrandom");
    }
    u128::from_ne_bytes(bytes)
}
