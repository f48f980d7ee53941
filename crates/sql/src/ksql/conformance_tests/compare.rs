//! Whether a record is the expected one. Names of fields may differ in case, absent fields are null, numbers may be text.

use serde_json::Value as Json;

pub(super) fn same(expected: &Json, found: &Json) -> bool {
    match (expected, found) {
        (Json::Object(a), Json::Object(b)) => {
            let value = |fields: &serde_json::Map<String, Json>, name: &str| {
                let exact = fields.get(name);
                let any = || {
                    fields.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value)
                };
                exact.or_else(any).cloned().unwrap_or_default()
            };
            b.keys().all(|name| same(&value(a, name), &value(b, name)))
                && a.iter().all(|(name, field)| field.is_null() || same(field, &value(b, name)))
        }
        (Json::Array(a), Json::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
        (a, b) if is_number(a) || is_number(b) => same_number(&text(a), &text(b)),
        (a, b) => a == b,
    }
}

/// Marks a string that stands for a number which `f64` might round.
pub(super) const NUMBER: &str = "#number#";

fn is_number(value: &Json) -> bool {
    value.is_number() || value.as_str().is_some_and(|text| text.starts_with(NUMBER))
}

/// JSON text with the marked numbers restored.
pub(super) fn text(value: &Json) -> String {
    value.to_string().replace(&format!("\"{NUMBER}"), "").replace(&format!("{NUMBER}\""), "")
}

/// The same digits, or two spellings of the same double.
fn same_number(a: &str, b: &str) -> bool {
    let [a, b] = [a, b].map(|text| text.trim_matches('"'));
    let trimmed = |text: &str| {
        if text.contains('.') {
            text.replace("-0", "-").trim_matches('0').trim_end_matches('.').to_owned()
        } else {
            text.to_owned()
        }
    };
    if [a, b].iter().any(|text| text.contains(['e', 'E'])) || a.parse() == Ok(0.0) {
        a.parse::<f64>().is_ok_and(|a| b.parse() == Ok(a))
    } else {
        trimmed(a) == trimmed(b)
    }
}

/// Parses JSON without rounding its numbers.
pub(super) fn parse(text: &str) -> Result<Json, String> {
    serde_json::from_str(&super::cases::strict(text)).map_err(|error| format!("{error}: {text}"))
}

pub(super) fn json_of(value: &crate::data::value::Value, kind: &crate::SqlType, readable: bool) -> Json {
    let mut text = String::new();
    crate::record_formats::json::write_value(&mut text, value, kind, readable);
    parse(&text).unwrap()
}
