//! Tables on the terminal.

use serde_json::Value as Json;
use serde_json::value::RawValue;

/// Formats a value as a cell. A null is shown as `null`.
fn cell(value: &Json) -> String {
    match value {
        Json::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Parses a row, which is a JSON array, into cells. Numbers are copied as text, so that they keep their digits.
pub(super) fn cells(row: &str) -> serde_json::Result<Vec<String>> {
    let text =
        |raw: &RawValue| serde_json::from_str::<String>(raw.get()).unwrap_or_else(|_| raw.get().to_owned());
    Ok(serde_json::from_str::<Vec<&RawValue>>(row)?.into_iter().map(text).collect())
}

fn line(cells: &[String], widths: &[usize]) -> String {
    let padded = cells.iter().zip(widths).map(|(cell, width)| {
        let cell = escaped(cell);
        let missing = width.saturating_sub(cell.chars().count());
        format!("{cell}{}", " ".repeat(missing))
    });
    padded.collect::<Vec<_>>().join(" | ").trim_end().to_owned()
}

/// Escapes the control characters in text that another user may have written, because a terminal would execute them.
pub(super) fn escaped(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for letter in text.replace("\r\n", "\n").chars() {
        if letter.is_control() && !matches!(letter, '\n' | '\t') {
            shown.extend(letter.escape_default());
        } else {
            shown.push(letter);
        }
    }
    shown
}

fn rule(widths: &[usize]) -> String {
    widths.iter().map(|width| "-".repeat(*width)).collect::<Vec<_>>().join("-+-")
}

fn widths(columns: &[&str], rows: &[Vec<String>]) -> Vec<usize> {
    let width = |place: usize| {
        let cells = rows.iter().filter_map(|row| row.get(place)).map(|cell| escaped(cell).chars().count());
        cells.max().unwrap_or(0).max(columns[place].chars().count())
    };
    (0..columns.len()).map(width).collect()
}

/// Formats a whole table, with its heading.
pub(super) fn format(columns: &[&str], rows: &[Vec<String>]) -> String {
    let widths = widths(columns, rows);
    let names: Vec<String> = columns.iter().map(|name| (*name).to_owned()).collect();
    let mut text = format!("{}\n{}\n", line(&names, &widths), rule(&widths));
    for row in rows {
        text.push_str(&(line(row, &widths) + "\n"));
    }
    text
}

pub(super) fn print(columns: &[&str], rows: &[Vec<String>]) {
    print!("{}", format(columns, rows));
}

/// A pull query's column widths are computed from its first rows, up to this many bytes.
const MEASURED_BYTES_MAX: usize = 4 << 20;
/// The most rows from which a pull query's column widths are computed.
const MEASURED_ROWS_MAX: usize = 1000;

/// Prints the rows of a query as a table. The rows of a push query are printed as they arrive, with column widths that
/// follow from the types.
pub(super) struct Live {
    columns: Vec<String>,
    widths: Vec<usize>,
    /// The rows that are buffered until the column widths are known, and their size in bytes. `None` once rows are
    /// printed directly.
    waiting: Option<(Vec<Vec<String>>, usize)>,
}

impl Live {
    pub(super) fn new(header: &Json, is_push_query: bool) -> Self {
        let columns: Vec<String> = header["columnNames"].as_array().into_iter().flatten().map(cell).collect();
        let types = header["columnTypes"].as_array().into_iter().flatten();
        let width = |kind: &Json| match kind.as_str().unwrap_or_default() {
            "BOOLEAN" | "INTEGER" => 8,
            "BIGINT" | "DOUBLE" => 13,
            _ => 20,
        };
        let widths: Vec<usize> = columns
            .iter()
            .zip(types.map(width))
            .map(|(name, width)| width.max(name.chars().count()))
            .collect();

        if is_push_query {
            outln!("{}\n{}", line(&columns, &widths), rule(&widths));
        }
        Self { columns, widths, waiting: (!is_push_query).then(Default::default) }
    }

    pub(super) fn row(&mut self, cells: Vec<String>) {
        let Some((waiting, bytes)) = &mut self.waiting else {
            return outln!("{}", line(&cells, &self.widths));
        };
        *bytes += cells.iter().map(String::len).sum::<usize>();
        waiting.push(cells);
        if *bytes > MEASURED_BYTES_MAX || waiting.len() == MEASURED_ROWS_MAX {
            self.flush();
        }
    }

    /// Computes the column widths from the buffered rows, and prints those rows with the heading.
    pub(super) fn flush(&mut self) {
        if let Some((waiting, _)) = self.waiting.take() {
            let columns: Vec<&str> = self.columns.iter().map(String::as_str).collect();
            self.widths = widths(&columns, &waiting);
            outln!("{}", format(&columns, &waiting).strip_suffix('\n').unwrap_or_default());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_they_must_be() {
        let rows = vec![vec!["1".to_owned(), "Grün".to_owned()], vec!["22".to_owned(), "x".to_owned()]];
        assert_eq!(format(&["ID", "C"], &rows), "ID | C\n---+-----\n1  | Grün\n22 | x\n");
    }
}
