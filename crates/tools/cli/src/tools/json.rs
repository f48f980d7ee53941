//! JSON files that people write for tools: numbers may stand as text, and what is missing is named.

use client::TopicPartition;
use serde_json::Value;

use crate::failure::{Failure, Result, failed};

/// A document of version 1, which is also that of one that does not say.
pub(super) fn document(text: &str) -> Result<Value> {
    let json: Value = serde_json::from_str(text)
        .map_err(|error| Failure::Error(format!("The input string is not a valid JSON: {error}")))?;
    match json.get("version").map_or(Some(1), whole) {
        Some(1) => Ok(json),
        _ => failed(format!("Not supported version field value {}", json["version"])),
    }
}

/// The field, or that the row has none.
pub(super) fn field<'a>(row: &'a Value, name: &str) -> Result<&'a Value> {
    row.get(name).ok_or_else(|| Failure::Error(format!("No such field exists: `{name}` in {row}")))
}

/// A field with a whole number.
pub(super) fn number(row: &Value, name: &str) -> Result<i64> {
    let value = field(row, name)?;
    whole(value)
        .ok_or_else(|| Failure::Error(format!("The {name} is {value} in {row}, which is not a whole number")))
}

/// The fields `topic` and `partition`.
pub(super) fn partition(row: &Value) -> Result<TopicPartition> {
    let topic = field(row, "topic")?;
    let topic = topic
        .as_str()
        .ok_or_else(|| Failure::Error(format!("The topic is {topic} in {row}, which is no name")))?;
    let topic = topic.trim();
    let index = number(row, "partition")?;
    let index = i32::try_from(index)
        .map_err(|_| Failure::Error(format!("There is no partition {index} of {topic}")))?;
    Ok(TopicPartition::new(topic, index))
}

/// A whole number, be it written as text or as 5.0.
pub(super) fn whole(value: &Value) -> Option<i64> {
    match value {
        Value::String(text) => text.trim().parse().ok(),
        // Up to here each whole number has a double of its own.
        value => value.as_i64().or_else(|| {
            let double = value.as_f64().filter(|double| double.fract() == 0.0 && double.abs() < 9e15)?;
            Some(double as i64)
        }),
    }
}
