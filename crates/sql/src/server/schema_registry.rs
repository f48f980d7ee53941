//! The schema registry, in this process or behind a URL.
//!
//! Formats run on the threads of queries and cannot wait for the cluster: schemas are registered before a query begins.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use formats::{RegistryClient, SchemaChoice};
use registry::{Definition, Kind, Schema, SchemaRegistry};

use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::record_formats::schema_registry::{
    Schemas, SchemasRef, covers, definition, subject, unknown_guid,
};

/// The registry, and when a wait for each unknown id or GUID last failed.
struct Local(SchemaRegistry, Mutex<HashMap<String, Instant>>);

/// Where schemas are registered.
pub(crate) enum Registry {
    Embedded(SchemaRegistry),
    Remote(RegistryClient),
    Absent,
}

impl Registry {
    pub(crate) fn schemas(&self) -> SchemasRef {
        match self {
            Self::Embedded(registry) => SchemasRef(Arc::new(Local(registry.clone(), Mutex::default()))),
            Self::Remote(client) => SchemasRef(Arc::new(Remote(client.clone()))),
            Self::Absent => SchemasRef::default(),
        }
    }

    async fn register(&self, subject: &str, definition: Definition) -> Result<()> {
        match self {
            Self::Embedded(registry) => {
                registry.register(subject, &definition).await.map(drop).map_err(refused)
            }
            Self::Remote(client) => {
                client.resolve(subject, &SchemaChoice::Register(definition)).map(drop).map_err(failed)
            }
            Self::Absent => self.schemas().0.latest(subject).map(drop),
        }
    }

    async fn delete_subject(&self, subject: &str) -> Result<()> {
        match self {
            Self::Embedded(registry) => registry.delete_subject(subject).await.map_err(refused),
            Self::Remote(client) => client.delete_subject(subject).map_err(failed),
            Self::Absent => Ok(()),
        }
    }
}

struct Remote(RegistryClient);

impl Remote {
    /// Returns a client that retries without end, for queries and replay, where an error would skip a record or a
    /// statement.
    fn waiting(&self) -> RegistryClient {
        self.0.clone().retry_for(Duration::MAX)
    }
}

impl Schemas for Remote {
    fn id_of_guid(&self, guid: &str) -> Result<i32> {
        self.waiting().id_of_guid(guid).map_err(failed)
    }

    fn subjects_of(&self, id: i32) -> Result<Vec<String>> {
        self.waiting().subjects_of(id).map_err(failed)
    }

    fn schema(&self, id: i32) -> Result<Arc<Schema>> {
        Ok(self.waiting().schema(id).map_err(failed)?.codec.schema.clone())
    }

    fn latest(&self, subject: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        match self.0.resolve(subject, &SchemaChoice::Latest) {
            Ok(found) => Ok(Some((found.id, found.codec.schema.clone()))),
            Err(formats::Error::NotFound(_)) => Ok(None),
            Err(error) => Err(failed(error)),
        }
    }

    fn register(&self, subject: &str, kind: Kind, text: &str) -> Result<(i32, Arc<Schema>)> {
        let choice =
            SchemaChoice::Lookup(Definition { kind, schema: text.to_owned(), references: Vec::new() });
        let found = self.waiting().resolve(subject, &choice).map_err(failed)?;
        Ok((found.id, found.codec.schema.clone()))
    }
}

pub(crate) fn failed(error: formats::Error) -> Error {
    if matches!(error, formats::Error::Unavailable(_)) {
        Error::server(error.to_string())
    } else {
        Error::statement(error.to_string())
    }
}

fn refused(error: registry::Error) -> Error {
    Error::statement(error.message)
}

/// Retries for an unknown id: a record can arrive just before its schema reaches this server's registry.
const TRIES: u32 = 20;

/// No more than this many waits fail in [`FAILURE_VALIDITY`], however many ids the records make up.
const FAILED_WAITS_MAX: usize = 100;
const FAILURE_VALIDITY: Duration = Duration::from_secs(30);

impl Local {
    /// Waits briefly for a schema that another server may just have registered, but not again for every record that
    /// has it. `is_expected` tells whether the schema is still missing and may yet arrive.
    fn wait_for(&self, id: &str, is_expected: impl Fn() -> bool) {
        if !is_expected() {
            return;
        }

        let mut failed = self.1.lock();
        failed.retain(|_, at| at.elapsed() < FAILURE_VALIDITY);
        if failed.len() >= FAILED_WAITS_MAX || failed.contains_key(id) {
            return;
        }
        drop(failed);

        let wait = || {
            for _ in 0..TRIES {
                if !is_expected() {
                    break;
                }
                std::thread::sleep(Duration::from_millis(10));
            }
        };
        service_runtime::blocking::off_workers(wait);
        if is_expected() {
            self.1.lock().insert(id.to_owned(), Instant::now());
        }
    }
}

impl Schemas for Local {
    fn id_of_guid(&self, guid: &str) -> Result<i32> {
        let find = || self.0.read(|registry| registry.id_of_guid(guid));
        self.wait_for(guid, || find().is_none());
        find().ok_or_else(|| unknown_guid(guid))
    }

    fn subjects_of(&self, id: i32) -> Result<Vec<String>> {
        Ok(self.0.read(|registry| registry.subjects_of(id)))
    }

    fn schema(&self, id: i32) -> Result<Arc<Schema>> {
        let is_near = || self.0.read(|registry| (1..=100).contains(&id.saturating_sub(registry.last_id())));
        self.wait_for(&id.to_string(), is_near);
        let found = self.0.read(|registry| registry.parse(registry.schema(id)?));
        found.map(Arc::new).map_err(|error| Error::statement(format!("schema id {id}: {error}")))
    }

    fn latest(&self, subject: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        self.0.read(|registry| {
            let Some(found) = registry.latest(subject) else { return Ok(None) };
            let schema = registry.parse(&found.definition).map_err(refused)?;
            Ok(Some((found.id, Arc::new(schema))))
        })
    }

    fn register(&self, subject: &str, kind: Kind, text: &str) -> Result<(i32, Arc<Schema>)> {
        let definition = Definition { kind, schema: text.to_owned(), references: Vec::new() };
        let id = self.0.read(|registry| registry.id_of(subject, &definition)).map_err(refused)?;
        Ok((id, self.schema(id)?))
    }
}

/// Registers the schemas of a source. A declared source leaves an existing subject alone, unless SQL `writes` columns that the
/// subject's newest schema lacks.
pub(crate) async fn register(registry: &Registry, source: &Source, writes: bool) -> Result<()> {
    for is_key in [true, false] {
        let Some((kind, schema)) = definition(source, is_key)? else { continue };
        let existing = source.schemas.0.current(&subject(&source.topic, is_key))?;
        if !source.is_filled_by_query
            && existing.is_some_and(|(_, existing)| !writes || covers(source, is_key, &existing))
        {
            continue;
        }
        let wanted = Definition { kind, schema, references: Vec::new() };
        registry.register(&subject(&source.topic, is_key), wanted).await?;
    }
    Ok(())
}

/// Soft-deletes the subjects of a source whose topic is deleted.
pub(crate) async fn delete(registry: &Registry, source: &Source) -> Result<()> {
    for (encoding, is_key) in [(&source.key, true), (&source.value, false)] {
        if encoding.format.registers().is_some() {
            registry.delete_subject(&subject(&source.topic, is_key)).await?;
        }
    }
    Ok(())
}
