//! Lets a reader learn that a decoder on its thread has met a value that SQL's types cannot hold exactly.

use std::cell::Cell;

/// What a decoded value lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Loss {
    #[error("a time was cut to milliseconds")]
    Fraction,
    #[error("an unsigned number above the range of BIGINT was read as negative")]
    Sign,
}

thread_local! {
    static LAST: Cell<Option<Loss>> = const { Cell::new(None) };
}

impl Loss {
    #[inline]
    pub(crate) fn note_if(self, has_occurred: bool) {
        if has_occurred && LAST.get() != Some(Self::Sign) {
            LAST.set(Some(self));
        }
    }

    /// Runs a decoder, and returns its worst loss.
    #[inline]
    pub fn during<T>(decode: impl FnOnce() -> T) -> (T, Option<Self>) {
        LAST.set(None);
        (decode(), LAST.get())
    }
}

/// Reads the bits of an unsigned number as a BIGINT.
#[inline]
pub fn signed(number: u64) -> i64 {
    Loss::Sign.note_if(number.cast_signed() < 0);
    number.cast_signed()
}
