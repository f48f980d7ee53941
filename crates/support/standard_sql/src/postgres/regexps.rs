//! Regular expressions that return several parts, and the escape character of LIKE.

use std::cell::RefCell;
use std::rc::Rc;

use datafusion::arrow::datatypes::DataType;
use formats::data::value::Value;
use regex::{Captures, Regex};

use super::{Arguments, Definition, list_of, size, strict};
use crate::error::{Error, Result};

/// Compiles the second argument with the flags in the third.
fn compile(call: &Arguments<'_>) -> Result<Rc<Regex>> {
    thread_local! {
        /// The expression that this thread compiled last. Most calls have the same pattern as the call before.
        static LAST: RefCell<Option<Rc<Regex>>> = const { RefCell::new(None) };
    }

    let flags = call.text(2)?.replace('g', "");
    if !matches!(&*flags, "" | "i") {
        return Err(Error::unsupported(format!("the flag \"{flags}\" of a regular expression")));
    }

    let pattern = format!("(?s{flags}){}", call.text(1)?);
    LAST.with_borrow_mut(|last| match last {
        Some(known) if known.as_str() == pattern => Ok(known.clone()),
        _ => {
            let compiled = Regex::new(&pattern).map_err(|error| Error::new("2201B", error.to_string()))?;
            Ok(last.insert(Rc::new(compiled)).clone())
        }
    })
}

/// Returns the groups of a match, or the whole match if the pattern has no group.
fn groups<'a>(found: &'a Captures<'_>) -> impl Iterator<Item = Value> + 'a {
    (usize::from(found.len() > 1)..found.len())
        .map(|index| found.get(index).map_or(Value::Null, |group| Value::text(group.as_str())))
}

fn matches(call: &Arguments<'_>) -> Result<Value> {
    let count = if call.text(2)?.contains('g') { usize::MAX } else { 1 };
    let mut all = Vec::new();
    let mut bytes = 0;
    for found in compile(call)?.captures_iter(call.text(0)?).take(count) {
        let counted = groups(&found).map(|group| {
            bytes += size(&group);
            call.check_size(bytes).map(|()| group)
        });
        all.push(Value::Array(counted.collect::<Result<_>>()?));
    }
    Ok(Value::Array(all.into()))
}

fn substring(call: &Arguments<'_>) -> Result<Value> {
    Ok(compile(call)?.captures(call.text(0)?).and_then(|found| groups(&found).next()).unwrap_or_default())
}

fn split(call: &Arguments<'_>) -> Result<Value> {
    let text = call.text(0)?;
    let mut parts = Vec::new();
    let mut start = 0;
    for found in compile(call)?.find_iter(text) {
        // An empty match splits only between two characters of a part.
        if found.start() < text.len() && found.end() > start {
            parts.push(Value::text(&text[start..found.start()]));
            call.check_size(size_of_val(&parts[..]))?;
            start = found.end();
        }
    }
    parts.push(Value::text(&text[start..]));
    Ok(Value::Array(parts.into()))
}

/// Rewrites a pattern of LIKE to one whose escape character is the backslash.
fn like_escape(call: &Arguments<'_>) -> Result<Value> {
    let invalid = || Error::new("22025", "ESCAPE takes one character, and a pattern cannot end with it");
    let escape = call.text(1)?;
    if escape.chars().count() > 1 {
        return Err(invalid());
    }

    let mut pattern = String::new();
    let mut letters = call.text(0)?.chars();
    while let Some(letter) = letters.next() {
        let is_escaped = escape.starts_with(letter);
        let letter = if is_escaped { letters.next().ok_or_else(invalid)? } else { letter };
        if letter == '\\' || is_escaped && matches!(letter, '%' | '_') {
            pattern.push('\\');
        }
        pattern.push(letter);
    }
    Ok(Value::text(pattern))
}

pub(super) fn definitions() -> Vec<Definition> {
    vec![
        strict("pg_regexp_matches", 2..=3, |_| list_of(list_of(DataType::Utf8)), matches),
        strict("pg_regexp_split_to_array", 2..=3, |_| list_of(DataType::Utf8), split),
        strict("pg_substring", 2..=2, |_| DataType::Utf8, substring),
        strict("like_escape", 2..=2, |_| DataType::Utf8, like_escape),
    ]
}
