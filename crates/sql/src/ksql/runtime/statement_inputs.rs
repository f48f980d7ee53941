//! The external inputs of a statement: the latest schema ids and the partition counts of topics.
//!
//! The inputs are stored with the statement in the command topic, so that every server replays it identically.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::sync::Mutex;
use registry::{Kind, Schema};

use crate::error::Result;
use crate::record_formats::schema_registry::{Schemas, SchemasRef};

/// The latest schema id of each subject, if it had one.
pub(crate) type Subjects = BTreeMap<String, Option<i32>>;

/// A registry wrapper that records lookups, and returns the recorded result when one is repeated.
pub(crate) struct Facts {
    inner: SchemasRef,
    subjects: Mutex<Subjects>,
}

impl Facts {
    pub(crate) fn new(inner: &SchemasRef, subjects: Subjects) -> Arc<Self> {
        Arc::new(Self { inner: inner.clone(), subjects: Mutex::new(subjects) })
    }

    pub(crate) fn subjects(&self) -> Subjects {
        self.subjects.lock().clone()
    }
}

impl Schemas for Facts {
    fn schema(&self, id: i32) -> Result<Arc<Schema>> {
        self.inner.0.schema(id)
    }

    fn id_of_guid(&self, guid: &str) -> Result<i32> {
        self.inner.0.id_of_guid(guid)
    }

    fn latest(&self, subject: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        let known = self.subjects.lock().get(subject).copied();
        match known {
            Some(None) => Ok(None),
            Some(Some(id)) => Ok(Some((id, self.inner.0.schema(id)?))),
            None => {
                let found = self.inner.0.latest(subject)?;
                let id = found.as_ref().map(|(id, _)| *id);
                self.subjects.lock().insert(subject.to_owned(), id);
                Ok(found)
            }
        }
    }

    fn subjects_of(&self, id: i32) -> Result<Vec<String>> {
        self.inner.0.subjects_of(id)
    }

    fn current(&self, subject: &str) -> Result<Option<(i32, Arc<Schema>)>> {
        self.inner.0.latest(subject)
    }

    fn register(&self, subject: &str, kind: Kind, text: &str) -> Result<(i32, Arc<Schema>)> {
        self.inner.0.register(subject, kind, text)
    }
}
