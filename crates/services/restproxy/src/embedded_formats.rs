//! The formats in which keys and values are embedded in JSON.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use client::ConsumerRecord;
use formats::codec::wire_format::Written;
use formats::schema_id::Part;
use formats::{Definition, Kind, RegisteredSchema, SchemaChoice};
use operations::Session;
use operations::records::Parts;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use crate::error::{CONVERSION_FAILED, Error, INVALID_SCHEMA, KAFKA_RETRIABLE_ERROR, Result};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Binary,
    Json,
    String,
    Registered(Kind),
}

/// The largest schema that a request may register, in bytes. No registry stores a larger schema.
const SCHEMA_MAX: usize = 2 << 20;

const NAMES: [(&str, Format); 6] = [
    ("binary", Format::Binary),
    ("json", Format::Json),
    ("string", Format::String),
    ("avro", Format::Registered(Kind::Avro)),
    ("protobuf", Format::Registered(Kind::Protobuf)),
    ("jsonschema", Format::Registered(Kind::Json)),
];

impl Format {
    pub(crate) fn named(name: &str) -> Option<Self> {
        NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, format)| *format)
    }

    pub(crate) fn name(self) -> &'static str {
        NAMES.iter().find(|(_, format)| *format == self).expect("each format has a name").0
    }

    /// The format that a media type such as `application/vnd.kafka.avro.v2+json` names.
    pub(crate) fn of_media_type(media_type: &str) -> Option<Self> {
        let bare = media_type.split(';').next()?.trim().to_lowercase();
        Self::named(bare.strip_prefix("application/vnd.kafka.")?.strip_suffix(".v2+json")?)
    }

    pub(crate) fn media_type(self) -> String {
        format!("application/vnd.kafka.{}.v2+json", self.name())
    }

    /// Converts a key or value of a request to the bytes of a record. For [`Format::Registered`], `schema` must be
    /// given.
    pub(crate) fn encode(self, schema: Option<&RegisteredSchema>, data: &RawValue) -> Result<Bytes> {
        let string = || {
            serde_json::from_str::<String>(data.get())
                .map_err(|_| Error::new(422, format!("Data in the format {} must be a string.", self.name())))
        };
        match (self, schema) {
            (_, Some(schema)) => {
                http_server::check_json_values(data.get().as_bytes())?;
                formats::text::encode(schema, data.get()).map_err(|error| {
                    Error::new(CONVERSION_FAILED, format!("Conversion of JSON failed: {error}"))
                })
            }
            (Self::Binary, _) => Ok(BASE64
                .decode(string()?)
                .map_err(|error| Error::new(422, format!("Invalid base64: {error}")))?
                .into()),
            (Self::String, _) => Ok(string()?.into()),
            (Self::Json, _) => Ok(operations::records::files::compact(data.get()).into()),
            (Self::Registered(_), None) => unreachable!("the caller resolves the schema"),
        }
    }

    /// Converts the key or value of a record to the JSON text that a response embeds.
    pub(crate) fn decode(
        self,
        session: &Session,
        record: &ConsumerRecord,
        part: Part,
    ) -> Result<String, String> {
        let Some(bytes) = record.part(part == Part::Key).cloned() else { return Ok("null".to_owned()) };
        let text = match self {
            Self::Binary => return Ok(Json::from(BASE64.encode(bytes)).to_string()),
            Self::String => return Ok(Json::from(String::from_utf8_lossy(&bytes)).to_string()),
            Self::Json => String::from_utf8(bytes.into()).map_err(|error| error.to_string())?,
            Self::Registered(_) => {
                let registry = session.registry().map_err(|error| error.message)?;
                let header = part.consumed_header(&record.headers);
                Written::look_up(&registry, &bytes, header.as_deref())
                    .and_then(|written| formats::text::decode(&written.schema, written.payload))
                    .map_err(|error| error.to_string())?
            }
        };

        // The text goes into the response unescaped, so it must be valid JSON.
        serde_json::from_str::<&RawValue>(&text).map_err(|error| format!("invalid JSON: {error}"))?;
        Ok(text)
    }
}

/// Returns the schema with this id, or registers this text, or else returns the subject's latest schema. If `kind` is
/// given, the schema must be of that type. Without it, a text is taken as Avro.
pub(crate) fn resolve(
    session: &Session,
    subject: &str,
    kind: Option<Kind>,
    id: Option<i32>,
    text: Option<&str>,
) -> Result<Arc<RegisteredSchema>> {
    let choice = match (id, text) {
        (Some(id), _) => SchemaChoice::Id(id),
        (None, Some(text)) if text.len() > SCHEMA_MAX => {
            return Err(Error::new(
                INVALID_SCHEMA,
                format!("The schema is larger than {} MiB.", SCHEMA_MAX >> 20),
            ));
        }
        (None, Some(text)) => SchemaChoice::Register(
            serde_json::from_value::<Definition>(
                json!({"schemaType": kind.unwrap_or(Kind::Avro), "schema": text}),
            )
            .map_err(|error| Error::new(INVALID_SCHEMA, error))?,
        ),
        (None, None) => SchemaChoice::Latest,
    };

    let schema = session.registry()?.resolve(subject, &choice).map_err(|error| match error {
        formats::Error::Unavailable(_) => Error::new(KAFKA_RETRIABLE_ERROR, error),
        _ => Error::new(INVALID_SCHEMA, format!("Invalid schema: {error}")),
    })?;

    if kind.is_some_and(|kind| kind != schema.definition.kind) {
        return Err(Error::new(
            INVALID_SCHEMA,
            format!(
                "Schema {} is of the type {}.",
                schema.id,
                Format::Registered(schema.definition.kind).name()
            ),
        ));
    }
    Ok(schema)
}
