//! Shared code of the fuzz targets, including a counting allocator that enforces a memory bound.
//!
//! The bound: decoding `length` bytes of input allocates at most `16 × length + 64 KiB` at a time.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering};

#[cfg(feature = "security")]
pub mod kerberos;
#[cfg(feature = "kafka")]
mod records;

#[cfg(feature = "kafka")]
pub use records::{warm_decompressors, warm_scratch};

/// Splits an input into parts. Each but the last has a 16-bit length prefix.
pub fn split<const N: usize>(mut data: &[u8]) -> Option<[&[u8]; N]> {
    let mut parts = [data; N];
    for part in &mut parts[..N - 1] {
        let (length, rest) = data.split_first_chunk()?;
        (*part, data) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
    }
    parts[N - 1] = data;
    Some(parts)
}

/// Returns the input that [`split`] turns into `parts`.
pub fn join(parts: &[&[u8]]) -> Vec<u8> {
    let (last, others) = parts.split_last().expect("an input has at least one part");
    [others.iter().flat_map(|part| prefixed(part)).collect(), last.to_vec()].concat()
}

/// Returns `bytes` after their length as a big-endian `u16`.
pub fn prefixed(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u16).to_be_bytes(), bytes].concat()
}

/// The system allocator, counting live bytes and their peak.
struct Counting;

static LIVE: AtomicUsize = AtomicUsize::new(0);
static PEAK: AtomicUsize = AtomicUsize::new(0);

// SAFETY: every call goes to the system's allocator unchanged; the counters are atomics.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let live = LIVE.fetch_add(layout.size(), Ordering::Relaxed) + layout.size();
        PEAK.fetch_max(live, Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        LIVE.fetch_sub(layout.size(), Ordering::Relaxed);
        // SAFETY: the caller upholds the contract of `GlobalAlloc::dealloc`.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Runs `decode` over an input of `length` bytes and checks the bound.
///
/// # Panics
/// If the peak allocation exceeds the bound.
pub fn bounded<T>(length: usize, decode: impl FnOnce() -> T) -> T {
    let before = LIVE.load(Ordering::Relaxed);
    PEAK.store(before, Ordering::Relaxed);
    let result = decode();
    let taken = PEAK.load(Ordering::Relaxed).saturating_sub(before);
    let limit = 16 * length + 64 * 1024;
    assert!(
        taken <= limit,
        "{taken} bytes were allocated for an input of {length}, at most {limit} are allowed"
    );
    result
}
