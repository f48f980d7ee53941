//! A worker inside another program, on a listener that the program has bound.
//!
//! With `group.id`, the worker is a distributed worker. Otherwise it runs alone. With `config.storage.topic`, a lone
//! worker keeps connectors and offsets in topics, and its sources are exactly-once. Without that setting, it is a
//! standalone worker.

use std::path::Path;
use std::sync::Arc;

use base::sync::Mutex;
use http_server::Access;
use tokio::net::TcpListener;

use crate::config::Properties;
use crate::distributed;
use crate::error::{Error, Result};
use crate::standalone::{self, Endpoint, Surroundings, Worker};
use crate::store::{FileLog, Log};
use crate::worker::WorkerConfig;

/// Starts a worker on the current runtime.
///
/// # Errors
/// An invalid configuration, or an unavailable cluster.
pub async fn start(
    properties: &Properties,
    surroundings: Surroundings,
    listener: TcpListener,
    access: Access,
) -> Result<Worker> {
    let endpoint = Some(Endpoint::bound(&WorkerConfig::parse(properties)?, listener, access).await?);
    if !properties.contains_key("config.storage.topic") {
        return standalone::start_on(properties, surroundings, endpoint).await;
    }

    let mut properties = properties.clone();
    let is_alone = !properties.contains_key("group.id");
    if is_alone {
        properties.insert("group.id".to_owned(), "ottla-connect".to_owned());
        properties.entry("exactly.once.source.support".to_owned()).or_insert_with(|| "enabled".to_owned());
    }
    distributed::start_on(&properties, surroundings, endpoint, is_alone).await
}

/// Moves a standalone worker's offsets into a log, and renames their file to `FILE.imported`. No task may run yet.
pub(crate) async fn import_offsets(file: &str, log: &dyn Log) -> Result<()> {
    let path = Path::new(file);
    if !path.exists() {
        return Ok(());
    }

    let entries = Arc::new(Mutex::new(Vec::new()));
    let collected = entries.clone();
    FileLog::open(path, Arc::new(move |key, value| collected.lock().push((key.clone(), value.cloned()))))?;
    let entries = std::mem::take(&mut *entries.lock());
    log.append(entries).await?;

    // The file is renamed only once the log has the offsets, so that a crash in between repeats the import.
    let retire = || {
        std::fs::rename(path, format!("{file}.imported"))?;
        std::fs::File::open(path.with_file_name("."))?.sync_all()
    };
    retire().map_err(|error| Error::fatal(format!("cannot rename {file}: {error}")))
}
