//! Asks a capture to repair the topics of some tables. The request is stored among its offsets, so it survives a crash.

use std::time::{Duration, Instant};

use serde_json::json;

use super::{control, describe, set_offsets, validate};
use crate::{Error, ErrorKind, Result, Session};

const STOP_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A table is `schema.table`, or only its name. The connector is stopped for a moment, and then has its former state.
///
/// # Errors
/// A connector that is not one of Ottla's captures, or an unavailable worker.
pub async fn request_snapshot(session: &Session, name: &str, tables: &[String]) -> Result<()> {
    let connector = describe(session, name).await?;
    let config = &connector.config;
    // Only the class is given, so that the worker does not connect to the database.
    let settings = validate(session, &json!({"connector.class": config["connector.class"]})).await?;
    let prefix = config["topic.prefix"].as_str().or_else(|| config["database.server.name"].as_str());
    let Some(prefix) =
        prefix.filter(|_| settings.iter().any(|setting| setting["name"] == "ottla.resnapshot"))
    else {
        return Err(Error::invalid(format!(
            "{name} is not a capture of PostgreSQL, MySQL or MariaDB that is built into Ottla."
        )));
    };
    let request = |table| json!({"partition": {"server": prefix, "ottla.snapshot": table}, "offset": {"is_requested": true}});
    let offsets = Vec::from_iter(tables.iter().map(request));
    control(session, name, "stop").await?;
    let started_at = Instant::now();
    let stored = loop {
        match set_offsets(session, name, Some(&offsets)).await {
            // Its task has not stopped yet.
            Err(error) if error.kind == ErrorKind::Invalid && started_at.elapsed() < STOP_TIMEOUT => {}
            stored => break stored,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    match connector.summary.state.as_str() {
        Some("STOPPED") => {}
        Some("PAUSED") => control(session, name, "pause").await?,
        _ => control(session, name, "resume").await?,
    }
    stored
}
