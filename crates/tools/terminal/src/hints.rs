//! "Did you mean" hints, which Ottla prints below Kafka's error messages.

use base::config::{BROKER, CLIENT_METRICS, GROUP, TOPIC};
use base::text::nearest;

/// Commonly used client configs.
const CLIENT: [&str; 46] = [
    "acks",
    "auto.commit.interval.ms",
    "auto.offset.reset",
    "batch.size",
    "bootstrap.servers",
    "buffer.memory",
    "check.crcs",
    "client.id",
    "client.rack",
    "compression.gzip.level",
    "compression.type",
    "compression.zstd.level",
    "default.api.timeout.ms",
    "delivery.timeout.ms",
    "enable.auto.commit",
    "enable.idempotence",
    "fetch.max.bytes",
    "fetch.max.wait.ms",
    "fetch.min.bytes",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "group.remote.assignor",
    "heartbeat.interval.ms",
    "isolation.level",
    "linger.ms",
    "max.block.ms",
    "max.in.flight.requests.per.connection",
    "max.partition.fetch.bytes",
    "max.poll.interval.ms",
    "max.poll.records",
    "max.request.size",
    "metadata.max.age.ms",
    "partition.assignment.strategy",
    "reconnect.backoff.max.ms",
    "reconnect.backoff.ms",
    "request.timeout.ms",
    "retries",
    "retry.backoff.max.ms",
    "retry.backoff.ms",
    "sasl.jaas.config",
    "sasl.mechanism",
    "security.protocol",
    "session.timeout.ms",
    "socket.connection.setup.timeout.ms",
    "transactional.id",
];

/// The separator between a message and its hint.
pub const HINT: &str = "\nHint: ";

/// A sentence with a hint below it, if there is one.
pub fn hinted(text: String, hint: Option<String>) -> String {
    match hint {
        Some(hint) => format!("{text}{HINT}{hint}"),
        None => text,
    }
}

/// Returns the client config that is most similar to an unknown name.
pub fn client_config(name: &str) -> Option<&'static str> {
    nearest(name, CLIENT).filter(|near| *near != name)
}

/// Adds a suggestion to a server's error about an unknown config name.
pub fn with_config(text: String) -> String {
    let meant = || {
        let (before, name) = text.rsplit_once("onfig name: ")?;
        let tables = [&TOPIC, &GROUP, &CLIENT_METRICS, &BROKER];
        let table = tables.into_iter().find(|table| before.contains(table.name)).unwrap_or(&BROKER);
        let near = nearest(name, table.definitions.iter().map(|definition| definition.name))?;
        (near != name).then(|| format!("did you mean {near}?"))
    };
    let hint = meant();
    hinted(text, hint)
}

#[cfg(test)]
mod tests {
    use client::{ConsumerOptions, ProducerOptions};

    use super::*;

    #[test]
    fn hints_name_what_there_is() {
        for name in CLIENT.into_iter().filter(|name| !name.starts_with("sasl.")) {
            // A wrong value is a known name, too.
            let known = ProducerOptions::new("").set(name, "1") != Ok(false)
                || ConsumerOptions::new("").set(name, "1") != Ok(false);
            assert!(known, "{name}");
        }
        assert_eq!(client_config("boostrap.servers"), Some("bootstrap.servers"));
        assert_eq!(client_config("interceptor.classes"), None);
    }

    #[test]
    fn a_server_that_does_not_know_a_config_is_helped_out() {
        let check =
            |text: &str, hint: &str| assert_eq!(with_config(text.to_owned()), format!("{text}{hint}"));
        check("Unknown topic config name: cleanup.polciy", "\nHint: did you mean cleanup.policy?");
        check(
            "Unknown group config name: consumer.sesion.timeout.ms",
            "\nHint: did you mean consumer.session.timeout.ms?",
        );
        check("Unknown topic config name: color", "");
        check("Invalid value x for configuration retention.ms", "");
    }
}
