//! One log directory as everybody in a broker may see it: where it is, and whether it still serves.
//!
//! Invariant: a directory that failed stays so until the next start. What the kernel dropped no second try brings back.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Waker;

use base::ids::DirectoryId;
use storage::disk::Disk;

use super::space::{Measured, SpaceGuard};

/// A log directory of this broker.
pub struct LogDirState {
    path: PathBuf,
    id: Option<DirectoryId>,
    holds_metadata: bool,
    failure: OnceLock<String>,
    space: Option<SpaceGuard>,
    /// Its free space or the repair of one of its replicas has changed state.
    needs_review: AtomicBool,
    /// One of its replicas has an offset for the scrubber to verify.
    pub(crate) has_suspects: AtomicBool,
    /// Records were quarantined since the size limit was last enforced.
    pub(crate) has_quarantined: AtomicBool,
    /// Has the thread look that takes its partitions offline.
    waker: Waker,
}

impl LogDirState {
    /// A directory that serves; whoever `waker` wakes takes its partitions offline when it fails.
    pub fn new(path: PathBuf, id: Option<DirectoryId>, holds_metadata: bool, waker: Waker) -> Self {
        Self {
            path,
            id,
            holds_metadata,
            failure: OnceLock::new(),
            space: None,
            needs_review: false.into(),
            has_suspects: false.into(),
            has_quarantined: true.into(),
            waker,
        }
    }

    /// The same directory, with its free space tracked on `disk`.
    pub(super) fn on_disk(self, disk: Arc<dyn Disk>, reserve_bytes: i64) -> Self {
        Self { space: Some(SpaceGuard::new(disk, reserve_bytes)), ..self }
    }

    pub(crate) fn disk(&self) -> Option<&dyn Disk> {
        self.space.as_ref().map(SpaceGuard::disk)
    }

    /// Whether it refuses appends because its free space is down to the reserve.
    pub fn is_full(&self) -> bool {
        self.space.as_ref().is_some_and(SpaceGuard::is_full)
    }

    /// Accounts for an append. Returns false if there is no space for it.
    pub(crate) fn admits(&self, bytes: usize, is_internal: bool) -> bool {
        let Some(space) = self.space.as_ref().filter(|space| !space.take_allowance(bytes)) else {
            return true;
        };
        let measured = self.measure(space);
        measured.spare_bytes > 0 || (is_internal && measured.admits_internal)
    }

    /// Whether `bytes` can be written without touching the reserve.
    pub(crate) fn has_spare(&self, bytes: u64) -> bool {
        self.space.as_ref().is_none_or(|space| self.measure(space).spare_bytes >= bytes)
    }

    pub(super) fn check_space(&self, reserve_bytes: i64) {
        let Some(space) = &self.space else { return };
        space.set_reserve(reserve_bytes);
        if self.measure(space).spare_bytes > 0 {
            space.refill_ballast(&self.path);
        }
    }

    fn measure(&self, space: &SpaceGuard) -> Measured {
        let measured = space.measure(&self.path);
        if measured.has_changed {
            let dir = self.path.display();
            match measured.spare_bytes {
                0 => {
                    tracing::error!(%dir, "low disk space: writes are refused; delete topics, lower retention or grow the volume")
                }
                _ => tracing::info!(%dir, "disk space is back: writes resume"),
            }
            self.request_review();
        }
        measured
    }

    /// Has [`crate::hosting::Hosting`] check what the controller must know about its replicas.
    pub(crate) fn request_review(&self) {
        self.needs_review.store(true, Ordering::Release);
        self.waker.wake_by_ref();
    }

    pub(crate) fn take_review_request(&self) -> bool {
        self.needs_review.swap(false, Ordering::AcqRel)
    }

    /// Why it failed, if it did.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }

    /// As its partitions' paths begin.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Its id in the metadata; `None` when it failed before that could be read.
    pub fn id(&self) -> Option<DirectoryId> {
        self.id
    }

    /// Whether the metadata log lies in it, too.
    pub fn holds_metadata(&self) -> bool {
        self.holds_metadata
    }

    /// Whether it has not failed.
    pub fn is_online(&self) -> bool {
        self.failure.get().is_none()
    }

    /// It failed, for this reason. Only the first one counts.
    pub fn fail(&self, reason: &str) {
        if self.failure.set(reason.to_owned()).is_ok() {
            tracing::error!(dir = %self.path.display(), reason, "the log directory failed and goes offline");
            self.waker.wake_by_ref();
        }
    }

    /// What an operation on one of its files came to: an error of the disk takes the whole directory offline, any other
    /// says something about the file alone.
    pub fn observe(&self, error: &storage::Error) {
        if error.kind() == storage::error::ErrorKind::Storage {
            self.fail(&error.to_string());
        }
    }
}
