//! Lets a reader learn that a decoder on its thread has met a value that SQL's types cannot hold exactly.

use std::cell::Cell;

/// What a decoded value lacks. A greater loss is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[non_exhaustive]
pub enum Loss {
    #[error("a number was read as text")]
    NumberAsText,
    #[error("a number was rounded to the type of its column")]
    Digits,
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
        if has_occurred {
            LAST.set(LAST.get().max(Some(self)));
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

/// Notes a loss if the text of a number has more digits than the double that it was read as.
pub fn check_double(text: &str, number: f64) {
    if text.len() <= f64::DIGITS as usize {
        return;
    }
    Loss::Digits.note_if(match text.parse::<i128>() {
        Ok(integer) => number as i128 != integer && number.to_string() != text,
        // Writers print a double with up to 17 digits.
        Err(_) => {
            let mantissa = text.split(['e', 'E']).next().unwrap_or(text).trim_matches(['-', '0', '.']);
            mantissa.bytes().filter(u8::is_ascii_digit).count() > 17
        }
    });
}
