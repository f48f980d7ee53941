//! Lenient parsing of the tools' JSON input files: numbers may be strings, and errors name the missing field.

use client::TopicPartition;
use serde_json::Value;

use crate::failure::{Failure, Result, failed};

/// Parses a document of version 1, which is also the default version.
pub(super) fn document(text: &str) -> Result<Value> {
    let json: Value = serde_json::from_str(text)
        .map_err(|error| Failure::Error(format!("The input string is not a valid JSON: {error}")))?;
    match json.get("version").map_or(Some(1), whole) {
        Some(1) => Ok(json),
        _ => failed(format!("Not supported version field value {}", json["version"])),
    }
}

/// Returns a required field.
pub(super) fn field<'a>(row: &'a Value, name: &str) -> Result<&'a Value> {
    row.get(name).ok_or_else(|| Failure::Error(format!("No such field exists: `{name}` in {row}")))
}

/// Returns a required field that holds an integer.
pub(super) fn number(row: &Value, name: &str) -> Result<i64> {
    let value = field(row, name)?;
    whole(value)
        .ok_or_else(|| Failure::Error(format!("The {name} is {value} in {row}, which is not a whole number")))
}

/// Returns the partition that the fields `topic` and `partition` name.
pub(super) fn partition(row: &Value) -> Result<TopicPartition> {
    let topic = field(row, "topic")?;
    let topic = topic
        .as_str()
        .ok_or_else(|| Failure::Error(format!("The topic is {topic} in {row}, which is not a topic name")))?;
    let topic = topic.trim();
    let index = number(row, "partition")?;
    let index = i32::try_from(index)
        .map_err(|_| Failure::Error(format!("There is no partition {index} of {topic}")))?;
    Ok(TopicPartition::new(topic, index))
}

/// Returns an integer, also from a string or a float such as 5.0.
pub(super) fn whole(value: &Value) -> Option<i64> {
    match value {
        Value::String(text) => text.trim().parse().ok(),
        // Below 9e15, a double represents every integer exactly.
        value => value.as_i64().or_else(|| {
            let double = value.as_f64().filter(|double| double.fract() == 0.0 && double.abs() < 9e15)?;
            Some(double as i64)
        }),
    }
}
