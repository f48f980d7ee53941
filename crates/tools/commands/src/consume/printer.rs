//! Turns records into the text that `ottla consume` prints.

use std::collections::BTreeSet;
use std::io::IsTerminal;

use client::ConsumerRecord;
use operations::records::{Decoder, envelope};

use super::Command;
use super::format_string::FormatString;
use crate::output::{self, Output};

pub(super) struct Printer<'a> {
    format: Option<&'a FormatString>,
    is_json: bool,
    is_terminal: bool,
    key_separator: Option<&'a str>,
    warnings: BTreeSet<&'static str>,
}

impl<'a> Printer<'a> {
    pub(super) fn new(command: &'a Command, output: &Output) -> Self {
        Self {
            format: command.format_string.as_ref(),
            is_json: output.is_json(),
            is_terminal: std::io::stdout().is_terminal(),
            key_separator: command.key_separator.as_deref(),
            warnings: BTreeSet::new(),
        }
    }

    /// Appends a record to `out`.
    pub(super) fn push_record(&mut self, out: &mut String, decoder: &mut Decoder, record: &ConsumerRecord) {
        if let Some(format) = self.format {
            let text = format.expand(record, |is_key| self.text(decoder, record, is_key));
            self.push(out, &text);
        } else if self.is_json {
            self.push_line(out, &envelope::line(decoder, record));
        } else {
            let line = self.plain_line(decoder, record);
            self.push_line(out, &line);
        }
    }

    pub(super) fn push_line(&self, out: &mut String, line: &str) {
        self.push(out, line);
        out.push('\n');
    }

    fn push(&self, out: &mut String, text: &str) {
        if self.is_terminal {
            out.push_str(&output::printable(text, true));
        } else {
            out.push_str(text);
        }
    }

    fn plain_line(&mut self, decoder: &mut Decoder, record: &ConsumerRecord) -> String {
        let mut line = self.text(decoder, record, false).unwrap_or_else(|| "null".to_owned());
        let mut is_ambiguous = false;
        if let Some(separator) = self.key_separator {
            let key = self.text(decoder, record, true);
            line = format!("{}{separator}{line}", key.as_deref().unwrap_or_default());
            let key_read_back =
                crate::produce::split_key(&line, separator).map(|(key, _)| key).filter(|key| !key.is_empty());
            is_ambiguous = key_read_back != key.as_deref();
        }

        if !self.is_terminal && (is_ambiguous || line.is_empty() || line.contains(['\n', '\r'])) {
            self.warn_once(
                "some records cannot be read back from these lines",
                record,
                "use -o json or --export",
            );
        }
        line
    }

    fn text(&mut self, decoder: &mut Decoder, record: &ConsumerRecord, is_key: bool) -> Option<String> {
        let decoded = decoder.display(record, is_key)?;
        if let Some(error) = &decoded.error {
            self.warn_once("values that cannot be decoded are printed in hexadecimal", record, error);
        }
        if decoded.is_lossy() {
            self.warn_once("bytes that are not UTF-8 were replaced", record, "-o json keeps them");
        }
        if decoder.is_stray(&decoded, is_key) {
            self.warn_once(
                "some keys or values are binary, and are printed as numbers or in hexadecimal",
                record,
                "-o json names the format",
            );
        }
        Some(decoded.text.into_owned())
    }

    fn warn_once(&mut self, what: &'static str, record: &ConsumerRecord, reason: &str) {
        if self.warnings.insert(what) {
            output::warn(format!(
                "{what}; the first is at partition {}, offset {}: {reason}",
                record.partition, record.offset
            ));
        }
    }
}
