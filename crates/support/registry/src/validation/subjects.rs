//! Finds the version of a subject that a key or value must match.
//!
//! Invariant: a subject or schema that the caller may not describe gives an error, not a verdict.

use std::sync::Arc;

use base::config::schema_validation::SubjectNameStrategy;
use formats::codec::SchemaError;
use http_server::{Caller, Operation};
use schema::Kind;
use wire::schema_id::{Frame, Part, SchemaId};

use super::{CompiledSchema, Fault, Objection};
use crate::error::{Error, Result};
use crate::registry::{Registered, Registry, check_unknown_guid};
use crate::subject_context::{qualified, topic_of};

/// How the subject of a topic's keys or values is named.
pub(super) struct SubjectRule<'a> {
    pub(super) caller: &'a Caller,
    pub(super) topic: &'a str,
    pub(super) part: Part,
    pub(super) strategy: SubjectNameStrategy,
}

/// The live version of a subject that a key or value must match.
pub(super) struct Expected {
    pub(super) schema: Arc<CompiledSchema>,
    pub(super) id: i32,
    pub(super) subject: String,
    /// The record's name, if the subject depends on that name.
    record_name: Option<String>,
}

impl Expected {
    fn new(registry: &Registry, version: &Registered, record_name: Option<String>) -> Result<Self> {
        let schema = compiled(registry, version.id, &version.subject)?;
        Ok(Self { schema, id: version.id, subject: version.subject.clone(), record_name })
    }

    /// Returns whether another record with the same id has the same subject. Two messages of one Protobuf schema may
    /// have different subjects.
    pub(super) fn applies_to(&self, frame: Option<Frame<'_>>) -> bool {
        self.record_name.is_none()
            || self.record_name == frame.and_then(|frame| self.schema.record_name(frame))
    }
}

impl SubjectRule<'_> {
    pub(super) fn find(&self, registry: &Registry, frame: Option<Frame<'_>>) -> Result<Expected, Objection> {
        let Some(frame) = frame else { return self.find_plain_json(registry) };
        let unregistered = |problem: String| {
            Objection::Invalid(
                Fault::NotRegistered,
                format!("the {}'s schema {} {problem}", self.part, frame.id),
            )
        };

        let record_name = if self.strategy == SubjectNameStrategy::TopicName {
            None
        } else {
            let schema = self.schema_by_id(registry, frame.id)?;
            schema.ok_or_else(|| unregistered("is not in the registry".to_owned()))?.record_name(frame)
        };

        let Some(subject) = self.subject(registry, record_name.as_deref())? else {
            return Err(unregistered(format!("has no record name, which {} needs", self.strategy.name())));
        };
        let Some(version) = live_version(registry, &subject, frame.id) else {
            return Err(unregistered(format!("is not a version of the subject {subject}")));
        };
        Ok(Expected::new(registry, version, record_name)?)
    }

    fn find_plain_json(&self, registry: &Registry) -> Result<Expected, Objection> {
        let subject = self.subject(registry, None)?;
        if let Some(latest) = subject.as_ref().and_then(|subject| registry.latest(subject))
            && latest.definition.kind == Kind::Json
        {
            return Ok(Expected::new(registry, latest, None)?);
        }
        let subject = subject.unwrap_or_else(|| format!("that {} gives it", self.strategy.name()));
        let reason = format!("the {} has no schema id; it needs one of the subject {subject}", self.part);
        Err(Objection::Invalid(Fault::NoId, reason))
    }

    /// Returns the subject after its alias.
    fn subject(&self, registry: &Registry, record_name: Option<&str>) -> Result<Option<String>> {
        let Some(name) = self.strategy.subject(self.topic, self.part.name(), record_name) else {
            return Ok(None);
        };
        let subject = registry.resolve(&name);
        self.caller.topic(Operation::Describe, topic_of(&subject))?;
        Ok(Some(subject))
    }

    fn schema_by_id(&self, registry: &Registry, id: SchemaId) -> Result<Option<Arc<CompiledSchema>>> {
        let (number, context) = match id {
            SchemaId::Number(number) => {
                let Ok((context, _)) = registry.stored(number, "") else { return Ok(None) };
                registry.check_id(self.caller, number, context)?;
                (number, context)
            }
            SchemaId::Guid(_) => match registry.visible_guid(self.caller, &id.to_string()).first() {
                Some(&(number, context, _)) => (number, context),
                None => return check_unknown_guid(self.caller).map(|()| None),
            },
        };
        compiled(registry, number, &qualified(context, "")).map(Some)
    }
}

fn live_version<'a>(registry: &'a Registry, subject: &str, id: SchemaId) -> Option<&'a Registered> {
    let mut live = registry.subjects.get(subject)?.values().rev().filter(|version| !version.deleted);
    match id {
        SchemaId::Number(number) => live.find(|version| version.id == number),
        SchemaId::Guid(_) => {
            let guid = id.to_string();
            live.find(|version| {
                registry.stored(version.id, subject).is_ok_and(|(_, stored)| stored.guid == guid)
            })
        }
    }
}

/// Returns the schema with this id in the context of `subject`.
fn compiled(registry: &Registry, id: i32, subject: &str) -> Result<Arc<CompiledSchema>> {
    let (context, stored) = registry.stored(id, subject)?;
    if let Some(known) = stored.compiled.get() {
        return Ok(known.clone());
    }
    let parsed = registry.parse_in(context, &stored.definition).map_err(SchemaError::from_cause);
    let schema = parsed
        .and_then(CompiledSchema::new)
        .map_err(|cause| Error::invalid_schema(format!("id {id}: {cause}")))?;
    Ok(stored.compiled.get_or_init(|| Arc::new(schema)).clone())
}
