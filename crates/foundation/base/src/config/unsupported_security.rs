//! Detects security settings that are not implemented.
//!
//! Ignoring such a setting would leave a node less protected than its operator expects, so the node refuses to start.

use super::node::NodeConfig;
use super::tables::BROKER;

/// The only supported value of `authorizer.class.name`.
pub const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// Returns an error message for each unsupported security setting. The node may start only if there are none.
pub fn unbuilt_security(node: &NodeConfig) -> Vec<String> {
    let mut messages = Vec::new();
    let class = &node.broker.authorizer_class_name;
    if !class.is_empty() && class != STANDARD_AUTHORIZER {
        messages.push(format!(
            "authorizer.class.name is {class}, a Java class, which cannot run here; use {STANDARD_AUTHORIZER}"
        ));
    }

    for plugin in [
        "principal.builder.class",
        "create.topic.policy.class.name",
        "alter.config.policy.class.name",
        "client.quota.callback.class",
    ] {
        let default = BROKER.get(plugin).and_then(|definition| definition.default_value());
        for (name, class) in node.layers.static_broker.iter().filter(|(name, _)| name.ends_with(plugin)) {
            if default.as_ref().is_none_or(|default| default.to_string() != class.trim()) {
                messages.push(format!("{name} is {class}, a Java class, which cannot run here"));
            }
        }
    }

    messages.extend(unknown_plugins(node));
    messages
}

/// Returns a message for each client-visible plugin class that is not built in.
fn unknown_plugins(node: &NodeConfig) -> Vec<String> {
    const ASSIGNORS: [&str; 4] = [
        "uniform",
        "range",
        "org.apache.kafka.coordinator.group.assignor.UniformAssignor",
        "org.apache.kafka.coordinator.group.assignor.RangeAssignor",
    ];
    const TASK_ASSIGNORS: [&str; 2] =
        ["sticky", "org.apache.kafka.coordinator.group.streams.assignor.StickyTaskAssignor"];
    const SELECTORS: [&str; 3] =
        ["", "RackAwareReplicaSelector", "org.apache.kafka.common.replica.RackAwareReplicaSelector"];

    let assignors =
        node.broker.group_consumer_assignors.iter().filter(|name| !ASSIGNORS.contains(&name.as_str()));
    let selectors =
        node.broker.replica_selector_class.iter().filter(|name| !SELECTORS.contains(&name.as_str()));
    let task_assignors =
        node.broker.group_streams_assignors.iter().filter(|name| !TASK_ASSIGNORS.contains(&name.as_str()));

    let unknown = assignors
        .map(|class| ("group.consumer.assignors", class))
        .chain(task_assignors.map(|class| ("group.streams.assignors", class)))
        .chain(selectors.map(|class| ("replica.selector.class", class)));
    unknown.map(|(name, class)| format!("{name} is {class}, a Java class, which cannot run here")).collect()
}
