//! The keys of windowed tables, as SQL, ksqlDB and Kafka Streams write them.
//!
//! ```text
//! key | start i64              a tumbling, hopping or sliding window
//! key | end i64 | start i64    a session
//! ```
//! Nothing marks such a key, so it is recognized by a time that is near the record's own.

use std::fmt;

use bytes::Bytes;
use client::ConsumerRecord;

use super::registry::Typed;
use super::sample::Sample;
use super::{Decoder, Format};
use crate::{Result, time};

/// How far a window's time may be from the record's timestamp. Eight random bytes are this near a given time once in
/// 300 million.
const DISTANCE_MS_MAX: u64 = 366 * 86_400_000;

/// A window in milliseconds since 1970.
#[derive(Clone, Copy)]
pub(super) struct Window {
    pub(super) start: i64,
    /// The window's end, which only the key of a session has.
    pub(super) end: Option<i64>,
}

impl Window {
    /// Returns the key without its window, and the window.
    pub(super) fn split(record: &ConsumerRecord) -> Option<(Bytes, Self)> {
        let (key, start) = split_time(record.key.as_ref()?, record.timestamp)?;
        Some(match split_time(&key, record.timestamp) {
            Some((key, end)) if end >= start => (key, Self { start, end: Some(end) }),
            _ => (key, Self { start, end: None }),
        })
    }

    /// Reads what [`fmt::Display`] writes.
    fn parse(text: &str) -> Option<Self> {
        let instant = |text: &str| time::parse(text).ok().filter(|_| text.ends_with('Z'));
        Some(match text.split_once('/') {
            Some((start, end)) => Self { start: instant(start)?, end: Some(instant(end)?) },
            None => Self { start: instant(text)?, end: None },
        })
    }
}

impl fmt::Display for Window {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.end {
            Some(end) => write!(f, "{}/{}", time::format(self.start), time::format(end)),
            None => f.write_str(&time::format(self.start)),
        }
    }
}

/// Encodes displayed keys for a topic whose keys have windows.
pub(super) struct WindowEncoder {
    /// The format of the key without its window.
    format: Format,
    schema: Option<Typed>,
}

impl WindowEncoder {
    /// Returns `None` if no key of the sample has a window.
    pub(super) fn infer(sample: &Sample, decoder: &mut Decoder) -> Option<Self> {
        let (key, _) = sample.records.iter().find_map(|record| decoder.windowed_key(record))?;
        Some(Self { format: key.format, schema: key.schema })
    }

    /// Returns `None` for a text without a window.
    pub(super) fn encode(&self, text: &str) -> Result<Option<Bytes>> {
        let Some((key, window)) = text.rsplit_once('@') else { return Ok(None) };
        let Some(window) = Window::parse(window) else { return Ok(None) };
        let mut bytes = match &self.schema {
            Some(typed) => typed.encode(key)?.data.to_vec(),
            None => self.format.encode(key)?.to_vec(),
        };
        if let Some(end) = window.end {
            bytes.extend(end.to_be_bytes());
        }
        bytes.extend(window.start.to_be_bytes());
        Ok(Some(bytes.into()))
    }
}

fn split_time(key: &Bytes, timestamp: i64) -> Option<(Bytes, i64)> {
    let (rest, time) = key.split_last_chunk()?;
    let time = i64::from_be_bytes(*time);
    if rest.is_empty() || time < 0 || timestamp < 0 || time.abs_diff(timestamp) > DISTANCE_MS_MAX {
        return None;
    }
    Some((key.slice(..rest.len()), time))
}
