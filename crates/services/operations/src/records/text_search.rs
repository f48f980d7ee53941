//! Finds a text in keys, values and headers, in any letter case.

use std::collections::BTreeSet;

use client::ConsumerRecord;
use memchr::memmem::Finder;
use regex::bytes::Regex;

use super::decode::header_value;
use super::{Decoder, Parts};
use crate::{Error, Result};

const LETTERS_MAX: usize = 1000;
const JSON_PUNCTUATION: [char; 6] = [':', ',', '{', '}', '[', ']'];

pub(super) struct TextSearch {
    pattern: Regex,
    /// The longest part of the text that JSON never escapes, in lower case. Looking for it first costs far less than
    /// the pattern.
    plain_part: Finder<'static>,
    lower_case: Vec<u8>,
    /// Whether the text has other bytes in Latin-1 than in UTF-8.
    has_accents: bool,
}

/// A pattern for a letter in both cases, also as JSON escapes it.
fn spellings(letter: char) -> String {
    let mut forms = BTreeSet::new();
    for form in [letter.to_string(), letter.to_lowercase().to_string(), letter.to_uppercase().to_string()] {
        if !letter.is_ascii() || "<>&'+=\"".contains(letter) {
            let escaped: String = form.encode_utf16().map(|unit| format!("\\u{unit:04X}")).collect();
            forms.extend([escaped.to_lowercase(), escaped]);
        }
        forms.extend("\"\\/".contains(letter).then(|| format!("\\{letter}")));
        forms.extend("\t\n\r".contains(letter).then(|| letter.escape_default().to_string()));
        forms.insert(form);
    }
    format!("(?:{})", forms.iter().map(|form| regex::escape(form)).collect::<Vec<_>>().join("|"))
}

/// A pattern for a piece of JSON, with any white space around its punctuation. The console shows records indented.
fn json_spellings(text: &str) -> String {
    let mut pattern = String::new();
    for piece in text.split_inclusive(JSON_PUNCTUATION) {
        let words = piece.strip_suffix(JSON_PUNCTUATION).unwrap_or(piece);
        let punctuation = &piece[words.len()..];
        for part in [words.trim(), punctuation].into_iter().filter(|part| !part.is_empty()) {
            pattern += if pattern.is_empty() { "" } else { r"\s*" };
            pattern.extend(part.chars().map(spellings));
        }
    }
    pattern
}

impl TextSearch {
    pub(super) fn new(text: &str) -> Result<Self> {
        if text.chars().nth(LETTERS_MAX).is_some() {
            return Err(Error::invalid(format!(
                "The text to search for has more than {LETTERS_MAX} characters."
            )));
        }

        let is_json = text.contains("\":");
        let literal = if is_json { "-_.@" } else { " -_.,:@" };
        let parts = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !literal.contains(letter));
        let plain_part = parts.max_by_key(|part| part.len()).unwrap_or_default().to_ascii_lowercase();
        let pattern = if is_json { json_spellings(text) } else { text.chars().map(spellings).collect() };
        Regex::new(&pattern)
            .map(|pattern| Self {
                pattern,
                plain_part: Finder::new(&plain_part).into_owned(),
                lower_case: Vec::new(),
                has_accents: text.contains(|letter| ('\u{a0}'..='ÿ').contains(&letter)),
            })
            .map_err(|error| Error::invalid(error.to_string()))
    }

    /// Returns the bytes of the first match.
    #[cfg(feature = "services")]
    pub(super) fn find(&self, text: &str) -> Option<std::ops::Range<usize>> {
        self.pattern.find(text.as_bytes()).map(|found| found.range())
    }

    fn is_in(&mut self, bytes: &[u8]) -> bool {
        self.lower_case.clear();
        self.lower_case.extend(bytes.iter().map(u8::to_ascii_lowercase));
        self.plain_part.find(&self.lower_case).is_some() && self.pattern.is_match(bytes)
    }

    fn is_in_latin1(&self, bytes: &[u8]) -> bool {
        std::str::from_utf8(bytes).is_err()
            && !bytes.iter().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
            && self.pattern.is_match(String::from_iter(bytes.iter().copied().map(char::from)).as_bytes())
    }

    /// Whether the record contains the text. Binary data is searched both as it is shown and as it is stored. Without
    /// a match, a failure to decode is returned as the error.
    pub(super) fn matches(&mut self, record: &ConsumerRecord, decoder: &mut Decoder) -> Result<bool, String> {
        let mut error = None;
        for is_key in [false, true] {
            let Some(bytes) = record.part(is_key) else { continue };
            let decoded =
                if decoder.is_verbatim(record, is_key) { None } else { decoder.decode(record, is_key) };
            let is_found = match decoded {
                None => self.is_in(bytes),
                Some(decoded) => {
                    error = error.take().or(decoded.error);
                    self.is_in(decoded.text.as_bytes())
                        || decoded.format == super::Format::Hex && self.is_in(bytes)
                }
            };
            if is_found || self.has_accents && self.is_in_latin1(bytes) {
                return Ok(true);
            }
        }

        let is_found = record.headers.iter().any(|header| {
            self.is_in(&header.key)
                || header_value(&header).is_some_and(|(_, text)| self.is_in(text.as_bytes()))
        });
        error.filter(|_| !is_found).map_or(Ok(is_found), Err)
    }
}
