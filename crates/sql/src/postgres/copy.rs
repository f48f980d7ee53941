//! The formats of `COPY … TO STDOUT`. This module does no I/O.

use super::standard_command::{Words, syntax_error};
use super::{Failure, INVALID_PARAMETER, NOT_SUPPORTED, Result};

/// The start of a binary COPY: the signature, an empty flags field, and an empty header extension.
pub(super) const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";
pub(super) const BINARY_TRAILER: &[u8] = &[0xff; 2];

#[derive(Clone)]
pub(super) struct CopyFormat {
    pub(super) is_binary: bool,
    pub(super) has_header: bool,
    is_csv: bool,
    delimiter: u8,
    null: String,
}

impl CopyFormat {
    /// Reads the options of COPY, with or without parentheses.
    pub(super) fn parse(words: &mut Words<'_>) -> Result<Self> {
        let mut format = "text".to_owned();
        let mut has_header = false;
        let mut delimiter = None;
        let mut null = None;
        while let Some(option) = words.next() {
            words.take("as");
            match &*option {
                "with" | "(" | "," | ")" => {}
                "csv" | "binary" => format = option,
                "format" => format = words.next().ok_or_else(syntax_error)?.to_lowercase(),
                "header" => {
                    // HEADER without a value means true.
                    has_header =
                        words.take_any(&["true", "on", "1"]) || !words.take_any(&["false", "off", "0"])
                }
                "delimiter" => delimiter = Some(words.next().ok_or_else(syntax_error)?),
                "null" => null = Some(words.next().ok_or_else(syntax_error)?),
                "encoding" if words.take_any(&["'utf8'", "'utf-8'"]) => {}
                _ => {
                    return Err(Failure::new(
                        NOT_SUPPORTED,
                        format!("the COPY option {option} is not supported"),
                    ));
                }
            }
        }

        let invalid = |message| Err(Failure::new(INVALID_PARAMETER, message));
        let (default_delimiter, default_null) = match &*format {
            "binary" if has_header || delimiter.is_some() || null.is_some() => {
                return invalid("a binary COPY has no options");
            }
            "text" | "binary" => ("\t", "\\N"),
            "csv" => (",", ""),
            _ => return invalid("the COPY format must be text, csv or binary"),
        };
        let delimiter = match *delimiter.as_deref().unwrap_or(default_delimiter).as_bytes() {
            [byte] if !byte.is_ascii_alphanumeric() && !b"\r\n\\\".".contains(&byte) => byte,
            _ => return invalid("the COPY delimiter must be one ASCII symbol"),
        };
        let null = null.unwrap_or_else(|| default_null.to_owned());
        Ok(Self { is_binary: format == "binary", is_csv: format == "csv", has_header, delimiter, null })
    }

    /// Appends a field of a line of text or CSV.
    pub(super) fn put(&self, out: &mut Vec<u8>, index: usize, text: Option<&[u8]>) {
        out.extend((index > 0).then_some(self.delimiter));
        let Some(text) = text else { return out.extend(self.null.bytes()) };
        let is_special = |byte: &u8| *byte == self.delimiter || b"\"\r\n".contains(byte);
        let needs_quotes =
            self.is_csv && (text == self.null.as_bytes() || text == b"\\." || text.iter().any(is_special));

        out.extend(needs_quotes.then_some(b'"'));
        for byte in text.iter().copied() {
            match (byte, self.is_csv) {
                (b'"', true) => out.extend(b"\"\""),
                (b'\n', false) => out.extend(b"\\n"),
                (b'\r', false) => out.extend(b"\\r"),
                (b'\t', false) => out.extend(b"\\t"),
                (_, false) if byte == b'\\' || byte == self.delimiter => out.extend([b'\\', byte]),
                _ => out.push(byte),
            }
        }
        out.extend(needs_quotes.then_some(b'"'));
    }
}
