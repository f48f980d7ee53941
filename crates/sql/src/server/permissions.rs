//! The ACLs of a topic apply to the streams and tables over it.
//!
//! Queries run with the server's own Kafka login, so a statement is checked against its caller's ACLs before it runs. A source that
//! the caller may not describe is refused like one that does not exist.
//!
//! Invariant: what a statement changes is checked again on its effects, in the state that it is applied to.

use http_server::Operation::{self, Alter, Create, Delete, Describe, DescribeConfigs, Read, Write};
use http_server::{Caller, Denied, ResourceType};

use super::session::Session;
use super::{Server, internal_topics, owners, topics};
use crate::error::Error;
use crate::ksql::engine::{Effect, Engine};
use crate::settings::property_validation::bare;
use crate::settings::{Properties, With, limits};
use crate::syntax::statement::{Assert, Query, Settings, Show, Statement};

/// Why a statement does not run.
pub(crate) enum Rejection {
    Denied(Denied),
    Invalid(Error),
    /// An error of standard SQL, with its SQLSTATE.
    Coded(&'static str, Error),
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
    pub(crate) fn into_error(self) -> Error {
        match self {
            Self::Denied(denied) => Error::statement(denied.to_string()),
            Self::Invalid(error) | Self::Coded(_, error) => error,
        }
    }
}

/// Checks that the caller may write the dead letter topic that the session's properties name.
fn authorize_properties(session: &Session) -> Result<(), Denied> {
    let mut topics = session.properties.iter().filter(|(name, _)| bare(name) == owners::DEAD_LETTER_TOPIC);
    topics.try_for_each(|(_, topic)| session.caller.topic(Write, topic))
}

/// Checks a query against the engine that will plan it.
pub(crate) fn authorize_query(query: &Query, engine: &Engine, session: &Session) -> Result<(), Denied> {
    authorize_properties(session)?;
    Checker { session, engine }.query(query)
}

/// Checks the ACLs of a session against the sources and queries of one engine.
struct Checker<'a> {
    session: &'a Session,
    engine: &'a Engine,
}

impl Server {
    /// Checks what a statement names. [`Self::check_creation`] follows for the topic that it declares.
    pub(crate) fn authorize(&self, statement: &Statement, session: &Session) -> Result<(), Denied> {
        if !session.caller.is_restricted() {
            return Ok(());
        }
        authorize_properties(session)?;
        self.read(|state| Checker { session, engine: &state.engine }.statement(statement))
    }

    /// Returns the query that a TERMINATE names, if its owner may no longer read an input that the caller may delete. Otherwise a
    /// former reader could keep that source from being dropped.
    pub(crate) async fn revoked_reader(
        &self,
        statement: &Statement,
        session: &Session,
    ) -> Result<Option<String>, Error> {
        let Statement::Terminate(Some(id)) = statement else { return Ok(None) };
        let query = self.read(|state| state.engine.queries.get(id).cloned());
        let Some((query, owner)) = query.as_ref().and_then(|query| Some((query, query.owner.as_ref()?)))
        else {
            return Ok(None);
        };

        if session.owns(query) || session.caller.allows(Delete, ResourceType::Topic, &query.sink.topic) {
            return Ok(None);
        }

        let reader = self.0.owners.permissions(owner).await?;
        let is_revoked = |topic: &str| {
            session.caller.allows(Delete, ResourceType::Topic, topic)
                && !reader.allows(Read, ResourceType::Topic, topic)
        };
        Ok(query.planned.reads.iter().any(|source| is_revoked(&source.topic)).then(|| id.clone()))
    }

    /// Like [`Self::authorize`], for one source.
    pub(crate) fn authorize_source(
        &self,
        session: &Session,
        operation: Operation,
        name: &str,
    ) -> Result<(), Denied> {
        self.read(|state| Checker { session, engine: &state.engine }.source(operation, name))
    }

    /// Checks the topic that a statement or request is about to write.
    pub(crate) fn authorize_write(&self, caller: &Caller, topic: &str) -> Result<(), Rejection> {
        caller.topic(Write, topic)?;
        Ok(self.0.read_only.check(topic)?)
    }

    /// Checks a statement by what it does to the engine. `before` and `after` are the engine without and with the
    /// statement.
    pub(crate) fn authorize_effects(
        &self,
        statement: &Statement,
        session: &Session,
        (before, after): (&Engine, &Engine),
        effects: &[Effect],
    ) -> Result<(), Rejection> {
        let caller = &session.caller;
        Checker { session, engine: before }.statement(statement)?;
        for effect in effects {
            match effect {
                Effect::Created(source) => caller.topic(Read, &source.topic)?,
                Effect::Dropped { source, delete_topic: true } => {
                    caller.topic(Delete, &source.topic)?;
                    self.0.read_only.check(&source.topic)?;
                }
                Effect::Started(id) => {
                    let query = &after.queries[id];
                    for (operation, topic) in owners::needs(query) {
                        match operation {
                            Write => self.authorize_write(caller, topic)?,
                            _ => caller.topic(operation, topic)?,
                        }
                    }

                    // This is no permission: it refuses a query whose names cannot become those of its group, stores
                    // and topics.
                    let application = internal_topics::application(&self.0.options.service_id, id);
                    internal_topics::check_names(&application, &query.planned)?;
                    check_query_count(session, before, after)?;
                }

                // The check of the statement itself covers the other effects.
                _ => {}
            }
        }
        Ok(())
    }

    /// Returns whether a topic that a statement declares or writes has to be created, and checks that it may be.
    pub(crate) async fn check_creation(&self, caller: &Caller, topic: &str) -> Result<bool, Rejection> {
        if topics::describe(&self.0.admin, topic).await?.is_some() {
            return Ok(false);
        }
        if !caller.allows_on_cluster(Create) {
            caller.topic(Create, topic)?;
        }
        self.0.read_only.check(topic)?;
        Ok(true)
    }

    /// Checks the dead letter topic of a query as if the caller created it, because the first dead letter may create
    /// the topic with the server's login.
    pub(crate) async fn check_dead_letter_topic(
        &self,
        caller: &Caller,
        properties: &Properties,
    ) -> Result<(), Rejection> {
        let Some(topic) = properties.get(owners::DEAD_LETTER_TOPIC) else { return Ok(()) };
        if !internal_topics::is_topic_name(topic) {
            let name = owners::DEAD_LETTER_TOPIC;
            return Err(Error::statement(format!("{name}: {topic:?} is not a valid topic name.")).into());
        }
        self.0.read_only.check(topic)?;
        self.check_creation(caller, topic).await.map(drop)
    }
}

/// Enforces the limit of persistent queries per user. A user that is over the limit can still replace a query.
fn check_query_count(session: &Session, before: &Engine, after: &Engine) -> Result<(), Error> {
    let count = |engine: &Engine| engine.queries.values().filter(|query| session.owns(query)).count() as u64;
    let limit = before.properties.limit(limits::USER_PERSISTENT);
    if count(after) > limit.max(count(before)) && !session.caller.allows_on_cluster(Alter) {
        return Err(Error::statement(format!(
            "You may own at most {limit} persistent queries ({}). Terminate one of them.",
            limits::USER_PERSISTENT.0
        )));
    }
    Ok(())
}

impl Checker<'_> {
    /// Checks that the session's caller has the permissions that a statement needs. Any statement that is not listed
    /// needs Alter on the cluster.
    fn statement(&self, statement: &Statement) -> Result<(), Denied> {
        let caller = &self.session.caller;
        match statement {
            Statement::Create(create) => {
                if create.or_replace && self.engine.catalog.sources.contains_key(&create.name) {
                    self.control_source(&create.name)?;
                    self.control_writers(&create.name)?;
                }

                // The WITH clause needs permissions too, because columns are inferred from the topic's schemas, or
                // from any schema by its id. A query writes the topic, and a declared source reads it.
                self.settings(&create.settings, if create.query.is_some() { Write } else { Read })?;
                create.query.iter().try_for_each(|query| self.query(query))
            }
            Statement::Drop { name, if_exists: true, .. }
                if !self.engine.catalog.sources.contains_key(name) =>
            {
                Ok(())
            }
            Statement::Drop { name, delete_topic, .. } => {
                if *delete_topic { self.source(Delete, name) } else { self.control_source(name) }?;
                self.control_writers(name)
            }
            Statement::Alter { name, .. } => self.control_source(name),
            Statement::InsertValues { target, .. } => self.source(Write, target),
            Statement::InsertSelect { target, query, .. } => {
                self.source(Write, target).and_then(|()| self.query(query))
            }
            Statement::Select(query) => self.query(query),
            Statement::Explain(inner) => self.statement(inner),
            Statement::Describe { name, .. } => self.source(Describe, name),
            Statement::Print { topic, .. } => caller.topic(Read, topic),
            Statement::Assert { what: Assert::Topic { topic, .. }, .. } => caller.topic(Describe, topic),
            Statement::ExplainQuery(id) => self.running(Describe, id),

            // `revoked_reader` is a query whose owner may no longer read an input that the caller may delete.
            Statement::Terminate(id @ Some(_)) if *id == self.session.revoked_reader => Ok(()),
            Statement::Terminate(Some(id)) | Statement::Pause(Some(id)) | Statement::Resume(Some(id)) => {
                self.running(Alter, id)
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
            Some(source) if self.session.caller.sees_topic(&source.topic) => {
                self.session.caller.topic(operation, &source.topic)
            }
            Some(source) => self.session.caller.topic(operation, &source.topic).map_err(|_| hidden()),
            // The planner's error would suggest the names of other sources.
            None if self.session.caller.allows_on_cluster(Describe) => Ok(()),
            None => Err(hidden()),
        }
    }

    /// Changing or dropping a source is for its owner, and for users that may alter or delete its topic.
    fn control_source(&self, name: &str) -> Result<(), Denied> {
        let owner = self.engine.source_owners.get(name).map(|owner| &owner.principal);
        let topic = self.engine.catalog.sources.get(name).map(|source| &source.topic);
        if self.session.user.as_ref().is_some_and(|user| Some(&user.principal) == owner)
            || topic.is_some_and(|topic| self.may_delete(topic))
        {
            return Ok(());
        }
        self.source(Alter, name)
    }

    /// Dropping or replacing a source ends the queries that write it.
    fn control_writers(&self, name: &str) -> Result<(), Denied> {
        let mut writers = self.engine.queries.values().filter(|query| query.sink.name == name);
        writers.try_for_each(|query| self.running(Alter, &query.id))
    }

    fn may_delete(&self, topic: &str) -> bool {
        self.session.caller.allows(Delete, ResourceType::Topic, topic)
    }

    fn query(&self, query: &Query) -> Result<(), Denied> {
        query.sources().into_iter().try_for_each(|name| self.source(Read, name))
    }

    /// Checks a WITH clause, because columns are inferred from the topic's schemas, or from any schema by its id.
    fn settings(&self, settings: &Settings, operation: Operation) -> Result<(), Denied> {
        // The planner refuses a clause that cannot be read before it uses any of it.
        let with = With::read(settings).unwrap_or_default();
        with.text("KAFKA_TOPIC").iter().try_for_each(|topic| self.session.caller.topic(operation, topic))?;
        match with.text("KEY_SCHEMA_ID").or(with.text("VALUE_SCHEMA_ID")) {
            Some(_) => self.session.caller.cluster(Describe),
            None => Ok(()),
        }
    }

    /// Checks an operation on the persistent query `id`.
    fn running(&self, operation: Operation, id: &str) -> Result<(), Denied> {
        match self.engine.queries.get(id) {
            Some(query) if self.session.owns(query) || self.may_delete(&query.sink.topic) => Ok(()),
            Some(query) if self.session.caller.sees_topic(&query.sink.topic) => {
                self.session.caller.topic(operation, &query.sink.topic)
            }
            _ => self.session.caller.cluster(if operation == Describe { Describe } else { Alter }),
        }
    }
}
