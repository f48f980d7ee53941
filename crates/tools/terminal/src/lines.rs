//! Splits standard input into lines.
//!
//! A line ends where Java's reader ends it: at a line feed, a carriage return, or both. A line's bytes stay as they are, and need not
//! be UTF-8. Only an input that begins with a byte-order mark is changed: the mark is removed, and UTF-16 becomes UTF-8.

use std::io::{self, BufRead, BufReader, ErrorKind, Result};

use encoding_rs::Encoding;
use encoding_rs_io::DecodeReaderBytesBuilder;

/// The lines of an input, one by one.
pub(crate) struct Lines {
    input: Box<dyn BufRead + Send>,
    has_started: bool,
    /// The last line ended with CR, so a following LF belongs to the same terminator.
    follows_cr: bool,
}

impl Lines {
    pub(crate) fn new(input: Box<dyn BufRead + Send>) -> Self {
        Self { input, has_started: false, follows_cr: false }
    }

    /// Returns the next line without its terminator, or `None` at EOF.
    pub(crate) fn next(&mut self) -> Result<Option<Vec<u8>>> {
        // Only an input with a byte-order mark gets the decoder, because the decoder waits for three bytes, and a
        // typed answer may have only two.
        if !self.has_started && Encoding::for_bom(filled(&mut *self.input)?).is_some() {
            let marked = std::mem::replace(&mut self.input, Box::new(io::empty()));
            let decoded = DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(marked);
            self.input = Box::new(BufReader::new(decoded));
        }
        self.has_started = true;

        self.read_line()
    }

    fn read_line(&mut self) -> Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        loop {
            let buffer = filled(&mut *self.input)?;
            let Some(first) = buffer.first() else { return Ok((!line.is_empty()).then_some(line)) };
            if std::mem::take(&mut self.follows_cr) && *first == b'\n' {
                self.input.consume(1);
                continue;
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            line.extend_from_slice(&buffer[..end.unwrap_or(buffer.len())]);
            self.follows_cr = end.is_some_and(|end| buffer[end] == b'\r');
            let taken = end.map_or(buffer.len(), |end| end + 1);
            self.input.consume(taken);
            if end.is_some() {
                return Ok(Some(line));
            }
        }
    }
}

/// Returns the buffered bytes, which are empty at EOF.
fn filled(input: &mut (dyn BufRead + Send)) -> Result<&[u8]> {
    while let Err(error) = input.fill_buf() {
        if error.kind() != ErrorKind::Interrupted {
            return Err(error);
        }
    }
    input.fill_buf()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_the_same_however_they_were_saved() {
        let check = |input: &[u8], expect: &[&[u8]]| {
            // A three-byte buffer exercises the buffer boundaries.
            let input = std::io::Cursor::new(input.to_vec());
            let mut lines = Lines::new(Box::new(BufReader::with_capacity(3, input)));
            let got: Vec<_> = std::iter::from_fn(|| lines.next().unwrap()).collect();
            assert_eq!(got, expect);
        };
        let expect: &[&[u8]] = &[b"ab", b"", b"cde"];
        check(b"ab\n\ncde\n", expect);
        check(b"ab\r\n\r\ncde", expect);
        check(b"ab\r\rcde\r", expect);
        check(b"\xef\xbb\xbfab\n\ncde\n", expect);
        let wide = |bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            "\u{feff}ab\r\n\r\ncde".encode_utf16().flat_map(bytes).collect()
        };
        check(&wide(u16::to_le_bytes), expect);
        check(&wide(u16::to_be_bytes), expect);
        check(b"\xe9\0\n", &[b"\xe9\0"]);
        check(b"", &[]);
    }
}
