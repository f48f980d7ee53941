//! A schema registry in memory.

use std::sync::Arc;

use base::sync::{Mutex, MutexGuard};
use registry::{Definition, Kind, Level, Reference, Registry, Schema};

use super::cases::Registered;
use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::record_formats::schema_registry::{Schemas, subject};

#[derive(Default)]
pub(crate) struct Memory(Mutex<Registry>);

fn refused(error: registry::Error) -> Error {
    Error::statement(error.message)
}

impl Memory {
    /// With what a case has registered.
    pub(super) fn of(schemas: &[Registered]) -> Result<Self> {
        let mut registry = Registry::default();
        registry.set_level(None, Level::None);
        for Registered { subject, kind, text, id, references } in schemas {
            let mut refers = Vec::new();
            for (name, text) in references {
                let definition = Definition { kind: *kind, schema: text.clone(), references: Vec::new() };
                registry.add(name, &definition, None).map_err(refused)?;
                refers.push(Reference { name: name.clone(), subject: name.clone(), version: 1 });
            }
            let definition = Definition { kind: *kind, schema: text.clone(), references: refers };
            registry.add(subject, &definition, *id).map_err(refused)?;
        }
        Ok(Self(Mutex::new(registry)))
    }

    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.0.lock()
    }
}

impl Schemas for Memory {
    fn schema(&self, id: i32) -> Result<Arc<Schema>> {
        let registry = self.registry();
        let definition = registry.schema(id).map_err(refused)?;
        registry.parse(definition).map(Arc::new).map_err(refused)
    }

    fn latest(&self, subject: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        let registry = self.registry();
        let Some(found) = registry.latest(subject) else { return Ok(None) };
        let schema = registry.parse(&found.definition).map_err(refused)?;
        Ok(Some((found.id, Arc::new(schema))))
    }

    fn register(&self, subject: &str, kind: Kind, text: &str) -> Result<(i32, Arc<Schema>)> {
        let definition = Definition { kind, schema: text.to_owned(), references: Vec::new() };
        let id = self.registry().add(subject, &definition, None).map_err(refused)?;
        Ok((id, self.schema(id)?))
    }
}

/// The schema that a topic's keys or values were registered with.
pub(super) fn of_topic(source: &Source, is_key: bool, id: Option<i32>) -> Result<Option<(i32, Arc<Schema>)>> {
    match id {
        Some(id) => Ok(Some((id, source.schemas.0.schema(id)?))),
        None => source.schemas.0.latest(&subject(&source.topic, is_key)),
    }
}
