//! Finds CSV text that can be read in more than one way.

use std::fmt;

use crate::{SEPARATORS, records, separator};

const SAMPLE_RECORDS: usize = 1000;

/// Why CSV text has no single reading. The caller names the setting that decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CsvError {
    /// Each of these separators gives all rows the same number of cells.
    AmbiguousSeparator(char, char),
    /// A cell continues after its closing quote.
    TextAfterQuote,
}

impl fmt::Display for CsvError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AmbiguousSeparator(first, second) => {
                write!(f, "both {first:?} and {second:?} fit as the separator")
            }
            Self::TextAfterQuote => {
                f.write_str("a cell has text after its closing quote; a quote within a cell must be doubled")
            }
        }
    }
}

impl std::error::Error for CsvError {}

/// Like [`separator`], but does not choose between two that fit.
///
/// # Errors
/// Another separator also splits every row alike, and is not just punctuation as in `Doe, Jane`.
pub fn unambiguous_separator(text: &str) -> Result<u8, CsvError> {
    // A long text may be a sample that ends within a row, so its last line is dropped.
    let text = text.rsplit_once('\n').filter(|_| text.len() > 64 << 10).map_or(text, |(whole, _)| whole);
    let best = separator(text);

    let fits = |candidate: &u8| {
        let rows: Vec<_> = records(text, *candidate).take(SAMPLE_RECORDS).collect();
        let is_punctuation = rows.iter().all(|row| row.iter().skip(1).all(|cell| cell.starts_with(' ')));
        let splits_quoted_cells =
            || rows.iter().flatten().any(|cell| cell.as_bytes().windows(2).any(|pair| pair == [best, b'"']));
        !is_punctuation
            && rows.iter().all(|row| row.len() == rows[0].len())
            && !splits_quoted_cells()
            && check_quotes(text, *candidate).is_ok()
    };

    match SEPARATORS.into_iter().filter(|other| *other != best).find(fits) {
        Some(other) => Err(CsvError::AmbiguousSeparator(best.into(), other.into())),
        None => Ok(best),
    }
}

/// Checks that each quoted cell ends at its closing quote, apart from spaces.
///
/// # Errors
/// The number of the first line in which a quoted cell continues after its closing quote.
pub fn check_quotes(text: &str, separator: u8) -> Result<(), (usize, CsvError)> {
    enum State {
        Start,
        Plain,
        Quoted,
        Closed,
    }

    let (mut state, mut line) = (State::Start, 1);
    for byte in text.bytes() {
        line += usize::from(byte == b'\n');
        state = match (state, byte) {
            (State::Quoted, b'"') => State::Closed,
            (State::Quoted, _) | (State::Start | State::Closed, b'"') => State::Quoted,
            _ if [separator, b'\n', b'\r'].contains(&byte) => State::Start,
            (State::Closed, b' ') => State::Closed,
            (State::Closed, _) => return Err((line, CsvError::TextAfterQuote)),
            _ => State::Plain,
        };
    }
    Ok(())
}
