//! The schemas in an export. Each line says whether its key and value have a schema, and the first line that uses a
//! schema also defines it.

use std::collections::{BTreeMap, BTreeSet};

use client::{ConsumerRecord, Record};
use formats::plain::{Portable, RecordType};
use formats::{RegistryClient, SchemaChoice};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use wire::schema_id::SchemaId;

use super::encode::Encoded;
use super::frame::{Frame, part_name};
use super::registry::{Typed, subjects};
use super::{Decoder, Destination};
use crate::{Error, ErrorKind, Result, Session};

/// The placeholder for the topic's name in an exported subject.
const TOPIC: &str = "{topic}";

#[derive(PartialEq, Serialize, Deserialize)]
struct Definition {
    subject: String,
    #[serde(flatten)]
    schema: Portable,
}

/// The members of an exported schema.
#[derive(Deserialize)]
struct Members {
    definition: formats::Definition,
    #[serde(default)]
    referenced: Vec<(Reference, formats::Definition)>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
}

/// Refuses a schema that would replace the latest version of a subject, which producers may use.
fn check_version(registry: &RegistryClient, subject: &str, definition: &formats::Definition) -> Result<()> {
    let latest = match registry.resolve(subject, &SchemaChoice::Latest).map_err(Error::from) {
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(()),
        latest => latest?,
    };
    // The texts are compared first, because a lookup fails if the schema's references have other versions in this
    // registry.
    if latest.definition.schema == definition.schema
        || registry.resolve(subject, &SchemaChoice::Lookup(definition.clone())).is_ok()
    {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "The subject {subject} lacks a schema of the export. --add-versions makes it the latest version, if it is compatible."
    )))
}

/// Whether an id means the same schema in this registry as in the export.
fn has_same_id(registry: &RegistryClient, id: SchemaId, exported: &Portable) -> bool {
    let own = registry.schema_by_id(id);
    own.and_then(|own| Portable::of(&own, registry)).is_ok_and(|own| own == *exported)
}

fn field(is_key: bool) -> &'static str {
    if is_key { "key_schema" } else { "value_schema" }
}

pub(super) struct Exporter {
    registry: Result<RegistryClient>,
    defined: BTreeSet<(bool, SchemaId)>,
}

impl Exporter {
    pub(super) fn new(session: &Session) -> Self {
        Self { registry: session.registry(), defined: BTreeSet::new() }
    }

    /// Adds the schema of a key or value to its record's line.
    pub(super) fn add(
        &mut self,
        line: &mut Json,
        record: &ConsumerRecord,
        is_key: bool,
        typed: &Typed,
    ) -> Result<()> {
        let Some(id) = typed.id else { return Ok(()) };
        if !self.defined.insert((is_key, id)) {
            line[field(is_key)] = true.into();
            return Ok(());
        }

        let registry = self.registry.clone()?;
        let used = typed.number().map(|id| registry.subjects_of(id)).transpose()?.unwrap_or_default();
        let strategy =
            subjects(&record.topic, is_key, typed.name()).iter().position(|subject| used.contains(subject));
        let subject = subjects(TOPIC, is_key, typed.name()).swap_remove(strategy.unwrap_or(0));
        line[field(is_key)] =
            json!(Definition { subject, schema: Portable::of(typed.record_type.schema(), &registry)? });
        Ok(())
    }
}

#[derive(Default)]
pub(super) struct Importer {
    /// The schemas by id and by whether they are for keys. The order of the ids is that of the versions.
    definitions: BTreeMap<(SchemaId, bool), Option<Definition>>,
    /// Whether the key and the value of each record have a schema.
    uses: Vec<[bool; 2]>,
    has_bare_ids: bool,
}

impl Importer {
    /// Notes which schemas a line of the export defines and uses. `record` is that line's record.
    pub(super) fn add(&mut self, line: &Json, record: &Record) -> Result<()> {
        for (is_key, frame) in
            [true, false].into_iter().filter_map(|is_key| Some((is_key, Frame::of(record, is_key)?)))
        {
            let given = &line[field(is_key)];
            if given.is_null() {
                // Data of eight bytes (a frame of five, and three more) is more likely a number than a record with a
                // schema id.
                if frame.is_in_header || frame.rest.len() != 3 {
                    self.has_bare_ids = true;
                }
                continue;
            }

            let known = self.definitions.entry((frame.id, is_key)).or_default();
            if given.is_object() {
                let definition = Definition::deserialize(given)
                    .map_err(|error| Error::invalid(format!("its schema is invalid: {error}")))?;
                if known.as_ref().is_some_and(|known| known.schema != definition.schema) {
                    return Err(Error::invalid(format!(
                        "the file has two schemas with the id {}; import each export alone",
                        frame.id
                    )));
                }
                *known = Some(definition);
            }
        }
        self.uses.push([true, false].map(|is_key| !line[field(is_key)].is_null()));
        Ok(())
    }

    pub(super) fn has_schemas(&self) -> bool {
        !self.definitions.is_empty()
    }

    /// Keeps only the schemas that will be registered. Records with any other schema keep their ids.
    ///
    /// `TOPIC` in an exported subject stands for the name of the destination.
    pub(super) fn check(&mut self, destination: &mut Destination<'_>) -> Result<()> {
        let definitions = std::mem::take(&mut self.definitions);
        if self.has_bare_ids || definitions.values().any(Option::is_none) {
            destination.note("The export has schema ids without their schemas. These records can be decoded only with the registry of their source.");
        }
        let mut previewer = Decoder::new(destination.session, &destination.topic, Default::default());
        for ((id, is_key), exported) in definitions {
            let Some(exported) = exported else { continue };
            let Ok(registry) = destination.session.registry() else {
                destination.note("The records keep their schema ids, so they can be decoded only with the registry of their source. --registry-url registers their schemas.");
                continue;
            };

            let subject = exported.subject.replace(TOPIC, &destination.topic);
            let Members { definition, referenced } = serde_json::from_value(json!(exported.schema))
                .map_err(|error| Error::invalid(error.to_string()))?;

            // Unless the user allows new versions, `check_version` refuses a schema that would replace the latest
            // version of a subject, which producers may be using.
            let check_versions = || {
                check_version(&registry, &subject, &definition)?;
                referenced
                    .iter()
                    .try_for_each(|(reference, own)| check_version(&registry, &reference.subject, own))
            };
            if !destination.options.adds_versions
                && let Err(error) = check_versions()
            {
                // With their old id, the records would be read with another schema, or not at all.
                if !has_same_id(&registry, id, &exported.schema) {
                    return Err(Error::new(error.kind, format!("{error} --raw keeps the schema ids.")));
                }
                destination.note(format!("The records keep the schema id {id}. {error}"));
                continue;
            }

            let texts = referenced.into_iter().map(|(reference, own)| (reference.name, own.schema));
            previewer.schemas.define(id, RecordType::parse_schema(definition, texts.collect())?);
            destination.note(format!(
                "The {} schema {id} of the export becomes the latest version of {subject}, unless that subject has it already.",
                part_name(is_key)
            ));
            self.definitions.insert((id, is_key), Some(exported));
        }

        // A dry run registers nothing, so its preview must use the export's schemas: here the ids may mean others.
        if self.has_schemas() && destination.options.is_dry_run {
            destination.previewer = Some(previewer);
        }
        Ok(())
    }

    /// Registers the schemas, and gives the records their new ids.
    pub(super) fn register(&self, destination: &mut Destination<'_>, records: &mut [Record]) -> Result<()> {
        let (registry, mut new_ids) = (destination.session.registry()?, BTreeMap::new());

        // `old` is the schema's id in the export, with whether the schema is for keys.
        for (old, definition) in &self.definitions {
            let Definition { subject, schema } = definition.as_ref().expect("it has been checked");
            let subject = subject.replace(TOPIC, &destination.topic);
            let (id, guid) = match schema.register(&subject, &registry) {
                Ok(registered) => registered,
                Err(error) if !destination.options.adds_versions && has_same_id(&registry, old.0, schema) => {
                    destination.note(format!(
                        "The records keep the schema id {}, because {subject} cannot be registered: {error}",
                        old.0
                    ));
                    continue;
                }
                Err(error) => {
                    return Err(Error::from(error).at(format!("No record was written. Subject {subject}")));
                }
            };

            // The new id is of the same kind as the old one: a GUID if the old one was and the registry has returned
            // one, and otherwise a number.
            let guid = guid.and_then(|guid| u128::from_str_radix(&guid.replace('-', ""), 16).ok());
            new_ids.insert(
                *old,
                guid.filter(|_| matches!(old.0, SchemaId::Guid(_)))
                    .map_or(SchemaId::Number(id), SchemaId::Guid),
            );
        }

        for (record, uses) in records.iter_mut().zip(&self.uses) {
            for (is_key, _) in [true, false].into_iter().zip(uses).filter(|(_, is_used)| **is_used) {
                let Some((frame, mut encoded)) = Frame::of(record, is_key).zip(Encoded::of(record, is_key))
                else {
                    continue;
                };
                let Some(&id) = new_ids.get(&(frame.id, is_key)) else { continue };

                // The new id goes where the old one was: into the header, or else to the start of the data.
                *encoded.header.as_mut().unwrap_or(&mut encoded.data) =
                    [&id.to_bytes()[..], &frame.rest].concat().into();
                encoded.put(record, is_key);
                // Producers hash the schema id as part of the key, so a key with a new id must be partitioned again.
                record.partition =
                    record.partition.filter(|_| !is_key || frame.is_in_header || id == frame.id);
            }
        }
        Ok(())
    }
}
