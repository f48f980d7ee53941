//! Splits a Java date pattern into literals and fields, and matches a text against those parts.

use crate::data::TimeError;

/// The Java class that defines the meaning of a pattern.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Dialect {
    /// `java.time.format.DateTimeFormatter`
    Formatter,
    /// `java.text.SimpleDateFormat`
    Simple,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Part {
    Text(String),
    /// A pattern letter and its repeat count.
    Field(char, usize),
    /// `[…]`: an optional section.
    Optional(Vec<Part>),
    /// `pp…`: the next part is padded with spaces to this width.
    Pad(usize),
}

type Input<'a> = std::iter::Peekable<std::str::Chars<'a>>;

/// Returns the parts of a pattern, or the reason that it is invalid.
pub(super) fn split(pattern: &str, dialect: Dialect) -> Result<Vec<Part>, TimeError> {
    section(&mut pattern.chars().peekable(), dialect, false)
}

/// Reads parts up to the end of the pattern, or with `is_optional` up to the closing bracket.
fn section(input: &mut Input<'_>, dialect: Dialect, is_optional: bool) -> Result<Vec<Part>, TimeError> {
    let mut parts = Vec::new();
    while let Some(next) = input.next() {
        match next {
            '\'' if input.next_if_eq(&'\'').is_some() => push_literal(&mut parts, '\''),
            '\'' => loop {
                match input.next() {
                    Some('\'') if input.next_if_eq(&'\'').is_none() => break,
                    Some(quoted) => push_literal(&mut parts, quoted),
                    None if dialect == Dialect::Simple => return Err(TimeError::new("Unterminated quote")),
                    None => return Err(TimeError::new("a quote has no end")),
                }
            },
            '[' if dialect == Dialect::Formatter => {
                parts.push(Part::Optional(section(input, dialect, true)?))
            }
            ']' if is_optional => return Ok(parts),
            letter if letter.is_ascii_alphabetic() => {
                let count = 1 + std::iter::from_fn(|| input.next_if_eq(&letter)).count();
                parts.push(field(letter, count, dialect)?);
            }
            other => push_literal(&mut parts, other),
        }
    }
    if is_optional { Err(TimeError::new("a bracket has no end")) } else { Ok(parts) }
}

fn push_literal(parts: &mut Vec<Part>, literal: char) {
    match parts.last_mut() {
        Some(Part::Text(text)) => text.push(literal),
        _ => parts.push(Part::Text(literal.into())),
    }
}

fn field(letter: char, count: usize, dialect: Dialect) -> Result<Part, TimeError> {
    match dialect {
        Dialect::Formatter if letter == 'p' => Ok(Part::Pad(count)),
        Dialect::Formatter if !"GuyYQqMLwWdDFEecaBhKkHmsSAnNVvzOXxZg".contains(letter) => {
            Err(TimeError::new(format!("Unknown pattern letter: {letter}")))
        }
        Dialect::Simple if !"GyYMLwWdDFuEaHkKhmsSzZX".contains(letter) => {
            Err(TimeError::new(format!("Illegal pattern character '{letter}'")))
        }
        Dialect::Simple if letter == 'X' && count > 3 => {
            Err(TimeError::new(format!("invalid ISO 8601 format: length={count}")))
        }
        _ => Ok(Part::Field(letter, count)),
    }
}

/// Collects the fields of a text by the rules of one dialect.
pub(super) trait FieldReader: Clone {
    const DIALECT: Dialect;

    /// Consumes one field and returns the rest. If `fixed`, a number has at most `count` characters.
    fn read_field<'a>(&mut self, text: &'a str, letter: char, count: usize, fixed: bool) -> Option<&'a str>;

    /// Consumes all parts and returns the rest, or `None` if the text does not match.
    fn read_parts<'a>(&mut self, parts: &[Part], mut text: &'a str) -> Option<&'a str> {
        for (index, part) in parts.iter().enumerate() {
            text = match part {
                Part::Pad(width) => {
                    &text[text.bytes().take(*width).take_while(|byte| *byte == b' ').count()..]
                }
                Part::Text(literal) if Self::DIALECT == Dialect::Simple => {
                    text.strip_prefix(literal.as_str())?
                }
                Part::Text(literal) => strip_ignoring_case(text, literal)?,
                Part::Optional(parts) => {
                    let mut attempt = self.clone();
                    attempt.read_parts(parts, text).inspect(|_| *self = attempt).unwrap_or(text)
                }
                Part::Field(letter, count) => {
                    // Only the pattern's widths separate adjacent numbers.
                    let fixed = parts.get(index + 1).is_some_and(is_number);
                    self.read_field(text, *letter, *count, fixed)?
                }
            };
        }
        Some(text)
    }
}

fn is_number(part: &Part) -> bool {
    match part {
        Part::Field('M' | 'L', count) => *count < 3,
        Part::Field(letter, _) => !"GEazZXxVOvB".contains(*letter),
        _ => false,
    }
}

pub(super) fn strip_ignoring_case<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (head, rest) = text.split_at_checked(prefix.len())?;
    head.eq_ignore_ascii_case(prefix).then_some(rest)
}

/// Returns the index of the name that starts the text, and the rest. Unless `whole`, a name is its first
/// three letters.
pub(super) fn strip_name<'a>(text: &'a str, names: &[&str], whole: bool) -> Option<(u32, &'a str)> {
    (0..).zip(names).find_map(|(index, name)| {
        Some((index, strip_ignoring_case(text, if whole { name } else { &name[..3] })?))
    })
}
