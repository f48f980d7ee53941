//! Kafka's framing: a four-byte big-endian size, followed by that many bytes.
//!
//! ```text
//! | size: i32 | header and body: size bytes | size: i32 | …
//! ```
//! Invariant: a [`Framing`] sizes no allocation by a frame's size prefix until [`Framing::next`] has checked
//! that the size is neither negative nor above the limit. The test
//! `impossible_sizes_are_refused_before_memory_is_taken` checks the errors, not the allocations.
//!
//! Once a frame's size is known, `read` makes room for the whole frame, so that the buffer is not reallocated again. A
//! caller with a memory pool therefore takes a large frame's permit before that call. Until its first SASL
//! authentication completes, an accepted connection uses `read_incrementally`, which grows the buffer only as bytes
//! arrive.

use std::cell::Cell;

use bytes::{Bytes, BytesMut};
use thiserror::Error;

/// Size of the read buffer that small frames share, in bytes. A larger frame gets its own buffer.
pub const SHARED_BUFFER: usize = 64 * 1024;
/// Buffers larger than this are not reused; they are freed with their frame.
const REUSED_MAX: usize = 1024 * 1024;

const SIZE_PREFIX: usize = 4;

thread_local! {
    /// A buffer that a connection released when it became empty. The next connection that reads on this
    /// thread reuses it, unless frames in it are still referenced.
    static SPARE: Cell<ReadBuffer> = Cell::default();
}

/// An invalid frame size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The size prefix is negative.
    #[error("invalid frame size {0}: negative")]
    Negative(i32),
    /// The size exceeds the limit.
    #[error("invalid frame size {size}: larger than socket.request.max.bytes={limit}")]
    TooLarge {
        /// The size in the prefix.
        size: usize,
        /// The largest allowed size.
        limit: usize,
    },
}

/// The state of the next frame in the read buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// The size prefix is incomplete.
    Nothing,
    /// The size is known, but the frame is incomplete.
    Begun {
        /// The frame's size, excluding the prefix.
        size: usize,
    },
    /// The frame is complete.
    Complete {
        /// The frame's size, excluding the prefix.
        size: usize,
    },
}

/// A connection's read buffer, which splits the byte stream into frames.
#[derive(Debug)]
pub struct Framing {
    buffer: ReadBuffer,
    limit: usize,
}

/// The unconsumed tail of an allocation. Frames may still reference its earlier bytes.
#[derive(Debug, Default)]
struct ReadBuffer {
    bytes: BytesMut,
    /// Size of the whole allocation, in bytes.
    allocated: usize,
}

impl Framing {
    /// Returns an empty buffer that rejects frames larger than `limit` bytes. Allocates nothing.
    pub fn new(limit: usize) -> Self {
        Self { buffer: ReadBuffer::default(), limit }
    }

    /// Returns the state of the next frame.
    ///
    /// # Errors
    /// If the size is negative or exceeds the limit.
    pub fn next(&self) -> Result<Next, FrameError> {
        let Some(size) = self.buffer.bytes.first_chunk::<SIZE_PREFIX>() else {
            return Ok(Next::Nothing);
        };
        let size = i32::from_be_bytes(*size);
        let size = usize::try_from(size).map_err(|_| FrameError::Negative(size))?;
        if size > self.limit {
            return Err(FrameError::TooLarge { size, limit: self.limit });
        }
        let is_complete = self.buffer.bytes.len() >= SIZE_PREFIX + size;
        Ok(if is_complete { Next::Complete { size } } else { Next::Begun { size } })
    }

    /// Takes the complete frame of `size` bytes that [`Framing::next`] reported.
    pub fn take(&mut self, size: usize) -> Bytes {
        let mut frame = self.buffer.bytes.split_to(SIZE_PREFIX + size);
        let _size = frame.split_to(SIZE_PREFIX);

        if self.buffer.allocated > REUSED_MAX {
            // Copy the start of the next frame, so that it does not pin the large allocation.
            let mut small = ReadBuffer::with_capacity(SHARED_BUFFER);
            small.bytes.extend_from_slice(&self.buffer.bytes);
            self.buffer = small;
        }
        self.release_if_empty();
        frame.freeze()
    }

    /// Calls `read` with the buffer and the number of bytes to read: for a large frame, its remainder and the
    /// next size prefix; otherwise the free space of the shared buffer. A buffer that stays empty is
    /// released.
    pub fn read<R>(&mut self, next: Next, read: impl FnOnce(&mut BytesMut, usize) -> R) -> R {
        let wanted = match next {
            Next::Begun { size } if size + SIZE_PREFIX > SHARED_BUFFER => {
                let total = SIZE_PREFIX + size + SIZE_PREFIX;
                self.grow(total);
                total - self.buffer.bytes.len()
            }
            Next::Begun { size } => {
                self.grow(SIZE_PREFIX + size);
                self.buffer.spare_capacity()
            }
            Next::Nothing | Next::Complete { .. } => {
                self.grow(self.buffer.bytes.len() + SIZE_PREFIX);
                self.buffer.spare_capacity()
            }
        };

        let result = read(&mut self.buffer.bytes, wanted);
        self.release_if_empty();
        result
    }

    /// Like [`Framing::read`], but memory grows only with the bytes that arrive, whatever size a frame
    /// claims.
    pub(crate) fn read_incrementally<R>(&mut self, read: impl FnOnce(&mut BytesMut, usize) -> R) -> R {
        const STEP: usize = 1024;
        if self.buffer.spare_capacity() == 0 {
            let length = self.buffer.bytes.len();
            let mut larger = ReadBuffer::with_capacity(length + STEP.max(length / 4));
            larger.bytes.extend_from_slice(&self.buffer.bytes);
            self.buffer = larger;
        }
        let wanted = self.buffer.spare_capacity();
        read(&mut self.buffer.bytes, wanted)
    }

    pub(crate) fn set_limit(&mut self, limit: usize) {
        self.limit = limit;
    }

    /// Releases an empty buffer, so that an idle connection holds no memory.
    fn release_if_empty(&mut self) {
        if self.buffer.bytes.is_empty() {
            SPARE.set(std::mem::take(&mut self.buffer));
        }
    }

    /// Ensures capacity for `total` bytes, by reclaiming this allocation if no frame references it, or else
    /// by moving to another.
    fn grow(&mut self, total: usize) {
        if self.buffer.try_reserve(total) {
            return;
        }

        let mut larger = SPARE.take();
        if !larger.try_reserve(total.max(SHARED_BUFFER)) {
            larger = ReadBuffer::with_capacity(total.max(SHARED_BUFFER));
        }
        larger.bytes.extend_from_slice(&self.buffer.bytes);
        self.buffer = larger;
    }
}

impl ReadBuffer {
    /// Allocates an empty buffer.
    fn with_capacity(allocated: usize) -> Self {
        Self { bytes: BytesMut::with_capacity(allocated), allocated }
    }

    /// Returns whether the capacity is at least `total` bytes, reclaiming the start of the allocation if
    /// needed.
    fn try_reserve(&mut self, total: usize) -> bool {
        self.bytes.capacity() >= total || self.bytes.try_reclaim(total - self.bytes.len())
    }

    /// Returns the free capacity in bytes.
    fn spare_capacity(&self) -> usize {
        self.bytes.capacity() - self.bytes.len()
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    /// Feeds `bytes` in steps of `step` and returns the frames seen.
    fn frames(bytes: &[u8], step: usize, limit: usize) -> Result<Vec<Bytes>, FrameError> {
        let mut framing = Framing::new(limit);
        let mut frames = Vec::new();
        let mut fed = 0;
        loop {
            match framing.next()? {
                Next::Complete { size } => frames.push(framing.take(size)),
                next if fed < bytes.len() => {
                    fed += framing.read(next, |buffer, wanted| {
                        assert!(wanted > 0, "there is always room for a byte");
                        let count = step.min(wanted).min(bytes.len() - fed);
                        buffer.put_slice(&bytes[fed..fed + count]);
                        count
                    });
                }
                _ => return Ok(frames),
            }
        }
    }

    #[test]
    fn frames_are_reassembled_for_any_read_size() {
        let sizes = [0, 1, 5, 4096, SHARED_BUFFER - 4, SHARED_BUFFER, 200_000, 3];
        let mut stream = Vec::new();
        for (index, size) in sizes.into_iter().enumerate() {
            stream.extend_from_slice(&(size as i32).to_be_bytes());
            stream.extend(std::iter::repeat_n(index as u8, size));
        }
        for step in [1, 3, 1000, 65_536, usize::MAX] {
            let frames = frames(&stream, step, 1 << 20).unwrap();
            assert_eq!(frames.iter().map(Bytes::len).collect::<Vec<_>>(), sizes, "step {step}");
            for (index, frame) in frames.iter().enumerate() {
                assert!(frame.iter().all(|byte| *byte == index as u8), "step {step}, frame {index}");
            }
        }
    }

    #[test]
    fn impossible_sizes_are_refused_before_memory_is_taken() {
        assert_eq!(frames(&[0xff; 4], 4, 100), Err(FrameError::Negative(-1)));
        assert_eq!(frames(&[0, 0, 0, 101], 4, 100), Err(FrameError::TooLarge { size: 101, limit: 100 }));
    }
}
