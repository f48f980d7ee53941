//! What a topic's configuration makes the broker refuse or delete.

use client::Record;
use client::admin::ConfigEntry;

use crate::{Error, Result, time};

/// The fewest bytes of a batch with one empty record.
const BATCH_OVERHEAD: usize = 68;
/// The fewest bytes that a header adds, apart from its name and value.
const HEADER_OVERHEAD: usize = 2;

#[derive(Default)]
pub(super) struct Limits {
    record_bytes: Option<i64>,
    needs_keys: bool,
    /// The earliest and the latest timestamp that the broker accepts.
    accepted: (Option<i64>, Option<i64>),
    /// The oldest timestamp that retention keeps.
    kept_from: Option<i64>,
    pub(super) partition_bytes: Option<i64>,
}

pub(super) fn size(record: &Record) -> usize {
    let headers = record.headers.iter().map(|header| {
        HEADER_OVERHEAD + header.key.len() + header.value.as_ref().map_or(0, |value| value.len())
    });
    record.key.iter().chain(&record.value).map(|part| part.len()).chain(headers).sum()
}

impl Limits {
    pub(super) fn new(configs: &[ConfigEntry], now: i64, is_compressed: bool) -> Self {
        let text = |name| crate::configs::value(configs, name).unwrap_or_default();
        let number = |name| text(name).parse::<i64>().ok().filter(|number| *number >= 0);
        let span = |name| number(name).filter(|_| text("message.timestamp.type") != "LogAppendTime");
        let deletes = text("cleanup.policy").contains("delete");
        Self {
            // The broker applies this limit after compression, so it cannot be checked here for compressed records.
            record_bytes: number("max.message.bytes").filter(|_| !is_compressed),
            needs_keys: text("cleanup.policy").contains("compact"),
            accepted: (
                span("message.timestamp.before.max.ms").map(|ms| now - ms),
                span("message.timestamp.after.max.ms").map(|ms| now.saturating_add(ms)),
            ),
            kept_from: span("retention.ms").filter(|_| deletes).map(|ms| now - ms),
            partition_bytes: number("retention.bytes").filter(|_| deletes),
        }
    }

    pub(super) fn expires_within(&self, record: &Record, ms: i64) -> bool {
        record.timestamp.zip(self.kept_from).is_some_and(|(time, oldest)| time < oldest + ms)
    }

    pub(super) fn check(&self, record: &Record) -> Result<()> {
        let (topic, bytes, (first, last)) = (&record.topic, BATCH_OVERHEAD + size(record), self.accepted);
        Err(Error::invalid(match (self.record_bytes, record.timestamp) {
            (Some(most), _) if bytes as i64 > most => {
                format!("The record has {bytes} bytes, and max.message.bytes of {topic} is {most}.")
            }
            _ if self.needs_keys && record.key.is_none() => {
                format!("The record has no key, which the compacted topic {topic} needs.")
            }
            (_, Some(at)) if !(first.unwrap_or(at)..=last.unwrap_or(at)).contains(&at) => {
                format!(
                    "{topic} does not accept the timestamp {}. --timestamps now replaces it.",
                    time::format(at)
                )
            }
            _ => return Ok(()),
        }))
    }
}
