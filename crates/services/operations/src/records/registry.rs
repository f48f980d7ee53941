//! Keys and values that have a schema.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use formats::plain::RecordType;
use formats::{Kind, RegisteredSchema, RegistryClient, SchemaChoice};
use serde_json::{Value as Json, json};
use wire::schema_id::SchemaId;

use super::encode::{Encoded, Printed};
use super::format::check_json;
use super::frame::{Frame, part_name};
use super::{Choice, Decoded, Format, ProtoFile};
use crate::{Error, ErrorKind, Result, Service, Session};

/// The most unknown schema ids that are requested: for data that should have a schema, and for data that only might.
/// Binary data that begins with a zero byte yields random ids.
const UNKNOWN_IDS_MAX: [usize; 2] = [100, 8];

/// An Avro record, Protobuf message or JSON Schema, and how Kafka records refer to it.
#[derive(Clone)]
pub(super) struct Typed {
    pub(super) record_type: RecordType,
    /// The schema id. A message of a `.proto` file has none, and neither has plain JSON.
    pub(super) id: Option<SchemaId>,
    is_in_header: bool,
}

impl PartialEq for Typed {
    fn eq(&self, other: &Self) -> bool {
        self.is_in_header == other.is_in_header && self.id == other.id && self.name() == other.name()
    }
}

impl Typed {
    /// Returns the message of a file that has this name, or its only one.
    pub(super) fn of_file(file: &ProtoFile, name: Option<&str>) -> Result<Self> {
        let schema = RecordType::parse_proto(&file.text, &file.imports)?;
        match <[_; 1]>::try_from(RecordType::all(&schema, name)) {
            Ok([record_type]) => Ok(Self { record_type, id: None, is_in_header: false }),
            Err(_) => Err(no_message(&schema, false)),
        }
    }

    /// Returns the same type without a schema id, if it is a JSON Schema.
    pub(super) fn as_plain_json(&self) -> Option<Self> {
        let is_json = self.record_type.schema().definition.kind == Kind::Json;
        is_json.then(|| Self { record_type: self.record_type.clone(), id: None, is_in_header: false })
    }

    pub(super) fn name(&self) -> Option<String> {
        self.record_type.name()
    }

    pub(super) fn number(&self) -> Option<i32> {
        if let Some(SchemaId::Number(id)) = self.id { Some(id) } else { None }
    }

    fn kind(&self) -> &'static str {
        match self.record_type.schema().definition.kind {
            Kind::Avro => "avro",
            Kind::Protobuf => "protobuf",
            Kind::Json => "json-schema",
        }
    }

    /// The type's format and name, which all its versions share.
    pub(super) fn type_title(&self) -> String {
        self.name().map_or_else(|| self.kind().to_owned(), |name| format!("{} {name}", self.kind()))
    }

    pub(super) fn title(&self) -> String {
        self.id.map_or_else(|| self.type_title(), |id| format!("{} (schema {id})", self.type_title()))
    }

    /// Whether a text would give other bytes in Avro's own JSON encoding, and is not as `consume` prints it, so that
    /// the user's meaning is unclear.
    pub(super) fn has_two_readings(&self, text: &str, encoded: &Encoded) -> bool {
        let definition = &self.record_type.schema().definition;
        definition.kind == Kind::Avro
            && (!definition.references.is_empty()
                || ["bytes", "fixed"].iter().any(|kind| definition.schema.contains(kind)))
            && self.encode_avro_json(text).is_ok_and(|other| other != *encoded)
            && !self.prints_as(text)
    }

    pub(super) fn encode_avro_json(&self, text: &str) -> Result<Encoded> {
        self.encode(&self.record_type.convert_avro_json(text)?)
    }

    pub(super) fn describe(&self, session: &Session) -> Json {
        let subjects = self.number().and_then(|id| session.registry().ok()?.subjects_of(id).ok());
        json!({"title": self.title(), "subjects": subjects, "example": self.record_type.example()})
    }

    pub(super) fn decode(self, data: Bytes) -> Result<Decoded<'static>> {
        let text = self.record_type.print_with_zone(data)?;
        Ok(Decoded {
            decoder: self.kind(),
            schema_id: self.number(),
            schema: Some(self),
            ..Decoded::new(Format::Registry, text)
        })
    }

    pub(super) fn encode(&self, text: &str) -> Result<Encoded> {
        let data = match check_json(text) {
            Ok(_) => self.record_type.encode(text)?,
            // For a schema that is a string, no quotes are needed.
            Err(error) => self.record_type.encode(&Json::from(text).to_string()).map_err(|_| error)?,
        };
        let frame = self.id.map(|id| [id.to_bytes(), self.record_type.indexes()].concat());
        Ok(match frame {
            Some(frame) if !self.is_in_header => {
                Encoded { data: [&frame[..], &data].concat().into(), header: None }
            }
            frame => Encoded { data, header: frame.map(Bytes::from) },
        })
    }

    /// Whether a record of this type could have been printed as this text, which then has all its fields.
    pub(super) fn prints_as(&self, text: &str) -> bool {
        let Ok(data) = self.record_type.encode(text) else { return false };
        let is_same = |printed: String| printed == text || printed == formats::codec::json::compact(text);
        // Earlier releases printed instants without a zone.
        self.record_type.print_with_zone(data.clone()).is_ok_and(is_same)
            || self.record_type.print(data).is_ok_and(is_same)
    }
}

fn no_message(schema: &Arc<RegisteredSchema>, is_key: bool) -> Error {
    let names: Vec<_> = RecordType::all(schema, None).iter().filter_map(RecordType::name).collect();
    let flag = if is_key { "--key-message" } else { "--message" };
    Error::invalid(format!(
        "{flag} must name one Protobuf message of the schema, which has {}.",
        names.join(", ")
    ))
}

/// Decodes records by their schema ids.
pub(super) struct SchemaDecoder {
    registry: Result<RegistryClient>,
    schemas: BTreeMap<SchemaId, Result<Arc<RegisteredSchema>>>,
    subjects: BTreeMap<i32, Vec<String>>,
    unknown_ids: [usize; 2],
}

impl SchemaDecoder {
    pub(super) fn new(session: &Session) -> Self {
        Self {
            registry: session.registry(),
            schemas: BTreeMap::new(),
            subjects: BTreeMap::new(),
            unknown_ids: [0; 2],
        }
    }

    /// Whether an id that [`Self::decode`] has looked up is registered for the keys or values of this topic.
    pub(super) fn is_registered_for(&mut self, id: SchemaId, topic: &str, is_key: bool) -> bool {
        let SchemaId::Number(number) = id else { return false };
        let (Some(Ok(schema)), Ok(registry)) = (self.schemas.get(&id), &self.registry) else { return false };
        let used =
            self.subjects.entry(number).or_insert_with(|| registry.subjects_of(number).unwrap_or_default());
        let types = RecordType::all(schema, None);
        let mut own = types.iter().flat_map(|record_type| subjects(topic, is_key, record_type.name()));
        // A subject that is named after the record alone says nothing about the topic.
        own.any(|subject| subject.starts_with(&format!("{topic}-")) && used.contains(&subject))
    }

    /// Uses this schema for an id, whatever the registry has.
    pub(super) fn define(&mut self, id: SchemaId, schema: Arc<RegisteredSchema>) {
        self.schemas.insert(id, Ok(schema));
    }

    /// Decodes a key or value by the schema that its frame names. `is_doubtful` says that the data may only happen to
    /// begin like a schema id. Unknown ids of such data have a counter and a limit of their own.
    pub(super) fn decode(
        &mut self,
        frame: Frame,
        data: &Bytes,
        is_doubtful: bool,
    ) -> Result<Decoded<'static>> {
        let (Frame { id, is_in_header, mut rest }, class) = (frame, usize::from(is_doubtful));
        if !self.schemas.contains_key(&id) {
            if self.unknown_ids[class] >= UNKNOWN_IDS_MAX[class] {
                return Err(Error::invalid(format!(
                    "Schema id {id} was not requested, after many that do not exist."
                )));
            }
            let schema = self.registry.clone().and_then(|registry| Ok(registry.schema_by_id(id)?));
            if let Err(error) = &schema {
                self.unknown_ids[class] += 1;
                // A registry that is down is not asked again. Doubtful data does not count, because a secured registry
                // refuses an id that does not exist.
                if error.kind == ErrorKind::Unavailable && !is_doubtful {
                    self.registry = Err(error.clone());
                }
            }
            self.schemas.insert(id, schema.map_err(|error| error.at(format!("Schema id {id}"))));
        }

        let record_type = RecordType::take(self.schemas[&id].clone()?, &mut rest)?;
        Typed { record_type, id: Some(id), is_in_header }.decode(if is_in_header {
            data.clone()
        } else {
            rest
        })
    }
}

/// The subjects that the three naming strategies give a type, the default first.
pub(super) fn subjects(topic: &str, is_key: bool, name: Option<String>) -> Vec<String> {
    let by_name = name.into_iter().flat_map(|name| [format!("{topic}-{name}"), name]);
    [format!("{topic}-{}", part_name(is_key))].into_iter().chain(by_name).collect()
}

/// Whether the topic has a subject under the default naming strategy.
pub(super) fn has_subject(session: &Session, topic: &str, is_key: bool) -> bool {
    let schema =
        session.registry().and_then(|registry| latest(&registry, subjects(topic, is_key, None), is_key));
    matches!(schema, Ok(Some(_)))
}

/// Finds a subject that is named after the topic and one of its own types. [`writable_types`] reports an unavailable registry.
pub(super) async fn record_subject(session: &Session, topic: &str) -> Option<String> {
    let (registry, prefix) = (session.registry().ok()?, format!("{topic}-"));
    let all = session.get(Service::Registry, &format!("/subjects?subjectPrefix={prefix}")).await.ok()?;
    all.as_array()?.iter().filter_map(Json::as_str).find_map(|subject| {
        let name = subject.strip_prefix(&prefix).filter(|name| !name.contains('-'))?;
        let types = RecordType::all(&registry.resolve(subject, &SchemaChoice::Latest).ok()?, None);
        let is_default = ["key", "value"].contains(&name);
        (!is_default && types.iter().any(|record_type| record_type.name().as_deref() == Some(name)))
            .then(|| subject.to_owned())
    })
}

/// Returns the types that may be written, the preferred version of each first. `seen` are those of the topic's records.
pub(super) fn writable_types(
    session: &Session,
    topic: &str,
    is_key: bool,
    choice: &Choice,
    seen: Vec<Typed>,
) -> Result<Vec<Typed>> {
    if let Some(file) = &choice.proto {
        return Ok(vec![Typed::of_file(file, choice.message.as_deref())?]);
    }
    if !choice.needs_schema() && session.target().url(Service::Registry).is_none() {
        return Ok(seen);
    }

    let registry = session.registry()?;
    let mut schemas = Vec::from_iter(match (choice.schema_id, &choice.subject) {
        (Some(id), _) => Some(registry.schema(id)?),
        (_, Some(subject)) => Some(registry.resolve(subject, &SchemaChoice::Latest)?),
        _ => None,
    });
    if schemas.is_empty() {
        // A value follows the latest version of its subject, unless the sample has its schema ids in headers. A key
        // keeps the schema of the sample, because the schema id is part of the key's bytes. Without a sample, both
        // follow the latest version.
        if seen.is_empty() || !is_key && !seen.iter().any(|typed| typed.is_in_header) {
            let names = seen.iter().map(Typed::name).chain([None]).collect::<std::collections::BTreeSet<_>>();
            for name in names {
                schemas.extend(latest(&registry, subjects(topic, is_key, name), is_key)?);
            }
        }
        schemas.extend(seen.iter().map(|typed| typed.record_type.schema().clone()));
    }

    let mut types: Vec<Typed> = Vec::new();
    for schema in &schemas {
        let of_schema: Vec<_> =
            seen.iter().filter(|typed| typed.record_type.schema().definition == schema.definition).collect();

        // A Protobuf schema may define several types. The user's choice wins, then the types that the sample uses, and
        // otherwise all are candidates.
        let own = match &choice.message {
            Some(name) => RecordType::all(schema, Some(name)),
            None => {
                let used =
                    seen.iter().filter_map(Typed::name).flat_map(|name| RecordType::all(schema, Some(&name)));
                Some(Vec::from_iter(used))
                    .filter(|used| !used.is_empty())
                    .unwrap_or_else(|| RecordType::all(schema, None))
            }
        };

        // The id is written as in the sample if the sample has it in a header, or if the schema is known only by its
        // GUID and so has a negative number.
        let by_header = of_schema.first().filter(|typed| typed.is_in_header || schema.id < 0);
        let (id, is_in_header) = by_header
            .map_or((Some(SchemaId::Number(schema.id)), false), |typed| (typed.id, typed.is_in_header));
        for typed in own.into_iter().map(|record_type| Typed { record_type, id, is_in_header }) {
            if !types.contains(&typed) {
                types.push(typed);
            }
        }
    }

    match schemas.first() {
        Some(schema) if types.is_empty() => Err(no_message(schema, is_key)),
        _ => Ok(types),
    }
}

/// Returns the type that a text was printed from, unless its id means something else for this topic and registry.
pub(super) fn printed_type(session: &Session, topic: &str, is_key: bool, printed: &Printed) -> Option<Typed> {
    let (id, registry) = (printed.schema_id?, session.registry().ok()?);
    let (schema, used) = (registry.schema(id).ok()?, registry.subjects_of(id).ok()?);
    let mut types =
        [printed.type_name.as_deref(), None].into_iter().flat_map(|name| RecordType::all(&schema, name));
    let record_type = types.find(|record_type| record_type.name() == printed.type_name)?;
    let is_own = subjects(topic, is_key, record_type.name()).iter().any(|subject| used.contains(subject));
    is_own.then_some(Typed { record_type, id: Some(SchemaId::Number(id)), is_in_header: false })
}

/// Returns the latest schema of the first subject that exists.
fn latest(
    registry: &RegistryClient,
    subjects: Vec<String>,
    is_key: bool,
) -> Result<Option<Arc<RegisteredSchema>>> {
    for (index, subject) in subjects.iter().enumerate() {
        match registry.resolve(subject, &SchemaChoice::Latest).map_err(Error::from) {
            Ok(schema) => return Ok(Some(schema)),
            Err(error) if error.kind == ErrorKind::NotFound || index > 0 => {}
            Err(error) => {
                return Err(error.at(format!(
                    "Choose a --{}-format, because the topic's schema cannot be looked up",
                    part_name(is_key)
                )));
            }
        }
    }
    Ok(None)
}
