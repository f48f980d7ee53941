//! Seeds the non-cryptographic generator for backoff jitter, partition choice and member IDs.

use std::hash::{BuildHasher, Hasher, RandomState};

use base::uuid::Uuid;
use fastrand::Rng;

/// Returns a generator whose seed comes from the operating system's randomness.
///
/// `Rng::new` is not enough here. It is seeded with only the monotonic clock and the thread's ID, so two
/// processes that start together could draw the same member ID.
pub(crate) fn new_rng() -> Rng {
    Rng::with_seed(RandomState::new().build_hasher().finish())
}

/// Returns a random UUID as text, for a group member that chooses its own ID.
pub(crate) fn new_member_id() -> String {
    let mut rng = new_rng();
    loop {
        if let Some(id) = Uuid::from_random(rng.u128(..)) {
            return id.to_string();
        }
    }
}
