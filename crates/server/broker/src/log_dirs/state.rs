//! The shared state of one log directory: its path, free space and whether it is online.
//!
//! A failed directory stays offline until the next startup (the failure is a `OnceLock`), because a retry
//! cannot restore dirty pages that the kernel dropped after an I/O error.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI32, AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use base::ids::DirectoryId;
use base::time::{Now, WallTime};
use metadata::controller::DISK_STUCK_MS;
use storage::disk::Disk;
use storage::disk::activity::DirActivity;
use storage::journal::Journal;

use super::disk_space::{SpaceGuard, SpaceMeasurement};
use super::reservation::{Reservation, Reservations};
use super::watchdog::clock_offset_ms;
use crate::metrics::Latency;

/// A log directory of this broker.
pub struct LogDirState {
    path: PathBuf,
    id: Option<DirectoryId>,
    holds_metadata: bool,
    failure: OnceLock<String>,
    space: Option<SpaceGuard>,
    reservations: Reservations,
    activity: Option<Arc<DirActivity>>,
    /// How long the directory's oldest disk operation has been in flight, at least.
    stall_ms: AtomicI32,
    /// The most by which retention believes the wall clock to be ahead of the monotonic clock.
    clock_offset_max_ms: AtomicI64,
    pub(crate) losses: crate::loss_log::LossLog,
    /// The directory's journal, which is set at startup with `ottla.log.journal.enable`.
    pub(crate) journal: OnceLock<Arc<Journal>>,
    /// Whether the directory's free space, or the repair of one of its replicas, has changed state.
    needs_review: AtomicBool,
    /// Whether one of the directory's replicas has an offset for the scrubber to verify.
    pub(crate) has_suspects: AtomicBool,
    /// Whether records were quarantined since the quarantine's size limit was last enforced.
    pub(crate) has_quarantined: AtomicBool,
    /// Wakes the thread that runs [`crate::replica_manager::ReplicaManager::run`].
    waker: Waker,
}

impl LogDirState {
    /// Creates an online directory. `waker` wakes the thread that takes its partitions offline if it fails.
    pub fn new(path: PathBuf, id: Option<DirectoryId>, holds_metadata: bool, waker: Waker) -> Self {
        Self {
            path,
            id,
            holds_metadata,
            failure: OnceLock::new(),
            space: None,
            reservations: Reservations::default(),
            activity: None,
            stall_ms: 0.into(),
            clock_offset_max_ms: i64::MAX.into(),
            losses: Default::default(),
            journal: OnceLock::new(),
            needs_review: false.into(),
            has_suspects: false.into(),
            has_quarantined: true.into(),
            waker,
        }
    }

    /// Enables free space tracking on `disk`.
    pub(super) fn on_disk(self, disk: Arc<dyn Disk>, reserve_bytes: i64) -> Self {
        Self {
            activity: disk.activity(&self.path),
            space: Some(SpaceGuard::new(disk, reserve_bytes)),
            ..self
        }
    }

    /// Returns the directory's disk operations in flight, if they are watched.
    pub fn activity(&self) -> Option<&Arc<DirActivity>> {
        self.activity.as_ref()
    }

    /// Returns how long the directory's writes took.
    pub fn write_latency(&self) -> Option<Latency> {
        self.activity().map(|activity| Latency::of(&activity.writes))
    }

    /// Returns how long the directory's syncs took.
    pub fn sync_latency(&self) -> Option<Latency> {
        self.activity().map(|activity| Latency::of(&activity.syncs))
    }

    /// Returns how long the oldest disk operation has been in flight at least, in whole ticks of the watchdog.
    pub fn stall_ms(&self) -> i32 {
        self.stall_ms.load(Ordering::Relaxed)
    }

    pub(super) fn set_stall_ms(&self, stall_ms: i32) {
        self.stall_ms.store(stall_ms, Ordering::Relaxed);
    }

    /// Returns whether an operation hangs, so that another one would probably hang too.
    pub(crate) fn is_stalled(&self) -> bool {
        self.stall_ms() > 0
    }

    /// Returns whether an operation has hung for so long that other replicas should take over.
    pub(crate) fn is_stuck(&self) -> bool {
        self.stall_ms() >= DISK_STUCK_MS
    }

    pub(super) fn set_clock_offset_max(&self, offset_ms: i64) {
        self.clock_offset_max_ms.store(offset_ms, Ordering::Relaxed);
    }

    /// Returns the time by which data expires. This time follows a jump of the wall clock only once the jump has
    /// lasted.
    pub(crate) fn retention_time(&self, now: Now) -> Now {
        let offset_max_ms = self.clock_offset_max_ms.load(Ordering::Relaxed);
        let excess_ms = clock_offset_ms(now).saturating_sub(offset_max_ms).max(0);
        Now { wall: WallTime(now.wall.0 - excess_ms), ..now }
    }

    pub(crate) fn disk(&self) -> Option<&dyn Disk> {
        self.space.as_ref().map(SpaceGuard::disk)
    }

    /// Returns whether appends are rejected because the free space is down to the reserve.
    pub fn is_full(&self) -> bool {
        self.space.as_ref().is_some_and(SpaceGuard::is_full)
    }

    /// Accounts for an append. Returns false if there is no space for it.
    pub(crate) fn admits(&self, bytes: usize, is_internal: bool) -> bool {
        let Some(space) = &self.space else { return true };
        if space.take_allowance(bytes) {
            return true;
        }

        let measured = self.measure(space);
        measured.spare_bytes > 0 || (is_internal && measured.admits_internal)
    }

    /// Returns whether `bytes` can be written without using the reserve.
    pub(crate) fn has_spare(&self, bytes: u64) -> bool {
        self.space.as_ref().is_none_or(|space| self.measure(space).spare_bytes >= bytes)
    }

    /// Returns whether `bytes` can be written without using the space that reassignments leave to live traffic.
    pub(crate) fn has_headroom(&self, bytes: u64) -> bool {
        let total_bytes =
            self.disk().and_then(|disk| disk.space(&self.path)).map_or(0, |space| space.total_bytes);
        self.has_spare(bytes + base::config::disk_limits::headroom_bytes(total_bytes))
    }

    /// Takes a share of the budget for preallocation: as many bytes in the range `wanted` as are left.
    pub(crate) fn reserve(&self, wanted: RangeInclusive<u64>) -> Option<Reservation> {
        let spare_bytes = self.space.as_ref().map_or(u64::MAX, |space| self.measure(space).spare_bytes);
        self.reservations.reserve(wanted, spare_bytes)
    }

    pub(super) fn check_space(&self, reserve_bytes: i64) {
        let Some(space) = &self.space else { return };
        space.set_reserve(reserve_bytes);
        if self.measure(space).spare_bytes > 0 {
            space.refill_ballast(&self.path);
        }
    }

    fn measure(&self, space: &SpaceGuard) -> SpaceMeasurement {
        let measured = space.measure(&self.path);
        if measured.has_changed {
            let dir = self.path.display();
            match measured.spare_bytes {
                0 => {
                    tracing::error!(%dir, "low disk space: writes are refused; delete topics, lower retention or grow the volume")
                }
                _ => tracing::info!(%dir, "disk space is available again: writes resume"),
            }
            self.request_review();
        }
        measured
    }

    /// Asks [`crate::replica_manager::ReplicaManager`] to review the directory assignments and repair states of the
    /// replicas.
    pub(crate) fn request_review(&self) {
        self.needs_review.store(true, Ordering::Release);
        self.waker.wake_by_ref();
    }

    pub(crate) fn take_review_request(&self) -> bool {
        self.needs_review.swap(false, Ordering::AcqRel)
    }

    /// Returns the reason for the failure, if the directory has failed.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// Returns the path as configured, which is a prefix of its partitions' paths.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory id, or `None` if the directory failed before it could be read.
    pub fn id(&self) -> Option<DirectoryId> {
        self.id
    }

    /// Returns whether the directory also holds the metadata log.
    pub fn holds_metadata(&self) -> bool {
        self.holds_metadata
    }

    /// Returns whether the directory has not failed.
    pub fn is_online(&self) -> bool {
        self.failure.get().is_none()
    }

    /// Takes the directory offline. Only the first reason is kept.
    pub fn fail(&self, reason: &str) {
        if self.failure.set(reason.to_owned()).is_ok() {
            tracing::error!(dir = %self.path.display(), reason, "the log directory failed and goes offline");
            self.waker.wake_by_ref();
        }
    }

    /// Reports an error on one of the directory's files. An I/O error takes the whole directory offline; any
    /// other error concerns only that file.
    pub fn observe(&self, error: &storage::Error) {
        if error.kind() == storage::error::ErrorKind::Storage {
            self.fail(&error.to_string());
        }
    }
}
