//! Bytes of a file in whatever encoding it has, cut where records end. Positions stay those of bytes.

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

/// The encoding of this name.
pub(super) fn encoding(name: &str) -> Result<&'static Encoding, String> {
    Encoding::for_label(name.trim().as_bytes()).ok_or_else(|| {
        "no encoding has this name; one is called utf-8, utf-16le, windows-1252 or iso-8859-15".to_owned()
    })
}

/// What a file begins with: its encoding, and how long the mark is that says so.
pub(super) fn mark(bytes: &[u8]) -> Option<(&'static Encoding, usize)> {
    Encoding::for_bom(bytes)
}

/// How records are cut out of bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cutter {
    pub(super) encoding: &'static Encoding,
    /// Whether an end between quotation marks is none.
    pub(super) quoted: bool,
}

impl Cutter {
    pub(super) fn new(encoding: Option<&'static Encoding>, quoted: bool) -> Self {
        Self { encoding: encoding.unwrap_or(UTF_8), quoted }
    }

    /// The length of the first record without and with its end; nothing while the end is not certain.
    /// A quote opens only at the start of a cell, that is, after one of `separators`.
    pub(super) fn cut(&self, bytes: &[u8], separators: &[u8]) -> Option<(usize, usize)> {
        let wide = self.encoding == UTF_16LE || self.encoding == UTF_16BE;
        if !self.quoted && !wide {
            let end = memchr::memchr2(b'\n', b'\r', bytes)?;
            return ended(end, 1, |at| bytes.get(at).copied().map(u16::from));
        }
        let size = if wide { 2 } else { 1 };
        let unit = |at: usize| match (wide, self.encoding == UTF_16BE) {
            (false, _) => bytes.get(at).copied().map(u16::from),
            (true, true) => Some(u16::from_be_bytes([*bytes.get(at)?, *bytes.get(at + 1)?])),
            (true, false) => Some(u16::from_le_bytes([*bytes.get(at)?, *bytes.get(at + 1)?])),
        };
        let (mut at, mut open, mut may_open) = (0, false, self.quoted);
        while let Some(value) = unit(at) {
            match value {
                // A doubled quote closes and reopens.
                0x22 if open || may_open => (open, may_open) = (!open, true),
                0x0a | 0x0d if !open => return ended(at, size, unit),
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

    /// The text of a record. A byte that the encoding does not know is an error.
    pub(super) fn read(&self, bytes: &[u8]) -> Option<String> {
        let (text, wrong) = self.encoding.decode_without_bom_handling(bytes);
        (!wrong).then(|| text.into_owned())
    }
}

/// An end is `\n`, `\r` or both.
fn ended(at: usize, size: usize, unit: impl Fn(usize) -> Option<u16>) -> Option<(usize, usize)> {
    match (unit(at)?, unit(at + size)) {
        (0x0a, _) => Some((at, at + size)),
        (_, None) => None,
        (_, Some(0x0a)) => Some((at, at + 2 * size)),
        (_, Some(_)) => Some((at, at + size)),
    }
}
