//! Keeps the microseconds of JSON timestamps for standard SQL, and limits warnings about lossy values to the columns
//! that a query uses.

use formats::captured::PLACEHOLDER;
use formats::codec::json::{members, read_value};
use formats::data::loss::Loss;

use super::RawRecord;
use crate::data::schema::Role;
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::ksql::catalog::Source;
use crate::record_formats::Format;

/// Warns that a change event holds a placeholder instead of a large column value.
pub(super) fn report_placeholder(topic: &str, record: &RawRecord<'_>) {
    crate::expression::problem(format!(
        "a large value is missing from a captured UPDATE at {topic}-{} offset {}: give its table REPLICA IDENTITY FULL",
        record.place.partition, record.place.offset
    ));
}

/// Reads a quoted time with more than milliseconds. As in PostgreSQL, it is rounded to microseconds.
pub(super) fn read_micros(raw: &str) -> Option<i64> {
    let (start, rest) = raw.split_once('.').filter(|(start, _)| start.contains(':'))?;
    let (digits, end) = rest.split_at(rest.bytes().take_while(u8::is_ascii_digit).count());
    if !(4..=9).contains(&digits.len()) {
        return None;
    }
    let nanos = digits.parse::<i64>().ok()? * 10_i64.pow(9 - digits.len() as u32);
    let millis = read_value(&[start, ".0", end].concat(), &SqlType::Timestamp).ok()?.as_i64()?;
    millis.checked_mul(1000)?.checked_add((nanos + 500) / 1000)
}

/// Reads the used members of a JSON value again, after its decoder has `noted` a loss in some member. Returns the
/// worst loss among the used members, or `noted` if the value cannot be read as a JSON object.
///
/// `used` has a flag for each value column. `keep_micros` gets the slot and the microseconds of a timestamp, and
/// returns whether it has kept them.
pub(super) fn used_loss(
    source: &Source,
    used: &[bool],
    value: &[u8],
    noted: Loss,
    mut keep_micros: impl FnMut(usize, i64) -> bool,
) -> Option<Loss> {
    let is_object = source.value.format == Format::Json && source.value.is_wrapped(used.len(), false);
    let mut text = std::str::from_utf8(value).ok().filter(|_| is_object);

    // The row may be nested in Connect's envelopes. `path` names the members that lead to the row.
    for field in source.value.envelopes.path() {
        text = text
            .and_then(|text| Some(members(text).ok()?.into_iter().find(|(name, _)| name == field)?.1.get()));
    }
    let Some(Ok(object)) = text.map(members) else { return Some(noted) };

    // Header columns have a slot in the row but no flag in `used`, so the slots are numbered before they are left out.
    let slots = source.schema.0.iter().filter(|column| column.role != Role::Key).enumerate();
    let columns = slots.filter(|(_, column)| column.role == Role::Value).zip(used);
    let mut worst = None;
    for ((slot, column), _) in columns.filter(|(_, is_used)| **is_used) {
        let exact = object.iter().rfind(|(name, _)| *name == column.name);
        let member = exact
            .or_else(|| object.iter().rfind(|(name, _)| name.to_uppercase() == column.name.to_uppercase()));
        let Some((_, raw)) = member else { continue };
        if column.kind != SqlType::Timestamp
            || !read_micros(raw.get()).is_some_and(|micros| keep_micros(slot, micros))
        {
            // Only the loss of this conversion matters, not its value.
            worst = worst.max(Loss::during(|| read_value(raw.get(), &column.kind)).1);
        }
    }
    worst
}

pub(super) fn has_placeholder(row: &[Value]) -> bool {
    row.iter().any(|value| value.as_str() == Some(PLACEHOLDER))
}
