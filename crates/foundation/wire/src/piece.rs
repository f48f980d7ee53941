//! Outgoing data, either in memory or as a range of a file.
//!
//! A fetch response refers to ranges of segment files, which the kernel sends to the socket with zero copy. A
//! piece's length is known before it is sent.

use std::fmt;
use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::Bytes;

/// A file that ranges can be sent from.
pub trait RangeFile: Send + Sync {
    /// Reads at most `buffer.len()` bytes at `position`; 0 means end of file.
    fn read_at(&self, buffer: &mut [u8], position: u64) -> io::Result<usize>;

    /// Returns the file descriptor for zero-copy sends, if the file has one.
    fn descriptor(&self) -> Option<BorrowedFd<'_>>;

    /// Returns whether everything from `position` on was written so recently that it is in the page cache.
    fn is_recently_written(&self, position: u64) -> bool {
        let _ = position;
        false
    }
}

/// `length` bytes of a file from `position`.
#[derive(Clone)]
pub struct FileRange {
    /// The file; kept open as long as the range lives.
    pub file: Arc<dyn RangeFile>,
    /// Where the range starts, in bytes.
    pub position: u64,
    /// The length of the range, in bytes.
    pub length: usize,
}

impl FileRange {
    /// Reads the whole range.
    ///
    /// # Errors
    /// The read failed, or the file is now shorter than the range (`UnexpectedEof`).
    pub fn read(&self) -> io::Result<Bytes> {
        let mut bytes = vec![0; self.length];
        let mut filled = 0;
        while filled < bytes.len() {
            match self.file.read_at(&mut bytes[filled..], self.position + filled as u64)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => filled += count,
            }
        }
        Ok(Bytes::from(bytes))
    }
}

/// One run of outgoing bytes; also the type of a protocol field of type `records`.
#[derive(Clone)]
pub enum Piece {
    /// Bytes in memory.
    Memory(Bytes),
    /// Bytes in a file, which are not read until they are needed.
    File(FileRange),
}

impl Piece {
    /// Returns the piece's length in bytes.
    pub fn len(&self) -> usize {
        match self {
            Self::Memory(bytes) => bytes.len(),
            Self::File(range) => range.length,
        }
    }

    /// Returns whether the piece has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns the piece's bytes, reading them if it is a file range.
    ///
    /// # Errors
    /// Those of [`FileRange::read`].
    pub fn to_bytes(&self) -> io::Result<Bytes> {
        match self {
            Self::Memory(bytes) => Ok(bytes.clone()),
            Self::File(range) => range.read(),
        }
    }
}

impl Default for Piece {
    fn default() -> Self {
        Self::Memory(Bytes::new())
    }
}

impl From<Bytes> for Piece {
    fn from(bytes: Bytes) -> Self {
        Self::Memory(bytes)
    }
}

/// Two file ranges are equal when they are the same range of the same open file.
impl PartialEq for Piece {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Memory(a), Self::Memory(b)) => a == b,
            (Self::File(a), Self::File(b)) => {
                Arc::ptr_eq(&a.file, &b.file) && a.position == b.position && a.length == b.length
            }
            _ => false,
        }
    }
}

impl fmt::Debug for Piece {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Memory(bytes) => write!(f, "Memory({} bytes)", bytes.len()),
            Self::File(range) => write!(f, "File({} bytes at {})", range.length, range.position),
        }
    }
}
