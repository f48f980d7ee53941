//! Looks up, checks and registers schemas.

use std::cmp::Ordering;

use serde::Deserialize;
use serde_json::Value as Json;

use super::json_types::check_json_types;
use super::{Registered, Registry, Stored, identity};
use crate::compatibility::{Level, check};
use crate::error::{Error, Result, no_schema, no_subject};
use crate::subject_context::split;
use crate::topic_records::{Change, Contract, Key, Mode, SchemaValue};
use schema::protobuf;
use schema::{Definition, Kind, Schema};

/// A schema in a request.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Request {
    #[serde(flatten)]
    definition: Definition,
    #[serde(flatten)]
    contract: Contract,
    pub(crate) id: Option<i32>,
    version: Option<i32>,
}

impl From<&Definition> for Request {
    fn from(definition: &Definition) -> Self {
        Self { definition: definition.clone(), ..Self::default() }
    }
}

/// A requested schema in the form in which it is compared and stored.
struct Candidate<'a> {
    context: &'a str,
    definition: Definition,
    /// The text of the request.
    written: &'a str,
    /// The schema's identity; `None` if the schema cannot be parsed.
    identity: Option<String>,
}

/// How closely a stored schema matches a requested schema that has the same identity, the loosest match first.
///
/// Other registries and earlier releases gave one schema several ids. Each spelling keeps the id that it had.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Likeness {
    Identity,
    PrintedProtobuf,
    CanonicalText,
    WrittenText,
}

impl Registry {
    fn likeness(&self, new: &Candidate<'_>, stored: &Definition) -> Likeness {
        let printed = |definition| self.printed(new.context, definition);
        if stored.schema == new.written && stored.references == new.definition.references {
            Likeness::WrittenText
        } else if *stored == new.definition {
            Likeness::CanonicalText
        } else if stored.kind == Kind::Protobuf && printed(stored) == printed(&new.definition) {
            Likeness::PrintedProtobuf
        } else {
            Likeness::Identity
        }
    }

    /// Orders two stored schemas by their likeness to a requested one. Computing a likeness can take parsing, so it is
    /// done only to compare several matches.
    fn compare(&self, new: &Candidate<'_>, left: &Definition, right: &Definition) -> Ordering {
        self.likeness(new, left).cmp(&self.likeness(new, right))
    }

    fn printed(&self, context: &str, definition: &Definition) -> Option<String> {
        let Schema::Protobuf(file) = self.parse_in(context, definition).ok()? else { return None };
        Some(protobuf::print(&file))
    }

    fn identity(&self, context: &str, definition: &Definition) -> Option<String> {
        match definition.kind {
            Kind::Avro => identity::of_avro(&definition.schema),
            Kind::Json => identity::of_json_schema(&definition.schema),
            Kind::Protobuf => {
                let Schema::Protobuf(file) = self.parse_in(context, definition).ok()? else { return None };
                Some(protobuf::identity(&file))
            }
        }
    }

    /// A definition as clients get it. Protobuf is text, or a Base64 descriptor if `serialized`.
    pub(crate) fn formatted(&self, context: &str, definition: &Definition, serialized: bool) -> Definition {
        let with = |schema| Definition { schema, ..definition.clone() };
        if definition.kind == Kind::Protobuf
            && protobuf::is_serialized(&definition.schema) != serialized
            && let Ok(Schema::Protobuf(file)) = self.parse_in(context, definition)
        {
            let converted =
                with(if serialized { protobuf::serialize(&file) } else { protobuf::print(&file) });
            if serialized || self.printed(context, &converted).as_ref() == Some(&converted.schema) {
                return converted;
            }
        }
        definition.clone()
    }

    fn candidate<'a>(&self, subject: &'a str, request: &'a Request) -> Result<Candidate<'a>> {
        let context = split(subject).0;
        let mut definition = match (request.definition.schema.trim(), self.latest(subject)) {
            // A request may change the contract alone.
            ("", Some(latest)) if request.contract != Contract::default() => (*latest.definition).clone(),
            ("", _) => return Err(Error::invalid_schema("it is empty")),
            _ => request.definition.canonical()?,
        };
        for reference in &mut definition.references {
            reference.version = self.referenced(context, reference)?.version;
        }
        let identity = self.identity(context, &definition);
        Ok(Candidate { context, definition, written: &request.definition.schema, identity })
    }

    /// Returns whether a stored schema is the requested one, in any spelling.
    fn is_same(&self, new: &Candidate<'_>, stored: &Stored) -> bool {
        let (ours, theirs) = (&new.definition, &*stored.definition);
        let same_references = || {
            ours.references.len() == theirs.references.len()
                && ours.references.iter().all(|reference| theirs.references.contains(reference))
        };
        ours == theirs
            || new.identity.is_some()
                && ours.kind == theirs.kind
                && same_references()
                && *stored.identity.get_or_init(|| self.identity(new.context, theirs)) == new.identity
    }

    /// The contract of a new version: the config's default, then the request's or else the last version's, then the override.
    fn contract(&self, subject: &str, given: &Contract) -> Contract {
        let (config, last) = (
            self.config(Some(subject)),
            self.latest(subject).map(|registered| registered.contract.clone()).unwrap_or_default(),
        );
        let part = |name: &str, given: &Json, last: &Json| {
            let mut merged = config[format!("default{name}")].clone();
            merge(&mut merged, if given.is_null() { last } else { given });
            merge(&mut merged, &config[format!("override{name}")]);
            merged
        };
        Contract {
            metadata: part("Metadata", &given.metadata, &last.metadata),
            rules: part("RuleSet", &given.rules, &last.rules),
        }
    }

    /// The newest version with this schema. A request without a contract matches any contract.
    pub(crate) fn find(&self, subject: &str, request: &Request, with_deleted: bool) -> Result<&Registered> {
        let all = self.versions(subject, with_deleted);
        if all.is_empty() {
            return Err(no_subject(subject));
        }

        let (new, contract) = (self.candidate(subject, request)?, self.contract(subject, &request.contract));
        let found = all
            .into_iter()
            .filter(|registered| {
                request.contract == Contract::default()
                    || registered.contract == request.contract
                    || registered.contract == contract
            })
            .filter(|registered| {
                self.stored(registered.id, subject).is_ok_and(|(_, stored)| self.is_same(&new, stored))
            });
        found
            .max_by(|left, right| self.compare(&new, &left.definition, &right.definition))
            .ok_or_else(no_schema)
    }

    /// Returns the reasons why a schema is incompatible with these versions of a subject.
    pub(crate) fn problems(
        &self,
        subject: &str,
        request: &Request,
        older: &[&Registered],
    ) -> Result<Vec<String>> {
        let Candidate { context, definition, .. } = self.candidate(subject, request)?;
        let new = self.parse_in(context, &definition)?;
        if let Schema::Json(json, _) = &new {
            check_json_types(json)?;
        }

        // Only versions in the same compatibility group are compared.
        let config = self.config(Some(subject));
        let group = |contract: &Contract| {
            config["compatibilityGroup"].as_str().map(|name| contract.metadata["properties"][name].clone())
        };
        let own = group(&self.contract(subject, &request.contract));
        let level: Level = serde_json::from_value(config["compatibilityLevel"].clone()).unwrap_or_default();
        let older: Vec<_> = older.iter().filter(|registered| group(&registered.contract) == own).collect();
        let older = level
            .compared(&older)
            .iter()
            .map(|registered| self.parse_in(context, &registered.definition))
            .collect::<Result<Vec<_>>>()?;
        Ok(check(level, &new, &older.iter().collect::<Vec<_>>()))
    }

    /// Returns the version that has the schema, and the records to write if it is new.
    pub(crate) fn register(&self, subject: &str, request: &Request) -> Result<(SchemaValue, Vec<Change>)> {
        // An id or version that is not positive counts as absent. The `false` in `find` and `versions` leaves out
        // soft-deleted versions.
        let (id, version) = (request.id.filter(|id| *id > 0), request.version.filter(|version| *version > 0));
        let imports = self.mode(Some(subject)) == Mode::Import;

        // A schema that the subject already has is returned without a write, and so also in read-only mode. A
        // requested id must be the one that it has, and so must the version of an import.
        if let Ok(found) = self.find(subject, request, false)
            && id.is_none_or(|id| id == found.id)
            && (!imports || version.is_none_or(|version| version == found.version))
        {
            return Ok((found.value(), Vec::new()));
        }

        self.check_writable(Some(subject))?;
        if id.is_some() && !imports {
            return Err(Error::new(42205, format!("Subject {subject} is not in import mode")));
        }

        // An import is not checked against earlier versions.
        let problems = self
            .problems(subject, request, &if imports { Vec::new() } else { self.versions(subject, false) })?
            .join("; ");
        if !problems.is_empty() {
            return Err(Error::new(
                409,
                format!(
                    "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{problems}]"
                ),
            ));
        }

        // Choose the id: the requested one, that of an equal schema in this context, or a new one.
        let new = self.candidate(subject, request)?;

        // The contract is the schema's metadata and rules.
        let contract =
            if imports { request.contract.clone() } else { self.contract(subject, &request.contract) };
        let is_same = |stored: &Stored| stored.contract == contract && self.is_same(&new, stored);

        // Of several equal schemas, the one most like the request wins, and then the one with the lowest id.
        let same = || {
            self.schemas
                .iter()
                .filter(|((_, context), stored)| context == new.context && is_same(stored))
                .max_by(|((left_id, _), left), ((right_id, _), right)| {
                    self.compare(&new, &left.definition, &right.definition).then(right_id.cmp(left_id))
                })
                .map(|((id, _), _)| *id)
        };
        let (id, reservation) = id.or_else(same).map_or_else(|| self.allocate_id(), |id| Ok((id, None)))?;
        let definition = match self.schemas.get(&(id, new.context.to_owned())) {
            Some(stored) if is_same(stored) => (*stored.definition).clone(),
            Some(_) => {
                return Err(Error::new(
                    42205,
                    format!("Overwrite new schema with id {id} is not permitted."),
                ));
            }

            // With `false`, a Protobuf schema is stored as text instead of a Base64 descriptor, if the text can stand
            // for it.
            None => self.formatted(new.context, &new.definition, false),
        };

        // Choose the version. Only an import may give a version other than the next. Soft-deleted versions keep their
        // numbers.
        let all = self.versions(subject, true);
        let next = all.last().map_or(1, |registered| registered.version.saturating_add(1));
        let version = version.unwrap_or(next);
        if !imports && version != next {
            return Err(Error::invalid_schema("Version is not one more than previous version"));
        }
        if all.iter().any(|registered| registered.version == version && registered.id != id) {
            return Err(Error::new(
                42205,
                format!("Overwriting version {version} of {subject} is not permitted."),
            ));
        }

        let value =
            SchemaValue { subject: subject.to_owned(), version, id, definition, contract, deleted: false };
        let change = Change::new(Key::Schema { subject: subject.to_owned(), version, magic: 1 }, &value);

        // The reservation of the id is written before the schema that uses it.
        Ok((value, reservation.into_iter().chain([change]).collect()))
    }
}

/// Merges objects by key, lists of rules by name, and other lists as sets.
fn merge(base: &mut Json, over: &Json) {
    match (base, over) {
        (_, Json::Null) => {}
        (Json::Object(base), Json::Object(over)) => {
            over.iter().for_each(|(name, value)| merge(base.entry(name).or_insert(Json::Null), value))
        }
        (Json::Array(base), Json::Array(over)) => {
            base.retain(|old| {
                !over.iter().any(|new| new.get("name").unwrap_or(new) == old.get("name").unwrap_or(old))
            });
            base.extend(over.iter().cloned());
        }
        (base, _) => *base = over.clone(),
    }
}
