//! The limits that a topic's configuration sets for records. This module does no I/O.
//!
//! A record that the broker rejects aborts its transaction, and fails again after every restart. So each record is
//! checked before it is sent, where the error handler can still skip it.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::config::schema_validation::{KEY_VALIDATION, VALUE_VALIDATION};
use client::Record;

/// The limits of one topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) max_bytes: usize,
    /// How far a timestamp may be before and after the broker's clock, in milliseconds.
    before: i64,
    after: i64,
    needs_key: bool,
    /// Whether the broker validates schemas. Only the broker can tell which records that validation refuses.
    pub(crate) has_schema_validation: bool,
}

/// The limits of the topics that an application writes, as far as it may read their configs.
pub(crate) type TopicLimits = Arc<BTreeMap<String, Limits>>;

/// A record that a topic does not accept.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Violation {
    #[error("its timestamp {0} is negative: it is missing or cannot be read")]
    NegativeTimestamp(i64),
    #[error(
        "its timestamp {timestamp} is more than {limit} ms in the future (message.timestamp.after.max.ms of {topic})"
    )]
    Future { topic: String, timestamp: i64, limit: i64 },
    #[error(
        "its timestamp {timestamp} is more than {limit} ms in the past (message.timestamp.before.max.ms of {topic})"
    )]
    Past { topic: String, timestamp: i64, limit: i64 },
    #[error("it has {size} bytes, and max.message.bytes of {topic} is {limit}")]
    TooLarge { topic: String, size: usize, limit: usize },
    #[error("it has no key, and the topic {0} is compacted")]
    NoKey(String),
}

impl Limits {
    pub(crate) fn of<'a>(config: impl Fn(&str) -> Option<&'a str>) -> Self {
        let has_own_time = config("message.timestamp.type") != Some("LogAppendTime");
        let millis =
            |name| config(name).filter(|_| has_own_time).and_then(|ms| ms.parse().ok()).unwrap_or(i64::MAX);
        Self {
            max_bytes: config("max.message.bytes").and_then(|bytes| bytes.parse().ok()).unwrap_or(usize::MAX),
            before: millis("message.timestamp.before.max.ms"),
            after: millis("message.timestamp.after.max.ms"),
            needs_key: config("cleanup.policy").is_some_and(|policy| policy.contains("compact")),
            has_schema_validation: [KEY_VALIDATION, VALUE_VALIDATION]
                .into_iter()
                .any(|name| config(name) == Some("true")),
        }
    }

    pub(crate) fn check_timestamp(&self, topic: &str, timestamp: i64, now: i64) -> Result<(), Violation> {
        if timestamp.saturating_sub(now) > self.after {
            return Err(Violation::Future { topic: topic.to_owned(), timestamp, limit: self.after });
        }
        if now.saturating_sub(timestamp) > self.before {
            return Err(Violation::Past { topic: topic.to_owned(), timestamp, limit: self.before });
        }
        Ok(())
    }

    pub(crate) fn check(&self, record: &Record, size: usize, now: i64) -> Result<(), Violation> {
        let topic = &*record.topic;
        if size > self.max_bytes {
            return Err(Violation::TooLarge { topic: topic.to_owned(), size, limit: self.max_bytes });
        }
        if self.needs_key && record.key.is_none() {
            return Err(Violation::NoKey(topic.to_owned()));
        }
        self.check_timestamp(topic, record.timestamp.unwrap_or(now), now)
    }
}

/// Checks the timestamp of an input record, which its results and changelog records inherit.
pub(crate) fn check_input(limits: &TopicLimits, timestamp: i64, now: i64) -> Result<(), Violation> {
    if timestamp < 0 {
        return Err(Violation::NegativeTimestamp(timestamp));
    }
    limits.iter().try_for_each(|(topic, limits)| limits.check_timestamp(topic, timestamp, now))
}
