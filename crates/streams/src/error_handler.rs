//! Handling of deserialization, processing and production errors: one error handler, and an optional
//! dead-letter topic.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use client::{Record, RecordHeader};

use crate::error::{BoxError, RecordPlace};

/// The error handler's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnError {
    /// The application stops; the record is read again at the next start.
    Fail,
    /// The record is dropped and counted, and processing continues.
    Continue,
}

/// The stage at which a record failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The source could not deserialize the record.
    Deserialization,
    /// User code or a DSL operator failed.
    Processing,
    /// A result could not be serialized or produced.
    Production,
}

/// A failed record and its error, as passed to the error handler.
#[derive(Debug)]
pub struct Failed<'a> {
    /// The stage that failed.
    pub stage: Stage,
    /// The name of the node.
    pub node: &'a str,
    /// The task id.
    pub task: &'a str,
    /// The record that was read. For a result that the broker rejected, this and the next fields describe the result.
    pub record: &'a RecordPlace,
    /// The serialized key.
    pub key: Option<&'a Bytes>,
    /// The serialized value.
    pub value: Option<&'a Bytes>,
    /// The record headers.
    pub headers: &'a [RecordHeader],
    /// The cause.
    pub error: &'a (dyn std::error::Error + Send + Sync),
}

type Handler = Arc<dyn Fn(&Failed<'_>) -> OnError + Send + Sync>;

/// The error handler and the dead-letter topic.
#[derive(Clone, Default)]
pub(crate) struct Errors {
    pub(crate) handler: Option<Handler>,
    pub(crate) dead_letter_topic: Option<Arc<str>>,
    /// The largest record that the producer and the dead-letter topic accept.
    pub(crate) dead_letter_limit: Option<usize>,
}

impl Errors {
    /// Calls the handler. Without one every error is fatal, as in Kafka Streams.
    pub(crate) fn decide(&self, failed: &Failed<'_>) -> OnError {
        self.handler.as_ref().map_or(OnError::Fail, |handler| handler(failed))
    }

    /// Returns the record for the dead-letter topic, if there is one.
    pub(crate) fn dead_letter(&self, failed: &Failed<'_>) -> Option<Record> {
        let letter = dead_letter(self.dead_letter_topic.as_ref()?, failed);
        Some(truncate_to_limit(letter, self.dead_letter_limit.unwrap_or(usize::MAX)))
    }
}

impl fmt::Debug for Errors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Errors").field("dead_letter_topic", &self.dead_letter_topic).finish_non_exhaustive()
    }
}

/// Returns the original record with Kafka's dead-letter headers (KIP-1034).
fn dead_letter(topic: &Arc<str>, failed: &Failed<'_>) -> Record {
    let mut record = Record::new(topic.clone());
    record.key = failed.key.cloned();
    record.value = failed.value.cloned();
    record.headers = failed.headers.to_vec();
    let place = failed.record;
    let causes = causes(failed.error);

    for (name, value) in [
        ("exception", format!("{:?}", failed.stage)),
        ("message", failed.error.to_string()),
        ("stacktrace", format!("{}: {causes}", failed.node)),
        ("topic", place.topic.clone()),
        ("partition", place.partition.to_string()),
        ("offset", place.offset.to_string()),
    ] {
        record = record.header(&format!("__streams.errors.{name}"), value);
    }
    record
}

/// The header that marks a truncated dead letter. The header's value is the size before truncation, in bytes.
const TRUNCATED: &str = "__streams.errors.truncated";

/// Truncates the largest fields of a dead letter until it fits into `limit` bytes.
fn truncate_to_limit(mut letter: Record, limit: usize) -> Record {
    /// A field of this size is kept whole, so that the letter still locates the original record.
    const FIELD_MIN: usize = 32;
    let size = |letter: &Record| client::producer::checked_size(letter, usize::MAX).unwrap_or(usize::MAX);
    let original = size(&letter);
    if original <= limit {
        return letter;
    }

    letter = letter.header(TRUNCATED, original.to_string());
    let mut excess = size(&letter) - limit;
    let headers = letter.headers.iter_mut().map(|header| &mut header.value);
    let mut fields: Vec<_> =
        [&mut letter.key, &mut letter.value].into_iter().chain(headers).flatten().collect();
    fields.sort_by_key(|field| std::cmp::Reverse(field.len()));
    for field in fields {
        let cut = excess.min(field.len().saturating_sub(FIELD_MIN));
        field.truncate(field.len() - cut);
        excess -= cut;
    }

    if excess > 0 {
        // The original has too many small headers.
        letter.headers.retain(|header| header.key.starts_with(b"__streams.errors."));
    }
    letter
}

/// Returns an error's message, followed by the messages of its sources.
fn causes(error: &(dyn std::error::Error + Send + Sync)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text.push_str(&format!(", because {cause}"));
        next = cause.source();
    }
    text
}

/// Turns a message into the error type of nodes.
pub(crate) fn error_from_message(text: impl Into<String>) -> BoxError {
    text.into().into()
}
