//! Statements about connectors, passed on to the REST API of Kafka Connect.
//!
//! Invariant: the Connect URL comes only from the server's `ksql.connect.url`, never from a request.

use std::time::Duration;

use http_server::{Method, encode_segment};
use serde_json::{Map, Value as Json, json};

use super::entity;
use crate::error::{Error, Result};
use crate::http_client::Address;
use crate::ksql::engine::Owner;
use crate::server::Server;
use crate::syntax::statement::{Setting, Settings};

/// The timeout of a request to a Connect worker.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);

/// Sends a request to Connect. Returns `None` for the `tolerated` status.
async fn call_connect(
    server: &Server,
    method: Method,
    path: &str,
    body: String,
    tolerated: Option<u16>,
) -> Result<Option<Json>> {
    let url = server.0.properties.get("ksql.connect.url").unwrap_or("http://127.0.0.1:8083");
    let unavailable =
        |why| Error::server(format!("Kafka Connect (ksql.connect.url; `ottla connect` starts it): {why}"));
    let worker = Address::parse(url).map_err(|error| unavailable(error.to_string()))?;

    let answer = tokio::time::timeout(REQUEST_TIMEOUT, worker.call(method, path, body)).await;
    let answer = answer.map_err(|_| unavailable(format!("{worker} does not answer")))?;
    match answer.map_err(|error| unavailable(error.to_string()))? {
        (200..300, answer) => Ok(Some(answer)),
        (status, _) if Some(status) == tolerated => Ok(None),
        (_, answer) => {
            Err(Error::statement(answer["message"].as_str().unwrap_or("Kafka Connect refuses it")))
        }
    }
}

async fn get(server: &Server, path: &str) -> Result<Json> {
    call_connect(server, Method::GET, path, String::new(), None).await.map(Option::unwrap_or_default)
}

/// Returns a connector's URL path, with its name escaped.
fn path_of(name: &str) -> String {
    format!("/connectors/{}", encode_segment(name))
}

fn warning(text: &str, message: String) -> Json {
    entity("warning_entity", text, &[("message", message.into())])
}

pub(super) async fn create(
    server: &Server,
    name: &str,
    if_not_exists: bool,
    settings: &Settings,
    owner: Option<&Owner>,
    text: &str,
) -> Result<Json> {
    let pair = |(key, value): &(String, Setting)| match value {
        Setting::Text(text) => (key.clone(), json!(text)),
        other => (key.clone(), json!(other.to_string())),
    };
    let body = json!({"name": name, "config": settings.iter().map(pair).collect::<Map<_, _>>()});

    if if_not_exists
        && call_connect(server, Method::GET, &path_of(name), String::new(), Some(404)).await?.is_some()
    {
        return Ok(warning(text, format!("Connector {name} already exists")));
    }

    let path = owner.map_or("/connectors".to_owned(), |Owner { principal, address, .. }| {
        let [principal, address] = [principal, &address.to_string()].map(|text| encode_segment(text));
        format!("/connectors?owner={principal}&owner_address={address}")
    });
    let info = call_connect(server, Method::POST, &path, body.to_string(), None).await?;
    Ok(entity("connector_info", text, &[("info", info.into())]))
}

pub(super) async fn delete(server: &Server, name: &str, if_exists: bool, text: &str) -> Result<Json> {
    let tolerated = if_exists.then_some(404);
    let deleted = call_connect(server, Method::DELETE, &path_of(name), String::new(), tolerated).await?;
    Ok(match deleted {
        Some(_) => entity("drop_connector", text, &[("connectorName", name.into())]),
        None => warning(text, format!("Connector '{name}' does not exist.")),
    })
}

pub(super) async fn describe(server: &Server, name: &str, text: &str) -> Result<Json> {
    let path = path_of(name);
    let class = get(server, &path).await?["config"]["connector.class"].clone();
    let status = get(server, &format!("{path}/status")).await?;
    // The worker may not track active topics.
    let topics =
        get(server, &format!("{path}/topics")).await.map_or(json!([]), |all| all[name]["topics"].clone());
    let fields = [("connectorClass", class), ("status", status), ("sources", json!([])), ("topics", topics)];
    Ok(entity("connector_description", text, &fields))
}

pub(super) async fn list(server: &Server, kind: Option<&str>, text: &str) -> Result<Json> {
    let all = get(server, "/connectors?expand=info&expand=status").await?;
    let listed = |(name, connector): (&String, &Json)| {
        let (info, status) = (&connector["info"], &connector["status"]);
        let tasks = status["tasks"].as_array().map(Vec::as_slice).unwrap_or_default();
        let running = tasks.iter().filter(|task| task["state"] == "RUNNING").count();
        let state = status["connector"]["state"].as_str().unwrap_or("UNASSIGNED");
        let state = format!("{state} ({running}/{} tasks RUNNING)", tasks.len());
        json!({"name": name, "type": info["type"], "className": info["config"]["connector.class"], "state": state})
    };

    let all = all.as_object().into_iter().flatten().map(listed);
    let wanted = all.filter(|connector| kind.is_none_or(|kind| connector["type"] == kind));
    Ok(entity("connector_list", text, &[("connectors", wanted.collect())]))
}

pub(super) async fn plugins(server: &Server, text: &str) -> Result<Json> {
    let all = get(server, "/connector-plugins").await?;
    let listed = |plugin: &Json| json!({"className": plugin["class"], "type": plugin["type"], "version": plugin["version"]});
    let all = all.as_array().into_iter().flatten().map(listed);
    Ok(entity("connector_plugins_list", text, &[("connectorsPlugins", all.collect())]))
}
