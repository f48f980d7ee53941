//! Guesses the columns of a JSON topic from some of its records.

use std::borrow::Cow;
use std::collections::HashSet;

use bytes::Bytes;
use formats::codec::json::{members, read_fields};
use serde_json::value::RawValue;

use crate::data::schema::is_pseudo;
use crate::data::types::{Field, SqlType};
use crate::ksql::catalog::Source;

/// An object with more fields than this becomes a MAP. At the top level, the fields beyond this limit are left out.
const FIELDS_MAX: usize = 500;
/// Values that are nested deeper than this are read as JSON text.
const DEPTH_MAX: usize = 16;
/// An integer with more digits than this is read as text.
const DIGITS_MAX: usize = 38;

/// A double holds every integer of this length.
const DOUBLE_DIGITS: usize = 15;

/// The inferred type of the values at one JSON path.
#[derive(Default, PartialEq)]
enum Guess {
    #[default]
    Unknown,
    Boolean,
    Integer,
    /// An integer beyond BIGINT, which would lose digits in a DOUBLE.
    Huge,
    Number,
    /// Text with a date and a time of day, as in ISO 8601.
    Time,
    /// Empty text, which many producers write for a missing time.
    Blank,
    /// Any other text, and values that fit no other type.
    Text,
    Array(Box<Guess>),
    Object(Vec<(String, Guess)>),
}

fn is_integer(raw: &str) -> bool {
    raw.parse::<i64>().is_ok()
}

/// Whether a JSON value is text such as `2025-03-02T05:00:00.5+02:00`. The seconds and the offset are optional.
fn is_time(raw: &str) -> bool {
    let shape: String =
        raw.chars().take(50).map(|letter| if letter.is_ascii_digit() { '9' } else { letter }).collect();
    let Some(rest) =
        ["\"9999-99-99T99:99", "\"9999-99-99 99:99"].iter().find_map(|start| shape.strip_prefix(start))
    else {
        return false;
    };
    let offset = match rest.strip_prefix(":99.9") {
        Some(fraction) => fraction.trim_start_matches('9'),
        None => rest.strip_prefix(":99").unwrap_or(rest),
    };
    // MySQL's zero date is no time.
    !raw.starts_with("\"0000")
        && ["\"", "Z\"", "+99\"", "+9999\"", "+99:99\""].contains(&&*offset.replace('-', "+"))
}

/// The names, in upper case, that one object has in several spellings, such as `id` and `ID`.
type AmbiguousNames = HashSet<String>;

/// Returns the column name for a JSON member. The name is folded to upper case, unless it needs quotes anyway, is
/// ambiguous, or would be that of a pseudo column.
fn column_name(name: &str, ambiguous_names: &AmbiguousNames) -> String {
    let upper = name.to_ascii_uppercase();
    let is_word = upper.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_word && !ambiguous_names.contains(&upper) && !is_pseudo(&upper) { upper } else { name.to_owned() }
}

impl Guess {
    /// Widens the guess so that it covers the JSON value `raw`, which is nested `depth` levels deep. `ambiguous_names`
    /// collects the names that occur in one object in several letter cases. If this call adds to it, the guess may
    /// have wrong names and must be made again.
    fn add(&mut self, raw: &str, depth: usize, ambiguous_names: &mut AmbiguousNames) {
        // The first byte tells the JSON type. A null (`n`) says nothing about the type, and values that are nested too
        // deeply count as text.
        let observed = match raw.as_bytes().first() {
            Some(b'n') => return,
            Some(b't' | b'f') => Self::Boolean,
            Some(b'[') if depth < DEPTH_MAX => Self::Array(Box::default()),
            Some(b'{') if depth < DEPTH_MAX => Self::Object(Vec::new()),
            Some(b'-' | b'0'..=b'9') if is_integer(raw) => Self::Integer,
            Some(b'-' | b'0'..=b'9') if raw.contains(['.', 'e', 'E']) => Self::Number,
            Some(b'-' | b'0'..=b'9') if raw.len() <= DIGITS_MAX => Self::Huge,
            _ if is_time(raw) => Self::Time,
            _ if raw == "\"\"" => Self::Blank,
            _ => Self::Text,
        };

        // Numbers widen from Integer through Huge to Number, and empty text fits a time. Any other mix of types
        // becomes text.
        match (&*self, &observed) {
            (Self::Blank, Self::Time) => *self = observed,
            (Self::Time, Self::Blank) => {}
            (Self::Unknown, _) | (Self::Integer, Self::Huge) | (Self::Integer | Self::Huge, Self::Number) => {
                *self = observed
            }
            (Self::Huge, Self::Integer) | (Self::Number, Self::Integer | Self::Huge) => {}
            _ if std::mem::discriminant(self) == std::mem::discriminant(&observed) => {}
            _ => *self = Self::Text,
        }

        match self {
            Self::Array(item) => {
                for element in items(raw) {
                    item.add(element.get(), depth + 1, ambiguous_names);
                }
            }
            Self::Object(fields) => {
                let mut spellings = std::collections::HashMap::new();
                for (name, value) in members(raw).unwrap_or_default() {
                    let previous = spellings.insert(name.to_ascii_uppercase(), name.clone());
                    if previous.is_some_and(|previous| previous != name) {
                        ambiguous_names.insert(name.to_ascii_uppercase());
                    }

                    let name = column_name(&name, ambiguous_names);
                    let place = fields.iter().position(|(known, _)| *known == name).unwrap_or(fields.len());

                    // One field more than `FIELDS_MAX` is kept, which shows later that the object has too many and
                    // must be a MAP.
                    if place == fields.len() && place <= FIELDS_MAX {
                        fields.push((name, Self::Unknown));
                    }
                    if let Some((_, field)) = fields.get_mut(place) {
                        field.add(value.get(), depth + 1, ambiguous_names);
                    }
                }
            }
            _ => {}
        }
    }

    /// Returns the names of the fields that lead to each time.
    fn time_paths(&self) -> Vec<Vec<String>> {
        match self {
            Self::Time => vec![Vec::new()],
            Self::Array(item) => item.time_paths(),
            Self::Object(fields) => {
                let mut paths = Vec::new();
                for (name, field) in fields {
                    paths.extend(
                        field.time_paths().into_iter().map(|rest| [vec![name.clone()], rest].concat()),
                    );
                }
                paths
            }
            _ => Vec::new(),
        }
    }

    fn kind(self) -> SqlType {
        match self {
            Self::Unknown | Self::Text | Self::Time | Self::Blank => SqlType::String,
            Self::Boolean => SqlType::Boolean,
            Self::Integer => SqlType::Bigint,
            Self::Huge => SqlType::Decimal { precision: DIGITS_MAX as u32, scale: 0 },
            Self::Number => SqlType::Double,
            Self::Array(item) => SqlType::array(item.kind()),
            Self::Object(fields) if fields.is_empty() || fields.len() > FIELDS_MAX => {
                SqlType::map(SqlType::String, SqlType::String)
            }
            Self::Object(fields) => {
                SqlType::structure(fields.into_iter().map(|(name, field)| (name, field.kind())))
            }
        }
    }
}

pub(crate) fn items(raw: &str) -> Vec<&RawValue> {
    serde_json::from_str(raw).unwrap_or_default()
}

fn object_text(value: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(value).ok()?.trim_start_matches('\u{feff}').trim();
    members(text).is_ok().then_some(text)
}

#[derive(Default)]
pub(crate) struct Inferred {
    pub(crate) columns: Vec<Field>,
    /// See [`Source::time_texts`].
    pub(crate) time_texts: Vec<Vec<String>>,
}

/// Returns no columns unless at least half of the values are JSON objects.
pub(crate) fn infer(values: &[&Bytes]) -> Inferred {
    let objects: Vec<&str> = values.iter().filter_map(|value| object_text(value)).collect();
    let mut guess = Guess::Unknown;
    let mut ambiguous_names = AmbiguousNames::new();
    for text in &objects {
        guess.add(text, 0, &mut ambiguous_names);
    }

    // The first pass may have folded a name before it met the other spelling.
    if !ambiguous_names.is_empty() {
        guess = Guess::Unknown;
        for text in &objects {
            guess.add(text, 0, &mut ambiguous_names);
        }
    }

    let time_texts = guess.time_paths();
    match guess {
        Guess::Object(fields) if objects.len() * 2 >= values.len() => {
            let columns =
                fields.into_iter().take(FIELDS_MAX).map(|(name, field)| Field { name, kind: field.kind() });
            Inferred { columns: columns.collect(), time_texts }
        }
        _ => Inferred::default(),
    }
}

/// Returns why a JSON object would be skipped, or would have a number changed, under the guessed columns.
/// `is_unreadable` says whether decoding it has failed.
pub(crate) fn misfit(source: &Source, value: &[u8], is_unreadable: bool) -> Option<String> {
    // Only a fraction, an exponent, a padded number in quotes or a long integer can be changed.
    let may_change = || {
        value.windows(2).any(|pair| matches!(pair, [b'0'..=b'9', b'.' | b'e' | b'E'] | [b'"', b'0' | b'+']))
            || value.split(|byte| !byte.is_ascii_digit()).any(|digits| digits.len() > DOUBLE_DIGITS)
    };
    if is_unreadable {
        return read_fields(object_text(value)?, &source.schema.values()).err().map(String::from);
    }
    if !may_change() {
        return None;
    }

    let text = std::str::from_utf8(value).ok()?;
    let columns = source.schema.0.iter().filter(|column| column.role == crate::data::schema::Role::Value);
    changed_member(text.trim_start_matches('\u{feff}'), columns.map(|column| (&*column.name, &column.kind)))
}

fn changed_member<'a>(
    object: &str,
    mut fields: impl Iterator<Item = (&'a str, &'a SqlType)>,
) -> Option<String> {
    let all: Vec<(Cow<'_, str>, &RawValue)> = members(object).ok()?;
    fields.find_map(|(name, kind)| {
        let (_, value) = (all.iter().rfind(|(member, _)| member == name))
            .or_else(|| all.iter().rfind(|(member, _)| member.eq_ignore_ascii_case(name)))?;
        changed_number(value.get(), kind).map(|reason| format!("the field {name}: {reason}"))
    })
}

/// Whether a JSON value is text or a long integer.
#[inline]
pub(crate) fn may_change_as_double(raw: &str) -> bool {
    raw.starts_with('"') || raw.len() > DOUBLE_DIGITS && !raw.contains(['.', 'e', 'E'])
}

/// Returns why a JSON value would not keep its number if it were read as `kind`.
fn changed_number(raw: &str, kind: &SqlType) -> Option<String> {
    match kind {
        SqlType::Bigint | SqlType::Decimal { .. } | SqlType::Double
            if matches!(raw.as_bytes(), [b'"', b'+', ..] | [b'"', b'0', b'0'..=b'9', ..]) =>
        {
            Some(format!("{raw} is not a valid {kind}"))
        }
        SqlType::Double if may_change_as_double(raw) => {
            let integer: i128 = raw.trim_matches('"').parse().ok()?;
            (integer as f64 as i128 != integer).then(|| format!("{raw} has too many digits for {kind}"))
        }
        SqlType::Bigint | SqlType::Decimal { .. } if !is_integer(raw) => raw
            .trim_matches('"')
            .parse::<f64>()
            .ok()
            .filter(|number| number.fract() != 0.0)
            .map(|_| format!("{raw} is not a valid {kind}")),
        SqlType::Array(item) => {
            items(raw).into_iter().find_map(|element| changed_number(element.get(), item))
        }
        SqlType::Struct(fields) => {
            changed_member(raw, fields.iter().map(|field| (&*field.name, &field.kind)))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn guessed(values: &[&'static str]) -> String {
        let values: Vec<Bytes> = values.iter().map(|text| Bytes::from_static(text.as_bytes())).collect();
        let columns = infer(&values.iter().collect::<Vec<_>>()).columns;
        columns.iter().map(|field| format!("{} {}", field.name, field.kind)).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn types_widen_to_hold_every_value() {
        let values = [
            r#"{"a":1,"b":1,"c":null,"d":[],"e":true,"big":1}"#,
            r#"{"A":2,"b":1.5,"d":[1],"e":2,"big":99999999999999999999}"#,
            "junk",
        ];
        assert_eq!(
            guessed(&values),
            "A BIGINT, B DOUBLE, C STRING, D ARRAY<BIGINT>, E STRING, BIG DECIMAL(38, 0)"
        );
        assert_eq!(
            guessed(&[r#"{"t":1}"#, r#"{"t":1,"T":true,"rowtime":1,"user-name":"","userId":1}"#]),
            "t BIGINT, T BOOLEAN, rowtime BIGINT, user-name STRING, USERID BIGINT"
        );
        assert_eq!(guessed(&[r#"{"a":1}"#, "junk", "1"]), "");
    }
}
