//! A connection after its login: reads messages, and ends a running query when the client cancels it or leaves.

use std::collections::HashMap;
use std::time::Duration;

use http_server::Identity;
use pgwire::messages::extendedquery::{BindComplete, CloseComplete, ParseComplete};
use pgwire::messages::response::{ReadyForQuery, TransactionStatus};
use pgwire::messages::startup::{BackendKeyData, ParameterStatus, SecretKey};
use pgwire::messages::{PgWireBackendMessage as Backend, PgWireFrontendMessage as Frontend};
use tokio::sync::Notify;

use super::portal::{Portal, Prepared};
use super::settings::{self, FIXED, Settings, TIME_ZONE};
use super::startup::{Client, Outgoing};
use super::{Failure, PROTOCOL_VIOLATION, QUERY_CANCELED, Result, SERVER_VERSION, pg_catalog};
use crate::data::types::SqlType;
use crate::data::value::Value;
use crate::ksql::user_functions::Function;
use crate::script::Dialect;
use crate::server::Server;
use crate::server::session::Session;

/// The most prepared statements and portals of a connection.
const NAMES_MAX: usize = 1000;
/// The most bytes in the named statements of a connection, and in its named portals.
const NAMED_BYTES_MAX: usize = 8 << 20;

pub(super) struct Connection {
    pub(super) server: Server,
    pub(super) dialect: Dialect,
    /// The user name from the client's startup message.
    pub(super) user: String,
    pub(super) outgoing: Outgoing,
    pub(super) identity: Identity,
    pub(super) session: Session,
    pub(super) settings: Settings,
    pub(super) statements: HashMap<String, Prepared>,
    pub(super) portals: HashMap<String, Portal>,
    pub(super) is_in_transaction: bool,
    pub(super) transaction: super::definitions::Transaction,
    /// The settings and query properties that apply again when the transaction ends. This is `None` unless SET LOCAL
    /// has changed them.
    pub(super) lasting: Option<(Settings, std::collections::BTreeMap<String, String>)>,
    /// The statement that an error's position refers to.
    pub(super) sql: String,
    /// The name of the time zone that was last reported to the client.
    reported_time_zone: String,
}

/// Serves a client that has logged in, until it leaves. `key` is the process id and secret with which the client can
/// cancel a query, and `cancel` is notified when it does.
pub(super) async fn run(
    server: Server,
    Client { mut incoming, outgoing, identity, parameters }: Client,
    dialect: Dialect,
    key: (i32, i32),
    cancel: &Notify,
) {
    let constant =
        |name, text: String| Function::new(name, [], SqlType::String, move |_| Ok(Value::text(&text)));
    let user = parameters.get("user").cloned().unwrap_or_default();
    let functions = vec![
        constant("version", format!("PostgreSQL {SERVER_VERSION} (Ottla {})", env!("CARGO_PKG_VERSION"))),
        constant("current_database", "ottla".to_owned()),
        constant("current_catalog", "ottla".to_owned()),
        constant("current_user", user.clone()),
        constant("session_user", user.clone()),
        constant("current_schema", "public".to_owned()),
    ];

    let mut connection = Connection {
        server,
        dialect,
        user,
        outgoing,
        identity,
        session: Session { functions, ..Session::default() },
        settings: Settings::default(),
        statements: HashMap::new(),
        portals: HashMap::new(),
        is_in_transaction: false,
        transaction: Default::default(),
        lasting: None,
        sql: String::new(),
        reported_time_zone: String::new(),
    };

    if let Err(failure) = connection.greet(parameters, key).await {
        return connection.outgoing.fail(&failure).await;
    }

    // After an error, the messages of an extended query are skipped up to its Sync.
    let mut is_skipping = false;
    loop {
        let message = match incoming.next().await {
            Ok(None | Some(Frontend::Terminate(_))) => return,
            Ok(Some(message)) => message,
            Err(failure) => return connection.outgoing.fail(&failure).await,
        };

        // A simple query and a Sync end a query cycle, which `finish` answers with ReadyForQuery.
        let ends_cycle = matches!(message, Frontend::Query(_) | Frontend::Sync(_));
        if is_skipping && !ends_cycle {
            continue;
        }

        let timeout = connection.settings.statement_timeout.unwrap_or(Duration::MAX);
        let outcome = tokio::select! {
            biased;
            () = cancel.notified() => Err(Failure::new(QUERY_CANCELED, "canceling statement due to user request")),
            outcome = tokio::time::timeout(timeout, connection.handle(message)) => {
                outcome.unwrap_or_else(|_| Err(Failure::new(QUERY_CANCELED, "canceling statement due to statement timeout")))
            }
            () = incoming.closed() => return,
        };

        is_skipping = outcome.is_err() && !ends_cycle;
        if connection.finish(outcome, ends_cycle).await.is_err() {
            return;
        }
    }
}

/// Stores a prepared statement or a portal, within the limits of a connection. The unnamed entry is never refused,
/// because it replaces the previous unnamed entry.
pub(super) fn insert<T>(
    all: &mut HashMap<String, T>,
    name: Option<String>,
    value: T,
    size: fn(&T) -> usize,
) -> Result<()> {
    let held = || all.iter().map(|(name, value)| name.len() + size(value)).sum::<usize>();
    if name
        .as_ref()
        .is_some_and(|name| all.len() >= NAMES_MAX || held() + name.len() + size(&value) > NAMED_BYTES_MAX)
    {
        return Err(Failure::new(
            "54000",
            format!(
                "A connection can have {NAMES_MAX} prepared statements and {NAMES_MAX} portals, of {NAMED_BYTES_MAX} bytes per kind."
            ),
        ));
    }
    all.insert(name.unwrap_or_default(), value);
    Ok(())
}

impl Connection {
    /// Applies the parameters of the startup message, and sends the server's parameters, the cancellation key and the
    /// first ReadyForQuery.
    async fn greet(
        &mut self,
        parameters: impl IntoIterator<Item = (String, String)>,
        (pid, secret): (i32, i32),
    ) -> Result<()> {
        // Only standard SQL has time zones other than UTC.
        self.settings.default_time_zone = (self.dialect == Dialect::Standard).then(Default::default);
        for (name, value) in parameters {
            let is_setting = ["statement_timeout", "application_name", "TimeZone", "timezone"]
                .contains(&&*name)
                || name == settings::DEFAULT_READ_ONLY && self.dialect == Dialect::Standard;
            let given = match &*name {
                "options" => settings::options(&value),
                _ if is_setting || settings::is_role(&name) => vec![(name, value)],
                _ => continue,
            };
            for (name, value) in given {
                if settings::is_role(&name) {
                    // The role is checked against the logged-in user, whom `refresh_session` loads into the session.
                    self.refresh_session().await?;
                    self.set_role(Some(&value))?;
                } else {
                    let warning = self.settings.set(&name, Some(value))?;
                    self.warn(warning)?;
                }
            }
        }

        // RESET returns to the values that the client has connected with.
        if let Some(default) = &mut self.settings.default_time_zone {
            default.clone_from(&self.settings.time_zone);
        }
        self.settings.starts_read_only = self.settings.is_read_only();

        self.report_time_zone()?;
        for (name, value) in FIXED {
            self.outgoing
                .push(Backend::ParameterStatus(ParameterStatus::new(name.to_owned(), value.to_owned())))?;
        }
        self.outgoing.push(Backend::BackendKeyData(BackendKeyData::new(pid, SecretKey::I32(secret))))?;

        // `true` ends the query cycle, which sends ReadyForQuery.
        self.finish(Ok(()), true).await
    }

    /// Runs SET ROLE. On a server without logins, a client may take any role. With logins, the permissions are those
    /// of the logged-in user, so every other role is refused.
    pub(super) fn set_role(&mut self, role: Option<&str>) -> Result<()> {
        let role = role.filter(|role| !["none", "default"].contains(&&*role.to_lowercase()));
        if let (Some(role), Some(user)) = (role, &self.session.user)
            && role != user.name()
        {
            return Err(Failure::new(
                super::INSUFFICIENT_PRIVILEGE,
                format!("permission denied to set role \"{role}\": log in as that user"),
            ));
        }
        self.settings.set("role", role.map(str::to_owned)).map(drop)
    }

    fn report_time_zone(&mut self) -> Result<()> {
        let name = self.settings.time_zone.name();
        if name == self.reported_time_zone {
            return Ok(());
        }
        name.clone_into(&mut self.reported_time_zone);
        self.outgoing
            .push(Backend::ParameterStatus(ParameterStatus::new(TIME_ZONE.to_owned(), name.to_owned())))
    }

    /// Reports the outcome of a message, followed by ReadyForQuery if the message ends a query cycle. Fails if the
    /// client cannot be written to.
    async fn finish(&mut self, outcome: Result<()>, ends_cycle: bool) -> Result<()> {
        if let Err(failure) = &outcome {
            self.fail_definitions();
            self.outgoing.push(failure.response("ERROR", &self.sql))?;
        }

        if ends_cycle {
            if !self.is_in_transaction {
                self.end_portals();
            }
            self.report_time_zone()?;
            let status =
                if self.is_in_transaction { TransactionStatus::Transaction } else { TransactionStatus::Idle };
            self.outgoing.push(Backend::ReadyForQuery(ReadyForQuery::new(status)))?;
        }

        if ends_cycle || outcome.is_err() || self.outgoing.buffer.len() > 64 << 10 {
            self.outgoing.flush().await
        } else {
            Ok(())
        }
    }

    /// Handles one message of the simple or the extended query protocol. A portal is a prepared statement with its
    /// bound parameters. The caller reports errors, and answers Sync with ReadyForQuery.
    async fn handle(&mut self, message: Frontend) -> Result<()> {
        match message {
            Frontend::Query(query) => self.simple_query(&query.query).await,
            Frontend::Parse(parse) => {
                let prepared = self.prepare(parse.query, parse.type_oids).await?;
                insert(&mut self.statements, parse.name, prepared, Prepared::size)?;
                self.outgoing.push(Backend::ParseComplete(ParseComplete::new()))
            }
            Frontend::Bind(bind) => {
                let dialect = self.dialect;
                let portal = self.statement(bind.statement_name.as_deref())?.bind(&bind, dialect)?;
                insert(&mut self.portals, bind.portal_name, portal, Portal::size)?;
                self.outgoing.push(Backend::BindComplete(BindComplete::new()))
            }

            // The target type of Describe and Close is `S` for a prepared statement, and `P` for a portal.
            Frontend::Describe(describe) if describe.target_type == b'S' => {
                self.describe_statement(describe.name.as_deref()).await
            }
            // A portal is out of the map while it runs, so that an error or a cancellation drops its query.
            Frontend::Describe(describe) => {
                let (name, mut portal) = self.take_portal(describe.name)?;

                // `true` sends NoData for a portal without rows.
                self.describe_portal(&mut portal, true).await?;
                self.portals.insert(name, portal);
                Ok(())
            }
            Frontend::Execute(execute) => {
                let (name, mut portal) = self.take_portal(execute.name)?;

                // A limit of 0 stands for all rows.
                self.execute(&mut portal, usize::try_from(execute.max_rows).ok().filter(|rows| *rows > 0))
                    .await?;
                self.portals.insert(name, portal);
                Ok(())
            }
            Frontend::Close(close) => {
                let name = close.name.unwrap_or_default();
                if close.target_type == b'S' {
                    drop(self.statements.remove(&name))
                } else {
                    drop(self.portals.remove(&name))
                }
                self.outgoing.push(Backend::CloseComplete(CloseComplete::new()))
            }
            Frontend::Flush(_) => self.outgoing.flush().await,
            Frontend::Sync(_) => Ok(()),
            _ => Err(Failure::new(PROTOCOL_VIOLATION, "unexpected message")),
        }
    }

    pub(super) fn statement(&mut self, name: Option<&str>) -> Result<&mut Prepared> {
        let name = name.unwrap_or_default();
        self.statements
            .get_mut(name)
            .ok_or_else(|| Failure::new("26000", format!("prepared statement \"{name}\" does not exist")))
    }

    pub(super) fn take_portal(&mut self, name: Option<String>) -> Result<(String, Portal)> {
        let name = name.unwrap_or_default();
        self.portals
            .remove_entry(&name)
            .ok_or_else(|| Failure::new("34000", format!("portal \"{name}\" does not exist")))
    }

    /// Runs the statements of a simple query in order, and stops at the first that fails.
    async fn simple_query(&mut self, sql: &str) -> Result<()> {
        sql.clone_into(&mut self.sql);
        let mut pieces = if self.dialect == Dialect::Standard {
            crate::syntax::standard::split(sql)
        } else if pg_catalog::is_catalog_query(sql) {
            Vec::new()
        } else {
            crate::syntax::parser::split(sql)?
        };

        // With fewer than two statements, the whole text is run as one. That includes an empty query, and a query of
        // `pg_catalog`, which is not split.
        if pieces.len() < 2 {
            pieces = std::iter::once(0..sql.len()).collect();
        }

        let mut pieces = pieces.into_iter().peekable();
        while let Some(piece) = pieces.next() {
            // Consecutive definitions in one message form one transaction, even without BEGIN.
            self.transaction.is_continued = self.dialect == Dialect::Standard
                && pieces
                    .peek()
                    .is_some_and(|next| super::standard_command::changes_views(&sql[next.clone()]));

            let start = piece.start;
            let outcome = async {
                let mut portal = Portal::simple(&sql[piece], self.dialect)?;

                // `false`: a simple query gets no NoData message for a statement without rows.
                self.describe_portal(&mut portal, false).await?;
                self.execute(&mut portal, None).await
            };
            if let Err(failure) = outcome.await {
                // The error's offset is within one statement, but the client needs it within the whole message.
                sql.clone_into(&mut self.sql);
                return Err(Failure { offset: failure.offset.map(|offset| offset + start), ..failure });
            }
        }
        Ok(())
    }
}
