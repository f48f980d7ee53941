//! The engine: the catalog and the persistent queries, changed by one statement at a time.
//!
//! Invariant: a statement is atomic. External actions (creating a topic, starting a topology, producing a
//! record) are returned to the caller as an [`Effect`].

mod statement_checks;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use client::Record;
use serde::{Deserialize, Serialize};

use crate::data::schema::{Column, Role};
use crate::data::types::SqlType;
use crate::error::{Error, Result};
use crate::ksql::catalog::{Catalog, Source};
use crate::ksql::insert_values;
use crate::ksql::streaming_query::{Planned, Scope, Target, plan};
use crate::ksql::user_functions;
use crate::record_formats::check;
use crate::settings::Properties;
use crate::syntax::expression::Expression;
use crate::syntax::parser::{Parsed, statements};
use crate::syntax::statement::{Constraint, Create, Element, Kind, Query, Settings, Statement};
use crate::syntax::variables::substitute;

/// The user whose ACLs and quotas apply to a query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Owner {
    /// The Kafka principal, such as `User:alice`.
    pub(crate) principal: String,
    /// Where the statement came from, for ACLs that name a host.
    pub(crate) address: IpAddr,
    /// Whether the user has a SCRAM password. If so, the query runs only for as long as the user has a password.
    #[serde(default)]
    pub(crate) has_scram_password: bool,
}

impl Owner {
    pub(crate) fn new(principal: String, address: IpAddr) -> Self {
        Self { principal, address, has_scram_password: false }
    }

    /// The principal without its type.
    pub(crate) fn name(&self) -> &str {
        self.principal.split_once(':').map_or(&self.principal, |(_, name)| name)
    }
}

/// A persistent query, which writes a topic until it is terminated.
#[derive(Clone)]
pub(crate) struct Persistent {
    pub(crate) id: String,
    pub(crate) sql: String,
    pub(crate) sink: Arc<Source>,
    pub(crate) planned: Arc<Planned>,
    /// The internal topics of this plan and of the plans that it replaced, without the application id.
    pub(crate) internal_topics: BTreeSet<String>,
    /// The properties that applied when the query was created.
    pub(crate) properties: Properties,
    pub(crate) is_paused: bool,
    /// `None` if the query was stored by an earlier release, by a server without logins or by the server itself.
    pub(crate) owner: Option<Owner>,
    /// The topic ids of the query's inputs, its table and the command topic, as of when its statement was stored. For
    /// a statement before log format 7, these are the ids that a server first saw, and the map is empty until then.
    pub(crate) topic_ids: BTreeMap<String, String>,
}

/// An action that the caller must perform for a statement.
#[expect(clippy::large_enum_variant, reason = "there is one at a time")]
pub(crate) enum Effect {
    /// No action; only a response message.
    Done(String),
    Created(Arc<Source>),
    /// Start a query, replacing any with the same id.
    Started(String),
    /// A source was dropped, along with the queries that wrote it.
    Dropped {
        source: Arc<Source>,
        delete_topic: bool,
    },
    Terminated(Vec<String>),
    /// The queries with these ids were paused (`true`) or resumed (`false`).
    Paused(Vec<String>, bool),
    AlteredSystem {
        name: String,
        value: String,
    },
    Insert(Record),
    /// The caller must execute the statement: a client query, SHOW and the like.
    Ask(
        #[cfg_attr(not(test), expect(dead_code, reason = "the server looks at the statement itself"))]
        Statement,
    ),
}

#[derive(Clone, Default)]
pub(crate) struct Engine {
    pub(crate) catalog: Catalog,
    pub(crate) properties: Properties,
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) queries: BTreeMap<String, Persistent>,
    pub(crate) next_query: usize,
    /// The views of standard SQL.
    pub(crate) views: Arc<crate::views::Views>,
    /// The principal that created each source, if that is known.
    pub(crate) source_owners: BTreeMap<String, Owner>,
    /// The owner of what the current statement creates or assigns.
    pub(crate) owner: Option<Owner>,
}

impl Engine {
    /// Substitutes variables and parses the statements. Returns each with its text.
    pub(crate) fn prepare(&self, sql: &str) -> Result<Vec<(Statement, String)>> {
        let sql = substitute(sql, &self.variables)?;
        let with_text = |Parsed { statement, text }: Parsed| (statement, sql[text].to_owned() + ";");
        Ok(statements(&sql)?.into_iter().map(with_text).collect())
    }

    /// Executes a statement, whose text is `sql`. `now` is the wall-clock time in milliseconds, for the timestamp of
    /// an inserted record.
    ///
    /// TERMINATE, PAUSE and RESUME without an id apply to all queries. A statement that the engine does not execute
    /// itself, such as SELECT or SHOW, is handed back as `Effect::Ask`.
    pub(crate) fn execute(&mut self, statement: &Statement, sql: &str, now: i64) -> Result<Effect> {
        // This refuses to delete a topic that other sources use, and any setting of INSERT INTO other than QUERY_ID.
        self.check_statement(statement)?;
        match statement {
            Statement::Create(create) => {
                let is_new = !self.catalog.sources.contains_key(&create.name);
                let effect = self.create(create, sql)?;

                // A source belongs to the user who first created it: CREATE OR REPLACE and IF NOT EXISTS keep its
                // owner.
                if let Some(owner) = self.owner.as_ref().filter(|_| is_new) {
                    self.source_owners.insert(create.name.clone(), owner.clone());
                }
                Ok(effect)
            }
            Statement::AlterQuery { id, owner } => self.assign(id, owner),
            Statement::CreateType { name, if_not_exists, kind } => {
                self.create_type(name, *if_not_exists, kind)
            }
            Statement::DropType { name, if_exists } => match self.catalog.types.remove(name) {
                None if !if_exists => Err(Error::statement(format!("Type {name} does not exist."))),
                _ => Ok(Effect::Done(format!("Dropped type '{name}'"))),
            },
            Statement::CreateFunction(create) => {
                if self.has_sql_function(&create.name)? && !create.or_replace {
                    return Err(Error::statement(format!("Function {} already exists.", create.name)));
                }
                let function = user_functions::define(create, &self.catalog, sql)?;
                self.catalog.functions.insert(create.name.clone(), Arc::new(function));
                Ok(Effect::Done("Function created".to_owned()))
            }
            Statement::DropFunction { name, if_exists } => {
                if !self.has_sql_function(name)? && !if_exists {
                    return Err(Error::statement(format!("Function {name} does not exist.")));
                }
                self.catalog.functions.remove(name);
                Ok(Effect::Done(format!("Dropped function '{name}'")))
            }
            Statement::AlterSystem { name, value } => {
                Ok(Effect::AlteredSystem { name: name.clone(), value: value.clone() })
            }
            Statement::Drop { kind, name, if_exists, delete_topic } => {
                self.drop(*kind, name, *if_exists, *delete_topic)
            }
            Statement::Alter { kind, name, added } => self.add_columns(*kind, name, added),
            Statement::InsertSelect { target, settings, query } => {
                self.insert_select(target, settings, query, sql)
            }
            Statement::InsertValues { target, columns, values } => {
                self.insert_values(target, columns, values, now)
            }
            Statement::Terminate(id) => {
                let ids = self.ids(id.as_deref())?;
                for id in &ids {
                    self.queries.remove(id);
                }
                Ok(Effect::Terminated(ids))
            }
            Statement::Pause(id) | Statement::Resume(id) => {
                let paused = matches!(statement, Statement::Pause(_));
                let ids = self.ids(id.as_deref())?;
                for id in &ids {
                    if let Some(query) = self.queries.get_mut(id) {
                        query.is_paused = paused;
                    }
                }
                Ok(Effect::Paused(ids, paused))
            }
            Statement::Set { name, value } => {
                self.properties.0.insert(name.clone(), value.clone());
                Ok(Effect::Done(format!("Successfully changed local property '{name}' to '{value}'.")))
            }
            Statement::Unset(name) => {
                self.properties.0.remove(name);
                Ok(Effect::Done(format!("Successfully unset local property '{name}'.")))
            }
            Statement::Define { name, value } => {
                self.variables.insert(name.clone(), value.clone());
                Ok(Effect::Done(String::new()))
            }
            Statement::Undefine(name) => {
                self.variables.remove(name);
                Ok(Effect::Done(String::new()))
            }
            other => Ok(Effect::Ask(other.clone())),
        }
    }

    /// Executes CREATE TYPE.
    fn create_type(&mut self, name: &str, if_not_exists: bool, kind: &SqlType) -> Result<Effect> {
        if self.catalog.types.contains_key(name) {
            if if_not_exists {
                return Ok(Effect::Done(format!("{name} is already registered with type")));
            }
            return Err(Error::statement(format!(
                "Cannot register custom type '{name}' since it is already registered"
            )));
        }

        let kind = self.catalog.resolve(kind)?;
        let done = format!("Registered custom type with name '{name}' and SQL type {kind}");
        self.catalog.types.insert(name.to_owned(), kind);
        Ok(Effect::Done(done))
    }

    /// Executes ALTER STREAM or ALTER TABLE, which can only append value columns.
    fn add_columns(&mut self, kind: Kind, name: &str, added: &[Element]) -> Result<Effect> {
        let source = self.of_kind(kind, name)?.clone();
        let word = kind.word();
        if source.is_read_only {
            return Err(Error::statement(format!(
                "Cannot alter {word} '{name}': ALTER operations are not supported on source {word}s."
            )));
        }
        if source.is_filled_by_query {
            return Err(Error::statement(format!(
                "ALTER command is not supported for CREATE ... AS statements: {name}"
            )));
        }

        // The columns are added to a copy, so that an error leaves the catalog unchanged.
        let mut changed = (*source).clone();
        for element in added {
            if element.constraint != Constraint::None {
                return Err(Error::statement("ALTER can only add non-key columns").at(element.at.0));
            }
            if changed.schema.find(&element.name).is_some() {
                return Err(Error::statement(format!(
                    "Cannot add column `{}` to schema. A column with the same name already exists.",
                    element.name
                ))
                .at(element.at.0));
            }
            let kind = self.catalog.resolve(&element.kind)?;
            changed.schema.0.push(Column { name: element.name.clone(), kind, role: Role::Value });
        }

        // The value format must be able to hold the new columns (`false`: these are not key columns).
        check(&changed.value, &changed.schema.values(), false)?;

        self.catalog.insert(changed);
        Ok(Effect::Done(format!("{} {name} altered successfully.", capitalize(word))))
    }

    /// Builds the record of INSERT INTO … VALUES, which the caller must produce.
    fn insert_values(
        &self,
        target: &str,
        columns: &[String],
        values: &[Expression],
        now: i64,
    ) -> Result<Effect> {
        let source = insert_values::target(&self.catalog, target)?;

        // Calls of user-defined functions must be resolved in the catalog before they can be compiled.
        let is_user_function = |part: &Expression| matches!(part, Expression::Call { name, .. } if self.catalog.functions.contains_key(name));
        let resolve = |value: &Expression| match value.any(&is_user_function) {
            true => Scope::default().resolve(value, "VALUES", &self.catalog),
            false => Ok(value.clone()),
        };
        let values = values.iter().map(resolve).collect::<Result<Vec<_>>>()?;

        self.properties
            .row_budget()
            .run(|| insert_values::record(source, columns, &values, now))?
            .map(Effect::Insert)
    }

    /// Gives a query, and the source that it has created, to another user.
    fn assign(&mut self, id: &str, principal: &str) -> Result<Effect> {
        self.ids(Some(id))?;
        let is_valid = principal.strip_prefix("User:").is_some_and(|name| !["", "*"].contains(&name));
        let owner = self.owner.clone().filter(|owner| is_valid && owner.principal == principal);
        let owner = owner.ok_or_else(|| {
            Error::statement(format!("Invalid owner {principal:?}: use the form 'User:alice'."))
        })?;

        let query = self.queries.get_mut(id).expect("its id was found");
        if query.planned.creates.is_some() {
            self.source_owners.insert(query.sink.name.clone(), owner.clone());
        }
        query.owner = Some(owner);
        Ok(Effect::Done(format!("The owner of {id} is now {principal}.")))
    }

    /// Whether CREATE FUNCTION defined this name. A Rust function cannot be changed by a statement.
    fn has_sql_function(&self, name: &str) -> Result<bool> {
        match self.catalog.functions.get(name) {
            Some(function) if function.sql.is_none() => {
                Err(Error::statement(format!("{name} is a Rust function of the server.")))
            }
            found => Ok(found.is_some()),
        }
    }

    /// Returns the given query id if that query exists, or the ids of all queries for `None`.
    fn ids(&self, id: Option<&str>) -> Result<Vec<String>> {
        match id {
            None => Ok(self.queries.keys().cloned().collect()),
            Some(id) if self.queries.contains_key(id) => Ok(vec![id.to_owned()]),
            Some(id) => {
                let near = crate::error::did_you_mean(id, self.queries.keys().map(String::as_str));
                Err(Error::statement(format!("Unknown queryId: {id}.{near}")))
            }
        }
    }

    /// Returns the named source, which must be of the given kind.
    fn of_kind(&self, kind: Kind, name: &str) -> Result<&Arc<Source>> {
        let word = capitalize(kind.word());
        let Some(source) = self.catalog.sources.get(name) else {
            let near = crate::error::did_you_mean(name, self.catalog.sources.keys().map(String::as_str));
            return Err(Error::statement(format!("{word} {name} does not exist.{near}")));
        };
        if source.kind != kind {
            let other = source.kind.word();
            return Err(Error::statement(format!(
                "Incompatible data source type is {other}, but statement was on {}: {name}",
                kind.word()
            )));
        }
        Ok(source)
    }

    /// Executes CREATE STREAM or CREATE TABLE, with or without a query.
    fn create(&mut self, create: &Create, sql: &str) -> Result<Effect> {
        let Create { name, kind, or_replace, if_not_exists, is_source, query, .. } = create;
        let word = kind.word();
        let known = self.catalog.sources.get(name).cloned();
        if *or_replace && (*is_source || known.as_ref().is_some_and(|known| known.is_read_only)) {
            return Err(Error::statement(format!(
                "Cannot add {word} '{name}': CREATE OR REPLACE is not supported on source {word}s."
            )));
        }
        if let Some(known) = &known {
            if *if_not_exists {
                return Ok(Effect::Done(format!(
                    "Cannot add {word} `{name}`: A {} with the same name already exists.",
                    known.kind.word()
                )));
            }
            if !or_replace {
                let text = format!(
                    "Cannot add {word} '{name}': A {} with the same name already exists",
                    known.kind.word()
                );
                return Err(Error::statement(text));
            }
            if known.kind != *kind {
                return Err(Error::statement(format!(
                    "Cannot replace {name}: it is a {}",
                    known.kind.word()
                )));
            }
        }

        // Without a query, the statement only declares a source over a topic.
        let Some(query) = query else {
            let source = self.catalog.declared(create, &self.properties, sql)?;

            // `check_settings` refuses WITH settings that are out of range or would have no effect.
            self.check_settings(create, &source)?;
            check_replaceable(known.as_deref(), &source)?;
            self.catalog.insert(source);
            return Ok(Effect::Created(self.catalog.sources[name].clone()));
        };

        // A replacement continues the state of the old query, so it is planned with the old query's plan version.
        // The version is reset before a planning error is returned.
        let old = self.queries.values().find(|query| query.sink.name == *name).map(|query| query.id.clone());
        self.catalog.replaced_version = old.as_ref().map(|id| self.queries[id].planned.version);
        let planned = plan(query, &self.catalog, &self.properties, Target::Create { create, sql });
        self.catalog.replaced_version = None;
        let planned = planned?;

        let source = planned.creates.clone().expect("the statement makes a source");
        self.check_settings(create, &source)?;
        check_replaceable(known.as_deref(), &source)?;

        // The new plan must be able to read what the old plan has stored. `state` describes what the stores hold.
        // `fits_rows_of` compares the rules by which stored rows were computed, such as conditions and functions. A
        // statement that is replayed from an older format of the command topic is exempt from the checks that are
        // newer than that format: the first check came with format 2, and the second with format 7.
        if !self.catalog.is_legacy()
            && old.as_ref().is_some_and(|id| self.queries[id].planned.state != planned.state)
        {
            return Err(Error::statement(format!(
                "Cannot replace {word} {name}: its stored state would not fit. Sources, joins, GROUP BY, windows and aggregates \
                 must stay the same. Drop it and create it again."
            )));
        }
        if !self.catalog.replays_format_before(7)
            && old.as_ref().is_some_and(|id| !planned.fits_rows_of(&self.queries[id].planned))
        {
            return Err(Error::statement(format!(
                "Cannot replace {word} {name}: its stored rows would not fit. EMIT FINAL must stay the same. With an aggregate \
                 over a table, or a subquery that is a table, so must conditions, functions and the columns of subqueries. Drop it and create it again."
            )));
        }

        // As in ksqlDB, a query's id starts with the initials of CREATE STREAM AS SELECT or CREATE TABLE AS SELECT. A
        // replacement keeps the old id.
        let prefix = if *kind == Kind::Stream { "CSAS" } else { "CTAS" };
        let id = old.unwrap_or_else(|| self.new_id(&format!("{prefix}_{name}")));
        self.catalog.insert(source);
        self.start(id, name, planned, sql)
    }

    fn new_id(&mut self, prefix: &str) -> String {
        loop {
            self.next_query += 1;
            let id = format!("{prefix}_{}", self.next_query).to_uppercase();
            // An INSERT INTO may have taken this id with its QUERY_ID setting.
            if !self.queries.contains_key(&id) || self.catalog.replays_format_before(10) {
                return id;
            }
        }
    }

    /// Registers a persistent query, replacing any query with the same id.
    fn start(&mut self, id: String, sink: &str, planned: Planned, sql: &str) -> Result<Effect> {
        let sink = self.catalog.source(sink)?.clone();
        let mut internal_topics = planned.topology.internal_topics("");
        internal_topics.extend(self.queries.get(&id).into_iter().flat_map(|old| old.internal_topics.clone()));

        let query = Persistent {
            id: id.clone(),
            internal_topics,
            sql: sql.to_owned(),
            sink,
            planned: Arc::new(planned),
            properties: self.properties.clone(),
            is_paused: false,
            owner: self.owner.clone(),
            topic_ids: BTreeMap::new(),
        };
        self.queries.insert(id.clone(), query);
        Ok(Effect::Started(id))
    }

    fn insert_select(
        &mut self,
        target: &str,
        settings: &Settings,
        query: &Query,
        sql: &str,
    ) -> Result<Effect> {
        let sink = self.catalog.source(target)?.clone();
        let planned = plan(query, &self.catalog, &self.properties, Target::Insert(sink))?;

        let given = settings
            .iter()
            .find(|(name, _)| name == "QUERY_ID")
            .map(|(_, value)| value.to_string().to_uppercase());
        if let Some(id) = given.as_ref().filter(|id| self.queries.contains_key(*id)) {
            return Err(Error::statement(format!("Query ID '{id}' already exists.")));
        }
        let id = given.unwrap_or_else(|| self.new_id("INSERTQUERY"));
        self.start(id, target, planned, sql)
    }

    /// Executes DROP STREAM or DROP TABLE, which fails while a query reads the source. With `delete_topic`, the
    /// returned effect tells the caller to delete the topic too.
    fn drop(&mut self, kind: Kind, name: &str, if_exists: bool, delete_topic: bool) -> Result<Effect> {
        if if_exists && !self.catalog.sources.contains_key(name) {
            return Ok(Effect::Done(format!("{} {name} does not exist.", capitalize(kind.word()))));
        }
        let source = self.of_kind(kind, name)?.clone();
        if source.is_read_only && delete_topic {
            return Err(Error::statement(format!("Cannot delete topic for read-only source: {name}")));
        }

        let reads = |query: &&Persistent| query.planned.reads.iter().any(|read| read.name == name);
        let readers: Vec<&str> = self.queries.values().filter(reads).map(|query| query.id.as_str()).collect();
        if !readers.is_empty() {
            return Err(Error::statement(format!(
                "Cannot drop {name}. The following queries read from this source: [{}]. You need to terminate them, or drop what they fill, before dropping {name}.",
                readers.join(", ")
            )));
        }

        // The queries that write the source end with it.
        let writers: Vec<String> = self
            .queries
            .values()
            .filter(|query| query.sink.name == name)
            .map(|query| query.id.clone())
            .collect();
        for id in &writers {
            self.queries.remove(id);
        }
        self.catalog.sources.remove(name);
        self.source_owners.remove(name);

        // The recorded partition count is forgotten, so that a later source on a topic of this name does not inherit
        // it.
        self.catalog.partitions.remove(&source.topic);
        Ok(Effect::Dropped { source, delete_topic })
    }
}

/// Checks that a replacement keeps all of a source's columns in their positions.
fn check_replaceable(known: Option<&Source>, new: &Source) -> Result<()> {
    let Some(known) = known else { return Ok(()) };
    let refused = |why: &str| {
        Err(Error::statement(format!("Cannot replace {} {}: {why}", known.kind.word(), known.name)))
    };

    if known.schema.keys() != new.schema.keys() {
        return refused("its key columns must stay");
    }
    if !new.schema.values().starts_with(&known.schema.values()) {
        return refused("columns can be added at the end, none can change or go");
    }
    if known.topic != new.topic
        || known.key.format != new.key.format
        || known.value.format != new.value.format
    {
        return refused("its topic and formats must stay");
    }
    Ok(())
}

fn capitalize(word: &str) -> String {
    let mut chars = word.chars();
    chars.next().map_or_else(String::new, |first| first.to_uppercase().chain(chars).collect())
}
