//! A schema of any type, compiled to check data.

use std::fmt;
use std::panic::AssertUnwindSafe;

use formats::codec::encoding_check::{avro, protobuf};
use formats::codec::json_validation::Validator;
use formats::codec::protobuf::message_at;
use formats::codec::{CodecError, SchemaError};
use http_server::check_json_values;
use prost_reflect::MessageDescriptor;
use schema::Schema;
use wire::schema_id::{Frame, FrameError};

pub(crate) struct CompiledSchema {
    format: Format,
    /// Avro's full name, or JSON Schema's `title`.
    name: Option<String>,
}

enum Format {
    Avro(avro::Layout),
    Protobuf(protobuf::Layout),
    /// The validator has no state that a panic could leave inconsistent.
    Json(AssertUnwindSafe<Box<Validator>>),
}

impl CompiledSchema {
    pub(super) fn new(schema: Schema) -> Result<Self, SchemaError> {
        Ok(match schema {
            Schema::Avro(own, referenced) => Self {
                format: Format::Avro(avro::Layout::new(&own, &referenced)?),
                name: own.name().map(|name| name.fullname(None)),
            },
            Schema::Protobuf(file) => {
                Self { format: Format::Protobuf(protobuf::Layout::new(file)), name: None }
            }
            Schema::Json(root, referenced) => Self {
                format: Format::Json(AssertUnwindSafe(Box::new(Validator::interruptible(
                    &root,
                    &referenced,
                )?))),
                name: root["title"].as_str().map(str::to_owned),
            },
        })
    }

    pub(super) fn is_json(&self) -> bool {
        matches!(self.format, Format::Json(_))
    }

    /// Returns the name that the record name strategies give this key or value.
    pub(super) fn record_name(&self, frame: Frame<'_>) -> Option<String> {
        let Format::Protobuf(layout) = &self.format else { return self.name.clone() };
        let (message, _) = select_message(layout, Some(frame)).ok()?;
        Some(message.full_name().to_owned())
    }

    /// Checks a key or value, which has a `frame` unless it is plain JSON. The error quotes no value.
    pub(super) fn check(&self, data: &[u8], frame: Option<Frame<'_>>) -> Result<(), CodecError> {
        let body = frame.map_or(data, |frame| frame.body());
        match &self.format {
            Format::Avro(layout) => layout.check(body).map_err(CodecError::from_cause),
            Format::Protobuf(layout) => {
                let (message, body) = select_message(layout, frame)?;
                layout.check(&message, body).map_err(CodecError::from_cause)
            }
            Format::Json(validator) => {
                check_json_values(body).map_err(|_| "it has too many JSON values")?;
                let value =
                    serde_json::from_slice(body).map_err(|error| format!("it is not JSON: {error}"))?;
                validator.validate_masked(&value)
            }
        }
    }
}

impl fmt::Debug for CompiledSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CompiledSchema").finish_non_exhaustive()
    }
}

/// Returns the type that a record's message indexes select, and the data that follows them.
fn select_message<'a>(
    layout: &protobuf::Layout,
    frame: Option<Frame<'a>>,
) -> Result<(MessageDescriptor, &'a [u8]), CodecError> {
    let parts = frame.ok_or(FrameError::NoId).and_then(|frame| frame.protobuf());
    let (indexes, body) = parts.map_err(|error| error.to_string())?;
    Ok((message_at(&layout.file, indexes)?, body))
}
