//! Reads user-supplied tables: workbooks, and the separator and header of CSV text. Errors are messages for the user.
//!
//! This file splits CSV text and finds the header row. `syntax` refuses ambiguous CSV, and [`workbook`] reads Excel
//! files.

mod syntax;
pub mod workbook;

pub use base::text::separator::SEPARATORS;
pub use syntax::{CsvError, check_quotes, unambiguous_separator};

/// A row's number and its cells, without the empty ones at its end.
pub type Row = (usize, Vec<String>);

/// The number of rows from which the header is guessed.
pub const SAMPLE: usize = 50;

/// Splits text into CSV records.
pub fn records(text: &str, separator: u8) -> impl Iterator<Item = csv::StringRecord> {
    let reader = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .delimiter(separator)
        .from_reader(text.as_bytes());
    reader.into_records().map(|record| record.expect("the input is UTF-8 in memory"))
}

/// Detects the separator with [`base::text::separator::detect_separator`]. A text without any gets the comma.
pub fn separator(text: &str) -> u8 {
    base::text::separator::detect_separator(text).unwrap_or(b',')
}

/// Returns the separator that a first line such as `sep=;` declares, if it is an ASCII character.
pub fn declared_separator(text: &str) -> Option<u8> {
    u8::try_from(base::text::separator::declared_separator(text)?).ok().filter(u8::is_ascii)
}

/// Removes the blank cells at the end of a row.
pub fn without_empty_end(mut cells: Vec<String>) -> Vec<String> {
    cells.truncate(cells.iter().rposition(|cell| !cell.trim().is_empty()).map_or(0, |last| last + 1));
    cells
}

/// Returns the index of the header row. The rows above it are titles: rows shorter than the widest, with one filled
/// cell or at most a third as many.
pub fn header(rows: &[Row]) -> usize {
    let filled = |(_, cells): &Row| cells.iter().filter(|cell| !cell.trim().is_empty()).count();
    let widest = rows.iter().take(SAMPLE).map(filled).max().unwrap_or(0);
    let is_title = |row: &Row| row.1.len() < widest && (filled(row) == 1 || 3 * filled(row) <= widest);
    rows.iter().take_while(|row| is_title(row)).count()
}

/// Whether the rows above `rows[index]` are certainly titles, and not the header of rows that have more cells than it names.
///
/// The evidence is a blank line that sets the titles apart, or a header of words above cells that begin with digits.
pub fn has_evident_titles(rows: &[Row], index: usize) -> bool {
    let is_data = |cell: &String| {
        cell.trim_start_matches([' ', '-', '+', '.']).starts_with(|first: char| first.is_ascii_digit())
    };
    let (Some((title, _)), Some(((number, names), below))) =
        (rows[..index].last(), rows[index..].split_first())
    else {
        return true;
    };

    let spacing = below.first().map_or(1, |(next, _)| next - number);
    let is_set_apart = number - title > spacing && !names.first().is_some_and(is_data);
    let has_words_above_data =
        || !names.iter().any(is_data) && below.iter().any(|(_, cells)| cells.iter().any(is_data));
    is_set_apart || has_words_above_data()
}
