//! Shows keys and values as text.

use std::borrow::Cow;

use client::{ConsumerRecord, RecordHeader};
use protocol::coordinator_record::CoordinatorLog;

use super::format::{check_json, is_printable, looks_like_float};
use super::frame::{Frame, Parts};
use super::registry::{SchemaDecoder, Typed};
use super::sample::Sample;
use super::window::Window;
use super::{Format, internal};
use crate::{Error, Result, Session};

/// Spring writes partitions, offsets, times and attempts in these headers as binary numbers.
const NUMERIC_HEADERS: [&str; 4] =
    ["kafka_dlt-original-", "kafka_original-", "retry_topic-", "kafka_deliveryAttempt"];

/// A key or value as text.
#[derive(Clone)]
#[non_exhaustive]
pub struct Decoded<'a> {
    /// The decoder that was used, such as `avro`.
    pub decoder: &'static str,
    /// The format in which the text is encoded to the same bytes.
    pub format: Format,
    /// The result.
    pub text: Cow<'a, str>,
    /// The id of the schema that decoded the bytes.
    pub schema_id: Option<i32>,
    /// Why the chosen decoder failed. The text is hexadecimal then.
    pub error: Option<String>,
    pub(super) schema: Option<Typed>,
}

impl<'a> Decoded<'a> {
    pub(super) fn new(format: Format, text: impl Into<Cow<'a, str>>) -> Self {
        Self { decoder: format.name(), format, text: text.into(), schema_id: None, error: None, schema: None }
    }

    /// Whether bytes that are not UTF-8 were replaced.
    pub fn is_lossy(&self) -> bool {
        self.format == Format::Text && matches!(self.text, Cow::Owned(_))
    }

    /// Whether the text is a JSON value.
    pub fn is_json(&self) -> bool {
        self.format == Format::Json
            || !matches!(self.format, Format::Text | Format::Hex | Format::Base64)
                && check_json(&self.text).is_ok()
    }
}

/// Decodes the records of a topic. Each array of two holds the setting for keys, and then that for values.
pub struct Decoder {
    pub(super) schemas: SchemaDecoder,
    topic: String,
    formats: [Format; 2],
    /// The binary format that most of the topic's records have. It wins over a single record that looks like text or
    /// like a schema id.
    usual: [Option<Format>; 2],
    /// Whether what is shown as integers looks like floats or doubles.
    pub(super) may_be_floats: [bool; 2],
    internal: Option<CoordinatorLog>,
    /// The type of values that name no schema.
    pub(super) message: Option<Typed>,
    /// The type of keys that name no schema.
    pub(super) key_message: Option<Typed>,
}

impl Decoder {
    /// Creates a decoder with the formats of keys and of values.
    pub fn new(session: &Session, topic: &str, formats: [Format; 2]) -> Self {
        Self {
            schemas: SchemaDecoder::new(session),
            topic: topic.to_owned(),
            formats,
            usual: [None; 2],
            may_be_floats: [false; 2],
            internal: internal::log_of(topic),
            message: None,
            key_message: None,
        }
    }

    /// Infers from a sample of the topic which binary formats its keys and values usually have.
    pub(super) fn learn(&mut self, sample: &Sample) {
        // Binary data is neither printable nor has a schema. It is unframed if it does not even begin like a schema
        // id. A format is usual if more than half of the sample has it.
        self.usual = [true, false].map(|is_key| {
            let (mut all, mut binary, mut unframed, mut widths) =
                (0, 0, 0, std::collections::BTreeSet::new());
            for (record, bytes) in sample.with(is_key) {
                let is_binary = !is_printable(bytes)
                    && self.decode_start(record, is_key, 0)?.schema.is_none()
                    && !self.names_own_schema(record, is_key);
                all += 1;
                binary += usize::from(is_binary);
                unframed += usize::from(is_binary && Frame::of(record, is_key).is_none());
                widths.insert(bytes.len());
            }

            // Integers are assumed only if all data has one width. A mix of the widths of `Int32` and `Int64` has no
            // usual format, so that each record is judged by itself.
            match Vec::from_iter(widths)[..] {
                [width @ (4 | 8)] if 2 * binary > all => Format::integer_of(width),
                // Much other data is two bytes long, so `Int16` needs more evidence.
                [2] if 2 * binary > all && all >= 4 => Some(Format::Int16),
                [4, 8] => None,
                _ => (2 * unframed > all).then_some(Format::Hex),
            }
        });

        // The integers may be floats if more than 80% of the data that is not all zeros look like floats.
        self.may_be_floats = [true, false].map(|is_key| {
            let numbers =
                Vec::from_iter(sample.with(is_key).filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0)));
            let floats = numbers.iter().filter(|(_, bytes)| looks_like_float(bytes)).count();
            self.formats[usize::from(!is_key)] == Format::Auto
                && self.usual(is_key).is_some()
                && 10 * floats > 8 * numbers.len()
        });
    }

    /// Whether a key or value is binary although those of its topic are not, so that its text would be written back as text.
    pub fn is_stray(&self, value: &Decoded<'_>, is_key: bool) -> bool {
        self.formats[usize::from(!is_key)] == Format::Auto
            && self.usual(is_key).is_none()
            && value.error.is_none()
            && (value.format == Format::Hex || value.format.width().is_some())
    }

    pub(super) fn usual(&self, is_key: bool) -> Option<Format> {
        self.usual[usize::from(!is_key)]
    }

    /// Decodes the key or the value, unless it is null.
    pub fn decode<'a>(&mut self, record: &'a dyn Parts, is_key: bool) -> Option<Decoded<'a>> {
        self.decode_start(record, is_key, usize::MAX)
    }

    /// Like [`Self::decode`], but the key of a windowed table is `KEY@START`, or `KEY@START/END` for a session.
    pub fn display<'a>(&mut self, record: &'a ConsumerRecord, is_key: bool) -> Option<Decoded<'a>> {
        self.display_start(record, is_key, usize::MAX)
    }

    pub(super) fn display_start<'a>(
        &mut self,
        record: &'a ConsumerRecord,
        is_key: bool,
        length: usize,
    ) -> Option<Decoded<'a>> {
        if is_key && let Some((key, window)) = self.windowed_key(record) {
            return Some(Decoded {
                decoder: "windowed",
                ..Decoded::new(Format::Auto, format!("{}@{window}", key.text))
            });
        }
        self.decode_start(record, is_key, length)
    }

    /// Returns a windowed key without its window, and the window.
    pub(super) fn windowed_key(&mut self, record: &ConsumerRecord) -> Option<(Decoded<'static>, Window)> {
        if self.formats[0] != Format::Auto || self.internal.is_some() {
            return None;
        }
        let (key, window) = Window::split(record)?;
        let inner = ConsumerRecord { key: Some(key.clone()), ..record.clone() };
        if let Some(decoded) = self.with_schema(&inner, true) {
            return Some((decoded.ok()?, window));
        }
        let format = Format::of(&key);
        Some((Decoded::new(format, format.print(&key).ok()?.into_owned()), window))
    }

    /// Whether a text is a record's key together with its window, as it is displayed or in hexadecimal.
    pub(super) fn is_windowed_key(&mut self, record: &ConsumerRecord, text: &str) -> bool {
        Window::split(record).is_some()
            && [self.display(record, true), self.decode(record, true)]
                .iter()
                .flatten()
                .any(|key| key.text == text)
    }

    /// Like [`Self::decode`], but hexadecimal text shows only the first `length` bytes.
    pub(super) fn decode_start<'a>(
        &mut self,
        record: &'a dyn Parts,
        is_key: bool,
        length: usize,
    ) -> Option<Decoded<'a>> {
        // Arrays of two have the entry for keys first, and that for values second.
        let (bytes, chosen) = (record.part(is_key)?, self.formats[usize::from(!is_key)]);
        let as_hex = || Decoded::new(Format::Hex, hex::encode(&bytes[..bytes.len().min(length)]));
        let plain = |format: Format| {
            if format == Format::Hex {
                Ok(as_hex())
            } else {
                format.print(bytes).map(|text| Decoded::new(format, text))
            }
        };

        // The topic's usual format wins over what a single record looks like: an integer may happen to be printable,
        // and other binary data may happen to have the width of an integer.
        let decoded = match chosen {
            Format::Auto | Format::Registry if let Some(decoded) = self.with_schema(record, is_key) => {
                decoded
            }
            Format::Registry => Err(Error::invalid("It has no schema id.")),
            Format::Auto => match (self.usual(is_key), Format::of(bytes)) {
                (Some(usual), _) if usual.width() == Some(bytes.len()) => plain(usual),
                (_, Format::Text) if matches!(bytes.trim_ascii_start(), [b'{' | b'[', ..]) => {
                    plain(Format::Json).or_else(|_| plain(Format::Text))
                }
                (Some(Format::Hex), Format::Int32 | Format::Int64) => Ok(as_hex()),
                (_, own) => plain(own),
            },
            Format::Integer | Format::Int64 => plain(Format::integer_of(bytes.len()).unwrap_or(chosen)),
            _ => plain(chosen),
        };

        // Data that cannot be decoded is shown in hexadecimal, with the error.
        Some(decoded.unwrap_or_else(|error| Decoded { error: Some(error.message), ..as_hex() }))
    }

    /// Decodes a key or value with its schema. Returns `None` for data that has no schema.
    fn with_schema(&mut self, record: &dyn Parts, is_key: bool) -> Option<Result<Decoded<'static>>> {
        let bytes = record.part(is_key)?;
        if let Some(log) = self.internal {
            let fields = internal::decode(log, record, is_key)
                .ok_or_else(|| Error::invalid("Its type or version is unknown."));
            return Some(fields.map(|fields| Decoded {
                decoder: "kafka",
                ..Decoded::new(Format::Auto, fields.to_string())
            }));
        }

        let Some(frame) = Frame::of(record, is_key) else {
            let message = if is_key { &self.key_message } else { &self.message };
            return Some(message.clone()?.decode(bytes.clone()));
        };
        let is_certain = frame.is_in_header || self.formats[usize::from(!is_key)] == Format::Registry;
        // Many 64-bit integers, and some other binary data, begin like a schema id. Such data counts as having a
        // schema only if it decodes, or names a schema of this topic.
        match (self.usual(is_key), bytes.len()) {
            (Some(Format::Int64), 8) if !is_certain => None,
            (Some(Format::Hex), _) | (_, 8) if !is_certain => {
                let decoded = self.schemas.decode(frame, bytes, true);
                (decoded.is_ok() || self.names_own_schema(record, is_key)).then_some(decoded)
            }
            _ => Some(self.schemas.decode(frame, bytes, false)),
        }
    }

    /// Whether data that failed to decode has the id of one of the topic's schemas, so that it is no integer.
    fn names_own_schema(&mut self, record: &dyn Parts, is_key: bool) -> bool {
        Frame::of(record, is_key)
            .is_some_and(|frame| self.schemas.is_registered_for(frame.id, &self.topic, is_key))
    }

    /// Whether the bytes of a key or value are evidently its text.
    pub(super) fn is_verbatim(&self, record: &ConsumerRecord, is_key: bool) -> bool {
        matches!(self.formats[usize::from(!is_key)], Format::Auto | Format::Json | Format::Text)
            && record.part(is_key).is_some_and(|bytes| bytes.len() > 8 && bytes[0].is_ascii_graphic())
            && self.usual(is_key).is_none()
            && self.message.is_none()
            && self.key_message.is_none()
            && (record.headers.is_empty() || Frame::of(record, is_key).is_none())
    }

    /// Returns the text to search in. JSON is not validated, and a key has no window.
    pub(super) fn text<'a>(
        &mut self,
        record: &'a ConsumerRecord,
        is_key: bool,
    ) -> Result<Option<Cow<'a, str>>, String> {
        if is_key && let Some((key, _)) = self.windowed_key(record) {
            return Ok(Some(key.text));
        }
        if self.is_verbatim(record, is_key)
            && let Some(Ok(text)) =
                record.part(is_key).filter(|bytes| bytes[0] == b'{').map(|bytes| std::str::from_utf8(bytes))
        {
            return Ok(Some(text.into()));
        }
        self.decode(record, is_key).map(|decoded| decoded.error.map_or(Ok(decoded.text), Err)).transpose()
    }
}

/// Returns the text of a header's value, and the format that encodes it again.
pub fn header_value(header: &RecordHeader) -> Option<(Format, Cow<'_, str>)> {
    let bytes = header.value.as_ref()?;
    let is_numeric = NUMERIC_HEADERS.iter().any(|prefix| header.key.starts_with(prefix.as_bytes()));
    Some(match Format::of(bytes) {
        format if format == Format::Text || is_numeric && format != Format::Hex => {
            (format, format.print(bytes).ok()?)
        }
        _ => (Format::Hex, format!("0x{}", hex::encode(bytes)).into()),
    })
}
