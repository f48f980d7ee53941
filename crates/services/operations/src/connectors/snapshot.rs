//! Asks a capture to repair the topics of some tables. The request is stored among its offsets, so it survives a crash.

use serde_json::json;

use super::{describe, set_offsets, validate};
use crate::{Error, Result, Session};

/// Asks a capture to send these tables again. A table is `schema.table`, or only its name. The connector keeps running
/// or stopped as it is, and takes the request up when it next streams.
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

    // The connector serves each request id once, so every request needs a new id.
    let id = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos().to_string();
    let request =
        |table| json!({"partition": {"server": prefix, "ottla.snapshot": table}, "offset": {"request": id}});
    set_offsets(session, name, Some(&Vec::from_iter(tables.iter().map(request)))).await
}
