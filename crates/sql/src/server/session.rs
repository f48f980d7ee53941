//! The statements of a request, one after the other.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::Value as Json;
use tokio::sync::{mpsc, watch};

use super::push::{Found, Results, follow};
use super::scan::{Reading, Scan, Span};
use super::state::{Entry, Outcome};
use super::{Server, entities, schemas, topics, unreachable};
use crate::data::value::Row;
use crate::engine::{Effect, Engine};
use crate::error::{Error, Result};
use crate::query::{Place, pull};
use crate::text::statement::{Kind, Query, Statement};

/// What a client has set. Each request brings its own.
#[derive(Clone, Debug, Default)]
pub(super) struct Session {
    pub(super) properties: BTreeMap<String, String>,
    pub(super) variables: BTreeMap<String, String>,
}

/// A statement that was refused, and the answers to those before it.
pub(super) struct Refused {
    pub(super) error: Error,
    pub(super) statement: String,
    pub(super) before: Vec<Json>,
}

/// How long a table may take to be read when it is first asked for.
const PATIENCE: Duration = Duration::from_secs(30);

/// So many rows of a table go through the steps of a query together.
const BATCH: usize = 500;

impl Server {
    /// The engine as this session sees it.
    pub(super) fn engine(&self, session: &Session) -> Engine {
        let mut engine = self.read(|state| state.engine.clone());
        engine.properties.0.extend(session.properties.clone());
        engine.variables.extend(session.variables.clone());
        engine
    }

    /// Carries out all statements of a text.
    pub(super) async fn execute(&self, sql: &str, session: &mut Session) -> Result<Vec<Json>, Refused> {
        let whole = |error: Error| Refused { error, statement: sql.to_owned(), before: Vec::new() };
        let statements = self.engine(session).prepare(sql).map_err(whole)?;
        let mut answers = Vec::new();
        for (statement, text) in statements {
            match self.one(&statement, &text, session).await {
                Ok(answer) => answers.extend(answer),
                Err(error) => return Err(Refused { error, statement: text, before: answers }),
            }
        }
        Ok(answers)
    }

    async fn one(&self, statement: &Statement, text: &str, session: &mut Session) -> Result<Option<Json>> {
        match statement {
            Statement::Set { name, value } => drop(session.properties.insert(name.clone(), value.clone())),
            Statement::Unset(name) => drop(session.properties.remove(name)),
            Statement::Define { name, value } => drop(session.variables.insert(name.clone(), value.clone())),
            Statement::Undefine(name) => drop(session.variables.remove(name)),
            Statement::InsertValues { .. } => {
                let mut engine = self.engine(session);
                let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
                let now = now.map_or(0, |now| now.as_millis() as i64);
                if let Effect::Insert(record) = engine.execute(statement, text, now)? {
                    self.insert(record).await?;
                }
            }
            Statement::Terminate(Some(id)) if self.0.clients.remove(id) => {
                let outcome = Outcome { message: String::new(), query: Some(id.clone()) };
                return Ok(Some(entities::status(statement, text, &outcome)));
            }
            Statement::Create(_)
            | Statement::CreateType { .. }
            | Statement::DropType { .. }
            | Statement::Drop { .. }
            | Statement::Alter { .. }
            | Statement::InsertSelect { .. }
            | Statement::Terminate(_)
            | Statement::Pause(_)
            | Statement::Resume(_) => {
                let outcome = self.change(text, session).await?;
                return Ok(Some(entities::status(statement, text, &outcome)));
            }
            other => return entities::answer(self, other, text, session).await.map(Some),
        }
        Ok(None)
    }

    /// Writes a record and waits until it is safe.
    async fn insert(&self, record: client::Record) -> Result<()> {
        let delivery = self.0.producer.send(record).await.map_err(unreachable)?;
        delivery.await.map(drop).map_err(unreachable)
    }

    /// Carries out a statement that changes something for all servers.
    async fn change(&self, text: &str, session: &Session) -> Result<Outcome> {
        let mut entry =
            Entry { sql: text.to_owned(), properties: session.properties.clone(), ..Entry::default() };
        // What must be there before the statement counts: topics and schemas.
        let ((engine, effects), before) =
            self.read(|state| Ok::<_, Error>((state.attempt(&mut entry)?, state.engine.queries.clone())))?;
        let mut dropped = None;
        for effect in &effects {
            let source = match effect {
                Effect::Created(source) => source,
                Effect::Started(id) => &engine.queries[id].sink,
                Effect::Dropped { source, delete_topic, .. } => {
                    dropped = Some((source.topic.clone(), *delete_topic));
                    continue;
                }
                _ => continue,
            };
            let partitions = topics::ensure(&self.0.admin, source).await?;
            entry.partitions.insert(source.topic.clone(), partitions);
            schemas::register(&self.0.registry, source).await?;
        }
        let outcome = self.0.statements.write(&entry).await?;
        let over: Vec<String> = before.into_keys().filter(|id| !engine.queries.contains_key(id)).collect();
        if !over.is_empty() {
            let change = self.read(|state| *state.changes().borrow());
            self.0.queries.clear(&self.0.options, &self.0.admin, &over, change).await;
        }
        if let Some((topic, delete)) = dropped {
            self.0.replicas.forget(&topic);
            if delete {
                topics::delete(&self.0.admin, &[topic]).await?;
            }
        }
        Ok(outcome)
    }

    /// Begins a query of a client.
    pub(super) async fn query(
        &self,
        query: &Query,
        session: &Session,
        stop: watch::Receiver<bool>,
    ) -> Result<Results> {
        let engine = self.engine(session);
        if query.emit.is_some() {
            return self.push(query, &engine, stop).await;
        }
        let mut reading = Reading::new(pull(query, &engine.catalog, &engine.properties)?)?;
        let (schema, problems) = (reading.pull.schema.clone(), reading.problems.clone());
        let rows = if reading.pull.source.kind == Kind::Stream {
            follow(Scan::open(&self.0.options.client, reading, Span::Past).await?, stop)
        } else {
            let found = self.look_up(&mut reading).await?;
            let (sender, rows) = mpsc::channel(found.len().max(1));
            found
                .into_iter()
                .for_each(|row| drop(sender.try_send(Ok(Found { values: row.0, is_gone: false }))));
            rows
        };
        Ok(Results { id: String::new(), schema, rows, is_limited: false, problems })
    }

    /// The rows of a table that a query wants.
    async fn look_up(&self, reading: &mut Reading) -> Result<Vec<Row>> {
        let Reading { pull, keys, .. } = &*reading;
        let source = &pull.source;
        let table = self.0.replicas.table(&source.topic);
        if !table.whole(PATIENCE).await {
            return Err(Error::server(format!(
                "The table {} is still being read: try again soon",
                source.name
            )));
        }
        let refused = |error: streams::BoxError| Error::server(error.to_string());
        let found = match &pull.keys {
            None => table.rows(None),
            Some(wanted) => {
                let mut found = Vec::new();
                for columns in wanted {
                    let key = crate::data::value::Key::of(columns.clone());
                    let bytes = keys.serialize(&source.topic, &key).map_err(refused)?;
                    let is_windowed = source.windowing.is_some();
                    let near = table.rows(Some(&bytes));
                    found.extend(near.into_iter().filter(|(key, _)| is_windowed || *key == bytes));
                }
                found
            }
        };
        let mut results = Vec::new();
        for batch in found.chunks(BATCH) {
            for (key, stored) in batch {
                let place = Place {
                    timestamp: stored.timestamp,
                    partition: stored.partition,
                    offset: stored.offset,
                    headers: &[],
                };
                reading.add(Some(key), &stored.value, &place);
            }
            results.extend(reading.results(false)?);
            if reading.pull.has_enough() {
                break;
            }
        }
        results.extend(reading.results(true)?);
        Ok(results)
    }
}
