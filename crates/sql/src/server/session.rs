//! Executes the statements of a request in order.

use std::collections::BTreeMap;

use serde_json::Value as Json;
use service::http::{Caller, Operation, ResourceType};

use super::command_replay::{Entry, FORMAT, Outcome, State};
use super::permissions::Rejection;
use super::{
    Server, entities, headless, internal_topics, persistent_queries, schema_registry, topics, unreachable,
};
use crate::engine::{Effect, Engine};
use crate::error::{Error, Result};
use crate::functions::user_defined::Function;
use crate::settings::property_validation;
use crate::syntax::statement::Statement;

/// A client's session state. Each request supplies its own.
#[derive(Clone, Debug, Default)]
pub(super) struct Session {
    pub(super) properties: BTreeMap<String, String>,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) caller: Caller,
    /// Additional functions of the client's protocol.
    pub(super) functions: Vec<Function>,
    /// The server executes its own statements.
    pub(super) is_startup: bool,
}

impl Session {
    /// Executes SET or UNSET. Returns a warning if the property has no effect.
    pub(super) fn apply(&mut self, statement: &Statement) -> Result<Option<String>> {
        let (Statement::Set { name, .. } | Statement::Unset(name)) = statement else { return Ok(None) };
        let value = if let Statement::Set { value, .. } = statement { Some(value) } else { None };
        let warning = value.map(|value| property_validation::session(name, value)).transpose()?.flatten();
        self.properties
            .retain(|known, _| property_validation::bare(known) != property_validation::bare(name));
        self.properties.extend(value.map(|value| (name.clone(), value.clone())));
        Ok(warning)
    }

    /// Validates the properties, and logs and returns a warning for each that has no effect.
    pub(super) fn warnings(&self) -> Result<Vec<String>> {
        let warnings = self
            .properties
            .iter()
            .filter_map(|(name, value)| property_validation::session(name, value).transpose());
        warnings.map(|warning| warning.inspect(|warning| tracing::warn!("{warning}"))).collect()
    }
}

/// The error of a statement, with the responses to the statements before it.
pub(super) struct Refused {
    pub(super) error: Rejection,
    pub(super) statement: String,
    pub(super) before: Vec<Json>,
}

impl Server {
    /// The engine as this session sees it.
    pub(super) fn engine(&self, session: &Session) -> Engine {
        let mut engine = self.read(|state| state.engine.clone());
        engine.properties.overlay(session.properties.clone());
        engine.variables.extend(session.variables.clone());
        for Function(function) in &session.functions {
            engine.catalog.functions.entry(function.name.clone()).or_insert_with(|| function.clone());
        }
        engine
    }

    /// Executes all statements of a script.
    pub(super) async fn execute(&self, sql: &str, session: &mut Session) -> Result<Vec<Json>, Refused> {
        let whole =
            |error: Error| Refused { error: error.into(), statement: sql.to_owned(), before: Vec::new() };
        let statements = self.engine(session).prepare(sql).map_err(whole)?;
        let mut warnings = session.warnings().map_err(whole)?;
        let mut answers = Vec::new();
        for (statement, text) in statements {
            match self.one(&statement, &text, session, &mut warnings).await {
                Ok(answer) => answers.extend(answer),
                Err(error) => return Err(Refused { error, statement: text, before: answers }),
            }
        }
        if let Some(last) = answers.last_mut().and_then(|last| last["warnings"].as_array_mut()) {
            last.extend(warnings.iter().map(|message| serde_json::json!({ "message": message })));
        }
        Ok(answers)
    }

    async fn one(
        &self,
        statement: &Statement,
        text: &str,
        session: &mut Session,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Json>, Rejection> {
        // The id of a push query is known only to its client.
        if let Statement::Terminate(Some(id)) = statement
            && self.0.clients.remove(id)
        {
            let outcome = Outcome { message: String::new(), query: Some(id.clone()) };
            return Ok(Some(entities::status(statement, text, &outcome)));
        }
        if let Statement::Explain(inner) = statement
            && let Statement::Select(query) = &**inner
        {
            return Ok(Some(entities::explained(&self.explain(query, session).await?, text, session)));
        }
        self.authorize(statement, session)?;
        if let Statement::AlterSystem { name, value } = statement {
            warnings.extend(property_validation::session(name, value)?);
        }
        match statement {
            Statement::Set { .. } | Statement::Unset(_) => warnings.extend(session.apply(statement)?),
            Statement::Define { name, value } => drop(session.variables.insert(name.clone(), value.clone())),
            Statement::Undefine(name) => drop(session.variables.remove(name)),
            Statement::InsertValues { target, .. } => {
                let mut engine = self.engine(session);
                schema_registry::register(
                    &self.0.registry,
                    crate::insert_values::target(&engine.catalog, target)?,
                    true,
                )
                .await?;
                let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
                let now = now.map_or(0, |now| now.as_millis() as i64);
                if let Effect::Insert(record) = engine.execute(statement, text, now)? {
                    self.insert(record).await?;
                }
            }
            Statement::Create(_)
            | Statement::CreateType { .. }
            | Statement::DropType { .. }
            | Statement::CreateFunction(_)
            | Statement::DropFunction { .. }
            | Statement::AlterSystem { .. }
            | Statement::Drop { .. }
            | Statement::Alter { .. }
            | Statement::InsertSelect { .. }
            | Statement::Terminate(_)
            | Statement::Pause(_)
            | Statement::Resume(_) => {
                let outcome = self.change(statement, text, session).await?;
                return Ok(Some(entities::status(statement, text, &outcome)));
            }
            other => return Ok(Some(entities::answer(self, other, text, session).await?)),
        }
        Ok(None)
    }

    /// Produces a record and waits for its acknowledgement.
    async fn insert(&self, record: client::Record) -> Result<()> {
        let delivery = self.0.producer.send(record).await.map_err(unreachable)?;
        delivery.await.map(drop).map_err(unreachable)
    }

    /// Executes a statement through the command topic, so that it applies to all servers.
    async fn change(
        &self,
        statement: &Statement,
        text: &str,
        session: &Session,
    ) -> Result<Outcome, Rejection> {
        if self.queries_file().is_some() && !session.is_startup {
            return Err(Error::statement(format!(
                "This server runs the statements of {}, and accepts no others.",
                headless::PROPERTY
            ))
            .into());
        }
        let mut entry = Entry {
            format: FORMAT,
            sql: text.to_owned(),
            properties: session.properties.clone(),
            ..Entry::default()
        };
        // Topics and schemas must exist before the statement is written.
        let ((engine, effects), before) = self
            .read(|state| Ok::<_, Error>((state.attempt_new(&mut entry)?, state.engine.queries.clone())))?;
        let mut dropped = None;
        for effect in &effects {
            let (source, query) = match effect {
                Effect::Created(source) => (source, None),
                Effect::Started(id) => (&engine.queries[id].sink, Some(&engine.queries[id])),
                Effect::Dropped { source, delete_topic, .. } => {
                    dropped = Some((source, *delete_topic));
                    continue;
                }
                _ => continue,
            };
            self.check_topic_of(&session.caller, source, query.is_some()).await?;
            let window = if let Statement::Create(create) = statement {
                create.query.as_ref().and_then(|query| query.window)
            } else {
                None
            };
            let retention = match (
                window.and_then(|window| window.retention),
                query.and_then(|query| query.planned.reads.first()),
            ) {
                (None, Some(input)) => topics::config(&self.0.admin, &input.topic, "retention.ms")
                    .await
                    .ok()
                    .and_then(|ms| ms.parse().ok()),
                (retention, _) => retention,
            };
            let names_partitions = matches!(statement, Statement::Create(create) if create.settings.iter().any(|(name, _)| name == "PARTITIONS"));
            let partitions = topics::ensure(&self.0.admin, source, names_partitions, retention).await?;
            entry.partitions.insert(source.topic.clone(), partitions);
            if session.caller.allows(Operation::Write, ResourceType::Topic, &source.topic) {
                schema_registry::register(&self.0.registry, source, query.is_some()).await?;
            }
            if let Some(query) = query
                .filter(|query| !before.contains_key(&query.id) && !query.properties.starts_at_earliest())
            {
                persistent_queries::skip_history(
                    &self.0.options,
                    &internal_topics::application(&self.0.options.service_id, &query.id),
                    &query.planned,
                    false,
                )
                .await?;
            }
        }
        let is_new =
            |state: &State| match session.is_startup && headless::is_in_effect(statement, &state.engine) {
                true => Err(Error::statement("Another server has just executed this statement.")),
                false => Ok(()),
            };
        let outcome = self.0.statements.write(&entry, is_new).await?;
        let terminated: Vec<_> =
            before.values().filter(|query| !engine.queries.contains_key(&query.id)).collect();
        if !terminated.is_empty() {
            self.0.queries.wait_for_stop(self.read(|state| *state.changes().borrow())).await;
        }
        for query in terminated {
            let service_id = &self.0.options.service_id;
            persistent_queries::delete_group(
                &self.0.admin,
                &internal_topics::application(service_id, &query.id),
            )
            .await;
            let topics =
                self.read(|state| internal_topics::obsolete_topics(service_id, query, &state.engine));
            persistent_queries::delete_internal_topics(&self.0.admin, &topics).await;
        }
        if let Some((source, true)) = dropped {
            topics::delete(&self.0.admin, std::slice::from_ref(&source.topic)).await?;
            schema_registry::delete(&self.0.registry, source).await?;
        }
        Ok(outcome)
    }
}
