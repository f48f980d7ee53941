//! Small blocks from mimalloc, for the processes of Connect and SQL. A record there is a tree of a dozen blocks, and a batch frees
//! thousands at once, which costs glibc a quarter of the CPU time. A broker gains nothing, and keeps one heap.
//!
//! Blocks that were allocated before [`enable`] stay with the system's allocator, so a block's address decides which
//! allocator frees it.

use std::alloc::Layout;

use libmimalloc_sys::{
    mi_any_heap_contains, mi_collect, mi_free, mi_malloc_aligned, mi_option_allow_thp, mi_option_set_enabled,
};

/// Each thread keeps a page for each size that it uses, so rare, large sizes are left to the system.
const BYTES_MAX: usize = 4096;

static mut IS_ENABLED: bool = false;

/// Takes this process's small blocks from mimalloc from now on.
///
/// # Safety
/// No other thread may allocate or free meanwhile.
pub unsafe fn enable() {
    // SAFETY: the caller guarantees that no other thread reads the option or the flag.
    unsafe {
        // Huge pages would make each page of an idle task resident.
        mi_option_set_enabled(mi_option_allow_thp, false);
        IS_ENABLED = true;
    }
}

#[inline(always)]
pub(super) fn is_enabled() -> bool {
    // SAFETY: see `enable`, which has the only write.
    unsafe { IS_ENABLED }
}

#[inline]
pub(super) fn is_small(layout: Layout) -> bool {
    layout.size() <= BYTES_MAX
}

#[inline]
pub(super) fn allocate(layout: Layout) -> *mut u8 {
    // SAFETY: the alignment of a layout is a power of two.
    unsafe { mi_malloc_aligned(layout.size(), layout.align()).cast() }
}

#[inline]
pub(super) fn contains(pointer: *const u8) -> bool {
    // SAFETY: the function accepts any address.
    unsafe { mi_any_heap_contains(pointer.cast()) }
}

/// # Safety
/// The block is from [`allocate`], and is not used again.
#[inline]
pub(super) unsafe fn free(pointer: *mut u8) {
    unsafe { mi_free(pointer.cast()) }
}

/// Returns mimalloc's empty pages to the kernel.
pub fn release_free_memory() {
    if is_enabled() {
        // SAFETY: the function has no preconditions.
        unsafe { mi_collect(true) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_keeps_its_bytes_between_the_two_heaps() {
        const CHILD: &str = "SMALL_BLOCKS_TEST";
        if std::env::var_os(CHILD).is_none() {
            let mut child = std::process::Command::new(std::env::current_exe().unwrap());
            let output =
                child.args(["between_the_two_heaps", "--test-threads=1"]).env(CHILD, "").output().unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
            return;
        }
        let before = vec![7_u8; 10];
        // SAFETY: this process runs only this test, which the harness waits for.
        unsafe { enable() };
        let after = before.clone();
        assert!(!contains(before.as_ptr()) && contains(after.as_ptr()));
        for mut block in [before, after] {
            for length in [100, 20, BYTES_MAX, BYTES_MAX + 1, 10] {
                block.reserve_exact(length.saturating_sub(block.len()));
                block.resize(length, 7);
                block.shrink_to_fit();
                assert_eq!(block, vec![7; length]);
            }
            assert!(!contains(block.as_ptr()), "it was large once");
        }
    }
}
