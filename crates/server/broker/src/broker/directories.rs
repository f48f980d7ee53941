//! The log directories as request handlers see them: their states, free space and replica moves.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use base::sync::RwLock;
use metadata::image::METADATA_VERSION;
use metadata::record_versions::level;

use super::Broker;
use crate::log_dir_moves::Moves;
use crate::log_dirs::LogDirState;

/// The broker's log directories and the replica moves between them.
#[derive(Default)]
pub(super) struct Directories {
    states: RwLock<Vec<Arc<LogDirState>>>,
    facts: OnceLock<FindLogDirFacts>,
    moves: Arc<Moves>,
    is_withdrawn: AtomicBool,
}

/// A log directory's absolute path and disk space, from the operating system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirFacts {
    /// The absolute path.
    pub absolute: PathBuf,
    /// The size of the file system in bytes; -1 if unknown.
    pub total_bytes: i64,
    /// The bytes available for writing; -1 if unknown.
    pub usable_bytes: i64,
}

/// Queries the operating system for a directory's [`LogDirFacts`].
type FindLogDirFacts = Box<dyn Fn(&Path) -> LogDirFacts + Send + Sync>;

impl Broker {
    /// Sets the broker's log directories.
    pub fn set_log_dirs(&self, dirs: Vec<Arc<LogDirState>>) {
        *self.directories.states.write() = dirs;
    }

    /// Sets the function that queries disk space. Without one, sizes are reported as unknown.
    pub fn set_log_dir_facts_query(&self, find: FindLogDirFacts) {
        // A second call changes nothing.
        let _ = self.directories.facts.set(find);
    }

    /// Returns all log directories, in `log.dirs` order.
    pub fn log_dirs(&self) -> Vec<Arc<LogDirState>> {
        self.directories.states.read().clone()
    }

    /// Returns the number of failed log directories (`OfflineLogDirectoryCount`).
    pub fn offline_log_dir_count(&self) -> usize {
        self.log_dirs().iter().filter(|dir| !dir.is_online()).count()
    }

    /// Returns whether a directory is cordoned and must not get new replicas (`cordoned.log.dirs`, KIP-1066).
    pub(crate) fn is_cordoned(&self, dir: &LogDirState) -> bool {
        let config = self.config();
        config.cordoned_log_dirs.iter().any(|cordoned| cordoned == "*" || Path::new(cordoned) == dir.path())
            && self.image().feature(METADATA_VERSION) >= level::CORDONED_LOG_DIRS
    }

    /// Returns whether a directory is stuck and other brokers have taken over: see [`crate::log_dirs::Watchdog`].
    pub(crate) fn is_withdrawn(&self) -> bool {
        self.directories.is_withdrawn.load(Ordering::Relaxed)
    }

    /// Sets what [`Self::is_withdrawn`] returns, and returns the previous value.
    pub(crate) fn set_withdrawn(&self, is_withdrawn: bool) -> bool {
        self.directories.is_withdrawn.swap(is_withdrawn, Ordering::Relaxed)
    }

    /// Returns a directory's absolute path and disk space. The space of a stalled directory is reported as unknown,
    /// because the query could hang.
    pub fn log_dir_facts(&self, path: &Path) -> LogDirFacts {
        if self.log_dirs().iter().any(|dir| dir.path() == path && dir.is_stalled()) {
            let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
            return LogDirFacts { absolute, total_bytes: -1, usable_bytes: -1 };
        }
        match self.directories.facts.get() {
            Some(find) => find(path),
            None => LogDirFacts { absolute: path.to_owned(), total_bytes: -1, usable_bytes: -1 },
        }
    }

    /// Returns the replica moves between log directories.
    pub fn moves(&self) -> &Arc<Moves> {
        &self.directories.moves
    }
}
