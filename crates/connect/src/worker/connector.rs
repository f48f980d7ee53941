//! Runs a connector on its own thread. The connector generates task configs at startup and whenever it requests a
//! reconfiguration.

use std::sync::Arc;

use tokio::sync::watch;

use super::isolation_and_deadline::Isolated;
use super::offset_store::OffsetStore;
use super::task::deadline;
use crate::config::{Config, Properties};
use crate::connector::ConnectorContext;
use crate::connector_config;
use crate::error::{Error, Result};
use crate::plugin::Plugin;

/// A handle on a running connector. Dropping it stops the connector.
pub(crate) struct RunningConnector {
    _end: watch::Sender<()>,
}

/// What a running connector reports.
pub(crate) enum ConnectorEvent {
    Started,
    TaskConfigs(Vec<Properties>),
    /// The connector cannot generate task configs, and will try again.
    Retrying(Error),
}

/// Starts a connector. The secrets in `properties` are already resolved. The future completes when it has stopped.
pub(crate) fn start_connector(
    name: &str,
    plugin: Plugin,
    properties: Properties,
    offsets: Arc<dyn OffsetStore>,
    on_event: impl Fn(ConnectorEvent) + Send + 'static,
) -> (RunningConnector, impl Future<Output = Result<()>> + Send + 'static) {
    // Nothing is sent on this channel. Dropping the `RunningConnector` closes it, which stops the connector.
    let (end, mut ended) = watch::channel(());
    let connector = name.to_owned();
    let mut isolated = Isolated::start(name, deadline(&properties), move |watchdog| async move {
        let side = if plugin.is_source() { connector_config::SOURCE } else { connector_config::SINK };
        let config = Config::parse(&[connector_config::CONNECTOR, side, plugin.keys], &properties)?;

        // A stored configuration may never have been validated. `check_unused` fails on a key that must not be ignored
        // or a denied key file, and returns the warnings about other keys.
        for warning in crate::herder::check_unused(&plugin, &properties)? {
            tracing::warn!(connector, "{warning}");
        }

        let tasks_max = config.size("tasks.max").max(1);
        let context = ConnectorContext::new(offsets.read(&connector).await?);
        let mut running = (plugin.connector)();
        watchdog.call("start", running.start(context.clone(), &config)).await?;
        on_event(ConnectorEvent::Started);

        let mut result = Ok(());
        let mut tries = 0;
        'generate: loop {
            // The external system may be unavailable, so shutdown cancels the call.
            let generated = tokio::select! {
                generated = watchdog.call("taskConfigs", running.task_configs(&config, tasks_max)) => generated,
                _ = ended.changed() => break,
            };

            let wait = match generated.and_then(|tasks| enforce_tasks_max(tasks, tasks_max, &config)) {
                Ok(tasks) => {
                    tries = 0;
                    on_event(ConnectorEvent::TaskConfigs(tasks));
                    None
                }
                Err(error) if error.is_retriable() => {
                    on_event(ConnectorEvent::Retrying(error.within("cannot generate the task configs")));
                    tries += 1;

                    // The delay doubles from 1 second up to 32 seconds.
                    Some(std::time::Duration::from_millis(500 << tries.min(6)))
                }
                Err(error) => {
                    result = Err(error);
                    break;
                }
            };

            // The connector generates its task configs again when it asks to, or when the retry is due.
            let wait = async {
                match wait {
                    Some(wait) => tokio::time::sleep(wait).await,
                    None => std::future::pending().await,
                }
            };
            tokio::pin!(wait);
            loop {
                tokio::select! {
                    requests = context.requests() => match requests.error {
                        Some(error) => {
                            result = Err(error);
                            break 'generate;
                        }
                        None if requests.reconfigure => break,
                        None => {}
                    },
                    () = &mut wait => break,
                    _ = ended.changed() => break 'generate,
                }
            }
        }

        watchdog.call("stop", running.stop()).await;
        result
    });
    (RunningConnector { _end: end }, async move { isolated.ended().await })
}

fn enforce_tasks_max(tasks: Vec<Properties>, tasks_max: usize, config: &Config) -> Result<Vec<Properties>> {
    if tasks.len() <= tasks_max {
        return Ok(tasks);
    }
    let text = format!(
        "The connector has generated {} tasks, which is greater than {tasks_max}, the maximum number of tasks it is \
         configured to create.",
        tasks.len()
    );
    if config.boolean("tasks.max.enforce") {
        return Err(Error::fatal(text));
    }
    tracing::warn!("{text}");
    Ok(tasks)
}
