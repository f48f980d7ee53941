//! Regular expressions with the syntax and semantics of `java.util.regex`, and a limit on backtracking.

mod translate;
mod watched_text;

use std::ops::Range;

use watched_text::WatchedText;

/// Backtracking steps allowed for one search. Patterns without look-around or backreferences run in linear time.
const STEPS_MAX: usize = 2_000_000;
/// Largest result of a replacement, in bytes.
const OUTPUT_MAX: usize = 64 << 20;

/// An invalid pattern or replacement, or a search that exceeded the step limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct RegexError(String);

fn error(cause: impl ToString) -> RegexError {
    RegexError(cause.to_string())
}

/// The byte range of each group of a match. Group 0 is the whole match.
pub type Groups = Vec<Option<Range<usize>>>;

/// A compiled pattern.
#[derive(Clone, Debug)]
pub struct Regex {
    plain: fancy_regex::Regex,
    /// The pattern for text that ends in a line terminator, before which Java's `$` also matches. That needs
    /// look-ahead, which is slower.
    terminated: Option<fancy_regex::Regex>,
}

impl Regex {
    /// Compiles a pattern.
    ///
    /// # Errors
    /// Invalid syntax.
    pub fn new(pattern: &str) -> Result<Self, RegexError> {
        let compile = |text: &str| {
            fancy_regex::RegexBuilder::new(text).backtrack_limit(STEPS_MAX).build().map_err(error)
        };
        let (plain, terminated) =
            (translate::translate(pattern, "$"), translate::translate(pattern, translate::END));
        Ok(Self {
            plain: compile(&plain)?,
            terminated: (plain != terminated).then(|| compile(&terminated)).transpose()?,
        })
    }

    fn engine(&self, text: &str) -> &fancy_regex::Regex {
        self.terminated.as_ref().filter(|_| text.ends_with(['\n', '\r'])).unwrap_or(&self.plain)
    }

    /// Whether the pattern occurs in a name. A search that exceeds the step limit counts as no match, and is logged without the
    /// text.
    pub fn is_match(&self, name: &str) -> bool {
        self.try_match(name).unwrap_or_else(|error| {
            tracing::error!(pattern = self.plain.as_str(), %error, "cannot evaluate a regular expression");
            false
        })
    }

    /// Whether the pattern occurs in a text.
    ///
    /// # Errors
    /// The search has exceeded the step limit.
    pub fn try_match(&self, text: &str) -> Result<bool, RegexError> {
        self.engine(text).is_match(&WatchedText(text)).map_err(error)
    }

    /// Successive matches, as `Matcher.find` returns them: an empty match may directly follow a non-empty one.
    pub fn matches<'a>(&'a self, text: &'a str) -> impl Iterator<Item = Result<Groups, RegexError>> + 'a {
        let mut next = Some(0);
        std::iter::from_fn(move || {
            let watched = WatchedText(text);
            let found = self.engine(text).captures_from_pos(&watched, next.take()?).transpose()?;
            Some(found.map_err(error).map(|found| {
                let groups: Groups =
                    (0..found.len()).map(|index| found.get(index).map(|group| group.range())).collect();
                let whole = groups[0].clone().unwrap_or_default();

                // After an empty match, the next search starts one character later.
                next = if whole.is_empty() {
                    text[whole.end..].chars().next().map(|skipped| whole.end + skipped.len_utf8())
                } else {
                    Some(whole.end)
                };
                groups
            }))
        })
    }

    /// Replaces the first `limit` matches. In `replacement`, `$1` and `${name}` are groups and a backslash escapes.
    ///
    /// # Errors
    /// An invalid group reference, the step limit, or a result above 64 MiB.
    pub fn replace(&self, text: &str, replacement: &str, limit: usize) -> Result<String, RegexError> {
        self.replace_matches(text, replacement, self.matches(text).take(limit))
    }

    /// Like [`Self::replace`], for some of the [`Self::matches`] of `text`, in their order.
    ///
    /// # Errors
    /// Those of [`Self::replace`].
    pub fn replace_matches(
        &self,
        text: &str,
        replacement: &str,
        matches: impl Iterator<Item = Result<Groups, RegexError>>,
    ) -> Result<String, RegexError> {
        let (mut output, mut copied) = (String::new(), 0);
        for groups in matches {
            let groups = groups?;
            let whole = groups[0].clone().unwrap_or_default();
            output.push_str(text.get(copied..whole.start).unwrap_or_default());
            copied = whole.end;

            let mut rest = replacement.chars().peekable();
            while let Some(next) = rest.next() {
                match next {
                    '\\' => {
                        output.push(rest.next().ok_or_else(|| error("character to be escaped is missing"))?)
                    }
                    '$' => {
                        let group = self.group_reference(&mut rest).and_then(|index| groups.get(index));
                        let range = group.ok_or_else(|| error("Illegal group reference"))?;
                        output.push_str(&text[range.clone().unwrap_or_default()]);
                    }
                    literal => output.push(literal),
                }
                if output.len() > OUTPUT_MAX {
                    return Err(error("the result exceeds 64 MiB"));
                }
            }
        }
        Ok(output + &text[copied..])
    }

    /// Reads `{name}`, or as many digits as still name a group.
    fn group_reference(&self, rest: &mut translate::Input<'_>) -> Option<usize> {
        if rest.next_if_eq(&'{').is_some() {
            let name: String = rest.take_while(|next| *next != '}').collect();
            return self.plain.capture_names().position(|known| known == Some(&name));
        }
        let mut index = rest.next()?.to_digit(10)? as usize;
        while let Some(digit) = rest.peek().and_then(|next| next.to_digit(10))
            && index * 10 + (digit as usize) < self.plain.captures_len()
        {
            index = index * 10 + digit as usize;
            rest.next();
        }
        Some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacements_follow_java() {
        for (text, pattern, replacement, expected) in [
            ("ab", "(a)(b)", "$2_$1", "b_a"),
            ("ab", "(?<x>a)", r"${x}$11\$", "aa1$b"),
            ("411122", r"\d(?=\d{4})", "*", "**1122"),
            ("aab", r"(a)\1", "", "b"),
            ("a.b", r"\Q.\E", "-", "a-b"),
            ("a1ö", r"\p{Alnum}", "", "ö"),
            ("a b", r"\h", "", "ab"),
            ("Köln", r"\W", "_", "K_ln"),
            ("a-b.c!", r"[\w-.]", "", "!"),
            ("abc", "b*", "-", "-a--c-"),
            ("a\n", "a$", "b", "b\n"),
            ("a\r\n", ".", "", "\r\n"),
            ("a\n", "(?s).", "", ""),
            ("<a>", r"\<|\>", "", "a"),
            ("Kö!", r"(?U)\w", "", "!"),
            ("a]b", r"[]a]", "", "b"),
            ("abc", "[a-c&&[^b]]", "", "b"),
            ("a\r\nb", r"\R", "-", "a-b"),
            ("aA", r"\0101", "", "a"),
        ] {
            assert_eq!(
                Regex::new(pattern).unwrap().replace(text, replacement, usize::MAX).unwrap(),
                expected,
                "{pattern}"
            );
        }
    }

    #[test]
    fn backtracking_is_bounded() {
        Regex::new(r"(a|aa)+\1(?=b)").unwrap().replace(&format!("{}cb", "a".repeat(80)), "", 1).unwrap_err();
    }
}
