//! Compares the properties file of a broker that is to join a cluster with that of a running broker.

use std::collections::BTreeSet;

use base::config::{Properties, TOPIC};

/// Settings that should be the same on all brokers, in addition to the defaults of topic configs.
const CLUSTER_WIDE: [&str; 5] = [
    "auto.create.topics.enable",
    "num.partitions",
    "default.replication.factor",
    "authorizer.class.name",
    "allow.everyone.if.no.acl.found",
];

/// Returns how clients would be treated differently by the `new` broker than by the `running` one.
pub(super) fn differences(new: &Properties, running: &Properties) -> Vec<String> {
    let topic_defaults = TOPIC.definitions.iter().flat_map(|definition| definition.inherits);
    let names: BTreeSet<&str> = topic_defaults.map(|inherited| inherited.name).chain(CLUSTER_WIDE).collect();
    let mut differences = Vec::new();
    for name in names {
        let own = new.get(name).map(|value| value.trim());
        let other = running.get(name).map(|value| value.trim());
        if own != other {
            differences.push(format!(
                "{name} is {} on the new broker, and {} on the running ones. Each broker applies its own.",
                own.unwrap_or("not set"),
                other.unwrap_or("not set")
            ));
        }
    }

    for listener in client_listeners(running).difference(&client_listeners(new)) {
        differences.push(format!(
            "The new broker has no listener {listener}, so its clients cannot reach the partitions that it leads."
        ));
    }
    if running.contains_key("broker.rack") && !new.contains_key("broker.rack") {
        differences.push("The new broker has no broker.rack, unlike the running ones.".to_owned());
    }
    differences
}

fn client_listeners(file: &Properties) -> BTreeSet<String> {
    let names_in = |list: &str| -> BTreeSet<String> {
        let names = list.split(',').filter_map(|entry| entry.split("://").next());
        names.map(|name| name.trim().to_uppercase()).collect()
    };
    let all = names_in(file.get("listeners").map_or("PLAINTEXT", String::as_str));
    let controllers = names_in(file.get("controller.listener.names").map_or("", String::as_str));
    &all - &controllers
}
