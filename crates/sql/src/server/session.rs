//! The state of a client's session, and the checks of its properties.

use std::collections::BTreeMap;
use std::sync::Arc;

use http_server::{Caller, Identity, Operation};

use super::Server;
use crate::error::{Error, Result};
use crate::ksql::engine::{Engine, Owner, Persistent};
use crate::ksql::user_functions::Function;
use crate::settings::{property_validation, session_limits};
use crate::syntax::statement::Statement;

/// The most bytes in the names and values of a session's properties. They are stored with each of its statements.
const PROPERTY_BYTES_MAX: usize = 64 << 10;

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
    /// Whether this is the session in which the server executes its own statements at its start.
    pub(crate) is_startup: bool,
    /// The query of another user that the current statement may terminate. See [`Server::revoked_reader`].
    pub(crate) revoked_reader: Option<String>,
    /// The session's time zone, for standard SQL.
    pub(crate) time_zone: crate::standard::TimeZone,
    /// The statements of the open transaction.
    pub(crate) definitions: Vec<Definition>,
    /// Whether the open transaction may write no table.
    pub(crate) is_read_only: bool,
    /// The offset after the session's last committed record in each table, by the table's id.
    pub(crate) written: BTreeMap<u64, i64>,
    /// Under REPEATABLE READ, the offsets that each topic had when the transaction first read it.
    pub(crate) snapshot: Option<Arc<base::sync::Mutex<BTreeMap<String, super::topic_scan::Ranges>>>>,
}

/// A statement that changes views, tables or schemas when its transaction commits.
#[derive(Clone, Debug)]
pub(crate) struct Definition {
    /// The description of the statement for the audit log.
    pub(crate) summary: String,
    pub(crate) changes: Vec<crate::views::Change>,
    /// Whether the commit waits until the view that the statement creates is current.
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

    /// Executes SET or UNSET. A refused statement leaves the session as it was.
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

        if let Err(error) = self.check_limits(session) {
            session.properties = before;
            return Err(error);
        }
        Ok(warning)
    }
}
