//! Splits user-supplied text tables into cells: CSV with any common separator, or columns separated by
//! whitespace.
//!
//! Interpreting the rows, including any title or header, is left to the caller.

mod separator;

pub use separator::{SEPARATORS, declared_separator, detect_separator};

/// A row that is not blank.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Row {
    /// Its line number, from 1.
    pub line: usize,
    /// Its trimmed cells, without trailing empty ones.
    pub cells: Vec<String>,
}

/// Returns the non-blank rows of a text. The separator is declared by a first line such as `sep=;`, or else
/// detected. Without one, whitespace separates cells. Enclosing quotes are removed, and a doubled quote
/// becomes one.
pub fn rows(text: &str) -> Vec<Row> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut lines = (1..).zip(text.lines());
    let declared = declared_separator(&text).inspect(|_| _ = lines.next());
    // If separators occur only in quotes, the text is CSV with one column.
    let one_column = || text.contains(SEPARATORS.map(char::from)).then_some(',');
    let separator = declared.or_else(|| detect_separator(&text).map(char::from)).or_else(one_column);
    let row = |(line, text): (usize, &str)| match separator {
        Some(separator) => Row { line, cells: cells(text, separator) },
        None => Row { line, cells: text.split_whitespace().map(str::to_owned).collect() },
    };
    lines.map(row).filter(|row| !row.cells.is_empty()).collect()
}

fn cells(line: &str, separator: char) -> Vec<String> {
    let mut cells = vec![String::new()];
    let mut letters = line.chars().peekable();
    let mut quoted = false;
    while let Some(letter) = letters.next() {
        let cell = cells.last_mut().expect("there is always one");
        match letter {
            '"' if quoted && letters.next_if_eq(&'"').is_some() => cell.push('"'),
            '"' if quoted || cell.trim().is_empty() => quoted = !quoted,
            letter if letter == separator && !quoted => cells.push(String::new()),
            letter => cell.push(letter),
        }
    }
    for cell in &mut cells {
        *cell = cell.trim().to_owned();
    }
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
