//! Limits the schemas that decode a source's records to those that its owner may read in the registry.
//!
//! A record names its schema by an id, and any producer can choose that. The decoded values and the errors show the schema.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base::sync::Mutex;
use http_server::{Caller, Operation};
use registry::{Kind, Schema, topic_of};
use service_runtime::blocking::off_workers;
use tokio::runtime::Handle;

use super::owners::Owners;
use crate::error::{Error, Result};
use crate::ksql::engine::Owner;
use crate::record_formats::schema_registry::{Schemas, SchemasRef};

/// How long a record waits while the ACLs cannot be read, because an error skips it.
const ACL_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long the refusal of a schema id is remembered, so that the id is not checked again for each record that has it.
const REFUSAL_VALIDITY: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct SchemaAccess {
    pub(crate) owners: Arc<Owners>,
    pub(crate) runtime: Handle,
}

impl SchemaAccess {
    /// The registry for the sources of this owner.
    pub(crate) fn restrict(&self, schemas: SchemasRef, owner: Option<&Owner>) -> SchemasRef {
        let Some(owner) = owner.cloned() else { return schemas };
        let (access, refused) = (self.clone(), Arc::default());
        SchemasRef(Arc::new(Restricted { schemas, access, owner, topic: None, refused }))
    }

    /// Reads the owner's ACLs on the runtime, with retries, and blocks this thread until that is done.
    fn permissions(&self, owner: &Owner) -> Result<Caller> {
        let (sender, receiver) = std::sync::mpsc::channel();
        let owners = self.owners.clone();
        let owner = owner.clone();
        let started = Instant::now();
        self.runtime.spawn(async move {
            loop {
                match owners.permissions(&owner).await {
                    Err(_) if started.elapsed() < ACL_TIMEOUT => tokio::time::sleep(RETRY_DELAY).await,
                    outcome => break drop(sender.send(outcome)),
                }
            }
        });

        let received = off_workers(|| receiver.recv_timeout(2 * ACL_TIMEOUT));
        received.map_err(|_| Error::server("the ACLs were not read in time"))?
    }
}

/// A registry that returns only the schemas which an owner may read.
#[derive(Clone)]
struct Restricted {
    schemas: SchemasRef,
    access: SchemaAccess,
    owner: Owner,
    /// The topic whose records are decoded. Without a topic, the ids come from a statement, which is authorized
    /// separately.
    topic: Option<String>,
    /// When each schema id was refused. See [`REFUSAL_VALIDITY`].
    refused: Arc<Mutex<HashMap<i32, Instant>>>,
}

impl Restricted {
    /// The topic's own schemas need no ACL, so that other readers do not depend on the owner for them.
    fn allows(&self, id: i32, topic: &str) -> Result<bool> {
        let subjects = self.schemas.0.subjects_of(id)?;
        if subjects.iter().any(|subject| topic_of(subject) == topic) {
            return Ok(true);
        }
        let owner = self.access.permissions(&self.owner)?;
        Ok(owner.allows_on_cluster(Operation::Alter)
            || subjects.iter().any(|subject| owner.sees_topic(topic_of(subject))))
    }
}

impl Schemas for Restricted {
    fn schema(&self, id: i32) -> Result<Arc<Schema>> {
        let schema = self.schemas.0.schema(id)?;
        let Some(topic) = self.topic.as_ref().filter(|_| self.access.owners.has_acls()) else {
            return Ok(schema);
        };

        let refused = || self.refused.lock();
        refused().retain(|_, at| at.elapsed() < REFUSAL_VALIDITY);
        if !refused().contains_key(&id) && self.allows(id, topic)? {
            return Ok(schema);
        }
        refused().entry(id).or_insert_with(Instant::now);
        Err(Error::statement(format!(
            "schema id {id}: {} needs DESCRIBE on the topic of a subject that has it",
            self.owner.principal
        )))
    }

    fn id_of_guid(&self, guid: &str) -> Result<i32> {
        self.schemas.0.id_of_guid(guid)
    }

    fn latest(&self, subject: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        self.schemas.0.latest(subject)
    }

    fn current(&self, subject: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        self.schemas.0.current(subject)
    }

    fn register(&self, subject: &str, kind: Kind, text: &str) -> Result<(i32, Arc<Schema>)> {
        self.schemas.0.register(subject, kind, text)
    }

    fn for_records(&self, subject: &str) -> Option<SchemasRef> {
        let topic = Some(topic_of(subject).to_owned());
        Some(SchemasRef(Arc::new(Self { topic, refused: Arc::default(), ..self.clone() })))
    }
}
