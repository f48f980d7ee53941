//! Unlinks the files of deleted segments and partitions. Freeing their blocks can keep the disk busy for seconds, so
//! removal has its own thread, which paces the work.
//!
//! After a crash, the next startup finds the files by their suffix.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use storage::Error;
use storage::disk::{Disk, remove_empty_dir};

use crate::log_dirs::LogDirState;

/// How often a directory is emptied before its removal fails. A replica that was parked when its directory was renamed
/// may still create files in it.
const DIRECTORY_ATTEMPTS: usize = 10;
/// A step that is shorter than this has not kept the disk busy.
const BUSY_MIN: Duration = Duration::from_millis(1);

/// A file or a partition directory to remove. The removal may run on any thread.
pub struct Removal {
    disk: Arc<dyn Disk>,
    dir: Arc<LogDirState>,
    target: Target,
}

enum Target {
    File(PathBuf),
    Directory(PathBuf),
}

impl Removal {
    pub(crate) fn of_file(disk: Arc<dyn Disk>, dir: Arc<LogDirState>, path: PathBuf) -> Self {
        Self { disk, dir, target: Target::File(path) }
    }

    pub(crate) fn of_directory(disk: Arc<dyn Disk>, dir: Arc<LogDirState>, path: PathBuf) -> Self {
        Self { disk, dir, target: Target::Directory(path) }
    }

    /// Removes the files. An I/O error takes their log directory offline.
    ///
    /// `pause` gets the duration of each step that kept the disk busy, unless the disk is nearly full.
    pub fn run(self, pause: &dyn Fn(Duration)) {
        let result = match &self.target {
            _ if !self.dir.is_online() => Ok(()),
            Target::File(path) => self.free_file(path, pause),
            Target::Directory(path) => self.free_directory(path, pause),
        };
        if let Err(error) = result {
            tracing::error!(%error, "cannot remove deleted files");
            self.dir.observe(&error);
        }
    }

    fn free_file(&self, path: &Path, pause: &dyn Fn(Duration)) -> Result<(), Error> {
        let after_step = |elapsed: Duration| {
            if elapsed >= BUSY_MIN && self.dir.has_headroom(0) {
                pause(elapsed);
            }
        };
        match self.disk.free_file(path, &after_step) {
            // The file may be gone, because its partition may have been deleted or moved since.
            Err(source) if source.kind() != ErrorKind::NotFound => {
                Err(Error::Io { action: "remove", path: path.to_owned(), source })
            }
            _ => Ok(()),
        }
    }

    fn free_directory(&self, path: &Path, pause: &dyn Fn(Duration)) -> Result<(), Error> {
        for _ in 0..DIRECTORY_ATTEMPTS {
            let listed = self.disk.list(path);
            for entry in
                listed.map_err(|source| Error::Io { action: "list", path: path.to_owned(), source })?
            {
                self.free_file(&path.join(entry.name), pause)?;
            }
            match remove_empty_dir(&*self.disk, path) {
                Err(Error::Io { source, .. }) if source.kind() == ErrorKind::DirectoryNotEmpty => {}
                result => return result,
            }
        }
        remove_empty_dir(&*self.disk, path)
    }
}
