//! LIKE: `%` is any text, `_` any character.

use super::{Compiled, Compiler};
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
                Ok(Value::Boolean(matches(&value, &pattern, escape)))
            }
            _ => Ok(Value::Boolean(false)),
        }))
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Part {
    Any,
    One,
    Char(char),
}

/// Matches with a single backtracking point, so the time is bounded by the product of both lengths.
pub(crate) fn matches(text: &str, pattern: &str, escape: Option<char>) -> bool {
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
    let text: Vec<char> = text.chars().collect();
    let (mut at, mut part, mut back) = (0, 0, None);
    while at < text.len() {
        match parts.get(part) {
            Some(Part::Any) => {
                back = Some((part, at));
                part += 1;
            }
            Some(Part::One) => (at, part) = (at + 1, part + 1),
            Some(Part::Char(c)) if *c == text[at] => (at, part) = (at + 1, part + 1),
            _ => {
                let Some((any, from)) = back else { return false };
                back = Some((any, from + 1));
                (at, part) = (from + 1, any + 1);
            }
        }
    }
    parts[part..].iter().all(|part| *part == Part::Any)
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
}
