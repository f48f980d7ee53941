//! Formats that use a schema registry.
//!
//! The codecs are in `formats`. Each maps its schema to a SQL type, and reads and writes values of exactly
//! that type. This module converts between that type and the declared columns.
//!
//! Invariant: data is always decoded with its writer schema.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use base::sync::Mutex;
use bytes::Bytes;
use formats::codec::adapt::{adapt, expressible, fits};
use formats::codec::resolution::{Resolution, Shape};
pub(crate) use formats::codec::wire_format::infer;
use formats::codec::wire_format::{Prepared, parse_frame};
use formats::codec::{CodecError, SchemaError};
use formats::schema_id::SchemaId;
use registry::{Kind, Schema};

use super::column_scan::Layout;
use super::{Codec, Encoding, Nulls, avro, json, json_schema, protobuf};
use crate::ksql::catalog::Source;

use crate::data::types::{Field, SqlType};
use crate::data::value::Value;
use crate::error::{Error, Result};

/// Access to a schema registry.
pub(crate) trait Schemas: Send + Sync {
    /// Returns the schema with this id.
    fn schema(&self, id: i32) -> Result<Arc<Schema>>;

    /// Returns the id of the schema with this GUID.
    fn id_of_guid(&self, guid: &str) -> Result<i32> {
        Err(unknown_guid(guid))
    }

    /// Returns the id and schema of a subject's latest version.
    fn latest(&self, subject: &str) -> Result<Option<(i32, Arc<Schema>)>>;

    /// Like `latest`, but always queries the registry, even during the replay of a statement.
    fn current(&self, subject: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        self.latest(subject)
    }

    /// Registers a schema and returns its id.
    fn register(&self, subject: &str, kind: Kind, text: &str) -> Result<(i32, Arc<Schema>)>;

    /// Returns the subjects that have or had the schema with this id.
    fn subjects_of(&self, _id: i32) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Returns the registry in which to look up the schema ids of a subject's records, if that is more restricted than
    /// this one.
    fn for_records(&self, _subject: &str) -> Option<SchemasRef> {
        None
    }
}

pub(crate) fn unknown_guid(guid: &str) -> Error {
    Error::statement(format!("the registry has no schema with the GUID {guid}"))
}

/// Used when no registry is configured: rejects the formats that need one.
struct NoRegistry;

fn no_registry<T>() -> Result<T> {
    Err(Error::server("this format needs a schema registry: set ksql.schema.registry.url"))
}

impl Schemas for NoRegistry {
    fn schema(&self, _: i32) -> Result<Arc<Schema>> {
        no_registry()
    }

    fn latest(&self, _: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        no_registry()
    }

    fn register(&self, _: &str, _: Kind, _: &str) -> Result<(i32, Arc<Schema>)> {
        no_registry()
    }
}

/// A shared registry handle. All handles compare equal, so that they do not affect the equality of sources.
#[derive(Clone)]
pub(crate) struct SchemasRef(pub(crate) Arc<dyn Schemas>);

impl Default for SchemasRef {
    fn default() -> Self {
        Self(Arc::new(NoRegistry))
    }
}

impl PartialEq for SchemasRef {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl std::fmt::Debug for SchemasRef {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SchemasRef")
    }
}

/// Returns the subject of a topic's keys or values.
pub(crate) fn subject(topic: &str, is_key: bool) -> String {
    format!("{topic}-{}", if is_key { "key" } else { "value" })
}

/// Decodes records by the schema ids in them.
pub(crate) struct Readers {
    schemas: SchemasRef,
    known: Mutex<HashMap<i32, Arc<Prepared>>>,
    ids_by_guid: Mutex<HashMap<u128, i32>>,
}

impl Readers {
    pub(crate) fn new(schemas: &SchemasRef) -> Self {
        Self { schemas: schemas.clone(), known: Mutex::default(), ids_by_guid: Mutex::default() }
    }

    /// Returns the numeric id, by which a schema is authorized and cached.
    pub(crate) fn number(&self, id: SchemaId) -> Result<i32, CodecError> {
        let guid = match id {
            SchemaId::Number(number) => return Ok(number),
            SchemaId::Guid(guid) => guid,
        };
        if let Some(number) = self.ids_by_guid.lock().get(&guid) {
            return Ok(*number);
        }
        let number = self.schemas.0.id_of_guid(&id.to_string()).map_err(|error| error.message)?;
        self.ids_by_guid.lock().insert(guid, number);
        Ok(number)
    }

    fn schema(&self, id: i32) -> Result<Arc<Prepared>, CodecError> {
        if let Some(known) = self.known.lock().get(&id) {
            return Ok(known.clone());
        }
        let schema = Arc::new(Prepared::new(self.schemas.0.schema(id).map_err(|error| error.message)?));
        self.known.lock().insert(id, schema.clone());
        Ok(schema)
    }

    /// Finds the schema of a key or value. `header` is the value of its schema id header.
    fn look_up(&self, data: &Bytes, header: Option<&[u8]>) -> Result<Written, CodecError> {
        let frame = parse_frame(data, header)?;
        let id = self.number(frame.id)?;
        let writer = self.schema(id)?;
        if writer.is_stale_header(&frame, data) {
            return self.look_up(data, None);
        }
        let payload = writer.payload(&frame, data)?;
        Ok(Written { id, writer, payload })
    }

    /// Returns the id of the schema that wrote a key or value.
    pub(crate) fn writer_id(&self, data: &Bytes, header: Option<&[u8]>) -> Option<i32> {
        self.look_up(data, header).ok().map(|written| written.id)
    }

    /// Decodes a key or value that starts with its schema id. Returns it with the type that its schema gives it.
    pub(crate) fn read(&self, bytes: &Bytes) -> Result<(Value, SqlType), CodecError> {
        let written = self.look_up(bytes, None)?;
        written.writer.read_record(written.payload)
    }

    /// The record as JSON text, if it has a registered schema.
    pub(crate) fn to_json(&self, bytes: &Bytes, header: Option<&[u8]>) -> Option<String> {
        let (value, kind) = self.look_up(bytes, header).ok()?.read(&SqlType::String, false).ok()?;
        if let Value::String(text) = value {
            return Some(text.to_string());
        }
        let (mut text, shown) = (String::new(), expressible(&kind)?);
        json::write_value(&mut text, &adapt(&value, &kind, &shown).ok()?, &shown, true);
        Some(text)
    }
}

/// A key or value with the schema that wrote it.
struct Written {
    id: i32,
    writer: Arc<Prepared>,
    /// Protobuf's message indexes, and the data.
    payload: Bytes,
}

impl Written {
    /// Returns the value and its type. JSON is read as `wanted`, the others as their schemas say.
    fn read(&self, wanted: &SqlType, has_length_prefix: bool) -> Result<(Value, SqlType), CodecError> {
        let payload = self.payload.clone();
        let payload = if has_length_prefix { payload } else { self.writer.add_length(payload) };
        self.writer.read(payload, Some(wanted))
    }
}

/// Whether a source's keys or values can be written with this schema.
pub(crate) fn covers(source: &Source, is_key: bool, schema: &Arc<Schema>) -> bool {
    Registered::of(source, is_key).is_some_and(|format| format.can_write(schema))
}

/// Returns the schema to register for a source, or `None` if it is not derived from the columns.
pub(crate) fn definition(source: &Source, is_key: bool) -> Result<Option<(Kind, String)>> {
    let Some(format) = Registered::of(source, is_key) else { return Ok(None) };
    // A key's schema id is part of its bytes, so its schema never changes form.
    format.definition(!is_key).map(|text| Some((format.kind, text))).map_err(Error::statement)
}

/// The codec of the formats that use a registry: Avro, Protobuf and JSON_SR.
pub(super) struct Registered {
    kind: Kind,
    columns: Vec<Field>,
    wrapped: bool,
    encoding: Encoding,
    schemas: SchemasRef,
    subject: String,
    /// The schema to write with, which is resolved on first use.
    writer: OnceLock<Writer>,
    readers: Readers,
    /// The cached resolutions, by the writer's schema id and the name of its Protobuf message.
    resolved: Mutex<HashMap<(i32, String), Arc<Resolved>>>,
}

/// The schema with which rows are written.
struct Writer {
    id: i32,
    prepared: Prepared,
    omits_forbidden_nulls: bool,
}

/// How the records of one writer schema become rows.
struct Resolved {
    resolution: Arc<Resolution>,
    /// The problem to report for each record, if the writer schema lacks fields that have no default.
    problem: Option<String>,
}

impl Registered {
    pub(super) fn new(
        kind: Kind,
        columns: &[Field],
        wrapped: bool,
        encoding: &Encoding,
        schemas: &SchemasRef,
        subject: String,
    ) -> Self {
        Self {
            kind,
            columns: columns.to_vec(),
            wrapped,
            encoding: encoding.clone(),
            schemas: schemas.clone(),
            readers: Readers::new(schemas.0.for_records(&subject).as_ref().unwrap_or(schemas)),
            subject,
            writer: OnceLock::new(),
            resolved: Mutex::default(),
        }
    }

    fn row_type(&self) -> SqlType {
        if self.wrapped { SqlType::Struct(self.columns.clone().into()) } else { self.columns[0].kind.clone() }
    }

    fn row(&self, values: &[Value]) -> Value {
        if self.wrapped { Value::Struct(values.into()) } else { values[0].clone() }
    }

    /// Returns the codec of a source's keys or values, or `None` unless its schema is derived from the columns.
    fn of(source: &Source, is_key: bool) -> Option<Self> {
        let (encoding, columns) = if is_key {
            (&source.key, source.schema.keys())
        } else {
            (&source.value, source.schema.values())
        };
        let kind = encoding.format.registers().filter(|_| {
            encoding.schema_id.is_none() && !columns.is_empty() && encoding.envelopes.is_empty()
        })?;
        Some(Self::new(
            kind,
            &columns,
            encoding.is_wrapped(columns.len(), is_key),
            encoding,
            &source.schemas,
            subject(&source.topic, is_key),
        ))
    }

    fn can_write(&self, schema: &Arc<Schema>) -> bool {
        matches!(
            (self.kind, &**schema),
            (Kind::Avro, Schema::Avro(..))
                | (Kind::Protobuf, Schema::Protobuf(_))
                | (Kind::Json, Schema::Json(..))
        ) && infer(schema, self.encoding.full_name.as_deref())
            .is_ok_and(|theirs| fits(&self.row_type(), &theirs))
    }

    /// Returns the schema to write with: the one with the declared id, else the one derived from the columns if the
    /// registry accepts it, else the subject's newest.
    fn writer(&self) -> Result<&Writer, CodecError> {
        if let Some(known) = self.writer.get() {
            return Ok(known);
        }

        let schemas = &self.schemas.0;
        let register_derived =
            |annotated| schemas.register(&self.subject, self.kind, &self.definition(annotated).ok()?).ok();
        let newest = || schemas.current(&self.subject).ok()?.filter(|(_, schema)| self.can_write(schema));
        let derived = if self.encoding.schema_id.is_none() {
            register_derived(true).or_else(|| register_derived(false))
        } else {
            None
        };
        let is_derived = derived.is_some();
        let (id, schema) = match self.encoding.schema_id {
            Some(id) => (id, schemas.schema(id).map_err(|error| error.message)?),
            None => derived
                .or_else(newest)
                .ok_or_else(|| format!("the subject {} has no schema for these columns", self.subject))?,
        };

        // The schema that is derived from the columns allows all nulls.
        let omits_forbidden_nulls = !is_derived && self.subject.ends_with("-value");
        Ok(self.writer.get_or_init(|| Writer { id, prepared: Prepared::new(schema), omits_forbidden_nulls }))
    }

    /// Returns how records of this writer schema become rows, from the cache if possible. `kind` is the type of what
    /// the writer schema has decoded.
    fn resolved(&self, written: &Written, kind: &SqlType) -> Result<Arc<Resolved>, CodecError> {
        let Written { id, writer, payload } = written;

        // A Protobuf schema can have several messages, so the cache key includes the name of the record's message.
        let message = writer.message(&mut payload.clone())?;
        let key = (*id, message.as_ref().map_or("", |message| message.full_name()).to_owned());
        let known = || self.resolved.lock();
        if let Some(resolved) = known().get(&key) {
            return Ok(resolved.clone());
        }

        // The reader schema is the one that the source was declared with. In it, `declared` is the Protobuf message
        // that the source names, and the final `reader` is the message with the record's name. `other_message` is that
        // name, if it is not the source's.
        let reader = self.encoding.schema_id.or(self.encoding.reader_id).map(|id| self.schemas.0.schema(id));
        let reader = reader.transpose().map_err(|error| error.message)?.map(Prepared::new);
        let name = message.as_ref().map(|message| message.full_name());
        let declared = reader.as_ref().map(|reader| Shape::of(reader, self.encoding.full_name.as_deref()));
        let other_message = name.filter(
            |name| matches!(&declared, Some(Shape::Protobuf(descriptor)) if descriptor.full_name() != *name),
        );
        let reader = reader.as_ref().map_or(Shape::Plain, |reader| Shape::of(reader, name));
        let writer = message.clone().map_or_else(|| Shape::of(writer, None), Shape::Protobuf);

        // `whole` is the type of the only key column, if that is a STRUCT for the whole message. `missing` collects
        // the fields that the writer schema lacks, and that have no default.
        let mut missing = Vec::new();
        let whole = self.whole_key(kind);
        let resolution =
            Resolution::new((&writer, kind), (&reader, whole.unwrap_or(&self.row_type())), &mut missing);

        // Without this check, a Protobuf message of another type would be read as a row of defaults.
        let resolution = match (resolution, other_message) {
            (Resolution::Record(parts), Some(name))
                if parts.iter().all(|part| matches!(part, Resolution::Constant(_))) =>
            {
                Resolution::Unreadable(format!("the message {name} has none of the source's columns"))
            }
            (resolution, _) => resolution,
        };
        let resolution = if whole.is_some() { Resolution::Record(vec![resolution]) } else { resolution };

        let problem = (!missing.is_empty()).then(|| {
            format!(
                "a record with schema id {id} has no field {}, and the source's schema has no default",
                missing.join(", ")
            )
        });
        Ok(known()
            .entry(key)
            .or_insert(Arc::new(Resolved { resolution: resolution.into(), problem }))
            .clone())
    }

    /// Returns the type of the only key column, if that is a STRUCT for the whole message and not for one of its fields.
    fn whole_key(&self, written: &SqlType) -> Option<&SqlType> {
        let ([Field { name, kind: kind @ SqlType::Struct(_) }], SqlType::Struct(fields)) =
            (&self.columns[..], written)
        else {
            return None;
        };
        let has_field = fields.iter().any(|field| field.name.eq_ignore_ascii_case(name));
        (self.wrapped && self.subject.ends_with("-key") && !has_field).then_some(kind)
    }

    /// Returns the text of the schema that is derived from the columns.
    fn definition(&self, annotated: bool) -> Result<String, SchemaError> {
        let (kind, name) = (self.row_type(), self.encoding.full_name.as_deref());
        match self.kind {
            Kind::Avro => avro::define(&kind, name),
            Kind::Protobuf => protobuf::define_with(&kind, name, self.encoding.nulls, annotated),
            Kind::Json => Ok(json_schema::define(&kind)),
        }
    }
}

impl Codec for Registered {
    fn add_prefix(&self, data: &Bytes, header: &[u8]) -> Result<Bytes, CodecError> {
        let written = self.readers.look_up(data, Some(header))?;
        let mut record = SchemaId::Number(written.id).to_bytes();
        record.extend_from_slice(&written.payload);
        Ok(record.into())
    }

    fn omitted_field(&self, record: &Bytes, used: &[bool]) -> Option<String> {
        let written = self.readers.look_up(record, None).ok()?;
        let (_, kind) = written.read(&self.row_type(), self.encoding.has_length_prefix).ok()?;
        self.resolved(&written, &kind).ok()?.resolution.omitted_field(&kind, used)
    }

    fn write(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError> {
        if self.is_null(values) {
            return Ok(None);
        }
        let Writer { id, prepared, omits_forbidden_nulls } = self.writer()?;
        let mut record =
            prepared.write(*id, self.encoding.full_name.as_deref(), &self.row(values), &self.row_type())?;
        if *omits_forbidden_nulls {
            record = prepared.omit_forbidden_nulls(record);
        }
        if self.encoding.has_length_prefix {
            Ok(Some(record))
        } else {
            prepared.remove_length(record).map(Some)
        }
    }

    fn read(&self, bytes: &Bytes) -> Result<Vec<Value>, CodecError> {
        let written = self.readers.look_up(bytes, None)?;
        let (row, kind) = written.read(&self.row_type(), self.encoding.has_length_prefix)?;
        let resolved = self.resolved(&written, &kind)?;
        resolved.problem.iter().cloned().for_each(crate::expression::problem);
        match resolved.resolution.apply(&row)? {
            Value::Null if self.wrapped => Ok(vec![Value::Null; self.columns.len()]),
            Value::Struct(values) if self.wrapped => Ok(values.to_vec()),
            row => Ok(vec![row]),
        }
    }

    fn layout(&self, record: &Bytes, used: &[bool]) -> Option<Layout> {
        let written = self.readers.look_up(record, None).ok()?;
        let (_, kind) = written.read(&self.row_type(), self.encoding.has_length_prefix).ok()?;
        let resolved = self.resolved(&written, &kind).ok()?;
        let Written { writer, payload: mut data, .. } = written;
        let (message, resolution) = (writer.message(&mut data).ok()?, &resolved.resolution);
        let prefix = &record[..record.len() - data.len()];
        Some(match message {
            _ if resolved.problem.is_some() => Layout::by_rows(prefix),
            Some(message) => Layout::of_protobuf(prefix, message, resolution, used),
            None => Layout::of_avro(prefix, writer, resolution, used),
        })
    }

    fn is_null(&self, values: &[Value]) -> bool {
        !self.wrapped && values[0].is_null()
    }
}

/// Protobuf without a registry: the columns are the schema.
pub(super) struct Bare {
    columns: SqlType,
    message: prost_reflect::MessageDescriptor,
}

impl Bare {
    pub(super) fn new(columns: &[Field], nulls: Nulls) -> Result<Self, CodecError> {
        let kind = SqlType::Struct(columns.into());
        let text = protobuf::define(&kind, None, nulls)?;
        let schema = Schema::parse(Kind::Protobuf, &text, &[]).map_err(|error| error.message)?;
        let Schema::Protobuf(file) = schema else { unreachable!("it was parsed as Protobuf") };
        Ok(Self { message: protobuf::message(&file, None)?, columns: kind })
    }
}

impl Codec for Bare {
    fn write(&self, values: &[Value]) -> Result<Option<Bytes>, CodecError> {
        let mut out = Vec::new();
        let row = adapt(&Value::Struct(values.into()), &self.columns, &protobuf::infer(&self.message)?)?;
        protobuf::write(&mut out, &row, &self.message)?;
        Ok(Some(out.into()))
    }

    fn layout(&self, _: &Bytes, used: &[bool]) -> Option<Layout> {
        let written = protobuf::infer(&self.message).ok()?;
        let resolution =
            Resolution::new((&Shape::Plain, &written), (&Shape::Plain, &self.columns), &mut Vec::new());
        Some(Layout::of_protobuf(&[], self.message.clone(), &resolution.into(), used))
    }

    fn read(&self, bytes: &Bytes) -> Result<Vec<Value>, CodecError> {
        let row = protobuf::read(bytes.clone(), &self.message)?;
        match adapt(&row, &protobuf::infer(&self.message)?, &self.columns)? {
            Value::Struct(values) => Ok(values.to_vec()),
            _ => Err(CodecError::new("a message without fields")),
        }
    }
}
