//! `logical.format=text`: decimals, dates and times in a form that needs no schema to be understood.

use formats::data::calendar::{Date, clock};

use crate::data::{Decimal, Schema, Value};

/// The JSON for a value of a logical type of Connect or Debezium; `None` for other values.
pub(super) fn readable(schema: Option<&Schema>, value: &Value) -> Option<String> {
    let quoted = |value: &Value| format!("\"{value}\"");
    match (schema.and_then(|schema| schema.name.as_deref()).unwrap_or_default(), value) {
        (_, Value::Decimal(number)) => Some(number.normalized().to_plain_string()),
        (_, Value::Date(_) | Value::Time(0..86_400_000) | Value::Timestamp(_)) => Some(quoted(value)),
        ("io.debezium.time.Date", Value::Int32(days)) => Some(quoted(&Value::Date(*days))),
        ("io.debezium.time.Time", Value::Int32(ms @ 0..86_400_000)) => Some(quoted(&Value::Time(*ms))),
        ("io.debezium.time.MicroTime", Value::Int64(time @ 0..86_400_000_000)) => {
            Some(format!("\"{}\"", clock(*time, 6)))
        }
        ("io.debezium.time.Timestamp", Value::Int64(ms)) => Some(quoted(&Value::Timestamp(*ms))),
        ("io.debezium.time.MicroTimestamp", Value::Int64(time)) => {
            Some(format!("\"{}T{}Z\"", Date::from_millis(time.div_euclid(1000))?, clock(*time, 6)))
        }
        ("io.debezium.data.VariableScaleDecimal", _) => {
            match (value.field("value")?, value.field("scale")?) {
                (Value::Bytes(digits), Value::Int32(scale)) => {
                    readable(None, &Decimal::from_bytes(digits, *scale).into())
                }
                _ => None,
            }
        }
        _ => None,
    }
}
