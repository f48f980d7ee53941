//! Translates ZooKeeper-era configurations, from before Kafka 4.0.

use super::properties::Properties;
use super::value::trim;

/// The prefix of obsolete ZooKeeper settings.
const ZOOKEEPER: &str = "zookeeper.";

/// Old config names and their replacements.
const REPLACED: [(&str, &str); 5] = [
    ("broker.id", "node.id"),
    ("port", "listeners"),
    ("host.name", "listeners"),
    ("advertised.port", "advertised.listeners"),
    ("advertised.host.name", "advertised.listeners"),
];

/// Replaces ZooKeeper-era settings with their current equivalents, and returns a notice if there were any. A
/// setting under its current name takes precedence.
pub fn replace_old(given: &mut Properties) -> Option<String> {
    let uses_zookeeper = given.keys().any(|name| name.starts_with(ZOOKEEPER));
    // `broker.id` alone is still a valid synonym of `node.id`.
    if !uses_zookeeper && !REPLACED.iter().any(|(old, _)| *old != "broker.id" && given.contains_key(*old)) {
        return None;
    }

    let mut replacements = Vec::new();
    if uses_zookeeper {
        replacements.push("process.roles replaces zookeeper.connect".to_owned());
        given.retain(|name, _| !name.starts_with(ZOOKEEPER));
    }
    let old = REPLACED.iter().filter(|(old, _)| given.contains_key(*old));
    replacements.extend(old.map(|(old, new)| format!("{new} replaces {old}")));

    // A `broker.id` of -1 asked ZooKeeper to generate an id.
    if given.get("broker.id").is_some_and(|id| trim(id).starts_with('-')) {
        given.remove("broker.id");
    }

    // A host and a port become one PLAINTEXT listener.
    for (host, port, listeners) in [
        ("host.name", "port", "listeners"),
        ("advertised.host.name", "advertised.port", "advertised.listeners"),
    ] {
        let old = (given.remove(host), given.remove(port));
        if old != (None, None) {
            let (host, port) = (old.0.unwrap_or_default(), old.1.unwrap_or_else(|| "9092".to_owned()));
            let listener = || format!("PLAINTEXT://{}:{}", trim(&host), trim(&port));
            given.entry(listeners.to_owned()).or_insert_with(listener);
        }
    }

    let replacements = replacements.join(", ");
    Some(format!("this ZooKeeper-mode configuration runs as a single KRaft node: {replacements}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> Properties {
        pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn old_settings_keep_their_meaning() {
        let check = |given: &[(&str, &str)], expect: &[(&str, &str)], says: Option<&str>| {
            let mut given = properties(given);
            let said = replace_old(&mut given);
            assert_eq!(given, properties(expect));
            assert_eq!(said.as_deref().and_then(|said| said.rsplit_once(": ")).map(|said| said.1), says);
        };
        check(&[("broker.id", "3")], &[("broker.id", "3")], None);
        check(
            &[("zookeeper.connect", "z:2181"), ("zookeeper.connection.timeout.ms", "5"), ("broker.id", "0")],
            &[("broker.id", "0")],
            Some("process.roles replaces zookeeper.connect, node.id replaces broker.id"),
        );
        check(&[("port", "9999")], &[("listeners", "PLAINTEXT://:9999")], Some("listeners replaces port"));
        check(
            &[("broker.id", "-1"), ("host.name", "h"), ("listeners", "PLAINTEXT://:1")],
            &[("listeners", "PLAINTEXT://:1")],
            Some("node.id replaces broker.id, listeners replaces host.name"),
        );
        check(
            &[("advertised.host.name", "h"), ("advertised.port", "7")],
            &[("advertised.listeners", "PLAINTEXT://h:7")],
            Some(
                "advertised.listeners replaces advertised.port, advertised.listeners replaces advertised.host.name",
            ),
        );
    }
}
