//! The content of objects: which parts of a record, in which format, and with which compression.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use connect::converter::AvroEncoder;
use connect::{Config, Error, Result, Schema, SchemaAndValue, SchemaRef, SinkRecord, Struct, Value};

use crate::common::avro_file::Codec;
use crate::common::object_destination::Destination;
use crate::common::object_formats::{Body, Entry, Format, gzip};
use crate::common::parquet_file::ColumnCodec;
use crate::common::sql_datetime;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Csv,
    JsonArray,
    JsonLines,
    /// Avro or Parquet.
    Typed(Format),
}

pub(super) struct Layout {
    kind: Kind,
    fields: Vec<String>,
    has_envelope: bool,
    encodes_values: bool,
    compression: String,
}

fn base64(value: &Value, part: &str) -> Result<String> {
    raw(value, part).map(|bytes| STANDARD.encode(bytes))
}

fn raw<'a>(value: &'a Value, part: &str) -> Result<&'a [u8]> {
    match value {
        Value::Null => Ok(&[]),
        Value::Bytes(bytes) => Ok(bytes),
        Value::String(text) => Ok(text.as_bytes()),
        other => Err(Error::data(format!(
            "CSV needs ByteArrayConverter or StringConverter, but the {part} is a {}; see format.output.type",
            other.kind()
        ))),
    }
}

/// Compresses in the stream format of snappy-java.
fn snappy(bytes: &[u8]) -> std::io::Result<Vec<u8>> {
    let mut stream = b"\x82SNAPPY\0\0\0\0\x01\0\0\0\x01".to_vec();
    for block in bytes.chunks(32 << 10) {
        let block = snap::raw::Encoder::new().compress_vec(block)?;
        stream.extend((block.len() as u32).to_be_bytes().into_iter().chain(block));
    }
    Ok(stream)
}

impl Layout {
    pub(super) fn of(config: &Config) -> Result<Self> {
        let word = |name: &str| config.string(name).to_ascii_lowercase();
        let fields = config.list("format.output.fields").to_vec();
        let mut compression = word("file.compression.type");
        let kind = match &*word("format.output.type") {
            "csv" => Kind::Csv,
            "json" => Kind::JsonArray,
            "jsonl" => Kind::JsonLines,
            "avro" => Kind::Typed(Format::Avro(Codec::Null)),
            // Parquet compresses its columns, so the file as a whole is left uncompressed.
            _ => Kind::Typed(Format::Parquet(ColumnCodec::named(&std::mem::take(&mut compression)))),
        };

        let has_envelope = config.boolean("format.output.envelope");
        if fields.is_empty() || !has_envelope && fields.len() > 1 {
            return Err(Error::config(
                "format.output.fields needs a field, and exactly one with format.output.envelope=false",
            ));
        }

        Ok(Self {
            kind,
            fields,
            has_envelope,
            encodes_values: word("format.output.fields.value.encoding") == "base64",
            compression,
        })
    }

    pub(super) fn is_typed(&self) -> bool {
        matches!(self.kind, Kind::Typed(_))
    }

    pub(super) fn entry(&self, record: &SinkRecord, avro: &mut Option<Arc<AvroEncoder>>) -> Result<Entry> {
        let line = match self.kind {
            Kind::Csv => self.csv(record)?,
            Kind::JsonArray | Kind::JsonLines => self.json(record).into_bytes(),
            Kind::Typed(format) => return format.prepare(&self.row(record)?, avro),
        };
        Ok(Entry::Line(line.into()))
    }

    fn csv(&self, SinkRecord { record, offset, .. }: &SinkRecord) -> Result<Vec<u8>> {
        let cell = |field: &String| {
            Ok(match &**field {
                "key" => base64(&record.key.value, "key")?.into_bytes(),
                "value" if self.encodes_values => base64(&record.value.value, "value")?.into_bytes(),
                "value" => raw(&record.value.value, "value")?.to_vec(),
                "offset" => offset.to_string().into_bytes(),
                "timestamp" => record.timestamp.map(|time| time.to_string()).unwrap_or_default().into_bytes(),
                _ => {
                    let headers = record.headers.iter().map(|header| {
                        let value = &header.value.value;
                        let value =
                            base64(value, "header").unwrap_or_else(|_| STANDARD.encode(value.to_string()));
                        format!("{}:{value};", STANDARD.encode(&header.key))
                    });
                    headers.collect::<String>().into_bytes()
                }
            })
        };
        Ok(self.fields.iter().map(cell).collect::<Result<Vec<_>>>()?.join(&b','))
    }

    fn json(&self, SinkRecord { record, offset, .. }: &SinkRecord) -> String {
        let part = |field: &str| match field {
            "key" => crate::common::json::text(&record.key.value),
            "value" => crate::common::json::text(&record.value.value),
            "offset" => offset.to_string(),
            "timestamp" => record.timestamp.map_or_else(
                || "null".to_owned(),
                |time| {
                    format!(
                        "\"{}\"",
                        sql_datetime::write_instant(
                            time.saturating_mul(1000),
                            if time % 1000 == 0 { 0 } else { 3 }
                        )
                    )
                },
            ),
            _ => crate::common::json::headers(&record.headers),
        };

        if !self.has_envelope {
            return part(&self.fields[0]);
        }
        let members: Vec<_> =
            self.fields.iter().map(|field| format!("\"{field}\":{}", part(field))).collect();
        format!("{{{}}}", members.join(","))
    }

    /// Builds the row of an Avro or Parquet file. The row is a struct if all its parts have schemas, and otherwise a
    /// map.
    fn row(&self, SinkRecord { record, offset, .. }: &SinkRecord) -> Result<SchemaAndValue> {
        let part = |field: &String| match &**field {
            "key" => record.key.clone(),
            "value" => record.value.clone(),
            "offset" => SchemaAndValue::new(Schema::int64(), *offset),
            "timestamp" => SchemaAndValue::new(Schema::int64(), record.timestamp),

            // The remaining field is `headers`.
            _ => {
                let text =
                    |value: &Value| if value.is_null() { Value::Null } else { value.to_string().into() };
                let headers = Value::map(
                    record.headers.iter().map(|header| (header.key.as_str(), text(&header.value.value))),
                );
                SchemaAndValue::new(Schema::map(Schema::string(), Schema::string().optional()), headers)
            }
        };

        let mut parts: Vec<_> = self.fields.iter().map(part).collect();

        // Without an envelope there is exactly one part, which is the row itself if it has fields.
        if !self.has_envelope && matches!(parts[0].value, Value::Struct(_) | Value::Map(_)) {
            return Ok(parts.remove(0));
        }

        // Every field is optional, because a key, value or timestamp may be null. A schemaless part that is text or
        // null counts as a string, so that it does not cost the row its schema.
        let schema = |part: &SchemaAndValue| match (&part.schema, &part.value) {
            (Some(schema), _) => Some((**schema).clone().optional()),
            (None, Value::Null | Value::String(_)) => Some(Schema::string().optional()),
            (None, _) => None,
        };
        let schemas: Option<Vec<_>> = parts.iter().map(schema).collect();
        let values = parts.into_iter().map(|part| part.value);
        let names = self.fields.iter().map(String::as_str);
        Ok(match schemas {
            Some(schemas) => {
                let schema = Schema::structure(names.zip(schemas))
                    .named("io.aiven.avro.output.schema.connector_records");
                Struct::of(SchemaRef::new(schema), values.collect())?.into()
            }
            None => SchemaAndValue::schemaless(Value::map(names.zip(values))),
        })
    }

    pub(super) async fn encode(
        &self,
        body: &Body,
        topic: &Arc<str>,
        destination: &mut Destination,
    ) -> Result<Vec<u8>> {
        let bytes = match self.kind {
            Kind::Typed(format) => body.encoded(format, topic, destination).await?,
            Kind::Csv | Kind::JsonLines => body.lines().to_vec(),
            Kind::JsonArray => {
                let lines: Vec<_> = body.lines().split(|byte| *byte == b'\n').collect();
                [&b"[\n"[..], &lines.join(&b",\n"[..]), b"\n]"].concat()
            }
        };

        let compressed = match &*self.compression {
            "gzip" => gzip(&bytes),
            "snappy" => snappy(&bytes),
            "zstd" => zstd::encode_all(&*bytes, 0),
            _ => Ok(bytes),
        };
        compressed.map_err(|error| Error::fatal(error.to_string()))
    }
}
