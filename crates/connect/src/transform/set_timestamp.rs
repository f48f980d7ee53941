//! `TimestampNow` and `ExtractTimestamp` of kafka-connect-transform-common, which set the record's timestamp.

use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::data::Value;
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[ConfigKey::new(
    "field.name",
    Type::String,
    Importance::High,
    "A Timestamp field, or one with milliseconds since the epoch.",
)];

pub(super) fn make(config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(SetTimestamp { part, field: Some(config.string("field.name").to_owned()) }))
}

pub(super) fn make_now(_config: &Config, part: Part) -> Result<Box<dyn Transform>> {
    Ok(Box::new(SetTimestamp { part, field: None }))
}

struct SetTimestamp {
    part: Part,
    /// The field that holds the timestamp, or `None` for the current time.
    field: Option<String>,
}

impl Transform for SetTimestamp {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let value = &self.part.of(&mut record).value;
        let timestamp = match &self.field {
            None => jiff::Timestamp::now().as_millisecond(),
            Some(_) if value.is_null() => return Ok(Some(record)),
            Some(name) => match value.field(name).unwrap_or(&Value::Null) {
                Value::Timestamp(millis @ 0..) | Value::Int64(millis @ 0..) => *millis,
                other => {
                    return Err(Error::data(format!(
                        "the field {name} is not a timestamp from 1970 on, but {:.60}",
                        other.to_string()
                    )));
                }
            },
        };
        Ok(Some(ConnectRecord { timestamp: Some(timestamp), ..record }))
    }
}
