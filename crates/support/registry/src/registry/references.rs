//! Resolves the references between schemas, in both directions.

use std::collections::BTreeMap;

use schema::{Definition, Kind};

use super::{Registered, Registry, Version, resolved_avro};
use crate::error::{Error, Result};
use crate::subject_context::{qualified, split};

impl Registry {
    /// Collects the texts that a definition references, dependencies first. `check` may refuse the subject of each
    /// reference.
    pub(super) fn named(
        &self,
        context: &str,
        definition: &Definition,
        depth: usize,
        named: &mut Vec<(String, String)>,
        check: &dyn Fn(&str) -> Result<()>,
    ) -> Result<()> {
        if depth > 32 {
            return Err(Error::invalid_schema("its references are cyclic or more than 32 levels deep"));
        }
        for reference in &definition.references {
            let found = self.referenced(context, reference)?;
            check(&found.subject)?;
            let entry = (reference.name.clone(), found.definition.schema.clone());
            if !named.contains(&entry) {
                self.named(split(&found.subject).0, &found.definition, depth + 1, named, check)?;
                named.push(entry);
            }
        }
        Ok(())
    }

    /// Returns an Avro definition with its references inlined, and any other unchanged.
    pub(crate) fn resolved(
        &self,
        context: &str,
        definition: &Definition,
        check: &dyn Fn(&str) -> Result<()>,
    ) -> Result<Definition> {
        if definition.kind != Kind::Avro || definition.references.is_empty() {
            return Ok(definition.clone());
        }
        let mut named = Vec::new();
        self.named(context, definition, 0, &mut named, check)?;
        let schema = resolved_avro::resolve(&definition.schema, named.iter().map(|(_, text)| text.as_str()))?;
        Ok(Definition { schema, ..Definition::default() })
    }

    /// Returns the version that a reference names, in `context` or else in the default context.
    pub(super) fn referenced(&self, context: &str, reference: &crate::Reference) -> Result<&Registered> {
        let crate::Reference { subject, version, .. } = reference;
        let find = |context| match version {
            -1 => self.version(&qualified(context, subject), Version::Latest, false),
            _ => self.version(&qualified(context, subject), Version::Number(*version), true),
        };
        find(context).or_else(|_| find("")).map_err(|_| {
            Error::invalid_schema(format!(
                "no schema reference found for subject \"{subject}\" and version {version}"
            ))
        })
    }

    /// Returns the ids of the schemas that reference a version.
    pub(crate) fn referenced_by(&self, subject: &str, version: i32) -> Vec<i32> {
        let refers = |registered: &&Registered| {
            !registered.deleted
                && registered.definition.references.iter().any(|other| {
                    other.version == version
                        && self
                            .referenced(split(&registered.subject).0, other)
                            .is_ok_and(|found| found.subject == subject)
                })
        };
        let mut ids: Vec<i32> = self
            .subjects
            .values()
            .flat_map(BTreeMap::values)
            .filter(refers)
            .map(|registered| registered.id)
            .collect();
        ids.sort_unstable();
        ids.dedup();
        ids
    }
}
