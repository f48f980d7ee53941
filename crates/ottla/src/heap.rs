//! Returns free memory from glibc's arenas to the kernel. A burst, such as a follower's catch-up, leaves free memory
//! in each arena.

#![cfg_attr(target_env = "gnu", expect(unsafe_code, reason = "glibc's allocator has no safe interface"))]

use std::time::{Duration, Instant};

use crate::allocator::memory_of;

/// The time between two trims. A trim locks each arena for a moment, so trims are rare.
const INTERVAL: Duration = Duration::from_secs(60);
/// The growth below which nothing is returned, in bytes.
const GROWTH_MIN: u64 = 1 << 20;
/// How long the low trim threshold stays in force. An arena other than the main one gives up its free end only in a
/// call of `free`, so the threshold must last until such calls come.
const TRIM_TIME: Duration = Duration::from_secs(2);

/// Changes a parameter of the allocator, unless the environment tunes it.
#[cfg(target_env = "gnu")]
fn set(parameter: i32, value: i32) {
    if !std::env::vars_os()
        .any(|(name, _)| name == "GLIBC_TUNABLES" || name.as_encoded_bytes().starts_with(b"MALLOC_"))
    {
        // SAFETY: `mallopt` stores one word under a lock, and each value is valid at any time.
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

/// Returns the free pages between allocations to the kernel.
pub fn release_free_memory() {
    #[cfg(feature = "services")]
    crate::allocator::small_blocks::release_free_memory();
    // SAFETY: `malloc_trim` has no preconditions.
    #[cfg(target_env = "gnu")]
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Sets how much free memory an arena keeps at its end. Setting any threshold ends glibc's adaptive thresholds, so the
/// fixed ones are high enough to let buffers of the size of a replica's fetch be reused.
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

    /// Starts or ends a trim, if one is due. Call this about once a second. `release` must run [`release_free_memory`]
    /// on a thread that may block.
    pub fn tick(&mut self, release: impl FnOnce()) {
        if Instant::now() < self.due {
            return;
        }
        let used = memory_of("self").unwrap_or(0);
        if self.is_trimming {
            trim_arena_ends(false);
            self.is_trimming = false;
            self.baseline = used;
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
