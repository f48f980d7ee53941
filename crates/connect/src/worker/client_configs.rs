//! Configures a task's clients from the worker's settings, then those under `producer.` and the like, then
//! the connector's overrides.

use std::time::Duration;

use client::{AutoOffsetReset, ClientOptions, ConsumerOptions, ProducerOptions, Secured, Security};

use super::config::WorkerConfig;
use crate::config::Properties;
use crate::error::{Error, Result};

/// The default `max.request.size` of a source that captures tables. With a smaller limit, one large row would stop the
/// capture of all tables. SQL has the same limit.
const TABLE_RECORD_BYTES_MAX: usize = 16 << 20;
/// How soon a sink with `topics.regex` finds a new topic. Change data capture creates a topic at a table's first
/// change, and Kafka's default of 5 minutes would look like a fault.
const NEW_TOPIC_DELAY: Duration = Duration::from_secs(10);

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

type Settings = Vec<(String, String)>;

/// The settings that say who logs in with SASL.
const SASL_LOGIN: &[&str] = &[
    "sasl.jaas.config",
    "sasl.username",
    "sasl.password",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    security::sasl::oauth::TOKEN,
];
/// The settings that give a client certificate.
const TLS_LOGIN: &[&str] = &[
    "ssl.keystore.location",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
    "ssl.certificate.location",
    "ssl.key.location",
];

fn below(properties: &Properties, prefix: &str) -> Settings {
    let all = properties.iter();
    all.filter_map(|(name, value)| Some((name.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
}

/// Returns the first setting of this kind of login that has a value.
fn login_in<'a>(settings: &'a Settings, login: &[&str]) -> Option<&'a str> {
    let found =
        settings.iter().find(|(name, value)| login.contains(&name.as_str()) && !value.trim().is_empty());
    found.map(|(name, _)| name.as_str())
}

/// Returns the connector's override that gives a login which the client's protocol does not use. Such a client would
/// silently run with the worker's permissions.
fn ignored_login(worker: &WorkerConfig, connector: &Properties, client: Client) -> Option<(String, Error)> {
    let (prefix, originals) = (format!("{}override.", client.name()), worker.originals());
    let protocol = connector
        .get(&format!("{prefix}security.protocol"))
        .or_else(|| originals.get(&format!("{}security.protocol", client.name())))
        .or_else(|| originals.get("security.protocol"))
        .map_or("PLAINTEXT", |protocol| protocol.trim());

    // The protocol may be a `${…}` reference, which only a map of properties can resolve.
    let protocol = Properties::from([(String::new(), protocol.to_owned())]);
    let protocol =
        crate::Providers::parse(originals).ok()?.resolve_trusted(&protocol).ok()?[""].to_uppercase();

    let overrides = below(connector, &prefix);
    let sasl = login_in(&overrides, SASL_LOGIN).filter(|_| !protocol.starts_with("SASL_"));
    let name = sasl.or_else(|| login_in(&overrides, TLS_LOGIN).filter(|_| !protocol.ends_with("SSL")))?;
    let message = format!(
        "{prefix}{name} would be ignored, because the client's protocol is {protocol}: set {prefix}security.protocol and \
         {prefix}bootstrap.servers to a listener with this kind of login"
    );
    Some((format!("{prefix}{name}"), Error::config(message)))
}

/// Returns the keys of a connector whose login would be ignored, each with its error.
pub(crate) fn ignored_logins(worker: &WorkerConfig, connector: &Properties) -> Vec<(String, Error)> {
    let clients = [Client::Producer, Client::Consumer, Client::Admin];
    clients.into_iter().filter_map(|client| ignored_login(worker, connector, client)).collect()
}

/// Returns a client's settings in order of increasing precedence.
fn settings(worker: &WorkerConfig, connector: &Properties, client: Client) -> Result<Settings> {
    let originals = worker.originals();
    let overrides = below(connector, &format!("{}override.", client.name()));

    let policy = worker.values().string("connector.client.config.override.policy");
    let principal = ["sasl.", "security.protocol"];
    let forbidden = overrides.iter().find(|(name, _)| match policy.rsplit('.').next().unwrap_or_default() {
        "None" | "NoneConnectorClientConfigOverridePolicy" => true,
        "Principal" | "PrincipalConnectorClientConfigOverridePolicy" => {
            !principal.iter().any(|allowed| name.starts_with(allowed))
        }

        // Any other policy, such as `All`, allows every override.
        _ => false,
    });
    if let Some((name, _)) = forbidden {
        return Err(Error::config(format!(
            "{}override.{name} is not allowed by the worker's connector.client.config.override.policy={policy}",
            client.name()
        )));
    }

    // Whatever the policy, an override may not select a config provider, or a token URL that the operator has not
    // allowed.
    for (name, value) in &overrides {
        Security::check_untrusted(name, value)
            .map_err(|error| Error::config(format!("{}override.{error}", client.name())))?;
    }

    // A login that the client's protocol does not use is refused, because the client would silently run with the
    // worker's permissions.
    if let Some((_, error)) = ignored_login(worker, connector, client) {
        return Err(error);
    }

    // Unprefixed settings apply to all clients, except those of the worker's own group membership.
    let membership_keys = ["group.id", "client.id", "session.timeout.ms", "heartbeat.interval.ms"];
    let shared = originals.iter().filter(|(name, _)| !membership_keys.contains(&name.as_str()));
    let mut all: Settings = shared.map(|(name, value)| (name.clone(), value.clone())).collect();
    for layer in [below(originals, client.name()), overrides] {
        // A layer's login replaces the inherited login as a whole. Otherwise the inherited one could win through a
        // setting of another name.
        for login in [SASL_LOGIN, TLS_LOGIN].into_iter().filter(|login| login_in(&layer, login).is_some()) {
            all.retain(|(name, _)| !login.contains(&name.as_str()));
        }
        all.extend(layer);
    }
    Ok(all)
}

fn apply(
    settings: Settings,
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
    let forever = Duration::from_millis(i32::MAX as u64);
    (options.max_block, options.delivery_timeout) = (forever, forever);
    if super::has_table_topics(connector) {
        options.max_request_size = TABLE_RECORD_BYTES_MAX;
    }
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
    options.auto_offset_reset = AutoOffsetReset::None;
    if connector.get("topics.regex").is_some_and(|regex| !regex.trim().is_empty()) {
        options.client.metadata_max_age = NEW_TOPIC_DELAY;
    }
    apply(settings(worker, connector, Client::Consumer)?, |name, value| options.set(name, value))?;
    options.group.enable_auto_commit = false;
    Ok(options)
}

/// Whether a sink's consumer has `isolation.level=read_committed`.
pub(crate) fn reads_committed(worker: &WorkerConfig, connector: &Properties) -> bool {
    consumer(worker, connector, "", "")
        .is_ok_and(|options| options.isolation_level == client::IsolationLevel::ReadCommitted)
}

/// Whether the worker or the connector sets `auto.offset.reset` for a sink's consumer.
pub(crate) fn has_reset_policy(worker: &WorkerConfig, connector: &Properties) -> Result<bool> {
    Ok(settings(worker, connector, Client::Consumer)?.iter().any(|(name, _)| name == "auto.offset.reset"))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn options(worker: &[(&str, &str)], connector: &[(&str, &str)]) -> Result<Secured<ConsumerOptions>> {
        let properties = |pairs: &[(&str, &str)]| -> Properties {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let converters = [("key.converter", "JsonConverter"), ("value.converter", "JsonConverter")];
        let worker = WorkerConfig::parse(&properties(&[worker, &converters].concat()))?;
        consumer(&worker, &properties(connector), "sink", "id")
    }

    fn security(worker: &[(&str, &str)], connector: &[(&str, &str)]) -> Result<Vec<String>> {
        let options = options(worker, connector)?;
        Ok(options.security.properties().iter().map(|(name, value)| format!("{name}={value}")).collect())
    }

    #[test]
    fn a_sink_with_a_pattern_looks_for_new_topics_within_seconds() {
        let pattern = ("topics.regex", "db.*");
        let own = ("consumer.override.metadata.max.age.ms", "60000");
        for (connector, seconds) in [(&[("topics", "t")][..], 300), (&[pattern], 10), (&[pattern, own], 60)] {
            assert_eq!(options(&[], connector).unwrap().client.metadata_max_age.as_secs(), seconds);
        }
    }

    #[test]
    fn a_login_of_a_connector_is_used_or_refused() {
        let (user, key) =
            (("consumer.override.sasl.username", "alice"), ("consumer.override.ssl.key.location", "a"));
        for (protocol, login) in [("SSL", user), ("PLAINTEXT", user), ("sasl_plaintext", key)] {
            let error = security(&[("security.protocol", protocol)], &[login]).unwrap_err().to_string();
            assert!(error.starts_with(&format!("{} would be ignored", login.0)), "{error}");
        }
        let node =
            [("security.protocol", "SSL"), ("sasl.jaas.config", "node"), ("ssl.keystore.location", "node")];
        assert_eq!(
            security(&node, &[user, key, ("consumer.override.security.protocol", "SASL_SSL")]).unwrap(),
            ["sasl.username=alice", "security.protocol=SASL_SSL", "ssl.key.location=a"]
        );
    }
}
