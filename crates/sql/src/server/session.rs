//! Executes the statements of a request in order.

use std::collections::BTreeMap;
use std::sync::Arc;

use http_server::{Caller, Identity, Operation, ResourceType, StatusCode};
use security::quota::QuotaType;
use serde_json::Value as Json;

use super::audit::Change;
use super::command_replay::{Entry, FORMAT, Outcome};
use super::permissions::Rejection;
use super::undeclared_topics::named_sources;
use super::{Server, internal_topics, schema_registry, topics, unreachable};
use crate::error::{Error, ErrorKind, Result};
use crate::ksql::catalog::Source;
use crate::ksql::engine::{Effect, Engine, Owner, Persistent};
use crate::ksql::runtime::{
    dropped_tables, entities, guarantee, headless, join_backlog, persistent_queries, sink_retention,
    topic_ids,
};
use crate::ksql::user_functions::Function;
use crate::server::throttle::{Quotas, record_size};
use crate::settings::limits::IDLE_TIMEOUT;
use crate::settings::property_validation::EAGER_OUTER_JOIN;
use crate::settings::{With, property_validation, session_limits};
use crate::syntax::statement::{Kind, Statement};

/// The most bytes in the names and values of a session's properties. They are stored with each of its statements.
const PROPERTY_BYTES_MAX: usize = 64 << 10;
/// A request runs no further statement once its responses have this size.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// A client's session state. Each request supplies its own.
#[derive(Clone, Debug, Default)]
pub(crate) struct Session {
    pub(crate) properties: BTreeMap<String, String>,
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) caller: Caller,
    /// `None` on a listener without logins and ACLs.
    pub(crate) user: Option<Owner>,
    /// Additional functions of the client's protocol.
    pub(crate) functions: Vec<Function>,
    /// The server executes its own statements.
    pub(crate) is_startup: bool,
    /// The query of another user that the current statement may terminate. See [`Server::revoked_reader`].
    pub(crate) revoked_reader: Option<String>,
    /// For standard SQL.
    pub(crate) time_zone: crate::standard::TimeZone,
    /// Those of its open transaction.
    pub(crate) definitions: Vec<Definition>,
    /// Whether that transaction may write no table.
    pub(crate) is_read_only: bool,
    /// The offset after its last committed record in each table, by the table's id.
    pub(crate) written: BTreeMap<u64, i64>,
    /// Under REPEATABLE READ, the offsets that each topic had when the transaction first read it.
    pub(crate) snapshot: Option<Arc<base::sync::Mutex<BTreeMap<String, super::topic_scan::Ranges>>>>,
}

/// A statement that changes views, tables or schemas when its transaction commits.
#[derive(Clone, Debug)]
pub(crate) struct Definition {
    /// For the audit log.
    pub(crate) summary: String,
    pub(crate) changes: Vec<crate::views::Change>,
    /// Whether the commit waits until the view that it creates is current.
    pub(crate) waits: bool,
    pub(crate) rows: Option<Arc<WrittenRows>>,
}

/// What one statement writes to a table of standard SQL.
#[derive(Debug)]
pub(crate) struct WrittenRows {
    /// The table's id.
    pub(crate) table: u64,
    pub(crate) records: Vec<client::Record>,
    /// The memory of the records.
    pub(crate) bytes: usize,
    /// The end of the table's topic before an UPDATE or a DELETE read it.
    pub(crate) read_end: Option<i64>,
}

impl Session {
    pub(crate) async fn identify(&mut self, identity: &Identity) -> security::Result<()> {
        let principal = identity.principal().await?;
        self.user = principal.map(|(principal, address)| Owner::new(principal.to_string(), address));
        Ok(())
    }

    pub(crate) fn owns(&self, query: &Persistent) -> bool {
        self.user
            .as_ref()
            .zip(query.owner.as_ref())
            .is_some_and(|(user, owner)| user.principal == owner.principal)
    }

    /// Executes SET or UNSET. Returns a warning if the property has no effect.
    fn apply(&mut self, statement: &Statement) -> Result<Option<String>> {
        let (Statement::Set { name, .. } | Statement::Unset(name)) = statement else { return Ok(None) };
        let value = if let Statement::Set { value, .. } = statement { Some(value) } else { None };
        let warning = value.map(|value| property_validation::session(name, value)).transpose()?.flatten();
        self.properties
            .retain(|known, _| property_validation::bare(known) != property_validation::bare(name));
        self.properties.extend(value.map(|value| (name.clone(), value.clone())));
        Ok(warning)
    }

    /// Validates the properties, and logs and returns a warning for each that has no effect.
    fn warnings(&self) -> Result<Vec<String>> {
        let warnings = self
            .properties
            .iter()
            .filter_map(|(name, value)| property_validation::session(name, value).transpose());
        warnings
            .map(|warning| {
                warning.inspect(|warning| tracing::warn!(warning, "a session has set an unused property"))
            })
            .collect()
    }
}

/// The error of a statement, with the responses to the statements before it.
pub(crate) struct Refused {
    pub(crate) error: Rejection,
    pub(crate) statement: String,
    pub(crate) before: Vec<Json>,
}

impl Server {
    /// The engine as this session sees it.
    pub(crate) fn engine(&self, session: &Session) -> Engine {
        let mut engine = self.read(|state| state.engine.clone());
        let mut properties = session.properties.clone();
        for (name, value) in &mut properties {
            if let Some(maximum) = session_limits::exceeded_maximum(&engine.properties, name, value) {
                *value = maximum.to_string();
            }
        }
        engine.properties.overlay(properties);
        engine.variables.extend(session.variables.clone());
        for Function(function) in &session.functions {
            engine.catalog.functions.entry(function.name.clone()).or_insert_with(|| function.clone());
        }
        engine
    }

    fn check_limits(&self, session: &Session) -> Result<()> {
        if session.properties.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
            > PROPERTY_BYTES_MAX
        {
            return Err(Error::statement(format!(
                "The properties of a session can have at most {PROPERTY_BYTES_MAX} bytes."
            )));
        }
        let mut properties = session.properties.iter().filter(|_| !session.is_startup);
        properties.try_for_each(|(name, value)| {
            let is_administrator = session.caller.allows_on_cluster(Operation::Alter);
            self.read(|state| session_limits::check(&state.engine.properties, name, value, is_administrator))
        })
    }

    fn limit_warning(&self, name: &str, value: &str) -> Option<String> {
        let warning = self.read(|state| {
            let server = &state.engine.properties;
            session_limits::warning(server, name, value)
                .or_else(|| session_limits::pull_warning(server, name, value))
        })?;
        tracing::warn!(warning, "a session has exceeded a maximum");
        Some(warning)
    }

    /// Checks the properties of a session. Returns a warning for each that has no effect or is lowered.
    pub(crate) fn check_properties(&self, session: &Session) -> Result<Vec<String>> {
        self.check_limits(session)?;
        let mut warnings = session.warnings()?;
        warnings
            .extend(session.properties.iter().filter_map(|(name, value)| self.limit_warning(name, value)));
        Ok(warnings)
    }

    /// Executes SET or UNSET. A refused one leaves the session as it was.
    pub(crate) fn set_property(
        &self,
        statement: &Statement,
        session: &mut Session,
    ) -> Result<Option<String>> {
        let before = session.properties.clone();
        let mut warning = session.apply(statement)?;
        if let Statement::Set { name, value } = statement {
            warning = warning.or_else(|| self.limit_warning(name, value));
        }
        self.check_limits(session).inspect_err(|_| session.properties = before).map(|()| warning)
    }

    /// Executes all statements of a script.
    pub(crate) async fn execute(&self, sql: &str, session: &mut Session) -> Result<Vec<Json>, Refused> {
        let whole =
            |error: Error| Refused { error: error.into(), statement: sql.to_owned(), before: Vec::new() };
        let statements = self.engine(session).prepare(sql).map_err(whole)?;
        let mut warnings = self.check_properties(session).map_err(whole)?;
        let (mut answers, mut size) = (Vec::new(), 0);
        for (statement, text) in statements {
            let outcome = match size > RESPONSE_BYTES_MAX {
                true => Err(Error::statement(format!(
                    "The responses so far exceed {RESPONSE_BYTES_MAX} bytes. Send the remaining statements in another request."
                ))
                .into()),
                false => self.audited(&statement, &text, session, &mut warnings).await,
            };
            match outcome {
                Ok(answer) => {
                    size += answer.as_ref().map_or(0, |answer| answer.to_string().len());
                    answers.extend(answer);
                }
                Err(error) => return Err(Refused { error, statement: text, before: answers }),
            }
        }
        if let Some(last) = answers.last_mut().and_then(|last| last["warnings"].as_array_mut()) {
            last.extend(warnings.iter().map(|message| serde_json::json!({ "message": message })));
        }
        Ok(answers)
    }

    async fn audited(
        &self,
        statement: &Statement,
        text: &str,
        session: &mut Session,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Json>, Rejection> {
        let change = self
            .read(|state| session.caller.is_restricted().then(|| Change::of(statement, &state.engine))?);
        let outcome = self.one(statement, text, session, warnings).await;
        let Some(mut change) = change else { return outcome };
        let status = match &outcome {
            Ok(answer) => {
                let started = answer.as_ref().and_then(|answer| answer["commandStatus"]["queryId"].as_str());
                self.read(|state| change.add_resources(statement, &state.engine, started));
                StatusCode::OK
            }
            Err(Rejection::Denied(_)) => StatusCode::FORBIDDEN,
            Err(Rejection::Invalid(error)) if error.kind == ErrorKind::Server => {
                StatusCode::INTERNAL_SERVER_ERROR
            }
            Err(_) => StatusCode::BAD_REQUEST,
        };
        session.caller.record_change(&change.to_string(), status);
        outcome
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
        session.revoked_reader = self.revoked_reader(statement, session).await?;
        self.authorize(statement, session)?;
        self.check_not_shadowing(&named_sources(statement), session).await?;
        if let Statement::AlterSystem { name, value } = statement {
            warnings.extend(property_validation::session(name, value)?);
        }
        match statement {
            Statement::Set { .. } | Statement::Unset(_) => {
                warnings.extend(self.set_property(statement, session)?)
            }
            Statement::Define { name, value } => drop(session.variables.insert(name.clone(), value.clone())),
            Statement::Undefine(name) => drop(session.variables.remove(name)),
            Statement::InsertValues { target, values, .. } => {
                let mut engine = self.engine(session);
                let source = crate::ksql::insert_values::target(&engine.catalog, target)?;
                self.authorize_write(&session.caller, &source.topic)?;
                schema_registry::register(&self.0.registry, source, true).await?;
                let framing = self.key_framing(source).await;
                let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
                let now = now.map_or(0, |now| now.as_millis() as i64);
                let tenant = self.0.tenants.of_session(session).await;
                let effect =
                    tenant.evaluate(crate::budget::is_brief(values), || engine.execute(statement, text, now));
                if let Effect::Insert(record) = effect.await? {
                    let size = record_size(record.key.as_ref(), record.value.as_ref());
                    tenant.quotas.pace(QuotaType::Produce, size).await;
                    self.insert(framing.apply(record)?).await?;
                }
            }
            Statement::Create(_)
            | Statement::CreateType { .. }
            | Statement::DropType { .. }
            | Statement::CreateFunction(_)
            | Statement::DropFunction { .. }
            | Statement::AlterSystem { .. }
            | Statement::AlterQuery { .. }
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

    /// The owner of what a statement creates or assigns.
    async fn new_owner(&self, statement: &Statement, session: &Session) -> Result<Option<Owner>> {
        let owner = match (statement, &session.user) {
            (Statement::AlterQuery { owner, .. }, user) => {
                let address = user.as_ref().map_or([127, 0, 0, 1].into(), |user| user.address);
                Owner::new(owner.clone(), address)
            }
            // The server follows the topic of a source table for as long as its owner may read it.
            (Statement::Create(create), Some(user)) if create.is_source && self.0.owners.has_listener() => {
                user.clone()
            }
            (Statement::Create(create), user) if create.query.is_none() => return Ok(user.clone()),
            // A server that cannot check an owner would never run the query.
            (Statement::Create(_) | Statement::InsertSelect { .. }, Some(user))
                if self.0.owners.has_listener() =>
            {
                user.clone()
            }
            _ => return Ok(None),
        };
        self.0.owners.with_password(owner).await.map(Some)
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
            // Replay substitutes variables again.
            sql: crate::syntax::variables::escape(text),
            properties: session.properties.clone(),
            owner: self.new_owner(statement, session).await?,
            ..Entry::default()
        };
        if self.engine(session).properties.is(EAGER_OUTER_JOIN, false) {
            entry.properties.insert(EAGER_OUTER_JOIN.to_owned(), true.to_string());
        }
        if let timeout @ 1.. = self.engine(session).properties.limit(IDLE_TIMEOUT) {
            entry.properties.insert(IDLE_TIMEOUT.0.to_owned(), timeout.to_string());
        }
        entry.inferred_table = self.infer_table(statement, &entry, session).await?;
        // Topics and schemas must exist before the statement is written.
        let (engine, effects, before) = self.read(|state| {
            let (engine, effects) = state.attempt_new(&mut entry)?;
            self.authorize_effects(statement, session, (&state.engine, &engine), &effects)?;
            Ok::<_, Rejection>((engine, effects, state.engine.queries.clone()))
        })?;
        let quotas = self.0.tenants.of_session(session).await.quotas;
        let (mut dropped, mut fallback, mut notes) = (None, None, Vec::new());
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
            if let Some(query) = query {
                self.check_dead_letter_topic(&session.caller, &query.properties).await?;
                notes.extend(query_notes(query, before.get(&query.id), &engine));
                if !before.contains_key(&query.id) && query.properties.starts_at_earliest() {
                    notes.extend(join_backlog::note(&self.0.admin, query).await);
                }
                if query.properties.get(guarantee::PROPERTY).is_none() {
                    let chosen;
                    (chosen, fallback) = self.default_guarantee(query, before.get(&query.id)).await?;
                    entry.properties.insert(guarantee::PROPERTY.to_owned(), chosen);
                }
            }
            if query.is_none() && source.windowing.is_some() && source.schema.keys().is_empty() {
                notes
                    .push("It has windows but no key column, so its rows do not show their keys.".to_owned());
            }
            let is_new_topic = self.check_creation(&session.caller, &source.topic).await?;
            if let Some(query) = query {
                notes.extend(self.notes_of_lost_rows(&query.planned.reads).await);
            } else if !is_new_topic {
                notes.extend(self.notes_of_lost_rows(std::slice::from_ref(source)).await);
            }
            if is_new_topic {
                quotas.pace(QuotaType::Mutation, source.partitions.unwrap_or(1).max(0) as usize).await;
            }
            let window = if let Statement::Create(create) = statement {
                create.query.as_ref().and_then(|query| query.window)
            } else {
                None
            };
            let retention = match query {
                Some(query) => {
                    sink_retention::needed(&self.0.admin, query, window.and_then(|window| window.retention))
                        .await
                }
                None => None,
            };
            let names_partitions = match statement {
                Statement::Create(create) => With::read(&create.settings)?.text("PARTITIONS").is_some(),
                _ => false,
            };
            let partitions = topics::ensure(&self.0.admin, source, names_partitions, retention).await?;
            entry.partitions.insert(source.topic.clone(), partitions);
            if names_partitions && source.partitions.is_some_and(|wanted| wanted != partitions) {
                notes.push(format!("PARTITIONS has no effect: its topic exists, and has {partitions}."));
            }
            if let Some(query) = query {
                entry.topic_ids = topic_ids::read(&self.0.admin, &self.0.options, query).await?;
            }
            if let Some((query, needed)) = query.zip(retention) {
                notes.extend(sink_retention::note(&self.0.admin, query, needed).await);
            }
            if session.caller.allows(Operation::Write, ResourceType::Topic, &source.topic)
                && !self.0.read_only.contains(&source.topic)
            {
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
            // Last, so that a statement that is refused deletes no row.
            if !is_new_topic
                && query
                    .is_some_and(|query| query.planned.creates.is_some() && !before.contains_key(&query.id))
            {
                notes.extend(self.reuse_topic(source, &mut entry, &quotas).await?);
            }
        }
        let check = |before: &Engine, after: &Engine, effects: &[Effect]| {
            if session.is_startup && headless::is_in_effect(statement, before) {
                return Err(Error::statement("Another server has just executed this statement."));
            }
            self.authorize_effects(statement, session, (before, after), effects)
                .map_err(Rejection::into_error)
        };
        let mut outcome = self.0.statements.write(&entry, check).await?;
        if let Some(fallback) = fallback {
            tracing::warn!(query = outcome.query, "{fallback}");
            notes.push(fallback);
        }
        if !notes.is_empty() {
            outcome.message = format!("{}. {}", outcome.message, notes.join(" "));
        }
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
        } else if let Some((source, false)) = dropped
            && let Err(error) = self.record_dropped_table(source).await
        {
            tracing::warn!(table = source.name, %error, "a new table of this name will keep the rows of the dropped one");
        }
        Ok(outcome)
    }

    /// Prepares an existing topic for the query of a new source. Returns a note if it has records.
    async fn reuse_topic(
        &self,
        sink: &Source,
        entry: &mut Entry,
        quotas: &Arc<Quotas>,
    ) -> Result<Option<String>> {
        let Source { topic, name, .. } = sink;
        let ranges = topics::ranges(&self.0.admin, topic).await?;
        if ranges.values().all(|range| range.is_empty()) {
            return Ok(None);
        }
        if let Some(dropped) = self.clear_dropped_table(sink, ranges, quotas).await? {
            // In another partition, a new row could lose against the tombstone of its key.
            entry.partitions.insert(topic.clone(), dropped.partitions);
            return Ok(Some(format!(
                "The rows of the dropped table {name} were deleted from the topic '{topic}'."
            )));
        }
        entry.has_earlier_records = true;
        let repeats = if sink.kind == Kind::Stream {
            " If an earlier query wrote them from the same input, they can now be there twice, and double the totals over it."
        } else {
            ""
        };
        Ok(Some(format!(
            "The topic '{topic}' already has records, which are part of {name} too.{repeats} DROP … DELETE TOPIC deletes them."
        )))
    }
}

/// What the response to a statement points out about the query that it starts.
fn query_notes(query: &Persistent, replaced: Option<&Persistent>, engine: &Engine) -> Vec<String> {
    let mut notes = Vec::from_iter(query.planned.notes.iter().cloned());
    if replaced.is_some_and(|replaced| replaced.planned.row_rules != query.planned.row_rules) {
        notes.push(
            "Earlier results are not computed again, and rows that the new conditions exclude can stay. To start over, drop it and \
             create it again."
                .to_owned(),
        );
    }
    if dropped_tables::shares_table_topic(query, engine) {
        let topic = &query.sink.topic;
        notes.push(format!(
            "Another query writes the topic '{topic}', so their rows of equal keys replace each other."
        ));
    }
    notes
}
