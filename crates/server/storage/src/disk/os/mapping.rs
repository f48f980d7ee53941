//! A shared memory mapping of a file, through which the file is changed without a system call.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU64, Ordering};

use super::file_system::FileSystem;
use crate::disk::Mapping;

pub(super) struct OsMapping {
    words: NonNull<AtomicU64>,
    length: usize,
}

#[expect(unsafe_code, reason = "the memory is only accessed through atomics")]
// SAFETY: the mapped memory is only accessed through atomics.
unsafe impl Send for OsMapping {}
#[expect(unsafe_code, reason = "the memory is only accessed through atomics")]
// SAFETY: the mapped memory is only accessed through atomics.
unsafe impl Sync for OsMapping {}

impl OsMapping {
    /// Maps the first `length` bytes, which the file need not have yet.
    #[expect(unsafe_code, reason = "mmap has no safe form")]
    pub(super) fn new(file: &File, length: usize) -> Option<Self> {
        if !FileSystem::of(file).overwrites_in_place() {
            return None;
        }
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: the kernel chooses the address, so the mapping replaces no other memory.
        let address = unsafe {
            libc::mmap(std::ptr::null_mut(), length, protection, libc::MAP_SHARED, file.as_raw_fd(), 0)
        };
        if address == libc::MAP_FAILED {
            return None;
        }
        Some(Self { words: NonNull::new(address.cast())?, length })
    }
}

impl Mapping for OsMapping {
    #[expect(unsafe_code, reason = "mapped memory has no safe form")]
    fn store(&self, position: usize, word: [u8; 8]) {
        assert!(position.is_multiple_of(8) && position + 8 <= self.length, "the word is aligned and mapped");
        // SAFETY: the word is aligned and inside the mapping, which lives as long as `self`.
        let mapped = unsafe { self.words.add(position / 8).as_ref() };
        mapped.store(u64::from_ne_bytes(word), Ordering::Release);
    }
}

impl Drop for OsMapping {
    #[expect(unsafe_code, reason = "munmap has no safe form")]
    fn drop(&mut self) {
        // SAFETY: this is the whole mapping, and no reference into it outlives `store`.
        unsafe { libc::munmap(self.words.as_ptr().cast(), self.length) };
    }
}
