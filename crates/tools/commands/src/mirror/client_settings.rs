//! Lets the properties file of a Kafka client serve as `--mirror-config`.

use base::config::Properties;
use client::{ConsumerOptions, ProducerOptions};

use crate::output::warn;

/// The settings that both a client and a mirror use, as prefixes.
const SHARED: [&str; 6] =
    ["bootstrap.servers", "fetch.max.bytes", "fetch.wait.max.ms", "sasl.", "security.", "ssl."];

/// Settings of Java's clients, librdkafka and their serializers that Ottla's client may not know, as prefixes.
const OTHER_CLIENTS: &[&str] = &[
    "allow.auto.create.topics",
    "api.version.",
    "auto.include.jmx.reporter",
    "auto.register.schemas",
    "basic.auth.",
    "bearer.auth.",
    "broker.address.",
    "broker.version.fallback",
    "client.dns.lookup",
    "compression.",
    "connections.max.idle.ms",
    "enable.metrics.push",
    "exclude.internal.topics",
    "interceptor.classes",
    "key.deserializer",
    "key.serializer",
    "metadata.max.",
    "metadata.recovery.",
    "metric.reporters",
    "metrics.",
    "partitioner",
    "receive.buffer.bytes",
    "schema.registry.",
    "send.buffer.bytes",
    "share.",
    "socket.",
    "transaction.",
    "value.deserializer",
    "value.serializer",
];

/// Drops the client settings that have no effect on a mirror, and warns of them. Any other unknown name is kept, to be
/// refused: it may be a misspelled filter.
pub(super) fn without_unused(settings: impl IntoIterator<Item = (String, String)>) -> Properties {
    let (unused, used): (Properties, Properties) =
        settings.into_iter().partition(|(name, value)| is_unused(name, value));
    if !unused.is_empty() {
        let names: Vec<String> = unused.into_keys().collect();
        warn(format!("These client settings have no effect on a mirror: {}.", names.join(", ")));
    }
    used
}

fn is_unused(name: &str, value: &str) -> bool {
    if SHARED.iter().any(|prefix| name.starts_with(prefix)) {
        return false;
    }
    // `set` returns `Ok(false)` only for an unknown name. An error means a known name with an invalid value.
    OTHER_CLIENTS.iter().any(|prefix| name.starts_with(prefix))
        || ProducerOptions::new("").set(name, value) != Ok(false)
        || ConsumerOptions::new("").set(name, value) != Ok(false)
}
