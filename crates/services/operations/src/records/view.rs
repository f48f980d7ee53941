//! Shortens decoded records for display.

use bytes::Bytes;
use client::ConsumerRecord;
use serde::Serialize;

use super::decode::header_value;
use super::{Decoded, Decoder, Parts};

/// A stored record.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RecordView {
    /// The index of the record's partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The record's timestamp, in milliseconds since 1970.
    pub timestamp: i64,
    /// The total size of the key and the value, in bytes.
    pub size: usize,
    /// The key, unless it is null.
    pub key: Option<PartView>,
    /// The value, unless it is null.
    pub value: Option<PartView>,
    /// The first headers.
    pub headers: Vec<HeaderView>,
    /// The number of all headers.
    pub header_count: usize,
    /// Where the record came from, if it is a dead letter.
    pub origin: Option<Origin>,
}

/// A key or value.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct PartView {
    /// The decoder that was used, such as `avro`.
    pub decoder: &'static str,
    /// The start of the decoded text.
    pub text: String,
    /// Whether the text goes on.
    pub truncated: bool,
    /// Whether the whole text is JSON.
    pub json: bool,
    /// The size in bytes before decoding.
    pub size: Option<usize>,
    /// The id of the schema that decoded it.
    pub schema_id: Option<i32>,
    /// Why the chosen decoder failed.
    pub error: Option<String>,
}

/// A header.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct HeaderView {
    /// The start of the header's name.
    pub key: String,
    /// The start of the header's value, unless that is null.
    pub value: Option<String>,
}

/// The place that the headers of a dead letter name.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Origin {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: Option<i32>,
}

/// A record that is about to be written.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct RecordSummary {
    /// The record's topic.
    pub topic: String,
    /// The record's partition, unless the producer chooses it.
    pub partition: Option<i32>,
    /// The start of the key's text.
    pub key: Option<String>,
    /// The start of the value's text.
    pub value: Option<String>,
    /// The decoder of the key.
    pub key_format: Option<&'static str>,
    /// The decoder of the value.
    pub value_format: Option<&'static str>,
}

impl Decoder {
    /// Returns a record for display. Each of its texts is cut after `length` bytes, and marked as `truncated`.
    pub fn view(&mut self, record: &ConsumerRecord, length: usize) -> RecordView {
        let cut = |text: &str| text[..text.floor_char_boundary(length)].to_owned();
        let mut part = |is_key| {
            self.display_start(record, is_key, length).map(|found| PartView {
                decoder: found.decoder,
                text: cut(&found.text),
                truncated: found.text.len() > length,
                json: found.is_json(),
                size: record.part(is_key).map(Bytes::len),
                schema_id: found.schema_id,
                error: found.error,
            })
        };
        let size: usize = record.key.iter().chain(&record.value).map(Bytes::len).sum();

        // The number of headers is limited too, to one for every 64 bytes of `length`.
        let headers = record.headers.iter().take(length / 64).map(|header| HeaderView {
            key: cut(&String::from_utf8_lossy(&header.key)),
            value: header_value(&header).map(|(_, text)| cut(&text)),
        });

        RecordView {
            partition: record.partition.0,
            offset: record.offset.0,
            timestamp: record.timestamp,
            size,
            key: part(true),
            value: part(false),
            headers: headers.collect(),
            header_count: record.headers.len(),
            origin: super::replay::origin(record).map(|(topic, partition)| Origin { topic, partition }),
        }
    }

    /// Returns a row that shows the start of a record's key and value.
    pub(super) fn summary(&mut self, record: &client::Record) -> RecordSummary {
        const LENGTH: usize = 200;
        let [key, value] = [true, false].map(|is_key| self.decode_start(record, is_key, LENGTH));
        let text = |part: &Option<Decoded<'_>>| part.as_ref().map(|part| format!("{:.LENGTH$}", part.text));
        RecordSummary {
            topic: record.topic.to_string(),
            partition: record.partition.map(|index| index.0),
            key: text(&key),
            value: text(&value),
            key_format: key.map(|key| key.decoder),
            value_format: value.map(|value| value.decoder),
        }
    }
}
