//! Parses the `--from-file` CSV of the tools that reset offsets.
//!
//! ```text
//! topic,partition,offset            for one group          what --export prints
//! group,topic,partition,offset      for several
//! ```
//! These files often come from spreadsheets, so named columns may be in any order, and title and total rows
//! are skipped. Anything ambiguous is rejected with its line number, so that a group is never reset to an
//! unintended offset.

use std::collections::BTreeMap;

use client::TopicPartition;

use super::text_table::{Row, rows};
use crate::failure::{Failure, Result, failed};

/// The first bytes of an `.xlsx` or `.ods` file.
const ZIP_MAGIC: &[u8] = b"PK\x03\x04";

/// A row of the file: the wanted offset of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    /// The line number, counted from 1.
    pub(super) line: usize,
    /// `None` in a file for a single group.
    pub(super) group: Option<String>,
    pub(super) partition: TopicPartition,
    pub(super) offset: i64,
}

/// Reads a file. The result has at least one row.
///
/// # Errors
/// The error names the file and line.
pub(super) fn read(file: &str) -> Result<Vec<Wanted>> {
    let bytes = std::fs::read(file).map_err(|error| {
        Failure::Error(format!("java.io.IOException: Unable to read file {file}: {error}"))
    })?;
    if bytes.starts_with(ZIP_MAGIC) {
        return failed(format!("{file}: it is a workbook, not text: save it as CSV"));
    }
    let text = base::text::decode(&bytes).or_else(|error| failed(format!("{file}: {error}")))?;

    match parse(&text) {
        Ok(wanted) if wanted.is_empty() => {
            failed(format!("{file} names no offset: expected lines of [group,]topic,partition,offset"))
        }
        Ok(wanted) => Ok(wanted),
        Err((0, why)) => failed(format!("{file}: {why}")),
        Err((line, why)) => failed(format!("{file}, line {line}: {why}")),
    }
}

/// A line number and its error. Line 0 means the whole file.
type LineError = (usize, String);

/// Returns the offsets of the file, or the number of the first bad line with the reason.
fn parse(text: &str) -> std::result::Result<Vec<Wanted>, LineError> {
    let mut rows = rows(text);
    // Comments are skipped, and so is the Markdown fence around a table that was copied from a page.
    rows.retain(|row| !row.cells[0].starts_with(['#', '`']));

    let named = rows.iter().position(|row| Columns::named(&row.cells).is_some());
    let (columns, begin) = match named {
        Some(head) => (Columns::named(&rows[head].cells), head + 1),
        // Without a header row, the data begin after the titles, which are one cell wide.
        None => (None, rows.iter().position(|row| row.cells.len() > 1).unwrap_or(rows.len())),
    };

    // A row of more than two cells above the header may be data and not a title, so it is refused rather than skipped.
    if let Some(row) = rows[..named.unwrap_or(0)].iter().find(|row| row.cells.len() > 2) {
        return Err((row.line, "it precedes the header row".to_owned()));
    }
    if named.is_none() && begin == rows.len() && !rows.is_empty() {
        return Err((rows[0].line, "expected [group,]topic,partition,offset".to_owned()));
    }

    let mut wanted: Vec<Wanted> = Vec::new();
    let mut seen = BTreeMap::new();
    for row in &rows[begin..] {
        if row.line == rows[rows.len() - 1].line && is_total(row) {
            break;
        }
        let entry = wanted_of(row, columns)?;
        let key = (entry.group.clone(), entry.partition.clone());
        match seen.insert(key, (row.line, entry.offset)) {
            None => wanted.push(entry),

            // A repeated row with the same offset is harmless.
            Some((_, offset)) if offset == entry.offset => {}
            Some((line, _)) => {
                return Err((
                    row.line,
                    format!("line {line} has a different offset for {}", entry.partition),
                ));
            }
        }
    }
    Ok(wanted)
}

/// The index of each value's cell in a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Columns {
    group: Option<usize>,
    topic: usize,
    partition: usize,
    offset: usize,
}

impl Columns {
    /// Recognizes a header row, as the tools print it or as users write it.
    fn named(cells: &[String]) -> Option<Self> {
        let place = |names: &[&str]| {
            let plain = |cell: &String| cell.to_lowercase().replace(['-', '_', '.'], " ");
            names.iter().find_map(|name| cells.iter().position(|cell| plain(cell) == *name))
        };
        Some(Self {
            group: place(&["group", "group id", "consumer group"]),
            topic: place(&["topic", "topic name"])?,
            partition: place(&["partition", "partition id"])?,
            offset: place(&["new offset", "offset", "current offset"])?,
        })
    }

    /// Infers the columns from their number, if there is no header.
    fn of_width(width: usize) -> Option<Self> {
        match width {
            3 => Some(Self { group: None, topic: 0, partition: 1, offset: 2 }),
            4 => Some(Self { group: Some(0), topic: 1, partition: 2, offset: 3 }),
            _ => None,
        }
    }
}

fn wanted_of(row: &Row, columns: Option<Columns>) -> std::result::Result<Wanted, LineError> {
    let wrong = |why: String| (row.line, why);
    let Some(columns) = columns.or_else(|| Columns::of_width(row.cells.len())) else {
        let width = row.cells.len();
        return Err(wrong(format!("expected [group,]topic,partition,offset, but there are {width} values")));
    };

    let cell = |place: usize| row.cells.get(place).map_or("", String::as_str);
    let number = |place: usize, what: &str| match cell(place) {
        "" => Err(wrong(format!("the {what} is missing"))),
        text => {
            whole(text).ok_or_else(|| wrong(format!("the {what} is \"{text}\", which is not a whole number")))
        }
    };

    let (topic, index) = (cell(columns.topic), number(columns.partition, "partition")?);
    if topic.is_empty() {
        return Err(wrong("the topic is missing".to_owned()));
    }
    let index = i32::try_from(index).map_err(|_| wrong(format!("there is no partition {index}")))?;
    Ok(Wanted {
        line: row.line,
        group: columns.group.map(|place| cell(place).to_owned()),
        partition: TopicPartition::new(topic, index),
        offset: number(columns.offset, "offset")?,
    })
}

/// Parses an integer, also in the forms that spreadsheets write: 12.0, or 1.2E+1 if no digit is lost.
fn whole(text: &str) -> Option<i64> {
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let exponent: usize = exponent.trim_start_matches('+').parse().ok()?;
    let (shifted, rest) = fraction.split_at_checked(exponent)?;
    let exact = rest.bytes().all(|digit| digit == b'0');
    exact.then(|| format!("{whole}{shifted}").parse().ok())?
}

/// Whether a last row sums up those above it.
fn is_total(row: &Row) -> bool {
    let first = row.cells[0].to_lowercase();
    ["total", "grand total", "sum", "summe", "gesamt", "somme", "suma", "totale"]
        .contains(&first.trim_end_matches(':'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_are_read_as_people_save_them() {
        let wanted = |line| Wanted { line, group: None, partition: TopicPartition::new("t", 0), offset: 20 };
        let check = |text: &str, line: usize| assert_eq!(parse(text), Ok(vec![wanted(line)]), "{text:?}");
        check("t,0,20", 1);
        check("\"t\";\"0\";\"20\"\r\n", 1);
        check("t\t0\t20.0\n\n", 1);
        check("t,0E+00,2.0E+1", 1);
        check("```csv\nt,0,20\n```", 2);
        check("topic,partition,offset\nt,0,20", 2);
        check("Offset;Topic;Remarks;Partition\n20;t;checked;0", 2);
        check("TOPIC  PARTITION  NEW-OFFSET\nt      0          20\n", 2);
        check("Offsets of May\n\nTopic,Partition,Offset\nt,0,20\n,,\nTotal,,20", 4);
        check("Offsets of May\n# by hand\nt,0,20\nt,0,20.0", 3);
    }

    #[test]
    fn what_is_not_clear_is_refused_with_its_line() {
        let check =
            |text: &str, line, why: &str| assert_eq!(parse(text), Err((line, why.to_owned())), "{text:?}");
        check("t,0,20\nt,x,5", 2, "the partition is \"x\", which is not a whole number");
        check("t;0;1.234", 1, "the offset is \"1.234\", which is not a whole number");
        check("t;0;1.2E+11", 1, "the offset is \"1.2E+11\", which is not a whole number");
        check("topic,partition,offset\nt,0,", 2, "the offset is missing");
        check("t,0", 1, "expected [group,]topic,partition,offset, but there are 2 values");
        check("t,0,20\nt,0,21", 2, "line 1 has a different offset for t-0");
        check("t,0,20\ntopic,partition,offset\nu,0,1", 1, "it precedes the header row");
        check("nothing", 1, "expected [group,]topic,partition,offset");
    }

    #[test]
    fn a_file_without_offsets_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("plan.csv");
        let shown = file.display();
        for text in ["", "\u{feff}", "\n\n", "topic,partition,offset\n"] {
            std::fs::write(&file, text).unwrap();
            let refused =
                failed(format!("{shown} names no offset: expected lines of [group,]topic,partition,offset"));
            assert_eq!(read(file.to_str().unwrap()), refused, "{text:?}");
        }
    }

    #[test]
    fn a_file_that_is_not_unicode_text_is_refused() {
        let check = |bytes: &[u8], cause: &str| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, bytes).unwrap();
            let name = file.path().to_str().unwrap();
            let Err(Failure::Error(message)) = read(name) else { panic!("{bytes:?} is accepted") };
            assert_eq!(message, format!("{name}: {cause}"));
        };
        check(b"PK\x03\x04\xff", "it is a workbook, not text: save it as CSV");
        check(b"a,t,0,5\nk\xf6ln,t,0,5", "line 2 is not valid UTF-8; save the file as UTF-8");
    }
}
