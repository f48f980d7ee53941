//! An exclusive lock on a file, which keeps other instances out of a state directory.

use std::fs::File;
use std::io;

/// Unlocks its file when dropped. Closing the file is not enough: a child process that another thread is starting has a
/// copy of each descriptor until its `exec`, and the copy holds the lock.
#[derive(Debug)]
pub struct FileLock(File);

impl FileLock {
    /// Locks a file without waiting.
    ///
    /// # Errors
    /// [`io::ErrorKind::WouldBlock`] if the file is already locked.
    pub fn try_acquire(file: File) -> io::Result<Self> {
        file.try_lock()?;
        Ok(Self(file))
    }

    /// Returns the locked file.
    pub fn file(&self) -> &File {
        &self.0
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // After a failure, closing the last copy still unlocks the file.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_of_the_descriptor_does_not_keep_the_lock() {
        let folder = tempfile::tempdir().unwrap();
        let acquire = || FileLock::try_acquire(File::create(folder.path().join("lock")).unwrap());
        let lock = acquire().unwrap();
        let _inherited = lock.file().try_clone().unwrap();
        assert_eq!(acquire().unwrap_err().kind(), io::ErrorKind::WouldBlock);
        drop(lock);
        acquire().unwrap();
    }
}
