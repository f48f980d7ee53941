//! Splits text into rows. Unlike the `csv` crate, this reader reports a quote that is not closed, and tells `""` from
//! an empty cell.

use connect::{Config, Error, Result};

use crate::common::file_decoding::{ROW_MAX, Text};

pub(super) type Cells = Vec<Option<String>>;

pub(super) struct Csv {
    text: Text,
    separator: u8,
    quote: Option<u8>,
    escape: Option<u8>,
    trims_before_quote: bool,
    /// Whether an empty cell is null, without and with quotes.
    nulls: [bool; 2],
    /// The number of lines that have been read.
    lines: usize,
}

/// Whether an empty cell is null, without and with quotes.
pub(super) fn nulls(config: &Config) -> [bool; 2] {
    let indicator = config.string("csv.null.field.indicator").to_ascii_uppercase();
    ["EMPTY_SEPARATORS", "EMPTY_QUOTES"].map(|name| indicator == name || indicator == "BOTH")
}

impl Csv {
    pub(super) fn new(mut text: Text, config: &Config) -> Result<Self> {
        let code = |name: &str| Some(config.int(name) as u8).filter(|code| *code != 0);
        // Excel names the separator in a first line.
        let named = spreadsheets::declared_separator(text.sample());
        let mut lines = 0;
        while lines < config.size("csv.skip.lines").max(named.is_some().into()) && text.line()?.is_some() {
            lines += 1;
        }

        // Peeking loads the next chunk if the skipped lines used up the sample.
        text.peek()?;
        Ok(Self {
            separator: code("csv.separator.char")
                .or(named)
                .map_or_else(|| spreadsheets::unambiguous_separator(text.sample()), Ok)
                .map_err(|error| Error::data(format!("{error}; set csv.separator.char")))?,
            quote: code("csv.quote.char").filter(|_| !config.boolean("csv.ignore.quotations")),
            escape: code("csv.escape.char").filter(|escape| {
                !config.boolean("csv.rfc.4180.parser.enabled") && Some(*escape) != code("csv.quote.char")
            }),
            trims_before_quote: config.boolean("csv.ignore.leading.whitespace"),
            nulls: nulls(config),
            lines,
            text,
        })
    }

    /// Returns the next row that is not a blank line, with the number of its first line.
    pub(super) fn next(&mut self) -> Result<Option<(usize, Cells)>> {
        while let Some(first) = self.text.peek()? {
            let line = self.lines + 1;
            let cells = self.row().map_err(|error| error.within(format!("line {line}")))?;
            if cells.len() > 1
                || Some(first) == self.quote
                || cells.iter().flatten().any(|cell| !cell.trim().is_empty())
            {
                return Ok(Some((line, cells)));
            }
        }
        Ok(None)
    }

    /// Reads the cells of the next row. A cell is `None` if it is empty and `csv.null.field.indicator` makes such a
    /// cell null.
    fn row(&mut self) -> Result<Cells> {
        let mut cells = Vec::new();
        let mut cell = Vec::new();

        // `is_open` tells whether the reader is inside quotes, and `was_quoted` whether the current cell began with
        // one.
        let mut is_open = false;
        let mut was_quoted = false;

        for _ in 0..ROW_MAX {
            // Every line ending, and the end of the file, counts as a line feed.
            let byte = match self.text.byte()? {
                None if is_open => return Err(Error::data("a quote is not closed")),
                Some(b'\r') => self.text.skip(b'\n').map(|_| b'\n')?,
                byte => byte.unwrap_or(b'\n'),
            };
            self.lines += usize::from(byte == b'\n');

            let is_quote = Some(byte) == self.quote;
            if Some(byte) == self.escape
                && let Some(next) =
                    self.text.peek()?.filter(|next| *next == byte || Some(*next) == self.quote)
            {
                self.text.byte()?;
                cell.push(next);
            } else if is_quote && is_open {
                // A doubled quote stands for one quote. A single quote closes the cell.
                is_open = self.text.skip(byte)?;
                cell.extend(is_open.then_some(byte));
            } else if is_quote
                && !was_quoted
                && (cell.is_empty() || self.trims_before_quote && cell.iter().all(|byte| *byte == b' '))
            {
                cell.clear();
                is_open = true;
                was_quoted = true;
            } else if !is_open && (byte == self.separator || byte == b'\n') {
                // `nulls` tells whether an empty cell is null: without quotes at index 0, and with quotes at index 1.
                let is_null = cell.is_empty() && self.nulls[usize::from(was_quoted)];
                cells.push((!is_null).then(|| String::from_utf8_lossy(&cell).into_owned()));
                if byte == b'\n' {
                    return Ok(cells);
                }
                cell.clear();
                was_quoted = false;
            } else if was_quoted && !is_open && byte != b' ' {
                return Err(Error::data(format!(
                    "{}, unless csv.escape.char or csv.ignore.quotations is set",
                    spreadsheets::CsvError::TextAfterQuote
                )));
            } else {
                cell.push(byte);
            }
        }
        Err(Error::data(format!("the row is longer than {} MiB, or a quote is not closed", ROW_MAX >> 20)))
    }
}
