//! The log directories as requests see them: which there are, how full each is, and the replicas on their way between them.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, PoisonError, RwLock};

use metadata::image::METADATA_VERSION;
use metadata::version::level;

use super::Broker;
use crate::log_dirs::LogDirState;
use crate::moves::Moves;

/// See the module.
#[derive(Default)]
pub(super) struct Directories {
    states: RwLock<Vec<Arc<LogDirState>>>,
    facts: OnceLock<FindLogDirFacts>,
    moves: Arc<Moves>,
}

/// What the operating system says of a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirFacts {
    /// As it is reached from anywhere.
    pub absolute: PathBuf,
    /// The size of its file system; -1 when that is unknown.
    pub total_bytes: i64,
    /// What may still be written there; -1 when that is unknown.
    pub usable_bytes: i64,
}

/// Asks the operating system.
type FindLogDirFacts = Box<dyn Fn(&Path) -> LogDirFacts + Send + Sync>;

impl Broker {
    /// The directories that its logs lie in.
    pub fn set_log_dirs(&self, dirs: Vec<Arc<LogDirState>>) {
        *self.directories.states.write().unwrap_or_else(PoisonError::into_inner) = dirs;
    }

    /// `find` is asked about log directories from now on; without it their sizes are unknown.
    pub fn ask_about_log_dirs(&self, find: FindLogDirFacts) {
        // A second call changes nothing.
        let _ = self.directories.facts.set(find);
    }

    /// All log directories, in the order of the configuration.
    pub fn log_dirs(&self) -> Vec<Arc<LogDirState>> {
        self.directories.states.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// `OfflineLogDirectoryCount`: the log directories that failed.
    pub fn offline_log_dir_count(&self) -> usize {
        self.log_dirs().iter().filter(|dir| !dir.is_online()).count()
    }

    /// Whether a directory must not get new replicas (`cordoned.log.dirs`, KIP-1066).
    pub(crate) fn is_cordoned(&self, dir: &LogDirState) -> bool {
        let config = self.config();
        config.cordoned_log_dirs.iter().any(|cordoned| cordoned == "*" || Path::new(cordoned) == dir.path())
            && self.image().feature(METADATA_VERSION) >= level::CORDONED_LOG_DIRS
    }

    pub(crate) fn log_dir_facts(&self, path: &Path) -> LogDirFacts {
        match self.directories.facts.get() {
            Some(find) => find(path),
            None => LogDirFacts { absolute: path.to_owned(), total_bytes: -1, usable_bytes: -1 },
        }
    }

    /// Replicas on their way to other log directories.
    pub fn moves(&self) -> &Arc<Moves> {
        &self.directories.moves
    }
}
