//! Reads the keys and values of a sink that names no converter. The first format that fits is used:
//!
//! 1. JSON that the schema header describes
//! 2. Avro, Protobuf or JSON Schema with a registry's id
//! 3. JSON with or without the envelope of `JsonConverter`
//! 4. for a key: text, or else bytes
//!
//! For a sink that names `JsonConverter`, the header stands in for a missing envelope.

use bytes::Bytes;
use client::{Cluster, ConsumerRecord};
use formats::captured::VIEW_SCHEMA_NAME;
use formats::schema_id::{Frame, Part, SchemaId};

use super::config::WorkerConfig;
use super::converter_choice::{ConverterChoice, has_schema_headers, types_for};
use super::schema_topic::{Access, SchemaReader};
use crate::config::Config;
use crate::converter::Converter;
use crate::converter::declared::Types;
use crate::converter::json::JsonConverter;
use crate::converter::schema_header::{self, SchemaReference};
use crate::data::SchemaAndValue;
use crate::error::{Error, ErrorKind, Result};
use crate::{Plugin, Release, Warnings};

pub(crate) struct FormatDetection {
    key: Option<Formats>,
    value: Option<Formats>,
    /// The parts whose converter is `JsonConverter`, if the sink reads schema headers.
    json_parts: Vec<Part>,
    schemas: SchemaReader,
    prefers_plain_json: bool,
    /// Whether the schema headers of SQL views are used. Views had no types before 1.2, so the columns of an older
    /// sink are made for their plain JSON.
    reads_types_of_views: bool,
    warnings: Warnings,
}

/// The converters among which one part of a record chooses.
struct Formats {
    json: JsonConverter,
    unwraps_envelopes: bool,
    registry_choice: ConverterChoice,
    /// The converter for records with a schema registry's id. It is created for the first such record.
    registry: Option<Box<dyn Converter>>,
}

impl FormatDetection {
    pub(crate) fn new(
        worker: &WorkerConfig,
        plugin: &Plugin,
        config: &Config,
        cluster: &Cluster,
    ) -> Result<Self> {
        let access = Access {
            worker: worker.clone(),
            connector: config.originals().clone(),
            cluster: cluster.clone(),
        };
        let is_json = |part: &Part| {
            let choice = ConverterChoice::of_connector(worker, config, part.name());
            has_schema_headers(worker, config)
                && choice.is("JsonConverter")
                && !choice.settings.contains_key("schema.content")
        };
        Ok(Self {
            key: Formats::of(worker, config, Part::Key, types_for(plugin, config))?,
            value: Formats::of(worker, config, Part::Value, types_for(plugin, config))?,
            json_parts: [Part::Key, Part::Value].into_iter().filter(is_json).collect(),
            schemas: SchemaReader::new(access),
            prefers_plain_json: false,
            reads_types_of_views: config.created_by() >= Release::V1_2,
            warnings: config.warnings().clone(),
        })
    }

    pub(super) fn applies_to(&self, part: Part) -> bool {
        match part {
            Part::Key => self.key.is_some(),
            Part::Value => self.value.is_some(),
        }
    }

    pub(super) fn ignore_schema_headers(&mut self) {
        self.prefers_plain_json = true;
    }

    /// Reads a record's key or value. The `configured` converter reads it if detection does not apply to this part.
    pub(crate) async fn read(
        &mut self,
        record: &ConsumerRecord,
        part: Part,
        configured: &dyn Converter,
    ) -> Result<SchemaAndValue> {
        let bytes = bytes_of(record, part);
        let formats = match part {
            Part::Key => self.key.as_mut(),
            Part::Value => self.value.as_mut(),
        };
        let (Some(formats), Some(bytes)) = (formats, bytes) else {
            // If the configured `JsonConverter` fails, the record's schema header stands in for the missing envelope.
            let result = configured.read_with_headers(&record.topic, bytes, &record.headers);
            if result.is_err()
                && self.json_parts.contains(&part)
                && let Some(bytes) = bytes
                && let Some(reference) = schema_reference(record, part)
                && reference.describes(bytes)
            {
                return reference.read(self.schemas.get(reference.hash).await?, bytes);
            }
            return result;
        };

        // JSON whose schema header still describes its bytes is read with that schema.
        let subject = || format!("a {part} of {}", record.topic);
        if !self.prefers_plain_json
            && let Some(reference) = schema_reference(record, part)
        {
            if reference.describes(bytes) {
                let schema = self.schemas.get(reference.hash).await?;

                // SQL views had no types before release 1.2, so an older sink keeps reading them as plain JSON.
                if self.reads_types_of_views || schema.name.as_deref() != Some(VIEW_SCHEMA_NAME) {
                    match reference.read(schema, bytes) {
                        Ok(data) => return Ok(data),
                        Err(error) => {
                            // The record falls through to the detection below. With `strict=true`, `lossy` fails it
                            // instead.
                            self.warnings.lossy(&subject(), error, "it is read without its schema")?
                        }
                    }
                }
            } else {
                self.warnings
                    .warn(&subject(), "it was rewritten, so the schema of its source does not apply");
            }
        }

        // A key in no known format is read as text, or else as bytes.
        match formats.read(record, part, bytes) {
            Err(error) if part == Part::Key && error.kind() == ErrorKind::Data => {
                // Bytes with a NUL are taken to be binary, such as an encoded integer, even if they are valid UTF-8.
                if let Some(text) = std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0')) {
                    return Ok(SchemaAndValue::schemaless(text));
                }
                self.warnings
                    .warn(&subject(), format_args!("it is read as bytes; set key.converter ({error})"));
                Ok(SchemaAndValue::schemaless(bytes.clone()))
            }
            result => result,
        }
    }
}

impl Formats {
    /// Returns the formats to detect for one part, or `None` if the connector or the worker has chosen a format.
    fn of(worker: &WorkerConfig, config: &Config, part: Part, types: Types) -> Result<Option<Self>> {
        let choice = ConverterChoice::of_connector(worker, config, part.name());
        let default = ConverterChoice::of_worker(worker, Release::CURRENT, part.name());
        if !has_schema_headers(worker, config)
            || choice.is_named
            || choice.settings.contains_key("schema.content")
            || default.schemaless_encoding().is_none()
        {
            return Ok(None);
        }

        let own = config.with_prefix(&format!("{part}.converter."));
        let unwraps_envelopes =
            own.get("schemas.enable").is_none_or(|value| value.trim().eq_ignore_ascii_case("true"));

        // The worker's login must not go to an address that the connector chose.
        let has_address = own.keys().any(|name| name.ends_with(".url") || name.contains("proxy."));
        let json = JsonConverter::parse(&choice.settings)?;
        let settings = if has_address { own } else { choice.settings };
        // Each of the registry's converters reads all three formats.
        let registry_choice =
            ConverterChoice::new(worker, part.name(), "AvroConverter", settings).with_types(types);
        Ok(Some(Self { json, unwraps_envelopes, registry_choice, registry: None }))
    }

    fn read(&mut self, record: &ConsumerRecord, part: Part, bytes: &Bytes) -> Result<SchemaAndValue> {
        let id_header = part.consumed_header(&record.headers);
        if registry_frame(bytes, id_header.as_deref()).is_none() {
            return self.json.read_any(bytes, self.unwraps_envelopes);
        }
        match self.registry()?.read_with_headers(&record.topic, Some(bytes), &record.headers) {
            // The record may be JSON after all: an application that rewrites a record can keep a header with the old
            // schema id.
            Err(error) if error.kind() == ErrorKind::Data => {
                self.json.read_any(bytes, self.unwraps_envelopes).map_err(|_| error)
            }
            result => result,
        }
    }

    fn registry(&mut self) -> Result<&dyn Converter> {
        let converter = match &mut self.registry {
            Some(converter) => converter,
            none => none.insert(self.registry_choice.make().map_err(|error| Error::data(error.to_string()))?),
        };
        Ok(&**converter)
    }
}

fn schema_reference(record: &ConsumerRecord, part: Part) -> Option<SchemaReference> {
    SchemaReference::find(&record.headers.last(schema_header::NAME).flatten()?, part)
}

pub(super) fn bytes_of(record: &ConsumerRecord, part: Part) -> Option<&Bytes> {
    match part {
        Part::Key => record.key.as_ref(),
        Part::Value => record.value.as_ref(),
    }
}

/// Finds a schema registry's id in a key or value. The id 0 is ignored, because such bytes are more likely the start
/// of a serialized long.
pub(super) fn registry_frame<'a>(bytes: &'a [u8], id_header: Option<&'a [u8]>) -> Option<Frame<'a>> {
    Frame::parse(bytes, id_header).ok().filter(|frame| frame.id != SchemaId::Number(0))
}
