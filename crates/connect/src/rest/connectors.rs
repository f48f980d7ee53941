//! The handlers of `/connectors` and its subpaths.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, Query, RawQuery, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use super::requester::{self, Author, Viewer};
use super::responses::{ApiResult, body};
use super::{Service, forward};
use crate::config::Properties;
use crate::herder::Refusal;
use crate::status::TaskId;
use crate::store::Target;

type Name = Path<String>;
type Context = State<Service>;

pub(super) async fn list(State(service): Context, viewer: Viewer, RawQuery(query): RawQuery) -> ApiResult {
    let query = query.unwrap_or_default();
    let wanted: Vec<_> = query.split('&').filter_map(|pair| pair.strip_prefix("expand=")).collect();
    let names = service.herder.names();
    if wanted.is_empty() {
        return Ok(Json(names.into()));
    }

    let mut all = serde_json::Map::new();
    'connectors: for name in names {
        let mut expanded = serde_json::Map::new();
        for what in &wanted {
            let part = match *what {
                "info" => service.herder.info(&name),
                "status" => service
                    .herder
                    .listed_status(&name)
                    .map(|status| viewer.view(&service.herder, &name, status)),
                "owner" => service.herder.owner(&name).map(|mut found| found["owner"].take()),
                _ => continue,
            };
            // Skip a connector that was deleted in the meantime.
            let Ok(part) = part else { continue 'connectors };
            expanded.insert((*what).to_owned(), part);
        }
        all.insert(name, expanded.into());
    }
    Ok(Json(all.into()))
}

pub(super) async fn findings(State(service): Context, viewer: Viewer) -> Json<reports::findings::Report> {
    Json(viewer.report(&service.herder))
}

/// Reads a configuration from a request body. Numbers and booleans become strings.
fn properties(json: &Value) -> ApiResult<BTreeMap<String, Option<String>>> {
    let map = json.as_object().ok_or_else(|| Refusal::new(400, "the configuration is not a JSON object"))?;
    let text = |value: &Value| match value {
        Value::Null => None,
        Value::String(text) => Some(text.clone()),
        other => Some(other.to_string()),
    };
    Ok(map.iter().map(|(key, value)| (key.clone(), text(value))).collect())
}

fn given(json: &Value) -> ApiResult<Properties> {
    Ok(properties(json)?.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
}

pub(super) async fn create(State(service): Context, author: Author, bytes: Bytes) -> ApiResult<Response> {
    let body = body(&bytes)?;
    let name = body["name"].as_str().unwrap_or_default().trim();
    if name.is_empty() {
        return Err(Refusal::new(400, "the connector has no name"));
    }

    let initial = match body["initial_state"].as_str() {
        None => None,
        Some(state) if state.eq_ignore_ascii_case("RUNNING") => Some(Target::Started),
        Some(state) if state.eq_ignore_ascii_case("PAUSED") => Some(Target::Paused),
        Some(state) if state.eq_ignore_ascii_case("STOPPED") => Some(Target::Stopped),
        Some(state) => {
            return Err(Refusal::new(500, format!("{state} is not one of RUNNING, PAUSED and STOPPED")));
        }
    };

    let owner = author.owner(&service.herder).await?;
    let info = service.herder.create_as(owner.as_ref(), name, given(&body["config"])?, initial).await?;
    Ok(created(name, info))
}

fn created(name: &str, info: Value) -> Response {
    let mut headers = HeaderMap::new();
    if let Ok(location) = format!("/connectors/{name}").parse() {
        headers.insert(header::LOCATION, location);
    }
    (StatusCode::CREATED, headers, Json(info)).into_response()
}

pub(super) async fn info(State(service): Context, Path(name): Name) -> ApiResult {
    service.herder.info(&name).map(Json)
}

pub(super) async fn config(State(service): Context, Path(name): Name) -> ApiResult {
    Ok(Json(json!(service.herder.config(&name)?)))
}

pub(super) async fn owner(State(service): Context, Path(name): Name) -> ApiResult {
    service.herder.owner(&name).map(Json)
}

/// Sets a connector's owner from `{"owner": "User:alice"}`. The optional `address`, for ACLs that name a host,
/// defaults to the address of the request.
pub(super) async fn put_owner(
    State(service): Context,
    Path(name): Name,
    author: Author,
    bytes: Bytes,
) -> ApiResult {
    let (body, herder) = (body(&bytes)?, &service.herder);
    let principal = requester::principal(body["owner"].as_str().unwrap_or_default())?;
    let Some((_, request_address)) = author.0 else {
        return Err(Refusal::new(
            400,
            "This worker has no logins or ACLs, so its connectors have no owners.",
        ));
    };
    let address = body["address"].as_str().map_or(Ok(request_address), requester::address)?;
    herder.set_owner(&name, &herder.owners().identify(&principal, address).await?).await.map(Json)
}

pub(super) async fn status(State(service): Context, Path(name): Name, viewer: Viewer) -> ApiResult {
    Ok(Json(viewer.view(&service.herder, &name, service.herder.status_of(&name)?)))
}

pub(super) async fn tasks(State(service): Context, Path(name): Name) -> ApiResult {
    service.herder.tasks(&name).map(Json)
}

pub(super) async fn task_status(
    State(service): Context,
    Path((name, task)): Path<(String, usize)>,
    viewer: Viewer,
) -> ApiResult {
    Ok(Json(viewer.view(&service.herder, &name, service.herder.task_status(&TaskId::new(&name, task))?)))
}

pub(super) async fn topics(State(service): Context, Path(name): Name) -> ApiResult {
    service.herder.topics(&name).map(Json)
}

pub(super) async fn reset_topics(State(service): Context, Path(name): Name) -> ApiResult<StatusCode> {
    service.herder.reset_topics(&name).await?;
    Ok(StatusCode::ACCEPTED)
}

pub(super) async fn put_config(
    State(service): Context,
    Path(name): Name,
    author: Author,
    bytes: Bytes,
) -> ApiResult<Response> {
    let owner = author.owner(&service.herder).await?;
    let (new, info) = service.herder.put_config_as(owner.as_ref(), &name, given(&body(&bytes)?)?).await?;
    Ok(if new { created(&name, info) } else { Json(info).into_response() })
}

pub(super) async fn patch_config(
    State(service): Context,
    Path(name): Name,
    author: Author,
    bytes: Bytes,
) -> ApiResult {
    let owner = author.owner(&service.herder).await?;
    service.herder.patch_config(owner.as_ref(), &name, properties(&body(&bytes)?)?).await.map(Json)
}

pub(super) async fn delete(State(service): Context, Path(name): Name) -> ApiResult<StatusCode> {
    service.herder.delete(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn pause(State(service): Context, Path(name): Name) -> ApiResult<StatusCode> {
    service.herder.set_target(&name, Target::Paused).await?;
    Ok(StatusCode::ACCEPTED)
}

pub(super) async fn resume(State(service): Context, Path(name): Name) -> ApiResult<StatusCode> {
    service.herder.set_target(&name, Target::Started).await?;
    Ok(StatusCode::ACCEPTED)
}

pub(super) async fn stop(State(service): Context, Path(name): Name) -> ApiResult<StatusCode> {
    service.herder.set_target(&name, Target::Stopped).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn restart(
    State(service): Context,
    Path(name): Name,
    Query(query): Query<BTreeMap<String, String>>,
    viewer: Viewer,
) -> ApiResult<Response> {
    let is = |key: &str| query.get(key).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    Ok(match service.herder.restart(&name, is("includeTasks"), is("onlyFailed")).await? {
        Some(status) => {
            (StatusCode::ACCEPTED, Json(viewer.view(&service.herder, &name, status))).into_response()
        }
        None => StatusCode::NO_CONTENT.into_response(),
    })
}

pub(super) async fn restart_task(
    State(service): Context,
    Path((name, task)): Path<(String, usize)>,
    request: axum::http::request::Parts,
) -> ApiResult<Response> {
    let path = format!("/connectors/{}/tasks/{task}/restart", forward::escape(&name));
    let (done, restarted) = tokio::sync::oneshot::channel();
    match service.herder.restart_task(&TaskId::new(name, task), done)? {
        Some(owner) => {
            forward::send_to_worker(&owner, "POST", &path, Bytes::new(), forward::Sender::of(&request)).await
        }
        None => {
            // The response waits for the old instance to stop, so that a RUNNING status afterwards refers to the new
            // instance.
            let _ = restarted.await;
            Ok(StatusCode::NO_CONTENT.into_response())
        }
    }
}

/// Internal: receives task configs from the worker that runs the connector.
pub(super) async fn put_tasks(
    State(service): Context,
    Path(name): Name,
    caller: http_server::Caller,
    headers: HeaderMap,
    bytes: Bytes,
) -> ApiResult<StatusCode> {
    forward::check_signature(&service.herder, &caller, &headers, &bytes)?;
    let tasks = body(&bytes)?;
    let tasks = tasks.as_array().map(Vec::as_slice).unwrap_or_default().iter().map(given);
    service.herder.put_tasks(&name, tasks.collect::<Result<_, _>>()?).await?;
    Ok(StatusCode::OK)
}

/// Internal: fences zombies for a worker that is about to start one of the connector's tasks.
pub(super) async fn fence(
    State(service): Context,
    Path(name): Name,
    caller: http_server::Caller,
    headers: HeaderMap,
    bytes: Bytes,
) -> ApiResult<StatusCode> {
    forward::check_signature(&service.herder, &caller, &headers, &bytes)?;
    service.herder.fence(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn offsets(State(service): Context, Path(name): Name) -> ApiResult {
    service.herder.offsets(&name).await.map(Json)
}

pub(super) async fn alter_offsets(State(service): Context, Path(name): Name, bytes: Bytes) -> ApiResult {
    service.herder.alter_offsets(&name, &body(&bytes)?).await.map(Json)
}

pub(super) async fn reset_offsets(State(service): Context, Path(name): Name) -> ApiResult {
    service.herder.reset_offsets(&name).await.map(Json)
}
