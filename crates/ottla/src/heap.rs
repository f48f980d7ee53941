//! Returns free memory from glibc's arenas to the kernel. Bursts, such as a follower's catch-up, leave some in each.

#![cfg_attr(target_env = "gnu", expect(unsafe_code, reason = "glibc's allocator has no safe interface"))]

use std::time::{Duration, Instant};

use crate::allocator::memory_of;

/// Returning memory locks each arena for a moment.
const INTERVAL: Duration = Duration::from_secs(60);
/// The growth below which nothing is returned, in bytes.
const GROWTH_MIN: u64 = 1 << 20;
/// How long arenas give up their ends. Only a call of `free` does that, except in the main arena.
const TRIM_TIME: Duration = Duration::from_secs(2);

/// Changes a parameter of the allocator, unless the environment tunes it.
#[cfg(target_env = "gnu")]
fn set(parameter: i32, value: i32) {
    if !std::env::vars_os()
        .any(|(name, _)| name == "GLIBC_TUNABLES" || name.as_encoded_bytes().starts_with(b"MALLOC_"))
    {
        // SAFETY: it stores one word under a lock, and each value is valid at any time.
        unsafe { libc::mallopt(parameter, value) };
    }
}

/// Allows two arenas per core instead of eight. Call it before the first thread starts.
pub fn limit_arenas() {
    #[cfg(target_env = "gnu")]
    if let Ok(cores) = std::thread::available_parallelism() {
        set(libc::M_ARENA_MAX, 2 * cores.get() as i32);
    }
}

/// Returns the free pages between allocations.
pub fn release_free_memory() {
    #[cfg(feature = "services")]
    crate::allocator::small_blocks::release_free_memory();
    // SAFETY: `malloc_trim` has no preconditions.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

/// This ends glibc's adaptive thresholds. The fixed ones let buffers of the size of a replica's fetch be reused.
#[cfg_attr(not(target_env = "gnu"), expect(unused_variables))]
fn trim_arena_ends(is_eager: bool) {
    #[cfg(target_env = "gnu")]
    {
        set(libc::M_MMAP_THRESHOLD, 16 << 20);
        set(libc::M_TRIM_THRESHOLD, if is_eager { 128 << 10 } else { 32 << 20 });
    }
}

/// Returns free memory once per interval, if the process has grown.
pub struct Trimmer {
    due: Instant,
    is_trimming: bool,
    /// The least memory use since the last trim.
    baseline: u64,
}

impl Trimmer {
    pub fn new() -> Self {
        Self { due: Instant::now() + INTERVAL, is_trimming: false, baseline: memory_of("self").unwrap_or(0) }
    }

    /// Call it about once a second. `release` runs [`release_free_memory`] where it may block.
    pub fn tick(&mut self, release: impl FnOnce()) {
        if Instant::now() < self.due {
            return;
        }
        let used = memory_of("self").unwrap_or(0);
        if self.is_trimming {
            trim_arena_ends(false);
            (self.is_trimming, self.baseline) = (false, used);
        } else if used > self.baseline + GROWTH_MIN {
            trim_arena_ends(true);
            release();
            self.is_trimming = true;
        } else {
            self.baseline = self.baseline.min(used);
        }
        self.due = Instant::now() + if self.is_trimming { TRIM_TIME } else { INTERVAL };
    }
}
