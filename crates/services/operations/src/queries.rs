//! Statements for a SQL server with ksqlDB's REST API.

use serde_json::{Value as Json, json};
use service::http::{Method, Response};
use sql::script::Dialect;
pub use sql::script::Effect;

use crate::Service::Sql;
use crate::session::items;
use crate::{Error, Result, Session};

/// Splits a script into statements. The last one needs no semicolon.
///
/// # Errors
/// A syntax error, with its line.
pub fn split(script: &str) -> Result<Vec<(String, Effect)>> {
    sql::script::split(script).or_else(|_| {
        sql::script::split(&format!("{script}\n;")).map_err(|error| Error::invalid(error.explain(script)))
    })
}

/// Like [`split`], with the queries in the dialect of this name.
///
/// # Errors
/// An unknown dialect, or a syntax error.
pub fn split_in(dialect: Option<&str>, script: &str) -> Result<Vec<(String, Effect)>> {
    let invalid = |error: sql::Error| Error::invalid(error.explain(script));
    match dialect.map(str::parse).transpose().map_err(invalid)? {
        Some(Dialect::Standard) => sql::script::split_standard(script).map_err(invalid),
        _ => split(script),
    }
}

/// Runs one statement. The body of the response is JSON lines for a query, and a JSON array otherwise.
///
/// # Errors
/// The server's reason to refuse it.
pub async fn run(session: &Session, statement: &str, effect: &Effect, properties: &Json) -> Result<Response> {
    let (path, body) = match effect {
        Effect::Query => ("/query-stream", json!({"sql": statement, "properties": properties})),
        Effect::StandardQuery => ("/standard-query", json!({"sql": statement, "properties": properties})),
        _ => ("/ksql", json!({"ksql": statement, "streamsProperties": properties})),
    };
    session.send(Sql, Method::POST, path, Some(&body)).await
}

/// Runs statements that describe something, and returns the items of `field` in their responses.
pub(crate) async fn show(session: &Session, statements: &str, field: &str) -> Result<Vec<Json>> {
    let response = session.call(Sql, Method::POST, "/ksql", Some(&json!({"ksql": statements}))).await?;
    Ok(items(&response).iter().flat_map(|one| items(&one[field])).cloned().collect())
}

/// Returns the streams and tables with their columns, and the names of functions.
///
/// # Errors
/// An unavailable server.
pub async fn catalog(session: &Session) -> Result<Json> {
    let sources = show(session, "DESCRIBE STREAMS; DESCRIBE TABLES;", "sourceDescriptions").await?.into_iter().map(|source| {
        let columns = items(&source["fields"]).iter().map(|field| json!({"name": field["name"], "type": field["schema"]["type"]}));
        json!({"name": source["name"], "type": source["type"], "topic": source["topic"], "columns": columns.collect::<Json>()})
    });
    Ok(json!({"sources": sources.collect::<Json>(), "functions": sql::script::function_names()}))
}
