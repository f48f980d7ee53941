//! The registry's in-memory state, and the records that each request produces.
//!
//! Invariant: handling a request does not change the state. An accepted request returns [`Change`]s, which
//! take effect only through [`Registry::apply`].

mod config_and_mode;
mod delete;
mod guid;
mod identity;
mod ids;
mod json_types;
mod references;
mod register;
mod resolved_avro;
mod visibility;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use crate::compatibility::Level;
use crate::error::{Error, Result, no_schema, no_subject, no_version};
use crate::subject_context::split;
use crate::topic_records::{Change, ConfigValue, Contract, DeleteValue, Key, Mode, ModeValue, SchemaValue};
use crate::validation::CompiledSchema;
pub(crate) use guid::guid;
pub(crate) use register::Request;
use schema::{Definition, Schema};
pub(crate) use visibility::check_unknown_guid;

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registered {
    /// The subject name.
    pub subject: String,
    /// The version number, starting at 1.
    pub version: i32,
    /// The schema id, which is the same in every subject.
    pub id: i32,
    /// The schema.
    pub definition: Arc<Definition>,
    /// Whether the version is soft-deleted, and so listed only on request.
    pub(crate) deleted: bool,
    pub(crate) contract: Contract,
}

impl Registered {
    pub(crate) fn value(&self) -> SchemaValue {
        let Self { subject, version, id, definition, deleted, contract } = self.clone();
        SchemaValue { subject, version, id, definition: Arc::unwrap_or_clone(definition), contract, deleted }
    }
}

/// A schema under its id.
#[derive(Clone, Debug)]
pub(crate) struct Stored {
    pub(crate) definition: Arc<Definition>,
    pub(crate) contract: Contract,
    pub(crate) guid: String,
    /// A text that all spellings of the schema share, computed on first use.
    identity: OnceLock<Option<String>>,
    /// The compiled schema, which is set when data is first checked against this schema.
    pub(crate) compiled: OnceLock<Arc<CompiledSchema>>,
}

/// All subjects, schemas and settings.
#[derive(Clone, Debug, Default)]
pub struct Registry {
    pub(crate) default_level: Level,
    pub(crate) subjects: BTreeMap<String, BTreeMap<i32, Registered>>,
    /// The schemas, by id and context. New ids are unique across contexts; imported ones need not be.
    schemas: BTreeMap<(i32, String), Stored>,
    configs: BTreeMap<Option<String>, ConfigValue>,
    modes: BTreeMap<Option<String>, Mode>,
    ids: ids::Ids,
}

/// `latest`, `-1` or a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Version {
    Latest,
    Number(i32),
}

impl Version {
    pub(crate) fn parse(text: &str) -> Result<Self> {
        match text {
            "latest" | "-1" => Ok(Self::Latest),
            _ => text.parse().ok().filter(|number| *number > 0).map(Self::Number).ok_or_else(|| {
                Error::new(42202, format!("The specified version '{text}' is not a valid version id. Allowed values are between [1, 2^31-1] and the string \"latest\""))
            }),
        }
    }
}

impl Registry {
    /// Applies a record of the topic. A `value` of `None` is a tombstone.
    pub(crate) fn apply(&mut self, key: Key, value: Option<&str>) -> serde_json::Result<()> {
        // Karapace writes an empty value in place of a null.
        let value = value.filter(|value| !value.is_empty());
        match (key, value) {
            (Key::Schema { subject, version, .. }, None) => {
                let versions = self.subjects.entry(subject.clone()).or_default();
                let removed = versions.remove(&version);
                if versions.is_empty() {
                    self.subjects.remove(&subject);
                }

                // A schema is removed with the last version in its context that has its id. Soft-deleted versions
                // count too, hence the `true`.
                let context = split(&subject).0;
                if let Some(Registered { id, .. }) = removed
                    && !self
                        .everything(true)
                        .iter()
                        .any(|registered| registered.id == id && split(&registered.subject).0 == context)
                {
                    self.schemas.remove(&(id, context.to_owned()));
                }
            }
            (Key::Schema { subject, version, .. }, Some(value)) => {
                let SchemaValue { id, definition, contract, deleted, .. } = serde_json::from_str(value)?;
                let definition = Arc::new(definition);
                let stored = Stored {
                    definition: definition.clone(),
                    contract: contract.clone(),
                    guid: guid(&definition, &contract),
                    identity: OnceLock::new(),
                    compiled: OnceLock::new(),
                };

                self.schemas.insert((id, split(&subject).0.to_owned()), stored);
                self.ids.highest = self.ids.highest.max(id);
                let registered =
                    Registered { subject: subject.clone(), version, id, definition, deleted, contract };
                self.subjects.entry(subject).or_default().insert(version, registered);
            }
            (Key::Config { subject, .. }, None) => drop(self.configs.remove(&subject)),
            (Key::Config { subject, .. }, Some(value)) => {
                self.configs.insert(subject, serde_json::from_str(value)?);
            }
            (Key::Mode { subject, .. }, None) => drop(self.modes.remove(&subject)),
            (Key::Mode { subject, .. }, Some(value)) => {
                let ModeValue { mode } = serde_json::from_str(value)?;
                self.modes.insert(subject, mode);
            }

            // `DeleteSubject` soft-deletes all versions up to the given one, and `ClearSubject` removes the
            // soft-deleted versions.
            (Key::DeleteSubject { subject, .. }, Some(value)) => {
                let DeleteValue { version, .. } = serde_json::from_str(value)?;
                let versions =
                    self.subjects.get_mut(&subject).into_iter().flat_map(|all| all.range_mut(..=version));
                versions.for_each(|(_, registered)| registered.deleted = true);
            }
            (Key::ClearSubject { subject, .. }, _) => {
                if let Some(versions) = self.subjects.get_mut(&subject) {
                    versions.retain(|_, registered| !registered.deleted);
                }
                self.subjects.retain(|_, versions| !versions.is_empty());
            }

            // A NOOP record with a subject carries state of the allocation of ids.
            (Key::Noop { subject: Some(subject), .. }, Some(value)) => self.ids.apply(&subject, value)?,
            (Key::DeleteSubject { .. } | Key::Noop { .. } | Key::Context {}, _) => {}
        }
        Ok(())
    }

    pub(crate) fn versions(&self, subject: &str, with_deleted: bool) -> Vec<&Registered> {
        let all = self.subjects.get(subject).into_iter().flat_map(BTreeMap::values);
        all.filter(|registered| with_deleted || !registered.deleted).collect()
    }

    /// All versions of all subjects, in their order.
    pub(crate) fn everything(&self, with_deleted: bool) -> Vec<&Registered> {
        let all = self.subjects.values().flat_map(BTreeMap::values);
        all.filter(|registered| with_deleted || !registered.deleted).collect()
    }

    /// Returns the versions of a subject, or the error that says why it has none.
    pub(crate) fn all(&self, subject: &str, with_deleted: bool) -> Result<Vec<&Registered>> {
        let found = self.versions(subject, with_deleted);
        match (found.is_empty(), self.subjects.contains_key(subject)) {
            (false, _) => Ok(found),
            (true, true) => Err(Error::new(
                40404,
                format!("Subject '{subject}' was soft deleted.Set permanent=true to delete permanently"),
            )),
            (true, false) => Err(no_subject(subject)),
        }
    }

    pub(crate) fn version(&self, subject: &str, version: Version, with_deleted: bool) -> Result<&Registered> {
        let all = self.versions(subject, with_deleted);
        if all.is_empty() {
            return Err(no_subject(subject));
        }
        match version {
            Version::Latest => Ok(all[all.len() - 1]),
            Version::Number(number) => all
                .into_iter()
                .find(|registered| registered.version == number)
                .ok_or_else(|| no_version(number)),
        }
    }

    /// The highest schema id so far.
    pub fn last_id(&self) -> i32 {
        self.ids.highest
    }

    /// The newest version of a subject.
    pub fn latest(&self, subject: &str) -> Option<&Registered> {
        self.versions(subject, false).last().copied()
    }

    /// Returns the schema with this id.
    ///
    /// # Errors
    /// The id is unknown.
    pub fn schema(&self, id: i32) -> Result<&Arc<Definition>> {
        Ok(&self.stored(id, "")?.1.definition)
    }

    /// The subjects that have or had the schema of [`Self::schema`].
    pub fn subjects_of(&self, id: i32) -> Vec<String> {
        let context = self.stored(id, "").ok().map(|(context, _)| context);
        let all = self.everything(true).into_iter();
        let found =
            all.filter(|registered| registered.id == id && Some(split(&registered.subject).0) == context);
        found.map(|registered| registered.subject.clone()).collect()
    }

    /// The schema with this id in the context of `subject`, and that context. An unqualified subject falls back to other contexts.
    pub(crate) fn stored(&self, id: i32, subject: &str) -> Result<(&str, &Stored)> {
        let mut candidates =
            self.schemas.range((id, String::new())..).take_while(|((other, _), _)| *other == id);
        let found =
            candidates.find(|((_, context), _)| !subject.starts_with(":.") || context == split(subject).0);
        found.map(|((_, context), stored)| (context.as_str(), stored)).ok_or_else(no_schema)
    }

    /// The id of the schema with this GUID in the default context.
    pub fn id_of_guid(&self, guid: &str) -> Option<i32> {
        self.with_guid(guid).find(|(_, context, _)| context.is_empty()).map(|(id, ..)| id)
    }

    /// The id, context and schema of each schema with this GUID.
    fn with_guid(&self, guid: &str) -> impl Iterator<Item = (i32, &str, &Stored)> {
        let found = self.schemas.iter().filter(move |(_, stored)| stored.guid.eq_ignore_ascii_case(guid));
        found.map(|((id, context), stored)| (*id, context.as_str(), stored))
    }

    /// Parses a definition with its references.
    ///
    /// # Errors
    /// An invalid schema or a missing reference.
    pub fn parse(&self, definition: &Definition) -> Result<Schema> {
        self.parse_in("", definition)
    }

    pub(crate) fn parse_in(&self, context: &str, definition: &Definition) -> Result<Schema> {
        let mut named = Vec::new();
        self.named(context, definition, 0, &mut named, &|_| Ok(()))?;
        Schema::parse(definition.kind, &definition.schema, &named)
    }

    /// The id of a schema in a subject.
    ///
    /// # Errors
    /// If it is not registered there.
    pub fn id_of(&self, subject: &str, definition: &Definition) -> Result<i32> {
        self.find(subject, &definition.into(), false).map(|registered| registered.id)
    }

    /// Sets the compatibility level of a subject or of the registry, in memory only.
    pub fn set_level(&mut self, subject: Option<String>, level: Level) {
        self.configs
            .entry(subject)
            .or_default()
            .insert("compatibilityLevel".to_owned(), serde_json::json!(level));
    }

    /// Registers a schema in memory only, for tests and tools without a cluster.
    ///
    /// # Errors
    /// The same errors as a registration over the REST API.
    pub fn add(&mut self, subject: &str, definition: &Definition, id: Option<i32>) -> Result<i32> {
        let (value, changes) = match id {
            Some(id) => {
                let version = self.versions(subject, true).last().map_or(1, |latest| latest.version + 1);
                let definition = definition.canonical()?;
                let value = SchemaValue {
                    subject: subject.to_owned(),
                    version,
                    id,
                    definition,
                    contract: Contract::default(),
                    deleted: false,
                };
                let change =
                    Change::new(Key::Schema { subject: subject.to_owned(), version, magic: 1 }, &value);
                (value, vec![change])
            }
            None => self.register(subject, &definition.into())?,
        };

        for Change { key, value } in changes {
            self.apply(key, value.as_deref()).map_err(Error::backend)?;
        }
        Ok(value.id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_has_one_number_in_all_subjects() {
        let mut registry = Registry::default();
        let mut add = |subject: &str, schema: &str| {
            let definition = Definition { schema: schema.to_owned(), ..Definition::default() };
            registry.add(subject, &definition, None)
        };
        assert_eq!(add("a", r#""int""#), Ok(1));
        assert_eq!(add("a", r#"{"type": "int"}"#), Ok(1));
        assert_eq!(add("b", "int"), Ok(1));
        assert_eq!(add("a", r#""long""#), Ok(2));
        assert_eq!(add("a", r#""string""#).unwrap_err().code, 409);
        assert_eq!(add("a", "{").unwrap_err().code, 42201);
        assert_eq!(registry.all("a", false).unwrap().len(), 2);
        let (versions, changes) = registry.delete_subject("a", false).unwrap();
        assert_eq!(versions, [1, 2]);
        assert_eq!(registry.delete_subject("a", true).unwrap_err().code, 40405);
        for Change { key, value } in changes {
            registry.apply(key, value.as_deref()).unwrap();
        }
        assert_eq!(registry.all("a", false).unwrap_err().code, 40404);
        // After compaction only the records of the permanent deletion are left.
        let mut compacted = Registry::default();
        for Change { key, value } in registry.delete_subject("a", true).unwrap().1 {
            compacted.apply(key, value.as_deref()).unwrap();
        }
        assert_eq!(
            compacted.add("c", &Definition { schema: "bytes".to_owned(), ..Definition::default() }, None),
            Ok(3)
        );
    }
}
