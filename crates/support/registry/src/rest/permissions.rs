//! The ACLs of a topic apply to its subjects.
//!
//! `T-key` and `T-value` belong to the topic `T`, in any context. Any other subject is checked as a topic of its own name.

use http_server::Operation;

use super::request::Call;
use crate::error::Result;
use crate::registry::Registry;
use crate::subject_context::{split, topic_of};

impl Call {
    pub(super) fn sees(&self, subject: &str) -> bool {
        self.caller.sees_topic(topic_of(subject))
    }

    pub(super) fn check(&self, operation: Operation, subject: &str) -> Result<()> {
        Ok(self.caller.topic(operation, topic_of(subject))?)
    }

    /// Returns the subject of the path, after its alias, if the operation is allowed on it.
    pub(super) fn subject(&self, registry: &Registry, operation: Operation) -> Result<String> {
        let subject = registry.resolve(&self.in_context("subject"));
        self.check(operation, &subject).map(|()| subject)
    }

    /// Refuses an unauthorized change before it reaches the journal, which would write a record even for a refused
    /// change.
    pub(super) fn check_change(&self, operation: Operation) -> Result<()> {
        self.registry.read(|registry| self.subject(registry, operation)).map(drop)
    }

    /// Checks an operation on a config or mode. Every user may read those of the registry and of contexts.
    pub(super) fn check_scope(&self, operation: Operation) -> Result<()> {
        match self.scope().filter(|scope| !split(scope).1.is_empty()) {
            Some(subject) => self.check(operation, &subject),
            None if operation == Operation::Describe => Ok(()),
            None => Ok(self.caller.cluster(operation)?),
        }
    }

    /// All subjects share the ids, so choosing one needs a permission on the cluster.
    pub(super) fn check_ids(&self) -> Result<()> {
        Ok(self.caller.cluster(Operation::AlterConfigs)?)
    }
}
