//! `TimestampRouter`: adds the record's timestamp to its topic name.

use super::date_format::DateFormat;
use super::{Part, Transform};
use crate::config::{Config, ConfigKey, Importance, Type};
use crate::error::{Error, Result};
use crate::record::ConnectRecord;

pub(super) const KEYS: &[ConfigKey] = &[
    ConfigKey::new(
        "topic.format",
        Type::String,
        Importance::High,
        "The new topic name; ${topic} and ${timestamp} are replaced with the old name and the timestamp.",
    )
    .default("${topic}-${timestamp}"),
    ConfigKey::new(
        "timestamp.format",
        Type::String,
        Importance::High,
        "Java SimpleDateFormat pattern for the timestamp, in UTC.",
    )
    .default("yyyyMMdd"),
];

pub(super) fn make(config: &Config, _part: Part) -> Result<Box<dyn Transform>> {
    let time = DateFormat::parse(config.string("timestamp.format"))?;
    Ok(Box::new(TimestampRouter { topic: config.string("topic.format").to_owned(), time }))
}

struct TimestampRouter {
    topic: String,
    time: DateFormat,
}

impl Transform for TimestampRouter {
    fn apply(&mut self, mut record: ConnectRecord, _offset: Option<i64>) -> Result<Option<ConnectRecord>> {
        let timestamp = record
            .timestamp
            .ok_or_else(|| Error::data(format!("Timestamp missing on record: {}", record.topic)))?;
        let time = self.time.format(timestamp);
        record.topic = self.topic.replace("${topic}", &record.topic).replace("${timestamp}", &time).into();
        Ok(Some(record))
    }
}
