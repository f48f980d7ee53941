//! Views in the responses to ksqlDB's SHOW QUERIES and EXPLAIN.

use serde_json::{Value as Json, json};

use super::entity;
use crate::server::Server;
use crate::server::permissions::Rejection;
use crate::server::session::Session;
use crate::server::standard_request::StandardRequest;
use crate::syntax::standard;

/// Returns the materialized views that the session sees, with the fields of both the list and the descriptions of queries.
pub(super) fn materialized(server: &Server, session: &Session) -> Vec<Json> {
    server.list_views(session).iter().filter(|view| view["is_materialized"] == true).map(as_query).collect()
}

fn as_query(view: &Json) -> Json {
    json!({
        "id": view["name"],
        "queryType": "VIEW",
        "state": view["state"].as_str().unwrap_or("not materialized").to_uppercase(),
        "owner": view["owner"],
        "queryString": view["statement"],
        "statementText": view["statement"],
        "sources": view["sources"],
        "sinks": Vec::from_iter(view["topic"].as_str()),
        "recordsSetAside": view["errors"],
        "queryErrors": Vec::from_iter(view["message"].as_str().map(|message| json!({"errorMessage": message}))),
    })
}

/// Responds to `EXPLAIN view`, or to the EXPLAIN of a query that names a view. Returns `None` for any other statement.
pub(crate) async fn explain(
    server: &Server,
    sql: &str,
    session: &Session,
) -> Option<Result<Json, Rejection>> {
    let [piece] = &standard::split(sql)[..] else { return None };
    let statement = &sql[piece.clone()];
    let verb = standard::tokens(statement)
        .next()
        .filter(|verb| statement[verb.clone()].eq_ignore_ascii_case("explain"))?;

    let description = if standard::is_query(statement) {
        if !server.names_view(statement, session) {
            return None;
        }
        plan(server, statement, session)
            .await
            .map(|plan| json!({"statementText": sql, "executionPlan": plan}))
    } else {
        let written = statement[verb.end..].trim();
        let name = if written.contains('"') { written.to_owned() } else { written.to_lowercase() };
        let name = name.strip_prefix("public.").unwrap_or(&name);
        Ok(as_query(server.list_views(session).iter().find(|view| view["name"] == name)?))
    };
    Some(description.map(|description| entity("queryDescription", sql, &[("queryDescription", description)])))
}

/// Runs an EXPLAIN in standard SQL, and returns its rows as lines.
async fn plan(server: &Server, sql: &str, session: &Session) -> Result<String, Rejection> {
    let mut results = server.standard_query(StandardRequest::new(sql), session).await?;
    let mut lines = Vec::new();
    while let Some(row) = results.rows.recv().await {
        lines.extend(row?.values.iter().filter_map(|value| value.as_str().map(str::to_owned)));
    }
    Ok(lines.join("\n"))
}
