//! The server information, health check and status endpoints.

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect, Response};
use http_server::{Caller, Operation};
use serde_json::json;

use super::super::Server;
use super::super::session::Session;
use super::responses::{Answer, Failure, json};

/// The ksqlDB version reported to clients.
const VERSION: &str = "0.29.0";

pub(super) async fn home() -> Redirect {
    Redirect::temporary("/info")
}

pub(super) async fn info(State(server): State<Server>) -> Response {
    json(&json!({"KsqlServerInfo": {
        "version": VERSION,
        "kafkaClusterId": server.0.cluster_id,
        "ksqlServiceId": server.0.options.service_id,
        "serverStatus": "RUNNING",
    }}))
}

pub(super) async fn findings(State(server): State<Server>, session: Session) -> Response {
    json(&json!(server.health_report(&session)))
}

pub(super) async fn views(State(server): State<Server>, session: Session) -> Response {
    json(&server.list_views(&session).into())
}

/// Returns the part of the health check about materialized views.
fn health_of_views(server: &Server, caller: &Caller) -> serde_json::Value {
    let checked = server.0.monitor.checked();
    let problems = checked
        .findings
        .iter()
        .filter(|finding| finding.subject.kind == reports::findings::Kind::View && finding.is_problem());
    let mut failed = Vec::from_iter(problems.map(|finding| &finding.subject.name));
    let is_healthy = failed.is_empty();

    let mut all = serde_json::Map::new();
    if caller.allows_on_cluster(Operation::Describe) {
        for view in server.watched_views() {
            let Some(figures) = checked.views.get(&view.part.subject) else { continue };
            let row = json!({"owner": view.owner, "state": figures.state, "lag": figures.lag, "errors": figures.errors});
            all.insert(view.part.subject.name, row);
        }
    } else {
        failed.clear();
    }
    json!({"isHealthy": is_healthy, "failed": failed, "all": all})
}

/// Reports healthy if the cluster is reachable, no query has failed, and no view has a problem. Skipped statements and records
/// are listed, but do not affect health.
pub(super) async fn health(State(server): State<Server>, caller: Caller) -> Response {
    let reached = server.0.admin.describe_cluster().await.is_ok();
    let skipped_statements = server.read(|state| {
        let visible = state.set_aside.iter().filter(|_| caller.allows_on_cluster(Operation::Describe));
        visible
            .map(|skipped| json!({"offset": skipped.offset, "statement": skipped.sql, "reason": skipped.why}))
            .collect::<Vec<_>>()
    });

    let mut queries = server.read(|state| {
        Vec::from_iter(
            state.engine.queries.values().map(|query| (query.id.clone(), query.planned.problems.count())),
        )
    });
    let has_failed = |id: &str| server.0.queries.health(id).state == "ERROR";
    let are_running = !queries.iter().any(|(id, _)| has_failed(id));

    // Every caller learns whether the server is healthy, but only one who may describe the cluster sees the queries.
    queries.retain(|_| caller.allows_on_cluster(Operation::Describe));
    let failed: Vec<_> = queries.iter().map(|(id, _)| id).filter(|id| has_failed(id)).collect();
    let skipped: std::collections::BTreeMap<_, _> =
        queries.iter().filter(|(_, count)| *count > 0).cloned().collect();

    let views = health_of_views(&server, &caller);
    json(&json!({
        "isHealthy": reached && are_running && views["isHealthy"] == true,
        "details": {
            "metastore": {"isHealthy": true},
            "kafka": {"isHealthy": reached},
            "commandRunner": {"isHealthy": true, "statementsSetAside": skipped_statements},
            "queries": {"isHealthy": are_running, "failed": failed, "recordsSetAside": skipped},
            "views": views,
        },
        "serverState": "READY",
    }))
}

pub(super) async fn statuses(State(server): State<Server>, caller: Caller) -> Answer {
    caller.cluster(Operation::Describe)?;
    let all = server.read(|state| {
        let sources = state.engine.catalog.sources.values();
        let id = |source: &std::sync::Arc<crate::ksql::catalog::Source>| {
            format!("{}/{}/create", source.kind.word(), source.name)
        };
        sources.map(|source| (id(source), "SUCCESS".into())).collect::<serde_json::Map<_, _>>()
    });
    Ok(json(&json!({"commandStatuses": all})))
}

/// Statements execute synchronously, so any known command has succeeded.
pub(super) async fn status(
    State(server): State<Server>,
    session: Session,
    Path((_, name, _)): Path<(String, String, String)>,
) -> Answer {
    let name = name.trim_matches('`');
    server.authorize_source(&session, Operation::Describe, name)?;
    match server.read(|state| state.engine.catalog.sources.contains_key(name)) {
        true => Ok(json(&json!({"status": "SUCCESS", "message": "", "queryId": null}))),
        false => Err(Failure::generic(404, "Command not found")),
    }
}

pub(super) async fn cluster(State(server): State<Server>, caller: Caller) -> Answer {
    caller.cluster(Operation::Describe)?;
    let host = server.0.options.client.bootstrap_servers.join(",");
    Ok(json(
        &json!({"clusterStatus": {host: {"hostAlive": true, "lastStatusUpdateMs": 0, "activeStandbyPerQuery": {}, "hostStoreLags": {"stateStoreLags": {}}}}}),
    ))
}

fn scope(server: &Server) -> serde_json::Value {
    json!({"path": [], "clusters": {"kafka-cluster": server.0.cluster_id, "ksql-cluster": server.0.options.service_id}})
}

pub(super) async fn metadata(State(server): State<Server>) -> Response {
    json(&json!({"version": VERSION, "clusterId": {"scope": scope(&server), "id": ""}}))
}

pub(super) async fn metadata_id(State(server): State<Server>) -> Response {
    json(&json!({"scope": scope(&server), "id": ""}))
}

pub(super) async fn is_valid_property(Path(name): Path<String>) -> Answer {
    if name.starts_with("ksql.") || name.contains('.') {
        return Ok("true".into_response());
    }
    Err(Failure::generic(
        400,
        format!("Not recognizable as ksql, streams, consumer, or producer property: '{name}'"),
    ))
}

pub(super) async fn alive() -> &'static str {
    ""
}
