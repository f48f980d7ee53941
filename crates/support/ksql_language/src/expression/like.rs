//! LIKE: `%` is any text, `_` any character.

use super::{Compiled, Compiler};
use crate::budget;
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::error::Result;
use crate::syntax::expression::Expression;

impl Compiler<'_> {
    pub(super) fn like(
        &mut self,
        value: &Expression,
        pattern: &Expression,
        escape: Option<char>,
    ) -> Result<Compiled> {
        let value = self.compile_as(value, &SqlType::String)?.run;
        let pattern = self.compile_as(pattern, &SqlType::String)?.run;
        Ok(Compiled::new(SqlType::Boolean, move |env| match (value(env)?, pattern(env)?) {
            (Value::String(value), Value::String(pattern)) => {
                budget::spend(value.len() + pattern.len())?;
                Ok(Value::Boolean(matches(&value, &pattern, escape)))
            }
            _ => Ok(Value::Null),
        }))
    }
}

/// An element of a pattern: `%`, `_`, or a literal character.
#[derive(Clone, Copy, PartialEq)]
enum Part {
    Any,
    One,
    Char(char),
}

impl Part {
    fn accepts(self, next: Option<char>) -> bool {
        next.is_some_and(|next| self == Self::One || self == Self::Char(next))
    }
}

/// Returns the rest of the text if it starts with `segment`. A segment is a piece of a pattern that has no `%`.
fn after_prefix<'a>(text: &'a str, segment: &[Part]) -> Option<&'a str> {
    let mut chars = text.chars();
    segment.iter().all(|part| part.accepts(chars.next())).then_some(chars.as_str())
}

/// Returns the text after the first occurrence of a segment.
fn after_first<'a>(text: &'a str, segment: &[Part]) -> Option<&'a str> {
    let literal = segment.iter().map(|part| if let Part::Char(c) = part { Some(*c) } else { None });
    if let Some(literal) = literal.collect::<Option<String>>() {
        return Some(text.split_once(&literal)?.1);
    }
    let mut starts = text.char_indices().take_while(|_| budget::spend(segment.len()).is_ok());
    starts.find_map(|(start, _)| after_prefix(&text[start..], segment))
}

/// Whether the text matches a LIKE pattern. Takes linear time, unless a `_` stands between two `%`.
pub fn matches(text: &str, pattern: &str, escape: Option<char>) -> bool {
    let mut parts = Vec::new();
    let mut chars = pattern.chars();
    while let Some(c) = chars.next() {
        parts.push(match c {
            c if Some(c) == escape => Part::Char(chars.next().unwrap_or(c)),
            '%' => Part::Any,
            '_' => Part::One,
            c => Part::Char(c),
        });
    }

    // The first segment must match at the start and the last at the end. For each one between, the earliest match is
    // the best.
    let mut segments = parts.split(|part| *part == Part::Any);
    let Some(rest) = segments.next().and_then(|first| after_prefix(text, first)) else { return false };
    let Some(last) = segments.next_back() else { return rest.is_empty() };
    let mut rest = rest.chars();
    last.iter().rev().all(|part| part.accepts(rest.next_back()))
        && segments.try_fold(rest.as_str(), after_first).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_texts() {
        let check = |text: &str, pattern: &str, expect: bool| {
            assert_eq!(matches(text, pattern, Some('!')), expect, "{text} {pattern}");
        };
        check("barfoobaz", "%foo%", true);
        check("barfoo", "foo%", false);
        check("a%b", "a!%b", true);
        check("axb", "a!%b", false);
        check("abcabc", "%a_c", true);
        check("", "%", true);
        check(&"a".repeat(5000), &"%a".repeat(50), true);
    }

    fn by_definition(text: &[char], pattern: &[char]) -> bool {
        match pattern {
            [] => text.is_empty(),
            ['%', rest @ ..] => (0..=text.len()).any(|skipped| by_definition(&text[skipped..], rest)),
            [first, rest @ ..] => {
                text.first().is_some_and(|c| c == first || *first == '_') && by_definition(&text[1..], rest)
            }
        }
    }

    #[test]
    fn all_short_patterns_agree_with_the_definition() {
        let words = |letters: &[char]| {
            let word = |length: u32, number: usize| -> Vec<char> {
                (0..length).map(|place| letters[number / letters.len().pow(place) % letters.len()]).collect()
            };
            let all = (0..=5)
                .flat_map(|length| (0..letters.len().pow(length)).map(move |number| word(length, number)));
            all.collect::<Vec<_>>()
        };
        for pattern in words(&['a', 'ö', '_', '%']) {
            for text in words(&['a', 'ö']) {
                let found = matches(&String::from_iter(&text), &String::from_iter(&pattern), None);
                assert_eq!(found, by_definition(&text, &pattern), "{text:?} {pattern:?}");
            }
        }
    }
}
