//! `AvroConverter`, `ProtobufConverter` and `JsonSchemaConverter`, with Confluent's settings and schema annotations.
//!
//! The codecs are in `formats`. The modules here translate schemas and values to and from Connect's.
//!
//! Invariant: an unavailable registry is a retriable error, never a bad record. A task that fails because of what the
//! registry has or lacks is restarted.

mod annotations;
mod avro;
pub mod declared;
mod decoder;
mod json_schema;
mod protobuf;
#[cfg(test)]
mod tests;
mod values;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use base::sync::Mutex;
use bytes::Bytes;
use client::{RecordHeader, RecordHeaders};
use formats::codec::adapt::{check_finite, fits};
use formats::codec::protobuf_exact;
use formats::codec::wire_format::{Prepared, Written, infer, parse_frame};
use formats::data::types::SqlType;
use formats::data::value::Value as Datum;
use formats::schema_id::{Frame, Part, SchemaId};
use formats::{Definition, Kind, RegisteredSchema, RegistryClient, SchemaChoice};
use prost_reflect::MessageDescriptor;

use declared::Types;
pub use decoder::AvroDecoder;

use super::{Converter, TYPE};
use crate::config::{Config, ConfigKey, Importance, Type, Validator};
use crate::data::{Schema, SchemaAndValue, SchemaRef};
use crate::error::{Error, ErrorKind, Result};

const fn key(name: &'static str, kind: Type, default: &'static str, about: &'static str) -> ConfigKey {
    ConfigKey::new(name, kind, Importance::Medium, about).default(default)
}

const fn strategy(name: &'static str) -> ConfigKey {
    key(name, Type::String, "TopicNameStrategy", "The subject name strategy.")
        .validator(Validator::Check(|class| subject(class, "", "", Some("")).map(drop)))
}

pub(super) const KEYS: &[ConfigKey] = &[
    TYPE,
    key("schema.registry.url", Type::String, "", "The registry's URLs; by default the worker's."),
    key("basic.auth.credentials.source", Type::String, "URL", "URL or USER_INFO."),
    key("basic.auth.user.info", Type::Password, "", "USER:PASSWORD for the registry."),
    key("schema.registry.basic.auth.user.info", Type::Password, "", "An older name of basic.auth.user.info."),
    key("bearer.auth.credentials.source", Type::String, "STATIC_TOKEN", "Only STATIC_TOKEN."),
    key("bearer.auth.token", Type::Password, "", "A token for the registry."),
    key(
        "schema.registry.ssl.truststore.location",
        Type::String,
        "",
        "The CAs of an HTTPS registry: JKS, PKCS12 or PEM.",
    ),
    key(
        "schema.registry.ssl.truststore.password",
        Type::Password,
        "",
        "The password of the registry trust store.",
    ),
    key(
        "schema.registry.ssl.truststore.type",
        Type::String,
        "",
        "Format of the trust store; detected if unset.",
    ),
    key("schema.registry.ssl.keystore.location", Type::String, "", "A client certificate for the registry."),
    key(
        "schema.registry.ssl.keystore.password",
        Type::Password,
        "",
        "The password of the registry key store.",
    ),
    key("schema.registry.ssl.keystore.type", Type::String, "", "Format of the key store; detected if unset."),
    key("schema.registry.ssl.key.password", Type::Password, "", "The password of the key."),
    key("proxy.host", Type::String, "", "An HTTP proxy in front of the registry."),
    key("proxy.port", Type::String, "", "The proxy's port."),
    key("schema.registry.proxy.host", Type::String, "", "Another name for proxy.host."),
    key("schema.registry.proxy.port", Type::String, "", "Another name for proxy.port."),
    key("auto.register.schemas", Type::Boolean, "true", "Whether new schemas are registered."),
    key(
        "use.latest.version",
        Type::Boolean,
        "false",
        "Without auto.register.schemas: write with the subject's latest schema.",
    ),
    key("use.schema.id", Type::Int, "-1", "Without auto.register.schemas: write with this schema."),
    key("normalize.schemas", Type::Boolean, "false", "Whether the registry normalizes schemas."),
    strategy("key.subject.name.strategy"),
    strategy("value.subject.name.strategy"),
    key("connect.meta.data", Type::Boolean, "true", "Avro: whether schemas have connect.* annotations."),
    key(
        "scrub.invalid.names",
        Type::Boolean,
        "false",
        "Avro and Protobuf: replace invalid characters of field names.",
    ),
    key(
        "object.additional.properties",
        Type::Boolean,
        "true",
        "JSON Schema: set to false to be able to add fields later.",
    ),
    key(
        "optional.for.nullables",
        Type::Boolean,
        "true",
        "Protobuf: keep nulls. If false they become zero or empty.",
    ),
];

/// The most schemas that are cached for one topic. The limit matters if a topic's records keep changing their schema.
const WRITERS_MAX: usize = 100;

pub(super) fn make(format: Kind, config: &Config) -> Result<Box<dyn Converter>> {
    let client = RegistryClient::from_properties(config.originals())
        .map_err(|error| Error::config(error.to_string()))?;
    Ok(Box::new(RegistryConverter {
        format,
        part: Part::of(config.string(TYPE.name) == "key"),
        types: Types::parse(config.originals().get(declared::SETTING)),
        client,
        config: config.clone(),
        writers: Mutex::default(),
        readers: Mutex::default(),
    }))
}

/// Encodes the values of one schema as Avro without a registry, for files. Field names are made valid.
pub struct AvroEncoder {
    schema: SchemaRef,
    kind: SqlType,
    definition: String,
    codec: Prepared,
}

impl AvroEncoder {
    /// Creates the encoder for the schema of this value.
    ///
    /// # Errors
    /// A map or array without a schema, or a schema that Avro cannot express.
    pub fn of(data: &SchemaAndValue) -> Result<Self> {
        let schemaless = |_| {
            Error::data(format!(
                "Avro needs a schema, and this {} has none: use a converter with schemas",
                data.value.kind()
            ))
        };
        let schema =
            data.schema.clone().map_or_else(|| values::schema_of(&data.value).map_err(schemaless), Ok)?;

        let wide = values::widened(&schema);
        let kind = values::kind_of(&wide, &|name| Ok(annotations::identifier(name)))?;
        let definition = avro::define(&wide, true).to_string();
        Ok(Self {
            codec: Prepared::parse(Kind::Avro, &definition).map_err(Error::data)?,
            schema,
            kind,
            definition,
        })
    }

    /// Whether a value has this encoder's schema.
    pub fn takes(&self, data: &SchemaAndValue) -> bool {
        data.schema
            .clone()
            .or_else(|| values::schema_of(&data.value).ok())
            .is_some_and(|schema| Arc::ptr_eq(&schema, &self.schema) || schema == self.schema)
    }

    /// Returns the Avro schema as JSON text.
    pub fn definition(&self) -> &str {
        &self.definition
    }

    /// Returns the binary encoding of a value.
    ///
    /// # Errors
    /// A value that does not fit the schema.
    pub fn encode(&self, value: &crate::Value) -> Result<Bytes> {
        let record = self
            .codec
            .write(0, None, &values::export(value, &self.schema)?, &self.kind)
            .map_err(Error::data)?;
        let frame = Frame::parse(&record, None).expect("the codec writes a prefix");
        Ok(record.slice_ref(frame.body()))
    }
}

/// A registered schema with the type of its values in the codecs.
struct Writer {
    kind: SqlType,
    registered: Arc<RegisteredSchema>,
    omits_forbidden_nulls: bool,
    /// Whether the schema is its subject's latest. If so, a value that does not fit may fit the next version.
    is_latest: bool,
}

impl Writer {
    fn write(&self, value: &Datum) -> Result<Bytes> {
        let codec = &self.registered.codec;
        let misfit = |reason| if self.is_latest { registry_mismatch(reason) } else { Error::data(reason) };
        let record = codec.write_record(self.registered.id, value, &self.kind).map_err(misfit)?;
        Ok(if self.omits_forbidden_nulls { codec.omit_forbidden_nulls(record) } else { record })
    }
}

/// How the values of a Connect schema are written to one topic.
struct Mapping {
    schema: SchemaRef,
    /// The writer for the schema without [`values::widened`] decimals, if the subject has that schema from an earlier
    /// release. Values that fit it keep its id, because the id is part of a key's identity.
    narrow: Option<Writer>,
    /// The writer for the widened schema, which is resolved for the first value that needs it.
    writer: Option<Writer>,
}

struct RegistryConverter {
    format: Kind,
    part: Part,
    types: Types,
    client: RegistryClient,
    config: Config,
    /// The schemas that have been written, by topic.
    writers: Mutex<HashMap<String, Vec<Mapping>>>,
    /// The Connect schemas of the records that have been read, by schema id and Protobuf message name. The entry of a
    /// JSON schema grows with the unlisted properties of its records.
    readers: Mutex<HashMap<(SchemaId, String), SchemaRef>>,
}

/// Converts the error of a request to the registry.
fn failed(error: formats::Error) -> Error {
    let message = error.to_string();
    match error {
        formats::Error::Unavailable(_) => Error::retriable(message),
        // The error is recognized by its text, which is the same in Confluent's registry.
        _ if message.contains("incompatible with an earlier schema") => registry_mismatch(message).with_remedy(
            "Undo the change of the schema, or adapt the topic's readers and run `ottla schema compatibility SUBJECT NONE`.",
        ),
        formats::Error::NotFound(_) => registry_mismatch(message)
            .with_remedy("Register the schema, or name the registry that has it in the converter's schema.registry.url."),
        _ => registry_mismatch(message),
    }
}

/// Returns the error of a record that cannot be converted with the registry's current schemas and settings.
fn registry_mismatch(message: impl Into<String>) -> Error {
    Error::data(message).depending_on_registry()
}

fn subject(
    strategy: &str,
    topic: &str,
    part: &str,
    record: Option<&str>,
) -> std::result::Result<String, String> {
    let record = record.ok_or("this subject name strategy needs a named schema");
    match strategy.rsplit('.').next() {
        Some("TopicNameStrategy") => Ok(format!("{topic}-{part}")),
        Some("RecordNameStrategy") => Ok(record?.to_owned()),
        Some("TopicRecordNameStrategy") => Ok(format!("{topic}-{}", record?)),
        _ => Err("use TopicNameStrategy, RecordNameStrategy or TopicRecordNameStrategy".to_owned()),
    }
}

impl RegistryConverter {
    /// Returns the writer for a schema whose decimals are not widened, if the subject already has that schema.
    fn narrow_writer(&self, topic: &str, schema: &Schema) -> Result<Option<Writer>> {
        if values::widened(schema) == *schema {
            return Ok(None);
        }
        match self.writer(topic, schema, SchemaChoice::Lookup) {
            Err(error) if error.kind() == ErrorKind::Data => Ok(None),
            writer => writer.map(Some),
        }
    }

    /// Finds or registers the schema to write with. `automatic` makes the choice if `auto.register.schemas` is set.
    fn writer(
        &self,
        topic: &str,
        schema: &Schema,
        automatic: fn(Definition) -> SchemaChoice,
    ) -> Result<Writer> {
        let config = &self.config;
        let field_name = |name: &str| match annotations::identifier(name) {
            _ if self.format == Kind::Json => Ok(name.to_owned()),
            valid if valid == name || config.boolean("scrub.invalid.names") => Ok(valid),
            _ => Err(Error::data(format!(
                "'{name}' is not a valid field name in {}: rename it, or set the converter's scrub.invalid.names=true",
                self.format.name()
            ))),
        };

        // `kind` is the codecs' type for the Connect schema, which the values to write will have.
        let kind = values::kind_of(schema, &field_name)?;

        let choice = match (config.boolean("auto.register.schemas"), config.int("use.schema.id")) {
            (true, _) => automatic(self.define(schema)?),

            // A negative `use.schema.id` means that no id is set.
            (_, id @ 0..) => SchemaChoice::Id(id as i32),
            _ if config.boolean("use.latest.version") => SchemaChoice::Latest,
            _ => SchemaChoice::Lookup(self.define(schema)?),
        };
        let is_latest = matches!(choice, SchemaChoice::Latest);

        let part = self.part.name();
        let subject = subject(
            config.string(&format!("{part}.subject.name.strategy")),
            topic,
            part,
            schema.name.as_deref(),
        )
        .map_err(Error::data)?;
        let registered = match (self.client.resolve(&subject, &choice), choice) {
            // If the registry refuses the schema, a new field may need its default, so all defaults are declared.
            // Always declaring them would change the ids of existing schemas.
            (Err(formats::Error::Invalid(_)), SchemaChoice::Register(mut definition))
                if self.format == Kind::Avro =>
            {
                let annotate = config.boolean("connect.meta.data");
                definition.schema = avro::define_with_all_defaults(schema, annotate).to_string();
                self.client.resolve(&subject, &SchemaChoice::Register(definition))
            }
            (result, _) => result,
        };
        let registered = registered.map_err(failed)?;

        // A schema that was chosen by its id, or as the latest, need not match the values. So its format, and the type
        // that the codec infers from it, are checked once here.
        if registered.definition.kind != self.format
            || !fits(&kind, &infer(&registered.codec.schema, None).map_err(registry_mismatch)?)
        {
            return Err(registry_mismatch(format!(
                "schema {} of {subject} is not {} for {kind}",
                registered.id,
                self.format.name()
            )));
        }

        // A null property that the JSON schema forbids is left out of a value, but never out of a key, whose bytes are
        // its identity. With `auto.register.schemas`, the schema is derived from the values, and so allows their
        // nulls.
        let omits_forbidden_nulls = self.part == Part::Value && !config.boolean("auto.register.schemas");
        Ok(Writer { kind, registered, omits_forbidden_nulls, is_latest })
    }

    fn define(&self, schema: &Schema) -> Result<Definition> {
        let schema = match self.format {
            Kind::Avro => avro::define(schema, self.config.boolean("connect.meta.data")).to_string(),
            Kind::Json => {
                let mut node = json_schema::define(schema);
                if !self.config.boolean("object.additional.properties") {
                    json_schema::close(&mut node);
                }
                node.to_string()
            }
            Kind::Protobuf => protobuf::define(schema, self.config.boolean("optional.for.nullables"))?,
        };
        Ok(Definition { kind: self.format, schema, references: Vec::new() })
    }

    fn decode(&self, bytes: Option<&Bytes>, header: Option<&[u8]>) -> Result<SchemaAndValue> {
        let Some(bytes) = bytes else { return Ok(SchemaAndValue::NULL) };
        let written = Written::look_up(&self.client, bytes, header).map_err(|error| match error {
            // A record without a schema id is bad whatever the registry has, so a restart cannot help.
            formats::Error::Invalid(reason) if parse_frame(bytes, header).is_err() => Error::data(reason),
            error => failed(error),
        })?;
        let (value, schema) = self.read_value(&written).map_err(Error::data)?;
        Ok(SchemaAndValue { value: values::import(&value, &schema)?, schema: Some(schema) })
    }

    fn read_value(&self, written: &Written) -> std::result::Result<(Datum, SchemaRef), String> {
        let registered = &written.schema;
        let mut body = written.payload.clone();
        let message = registered.codec.message(&mut body)?;
        let key = (written.id, message.as_ref().map_or("", |message| message.full_name()).to_owned());

        let mut readers = self.readers.lock();
        let schema = match readers.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(self.describe(registered, message.as_ref())?.into()),
        };

        let is_declared = self.types != Types::Connect;
        let value = match (message, registered.definition.kind) {
            (Some(message), _) if is_declared => protobuf_exact::read(body, &message)?,
            (_, Kind::Json) if is_declared => {
                let text = std::str::from_utf8(&body).map_err(|error| error.to_string())?;
                let extended = declared::with_unlisted(schema, text)?.unwrap_or_else(|| schema.clone());
                let kind = values::kind_of(&extended, &|name| Ok(name.to_owned()))
                    .map_err(|error| error.to_string())?;
                let (value, _) = registered.codec.read(body.clone(), Some(&kind))?;
                *schema = extended;
                value
            }
            _ => registered.codec.read_record(written.payload.clone())?.0,
        };
        Ok((value, schema.clone()))
    }

    fn describe(
        &self,
        registered: &RegisteredSchema,
        message: Option<&MessageDescriptor>,
    ) -> std::result::Result<Schema, String> {
        let kind = match message {
            Some(message) if self.types != Types::Connect => protobuf_exact::infer(message)?,
            _ => registered.codec.kind(message)?,
        };
        check_finite(&kind)?;
        Ok(match (message, registered.definition.kind) {
            (Some(message), _) => protobuf::describe(message, &kind, self.types),
            (_, Kind::Avro) => avro::describe(registered, &kind, self.types),
            _ => json_schema::describe(registered, &kind, self.types)?,
        })
    }
}

impl Converter for RegistryConverter {
    /// Encodes a value with the id of its registered schema. A null value is written as no bytes.
    fn write(&self, topic: &str, data: &SchemaAndValue) -> Result<Option<Bytes>> {
        if data.value.is_null() {
            return Ok(None);
        }
        if self.format == Kind::Protobuf && values::has_null_element(&data.value) {
            return Err(Error::data("Protobuf cannot hold a null in an array or map"));
        }

        let schema = data.schema.clone().map_or_else(|| values::schema_of(&data.value), Ok)?;
        let mut writers = self.writers.lock();
        let known = writers.entry(topic.to_owned()).or_default();
        let index =
            known.iter().position(|known| Arc::ptr_eq(&known.schema, &schema) || known.schema == schema);

        // A new mapping goes to the front, where `unwrap_or(0)` finds it. The oldest one is dropped if the cache is
        // full.
        if index.is_none() {
            let narrow = self.narrow_writer(topic, &schema)?;
            known.insert(0, Mapping { schema: schema.clone(), narrow, writer: None });
            known.truncate(WRITERS_MAX);
        }
        let mapping = &mut known[index.unwrap_or(0)];

        let value = values::export(&data.value, &schema)?;

        // `widened` gives a precision to decimals whose scale takes up all of the default one. The subject may have
        // the narrow schema from an earlier release, and a value that fits that schema keeps its id. Any other value
        // is written with the widened schema.
        if let Some(narrow) = &mapping.narrow
            && let Ok(record) = narrow.write(&value)
        {
            return Ok(Some(record));
        }
        let writer = match &mut mapping.writer {
            Some(writer) => writer,
            unresolved => {
                unresolved.insert(self.writer(topic, &values::widened(&schema), SchemaChoice::Register)?)
            }
        };
        writer.write(&value).map(Some)
    }

    fn write_with_headers(
        &self,
        topic: &str,
        data: &SchemaAndValue,
        headers: &mut Vec<RecordHeader>,
    ) -> Result<Option<Bytes>> {
        self.part.remove_header(headers);
        self.write(topic, data)
    }

    fn read(&self, _topic: &str, bytes: Option<&Bytes>) -> Result<SchemaAndValue> {
        self.decode(bytes, None)
    }

    fn read_with_headers(
        &self,
        _topic: &str,
        bytes: Option<&Bytes>,
        headers: &RecordHeaders,
    ) -> Result<SchemaAndValue> {
        self.decode(bytes, self.part.consumed_header(headers).as_deref())
    }
}
