//! Splits a file's bytes into records, in any encoding. Positions are byte offsets.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// Looks an encoding up by name.
pub(super) fn encoding(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label(name.trim().as_bytes()).ok_or_else(|| {
        "unknown encoding; use a name such as utf-8, utf-16le, windows-1252 or iso-8859-15".to_owned()
    })
}

/// Returns the encoding and the length of a byte order mark.
pub(super) fn mark(bytes: &[u8]) -> Option<(&'static Encoding, usize)> {
    Encoding::for_bom(bytes)
}

/// Finds record boundaries.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordSplitter {
    pub(super) encoding: &'static Encoding,
    /// Whether line breaks within quotes are part of the record.
    pub(super) quoted: bool,
}

impl RecordSplitter {
    pub(super) fn new(encoding: Option<&'static Encoding>, quoted: bool) -> Self {
        Self { encoding: encoding.unwrap_or(UTF_8), quoted }
    }

    /// Returns the length of the first record without and with its terminator, or `None` if it is incomplete.
    /// A quote opens only at the start of a cell, that is, after one of `separators`.
    pub(super) fn cut(&self, bytes: &[u8], separators: &[u8]) -> Option<(usize, usize)> {
        let wide = self.encoding == UTF_16LE || self.encoding == UTF_16BE;
        if !self.quoted && !wide {
            let end = memchr::memchr2(b'\n', b'\r', bytes)?;
            return with_terminator(end, 1, |at| bytes.get(at).copied().map(u16::from));
        }

        let size = if wide { 2 } else { 1 };
        let unit = |at: usize| match (wide, self.encoding == UTF_16BE) {
            (false, _) => bytes.get(at).copied().map(u16::from),
            (true, true) => Some(u16::from_be_bytes([*bytes.get(at)?, *bytes.get(at + 1)?])),
            (true, false) => Some(u16::from_le_bytes([*bytes.get(at)?, *bytes.get(at + 1)?])),
        };

        // `open` tells whether `at` is inside quotes, and `may_open` whether a quote at this place would open them.
        // 0x22 is the quote, 0x0a the line feed and 0x0d the carriage return.
        let mut at = 0;
        let mut open = false;
        let mut may_open = self.quoted;
        while let Some(value) = unit(at) {
            match value {
                // A doubled quote closes and reopens.
                0x22 if open || may_open => {
                    open = !open;
                    may_open = true;
                }
                0x0a | 0x0d if !open => return with_terminator(at, size, unit),
                _ => {
                    may_open =
                        self.quoted && separators.iter().any(|separator| u16::from(*separator) == value)
                }
            }
            at += size;
        }
        None
    }

    /// A line feed in this encoding.
    pub(super) fn line_feed(&self) -> &'static [u8] {
        match self.encoding {
            encoding if encoding == UTF_16LE => b"\n\0",
            encoding if encoding == UTF_16BE => b"\0\n",
            _ => b"\n",
        }
    }

    /// Decodes a record. Returns `None` if it is malformed in this encoding.
    pub(super) fn read(&self, bytes: &[u8]) -> Option<String> {
        let (text, is_malformed) = self.encoding.decode_without_bom_handling(bytes);
        (!is_malformed).then(|| text.into_owned())
    }
}

/// Returns the length of a record that ends at `at`, without and with its terminator, which is `\n`, `\r` or `\r\n`.
/// The result is `None` after a final `\r`, because `\n` may yet follow. `size` is the size of a code unit.
fn with_terminator(at: usize, size: usize, unit: impl Fn(usize) -> Option<u16>) -> Option<(usize, usize)> {
    match (unit(at)?, unit(at + size)) {
        (0x0a, _) => Some((at, at + size)),
        (_, None) => None,
        (_, Some(0x0a)) => Some((at, at + 2 * size)),
        (_, Some(_)) => Some((at, at + size)),
    }
}
