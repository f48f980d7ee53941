//! Reads and writes the data of records that have a schema id. [`wire::schema_id`] parses the id.
//!
//! A payload is what follows the id in a record with a prefix: Protobuf's message indexes, and the data.

use std::collections::HashMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use base::sync::Mutex;
use bytes::{BufMut, Bytes};
use schema::Schema;
use wire::schema_id::{Frame, SchemaId};

use super::adapt::{adapt, expressible, spelled_as};
use super::json_validation::Validator;
use super::{avro, json, json_nulls, json_schema, protobuf};
use crate::codec::{CodecError, SchemaError};
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::{RegisteredSchema, RegistryClient};

/// A key or value with the schema that wrote it.
#[non_exhaustive]
pub struct Written {
    pub id: SchemaId,
    pub schema: Arc<RegisteredSchema>,
    pub payload: Bytes,
}

impl Written {
    /// Looks up the schema of `data`. `header` is the value of its schema id header.
    pub fn look_up(client: &RegistryClient, data: &Bytes, header: Option<&[u8]>) -> crate::Result<Self> {
        let frame = parse_frame(data, header)?;
        let schema = client.schema_by_id(frame.id)?;
        if schema.codec.is_stale_header(&frame, data) {
            return Self::look_up(client, data, None);
        }
        let payload = schema.codec.payload(&frame, data)?;
        Ok(Self { id: frame.id, schema, payload })
    }
}

/// Like [`Frame::parse`], but a header that holds no schema id does not hide a prefix.
pub fn parse_frame<'a>(data: &'a [u8], header: Option<&'a [u8]>) -> Result<Frame<'a>, CodecError> {
    Frame::parse(data, header)
        .or_else(|error| Frame::parse(data, None).map_err(|_| CodecError::from_cause(error)))
}

/// Starts a record with the magic byte and the schema id.
pub(crate) fn prefix(id: i32) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    out.put_u8(0);
    out.put_i32(id);
    out
}

/// Returns the columns that a schema gives: its type without the fields that SQL cannot express. `name` chooses one of
/// several messages.
pub fn infer(schema: &Arc<Schema>, name: Option<&str>) -> Result<SqlType, SchemaError> {
    let kind = match &**schema {
        Schema::Json(schema, named) => json_schema::infer(schema, named)?,
        Schema::Protobuf(file) => protobuf::infer(&protobuf::message(file, name)?)?,
        Schema::Avro(..) => Prepared::new(schema.clone()).kind(None)?,
    };
    expressible(&kind).ok_or_else(|| SchemaError::new(format!("{kind} has no type in SQL")))
}

/// A schema, with the data that is derived from it once instead of for each record.
pub struct Prepared {
    pub schema: Arc<Schema>,
    pub(crate) names: avro::Names,
    /// Compiled on first use. The validator has no state that a panic could leave inconsistent.
    pub(crate) validator: AssertUnwindSafe<std::sync::OnceLock<Result<Validator, SchemaError>>>,
    with_units: std::sync::OnceLock<Result<SqlType, SchemaError>>,
    /// The inferred SQL types, by Protobuf message name. Other formats have one entry.
    kinds: Mutex<HashMap<String, Result<SqlType, SchemaError>>>,
}

impl Prepared {
    pub fn new(schema: Arc<Schema>) -> Self {
        let names = match &*schema {
            Schema::Avro(own, referenced) => {
                referenced.iter().chain([&**own]).flat_map(avro::names).collect()
            }
            _ => avro::Names::new(),
        };
        Self {
            schema,
            names,
            validator: Default::default(),
            with_units: Default::default(),
            kinds: Mutex::default(),
        }
    }

    /// Parses a schema that has no references.
    pub fn parse(kind: schema::Kind, text: &str) -> Result<Self, SchemaError> {
        Schema::parse(kind, text, &[])
            .map(|schema| Self::new(Arc::new(schema)))
            .map_err(SchemaError::from_cause)
    }

    fn with_units(&self, schema: &apache_avro::Schema) -> Result<SqlType, SchemaError> {
        self.with_units.get_or_init(|| avro::infer_with_units(schema, &self.names)).clone()
    }

    /// Returns the SQL type of the schema, or of one of its Protobuf messages.
    pub fn kind(&self, message: Option<&prost_reflect::MessageDescriptor>) -> Result<SqlType, SchemaError> {
        let name = message.map_or("", |message| message.full_name());
        let mut kinds = self.kinds.lock();
        if let Some(known) = kinds.get(name) {
            return known.clone();
        }

        let kind = match (&*self.schema, message) {
            (_, Some(message)) => protobuf::infer(message),
            (Schema::Avro(schema, _), _) => avro::infer(schema, &self.names),
            _ => infer(&self.schema, None),
        };
        kinds.entry(name.to_owned()).or_insert(kind).clone()
    }

    /// Returns whether the header that named this schema is left over from an earlier record: `data` has a prefix, and is
    /// no value of this schema. A program that forwards headers, and serializes with a prefix, writes such records.
    pub fn is_stale_header(&self, frame: &Frame<'_>, data: &Bytes) -> bool {
        if !frame.is_in_header || Frame::parse(data, None).is_err() {
            return false;
        }

        // Neither JSON nor Protobuf can begin with a zero byte.
        let Schema::Avro(schema, _) = &*self.schema else { return true };
        let mut rest = self.add_length(data.clone());
        avro::read(&mut rest, schema, &self.names).is_err() || !rest.is_empty()
    }

    /// Returns the payload of `data`, from which `frame` was parsed.
    pub fn payload(&self, frame: &Frame<'_>, data: &Bytes) -> Result<Bytes, CodecError> {
        if !frame.is_in_header {
            return Ok(data.slice_ref(frame.rest));
        }
        let Schema::Protobuf(_) = &*self.schema else { return Ok(data.clone()) };
        let (indexes, message) = frame.protobuf().map_err(|error| error.to_string())?;
        Ok([indexes.as_bytes(), message].concat().into())
    }

    /// Decodes what follows the schema id into a value and its type. JSON is read as `wanted`, by default as its schema says.
    pub fn read(&self, mut bytes: Bytes, wanted: Option<&SqlType>) -> Result<(Value, SqlType), CodecError> {
        match &*self.schema {
            Schema::Avro(schema, _) => Ok((
                avro::read(&mut bytes, schema, &self.names)?,
                if wanted.is_some() { self.with_units(schema) } else { self.kind(None) }?,
            )),
            Schema::Protobuf(file) => {
                let message = protobuf::take_indexes(&mut bytes, file)?;
                Ok((protobuf::read(bytes, &message)?, self.kind(Some(&message))?))
            }
            Schema::Json(..) => {
                let kind = wanted.cloned().map_or_else(|| self.kind(None), Ok)?;
                Ok((
                    json::read_value(std::str::from_utf8(&bytes).map_err(|error| error.to_string())?, &kind)?,
                    kind,
                ))
            }
        }
    }

    /// Like [`Self::read`], but an Avro value that is only `bytes` has no length, as with Confluent's serializers.
    pub fn read_record(&self, bytes: Bytes) -> Result<(Value, SqlType), CodecError> {
        self.read(self.add_length(bytes), None)
    }

    /// Converts what follows the schema id from the form of Confluent's serializers to that of [`Self::read`].
    pub fn add_length(&self, bytes: Bytes) -> Bytes {
        match &*self.schema {
            Schema::Avro(schema, _) => avro::add_length(bytes, schema),
            _ => bytes,
        }
    }

    /// Like [`Self::write`], for [`Self::read_record`].
    pub fn write_record(&self, id: i32, value: &Value, kind: &SqlType) -> Result<Bytes, CodecError> {
        self.remove_length(self.write(id, None, value, kind)?)
    }

    /// Converts a record from the form of [`Self::write`] to that of Confluent's serializers.
    pub fn remove_length(&self, record: Bytes) -> Result<Bytes, CodecError> {
        match &*self.schema {
            Schema::Avro(schema, _) => avro::remove_length(record, schema),
            _ => Ok(record),
        }
    }

    /// Removes from a written record each null property that its JSON schema neither requires nor allows to be null.
    /// This is not for keys, whose bytes are their identity.
    pub fn omit_forbidden_nulls(&self, record: Bytes) -> Bytes {
        if let Schema::Json(root, named) = &*self.schema
            && let Ok(frame) = Frame::parse(&record, None)
            && let Ok(text) = str::from_utf8(frame.body())
            && let Some(text) = json_nulls::omit_forbidden(text, root, named)
        {
            return [frame.id.to_bytes(), text.into_bytes()].concat().into();
        }
        record
    }

    /// Consumes the message indexes that follow a Protobuf record's schema id, and returns their message. Other
    /// formats have none.
    pub fn message(&self, bytes: &mut Bytes) -> Result<Option<prost_reflect::MessageDescriptor>, CodecError> {
        match &*self.schema {
            Schema::Protobuf(file) => protobuf::take_indexes(bytes, file).map(Some),
            _ => Ok(None),
        }
    }

    /// Encodes a whole record. `name` chooses one of several Protobuf messages.
    pub fn write(
        &self,
        id: i32,
        name: Option<&str>,
        value: &Value,
        kind: &SqlType,
    ) -> Result<Bytes, CodecError> {
        let mut out = prefix(id);
        match &*self.schema {
            Schema::Avro(schema, _) => {
                avro::write(&mut out, &adapt(value, kind, &self.with_units(schema)?)?, schema, &self.names)?
            }
            Schema::Protobuf(file) => {
                let message = protobuf::message(file, name)?;
                protobuf::put_indexes(&mut out, file, &message);
                protobuf::write(&mut out, &adapt(value, kind, &self.kind(Some(&message))?)?, &message)?;
            }
            Schema::Json(..) => {
                let mut text = String::new();
                // The schema decides the letter case of names.
                let spelled =
                    self.kind(None).map_or_else(|_| kind.clone(), |theirs| spelled_as(kind, &theirs));
                json::write_value(&mut text, value, &spelled, false);
                out.put_slice(text.as_bytes());
            }
        }
        Ok(out.into())
    }
}
