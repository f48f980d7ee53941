//! PostgreSQL connections, errors and text formats, for the JDBC and CDC connectors.

use connect::{Error, Result};
use tokio_postgres::config::{SslMode, TargetSessionAttrs};
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::jdbc_url::{Address, Login};
use super::tls;

/// Connects with the parameters of PostgreSQL's JDBC driver, whose names `address` has in lower case. The user and
/// password of `login` take precedence over those in the URL.
pub(crate) async fn open(address: &Address, login: &Login) -> Result<Client> {
    let parameter = |name: &str| address.parameters.get(name).map(String::as_str);
    let mut config = Config::new();
    for (host, port) in &address.hosts {
        config.host(host).port(port.unwrap_or(5432));
    }
    let user = login.user.as_deref().or_else(|| parameter("user")).unwrap_or("postgres");
    config.user(user).connect_timeout(login.timeout);
    config.application_name(parameter("applicationname").unwrap_or("ottla-connect"));
    config.dbname(if address.database.is_empty() { user } else { &address.database });
    if let Some(password) = login.password.as_deref().or_else(|| parameter("password")) {
        config.password(password);
    }

    // The server splits `options` at spaces, so the list of schemas must have none.
    let search_path =
        parameter("currentschema").map(|schema| format!("-c search_path={}", schema.replace(' ', "")));
    let options: Vec<_> = parameter("options").into_iter().chain(search_path.as_deref()).collect();
    if !options.is_empty() {
        config.options(options.join(" "));
    }

    config.target_session_attrs(match parameter("targetservertype") {
        Some("primary" | "master") => TargetSessionAttrs::ReadWrite,
        Some("secondary" | "slave") => TargetSessionAttrs::ReadOnly,
        None | Some("any") => TargetSessionAttrs::Any,
        Some(other) => {
            tracing::warn!("targetServerType={other} has no effect: the hosts are tried in order");
            TargetSessionAttrs::Any
        }
    });

    let mode_name = parameter("sslmode").unwrap_or(match parameter("ssl") {
        Some("" | "true") => "verify-full",
        _ => "prefer",
    });
    let mode = match mode_name {
        "disable" => SslMode::Disable,
        "allow" | "prefer" => SslMode::Prefer,
        "require" | "verify-ca" | "verify-full" => SslMode::Require,
        other => {
            return Err(Error::config(format!(
                "sslmode={other}: it must be one of disable, allow, prefer, require, verify-ca, verify-full"
            )));
        }
    };
    config.ssl_mode(mode);

    let hosts = address.hosts.iter().map(|(host, port)| format!("{host}:{}", port.unwrap_or(5432)));
    let what = format!("connect to PostgreSQL at {}", hosts.collect::<Vec<_>>().join(","));
    if mode == SslMode::Disable {
        let (client, connection) =
            config.connect(tokio_postgres::NoTls).await.map_err(|error| failed(&what, &error))?;
        tokio::spawn(connection);
        return Ok(client);
    }

    // `tls::postgres` verifies the server's certificate as far as the mode asks for that.
    let tls = MakeRustlsConnect::new(tls::postgres(mode_name, &address.parameters)?);
    let (client, connection) = config.connect(tls).await.map_err(|error| failed(&what, &error))?;
    tokio::spawn(connection);
    Ok(client)
}

/// Converts a server or driver error, and classifies it by its SQLSTATE.
pub(crate) fn failed(what: &str, error: &tokio_postgres::Error) -> Error {
    let Some(server_error) = error.as_db_error() else {
        let why = std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string);
        return Error::retriable(format!("cannot {what}: {why}"));
    };
    let mut text =
        format!("cannot {what}: {} (SQL state {})", server_error.message(), server_error.code().code());
    for more in [server_error.detail(), server_error.hint()].into_iter().flatten() {
        text.push_str(&format!(". {more}"));
    }

    match server_error.code() {
        &SqlState::LOCK_NOT_AVAILABLE | &SqlState::OBJECT_IN_USE | &SqlState::QUERY_CANCELED => {
            Error::retriable(text)
        }
        code => match code.code().get(..2) {
            // Connection failures, transaction rollbacks, insufficient resources, server shutdown or startup.
            Some("08" | "40" | "53" | "57") => Error::retriable(text),
            // Cardinality violations, data exceptions, constraint violations, exceeded limits.
            Some("21" | "22" | "23" | "54") => Error::data(text),
            _ => Error::fatal(text),
        },
    }
}

/// Returns the precision and scale in a NUMERIC type modifier, which packs both and adds 4.
pub(crate) fn numeric_limits(modifier: i32) -> Option<(u32, i32)> {
    let both = u32::try_from(modifier.checked_sub(4)?).ok()?;
    // The scale has 11 bits and a sign since PostgreSQL 15.
    let scale = ((both & 0x7ff) as i32 ^ 1024) - 1024;
    Some((both >> 16, scale))
}

/// Splits an array literal such as `{1,NULL,"a \"b\""}`. An element is `None` for NULL without quotes. Returns `None`
/// for a malformed literal, and for more than one dimension, which the column's schema cannot hold.
pub(crate) fn split_array(text: &str) -> Option<Vec<Option<String>>> {
    // A lower bound other than 1 is written as a prefix: `[0:1]={…}`.
    let text = if text.starts_with('[') { text.split_once('=')?.1 } else { text };
    let mut rest = text.strip_prefix('{')?.strip_suffix('}')?.chars().peekable();
    let mut elements = Vec::new();
    let mut element = String::new();
    let mut quoted = false;
    let mut in_quotes = false;
    if rest.peek().is_none() {
        return Some(elements);
    }

    loop {
        let next = rest.next();
        match next {
            Some('\\') => element.push(rest.next()?),
            Some('"') => {
                in_quotes = !in_quotes;
                quoted = true;
            }
            Some('{' | '}') if !in_quotes => return None,
            Some(',') | None if !in_quotes => {
                let element = std::mem::take(&mut element);
                elements.push((quoted || element != "NULL").then_some(element));
                quoted = false;
                if next.is_none() {
                    return Some(elements);
                }
            }
            Some(other) => element.push(other),
            None => return None,
        }
    }
}
