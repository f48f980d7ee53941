//! Executes the statements of a request in ksqlDB's dialect, in order.

use std::sync::Arc;

use http_server::{Operation, ResourceType, StatusCode};
use security::quota::QuotaType;
use serde_json::Value as Json;

use super::audit::Change;
use super::{
    dropped_tables, entities, guarantee, headless, join_backlog, persistent_queries, sink_retention,
    topic_ids,
};
use crate::error::{Error, ErrorKind, Result};
use crate::ksql::catalog::Source;
use crate::ksql::engine::{Effect, Engine, Owner, Persistent};
use crate::server::command_replay::{Entry, FORMAT, Outcome};
use crate::server::permissions::Rejection;
use crate::server::session::Session;
use crate::server::throttle::{Quotas, record_size};
use crate::server::undeclared_topics::named_sources;
use crate::server::{Server, internal_topics, schema_registry, topics, unreachable};
use crate::settings::limits::IDLE_TIMEOUT;
use crate::settings::property_validation::EAGER_OUTER_JOIN;
use crate::settings::{With, property_validation};
use crate::syntax::statement::{Kind, Statement};

/// A request runs no further statement once its responses have this size.
const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The error of a statement, with the responses to the statements before it.
pub(crate) struct Refused {
    pub(crate) error: Rejection,
    pub(crate) statement: String,
    pub(crate) before: Vec<Json>,
}

/// The stream or table that a statement declares or writes.
struct TargetSource<'a> {
    source: &'a Arc<Source>,
    /// The query that the statement starts to write the source, if any.
    query: Option<&'a Persistent>,
    /// Whether there is a query and it replaces no earlier query.
    is_new_query: bool,
}

impl Server {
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

    /// Executes one statement, and records it in the audit log if it may change something and ACLs apply to the
    /// caller.
    async fn audited(
        &self,
        statement: &Statement,
        text: &str,
        session: &mut Session,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Json>, Rejection> {
        let change = self
            .read(|state| session.caller.is_restricted().then(|| Change::of(statement, &state.engine))?);
        let outcome = self.execute_statement(statement, text, session, warnings).await;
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

    /// Authorizes and executes one statement. Returns its response, if it has one.
    async fn execute_statement(
        &self,
        statement: &Statement,
        text: &str,
        session: &mut Session,
        warnings: &mut Vec<String>,
    ) -> Result<Option<Json>, Rejection> {
        // The id of a push query is known only to its client, so ending that query needs no authorization.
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

        // A caller who may delete a source may also terminate a query whose owner may no longer read it, and
        // `revoked_reader` is that query. Shadowing means that another user's source has the name of a topic which
        // that user may not read.
        session.revoked_reader = self.revoked_reader(statement, session).await?;
        self.authorize(statement, session)?;
        self.check_not_shadowing(&named_sources(statement), session).await?;

        // The property is validated like one of SET: an unknown name is an error, and one without effect gives a
        // warning.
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

                // `true` says that SQL writes the topic, so the registered schema must have all columns.
                schema_registry::register(&self.0.registry, source, true).await?;

                // The framing puts the key's schema id in a header if the topic's keys have it there.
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

        // Topics and schemas must exist before the statement is written, so a trial run finds out which it needs.
        // `engine` is the state after the trial, and `before` holds the queries before it.
        let mut entry = self.new_entry(statement, text, session).await?;
        let (engine, effects, before) = self.read(|state| {
            let (engine, effects) = state.attempt_new(&mut entry)?;
            self.authorize_effects(statement, session, (&state.engine, &engine), &effects)?;
            Ok::<_, Rejection>((engine, effects, state.engine.queries.clone()))
        })?;

        // `dropped` is a dropped source and whether to delete its topic. `fallback` is the warning that the cluster
        // does not allow exactly-once.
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
            let is_new_query = query.is_some_and(|query| !before.contains_key(&query.id));

            if let Some(query) = query {
                // The first dead letter may create its topic with the server's login, so the caller must be allowed to
                // create it.
                self.check_dead_letter_topic(&session.caller, &query.properties).await?;
                notes.extend(query_notes(query, before.get(&query.id), &engine));
                if is_new_query && query.properties.starts_at_earliest() {
                    notes.extend(join_backlog::note(&self.0.admin, query).await);
                }

                // The guarantee is stored with the statement, so that the query keeps it whatever the server's default
                // becomes.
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

            let target = TargetSource { source, query, is_new_query };
            let topic_notes = self.prepare_topic(statement, session, target, &mut entry, &quotas).await?;
            notes.extend(topic_notes);
        }

        // The state may have changed since the trial run, so the write checks the statement again.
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
        self.clean_up_terminated(terminated).await;

        // The dropped source's query has stopped by now, so its topic gets no more rows. If the topic stays, the end
        // of a table's rows is recorded, so that a new table of the same name can delete them.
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

    /// Returns the command topic entry of a statement, with the properties that every server needs to plan it alike.
    async fn new_entry(
        &self,
        statement: &Statement,
        text: &str,
        session: &Session,
    ) -> Result<Entry, Rejection> {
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
        Ok(entry)
    }

    /// Prepares the topic, the schemas and the start offsets that a statement needs, and records in `entry` what its replay must
    /// know of them. Returns notes for the response.
    async fn prepare_topic(
        &self,
        statement: &Statement,
        session: &Session,
        target: TargetSource<'_>,
        entry: &mut Entry,
        quotas: &Arc<Quotas>,
    ) -> Result<Vec<String>, Rejection> {
        let TargetSource { source, query, is_new_query } = target;
        let mut notes: Vec<String> = Vec::new();

        // `check_creation` says whether the topic is missing, and checks that the caller may create it. The notes tell
        // of tables whose topics may have lost rows to retention.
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

        // `needed` is the retention under which no result expires before the record that caused it, or before the
        // RETENTION of its window.
        let retention = match query {
            Some(query) => {
                sink_retention::needed(&self.0.admin, query, window.and_then(|window| window.retention)).await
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

        // The ids of the query's topics are stored, so that the query notices if one is deleted and created again.
        if let Some(query) = query {
            entry.topic_ids = topic_ids::read(&self.0.admin, &self.0.options, query).await?;
        }
        if let Some((query, needed)) = query.zip(retention) {
            notes.extend(sink_retention::note(&self.0.admin, query, needed).await);
        }

        // Registering changes the topic's schemas, so it is skipped for a caller who may only read the topic, and for
        // a topic that no statement may write. The last argument says that a query writes the source.
        if session.caller.allows(Operation::Write, ResourceType::Topic, &source.topic)
            && !self.0.read_only.contains(&source.topic)
        {
            schema_registry::register(&self.0.registry, source, query.is_some()).await?;
        }

        // A new query that starts at the latest offsets skips the history of its streams, but not of its tables
        // (`false`).
        if let Some(query) = query
            && is_new_query
            && !query.properties.starts_at_earliest()
        {
            let application = internal_topics::application(&self.0.options.service_id, &query.id);
            persistent_queries::skip_history(&self.0.options, &application, &query.planned, false).await?;
        }

        // Reusing a topic comes last, so that a statement that is refused deletes no row.
        if !is_new_topic && is_new_query && query.is_some_and(|query| query.planned.creates.is_some()) {
            notes.extend(self.reuse_topic(source, entry, quotas).await?);
        }
        Ok(notes)
    }

    /// Waits until terminated queries have stopped, and then deletes their groups and internal topics.
    async fn clean_up_terminated(&self, terminated: Vec<&Persistent>) {
        if !terminated.is_empty() {
            self.0.queries.wait_for_stop(self.read(|state| *state.changes().borrow())).await;
        }
        for query in terminated {
            let service_id = &self.0.options.service_id;
            let application = internal_topics::application(service_id, &query.id);
            persistent_queries::delete_group(&self.0.admin, &application).await;

            let topics =
                self.read(|state| internal_topics::obsolete_topics(service_id, query, &state.engine));
            persistent_queries::delete_internal_topics(&self.0.admin, &topics).await;
        }
    }

    /// Prepares an existing topic for the query of a new source. Returns a note if the topic has records.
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
            // The new table keeps the dropped table's partition count. Otherwise a key's new row and its tombstone
            // could be in different partitions, and a reader could apply the tombstone last.
            entry.partitions.insert(topic.clone(), dropped.partitions);
            return Ok(Some(format!(
                "The rows of the dropped table {name} were deleted from the topic '{topic}'."
            )));
        }

        // The topic's rows are not all the new query's, so a later table of this name must not delete them.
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
