//! The handlers of `/` and `/connector-plugins`.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use serde_json::{Value, json};

use super::Service;
use super::responses::{ApiResult, body};
use crate::config::{ConfigKey, Properties};
use crate::connector_config;
use crate::converter::ConverterPlugin;
use crate::herder::{AssignedWork, Refusal, definitions, validation_to_json};
use crate::plugin::find_plugin;
use crate::transform::{PREDICATES, PredicatePlugin, TransformPlugin};

/// The version that `GET /` reports. Tools expect a version of Kafka there.
const KAFKA_VERSION: &str = "4.3.0";

pub(super) async fn server(State(service): State<Service>) -> Json<Value> {
    let commit = concat!("ottla-", env!("CARGO_PKG_VERSION"));
    Json(json!({"version": KAFKA_VERSION, "commit": commit, "kafka_cluster_id": service.cluster_id}))
}

pub(super) async fn health(State(service): State<Service>) -> (StatusCode, Json<Value>) {
    let ready = service.herder.assignment().work != AssignedWork::Nothing;
    let (code, status, message) = match ready {
        true => (200, "healthy", "Worker has completed startup and is ready to handle requests."),
        false => (503, "starting", "Worker is still starting up."),
    };
    let code = StatusCode::from_u16(code).expect("200 and 503 are valid status codes");
    (code, Json(json!({"status": status, "message": message})))
}

pub(super) async fn list(
    State(service): State<Service>,
    Query(query): Query<BTreeMap<String, String>>,
) -> Json<Value> {
    let version = env!("CARGO_PKG_VERSION");
    let entry = |class: &str, kind: &str| json!({"class": class, "type": kind, "version": version});
    let mut plugins: Vec<_> = service.herder.plugins().iter().collect();
    plugins.sort_by_key(|plugin| (plugin.is_source(), plugin.class));
    let mut all: Vec<Value> = plugins
        .into_iter()
        .map(|plugin| {
            let kind = if plugin.is_source() { "source" } else { "sink" };
            json!({"class": plugin.class, "type": kind, "version": plugin.version})
        })
        .collect();

    if query.get("connectorsOnly").is_some_and(|only| only == "false") {
        all.extend(TransformPlugin::all().map(|plugin| entry(plugin.class, "transformation")));
        all.extend(PREDICATES.iter().map(|plugin| entry(plugin.class, "predicate")));
        let converters = |kind, serves: fn(&ConverterPlugin) -> bool| {
            ConverterPlugin::all()
                .filter(move |plugin| serves(plugin))
                .map(move |plugin| entry(plugin.class, kind))
        };
        all.extend(converters("converter", |plugin| plugin.value));
        all.extend(converters("header_converter", |plugin| plugin.header));
    }
    Json(all.into())
}

pub(super) async fn config(State(service): State<Service>, Path(name): Path<String>) -> ApiResult {
    let plugin = find_plugin(service.herder.plugins(), &name);
    let own: Option<&'static [ConfigKey]> = plugin
        .map(|plugin| plugin.keys)
        .or_else(|| TransformPlugin::find(&name).map(|plugin| plugin.keys))
        .or_else(|| PredicatePlugin::find(&name).map(|plugin| plugin.keys))
        .or_else(|| ConverterPlugin::find(&name).map(|plugin| plugin.keys));
    let own = own.ok_or_else(|| Refusal::new(404, format!("Unknown plugin {name}.")))?;

    let common: &[&'static [ConfigKey]] = match plugin {
        Some(plugin) if plugin.is_source() => &[connector_config::CONNECTOR, connector_config::SOURCE],
        Some(_) => &[connector_config::CONNECTOR, connector_config::SINK],
        None => &[],
    };
    Ok(Json(definitions(&[&[own], common].concat())))
}

pub(super) async fn validate(
    State(service): State<Service>,
    Path(name): Path<String>,
    bytes: Bytes,
) -> ApiResult {
    let config = config_of(&service, &name, &bytes)?;
    let validation = service.herder.validate(&config).await?;
    Ok(Json(validation_to_json(&name, &validation)))
}

/// Responds with the JSON text of each record, so that a client need not parse its numbers. Apache Kafka has no such route.
pub(super) async fn preview(
    State(service): State<Service>,
    Path(name): Path<String>,
    caller: http_server::Caller,
    bytes: Bytes,
) -> ApiResult {
    let config = config_of(&service, &name, &bytes)?;
    if caller.is_restricted() {
        service.herder.check_needs(&caller, &config)?;
    }
    let records = service.herder.preview(&config).await?;
    Ok(Json(records.iter().map(Value::to_string).collect()))
}

fn config_of(service: &Service, name: &str, bytes: &Bytes) -> Result<Properties, Refusal> {
    let given = body(bytes)?;
    let given =
        given.as_object().ok_or_else(|| Refusal::new(400, "the configuration is not a JSON object"))?;
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let given = given.iter().filter(|(_, value)| !value.is_null());
    let config: Properties = given.map(|(key, value)| (key.clone(), text(value))).collect();

    if let Some(class) = config.get("connector.class") {
        let plugin = find_plugin(service.herder.plugins(), name);
        if plugin.is_none_or(|plugin| !plugin.answers_to(class)) {
            let text = format!("Included connector type {class} does not match request type {name}");
            return Err(Refusal::new(400, text));
        }
    }
    Ok(config)
}
