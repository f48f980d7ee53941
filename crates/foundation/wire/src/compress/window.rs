//! The sliding window of an LZ77 decoder (LZ4, Snappy): unread output, and the history that copies refer to.
//!
//! ```text
//! 0          floor        read          written      CAPACITY
//! | older    | this block, read | unread | free |
//! ```
//! Invariants: `floor ≤ written` and `read ≤ written`, and a slide keeps the last megabyte. The buffer's size
//! is fixed, except that a block decoded in one piece may enlarge it to the caller's limit until the next
//! reset.

/// The largest copy distance. LZ4 needs 64 KiB, but Go's Snappy encoder makes one block of a whole batch and
/// copies from anywhere in it. Untouched pages cost no memory.
pub(super) const HISTORY: usize = 1024 * 1024;
const CAPACITY: usize = 3 * HISTORY;
const SIZE: usize = CAPACITY + FAST_COPY_SIZE;
/// A short copy always moves this many bytes, even beyond its end, because a copy of fixed size is faster.
const FAST_COPY_SIZE: usize = 16;

/// The window, which is reused from stream to stream.
pub(super) struct Window {
    /// `CAPACITY` bytes, plus room for a short copy to overshoot. The buffer is longer while it holds a larger block
    /// that was decoded in one piece.
    bytes: Vec<u8>,
    read: usize,
    written: usize,
    /// Where the current block starts. A copy must not reach back before this position.
    floor: usize,
}

/// A copy refers to bytes before the block, or too far back.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct InvalidOffset;

impl Window {
    pub(super) fn new() -> Self {
        Self { bytes: vec![0; SIZE], read: 0, written: 0, floor: 0 }
    }

    /// Clears the window, and frees an enlarged buffer.
    pub(super) fn reset(&mut self) {
        (self.read, self.written, self.floor) = (0, 0, 0);
        if self.is_oversized() {
            self.bytes = vec![0; SIZE];
        }
    }

    /// Returns whether the buffer was enlarged for a large block.
    pub(super) fn is_oversized(&self) -> bool {
        self.bytes.len() > SIZE
    }

    /// Starts a block, whose copies must not reach back before here.
    pub(super) fn start_block(&mut self) {
        if self.read == self.written {
            self.reset();
        } else {
            self.floor = self.written;
        }
    }

    /// Decodes a whole block of at most `limit` bytes with `fill`, which returns the block's length. All earlier
    /// output must have been read.
    pub(super) fn whole_block<E>(
        &mut self,
        limit: usize,
        fill: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<(), E> {
        assert_eq!(self.read, self.written, "output would be lost");
        self.reset();
        if limit > SIZE {
            // A fresh zeroed allocation commits pages only as they are written.
            self.bytes = vec![0; limit];
        }
        self.written = fill(&mut self.bytes[..limit])?;
        Ok(())
    }

    /// Copies unread output into `out`, and returns its length.
    pub(super) fn take(&mut self, out: &mut [u8]) -> usize {
        let count = out.len().min(self.written - self.read);
        out[..count].copy_from_slice(&self.bytes[self.read..self.read + count]);
        self.read += count;
        count
    }

    /// Returns whether output must be read before more can be written. If the window is at its end and all output was
    /// read, the window slides first.
    pub(super) fn is_full(&mut self) -> bool {
        if self.written == CAPACITY && self.read == CAPACITY {
            let from = CAPACITY - HISTORY;
            self.bytes.copy_within(from..CAPACITY, 0);
            (self.read, self.written) = (HISTORY, HISTORY);
            self.floor = self.floor.saturating_sub(from);
        }
        self.written == CAPACITY
    }

    /// Writes up to `length` literals from `input`, as space allows, and returns their number.
    #[inline]
    pub(super) fn literals(&mut self, input: &[u8], length: usize) -> usize {
        let count = length.min(CAPACITY - self.written);
        let target = &mut self.bytes[self.written..];
        match (input.first_chunk::<FAST_COPY_SIZE>(), target.first_chunk_mut::<FAST_COPY_SIZE>()) {
            (Some(from), Some(to)) if count <= FAST_COPY_SIZE => *to = *from,
            _ => target[..count].copy_from_slice(&input[..count]),
        }
        self.written += count;
        count
    }

    /// Copies up to `length` bytes from `offset` bytes back, as space allows, and returns their number.
    #[inline]
    pub(super) fn repeat(&mut self, offset: usize, length: usize) -> Result<usize, InvalidOffset> {
        if offset == 0 || offset > self.written - self.floor || offset > HISTORY {
            return Err(InvalidOffset);
        }

        let count = length.min(CAPACITY - self.written);
        let (from, to) = (self.written - offset, self.written);
        if count <= FAST_COPY_SIZE && offset >= FAST_COPY_SIZE {
            let step =
                *self.bytes[from..].first_chunk::<FAST_COPY_SIZE>().expect("room for a step beyond the end");
            self.bytes[to..to + FAST_COPY_SIZE].copy_from_slice(&step);
        } else {
            // The copied bytes repeat with the same period, so each round can copy more.
            let mut done = 0;
            while done < count {
                let part = (offset + done).min(count - done);
                self.bytes.copy_within(from..from + part, to + done);
                done += part;
            }
        }

        self.written += count;
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(window: &mut Window) -> Vec<u8> {
        let mut out = vec![0; CAPACITY];
        let count = window.take(&mut out);
        out.truncate(count);
        out
    }

    #[test]
    fn copies_overlap_as_often_as_needed() {
        let check = |literals: &[u8], offset: usize, length: usize, expect: &[u8]| {
            let mut window = Window::new();
            window.literals(literals, literals.len());
            assert_eq!(window.repeat(offset, length), Ok(length));
            assert_eq!(taken(&mut window)[literals.len()..], *expect);
        };
        check(b"a", 1, 7, b"aaaaaaa");
        check(b"abc", 2, 5, b"bcbcb");
        check(b"abcdefghijklmnopqrstuvwxyz", 26, 4, b"abcd");
        check(b"abcdefghijklmnopqrstuvwxyz", 20, 25, b"ghijklmnopqrstuvwxyzghijk");
    }

    #[test]
    fn a_copy_stays_within_its_block_and_its_reach() {
        let mut window = Window::new();
        assert_eq!(window.repeat(1, 1), Err(InvalidOffset));
        window.literals(b"abc", 3);
        assert_eq!(window.repeat(0, 1), Err(InvalidOffset));
        assert_eq!(window.repeat(4, 1), Err(InvalidOffset));
        window.start_block();
        assert_eq!(window.repeat(1, 1), Err(InvalidOffset));
        window.literals(b"d", 1);
        assert_eq!(window.repeat(1, 1), Ok(1));
        assert_eq!(taken(&mut window), b"abcdd");
    }

    #[test]
    fn history_survives_the_slide() {
        let mut window = Window::new();
        window.literals(b"z", 1);
        assert_eq!(window.repeat(1, CAPACITY), Ok(CAPACITY - 1));
        assert!(window.is_full());
        assert_eq!(taken(&mut window).len(), CAPACITY);
        assert!(!window.is_full());
        assert_eq!(window.repeat(HISTORY, 3), Ok(3));
        assert_eq!(window.repeat(HISTORY + 1, 3), Err(InvalidOffset));
        assert_eq!(taken(&mut window), b"zzz");
    }
}
