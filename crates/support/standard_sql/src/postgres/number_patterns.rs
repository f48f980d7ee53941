//! The patterns of `to_char` and `to_number` for numbers, in the C locale.

use formats::data::decimal::{Decimal, Rounding};

use crate::error::{Error, Result};

const DIGITS_MAX: usize = 1000;

#[derive(Clone, Copy, PartialEq)]
enum Part {
    /// The digit `9`, which is blank for a leading zero.
    Digit,
    /// The digit `0`, which also shows a leading zero.
    Zero,
    Point,
    Separator,
    Text(char),
}

#[derive(Default)]
struct Pattern {
    parts: Vec<Part>,
    /// Whether the pattern has FM, which removes blanks and trailing zeros.
    is_trimmed: bool,
    /// Whether the pattern has S before its digits, which shows the sign of a positive number too.
    shows_plus: bool,
}

impl Part {
    fn is_digit(&self) -> bool {
        matches!(self, Self::Digit | Self::Zero)
    }
}

impl Pattern {
    fn parse(text: &str) -> Result<Self> {
        let mut pattern = Self::default();
        let mut letters = text.chars().peekable();
        while let Some(letter) = letters.next() {
            let parts = &mut pattern.parts;
            match letter.to_ascii_uppercase() {
                _ if parts.len() > DIGITS_MAX => {
                    return Err(Error::too_complex(DIGITS_MAX, "characters in a pattern"));
                }
                'F' if letters.next_if(|next| next.eq_ignore_ascii_case(&'M')).is_some() => {
                    pattern.is_trimmed = true
                }
                'S' if !parts.iter().any(Part::is_digit) && !matches!(letters.peek(), Some('G' | 'g')) => {
                    pattern.shows_plus = true
                }
                '9' => parts.push(Part::Digit),
                '0' => parts.push(Part::Zero),
                '.' | 'D' if !parts.contains(&Part::Point) => parts.push(Part::Point),
                ',' | 'G' => parts.push(Part::Separator),
                'L' => parts.push(Part::Text(' ')),
                '"' => parts.extend(letters.by_ref().take_while(|letter| *letter != '"').map(Part::Text)),
                'A'..='Z' | '.' => {
                    return Err(Error::unsupported(format!("\"{letter}\" in the number pattern \"{text}\"")));
                }
                _ => parts.push(Part::Text(letter)),
            }
        }
        Ok(pattern)
    }

    fn scale(&self) -> usize {
        self.parts.iter().skip_while(|part| **part != Part::Point).filter(|part| part.is_digit()).count()
    }
}

/// The decimal places of a pattern.
pub(crate) fn scale(pattern: &str) -> Result<usize> {
    Ok(Pattern::parse(pattern)?.scale())
}

/// Computes `to_char` of a number.
pub(super) fn format(number: &Decimal, pattern: &str) -> Result<String> {
    let pattern = Pattern::parse(pattern)?;
    let places = Vec::from_iter(pattern.parts.iter().copied().filter(Part::is_digit));
    let scale = pattern.scale();
    let whole = places.len() - scale;

    // Each place of the pattern gets one digit. A number that is too large shows `#` in all places.
    let number = number.rescaled(scale as u32, Rounding::HalfUp);
    let mut digits =
        format!("{:0>width$}", number.unscaled.magnitude().to_string(), width = places.len()).into_bytes();
    if digits.len() > places.len() {
        digits = vec![b'#'; places.len()];
    }

    // Only the places from `start` to `end` are written. The others are blank. A trimmed pattern has FM, which removes
    // blanks and trailing zeros.
    let is_shown = |place: &usize| digits[*place] != b'0' || places[*place] == Part::Zero;
    let end = if pattern.is_trimmed {
        (whole..places.len()).rfind(is_shown).map_or(whole, |last| last + 1)
    } else {
        places.len()
    };
    // A zero before the point is shown only if no digit follows.
    let start =
        (0..whole).find(is_shown).unwrap_or(if end == whole { whole.saturating_sub(1) } else { whole });

    // The sign is written directly before the first digit or the point.
    let blank = if pattern.is_trimmed { "" } else { " " };
    let plus = if pattern.shows_plus { "+" } else { blank };
    let mut sign = Some(if number.is_negative() { "-" } else { plus });
    let mut out = String::new();
    let mut place = 0;
    for part in pattern.parts {
        match part {
            Part::Text(letter) => out.push(letter),

            // While the sign is still unwritten, no digit has been written, so there is nothing to separate.
            Part::Separator => out += if sign.is_some() { blank } else { "," },
            Part::Point => out.extend(sign.take().into_iter().chain(["."])),
            Part::Digit | Part::Zero if (start..end).contains(&place) => {
                out.extend(sign.take());
                out.push(digits[place].into());
            }
            Part::Digit | Part::Zero => out += blank,
        }
        place += usize::from(part.is_digit());
    }
    Ok(out)
}

/// Computes `to_number`, and returns the number as plain text. Each digit of the pattern takes one character of the
/// text, whatever that is.
pub(super) fn parse(text: &str, pattern: &str) -> Result<String> {
    let pattern = Pattern::parse(pattern)?;
    let mut letters = text.chars().peekable();
    let mut number = String::new();
    let mut is_negative = false;
    let mut places_left = pattern.scale();

    for part in &pattern.parts {
        match part {
            Part::Separator => {
                letters.next_if_eq(&',');
            }
            Part::Text(_) => {
                letters.next_if(|letter| !"0123456789.,+-".contains(*letter));
            }
            Part::Digit | Part::Zero | Part::Point => {
                letters.next_if_eq(&' ');
                is_negative |=
                    letters.next_if(|letter| number.is_empty() && matches!(letter, '-' | '+')) == Some('-');
                let is_fraction = number.contains('.');
                match letters.next() {
                    Some(digit @ '0'..='9') if !is_fraction || places_left > 0 => {
                        number.push(digit);
                        places_left -= usize::from(is_fraction);
                    }
                    Some('.') if !is_fraction && pattern.parts.contains(&Part::Point) => number.push('.'),

                    // Other characters, and decimal places beyond the pattern's, are dropped.
                    _ => {}
                }
            }
        }
    }

    if number.trim_matches('.').is_empty() {
        return Err(Error::new("22P02", format!("invalid input syntax for type numeric: \"{text:.100}\"")));
    }

    // The leading zero makes a number such as `.5` complete.
    Ok(format!("{}0{}", if is_negative { "-" } else { "" }, number.trim_end_matches('.')))
}
