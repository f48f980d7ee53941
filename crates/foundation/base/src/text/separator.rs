//! Finds the separator of a CSV text. All readers of user-supplied tables use this one detector.

use std::collections::BTreeSet;

/// The separators that [`detect_separator`] considers, the most common first.
pub const SEPARATORS: [u8; 4] = *b",;\t|";

/// The number of records that [`detect_separator`] samples. Records without a separator do not count.
const SAMPLE_RECORDS: usize = 1000;

/// Returns the separator that the first line of `text` declares, as Excel's `sep=;` does.
///
/// The line may be padded with blanks or separators, as a spreadsheet pads every short row.
pub fn declared_separator(text: &str) -> Option<char> {
    let mut rest =
        text.trim_start_matches('\u{feff}').strip_prefix("sep=")?.split(['\r', '\n']).next()?.chars();
    let separator = rest.next()?;
    let is_padding = |next| next == separator || next == ' ' || SEPARATORS.map(char::from).contains(&next);
    rest.all(is_padding).then_some(separator)
}

/// Detects which of [`SEPARATORS`] a CSV text uses. Returns `None` if none occurs outside quotes.
///
/// The separator under which the most records fit a header wins. Ties go to one that does not look like
/// punctuation, then to the one that gives more cells, then to the more common one. The caller removes a
/// `sep=` line first: see [`declared_separator`].
pub fn detect_separator(text: &str) -> Option<u8> {
    let text = text.trim_start_matches('\u{feff}').as_bytes();
    let records = sample_records(text);
    let score = |candidate: usize| {
        // Any record may be the header, because titles can precede it. Only the first record of each width is tried.
        let mut widths = BTreeSet::from([0]);
        let headers = (0..records.len()).filter(|index| widths.insert(records[*index][candidate].all));
        headers.map(|index| fit(&records[index..], candidate)).max()
    };

    // Of equal scores `max_by_key` returns the last, so the order is reversed to favor the more common separator.
    let scores = SEPARATORS
        .into_iter()
        .enumerate()
        .rev()
        .filter_map(|(index, separator)| Some((score(index)?, separator)));
    scores.max_by_key(|(score, _)| *score).map(|(_, separator)| separator)
}

/// The occurrences of one separator in one record, outside quotes.
#[derive(Clone, Copy, Default)]
struct SeparatorCount {
    /// The number of all occurrences.
    all: usize,
    /// The number of occurrences, without those at the end of the record.
    between_cells: usize,
    /// Whether any occurrence is unlike punctuation (`Doe, Jane`) and unlike a decimal comma (`1,5`).
    is_distinct: bool,
}

/// The counts of one record, in the order of [`SEPARATORS`].
type RecordCounts = [SeparatorCount; SEPARATORS.len()];

/// Scores a separator by how well the records fit the first one, their header. Higher is better.
fn fit(records: &[RecordCounts], candidate: usize) -> (i64, bool, usize) {
    let header = records[0][candidate];
    let points = |count: SeparatorCount| match count.all {
        0 => 0,
        // A row may be shorter than its header, but not longer.
        _ if count.between_cells > header.all => -4,
        all if all < header.all => 1,
        _ => 2,
    };

    // In a record like `1,5;2`, the comma is probably part of a cell.
    let has_rival = records[0].iter().filter(|count| count.all > 0).count() > 1;
    let weight = if has_rival && !header.is_distinct { 1 } else { 2 };
    let total: i64 = records.iter().map(|record| points(record[candidate])).sum();
    (weight * total, header.is_distinct, header.all)
}

/// Counts each of [`SEPARATORS`] in the first [`SAMPLE_RECORDS`] records that have any.
fn sample_records(mut text: &[u8]) -> Vec<RecordCounts> {
    let mut records = Vec::new();
    while !text.is_empty() && records.len() < SAMPLE_RECORDS {
        let mut record = RecordCounts::default();
        let (mut at_cell_start, mut previous) = (true, 0);
        while let Some(&byte) = text.split_off_first().filter(|byte| !b"\r\n".contains(byte)) {
            // A quoted cell is skipped, because separators in it are data. A stray quote, for which
            // `after_quoted_cell` returns `None`, skips nothing.
            if byte == b'"' && at_cell_start {
                text = after_quoted_cell(text).unwrap_or(text);
            }

            // The tuple is the previous byte, this byte and the text after it. A byte next to a quoted cell is no
            // punctuation. A comma or semicolon before a blank (`Doe, Jane`) is, and so is a comma between digits
            // (`1,5`).
            let is_punctuation = match (previous, byte, text) {
                (b'"', _, _) | (_, _, [b' ', b'"', ..]) => false,
                (_, b',' | b';', [b' ', ..]) | (b'0'..=b'9', b',', [b'0'..=b'9', ..]) => true,
                _ => false,
            };

            // `between_cells` catches up only at another byte, so it leaves out the separators that end a record.
            for (count, separator) in record.iter_mut().zip(SEPARATORS) {
                if byte == separator {
                    count.all += 1;
                    count.is_distinct |= !is_punctuation;
                } else {
                    count.between_cells = count.all;
                }
            }

            at_cell_start = SEPARATORS.contains(&byte) || at_cell_start && byte == b' ';
            previous = byte;
        }

        if record.iter().any(|count| count.all > 0) {
            records.push(record);
        }
    }
    records
}

/// Skips a quoted cell, given the text after its opening quote. Returns `None` if the closing quote is missing
/// or does not end a cell, so that a stray quote hides no separators.
fn after_quoted_cell(mut text: &[u8]) -> Option<&[u8]> {
    loop {
        text = &text[text.iter().position(|byte| *byte == b'"')? + 1..];
        let Some(rest) = text.strip_prefix(b"\"") else { break };
        text = rest;
    }
    let next = text.iter().find(|byte| **byte != b' ');
    next.is_none_or(|next| SEPARATORS.contains(next) || b"\r\n".contains(next)).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(text: &str, expected: char) {
        for ending in ["\n", "\r\n", "\r"] {
            for mark in ["", "\u{feff}"] {
                let text = format!("{mark}{}", text.replace('\n', ending));
                assert_eq!(detect_separator(&text).map(char::from), Some(expected), "{text:?}");
            }
        }
    }

    #[test]
    fn separators_in_quoted_cells_do_not_count() {
        check("\"a,b,c\";x\n\"d,e,f\";y", ';');
        check("x;\"a,b,c\"\ny;\"d,\"\"e\"\",f\"", ';');
        check("id;note\n1;\"a,b\nc,d\ne,f\"", ';');
        assert_eq!(detect_separator("\"a,b\"\n\"c;d\""), None);
        assert_eq!(detect_separator(""), None);
    }

    #[test]
    fn a_stray_quote_hides_no_separators() {
        check("\"Title\na;b\n1;2", ';');
        check("\"Title\na;b\n1;\"2\"", ';');
    }

    #[test]
    fn decimal_commas_lose_even_in_rows_of_different_lengths() {
        check("t;0;5,0", ';');
        check("a;1,5\nb;2,5", ';');
        check("a;b\n1,5;x\n2,5;y\n3;z;", ';');
        check("a;b\n1,5;2,5;\n3,5;4,5;", ';');
        check("a;b;c\n1,5;;\n2,5;;\n3,5;;", ';');
        check("a;b;c\n1,5;2\n2,5;3;4\n3,5;1", ';');
        check("a;b;c\n1,5;2\n2,5;3\n3,5;4\n4,5;5,5;6", ';');
    }

    #[test]
    fn lists_and_punctuation_in_cells_lose() {
        check("x;a,b,c\ny;d,e,f,g", ';');
        check("name\tcity\nDoe, J\tRome\nRoe, R\tOslo", '\t');
        check("id, tags\n1, a|b|c\n2, d|e|f", ',');
        check("id,tags\n1,2|3|4\n2,3|4|5\n3,4|5|6\n4,5|6|7", ',');
    }

    #[test]
    fn titles_and_footers_lose() {
        check("Report, 2024\nBerlin, Paris, Rome\nw, x, y, z\na;b\n1;2", ';');
        check("Offsets, by topic, today\nt;0;5,0\nt;1;6,0", ';');
        check("t;0;5,0\nt;1;6,0\nTotal, all, topics", ';');
        check(&("a note\n".repeat(2 * SAMPLE_RECORDS) + "a;b\n1;2"), ';');
        check(&("# a, b\n".repeat(60) + &"t;0;5\n".repeat(100)), ';');
    }

    #[test]
    fn ties_go_to_the_more_common_separator() {
        check("1,2,3\n4,5,6", ',');
        check("a,b;c", ',');
        check("a;b\tc|d", ';');
        check("a;\nb;", ';');
    }

    #[test]
    fn a_first_line_may_declare_the_separator() {
        for text in
            ["sep=;", "sep=;\na,b", "sep=;\r\na,b", "\u{feff}sep=;\ra,b", "sep=;;;\na,b", "sep=; \na,b"]
        {
            assert_eq!(declared_separator(text), Some(';'), "{text:?}");
        }
        assert_eq!(declared_separator("sep=\t\na,b"), Some('\t'));
        assert_eq!(declared_separator("sep=§\na§b"), Some('§'));
        for text in ["", "sep=", "sep=\n;", "sep=a,b\n1,2", "a,b\nsep=;"] {
            assert_eq!(declared_separator(text), None, "{text:?}");
        }
    }
}
