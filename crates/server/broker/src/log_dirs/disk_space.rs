//! Tracks the free space of a log directory. Appends are rejected while a reserve is still left, so that
//! retention and deletion keep working.
//!
//! An append costs one atomic subtraction. The volume is measured again when a small allowance is used up,
//! and by a timer.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use base::config::disk_limits;
use storage::ballast;
use storage::disk::Disk;

/// The maximum number of bytes appended between two measurements.
const ALLOWANCE_MAX: u64 = 8 << 20;

/// Tracks the free space of one directory.
pub(super) struct SpaceGuard {
    disk: Arc<dyn Disk>,
    /// `ottla.disk.reserve.bytes`.
    reserve_bytes: AtomicI64,
    /// The bytes that may still be appended before the volume is measured again.
    allowance: AtomicI64,
    is_full: AtomicBool,
}

/// The result of a measurement.
pub(super) struct SpaceMeasurement {
    /// The bytes that may be written before the reserve is reached.
    pub(super) spare_bytes: u64,
    /// Whether appends to internal topics are still accepted. Offset commits and transaction markers may use the
    /// reserve and half of the ballast, which is a file that holds space back for them.
    pub(super) admits_internal: bool,
    /// Whether the directory has become full, or has stopped being full.
    pub(super) has_changed: bool,
}

impl SpaceGuard {
    pub(super) fn new(disk: Arc<dyn Disk>, reserve_bytes: i64) -> Self {
        Self { disk, reserve_bytes: reserve_bytes.into(), allowance: 0.into(), is_full: false.into() }
    }

    pub(super) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::Relaxed)
    }

    pub(super) fn set_reserve(&self, bytes: i64) {
        self.reserve_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Takes `bytes` from the allowance. Returns false if the volume must be measured first.
    pub(super) fn take_allowance(&self, bytes: usize) -> bool {
        self.allowance.fetch_sub(bytes as i64, Ordering::Relaxed) >= bytes as i64
    }

    pub(super) fn measure(&self, dir: &Path) -> SpaceMeasurement {
        let Some(space) = self.disk.space(dir) else {
            self.allowance.store(ALLOWANCE_MAX as i64, Ordering::Relaxed);
            return SpaceMeasurement { spare_bytes: u64::MAX, admits_internal: true, has_changed: false };
        };

        let available = space.usable_bytes + ballast::size(&*self.disk, dir);
        let reserve =
            disk_limits::reserve_bytes(self.reserve_bytes.load(Ordering::Relaxed), space.total_bytes);
        let floor = reserve + ballast::full_size(space);
        // Writes resume a little above the level at which they stop, so that replicas do not flap.
        let spare_bytes = available.saturating_sub(if self.is_full() { floor + floor / 4 } else { floor });

        self.allowance.store(ALLOWANCE_MAX.min(spare_bytes / 2) as i64, Ordering::Relaxed);
        let has_changed = self.is_full.swap(spare_bytes == 0, Ordering::Relaxed) != (spare_bytes == 0);
        SpaceMeasurement {
            spare_bytes,
            admits_internal: available > ballast::full_size(space) / 2,
            has_changed,
        }
    }

    pub(super) fn refill_ballast(&self, dir: &Path) {
        let wanted = self.disk.space(dir).map_or(0, ballast::full_size);
        if ballast::size(&*self.disk, dir) < wanted
            && let Err(error) = ballast::fill(&*self.disk, dir, wanted)
        {
            tracing::debug!(dir = %dir.display(), %error, "cannot allocate the ballast file");
        }
    }

    pub(super) fn disk(&self) -> &dyn Disk {
        &*self.disk
    }
}
