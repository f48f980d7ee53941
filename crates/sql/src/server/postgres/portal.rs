//! Prepared statements, and the portals that run them.

use bytes::{BufMut, BytesMut};
use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::data::{DataRow, FieldDescription, NoData, ParameterDescription, RowDescription};
use pgwire::messages::extendedquery::{Bind, PortalSuspended};
use pgwire::messages::response::{CommandComplete, EmptyQueryResponse, NoticeResponse};
use service::http::Caller;
use tokio::sync::mpsc;

use super::command::{self, Command};
use super::connection::Connection;
use super::pg_catalog::{self, Listing};
use super::values::{self, is_unspecified, kind_of, type_of};
use super::{Failure, INSUFFICIENT_PRIVILEGE, NOT_SUPPORTED, PROTOCOL_VIOLATION, Result, fields};
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::schema::{Column, Role, Schema};
use crate::server::results::{Found, Results};
use crate::syntax::expression::Expression;

const COLUMNS_MAX: usize = 1664;

pub(super) struct Prepared {
    sql: String,
    parameter_types: Vec<u32>,
    /// The column types that the client was told, and will decode rows with.
    described: Option<Vec<u32>>,
}

pub(super) struct Portal {
    sql: String,
    parameters: Vec<Expression>,
    /// The bytes of its parameters.
    bound: usize,
    command: Command,
    formats: Vec<i16>,
    described: Option<Vec<u32>>,
    /// Once it has started, with the permissions that it started with.
    running: Option<(Results, Caller)>,
}

/// No format means text, and one format applies to all.
fn is_binary(formats: &[i16], index: usize) -> bool {
    formats.get(if formats.len() == 1 { 0 } else { index }) == Some(&1)
}

fn type_ids(schema: &Schema) -> Vec<u32> {
    schema.0.iter().map(|column| type_of(&column.kind).oid).collect()
}

impl Prepared {
    pub(super) fn size(&self) -> usize {
        self.sql.len() + size_of_val(&self.parameter_types[..])
    }

    pub(super) fn bind(&self, bind: &Bind) -> Result<Portal> {
        if bind.parameters.len() != self.parameter_types.len() {
            let (given, needed) = (bind.parameters.len(), self.parameter_types.len());
            return Err(Failure::new(
                PROTOCOL_VIOLATION,
                format!("bind message supplies {given} parameters, but prepared statement requires {needed}"),
            ));
        }
        let decode = |(index, oid): (usize, &u32)| {
            values::decode(
                *oid,
                bind.parameters[index].as_deref(),
                is_binary(&bind.parameter_format_codes, index),
            )
            .ok_or_else(|| {
                Failure::new(
                    "22P02",
                    format!(
                        "parameter ${} is not a valid {}",
                        index + 1,
                        kind_of(*oid).map_or("value", |kind| type_of(&kind).name)
                    ),
                )
            })
        };
        let parameters: Vec<Expression> =
            self.parameter_types.iter().enumerate().map(decode).collect::<Result<_>>()?;
        let (formats, described) = (bind.result_column_format_codes.clone(), self.described.clone());
        Ok(Portal {
            command: command::parse(&self.sql, parameters.clone())?,
            sql: self.sql.clone(),
            parameters,
            bound: bind.parameters.iter().flatten().map(|value| value.len()).sum(),
            formats,
            described,
            running: None,
        })
    }
}

impl Portal {
    pub(super) fn size(&self) -> usize {
        self.sql.len() + self.bound + size_of_val(&self.parameters[..])
    }

    pub(super) fn simple(sql: &str) -> Result<Self> {
        Ok(Self {
            command: command::parse(sql, Vec::new())?,
            sql: sql.to_owned(),
            parameters: Vec::new(),
            bound: 0,
            formats: Vec::new(),
            described: None,
            running: None,
        })
    }
}

/// A null of the parameter's type, or a placeholder while that is unknown.
fn placeholder((index, kind): (usize, &Option<SqlType>)) -> Expression {
    kind.clone()
        .map_or(Expression::Parameter(index), |kind| Expression::Cast(Box::new(Expression::Null), kind))
}

impl Connection {
    /// Permissions and passwords can change while a connection is open.
    async fn authenticate(&mut self) -> Result<()> {
        self.session.caller = self.identity.caller().await?;
        Ok(self.session.identify(&self.identity).await?)
    }

    pub(super) fn warn(&mut self, warning: Option<String>) -> Result<()> {
        warning.map_or(Ok(()), |warning| {
            self.outgoing
                .push(Backend::NoticeResponse(NoticeResponse::new(fields("WARNING", "01000", &warning))))
        })
    }

    pub(super) async fn prepare(&mut self, sql: String, mut types: Vec<u32>) -> Result<Prepared> {
        sql.clone_into(&mut self.sql);
        let (count, row_counts) = command::parameters(&sql);
        types.resize(types.len().max(count), 0);
        if let Some(index) = types.iter().position(|oid| !is_unspecified(*oid) && kind_of(*oid).is_none()) {
            return Err(Failure::new(
                NOT_SUPPORTED,
                format!("the type of parameter ${} (oid {}) is not supported", index + 1, types[index]),
            ));
        }
        let mut kinds: Vec<Option<SqlType>> = types.iter().map(|oid| kind_of(*oid)).collect();
        row_counts.into_iter().for_each(|index| _ = kinds[index].get_or_insert(SqlType::Bigint));
        let command = command::parse(&sql, kinds.iter().enumerate().map(placeholder).collect())?;
        if let (Command::Query(query) | Command::Explain(query), true) = (&command, kinds.contains(&None)) {
            self.authenticate().await?;
            let engine = self.server.engine_for(query, &self.session).await?;
            // If it cannot be planned like this, the parameters are text, and any error comes with the query.
            if let Ok((plan, _)) =
                crate::pull_plan::bind(query, &engine.catalog, &engine.properties, &|_| false)
            {
                plan.infer_parameters(&mut kinds);
            }
        }
        for (oid, kind) in types.iter_mut().zip(kinds).filter(|(oid, _)| is_unspecified(**oid)) {
            *oid = kind.map_or(values::TEXT, |kind| type_of(&kind).oid);
        }
        Ok(Prepared { sql, parameter_types: types, described: None })
    }

    pub(super) async fn describe_statement(&mut self, name: Option<&str>) -> Result<()> {
        let (sql, types) =
            self.statement(name).map(|prepared| (prepared.sql.clone(), prepared.parameter_types.clone()))?;
        let kinds: Vec<_> = types.iter().map(|oid| kind_of(*oid)).collect();
        let command = command::parse(&sql, kinds.iter().enumerate().map(placeholder).collect())?;
        self.sql.clone_from(&sql);
        self.authenticate().await?;
        let schema = match &command {
            Command::Query(query) if query.emit.is_none() => {
                let engine = self.server.engine_for(query, &self.session).await?;
                Some(crate::pull_plan::bind(query, &engine.catalog, &engine.properties, &|_| false)?.1)
            }
            Command::Query(query) => Some(self.server.explain(query, &self.session).await?.schema),
            Command::Explain(_) => Some(text_schema(&[EXPLAIN_COLUMN.to_owned()])),
            other => self.listing(other, &sql, &[]).await?.map(|listing| text_schema(&listing.columns)),
        };
        self.outgoing.push(Backend::ParameterDescription(ParameterDescription::new(types)))?;
        self.statement(name)?.described = schema.as_ref().map(type_ids);
        self.outgoing.push(schema.map_or(Backend::NoData(NoData::new()), |schema| description(&schema, &[])))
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

    /// Starts a portal that returns rows, unless it runs already.
    async fn start(&mut self, portal: &mut Portal) -> Result<()> {
        if portal.running.is_some() {
            return Ok(());
        }
        self.sql.clone_from(&portal.sql);
        self.authenticate().await?;
        let results = match &portal.command {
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
        if results.schema.0.len() > COLUMNS_MAX {
            return Err(Failure::new(
                "54011",
                format!("target lists can have at most {COLUMNS_MAX} entries"),
            ));
        }
        if portal.described.as_ref().is_some_and(|described| *described != type_ids(&results.schema)) {
            return Err(Failure::new(NOT_SUPPORTED, "cached plan must not change result type"));
        }
        portal.running = Some((results, self.session.caller.clone()));
        Ok(())
    }

    pub(super) async fn describe_portal(&mut self, portal: &mut Portal, sends_no_data: bool) -> Result<()> {
        self.start(portal).await?;
        match &portal.running {
            Some((results, _)) => self.outgoing.push(description(&results.schema, &portal.formats)),
            None if sends_no_data => self.outgoing.push(Backend::NoData(NoData::new())),
            None => Ok(()),
        }
    }

    pub(super) async fn execute(&mut self, portal: &mut Portal, max_rows: Option<usize>) -> Result<()> {
        let is_resumed = portal.running.is_some();
        self.start(portal).await?;
        if let Some((results, caller)) = &mut portal.running {
            let (identity, revoked) = (self.identity.clone(), || {
                Failure::new(INSUFFICIENT_PRIVILEGE, "The caller is no longer authorized.")
            });
            if is_resumed && identity.is_revoked(caller).await {
                return Err(revoked());
            }
            return tokio::select! {
                biased;
                () = identity.revoked(caller) => Err(revoked()),
                sent = self.send_rows(results, &portal.formats, max_rows) => sent,
            };
        }
        let tag = match &portal.command {
            Command::Set(name, value) => {
                let warning = self.settings.set(name, value.clone())?;
                self.warn(warning).map(|()| if value.is_some() { "SET" } else { "RESET" })?
            }
            Command::Session(statement) => {
                let warning = self.server.set_property(statement, &mut self.session)?;
                self.warn(warning).map(|()| "SET")?
            }
            Command::Begin => {
                self.is_in_transaction = true;
                "BEGIN"
            }
            Command::End(tag) => {
                self.is_in_transaction = false;
                self.portals.clear();
                tag
            }
            Command::NoOp(tag) => tag,
            Command::Deallocate(name, tag) => {
                self.statements.retain(|known, _| name.as_ref().is_some_and(|name| name != known));
                if *tag == "DISCARD ALL" {
                    (self.settings, self.session.properties) = Default::default();
                }
                tag
            }
            _ => return self.outgoing.push(Backend::EmptyQueryResponse(EmptyQueryResponse::new())),
        };
        self.outgoing.push(Backend::CommandComplete(CommandComplete::new(tag.to_owned())))
    }

    async fn send_rows(
        &mut self,
        results: &mut Results,
        formats: &[i16],
        max_rows: Option<usize>,
    ) -> Result<()> {
        let (mut count, mut cell) = (0, Vec::new());
        while max_rows != Some(count) {
            if self.outgoing.buffer.len() > 64 << 10 || results.rows.is_empty() && !results.rows.is_closed() {
                self.outgoing.flush().await?;
            }
            let Some(found) = results.rows.recv().await else {
                let warning = results.warning();
                self.warn(warning)?;
                return self
                    .outgoing
                    .push(Backend::CommandComplete(CommandComplete::new(format!("SELECT {count}"))));
            };
            let (found, mut data) = (found?, BytesMut::new());
            for (index, (value, column)) in found.values.iter().zip(&results.schema.0).enumerate() {
                cell.clear();
                if !value.is_null() {
                    values::encode(&mut cell, value, &column.kind, is_binary(formats, index));
                }
                data.put_i32(if value.is_null() { -1 } else { cell.len() as i32 });
                data.put_slice(&cell);
            }
            self.outgoing.push(Backend::DataRow(DataRow::new(data, found.values.len() as i16)))?;
            count += 1;
        }
        self.outgoing.push(Backend::PortalSuspended(PortalSuspended::new()))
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

fn description(schema: &Schema, formats: &[i16]) -> Backend {
    let field = |(index, column): (usize, &Column)| {
        let own = type_of(&column.kind);
        FieldDescription::new(
            column.name.replace('\0', ""),
            0,
            0,
            own.oid,
            own.size,
            own.modifier,
            is_binary(formats, index).into(),
        )
    };
    Backend::RowDescription(RowDescription::new(schema.0.iter().enumerate().map(field).collect()))
}
