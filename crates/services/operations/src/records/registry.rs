//! Keys and values in the schema registry's wire format.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use formats::codec::prepared::take_id;
use formats::{Kind, RegisteredSchema, RegistryClient, SchemaChoice, SchemaSerde};

use super::{Decoded, Format};
use crate::{Error, ErrorKind, Result, Service, Session};

/// Binary data that begins with a zero has random schema ids. No more than this many unknown ids are requested.
const UNKNOWN_IDS_MAX: usize = 100;

/// Decodes the records of a topic by their schema ids.
pub(super) struct SchemaDecoder {
    registry: Result<RegistryClient>,
    topic: String,
    has_subject: [Option<bool>; 2],
    schemas: HashMap<i32, Result<Arc<RegisteredSchema>, String>>,
    unknown_ids: usize,
}

impl SchemaDecoder {
    pub(super) fn new(session: &Session, topic: &str) -> Self {
        Self {
            registry: session.registry(),
            topic: topic.to_owned(),
            has_subject: [None; 2],
            schemas: HashMap::new(),
            unknown_ids: 0,
        }
    }

    /// Every small 64-bit integer looks like a record with a schema id, so eight bytes count as one only if the topic has a subject.
    pub(super) fn may_be_registered(&mut self, bytes: &Bytes, is_key: bool) -> bool {
        let subject = || format!("{}-{}", self.topic, if is_key { "key" } else { "value" });
        let exists = || {
            self.registry
                .as_ref()
                .is_ok_and(|registry| registry.resolve(&subject(), &SchemaChoice::Latest).is_ok())
        };
        bytes.len() != 8 || *self.has_subject[usize::from(is_key)].get_or_insert_with(exists)
    }

    pub(super) fn decode(&mut self, bytes: &Bytes) -> Result<Decoded<'static>, String> {
        let mut data = bytes.clone();
        let id = take_id(&mut data)?;
        if !self.schemas.contains_key(&id) {
            if self.unknown_ids >= UNKNOWN_IDS_MAX {
                return Err(format!("Schema id {id} was not requested, after many that do not exist."));
            }
            let schema = self.registry.clone().and_then(|registry| Ok(registry.schema(id)?));
            if let Err(error) = &schema {
                self.unknown_ids += 1;
                if error.kind == ErrorKind::Unavailable {
                    self.registry = Err(error.clone());
                }
            }
            self.schemas.insert(id, schema.map_err(|error| format!("Schema id {id}: {error}")));
        }
        let schema = self.schemas[&id].as_ref()?;
        let decoder = match schema.definition.kind {
            Kind::Avro => "avro",
            Kind::Protobuf => "protobuf",
            Kind::Json => "json-schema",
        };
        Ok(Decoded {
            decoder,
            text: formats::text::decode_plain(schema, data).map_err(|error| error.to_string())?.into(),
            schema_id: Some(id),
            error: None,
        })
    }
}

/// Encodes the keys or the values of a topic with the latest schema of their subject.
pub(super) struct SchemaEncoder {
    topic: String,
    serde: SchemaSerde,
}

impl SchemaEncoder {
    /// Returns `None` if `format` uses no schema for this topic.
    pub(super) fn find(session: &Session, topic: &str, format: Format, is_key: bool) -> Result<Option<Self>> {
        let may_have_schema = format == Format::Auto && session.target().url(Service::Registry).is_some();
        if format != Format::Registry && !may_have_schema {
            return Ok(None);
        }
        let (registry, part) = (session.registry()?, if is_key { "key" } else { "value" });
        match registry.resolve(&format!("{topic}-{part}"), &SchemaChoice::Latest).map_err(Error::from) {
            Ok(schema) => {
                let serde = if is_key { SchemaSerde::keys } else { SchemaSerde::values };
                Ok(Some(Self {
                    topic: topic.to_owned(),
                    serde: serde(registry, SchemaChoice::Id(schema.id)),
                }))
            }
            Err(error) if format == Format::Auto && error.kind == ErrorKind::NotFound => Ok(None),
            Err(error) if format == Format::Auto => {
                Err(error
                    .at(format!("Choose a {part} format, because the topic's schema cannot be looked up")))
            }
            Err(error) => Err(error),
        }
    }

    pub(super) fn encode(&self, json: &str) -> Result<Bytes> {
        Ok(self.serde.encode_json(&self.topic, json)?)
    }
}
