//! The global allocator: the system's, with a check that ends a service's process at an allocation that would exceed
//! its memory limit.
//!
//! The supervisor samples a service's memory, so it would notice one huge allocation only after part of it is in use.
//! Small allocations are left to the supervisor, and cost one comparison here. A node's own process has no limit.

#![expect(unsafe_code, reason = "an allocator has no safe form")]

#[cfg(feature = "services")]
pub mod small_blocks;

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::services::ThreadEvent;

/// The exit code of a process whose allocation was refused.
pub const EXIT_OVER_LIMIT: i32 = 86;
/// The size from which an allocation is checked against the limit.
const LARGE: usize = 8 << 20;

static LIMIT: AtomicU64 = AtomicU64::new(u64::MAX);

#[global_allocator]
static ALLOCATOR: Limited = Limited;

struct Limited;

/// Sets the memory limit of this process.
pub fn set_limit(bytes: u64) {
    LIMIT.store(bytes, Ordering::Relaxed);
}

/// Returns the memory limit of this process.
#[cfg(feature = "services")]
pub fn limit() -> u64 {
    LIMIT.load(Ordering::Relaxed)
}

/// Returns the resident anonymous memory of a process, given its id or `self`. Returns `None` without Linux's `/proc`.
pub fn memory_of(process: impl std::fmt::Display) -> Option<u64> {
    let text = crate::procfs::read(format!("/proc/{process}/statm"))?;
    let mut pages = text.split(' ').skip(1).map(|field| field.parse::<u64>().ok());
    let (resident, shared) = (pages.next()??, pages.next()??);
    Some(resident.saturating_sub(shared) * crate::procfs::page_size())
}

#[inline]
fn check(growth: usize) {
    if growth >= LARGE {
        check_large(growth as u64);
    }
}

/// Ends the process if `growth` more bytes would exceed the limit. This function's own allocations are small, so it
/// does not recurse.
#[cold]
#[inline(never)]
fn check_large(growth: u64) {
    let limit = LIMIT.load(Ordering::Relaxed);
    if limit != u64::MAX && memory_of("self").unwrap_or(0).saturating_add(growth) > limit {
        if ThreadEvent::Refused(growth).send() {
            // The supervisor examines the threads, and then kills the process.
            std::thread::sleep(Duration::from_secs(30));
        }
        // SAFETY: `_exit` has no preconditions. Unlike `exit`, it runs no handler that could wait for a lock of the caller.
        unsafe { libc::_exit(EXIT_OVER_LIMIT) }
    }
}

// SAFETY: each block returns to the allocator that it came from, and `check` does not unwind.
unsafe impl GlobalAlloc for Limited {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        #[cfg(feature = "services")]
        if small_blocks::is_enabled() && small_blocks::is_small(layout) {
            return small_blocks::allocate(layout);
        }
        check(layout.size());
        unsafe { System.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        check(layout.size());
        unsafe { System.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        #[cfg(feature = "services")]
        if small_blocks::is_enabled() && small_blocks::contains(pointer) {
            // SAFETY: the caller guarantees that the new layout is valid, and both blocks have the copied bytes.
            unsafe {
                let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
                if !moved.is_null() {
                    moved.copy_from_nonoverlapping(pointer, size.min(layout.size()));
                    small_blocks::free(pointer);
                }
                return moved;
            }
        }
        check(size.saturating_sub(layout.size()));
        unsafe { System.realloc(pointer, layout, size) }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        #[cfg(feature = "services")]
        if small_blocks::is_enabled() && small_blocks::contains(pointer) {
            return unsafe { small_blocks::free(pointer) };
        }
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[cfg(test)]
mod tests {
    use std::hint::black_box;

    use super::*;

    /// The large buffers are never written, so sampling the process would not find them.
    #[test]
    fn one_allocation_past_the_limit_ends_the_process() {
        const CASE: &str = "ALLOCATOR_TEST_CASE";
        if let Ok(case) = std::env::var(CASE) {
            set_limit(256 << 20);
            match case.as_str() {
                "below" => drop(black_box(vec![0_u8; 64 << 20])),
                "zeroed" => drop(black_box(vec![0_u8; 512 << 20])),
                "new" => drop(black_box(Vec::<u8>::with_capacity(512 << 20))),
                _ => black_box(vec![0_u8]).reserve(512 << 20),
            }
            return;
        }
        for (case, code) in
            [("below", 0), ("zeroed", EXIT_OVER_LIMIT), ("new", EXIT_OVER_LIMIT), ("grown", EXIT_OVER_LIMIT)]
        {
            let mut child = std::process::Command::new(std::env::current_exe().unwrap());
            let output = child.arg("one_allocation_past_the_limit").env(CASE, case).output().unwrap();
            assert_eq!(output.status.code(), Some(code), "{case}");
        }
    }
}
