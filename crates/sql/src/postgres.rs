//! The PostgreSQL wire protocol. Logins, TLS and ACLs are those of the REST API.
//!
//! ```text
//! startup (TLS, password) ──► connection (simple and extended queries) ──► portal ──► the server's queries ──► rows
//!                               standard SQL: standard_command, copy ◄───────┴──► ksqlDB's dialect: command, pg_catalog
//! ```

mod command;
mod connection;
mod connectors;
mod copy;
mod definitions;
mod pg_catalog;
mod portal;
mod rows;
mod settings;
mod standard_command;
mod standard_values;
mod startup;
mod values;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use base::sync::Mutex;
use http_server::{Acceptor, Access, LoginBudget, sessions_max};
use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::response::ErrorResponse;
use rustix::net::sockopt;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::error::{Error, ErrorKind};
use crate::script::Dialect;
use crate::server::Server;
use crate::server::permissions::Rejection;
pub(crate) use settings::Settings;
pub(crate) use standard_values::make_readable;

pub(crate) const PROPERTY: &str = "ksql.postgres.listener";
const SERVER_VERSION: &str = "15.0";
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
const KEEPALIVE_IDLE: Duration = Duration::from_secs(60);
/// How many connections are accepted beyond the limit of sessions. A spare connection can cancel a query, or receive
/// the error that names the limit.
const SPARE_CONNECTIONS: usize = 32;

/// An error response.
#[derive(Debug)]
struct Failure {
    /// The SQLSTATE.
    code: &'static str,
    message: String,
    /// The byte offset of the error in the statement's text.
    offset: Option<usize>,
}

type Result<T> = std::result::Result<T, Failure>;

const PROTOCOL_VIOLATION: &str = "08P01";
const NOT_SUPPORTED: &str = "0A000";
const INVALID_PARAMETER: &str = "22023";
const INVALID_PASSWORD: &str = "28P01";
const INSUFFICIENT_PRIVILEGE: &str = "42501";
const QUERY_CANCELED: &str = "57014";

impl Failure {
    fn new(code: &'static str, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), offset: None }
    }

    fn response(&self, severity: &str, sql: &str) -> Backend {
        let mut fields = fields(severity, self.code, &self.message);
        // PostgreSQL's position field counts characters, from 1.
        if let Some(before) = self.offset.and_then(|offset| sql.get(..offset)) {
            fields.push((b'P', (before.chars().count() + 1).to_string()));
        }
        Backend::ErrorResponse(ErrorResponse::new(fields))
    }
}

/// Returns the fields of an error or a notice. A NUL in the message is escaped, because it would end the field early.
fn fields(severity: &str, code: &str, message: &str) -> Vec<(u8, String)> {
    let message = message[..message.floor_char_boundary(8000)].replace('\0', "\\0");
    vec![(b'S', severity.to_owned()), (b'V', severity.to_owned()), (b'C', code.to_owned()), (b'M', message)]
}

impl From<Error> for Failure {
    fn from(Error { kind, message, offset }: Error) -> Self {
        let code = match kind {
            ErrorKind::Syntax => "42601",
            ErrorKind::Statement => "42000",
            ErrorKind::Server => "58000",
        };
        Self { code, message, offset }
    }
}

impl From<Rejection> for Failure {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Denied(denied) => Self::new(INSUFFICIENT_PRIVILEGE, denied.to_string()),
            Rejection::Invalid(error) => error.into(),
            Rejection::Coded(code, error) => Self::new(code, error.message),
        }
    }
}

/// The connections, by the process id and secret with which a client cancels their query.
pub(crate) type Cancellations = Mutex<HashMap<(i32, i32), Arc<Notify>>>;

/// Serves connections until the future is dropped. The ports of a server share `cancellations`, which counts their sessions.
pub(crate) async fn serve(
    server: Server,
    listener: Acceptor,
    access: Arc<Access>,
    dialect: Dialect,
    cancellations: Arc<Cancellations>,
) {
    let mut connections = JoinSet::new();
    let budget = LoginBudget::default();
    loop {
        let stream = tokio::select! {
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept(), if connections.len() < sessions_max() + SPARE_CONNECTIONS => accepted,
        };
        let Ok((stream, _)) = stream else {
            // The process has probably run out of file descriptors, so retrying at once would spin.
            tokio::time::sleep(Duration::from_millis(100)).await;
            continue;
        };

        let _ = stream.set_nodelay(true);
        let _ = sockopt::set_socket_keepalive(&stream, true);
        let _ = sockopt::set_tcp_keepidle(&stream, KEEPALIVE_IDLE);

        let (server, access, budget, cancellations) =
            (server.clone(), access.clone(), budget.clone(), cancellations.clone());
        connections.spawn(async move {
            // A login that times out or fails ends the connection, and so does a cancel request.
            let Ok(Some(mut client)) = tokio::time::timeout(
                LOGIN_TIMEOUT,
                startup::log_in(stream, &access, &budget, &cancellations),
            )
            .await
            else {
                return;
            };

            if cancellations.lock().len() >= sessions_max() {
                let message = "too many connections: close some, or raise the server's limit of open files";

                // 53300 is PostgreSQL's SQLSTATE for too many connections.
                return client.outgoing.fail(&Failure::new("53300", message)).await;
            }

            // The client presents this key, a process id and a secret, to cancel its query.
            let secret = u128::from_str_radix(&security::random_text(), 16).expect("it is hexadecimal");
            let key = ((secret >> 32) as i32 & i32::MAX, secret as i32);
            let cancel = Arc::new(Notify::new());
            cancellations.lock().insert(key, cancel.clone());
            connection::run(server, client, dialect, key, &cancel).await;
            cancellations.lock().remove(&key);
        });
    }
}
