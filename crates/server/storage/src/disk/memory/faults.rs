//! Fault injection for the in-memory disk.

use std::io;
use std::path::{Path, PathBuf};

/// The kinds of disk operations, for faults that affect only one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Open or create a file.
    Open,
    /// Read from a file.
    Read,
    /// Write to a file.
    Write,
    /// Fsync a file.
    Sync,
    /// Truncate or extend a file.
    SetLen,
    /// Read metadata, or set the modification time.
    Metadata,
    /// Rename a file or directory.
    Rename,
    /// Remove a file or directory.
    Remove,
    /// List a directory.
    List,
    /// Create a directory.
    CreateDir,
    /// Fsync a directory.
    SyncDir,
}

impl Operation {
    pub(super) fn changes_files(self) -> bool {
        matches!(
            self,
            Self::Sync | Self::SetLen | Self::Rename | Self::Remove | Self::CreateDir | Self::SyncDir
        )
    }
}

/// A fault to inject.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The operation with this number (from 0) fails once.
    Once {
        /// The number of the operation.
        at: u64,
        /// The error to return.
        error: io::ErrorKind,
    },
    /// The operation with this number and all later ones fail.
    From {
        /// The number of the first operation that fails.
        at: u64,
        /// The error to return.
        error: io::ErrorKind,
    },
    /// Every operation of this kind fails.
    Every {
        /// The kind.
        operation: Operation,
        /// The error to return.
        error: io::ErrorKind,
    },
    /// The disk becomes full after this many more bytes.
    Full {
        /// The number of bytes that can still be written.
        left: usize,
    },
}

#[derive(Clone, Default)]
pub(super) struct Faults {
    /// The number of operations so far.
    count: u64,
    planned: Option<Fault>,
    /// Only paths below this directory are affected.
    below: PathBuf,
}

/// How much of a write fits.
pub(super) struct Room {
    /// Bytes that do not fit.
    pub(super) missing: usize,
}

impl Faults {
    pub(super) fn plan(&mut self, fault: Fault, below: &Path) {
        self.planned = Some(fault);
        self.below = below.to_owned();
    }

    pub(super) fn count(&self) -> u64 {
        self.count
    }

    pub(super) fn begin(&mut self, operation: Operation, path: &Path) -> io::Result<()> {
        let number = self.count;
        self.count += 1;
        match self.planned {
            _ if !path.starts_with(&self.below) => Ok(()),
            Some(Fault::Once { at, error }) if number == at => Err(error.into()),
            Some(Fault::From { at, error }) if number >= at => Err(error.into()),
            Some(Fault::Every { operation: hit, error }) if operation == hit => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Returns how many of `length` bytes a failed write still writes. The result varies with the operation count, so
    /// that a scripted run covers none, half and all of the bytes.
    pub(super) fn part_of_failed_write(&self, length: usize) -> usize {
        length * (self.count % 3) as usize / 2
    }

    /// Deducts `growth` bytes from the free space.
    pub(super) fn room(&mut self, growth: usize, path: &Path) -> Room {
        match &mut self.planned {
            Some(Fault::Full { left }) if path.starts_with(&self.below) => {
                let missing = growth.saturating_sub(*left);
                *left -= growth - missing;
                Room { missing }
            }
            _ => Room { missing: 0 },
        }
    }
}
