//! The ACLs of a topic apply to the streams and tables over it.
//!
//! Queries run with the server's own Kafka login, so a statement is checked against its caller's ACLs before it runs. A source that
//! the caller may not describe is refused like one that does not exist.

use service::http::Operation::{self, Alter, Create, Delete, Describe, DescribeConfigs, Read, Write};
use service::http::{Caller, Denied};

use super::session::Session;
use super::{Server, topics};
use crate::catalog::Source;
use crate::engine::Engine;
use crate::error::Error;
use crate::settings::property_validation::bare;
use crate::syntax::statement::{Assert, Query, Settings, Show, Statement};

/// Why a statement does not run.
pub(super) enum Rejection {
    Denied(Denied),
    Invalid(Error),
}

impl std::convert::From<Denied> for Rejection {
    fn from(denied: Denied) -> Self {
        Self::Denied(denied)
    }
}

impl std::convert::From<Error> for Rejection {
    fn from(error: Error) -> Self {
        Self::Invalid(error)
    }
}

impl Rejection {
    pub(super) fn into_error(self) -> Error {
        match self {
            Self::Denied(denied) => Error::statement(denied.to_string()),
            Self::Invalid(error) => error,
        }
    }
}

fn authorize_properties(session: &Session) -> Result<(), Denied> {
    let mut topics =
        session.properties.iter().filter(|(name, _)| bare(name) == "errors.dead.letter.queue.topic.name");
    topics.try_for_each(|(_, topic)| session.caller.topic(Write, topic))
}

/// Checks a query against the engine that will plan it.
pub(super) fn authorize_query(query: &Query, engine: &Engine, session: &Session) -> Result<(), Denied> {
    authorize_properties(session)?;
    Checker { caller: &session.caller, engine }.query(query)
}

struct Checker<'a> {
    caller: &'a Caller,
    engine: &'a Engine,
}

impl Server {
    /// Checks what a statement names. [`Self::check_topic_of`] follows for the topic that it declares.
    pub(super) fn authorize(&self, statement: &Statement, session: &Session) -> Result<(), Denied> {
        if !session.caller.is_restricted() {
            return Ok(());
        }
        authorize_properties(session)?;
        self.read(|state| Checker { caller: &session.caller, engine: &state.engine }.statement(statement))
    }

    /// Like [`Self::authorize`], for one source.
    pub(super) fn authorize_source(
        &self,
        caller: &Caller,
        operation: Operation,
        name: &str,
    ) -> Result<(), Denied> {
        self.read(|state| Checker { caller, engine: &state.engine }.source(operation, name))
    }

    /// Checks the topic of a new source, which may have to be created.
    pub(super) async fn check_topic_of(
        &self,
        caller: &Caller,
        source: &Source,
        is_written: bool,
    ) -> Result<(), Rejection> {
        caller.topic(if is_written { Write } else { Read }, &source.topic)?;
        if !caller.allows_on_cluster(Create)
            && topics::describe(&self.0.admin, &source.topic).await?.is_none()
        {
            caller.topic(Create, &source.topic)?;
        }
        Ok(())
    }
}

impl Checker<'_> {
    fn statement(&self, statement: &Statement) -> Result<(), Denied> {
        let caller = self.caller;
        match statement {
            Statement::Create(create) => {
                if create.or_replace && self.engine.catalog.sources.contains_key(&create.name) {
                    self.source(Write, &create.name)?;
                }
                self.settings(&create.settings, if create.query.is_some() { Write } else { Read })?;
                create.query.iter().try_for_each(|query| self.query(query))
            }
            Statement::Drop { name, if_exists: true, .. }
                if !self.engine.catalog.sources.contains_key(name) =>
            {
                Ok(())
            }
            Statement::Drop { name, delete_topic, .. } => {
                self.source(if *delete_topic { Delete } else { Write }, name)
            }
            Statement::Alter { name, .. } | Statement::InsertValues { target: name, .. } => {
                self.source(Write, name)
            }
            Statement::InsertSelect { target, query, .. } => {
                self.source(Write, target).and_then(|()| self.query(query))
            }
            Statement::Select(query) => self.query(query),
            Statement::Explain(inner) => self.statement(inner),
            Statement::Describe { name, .. } => self.source(Describe, name),
            Statement::Print { topic, .. } => caller.topic(Read, topic),
            Statement::Assert { what: Assert::Topic { topic, .. }, .. } => caller.topic(Describe, topic),
            Statement::ExplainQuery(id) => self.running(Describe, id),
            Statement::Terminate(Some(id)) | Statement::Pause(Some(id)) | Statement::Resume(Some(id)) => {
                self.running(Write, id)
            }
            Statement::CreateType { .. } => caller.cluster(Create),
            Statement::CreateFunction(create) if !create.or_replace => caller.cluster(Create),
            Statement::Show(Show::Properties) => caller.cluster(DescribeConfigs),
            // These lists are filtered, or have nothing of other users.
            Statement::Show(
                Show::Streams { .. }
                | Show::Tables { .. }
                | Show::Topics { .. }
                | Show::Functions
                | Show::Variables,
            )
            | Statement::DescribeAll { .. }
            | Statement::DescribeFunction(_)
            | Statement::Set { .. }
            | Statement::Unset(_)
            | Statement::Define { .. }
            | Statement::Undefine(_) => Ok(()),
            Statement::Show(_) | Statement::DescribeConnector(_) | Statement::Assert { .. } => {
                caller.cluster(Describe)
            }
            _ => caller.cluster(Alter),
        }
    }

    fn source(&self, operation: Operation, name: &str) -> Result<(), Denied> {
        let hidden = || {
            Denied::with_message(format!(
                "{name} does not exist, or you are not authorized to describe its topic."
            ))
        };
        match self.engine.catalog.sources.get(name) {
            Some(source) if self.caller.sees_topic(&source.topic) => {
                self.caller.topic(operation, &source.topic)
            }
            Some(source) => self.caller.topic(operation, &source.topic).map_err(|_| hidden()),
            // The planner's error would suggest the names of other sources.
            None if self.caller.allows_on_cluster(Describe) => Ok(()),
            None => Err(hidden()),
        }
    }

    fn query(&self, query: &Query) -> Result<(), Denied> {
        query.sources().into_iter().try_for_each(|name| self.source(Read, name))
    }

    /// Columns are inferred from the topic's schemas, or from any schema by its id.
    fn settings(&self, settings: &Settings, operation: Operation) -> Result<(), Denied> {
        settings.iter().try_for_each(|(name, value)| match name.as_str() {
            "KAFKA_TOPIC" => self.caller.topic(operation, &value.to_string()),
            name if name.ends_with("SCHEMA_ID") => self.caller.cluster(Describe),
            _ => Ok(()),
        })
    }

    fn running(&self, operation: Operation, id: &str) -> Result<(), Denied> {
        match self.engine.queries.get(id) {
            Some(query) if self.caller.sees_topic(&query.sink.topic) => {
                self.caller.topic(operation, &query.sink.topic)
            }
            _ => self.caller.cluster(if operation == Describe { Describe } else { Alter }),
        }
    }
}
