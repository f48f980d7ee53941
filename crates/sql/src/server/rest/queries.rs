//! Queries: `/query` returns an array of rows, and `/query-stream` one row per line.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
use serde::Deserialize;
use serde_json::{Map, Value as Json, json};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::super::permissions::Rejection;
use super::super::results::{Found, Results};
use super::super::session::Session;
use super::super::standard_request::StandardRequest;
use super::super::{Server, bounded_queue};
use super::responses::{Answer, Failure, JSON, json, read, streamed, texts};
use super::statements::Request;
use crate::data::schema::{Column, Role, Schema};
use crate::error::Error;
use crate::record_formats::json::write_value;
use crate::syntax::standard;
use crate::syntax::statement::Statement;

/// Returns the values of a row as a JSON array. Numbers keep all their digits.
pub(super) fn row(schema: &Schema, found: &Found) -> String {
    let mut text = "[".to_owned();
    for (index, (column, value)) in schema.0.iter().zip(&found.values).enumerate() {
        if index > 0 {
            text.push(',');
        }
        write_value(&mut text, value, &column.kind, true);
    }
    text + "]"
}

/// The only statement of a request, which must be a query or PRINT.
pub(super) fn single_query(server: &Server, sql: &str, session: &Session) -> Result<Statement, Failure> {
    let refused = |error: Error| Failure::statement(&error, sql, Vec::new());
    let mut statements = server.engine(session).prepare(sql).map_err(refused)?;
    match (statements.pop(), statements.is_empty()) {
        // A query is authorized when it starts.
        (Some((statement @ Statement::Select(_), _)), true) => Ok(statement),
        (Some((statement @ Statement::Print { .. }, _)), true) => {
            server.authorize(&statement, session)?;
            Ok(statement)
        }
        _ => Err(refused(Error::statement(
            "Expected exactly one query or PRINT; other statements go to /ksql",
        ))),
    }
}

pub(super) async fn begin(
    server: &Server,
    statement: &Statement,
    sql: &str,
    session: &Session,
) -> Result<Results, Failure> {
    let Statement::Select(query) = statement else {
        return Err(Failure::generic(
            406,
            "PRINT has lines of text: ask for application/vnd.ksqlapi.delimited.v1",
        ));
    };
    server.query(query, sql, session).await.map_err(|rejection| Failure::rejected(rejection, sql, Vec::new()))
}

/// How often a running query reports skipped records.
pub(super) const WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// The size from which lines are sent without waiting for the rest of their batch.
const CHUNK_BYTES: usize = 64 << 10;

async fn send(sender: &mpsc::Sender<Bytes>, chunk: String) {
    let size = chunk.len();
    bounded_queue::send(sender, chunk.into(), size).await;
}

/// Writes the results until they end or the client disconnects. Skipped records are logged, and reported in the
/// response only if `warns` is set, because ksqlDB's clients cannot parse such lines.
///
/// `line` formats a row, given as its JSON text and whether it is a deletion, or else an error or a warning. `end`
/// formats the end of the response, with a final message unless the query has failed or is a lookup.
async fn write(
    mut results: Results,
    sender: mpsc::Sender<Bytes>,
    line: impl Fn(Result<(String, bool), Json>) -> String,
    end: impl FnOnce(Option<&str>) -> String,
    warns: bool,
) {
    let (mut batch, mut rows, mut has_failed) = (Vec::new(), 0, false);
    let mut warn_at = Instant::now() + WARNING_INTERVAL;
    loop {
        let is_over = tokio::select! {
            count = results.rows.recv_many(&mut batch, 500) => count == 0,
            () = tokio::time::sleep_until(warn_at) => false,
            () = sender.closed() => break,
        };
        has_failed = batch.last().is_some_and(Result::is_err);
        rows += batch.len() as i64;

        let mut chunk = String::new();
        for result in batch.drain(..) {
            let text = match result {
                Ok(found) => line(Ok((row(&results.schema, &found), found.is_gone))),
                Err(error) => line(Err(Failure::statement(&error, "", Vec::new()).body())),
            };
            chunk = if chunk.is_empty() { text } else { chunk + &text };
            // ksqlDB's clients parse each chunk as one row. A client that asks for warnings reads lines.
            if !warns || chunk.len() >= CHUNK_BYTES {
                send(&sender, std::mem::take(&mut chunk)).await;
            }
        }

        if is_over || Instant::now() >= warn_at {
            warn_at = Instant::now() + WARNING_INTERVAL;
            // Taking the warning logs it, so it is taken even for a client that does not get it.
            if let Some(warning) = results.warning()
                && warns
            {
                chunk += &line(Err(json!({ "warning": warning })));
            }
        }
        if !chunk.is_empty() {
            send(&sender, chunk).await;
        }
        if is_over || has_failed {
            break;
        }
    }

    let message = if results.limit == Some(rows) { "Limit Reached" } else { "Query Completed" };
    let _ = sender.send(end((!has_failed && !results.is_lookup).then_some(message)).into()).await;
}

pub(super) async fn query(State(server): State<Server>, session: Session, bytes: Bytes) -> Answer {
    let request: Request = read(&bytes)?;
    let sql = request.ksql.clone();
    let session = request.session(session);
    let statement = single_query(&server, &sql, &session)?;
    if let Statement::Print { .. } = &statement {
        return super::print_topic::print(&server, &statement, &sql, &session).await;
    }
    let results = begin(&server, &statement, &sql, &session).await?;
    Ok(objects(results, JSON).await)
}

/// Responds with a JSON array of the header, the rows and a final message.
async fn objects(results: Results, content_type: &str) -> Response {
    let (sender, response) = streamed(content_type);
    let id = if results.id.is_empty() { "none".to_owned() } else { results.id.clone() };
    let header = json!({"header": {"queryId": id, "schema": results.schema.to_string()}});
    // Clients read a running query line by line, so each row ends its line. A lookup has no final message to follow a last comma.
    let (before, after) = if results.is_lookup { (",\n", "") } else { ("", ",\n") };
    let _ = sender.send(format!("[{header}{after}").into()).await;

    let line = move |result: Result<(String, bool), Json>| match result {
        Ok((columns, true)) => {
            format!("{before}{{\"row\":{{\"columns\":{columns},\"tombstone\":true}}}}{after}")
        }
        Ok((columns, false)) => format!("{before}{{\"row\":{{\"columns\":{columns}}}}}{after}"),
        Err(error) => format!("{before}{}", json!({"errorMessage": error})),
    };
    let end = |message: Option<&str>| {
        message.map(|text| json!({ "finalMessage": text }).to_string()).unwrap_or_default() + "]\n"
    };
    tokio::spawn(write(results, sender, line, end, false));
    response
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct StreamRequest {
    sql: String,
    #[serde(default)]
    properties: Map<String, Json>,
    #[serde(default)]
    session_variables: Map<String, Json>,
    /// `any` lets standard SQL run a query that ksqlDB's dialect cannot parse or plan. ksqlDB ignores this field.
    dialect: Option<String>,
}

pub(super) const DELIMITED: &str = "application/vnd.ksqlapi.delimited.v1";

/// The media type that ksqlDB's newer clients request.
const OBJECTS: &str = "application/vnd.ksql.v1+json";

/// Handles `/query-stream`: runs one query or PRINT, and streams the result in the format that the client accepts.
///
/// With the dialect `any`, a query runs as standard SQL if ksqlDB's dialect cannot parse or plan it. The last argument
/// of `in_standard_sql` builds the failure to report if standard SQL refuses the query too.
pub(super) async fn query_stream(
    State(server): State<Server>,
    session: Session,
    uri: Uri,
    headers: HeaderMap,
    bytes: Bytes,
) -> Answer {
    let StreamRequest { sql, properties, session_variables, dialect } = read(&bytes)?;
    let session = Session { properties: texts(properties), variables: texts(session_variables), ..session };
    let is_any_dialect = dialect.as_deref() == Some("any");
    let statement = match single_query(&server, &sql, &session) {
        Err(refusal) if is_any_dialect && standard::is_query(&sql) => {
            let both = |error: Error| refusal.with_line(format!("In standard SQL: {}", error.message));
            return in_standard_sql(&server, &sql, &session, both).await;
        }
        statement => statement?,
    };

    // ksqlDB's dialect would take the topic of a standard SQL table for a stream of all its changes.
    if let Statement::Select(query) = &statement
        && is_any_dialect
        && query.emit.is_none()
        && query.sources().into_iter().any(|name| server.is_standard_table(name, &session))
    {
        return in_standard_sql(&server, &sql, &session, |error| {
            Failure::statement(&error, &sql, Vec::new())
        })
        .await;
    }

    // PRINT has lines of text, which do not fit a JSON array. If the client asks for an array, `begin` refuses PRINT.
    let accepts = accepted(&headers);
    let is_array = accepts.contains(JSON);
    if let (Statement::Print { .. }, false) = (&statement, is_array) {
        return super::print_topic::print(&server, &statement, &sql, &session).await;
    }
    let results = match begin(&server, &statement, &sql, &session).await {
        Err(refusal) if is_any_dialect && server.cannot_plan(&statement, &session).await => {
            return in_standard_sql(&server, &sql, &session, |_| refusal).await;
        }
        results => results?,
    };
    if accepts.contains(OBJECTS) {
        return Ok(objects(results, OBJECTS).await);
    }
    Ok(arrays(results, is_array, uri.query() == Some("warnings=true")).await)
}

/// Runs a query that ksqlDB's dialect has refused. If standard SQL refuses it too, `refusal` makes the response of
/// that error, unless the query names a view.
async fn in_standard_sql(
    server: &Server,
    sql: &str,
    session: &Session,
    refusal: impl FnOnce(Error) -> Failure,
) -> Answer {
    match server.standard_query(StandardRequest::new(sql), session).await {
        Ok(results) => Ok(arrays(results, false, true).await),
        Err(rejection) if server.names_view(sql, session) => {
            Err(Failure::rejected(rejection, sql, Vec::new()))
        }
        Err(rejection) => Err(refusal(rejection.into_error())),
    }
}

/// Like `/query-stream?warnings=true`, for standard SQL.
pub(super) async fn standard_query(State(server): State<Server>, session: Session, bytes: Bytes) -> Answer {
    let StreamRequest { sql, properties, session_variables, .. } = read(&bytes)?;
    if !session_variables.is_empty() {
        return Err(Failure::generic(400, "Standard SQL has no sessionVariables."));
    }
    let mut session = Session { properties: texts(properties), ..session };
    let results = if standard::is_definition(&sql) || standard::is_table_statement(&sql) {
        define(&server, &sql, &mut session).await
    } else {
        server.standard_query(StandardRequest::new(&sql), &session).await
    };
    Ok(arrays(results.map_err(|rejection| Failure::rejected(rejection, &sql, Vec::new()))?, false, true)
        .await)
}

/// Runs a statement of standard SQL other than a query as a transaction. Returns its command tag and its notices.
pub(super) async fn commit_one(
    server: &Server,
    sql: &str,
    session: &mut Session,
) -> Result<(String, Vec<String>), Rejection> {
    let (tag, mut notes) = server.define(StandardRequest::new(sql), session).await?;
    notes.extend(server.commit_definitions(session).await?);
    notes.extend(server.wait_for_all_written_rows(session).await);
    Ok((tag, notes))
}

/// Like [`commit_one`], but returns the command tag as a result of one row.
async fn define(server: &Server, sql: &str, session: &mut Session) -> Result<Results, Rejection> {
    let (tag, notes) = commit_one(server, sql, session).await?;
    let (sender, rows) = mpsc::channel(1);
    let _ = sender.try_send(Ok(Found { values: vec![crate::Value::text(tag)], is_gone: false }));
    let column = Column { name: "status".to_owned(), kind: crate::SqlType::String, role: Role::Value };
    let mut results = Results::new(server, Schema(vec![column]), rows, Default::default());
    results.notes = notes;
    Ok(results)
}

/// Responds with a header and an array for each row: in one array, or on a line each.
async fn arrays(results: Results, is_array: bool, warns: bool) -> Response {
    let (sender, response) = streamed(if is_array { JSON } else { DELIMITED });
    let columns = || results.schema.0.iter();
    let id = if results.id.is_empty() { Json::Null } else { results.id.clone().into() };
    let header = json!({
        "queryId": id,
        "columnNames": columns().map(|column| &column.name).collect::<Vec<_>>(),
        "columnTypes": columns().map(|column| column.kind.to_string()).collect::<Vec<_>>(),
    });
    let (before, between) = if is_array { ("[", ",\n") } else { ("", "") };
    let after = if is_array { "" } else { "\n" };
    let _ = sender.send(format!("{before}{header}{after}").into()).await;

    let line = move |result: Result<(String, bool), Json>| {
        let value = result.map_or_else(|error| error.to_string(), |(columns, _)| columns);
        format!("{between}{value}{after}")
    };
    let end = move |_: Option<&str>| if is_array { "]\n".to_owned() } else { String::new() };
    tokio::spawn(write(results, sender, line, end, warns));
    response
}

pub(super) async fn close(State(server): State<Server>, bytes: Bytes) -> Answer {
    #[derive(Debug, Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Close {
        query_id: String,
    }
    let Close { query_id } = read(&bytes)?;
    if server.0.clients.remove(&query_id) {
        return Ok(json(&json!({})).into_response());
    }
    Err(Failure::generic(400, format!("No query with id {query_id}")))
}

pub(super) fn accepted(headers: &HeaderMap) -> &str {
    headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default()
}
