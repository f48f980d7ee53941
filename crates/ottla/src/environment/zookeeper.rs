//! ZooKeeper-era configurations: one for a single broker runs as one node, and one for several brokers is refused.

use base::config::unsupported_security::STANDARD_AUTHORIZER;
use base::config::{Properties, zookeeper};

use super::{EnvironmentError, list};

const OLD_AUTHORIZERS: [&str; 2] =
    ["kafka.security.authorizer.AclAuthorizer", "kafka.security.auth.SimpleAclAuthorizer"];
const REPLICA_COUNTS: [&str; 5] = [
    "default.replication.factor",
    "min.insync.replicas",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
    "transaction.state.log.min.isr",
];

/// Replaces ZooKeeper-era settings by their current equivalents.
pub(super) fn convert(given: &mut Properties, warnings: &mut Vec<String>) -> Result<(), EnvironmentError> {
    refuse_cluster(given)?;
    if let Some(class) = given.get_mut("authorizer.class.name")
        && OLD_AUTHORIZERS.contains(&class.trim())
    {
        warnings.push(format!(
            "{STANDARD_AUTHORIZER} replaces {class}; ACLs stored in ZooKeeper are not imported"
        ));
        STANDARD_AUTHORIZER.clone_into(class);
    }
    if !given.contains_key("process.roles") {
        warnings.extend(zookeeper::replace_old(given));
    }
    Ok(())
}

/// Refuses a configuration for a ZooKeeper cluster of several brokers. Without ZooKeeper, each broker would become a
/// healthy-looking cluster of its own.
///
/// # Errors
/// The configuration is for one of several brokers. The message says how to convert it.
pub fn refuse_cluster(given: &Properties) -> Result<(), EnvironmentError> {
    let Some(evidence) = evidence_of_cluster(given) else { return Ok(()) };
    Err(EnvironmentError::ZooKeeperCluster { evidence })
}

/// Returns the setting that shows that a ZooKeeper configuration is for several brokers, if there is one.
fn evidence_of_cluster(given: &Properties) -> Option<String> {
    let servers = list(given, "zookeeper.connect");
    if servers.is_empty() || given.contains_key("process.roles") {
        return None;
    }

    let number = |key: &str| given.get(key)?.trim().parse::<i32>().ok();
    if let Some(key) = REPLICA_COUNTS.iter().find(|key| number(key).is_some_and(|count| count > 1)) {
        return Some(format!("{key} is {}", number(key)?));
    }
    if servers.len() > 1 {
        return Some(format!("zookeeper.connect names {} servers", servers.len()));
    }

    // A cluster's first broker is usually numbered 0, 1, 101 or 1001, so a higher last digit suggests more brokers.
    // Beside a local ZooKeeper, the id proves nothing.
    let is_local = ["localhost", "127."].iter().any(|host| servers[0].starts_with(host));
    number("broker.id").filter(|id| id % 10 > 1 && !is_local).map(|id| format!("broker.id is {id}"))
}
