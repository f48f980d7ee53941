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
    key_as: Deserializer,
    value_as: Deserializer,
    header_as: Deserializer,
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
            key_as: Deserializer::Raw,
            value_as: Deserializer::Raw,
            header_as: Deserializer::Raw,
        };
        let mut deserializer = |class: &str| {
            Deserializer::named(class).unwrap_or_else(|| {
                let who = "org.apache.kafka.tools.consumer.DefaultMessageFormatter";
                console.log("ERROR", who, format_args!("Unable to instantiate a deserializer from {class}"));
                Deserializer::Raw
            })
        };
        for (name, value) in properties {
            let truth = value.trim().eq_ignore_ascii_case("true");
            let bytes = value.as_bytes().to_vec();
            match name.as_str() {
                "print.timestamp" => columns.timestamp = truth,
                "print.key" => columns.key = truth,
                "print.offset" => columns.offset = truth,
                "print.delivery" => columns.delivery = truth,
                "print.epoch" => columns.epoch = truth,
                "print.partition" => columns.partition = truth,
                "print.headers" => columns.headers = truth,
                "print.value" => columns.value = truth,
                "key.separator" => columns.key_separator = bytes,
                "line.separator" => columns.line_separator = bytes,
                "headers.separator" => columns.headers_separator = bytes,
                "null.literal" => columns.null = bytes,
                "key.deserializer" => columns.key_as = deserializer(value),
                "value.deserializer" => columns.value_as = deserializer(value),
                "headers.deserializer" | "header.deserializer" => columns.header_as = deserializer(value),
                // Other formatters' properties.
                _ => {}
            }
        }
        columns
    }

    pub(super) fn append(
        &self,
        record: &ConsumerRecord,
        delivery_count: Option<i16>,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let mut any = false;
        let mut next = |out: &mut Vec<u8>| {
            if std::mem::replace(&mut any, true) {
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
            next(out);
            out.extend_from_slice(text.as_bytes());
        }
        if self.headers {
            next(out);
            self.append_headers(record, out)?;
        }
        if self.key {
            next(out);
            self.append_field(record.key.as_ref(), self.key_as, out)?;
        }
        if self.value {
            next(out);
            self.append_field(record.value.as_ref(), self.value_as, out)?;
        }
        if any {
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
            self.append_field(header.value.as_ref(), self.header_as, out)?;
        }
        Ok(())
    }

    /// As in Kafka, the null literal also passes through the deserializer.
    fn append_field(&self, field: Option<&Bytes>, as_type: Deserializer, out: &mut Vec<u8>) -> Result<()> {
        let bytes = field.map_or(&self.null[..], |bytes| &bytes[..]);
        out.extend(as_type.text(bytes).map_err(Failure::Error)?);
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
