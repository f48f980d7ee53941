//! Functions of regular expressions.

use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use ::formats::regex::{Groups, Regex, RegexError};

use super::{Call, Function, f, text_array};
use crate::budget;
use crate::data::value::Value;
use crate::error::EvaluationError;

pub(super) const FUNCTIONS: &[Function] = &[
    f(
        "REGEXP_EXTRACT",
        "(STRING, STRING) -> STRING; (STRING, STRING, INT) -> STRING",
        "The first part of the second argument that matches the pattern, or a group of it.",
        |call| Ok(extract(call, 1)?.and_then(|mut found| found.pop()).unwrap_or_default()),
    ),
    f(
        "REGEXP_EXTRACT_ALL",
        "(STRING, STRING) -> ARRAY<STRING>; (STRING, STRING, INT) -> ARRAY<STRING>",
        "All parts that match the pattern, or a group of each.",
        |call| Ok(extract(call, usize::MAX)?.map_or(Value::Null, |found| Value::Array(found.into()))),
    ),
    f(
        "REGEXP_REPLACE",
        "(STRING, STRING, STRING) -> STRING",
        "The text with all matches of the pattern replaced.",
        |call| {
            let (text, regex, replacement) = (call.text(0), regex(call.text(1))?, call.text(2));
            let matches = matches(&regex, text).take_while(|_| budget::spend(replacement.len()).is_ok());
            regex
                .replace_matches(text, replacement, matches)
                .map(Value::text)
                .map_err(EvaluationError::from_cause)
        },
    ),
    f(
        "REGEXP_SPLIT_TO_ARRAY",
        "(STRING, STRING) -> ARRAY<STRING>",
        "Splits the text at all matches of the pattern.",
        split,
    ),
];

/// Returns the matches within the row's time limit. Each search can scan the rest of the text, and spends steps for
/// that. If the row runs out of time, the matches end early and the row fails.
fn matches<'a>(regex: &'a Regex, text: &'a str) -> impl Iterator<Item = Result<Groups, RegexError>> + 'a {
    let mut matches = regex.matches(text);
    let in_time = std::iter::from_fn(move || budget::in_time(|| matches.next())?);
    in_time.take_while(|_| budget::spend(budget::CALL_STEPS + text.len()).is_ok())
}

/// Returns the requested capture group of the first `limit` matches, or `None` if the pattern has no such group.
fn extract(call: &Call<'_>, limit: usize) -> Result<Option<Vec<Value>>, EvaluationError> {
    let (text, group) = (call.text(1), if call.has(2) { call.i64(2) as usize } else { 0 });
    let mut bytes = 0;
    let mut pick = |groups: Groups| -> Result<Option<Value>, EvaluationError> {
        let Some(range) = groups.get(group) else { return Ok(None) };
        bytes += budget::ITEM + range.as_ref().map_or(0, |range| range.len());
        budget::reserve(bytes)?;
        Ok(Some(range.clone().map_or(Value::Null, |range| Value::text(&text[range]))))
    };

    matches(&*regex(call.text(0))?, text)
        .take(limit)
        .map(|found| pick(found.map_err(|error| error.to_string())?))
        .collect()
}

/// As in Java, a pattern that matches the empty string gives no empty piece at the start or the end.
fn split(call: &Call<'_>) -> Result<Value, EvaluationError> {
    let (text, regex) = (call.text(0), regex(call.text(1))?);
    let (mut pieces, mut start) = (Vec::new(), 0);
    for found in matches(&regex, text) {
        let found = found.map_err(|error| error.to_string())?.swap_remove(0).unwrap_or_default();
        if found.end > 0 {
            pieces.push(text.get(start..found.start).unwrap_or_default());
            budget::reserve(pieces.len() * budget::ITEM)?;
            start = found.end;
        }
    }
    pieces.push(&text[start..]);

    while pieces.len() > 1 && pieces.last() == Some(&"") && regex.is_match("") {
        pieces.pop();
    }
    text_array(pieces)
}

/// The memory that compiling takes for each byte of a pattern.
const COMPILED_BYTES: usize = 512;

/// Compiles a pattern, with a cache of recent ones.
pub(super) fn regex(pattern: &str) -> Result<Rc<Regex>, EvaluationError> {
    thread_local! {
        static KNOWN: RefCell<HashMap<String, Rc<Regex>>> = RefCell::default();
    }
    KNOWN.with_borrow_mut(|known| {
        if let Some(regex) = known.get(pattern) {
            return Ok(regex.clone());
        }

        budget::reserve(pattern.len().saturating_mul(COMPILED_BYTES))?;
        let regex = Regex::new(pattern)
            .map(Rc::new)
            .map_err(|error| format!("invalid regular expression pattern: {error}"))?;
        if known.len() >= 256 {
            known.clear();
        }
        known.insert(pattern.to_owned(), regex.clone());
        Ok(regex)
    })
}

#[cfg(test)]
mod tests {
    use crate::functions::tests::check;

    #[test]
    fn patterns_find_cut_and_replace() {
        check("REGEXP_EXTRACT('(.*) (.*)', 'steven zhang', 2)", "zhang");
        check("REGEXP_EXTRACT_ALL('test.', 'testa testb')", "[testa, testb]");
        check("REGEXP_REPLACE('baababaa', '(ab)+', 'cat')", "bacataa");
        check("REGEXP_SPLIT_TO_ARRAY('aabcda', '(ab|cd)')", "[a, , a]");
        check("REGEXP_EXTRACT('(', 'x')", "null");
    }
}
