//! Statements for a SQL server with ksqlDB's REST API.

use http_server::{Method, Response};
pub use ksql_language::script::Effect;
use serde_json::{Value as Json, json};

use crate::Service::Sql;
use crate::rest::items;
use crate::{Error, ErrorKind, Result, Session};

/// Splits a script into statements, and chooses the engine of each. `dialect` names the one for queries. The last statement
/// needs no semicolon.
///
/// # Errors
/// An unknown dialect, or a syntax error with its line.
pub fn split_in(dialect: Option<&str>, script: &str) -> Result<Vec<(String, Effect)>> {
    let invalid = |error: ksql_language::Error| Error::invalid(error.explain(script));
    ksql_language::script::split_in(dialect.map(str::parse).transpose().map_err(invalid)?, script)
        .map_err(invalid)
}

/// Runs one statement. The body of the response is JSON lines for a query, and a JSON array otherwise. Unless
/// `dialect` forces ksqlDB's dialect, the server runs a query in standard SQL if only that engine can, as for a view.
///
/// # Errors
/// The server's reason to refuse it.
pub async fn run(
    session: &Session,
    statement: &str,
    effect: &Effect,
    properties: &Json,
    dialect: Option<&str>,
) -> Result<Response> {
    let dialect = dialect.unwrap_or("any");
    let (path, body) = match effect {
        Effect::Query => {
            ("/query-stream", json!({"sql": statement, "properties": properties, "dialect": dialect}))
        }
        Effect::StandardQuery | Effect::StandardChange | Effect::StandardDestroy => {
            ("/standard-query", json!({"sql": statement, "properties": properties}))
        }
        _ => ("/ksql", json!({"ksql": statement, "streamsProperties": properties, "dialect": dialect})),
    };
    session.send(Sql, Method::POST, path, Some(&body)).await
}

/// Runs statements that describe something, and returns the items of `field` in their responses.
pub(crate) async fn show(session: &Session, statements: &str, field: &str) -> Result<Vec<Json>> {
    let response = session.call(Sql, Method::POST, "/ksql", Some(&json!({"ksql": statements}))).await?;
    Ok(items(&response).iter().flat_map(|result| items(&result[field])).cloned().collect())
}

/// Returns the streams, tables and views with their columns, and the names of topics and functions.
///
/// # Errors
/// An unavailable server.
pub async fn catalog(session: &Session) -> Result<Json> {
    let sources = show(session, "DESCRIBE STREAMS; DESCRIBE TABLES;", "sourceDescriptions").await?.into_iter().map(|source| {
        let columns = items(&source["fields"]).iter().map(|field| json!({"name": field["name"], "type": field["schema"]["type"]}));
        json!({"name": source["name"], "type": source["type"], "topic": source["topic"], "columns": columns.collect::<Json>()})
    });
    let views = views(session).await?.into_iter().map(|view| {
        let columns: Json =
            items(&view["columns"]).iter().map(|name| json!({"name": name, "type": ""})).collect();
        let kind = if view["is_table"] == true { "TABLE" } else { "VIEW" };
        json!({"name": view["name"], "type": kind, "is_standard": true, "topic": view["topic"], "columns": columns})
    });
    let sources: Json = sources.chain(views).collect();

    let layout = crate::offset_snapshot::layout(session.admin().await?, None).await?;
    let topics: Vec<&str> =
        layout.iter().filter(|(_, topic)| !topic.is_internal).map(|(name, _)| &**name).collect();
    Ok(json!({"sources": sources, "topics": topics, "functions": ksql_language::script::function_names()}))
}

/// Lists the plain and the materialized views. ksqlDB has none.
pub(crate) async fn views(session: &Session) -> Result<Vec<Json>> {
    match session.get(Sql, "/views").await {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(Vec::new()),
        views => Ok(items(&views?).to_vec()),
    }
}

/// Lists the persistent queries and the materialized views, with their state and last error.
async fn persistent(session: &Session) -> Result<Vec<Json>> {
    let (queries, views) = tokio::try_join!(of_ksql(session), views(session))?;
    let rows = views.into_iter().filter(|view| view["is_materialized"] == true).map(|view| {
        json!({
            "kind": "view", "name": view["name"], "state": view["state"].as_str().map(str::to_uppercase), "statement": view["statement"],
            "sources": view["sources"], "sinks": [view["topic"]], "error": view["message"], "left_out": view["errors"], "owner": view["owner"],
            "group": view["group"], "lag": view["lag"], "lag_at_most": view["lag"],
        })
    });
    Ok(queries.into_iter().chain(rows).collect())
}

/// Lists the persistent queries of ksqlDB's dialect.
pub(crate) async fn of_ksql(session: &Session) -> Result<Vec<Json>> {
    let all = show(session, "SHOW QUERIES EXTENDED;", "queryDescriptions").await?;
    let rows = all.iter().filter(|query| query["queryType"] != "PUSH").map(|query| {
        let error = &query["queryErrors"][0]["errorMessage"];
        let is_failing = query["state"] == "ERROR" || query["pauseReason"].is_string() || query["state"] != "PAUSED" && error.is_string();
        json!({
            "kind": "query", "name": query["id"], "state": query["state"], "statement": query["statementText"], "sources": query["sources"], "sinks": query["sinks"],
            "error": error, "is_failing": is_failing, "left_out": query["recordsSetAside"], "owner": query["owner"],
        })
    });
    Ok(rows.collect())
}

/// Lists the persistent queries and the materialized views, each with its group and lag.
///
/// # Errors
/// An unavailable server or cluster.
pub async fn list(session: &Session) -> Result<Vec<Json>> {
    let (mut rows, groups) = tokio::try_join!(persistent(session), crate::groups::list(session))?;
    for row in rows.iter_mut().filter(|row| row["kind"] == "query") {
        if let Some(group) = groups.iter().find(|group| query_of_group(&group.name) == row["name"].as_str()) {
            row["group"] = json!(group.name);
            row["lag"] = json!(group.lag);
            row["lag_at_most"] = json!(group.lag_at_most);
        }
    }
    Ok(rows)
}

/// Returns the id of the query that consumes in a group.
pub(crate) fn query_of_group(group: &str) -> Option<&str> {
    Some(group.strip_prefix("_confluent-ksql-")?.split_once("query_")?.1)
}

/// Applies `pause`, `resume` or `terminate` to a persistent query.
///
/// # Errors
/// An unknown query or action, or an unavailable server.
pub async fn control(session: &Session, id: &str, action: &str) -> Result<()> {
    if !["pause", "resume", "terminate"].contains(&action) {
        return Err(Error::invalid(format!("'{action}' is not an action of a query.")));
    }
    let statement = format!("{action} `{}`;", id.replace('`', "``"));
    session.call(Sql, Method::POST, "/ksql", Some(&json!({"ksql": statement}))).await.map(drop)
}
