//! `/admin/loggers`: reads and sets log levels.

use std::collections::BTreeMap;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use serde_json::{Value, json};

use super::Service;
use super::responses::{ApiResult, body};
use crate::herder::Refusal;

/// The log levels of the process. The implementation decides which loggers exist.
pub trait Levels: Send + Sync {
    /// Returns the name and level of each logger that has an explicit level.
    fn all(&self) -> BTreeMap<String, String>;

    /// Sets the level of a logger and its descendants, and returns their names.
    fn set(&self, logger: &str, level: &str) -> Vec<String>;
}

const LEVELS: [&str; 8] = ["OFF", "FATAL", "ERROR", "WARN", "INFO", "DEBUG", "TRACE", "ALL"];

fn shown(level: &str) -> Value {
    json!({"level": level, "last_modified": null})
}

pub(super) async fn list(State(service): State<Service>) -> Json<Value> {
    Json(service.levels.all().iter().map(|(name, level)| (name.clone(), shown(level))).collect())
}

pub(super) async fn get(State(service): State<Service>, Path(logger): Path<String>) -> ApiResult {
    let level = service.levels.all().get(&logger).map(|level| Json(shown(level)));
    level.ok_or_else(|| Refusal::new(404, format!("Logger {logger} not found.")))
}

pub(super) async fn put(
    State(service): State<Service>,
    Path(logger): Path<String>,
    bytes: Bytes,
) -> ApiResult {
    let body = body(&bytes)?;
    let level = body["level"]
        .as_str()
        .ok_or_else(|| Refusal::new(400, "Desired 'level' parameter was not specified in request."))?;
    if !LEVELS.contains(&level.to_uppercase().as_str()) {
        return Err(Refusal::new(404, format!("invalid log level '{level}'.")));
    }
    Ok(Json(service.levels.set(&logger, &level.to_uppercase()).into()))
}
