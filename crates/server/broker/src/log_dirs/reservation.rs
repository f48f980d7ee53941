//! The budget of a log directory for preallocated blocks.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const RESERVED_BYTES_MAX: u64 = 8 << 30;
/// All reservations together take at most this fraction of the spare space.
const SPARE_DIVISOR: u64 = 8;

/// The bytes that the replicas of one directory have reserved.
#[derive(Default)]
pub(super) struct Reservations(Arc<AtomicU64>);

/// A share of the budget, which is returned when it is dropped.
pub(crate) struct Reservation {
    reserved: Arc<AtomicU64>,
    bytes: u64,
}

impl Reservations {
    /// Grants as many bytes as the budget has left, up to the end of `wanted`. Returns `None` if that is less than the
    /// start of `wanted`.
    pub(super) fn reserve(&self, wanted: RangeInclusive<u64>, spare_bytes: u64) -> Option<Reservation> {
        let budget = RESERVED_BYTES_MAX.min(spare_bytes / SPARE_DIVISOR);
        let granted = |reserved: u64| budget.saturating_sub(reserved).min(*wanted.end());
        let add = |reserved: u64| wanted.contains(&granted(reserved)).then(|| reserved + granted(reserved));
        let before = self.0.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Reservation { reserved: self.0.clone(), bytes: granted(before) })
    }
}

impl Reservation {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.reserved.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_share_an_eighth_of_the_spare_space() {
        let budget = Reservations::default();
        let first = budget.reserve(10..=70, 800).unwrap();
        let second = budget.reserve(10..=70, 800).unwrap();
        assert_eq!((first.bytes(), second.bytes()), (70, 30));
        assert!(budget.reserve(10..=70, 800).is_none());
        drop(second);
        assert!(budget.reserve(10..=70, 632).is_none(), "only 9 bytes are left");
        assert_eq!(budget.reserve(1..=u64::MAX, u64::MAX).unwrap().bytes(), RESERVED_BYTES_MAX - 70);
    }
}
