//! Authorizes lookups by schema id or GUID: the caller needs Describe on a subject that has or had the schema.

use http_server::{Caller, Operation};

use super::{Registry, Stored};
use crate::error::{Error, Result};
use crate::subject_context::{split, topic_of};

impl Registry {
    pub(crate) fn check_id(&self, caller: &Caller, id: i32, context: &str) -> Result<()> {
        let is_visible = || {
            self.subjects.iter().any(|(subject, versions)| {
                split(subject).0 == context
                    && versions.values().any(|version| version.id == id)
                    && caller.sees_topic(topic_of(subject))
            })
        };
        if !caller.allows_on_cluster(Operation::Alter) && !is_visible() {
            return Err(denied(&format!("schema {id}")));
        }
        Ok(())
    }

    /// Returns the id, context and schema of each schema with this GUID that the caller may read.
    pub(crate) fn visible_guid(&self, caller: &Caller, guid: &str) -> Vec<(i32, &str, &Stored)> {
        self.with_guid(guid).filter(|(id, context, _)| self.check_id(caller, *id, context).is_ok()).collect()
    }
}

/// Checks that the caller may learn that a GUID is unknown. A GUID is a hash, so learning whether one exists would
/// confirm a guess about another user's schema.
pub(crate) fn check_unknown_guid(caller: &Caller) -> Result<()> {
    if caller.allows_on_cluster(Operation::Alter) { Ok(()) } else { Err(denied("a schema with this GUID")) }
}

fn denied(schema: &str) -> Error {
    Error::new(
        40301,
        format!("Not authorized: this needs DESCRIBE on the topic of a subject that has {schema}."),
    )
}
