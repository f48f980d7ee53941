//! The process id of an application instance. It is persisted in the state directory, so that a restarted
//! process immediately aborts the transactions that its previous run left open.

use std::fs::File;
use std::io::{Read, Seek, Write};
use std::path::Path;

use base::sync::Mutex;

use crate::file_lock::FileLock;

/// The process id, and the locked file that reserves it.
pub(crate) struct Process {
    pub(crate) id: String,
    /// Whether another instance has locked the state directory.
    pub(crate) shares_directory: bool,
    file: Mutex<Option<FileLock>>,
}

/// The name of the file with the process id. Kafka Streams uses the same name and format: `{"processId":"…"}`.
const FILE: &str = "kafka-streams-process-metadata";

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Metadata {
    #[serde(rename = "processId")]
    process_id: String,
}

impl Process {
    /// Loads the id from the state directory. Uses a temporary id if another process holds the lock or the
    /// directory is not writable.
    pub(crate) fn of(folder: &Path) -> Self {
        match load_or_create_id(folder) {
            Ok((id, file)) => Self { id, shares_directory: false, file: Mutex::new(Some(file)) },
            Err(error) => {
                tracing::debug!(folder = %folder.display(), %error, "the process has a new id");
                Self {
                    id: random_id(),
                    shares_directory: error.kind() == std::io::ErrorKind::WouldBlock,
                    file: Mutex::default(),
                }
            }
        }
    }

    /// Locks a state directory until the result is dropped.
    pub(crate) fn lock(folder: &Path) -> std::io::Result<FileLock> {
        std::fs::create_dir_all(folder)?;
        let file =
            File::options().read(true).write(true).create(true).truncate(false).open(folder.join(FILE))?;
        FileLock::try_acquire(file)
    }

    /// Unlocks the state directory, which query handles must not keep locked.
    pub(crate) fn release(&self) {
        self.file.lock().take();
    }
}

/// Locks the state directory and reads its process id. Writes a new id if the file has no valid one.
fn load_or_create_id(folder: &Path) -> std::io::Result<(String, FileLock)> {
    let lock = Process::lock(folder)?;
    let mut file = lock.file();
    let mut text = String::new();
    file.read_to_string(&mut text)?;
    let known: Metadata = serde_json::from_str(&text).unwrap_or_default();
    if !known.process_id.is_empty() {
        return Ok((known.process_id, lock));
    }

    let new = Metadata { process_id: random_id() };
    file.set_len(0)?;
    file.rewind()?;
    file.write_all(&serde_json::to_vec(&new)?)?;
    Ok((new.process_id, lock))
}

/// Returns a random id in UUID format, as Kafka Streams uses.
fn random_id() -> String {
    use std::hash::{BuildHasher, Hasher};
    let random = || std::hash::RandomState::new().build_hasher().finish();
    let (high, low) = (random(), random());
    format!(
        "{:08x}-{:04x}-4{:03x}-{:04x}-{:012x}",
        high >> 32,
        (high >> 16) & 0xffff,
        high & 0xfff,
        0x8000 | ((low >> 48) & 0x3fff),
        low & 0xffff_ffff_ffff
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_has_one_process_at_a_time() {
        let folder = tempfile::tempdir().unwrap();
        let first = Process::of(folder.path());
        assert_ne!(first.id, Process::of(folder.path()).id, "the first one lives");
        let id = first.id.clone();
        drop(first);
        assert_eq!(Process::of(folder.path()).id, id);
        std::fs::write(folder.path().join(FILE), "{").unwrap();
        assert_eq!(Process::of(folder.path()).id.len(), 36);
    }
}
