//! Turns the bytes of a user's file into text.
//!
//! Invariant: an encoding is never guessed, because a wrong guess changes the user's data silently. A file is in the encoding that its
//! byte-order mark states, or else in the one that the user has named, or else in UTF-8.

use std::{fmt, io};

use encoding_rs::{DecoderResult, Encoding, UTF_8, WINDOWS_1252};

/// Bytes that are not valid in the encoding of their file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidText {
    /// The encoding in which the file was read.
    pub encoding: &'static Encoding,
    /// The line of the first invalid byte, from 1.
    pub line: usize,
}

impl fmt::Display for InvalidText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "line {} is not valid {}; save the file as UTF-8", self.line, self.encoding.name())
    }
}

impl std::error::Error for InvalidText {}

impl From<InvalidText> for io::Error {
    fn from(error: InvalidText) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}

/// Counts the lines of a text that arrives in pieces. Lines may end in LF, CRLF or CR.
#[derive(Clone, Copy, Debug, Default)]
pub struct LineCounter {
    line_feeds: usize,
    carriage_returns: usize,
}

impl LineCounter {
    /// Counts the line breaks in the next piece of the text.
    pub fn add(&mut self, piece: &str) {
        self.line_feeds += piece.bytes().filter(|byte| *byte == b'\n').count();
        self.carriage_returns += piece.bytes().filter(|byte| *byte == b'\r').count();
    }

    /// Returns the number of the line in which the text so far ends, from 1.
    pub fn line(&self) -> usize {
        self.line_feeds.max(self.carriage_returns) + 1
    }
}

/// Decodes a file as UTF-8, or as the UTF-16 that its byte-order mark states. The mark is removed.
///
/// # Errors
/// If the file has invalid bytes.
pub fn decode(bytes: &[u8]) -> Result<String, InvalidText> {
    decode_as(UTF_8, bytes)
}

/// Decodes a file in `encoding`, unless its byte-order mark states another. The mark is removed.
///
/// # Errors
/// If the file has invalid bytes.
pub fn decode_as(encoding: &'static Encoding, bytes: &[u8]) -> Result<String, InvalidText> {
    let mut decoder = encoding.new_decoder();
    let capacity = decoder.max_utf8_buffer_length_without_replacement(bytes.len());
    let mut text = String::with_capacity(capacity.expect("a file in memory is far smaller than usize::MAX"));

    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    if result != DecoderResult::InputEmpty {
        let mut lines = LineCounter::default();
        lines.add(&text);
        return Err(InvalidText { encoding: decoder.encoding(), line: lines.line() });
    }

    text.shrink_to_fit();
    Ok(text)
}

/// Like [`decode`], but falls back to Latin-1. This is only for what Java defines in that encoding: properties files, and the
/// credentials of HTTP's Basic scheme.
///
/// # Errors
/// If the bytes begin with a byte-order mark, and are invalid in its encoding.
pub fn decode_or_latin1(bytes: &[u8]) -> Result<String, InvalidText> {
    decode(bytes).or_else(|_| decode_as(WINDOWS_1252, bytes))
}

/// Like [`decode`], but replaces invalid bytes by U+FFFD. This is for formats such as PEM, in which only comments can be other than ASCII.
pub fn decode_lossy(bytes: &[u8]) -> String {
    UTF_8.decode(bytes).0.into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unicode_is_the_same_however_it_was_saved() {
        let text = "# Prüfstand €5\nlog.dirs=/data\n";
        let marked = format!("\u{feff}{text}");
        let utf16 = |bytes: fn(u16) -> [u8; 2]| Vec::from_iter(marked.encode_utf16().flat_map(bytes));

        for saved in [text.into(), marked.clone().into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
            assert_eq!(decode(&saved).as_deref(), Ok(text));
            assert_eq!(decode_or_latin1(&saved).as_deref(), Ok(text));
            assert_eq!(decode_lossy(&saved), text);
        }
        assert_eq!(decode(b"").as_deref(), Ok(""));
    }

    #[test]
    fn invalid_text_is_refused_with_its_line() {
        let check = |bytes: &[u8], cause: &str| {
            assert_eq!(decode(bytes).unwrap_err().to_string(), format!("{cause}; save the file as UTF-8"));
        };
        check(b"SELECT 'Z\xc3\xbcrich';\n-- M\xfcller\n", "line 2 is not valid UTF-8");
        check(b"a\r\nb\r\n\xa3\xf3d\x9f", "line 3 is not valid UTF-8");
        check(b"a\rb\r\xfc", "line 3 is not valid UTF-8");
        check(b"\xef\xbf\xbd\n\xc3", "line 2 is not valid UTF-8");
        check(b"\xff\xfe\n\0\0\xd8", "line 2 is not valid UTF-16LE");
    }

    #[test]
    fn a_legacy_encoding_is_read_only_where_it_is_stated() {
        assert_eq!(decode_as(encoding_rs::WINDOWS_1250, b"\xa3\xf3d\x9f").as_deref(), Ok("Łódź"));
        assert_eq!(decode_or_latin1(b"Pr\xfcfstand").as_deref(), Ok("Prüfstand"));
        assert!(decode_or_latin1(b"\xef\xbb\xbfPr\xfcfstand").is_err());
    }
}
