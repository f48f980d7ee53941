//! The columns of a record and their separators.

use bytes::Bytes;
use client::ConsumerRecord;
use client::record::TimestampType;

use super::deserializer::Deserializer;
use crate::console::Console;
use crate::failure::{Failure, Result};

/// The columns to print and their separators (`--formatter-property`).
#[derive(Clone, Debug)]
pub(in crate::tools) struct Columns {
    timestamp: bool,
    key: bool,
    offset: bool,
    delivery: bool,
    epoch: bool,
    partition: bool,
    headers: bool,
    value: bool,
    key_separator: Vec<u8>,
    line_separator: Vec<u8>,
    headers_separator: Vec<u8>,
    null: Vec<u8>,
    key_deserializer: Deserializer,
    value_deserializer: Deserializer,
    header_deserializer: Deserializer,
}

impl Columns {
    /// Parses the properties. Warns of unsupported deserializers, whose bytes are printed unchanged.
    pub(super) fn new(properties: &[(String, String)], console: &mut Console) -> Self {
        let mut columns = Self {
            timestamp: false,
            key: false,
            offset: false,
            delivery: false,
            epoch: false,
            partition: false,
            headers: false,
            value: true,
            key_separator: b"\t".to_vec(),
            line_separator: b"\n".to_vec(),
            headers_separator: b",".to_vec(),
            null: b"null".to_vec(),
            key_deserializer: Deserializer::Raw,
            value_deserializer: Deserializer::Raw,
            header_deserializer: Deserializer::Raw,
        };

        let mut deserializer = |class: &str| {
            Deserializer::named(class).unwrap_or_else(|| {
                let logger = "org.apache.kafka.tools.consumer.DefaultMessageFormatter";
                console.log(
                    "ERROR",
                    logger,
                    format_args!("Unable to instantiate a deserializer from {class}"),
                );
                Deserializer::Raw
            })
        };

        for (name, value) in properties {
            let is_true = value.trim().eq_ignore_ascii_case("true");
            let bytes = value.as_bytes().to_vec();
            match name.as_str() {
                "print.timestamp" => columns.timestamp = is_true,
                "print.key" => columns.key = is_true,
                "print.offset" => columns.offset = is_true,
                "print.delivery" => columns.delivery = is_true,
                "print.epoch" => columns.epoch = is_true,
                "print.partition" => columns.partition = is_true,
                "print.headers" => columns.headers = is_true,
                "print.value" => columns.value = is_true,
                "key.separator" => columns.key_separator = bytes,
                "line.separator" => columns.line_separator = bytes,
                "headers.separator" => columns.headers_separator = bytes,
                "null.literal" => columns.null = bytes,
                "key.deserializer" => columns.key_deserializer = deserializer(value),
                "value.deserializer" => columns.value_deserializer = deserializer(value),
                "headers.deserializer" | "header.deserializer" => {
                    columns.header_deserializer = deserializer(value)
                }
                // Other formatters' properties.
                _ => {}
            }
        }
        columns
    }

    /// Appends the chosen columns of a record to `out`, as one line. Only a share consumer has a `delivery_count`.
    pub(super) fn append(
        &self,
        record: &ConsumerRecord,
        delivery_count: Option<i16>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let mut has_columns = false;
        let mut begin_column = |out: &mut Vec<u8>| {
            if std::mem::replace(&mut has_columns, true) {
                out.extend_from_slice(&self.key_separator);
            }
        };

        let texts = [
            (self.timestamp, timestamp(record)),
            (self.partition, format!("Partition:{}", record.partition)),
            (self.offset, format!("Offset:{}", record.offset)),
            (
                self.delivery,
                delivery_count
                    .map_or_else(|| "Delivery:NOT_PRESENT".to_owned(), |count| format!("Delivery:{count}")),
            ),
            (self.epoch, "Epoch:NOT_PRESENT".to_owned()),
        ];
        for (_, text) in texts.iter().filter(|(shown, _)| *shown) {
            begin_column(out);
            out.extend_from_slice(text.as_bytes());
        }

        if self.headers {
            begin_column(out);
            self.append_headers(record, out)?;
        }
        if self.key {
            begin_column(out);
            self.append_field(record.key.as_ref(), self.key_deserializer, out)?;
        }
        if self.value {
            begin_column(out);
            self.append_field(record.value.as_ref(), self.value_deserializer, out)?;
        }

        if has_columns {
            out.extend_from_slice(&self.line_separator);
        }
        Ok(())
    }

    fn append_headers(&self, record: &ConsumerRecord, out: &mut Vec<u8>) -> Result<()> {
        if record.headers.is_empty() {
            out.extend_from_slice(b"NO_HEADERS");
        }
        for (place, header) in record.headers.iter().enumerate() {
            if place > 0 {
                out.extend_from_slice(&self.headers_separator);
            }
            out.extend_from_slice(&header.key);
            out.push(b':');
            self.append_field(header.value.as_ref(), self.header_deserializer, out)?;
        }
        Ok(())
    }

    /// Appends a key, a value or a header's value. As in Kafka, the null literal also passes through the deserializer.
    fn append_field(
        &self,
        field: Option<&Bytes>,
        deserializer: Deserializer,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let bytes = field.map_or(&self.null[..], |bytes| &bytes[..]);
        out.extend(deserializer.text(bytes).map_err(Failure::Error)?);
        Ok(())
    }
}

fn timestamp(record: &ConsumerRecord) -> String {
    match record.timestamp_type {
        _ if record.timestamp < 0 => "NO_TIMESTAMP".to_owned(),
        TimestampType::CreateTime => format!("CreateTime:{}", record.timestamp),
        TimestampType::LogAppendTime => format!("LogAppendTime:{}", record.timestamp),
    }
}
