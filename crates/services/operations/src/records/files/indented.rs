//! Joins the lines of indented JSON into values, as they arrive.
//!
//! Invariant: no line is dropped. From the first value that is not valid JSON, the lines pass unchanged.

use std::collections::VecDeque;

use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use super::Item;

/// A longer unfinished value is parsed again only when it has doubled or seems to end, which keeps the cost linear.
const REPARSED_BYTES_MAX: usize = 64 << 10;

#[derive(Default)]
pub(super) struct IndentedJson {
    /// The lines of an unfinished value.
    pending: VecDeque<Item>,
    pub(super) pending_bytes: usize,
    /// What `pending_bytes` was after the last parse.
    parsed_bytes: usize,
    /// The number of the line from which the input is not JSON.
    pub(super) invalid_from: Option<usize>,
}

impl IndentedJson {
    /// Whether a line begins an object or array, and does not end it.
    pub(super) fn begins_with(line: &[u8]) -> bool {
        matches!(line.trim_ascii_start(), [b'{' | b'[', ..])
            && serde_json::from_slice::<IgnoredAny>(line).is_err_and(|error| error.is_eof())
    }

    /// Returns the values that these lines complete. An array gives its items. `is_last` says that the input ends with
    /// these lines.
    pub(super) fn push(&mut self, lines: Vec<Item>, is_last: bool) -> Vec<Item> {
        if self.invalid_from.is_some() {
            return lines;
        }
        let may_end = is_last || lines.last().is_some_and(|(_, line)| line == b"}" || line == b"]");
        self.pending_bytes += lines.iter().map(|(_, line)| line.len() + 1).sum::<usize>();
        self.pending.extend(lines);

        // A large unfinished value is parsed again only once it has doubled or seems to end, which keeps the cost
        // linear.
        if !may_end && (REPARSED_BYTES_MAX..2 * self.parsed_bytes).contains(&self.pending_bytes) {
            return Vec::new();
        }

        let mut text = Vec::with_capacity(self.pending_bytes);
        for (_, line) in &self.pending {
            text.extend_from_slice(line);
            text.push(b'\n');
        }

        let mut items = Vec::new();
        while let Some(&(number, _)) = self.pending.front() {
            match next_value(&text[text.len() - self.pending_bytes..]) {
                Parsed::Value { texts, length } => {
                    items.extend(texts.into_iter().map(|text| (number, text.into_bytes())));
                    self.consume(length);
                }
                Parsed::Unfinished if !is_last => break,
                Parsed::Unfinished | Parsed::Invalid => {
                    self.invalid_from = Some(number);
                    self.pending_bytes = 0;
                    items.extend(self.pending.drain(..));
                }
            }
        }
        self.parsed_bytes = self.pending_bytes;
        items
    }

    fn consume(&mut self, mut length: usize) {
        self.pending_bytes -= length;
        while let Some((_, line)) = self.pending.front_mut() {
            if length <= line.len() {
                line.drain(..length);
                return;
            }
            length -= line.len() + 1;
            self.pending.pop_front();
        }
    }
}

enum Parsed {
    Value { texts: Vec<String>, length: usize },
    Unfinished,
    Invalid,
}

/// Parses the first JSON value of `text`, which ends with a line break.
fn next_value(text: &[u8]) -> Parsed {
    let mut values = serde_json::Deserializer::from_slice(text).into_iter::<&RawValue>();
    let value = match values.next() {
        None => return Parsed::Value { texts: Vec::new(), length: text.len() },
        Some(Ok(value)) => value.get(),
        Some(Err(error)) if error.is_eof() => return Parsed::Unfinished,
        Some(Err(_)) => return Parsed::Invalid,
    };
    let end = values.byte_offset();
    let spaces = text[end..].iter().take_while(|byte| b" \t".contains(byte)).count();
    // A value may be followed at once by the next, as in concatenated files. Any other text after it makes the line a
    // log line, such as `[1] started`.
    let length = match text.get(end + spaces) {
        Some(b'\n') => end + spaces + 1,
        Some(b'{' | b'[') if value.contains('\n') => end + spaces,
        _ => return Parsed::Invalid,
    };
    match super::json(value, false) {
        Ok(contents) => {
            Parsed::Value { texts: contents.values.into_iter().map(|(_, text)| text).collect(), length }
        }
        Err(_) => Parsed::Invalid,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_values_are_the_same_however_the_lines_arrive() {
        let check = |input: &str, expected: &[&str]| {
            let lines: Vec<Item> = (1..).zip(input.lines().map(Vec::from)).collect();
            for size in 1..=lines.len() {
                let mut json = IndentedJson::default();
                let mut items: Vec<_> =
                    lines.chunks(size).flat_map(|batch| json.push(batch.to_vec(), false)).collect();
                items.extend(json.push(Vec::new(), true));
                let texts: Vec<_> = items.iter().map(|(_, item)| String::from_utf8_lossy(item)).collect();
                assert_eq!(texts, expected, "in batches of {size}");
            }
        };
        check("{\n \"a\": 1.10\n}{\n \"b\": \"} \"\n} \n ", &[r#"{"a":1.10}"#, r#"{"b":"} "}"#]);
        check("[\n {},\n [1]\n]\n[2]", &["{}", "[1]", "[2]"]);
        check("{\n}\n[1] started\n{\n}", &["{}", "[1] started", "{", "}"]);
        check("{\n \"a\": 1", &["{", " \"a\": 1"]);
    }
}
