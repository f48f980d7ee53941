//! Splits standard input into lines.
//!
//! A line ends where Java's reader ends it: at a line feed, a carriage return, or both. Its bytes stay as they are and need not
//! be UTF-8; only a byte-order mark in front is no part of them, and UTF-16 that begins with one becomes UTF-8.

use std::io::{BufRead, ErrorKind, Read, Result};

/// The lines of an input, one by one.
pub(crate) struct Lines {
    input: Box<dyn BufRead + Send>,
    form: Option<Form>,
    /// The last line ended with CR, so a following LF belongs to the same terminator.
    returned: bool,
}

/// The encoding, detected from the byte-order mark.
#[derive(Clone, Copy)]
enum Form {
    Bytes,
    /// UTF-16, with the order of its bytes.
    Wide(fn([u8; 2]) -> u16),
}

impl Lines {
    pub(crate) fn new(input: Box<dyn BufRead + Send>) -> Self {
        Self { input, form: None, returned: false }
    }

    /// Returns the next line without its terminator, or `None` at EOF.
    pub(crate) fn next(&mut self) -> Result<Option<Vec<u8>>> {
        let form = match self.form {
            Some(form) => form,
            None => *self.form.insert(begin(&mut *self.input)?),
        };
        match form {
            Form::Bytes => self.next_of_bytes(),
            Form::Wide(unit) => self.next_of_units(unit),
        }
    }

    fn next_of_bytes(&mut self) -> Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        loop {
            let buffer = filled(&mut *self.input)?;
            let Some(first) = buffer.first() else { return Ok((!line.is_empty()).then_some(line)) };
            if std::mem::take(&mut self.returned) && *first == b'\n' {
                self.input.consume(1);
                continue;
            }
            let end = buffer.iter().position(|byte| matches!(byte, b'\n' | b'\r'));
            line.extend_from_slice(&buffer[..end.unwrap_or(buffer.len())]);
            self.returned = end.is_some_and(|end| buffer[end] == b'\r');
            let taken = end.map_or(buffer.len(), |end| end + 1);
            self.input.consume(taken);
            if end.is_some() {
                return Ok(Some(line));
            }
        }
    }

    fn next_of_units(&mut self, unit: fn([u8; 2]) -> u16) -> Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        let mut ended = false;
        while !ended {
            let mut pair = [0; 2];
            match self.input.read_exact(&mut pair) {
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
                read => read?,
            }
            let returned = std::mem::take(&mut self.returned);
            match (unit(pair), returned) {
                (0x0a, true) => {}
                (end @ (0x0a | 0x0d), _) => (ended, self.returned) = (true, end == 0x0d),
                (unit, _) => line.push(unit),
            }
        }
        Ok((ended || !line.is_empty()).then(|| String::from_utf16_lossy(&line).into_bytes()))
    }
}

/// Reads over a byte-order mark.
fn begin(input: &mut (dyn BufRead + Send)) -> Result<Form> {
    let (length, form) = match filled(input)? {
        [0xef, 0xbb, 0xbf, ..] => (3, Form::Bytes),
        [0xff, 0xfe, ..] => (2, Form::Wide(u16::from_le_bytes)),
        [0xfe, 0xff, ..] => (2, Form::Wide(u16::from_be_bytes)),
        _ => (0, Form::Bytes),
    };
    input.consume(length);
    Ok(form)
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
    use std::io::BufReader;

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
