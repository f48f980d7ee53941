//! Splits user-supplied text tables into cells: CSV with any common separator, or columns separated by
//! whitespace.
//!
//! Interpreting the rows, including any title or header, is left to the caller.

use base::text::separator::{SEPARATORS, declared_separator, detect_separator};

/// A row that is not blank.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Row {
    /// The line number, counted from 1.
    pub(super) line: usize,
    /// The trimmed cells, without trailing empty ones.
    pub(super) cells: Vec<String>,
}

/// Returns the non-blank rows of a text. The separator is declared by a first line such as `sep=;`, or else
/// detected. Without one, whitespace separates cells. Enclosing quotes are removed, and a doubled quote
/// becomes one.
pub(super) fn rows(text: &str) -> Vec<Row> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = (1..).zip(text.lines());
    let declared = declared_separator(&text).and_then(|separator| u8::try_from(separator).ok());
    if declared.is_some() {
        lines.next();
    }

    // If separators occur only in quotes, the text is CSV with one column.
    let one_column = || text.contains(SEPARATORS.map(char::from)).then_some(b',');
    let separator = declared.or_else(|| detect_separator(&text)).or_else(one_column);
    let row = |(line, text): (usize, &str)| match separator {
        Some(separator) => Row { line, cells: cells(text, separator) },
        None => Row { line, cells: text.split_whitespace().map(str::to_owned).collect() },
    };
    lines.map(row).filter(|row| !row.cells.is_empty()).collect()
}

fn cells(line: &str, separator: u8) -> Vec<String> {
    let mut reader =
        csv::ReaderBuilder::new().has_headers(false).delimiter(separator).from_reader(line.as_bytes());
    let record = reader.records().next().and_then(Result::ok).unwrap_or_default();

    // The reader keeps the quotes of a cell that begins with a space.
    let unquoted = |cell: &str| {
        let quoted = cell.trim_start().strip_prefix('"').filter(|_| cell.starts_with(' '));
        quoted.and_then(|rest| rest.trim_end().strip_suffix('"')).unwrap_or(cell).trim().to_owned()
    };
    let mut cells = Vec::from_iter(record.iter().map(unquoted));

    let filled = cells.iter().rposition(|cell| !cell.is_empty()).map_or(0, |last| last + 1);
    cells.truncate(filled);
    cells
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_found_whatever_stands_between_them() {
        let check = |text: &str, expect: &[(usize, &[&str])]| {
            let got = rows(text);
            let got: Vec<(usize, Vec<&str>)> =
                got.iter().map(|row| (row.line, row.cells.iter().map(String::as_str).collect())).collect();
            let expect: Vec<_> = expect.iter().map(|(line, cells)| (*line, cells.to_vec())).collect();
            assert_eq!(got, expect, "{text:?}");
        };
        check("t,0,5\nt,1,6", &[(1, &["t", "0", "5"]), (2, &["t", "1", "6"])]);
        check("t;0;5\r\nt;1;6\r\n", &[(1, &["t", "0", "5"]), (2, &["t", "1", "6"])]);
        check("t\t0\t5\rt\t1\t6", &[(1, &["t", "0", "5"]), (2, &["t", "1", "6"])]);
        check("t;0;5,0", &[(1, &["t", "0", "5,0"])]);
        check("t, 0 ,5 ,,\n\n ,,\nu,1,6", &[(1, &["t", "0", "5"]), (4, &["u", "1", "6"])]);
        check(
            "a title, with a comma\nt;0;5\nt;1;6",
            &[(1, &["a title, with a comma"]), (2, &["t", "0", "5"]), (3, &["t", "1", "6"])],
        );
        check("sep=;\nt;\"a;\"\"b\"", &[(2, &["t", "a;\"b"])]);
        check("\"a,\"\"b\", \"0\",5", &[(1, &["a,\"b", "0", "5"])]);
        check("TOPIC   PARTITION\nt       0\n", &[(1, &["TOPIC", "PARTITION"]), (2, &["t", "0"])]);
        check("\"a, b\"\nc d", &[(1, &["a, b"]), (2, &["c d"])]);
        check("", &[]);
    }
}
