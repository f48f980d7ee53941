//! Serializes rows into a buffer, the slab, that many rows share. This saves two allocations per record.
//!
//! Each serialized row keeps its whole slab alive. Use this module for record values, which are freed once they are
//! sent and which stores copy. Do not use it for keys, which stores keep.

use std::cell::RefCell;

use bytes::{Bytes, BytesMut};

const SLAB_BYTES: usize = 16 << 10;
/// A longer value gets an allocation of its own.
const SHARED_BYTES_MAX: usize = SLAB_BYTES / 8;

thread_local! {
    static SLAB: RefCell<BytesMut> = RefCell::default();
    static SCRATCH: RefCell<Vec<u8>> = RefCell::default();
}

/// Returns what `write` appends to an empty buffer.
pub(crate) fn serialize(write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut scratch = SCRATCH.take();
    scratch.clear();
    write(&mut scratch);
    if scratch.len() > SHARED_BYTES_MAX {
        return scratch.into();
    }

    let bytes = SLAB.with_borrow_mut(|slab| {
        if slab.capacity() < scratch.len() {
            *slab = BytesMut::with_capacity(SLAB_BYTES);
        }
        slab.extend_from_slice(&scratch);
        slab.split().freeze()
    });

    SCRATCH.set(scratch);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_values_leave_earlier_ones_intact() {
        let value = |length: usize| vec![length as u8; length];
        let lengths = (0..3 * SHARED_BYTES_MAX).step_by(97).chain([0, 1, SLAB_BYTES + 1, 5]);
        let all: Vec<_> =
            lengths.map(|length| (length, serialize(|out| out.extend(value(length))))).collect();
        all.into_iter().for_each(|(length, bytes)| assert_eq!(bytes, value(length)));
    }
}
