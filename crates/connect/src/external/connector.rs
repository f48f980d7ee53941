//! The connector of a plugin. The connector runs in a process of its own, separate from the processes of its tasks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::sync::Mutex;

use super::process::{CALL_TIMEOUT, Process};
use super::record_encoding::{self, Position};
use crate::config::{Config, Properties, Validation};
use crate::connector::{Connector, ConnectorContext, OffsetChanges};
use crate::error::{Error, Result};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct ExternalConnector(Arc<Mutex<Option<Process>>>);

#[derive(Default, Deserialize)]
#[serde(default)]
struct Reply {
    errors: BTreeMap<String, Vec<String>>,
    reconfigure: bool,
    managed: bool,
}

#[derive(Deserialize)]
struct Configs {
    configs: Vec<Properties>,
}

/// Makes one call in a process of its own.
async fn call_once(config: &Properties, name: &str, mut request: Json) -> Result<Reply> {
    let external = super::find(config)?;
    (request["class"], request["config"]) = (external.plugin.class.into(), json!(config));
    Process::start(&external.command, external.plugin.class, CALL_TIMEOUT).await?.call(name, request).await
}

/// Polls the plugin for reconfiguration requests and errors, and passes them to the worker, until the connector is
/// stopped.
async fn watch(process: Arc<Mutex<Option<Process>>>, context: ConnectorContext) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let mut process = process.lock().await;
        let Some(process) = process.as_mut() else { return };
        match process.call::<Reply>("check", json!({})).await {
            Ok(reply) if reply.reconfigure => context.request_task_reconfiguration(),
            Ok(_) => {}
            Err(error) => return context.raise_error(error),
        }
    }
}

#[async_trait]
impl Connector for ExternalConnector {
    async fn validate(&self, validation: &mut Validation) {
        if validation.error_count() > 0 {
            return;
        }
        let errors = match call_once(validation.properties(), "validate", json!({})).await {
            Ok(reply) => reply.errors,
            Err(error) => [("connector.class".to_owned(), vec![error.to_string()])].into(),
        };

        for (name, messages) in errors {
            let is_declared = validation.configs.iter().any(|info| info.name == name);
            for message in messages {
                if is_declared {
                    validation.error(&name, message)
                } else {
                    validation.error("connector.class", format!("{name}: {message}"))
                }
            }
        }
    }

    async fn start(&mut self, context: ConnectorContext, config: &Config) -> Result<()> {
        let (mut process, external) = Process::of(config.originals()).await?;
        let request = json!({"class": external.plugin.class, "config": config.originals(), "offsets": record_encoding::stored(&context.offsets)});
        process.call::<Reply>("start_connector", request).await?;
        *self.0.lock().await = Some(process);
        tokio::spawn(watch(self.0.clone(), context));
        Ok(())
    }

    async fn task_configs(&mut self, _config: &Config, tasks_max: usize) -> Result<Vec<Properties>> {
        let mut process = self.0.lock().await;
        let process = process.as_mut().ok_or_else(|| Error::fatal("the connector is not running"))?;
        Ok(process.call::<Configs>("task_configs", json!({"max": tasks_max})).await?.configs)
    }

    async fn stop(&mut self) {
        if let Some(process) = self.0.lock().await.take() {
            process.stop().await;
        }
    }

    async fn alter_offsets(&self, config: &Properties, changes: &OffsetChanges) -> Result<bool> {
        let offsets = match changes {
            OffsetChanges::Source(pairs) => record_encoding::source_offsets(
                pairs.iter().map(|(partition, offset)| (partition, offset.as_ref())),
            ),
            OffsetChanges::Sink(offsets) => {
                Position::all(offsets.iter().map(|(partition, offset)| (partition, *offset)))
            }
        };
        Ok(call_once(config, "alter_offsets", json!({"offsets": offsets})).await?.managed)
    }
}
