//! Prepared statements, and the portals that run them.

use std::time::Duration;

use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::data::{NoData, ParameterDescription};
use pgwire::messages::extendedquery::{Bind, PortalSuspended};
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, NoticeResponse};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::command::{self, Command, Modes};
use super::connection::{self, Connection};
use super::pg_catalog::{self, Listing};
use super::rows::{Output, Running, Shape, Wait, is_binary};
use super::settings::{DEFAULT_ISOLATION, DEFAULT_READ_ONLY, ISOLATION, READ_ONLY};
use super::standard_command::{self, Destination};
use super::standard_values::parameter_text;
use super::values::{self, is_unspecified, kind_of, type_of};
use super::{Failure, NOT_SUPPORTED, PROTOCOL_VIOLATION, Result, fields};
use crate::data::schema::{Column, Role, Schema};
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::script::Dialect;
use crate::server::results::{Found, Results};
use crate::server::standard_request::StandardRequest;
use crate::syntax::expression::Expression;

const COLUMNS_MAX: usize = 1664;

pub(super) struct Prepared {
    sql: String,
    parameter_types: Vec<u32>,
    /// The column types that Describe has reported. The client decodes rows with these types, so they must not change.
    described: Option<Vec<u32>>,
}

pub(super) struct Portal {
    sql: String,
    parameters: Vec<Expression>,
    /// For standard SQL, the type and the text of each parameter.
    arguments: Vec<(u32, Option<String>)>,
    /// The size of the bound parameters, in bytes.
    parameter_bytes: usize,
    command: Command,
    /// The format codes of the result columns: 0 for text and 1 for binary.
    formats: Vec<i16>,
    described: Option<Vec<u32>>,
    running: Option<Running>,
    /// Whether the portal is a cursor WITH HOLD, which outlives its transaction.
    is_held: bool,
}

impl Prepared {
    pub(super) fn size(&self) -> usize {
        self.sql.len() + size_of_val(&self.parameter_types[..])
    }

    /// Handles Bind: returns a portal that runs this statement with the message's parameter values.
    pub(super) fn bind(&self, bind: &Bind, dialect: Dialect) -> Result<Portal> {
        if bind.parameters.len() != self.parameter_types.len() {
            let (given, needed) = (bind.parameters.len(), self.parameter_types.len());
            return Err(Failure::new(
                PROTOCOL_VIOLATION,
                format!("bind message supplies {given} parameters, but prepared statement requires {needed}"),
            ));
        }

        // Standard SQL takes each parameter as its type and text, in `arguments`. ksqlDB's dialect takes it as an
        // expression, in `parameters`.
        let (mut parameters, mut arguments) = (Vec::new(), Vec::new());
        for (index, (oid, bytes)) in self.parameter_types.iter().zip(&bind.parameters).enumerate() {
            let (bytes, is_binary) = (bytes.as_deref(), is_binary(&bind.parameter_format_codes, index));
            let invalid = || {
                let kind = kind_of(*oid).map_or("value", |kind| type_of(&kind).name);
                Failure::new("22P02", format!("parameter ${} is not a valid {kind}", index + 1))
            };
            if dialect == Dialect::Standard {
                let text = bytes.map(|bytes| parameter_text(*oid, bytes, is_binary).ok_or_else(invalid));
                arguments.push((*oid, text.transpose()?));
            } else {
                parameters.push(values::decode(*oid, bytes, is_binary).ok_or_else(invalid)?);
            }
        }

        let command = parse(&self.sql, parameters.clone(), dialect)?;
        Ok(Portal {
            parameters,
            arguments,
            parameter_bytes: bind.parameters.iter().flatten().map(|value| value.len()).sum(),
            formats: bind.result_column_format_codes.clone(),
            described: self.described.clone(),
            ..Portal::new(&self.sql, command)
        })
    }
}

fn parse(sql: &str, parameters: Vec<Expression>, dialect: Dialect) -> Result<Command> {
    if dialect == Dialect::Standard { standard_command::parse(sql) } else { command::parse(sql, parameters) }
}

impl Portal {
    fn new(sql: &str, command: Command) -> Self {
        Self {
            command,
            sql: sql.to_owned(),
            parameters: Vec::new(),
            arguments: Vec::new(),
            parameter_bytes: 0,
            formats: Vec::new(),
            described: None,
            running: None,
            is_held: false,
        }
    }

    pub(super) fn size(&self) -> usize {
        self.sql.len()
            + self.parameter_bytes
            + size_of_val(&self.parameters[..])
            + size_of_val(&self.arguments[..])
    }

    pub(super) fn simple(sql: &str, dialect: Dialect) -> Result<Self> {
        Ok(Self::new(sql, parse(sql, Vec::new(), dialect)?))
    }
}

/// Returns a null argument for each parameter type, to plan a statement without running it. An unspecified type
/// becomes 0.
fn nulls(types: &[u32]) -> Vec<(u32, Option<String>)> {
    types.iter().map(|oid| (if is_unspecified(*oid) { 0 } else { *oid }, None)).collect()
}

fn no_cursor(name: &str) -> Failure {
    Failure::new("34000", format!("cursor \"{name}\" does not exist"))
}

/// Returns a null of the parameter's type, or a placeholder while the type is unknown.
fn placeholder((index, kind): (usize, &Option<SqlType>)) -> Expression {
    kind.clone()
        .map_or(Expression::Parameter(index), |kind| Expression::Cast(Box::new(Expression::Null), kind))
}

impl Connection {
    /// Updates the session before a statement: permissions, passwords and the time zone can change while a connection is open.
    pub(super) async fn refresh_session(&mut self) -> Result<()> {
        self.session.time_zone.clone_from(&self.settings.time_zone);
        self.session.is_read_only = self.settings.is_read_only();
        self.session.caller = self.identity.caller().await?;
        Ok(self.session.identify(&self.identity).await?)
    }

    pub(super) fn warn(&mut self, warning: Option<String>) -> Result<()> {
        warning.map_or(Ok(()), |warning| {
            self.outgoing
                .push(Backend::NoticeResponse(NoticeResponse::new(fields("WARNING", "01000", &warning))))
        })
    }

    fn request<'a>(
        &'a self,
        sql: &'a str,
        parameters: &'a [(u32, Option<String>)],
        is_run: bool,
    ) -> StandardRequest<'a> {
        StandardRequest {
            sql,
            parameters,
            user: self.settings.role().unwrap_or(&self.user),
            settings: self.settings.all(),
            is_run,
            convert: |_, _| (),
        }
    }

    async fn prepare_standard(&mut self, sql: String, mut types: Vec<u32>) -> Result<Prepared> {
        types.resize(types.len().max(standard_command::parameter_count(&sql)), 0);
        let command = standard_command::parse(&sql)?;
        if let Command::Standard(query, _) | Command::Define(query) = &command
            && types.iter().copied().any(is_unspecified)
        {
            self.refresh_session().await?;
            let nulls = nulls(&types);
            let request = self.request(query, &nulls, false);
            let inferred = match command {
                Command::Define(_) => self.server.infer_written_parameters(request, &self.session).await?,
                _ => self.server.infer_parameters(request, &self.session).await?,
            };
            for (oid, inferred) in types.iter_mut().zip(inferred).filter(|(oid, _)| is_unspecified(**oid)) {
                *oid = inferred.unwrap_or(values::TEXT);
            }
        }
        Ok(Prepared { sql, parameter_types: types, described: None })
    }

    /// Handles Parse, and settles the type of each parameter. `types` are the OIDs that the client has given, where 0
    /// leaves a type unspecified.
    pub(super) async fn prepare(&mut self, sql: String, mut types: Vec<u32>) -> Result<Prepared> {
        sql.clone_into(&mut self.sql);
        if self.dialect == Dialect::Standard {
            return self.prepare_standard(sql, types).await;
        }

        // `row_counts` are the indexes of the parameters that follow LIMIT or OFFSET.
        let (count, row_counts) = command::parameters(&sql);
        types.resize(types.len().max(count), 0);
        if let Some(index) = types.iter().position(|oid| !is_unspecified(*oid) && kind_of(*oid).is_none()) {
            return Err(Failure::new(
                NOT_SUPPORTED,
                format!("the type of parameter ${} (oid {}) is not supported", index + 1, types[index]),
            ));
        }

        let mut kinds: Vec<Option<SqlType>> = types.iter().map(|oid| kind_of(*oid)).collect();
        for index in row_counts {
            kinds[index].get_or_insert(SqlType::Bigint);
        }
        let command = command::parse(&sql, kinds.iter().enumerate().map(placeholder).collect())?;
        if let Command::Query(query) | Command::Explain(query) = &command
            && kinds.contains(&None)
        {
            self.refresh_session().await?;
            let engine = self.server.engine_for(query, &self.session).await?;
            // If the query cannot be planned with placeholders, the untyped parameters are text. Any error is reported
            // when the query runs. The closure shows no source in `information_schema`, whose rows are not needed
            // here.
            if let Ok((plan, _)) =
                crate::ksql::pull_plan::bind(query, &engine.catalog, &engine.properties, &|_| false)
            {
                plan.infer_parameters(&mut kinds);
            }
        }

        for (oid, kind) in types.iter_mut().zip(kinds).filter(|(oid, _)| is_unspecified(**oid)) {
            *oid = kind.map_or(values::TEXT, |kind| type_of(&kind).oid);
        }
        Ok(Prepared { sql, parameter_types: types, described: None })
    }

    /// Handles Describe for a prepared statement: sends the types of its parameters, and the columns of its result or
    /// NoData. Queries are planned with placeholders for their parameters, but not run.
    pub(super) async fn describe_statement(&mut self, name: Option<&str>) -> Result<()> {
        let (sql, types) =
            self.statement(name).map(|prepared| (prepared.sql.clone(), prepared.parameter_types.clone()))?;
        let kinds: Vec<_> = types.iter().map(|oid| kind_of(*oid)).collect();
        let command = parse(&sql, kinds.iter().enumerate().map(placeholder).collect(), self.dialect)?;
        self.sql.clone_from(&sql);
        self.refresh_session().await?;

        // The `false` of `request` says that the query is only planned. The closure shows no source in
        // `information_schema`, whose rows are not needed here.
        let shape = match &command {
            Command::Standard(query, Destination::Client) => {
                let nulls = nulls(&types);
                let request = self.request(query, &nulls, false);
                Some(Shape::of(&self.server.standard_query(request, &self.session).await?))
            }
            Command::Fetch { cursor, is_move: false, .. } => Some(self.cursor_shape(cursor)?),
            Command::Query(query) if query.emit.is_none() => {
                let engine = self.server.engine_for(query, &self.session).await?;
                let (_, schema) =
                    crate::ksql::pull_plan::bind(query, &engine.catalog, &engine.properties, &|_| false)?;
                Some(schema.into())
            }
            Command::Query(query) => Some(self.server.explain(query, &self.session).await?.schema.into()),
            Command::Explain(_) => Some(text_schema(&[EXPLAIN_COLUMN.to_owned()]).into()),
            other => {
                self.listing(other, &sql, &[]).await?.map(|listing| text_schema(&listing.columns).into())
            }
        };

        self.outgoing.push(Backend::ParameterDescription(ParameterDescription::new(types)))?;

        // The client decodes rows with these types, so they are kept to be checked when the statement runs.
        self.statement(name)?.described = shape.as_ref().map(|shape| shape.type_ids.clone());
        self.outgoing.push(shape.map_or(Backend::NoData(NoData::new()), |shape| shape.description(&[])))
    }

    /// The rows of a command that is not a query, if it has any.
    async fn listing(
        &mut self,
        command: &Command,
        sql: &str,
        parameters: &[Expression],
    ) -> Result<Option<Listing>> {
        Ok(Some(match command {
            Command::Explain(query) => {
                let outline = self.server.explain(query, &self.session).await?.outline.to_string();
                Listing::new(EXPLAIN_COLUMN, outline.lines().map(|line| [line]))
            }
            Command::Show(name) => Listing::new(name, [[self.settings.get(name)?]]),
            Command::Connector(command) => return self.list_connectors(command).await,
            Command::Catalog => {
                let sources = self
                    .server
                    .read(|state| state.engine.catalog.sources.values().cloned().collect::<Vec<_>>());
                let visible: Vec<_> = sources
                    .into_iter()
                    .filter(|source| self.session.caller.sees_topic(&source.topic))
                    .collect();
                pg_catalog::respond(sql, parameters, &visible)?
            }
            _ => return Ok(None),
        }))
    }

    /// Starts a portal that returns rows, unless it runs already. For a command without rows, `portal.running` stays
    /// `None`.
    async fn start(&mut self, portal: &mut Portal) -> Result<()> {
        if portal.running.is_some() {
            return Ok(());
        }
        self.sql.clone_from(&portal.sql);
        self.refresh_session().await?;

        let results = match &portal.command {
            Command::Standard(query, _) => {
                // Under REPEATABLE READ, the snapshot keeps the offsets that each topic had when the transaction first
                // read it.
                if self.is_in_transaction && self.settings.is_repeatable() {
                    self.session.snapshot.get_or_insert_default();
                }

                // `true` runs the query, rather than only planning it.
                let request = self.request(query, &portal.arguments, true);
                self.server.standard_query(request, &self.session).await?
            }
            Command::Query(query) => self.server.query(query, &portal.sql, &self.session).await?,
            other => {
                let Some(Listing { columns, rows }) =
                    self.listing(other, &portal.sql, &portal.parameters).await?
                else {
                    return Ok(());
                };
                let (sender, receiver) = mpsc::channel(rows.len().max(1));
                for row in rows {
                    let values = row.into_iter().map(|cell| cell.map_or(Value::Null, Value::text)).collect();
                    let _ = sender.try_send(Ok(Found { values, is_gone: false }));
                }
                Results::new(&self.server, text_schema(&columns), receiver, Default::default())
            }
        };

        // 54011 is PostgreSQL's SQLSTATE for too many columns.
        if results.schema.0.len() > COLUMNS_MAX {
            return Err(Failure::new(
                "54011",
                format!("target lists can have at most {COLUMNS_MAX} entries"),
            ));
        }

        // The client decodes the rows with the types that Describe has sent, so they must not have changed since.
        if portal.described.as_ref().is_some_and(|described| *described != Shape::of(&results).type_ids) {
            return Err(Failure::new(NOT_SUPPORTED, "cached plan must not change result type"));
        }

        // The caller's permissions at the start are kept, so that sending stops if they are revoked.
        portal.running = Some(Running { results, caller: self.session.caller.clone() });
        Ok(())
    }

    /// Starts a portal and describes its rows. For a portal without rows, the extended protocol expects NoData
    /// (`sends_no_data`), and a simple query expects nothing.
    pub(super) async fn describe_portal(&mut self, portal: &mut Portal, sends_no_data: bool) -> Result<()> {
        self.start(portal).await?;
        let shape = match &portal.command {
            Command::Standard(_, Destination::Copy(_) | Destination::Cursor { .. }) => None,
            Command::Fetch { cursor, is_move: false, .. } => Some(self.cursor_shape(cursor)?),
            _ => portal.running.as_ref().map(|running| Shape::of(&running.results)),
        };
        match shape {
            Some(shape) => self.outgoing.push(shape.description(&portal.formats)),
            None if sends_no_data => self.outgoing.push(Backend::NoData(NoData::new())),
            None => Ok(()),
        }
    }

    /// Runs a portal, and sends at most `max_rows` rows. A portal that reaches this limit is suspended: the client
    /// gets PortalSuspended instead of a command tag, and the next Execute continues with the following row.
    pub(super) async fn execute(&mut self, portal: &mut Portal, max_rows: Option<usize>) -> Result<()> {
        // The permissions may have been revoked while the portal was suspended, so `send` checks them first if it
        // resumes.
        let is_resumed = portal.running.is_some();
        self.start(portal).await?;

        let limit = max_rows.unwrap_or(usize::MAX);
        let rows = Output::Rows(&portal.formats);
        let tag = match (&mut portal.command, &mut portal.running) {
            // DECLARE moves the started query to a portal with the cursor's name. A cursor WITH HOLD (`is_held`)
            // outlives its transaction.
            (Command::Standard(_, Destination::Cursor { name, is_held }), running) => {
                self.declare(
                    name,
                    Portal { running: running.take(), is_held: *is_held, ..Portal::new("", Command::Empty) },
                )?;
                Some("DECLARE CURSOR".to_owned())
            }
            (Command::Standard(_, Destination::Copy(format)), Some(running)) => Some(format!(
                "COPY {}",
                self.send(running, is_resumed, Output::Copy(format), usize::MAX, Wait::ForAll).await?
            )),
            (Command::Fetch { cursor, count, is_move: true, timeout }, _) => {
                Some(format!("MOVE {}", self.fetch(cursor, Output::Discard, *count, *timeout).await?))
            }
            (Command::Fetch { cursor, count, timeout, .. }, _) => {
                let sent = self.fetch(cursor, rows, limit.min(*count), *timeout).await?;
                *count -= sent;
                (sent < limit).then(|| format!("FETCH {sent}"))
            }
            (_, Some(running)) => {
                let sent = self.send(running, is_resumed, rows, limit, Wait::ForAll).await?;
                (sent < limit).then(|| format!("SELECT {sent}"))
            }
            (Command::Define(sql), None) => Some(self.define(sql, &portal.arguments).await?),
            (Command::Connector(command), None) => Some(self.change_connector(command).await?),
            (Command::End(tag), None) => {
                // COMMIT and ROLLBACK undo SET LOCAL: `lasting` holds the settings that outlast the transaction.
                self.swap_lasting();
                self.is_in_transaction = false;
                self.lasting = None;
                self.end_portals();
                self.settings.reset_modes();
                self.session.snapshot = None;
                Some(self.end_definitions(tag).await?.to_owned())
            }
            (command, None) => return self.change_session(command),
        };

        self.outgoing.push(match tag {
            Some(tag) => Backend::CommandComplete(CommandComplete::new(tag)),
            None => Backend::PortalSuspended(PortalSuspended::new()),
        })
    }

    fn declare(&mut self, name: &str, cursor: Portal) -> Result<()> {
        if !cursor.is_held && !self.is_in_transaction {
            return Err(Failure::new("25P01", "DECLARE CURSOR can only be used in transaction blocks"));
        }
        if self.portals.contains_key(name) {
            return Err(Failure::new("42P03", format!("cursor \"{name}\" already exists")));
        }
        connection::insert(&mut self.portals, Some(name.to_owned()), cursor, Portal::size)
    }

    fn cursor_shape(&self, name: &str) -> Result<Shape> {
        let running = self.portals.get(name).and_then(|cursor| cursor.running.as_ref());
        running.map(|running| Shape::of(&running.results)).ok_or_else(|| no_cursor(name))
    }

    /// Sends up to `count` rows of a cursor, and returns how many were sent. The cursor is out of the map meanwhile,
    /// so an error or a cancellation closes it.
    async fn fetch(
        &mut self,
        name: &str,
        output: Output<'_>,
        count: usize,
        timeout: Option<Duration>,
    ) -> Result<usize> {
        let (name, mut cursor) = self.take_portal(Some(name.to_owned()))?;
        let running = cursor.running.as_mut().ok_or_else(|| no_cursor(&name))?;
        let wait = match timeout {
            _ if !running.results.is_endless => Wait::ForAll,
            Some(timeout) => Wait::Until(Instant::now() + timeout),
            None => Wait::ForFirst,
        };
        let sent = self.send(running, true, output, count, wait).await?;
        self.portals.insert(name, cursor);
        Ok(sent)
    }

    /// Closes the portals that end with a transaction.
    pub(super) fn end_portals(&mut self) {
        self.portals.retain(|_, portal| portal.is_held);
    }

    /// Runs SET or RESET, and returns a warning if it has no effect.
    fn set(&mut self, command: &Command) -> Result<Option<String>> {
        match command {
            Command::Session(statement) => Ok(self.server.set_property(statement, &mut self.session)?),
            Command::Set(name, value) if super::settings::is_role(name) => {
                self.set_role(value.as_deref()).map(|()| None)
            }
            Command::Set(name, level)
                if [ISOLATION, DEFAULT_ISOLATION].contains(&&**name) && self.dialect == Dialect::Standard =>
            {
                self.settings.set_isolation(name, level.as_deref().unwrap_or_default());

                // Outside a transaction, the level for the next one returns to the session's default at once.
                if !self.is_in_transaction {
                    self.settings.reset_isolation();
                }
                Ok(None)
            }
            Command::Set(name, _)
                if name == READ_ONLY && self.dialect == Dialect::Standard && !self.is_in_transaction =>
            {
                Ok(Some(format!(
                    "{READ_ONLY} applies only within a transaction block. Set {DEFAULT_READ_ONLY}."
                )))
            }
            Command::SetModes { modes, is_default } => self.set_modes(*modes, *is_default),
            Command::Set(name, value) => {
                if name == "all" && value.is_none() {
                    self.session.properties.clear();
                }
                self.settings.set(name, value.clone())
            }
            _ => Err(Failure::new(NOT_SUPPORTED, command::ONLY_QUERIES)),
        }
    }

    fn set_modes(&mut self, modes: Modes, is_default: bool) -> Result<Option<String>> {
        let mut warning = None;
        if let Some(is_read_only) = modes.is_read_only.filter(|_| self.dialect == Dialect::Standard) {
            let name = if is_default { DEFAULT_READ_ONLY } else { READ_ONLY };
            warning = self.set(&Command::Set(name.to_owned(), Some(is_read_only.to_string())))?;
        }
        if let Some(is_repeatable) = modes.is_repeatable {
            let name = if is_default { DEFAULT_ISOLATION } else { ISOLATION };
            let level = if is_repeatable { "repeatable read" } else { "read committed" };
            warning = self.set(&Command::Set(name.to_owned(), Some(level.to_owned())))?.or(warning);
        }
        Ok(warning)
    }

    /// Exchanges the current settings with those that outlast the transaction. Returns false, and does nothing, if SET
    /// LOCAL has not been used.
    fn swap_lasting(&mut self) -> bool {
        let Some((settings, properties)) = &mut self.lasting else { return false };
        std::mem::swap(settings, &mut self.settings);
        std::mem::swap(properties, &mut self.session.properties);
        true
    }

    /// Runs a command that only changes the session, and reports its completion.
    fn change_session(&mut self, command: &Command) -> Result<()> {
        let tag = match command {
            Command::Close(Some(name)) => {
                self.portals.remove(name).map(|_| "CLOSE CURSOR").ok_or_else(|| no_cursor(name))?
            }
            Command::Close(None) => {
                self.portals.clear();
                "CLOSE CURSOR ALL"
            }
            Command::Set(..) | Command::Session(_) | Command::SetModes { .. } => {
                let warning = self.set(command)?;
                // A plain SET outlasts the transaction, so it also applies to the settings that SET LOCAL has saved in
                // `lasting`. `swap_lasting` exchanges those with the current settings, and returns false if none are
                // saved.
                if self.swap_lasting() {
                    let outcome = self.set(command);
                    self.swap_lasting();
                    outcome?;
                }
                self.warn(warning)
                    .map(|()| if matches!(command, Command::Set(_, None)) { "RESET" } else { "SET" })?
            }
            Command::Local(command) if self.is_in_transaction => {
                self.lasting.get_or_insert_with(|| (self.settings.clone(), self.session.properties.clone()));
                self.set(command).and_then(|warning| self.warn(warning)).map(|()| "SET")?
            }
            // In ksqlDB's dialect, SET LOCAL outside a transaction acts like SET.
            Command::Local(command) if self.dialect == Dialect::Ksql => return self.change_session(command),
            Command::Local(_) => self
                .warn(Some("SET LOCAL can only be used in transaction blocks".to_owned()))
                .map(|()| "SET")?,
            Command::Begin(modes) => {
                // A later change of the default does not apply to this transaction.
                let is_read_only = modes.is_read_only.or(Some(self.settings.is_read_only()));
                self.is_in_transaction = true;

                // `false` applies the modes to this transaction, not to the session's default.
                let warning = self.set_modes(Modes { is_read_only, ..*modes }, false)?;
                self.warn(warning).map(|()| "BEGIN")?
            }
            Command::Savepoint(command) => self.savepoint(command)?,
            Command::NoOp(tag) => tag,
            Command::Deallocate(name, tag) => {
                // Without a name, all prepared statements are dropped.
                self.statements.retain(|known, _| name.as_ref().is_some_and(|name| name != known));
                if *tag == "DISCARD ALL" {
                    self.settings.set("all", None)?;
                    (self.session.properties, self.portals, self.lasting) = Default::default();
                }
                tag
            }

            // The caller handles all other commands but the empty query.
            _ => return self.outgoing.push(Backend::EmptyQueryResponse(EmptyQueryResponse::new())),
        };

        self.outgoing.push(Backend::CommandComplete(CommandComplete::new(tag.to_owned())))
    }
}

const EXPLAIN_COLUMN: &str = "QUERY PLAN";

fn text_schema(names: &[String]) -> Schema {
    Schema(
        names
            .iter()
            .map(|name| Column { name: name.clone(), kind: SqlType::String, role: Role::Value })
            .collect(),
    )
}
