//! Configures a task's clients from the worker's settings, then those under `producer.` and the like, then
//! the connector's overrides.

use client::{AutoOffsetReset, ClientOptions, ConsumerOptions, ProducerOptions, Secured, Security};

use super::config::WorkerConfig;
use crate::config::Properties;
use crate::error::{Error, Result};

/// The kind of client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Client {
    Producer,
    Consumer,
    Admin,
}

impl Client {
    fn name(self) -> &'static str {
        match self {
            Self::Producer => "producer.",
            Self::Consumer => "consumer.",
            Self::Admin => "admin.",
        }
    }
}

/// Returns a client's settings in order of increasing precedence.
fn settings(worker: &WorkerConfig, connector: &Properties, client: Client) -> Result<Vec<(String, String)>> {
    let originals = worker.originals();
    let below = |properties: &Properties, prefix: &str| -> Vec<(String, String)> {
        let all = properties.iter();
        all.filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
    };
    let overrides = below(connector, &format!("{}override.", client.name()));
    let policy = worker.values().string("connector.client.config.override.policy");
    let principal = ["sasl.", "security.protocol"];
    let forbidden = overrides.iter().find(|(name, _)| match policy.rsplit('.').next().unwrap_or_default() {
        "None" | "NoneConnectorClientConfigOverridePolicy" => true,
        "Principal" | "PrincipalConnectorClientConfigOverridePolicy" => {
            !principal.iter().any(|allowed| name.starts_with(allowed))
        }
        _ => false,
    });
    if let Some((name, _)) = forbidden {
        return Err(Error::config(format!(
            "{}override.{name} is not allowed by the worker's connector.client.config.override.policy={policy}",
            client.name()
        )));
    }
    for (name, value) in &overrides {
        Security::check_untrusted(name, value)
            .map_err(|error| Error::config(format!("{}override.{error}", client.name())))?;
    }
    // Unprefixed settings apply to all clients, except those of the worker's own group membership.
    let own = ["group.id", "client.id", "session.timeout.ms", "heartbeat.interval.ms"];
    let shared = originals.iter().filter(|(name, _)| !own.contains(&name.as_str()));
    let shared = shared.map(|(name, value)| (name.clone(), value.clone()));
    Ok(shared.chain(below(originals, client.name())).chain(overrides).collect())
}

fn apply(
    settings: Vec<(String, String)>,
    mut set: impl FnMut(&str, &str) -> std::result::Result<bool, client::Error>,
) -> Result<()> {
    for (name, value) in settings {
        // Settings that no client knows are ignored here: they are for other parts of the worker, or only for
        // Java.
        set(&name, &value).map_err(|error| Error::config(error.to_string()))?;
    }
    Ok(())
}

/// Returns the producer options of a source task or dead letter queue. By default, no record is lost or
/// reordered.
pub(crate) fn producer(
    worker: &WorkerConfig,
    connector: &Properties,
    client_id: &str,
) -> Result<Secured<ProducerOptions>> {
    let mut options = Secured::from(ProducerOptions::new(""));
    options.client.client_id = client_id.to_owned();
    // Like Kafka Connect, wait for the cluster indefinitely.
    let ever = std::time::Duration::from_millis(i32::MAX as u64);
    (options.max_block, options.delivery_timeout) = (ever, ever);
    apply(settings(worker, connector, Client::Producer)?, |name, value| options.set(name, value))?;
    Ok(options)
}

/// Returns the consumer options of a sink task.
pub(crate) fn consumer(
    worker: &WorkerConfig,
    connector: &Properties,
    name: &str,
    client_id: &str,
) -> Result<Secured<ConsumerOptions>> {
    let mut options = Secured::from(ConsumerOptions::new(""));
    options.client.client_id = client_id.to_owned();
    options.group.group_id = Some(group_of(name));
    options.auto_offset_reset = AutoOffsetReset::Earliest;
    apply(settings(worker, connector, Client::Consumer)?, |name, value| options.set(name, value))?;
    options.group.enable_auto_commit = false;
    Ok(options)
}

/// Returns the options of an admin client.
pub(crate) fn admin(worker: &WorkerConfig, connector: &Properties) -> Result<Secured<ClientOptions>> {
    let mut options = Secured::from(ClientOptions::new(""));
    apply(settings(worker, connector, Client::Admin)?, |name, value| options.set(name, value))?;
    Ok(options)
}

/// The consumer group of a sink, unless `consumer.override.group.id` names another.
pub(crate) fn group_of(connector: &str) -> String {
    format!("connect-{connector}")
}
