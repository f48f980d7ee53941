//! Carries a schema from one registry to another.

use net::http::{Method, encode_segment};
use schema::{Definition, Reference};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::{RegisteredSchema, RegistryClient, parse};
use crate::{Error, Result};

/// A schema with all that it references, dependencies first.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Portable {
    definition: Definition,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    referenced: Vec<(Reference, Definition)>,
}

impl Portable {
    /// Fetches the references of a schema.
    pub fn of(schema: &RegisteredSchema, registry: &RegistryClient) -> Result<Self> {
        let mut referenced = Vec::new();
        registry.fetch_references(&schema.definition, &mut Vec::new(), &mut referenced)?;
        Ok(Self { definition: schema.definition.clone(), referenced })
    }

    /// Registers the schemas that the registry lacks. Returns the schema's id, and its GUID if the registry supports
    /// GUIDs.
    pub fn register(&self, subject: &str, registry: &RegistryClient) -> Result<(i32, Option<String>)> {
        let mut renumbered = Vec::new();
        for (reference, definition) in &self.referenced {
            let found = find_or_register(registry, &reference.subject, definition, &renumbered)?;
            renumbered.push(Reference { version: parse(found["version"].clone())?, ..reference.clone() });
        }
        let found = find_or_register(registry, subject, &self.definition, &renumbered)?;
        Ok((parse(found["id"].clone())?, found["guid"].as_str().map(str::to_owned)))
    }
}

/// Returns the subject's version with this schema, and registers the schema if necessary. `renumbered` holds the
/// references with their versions in this registry.
fn find_or_register(
    registry: &RegistryClient,
    subject: &str,
    definition: &Definition,
    renumbered: &[Reference],
) -> Result<Json> {
    let mut definition = definition.clone();
    for reference in &mut definition.references {
        let new = renumbered.iter().find(|new| new.name == reference.name);
        *reference =
            new.ok_or_else(|| format!("the referenced schema {} is missing", reference.name))?.clone();
    }

    let post = |rest: &str| {
        registry.transport.request(
            Method::POST,
            &format!("/subjects/{}{rest}", encode_segment(subject)),
            Some(json!(definition)),
        )
    };
    match post("") {
        Err(Error::NotFound(_)) => post("/versions").and_then(|_| post("")),
        found => found,
    }
}
