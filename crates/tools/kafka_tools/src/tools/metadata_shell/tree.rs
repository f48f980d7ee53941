//! The cluster's metadata as a tree of directories and files, named as Apache Kafka's shell names them.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::sync::Arc;

use base::ids::{NodeId, PartitionIndex};
use base::time::WallTime;
use metadata::features::metadata_version_name;
use metadata::image::{
    Broker, Controller, Endpoint, Image, LeaderRecoveryState, METADATA_VERSION, Partition, ResourceType,
    SupportedVersions, Topic,
};
use protocol::Message;
use protocol::json::to_json;
use protocol::records::access_control_entry_record::AccessControlEntryRecord;
use regex_lite::Regex;

use crate::time::format;

/// A place in the tree.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Node {
    Directory(BTreeMap<String, Node>),
    File(String),
}

impl Node {
    fn directory(children: impl IntoIterator<Item = (impl Into<String>, Node)>) -> Self {
        Self::Directory(children.into_iter().map(|(name, node)| (name.into(), node)).collect())
    }

    fn file(text: impl Display) -> Self {
        Self::File(text.to_string())
    }

    /// Returns a file with the record as JSON, in its highest version.
    fn record<M: Message>(record: &M) -> Self {
        Self::File(
            to_json(record, M::SCHEMA.max).map_or_else(|error| error.to_string(), |json| json.to_string()),
        )
    }

    /// The children of a directory, sorted by name; a file has none.
    pub(super) fn children(&self) -> impl Iterator<Item = (&str, &Node)> {
        let children = match self {
            Self::Directory(children) => Some(children),
            Self::File(_) => None,
        };
        children.into_iter().flatten().map(|(name, node)| (name.as_str(), node))
    }

    /// Returns the children whose names match a glob pattern.
    pub(super) fn named(&self, pattern: &str) -> Vec<(String, &Node)> {
        let glob = glob(pattern);
        let is_meant = |name: &str| glob.as_ref().is_some_and(|glob| glob.is_match(name));
        let children = self.children().filter(|(name, _)| is_meant(name));
        children.map(|(name, node)| (name.to_owned(), node)).collect()
    }

    /// Prints the subtree, indented.
    pub(super) fn print(&self, depth: usize, text: &mut String) {
        let indent = "  ".repeat(depth);
        if let Self::File(content) = self {
            let _ = writeln!(text, "{indent}{content}");
        }
        for (name, node) in self.children() {
            let _ = writeln!(text, "{indent}{name}:");
            node.print(depth + 1, text);
        }
    }
}

/// Builds the whole tree of an image whose last record was written at `at`.
pub(super) fn tree(image: &Image, at: WallTime) -> Node {
    let local = [
        ("version", Node::file(terminal::tool::VERSION)),
        ("commitId", Node::file(env!("CARGO_PKG_VERSION"))),
    ];
    Node::directory([("image", of_image(image, at)), ("local", Node::directory(local))])
}

/// Builds the tree of a metadata image. `at` is the time that the file `provenance` shows.
fn of_image(image: &Image, at: WallTime) -> Node {
    let time = format(at.0, "yyyy-MM-ddTHH:mm:ss.SSS");
    let time = time.trim_end_matches('0').trim_end_matches('.');
    let provenance = format!("offset {}, epoch {}, time {time}Z[UTC]", image.offset(), image.epoch());

    // Producer ids are handed out in blocks, so the next id is 0 only before the first block. That is shown as -1.
    let next_producer_id = Some(image.next_producer_id().0).filter(|next| *next != 0).unwrap_or(-1);

    let brokers =
        image.brokers().map(|registration| (registration.id.to_string(), Node::file(broker(registration))));
    let controllers = image
        .controllers()
        .map(|registration| (registration.id.to_string(), Node::file(controller(registration))));
    let by_name = image.topics().map(|entry| (entry.name.to_string(), topic(entry)));
    let by_id = image.topics().map(|entry| (entry.id.to_string(), topic(entry)));

    let configs = image.configs().map(|(resource, values)| {
        let kind = match resource.kind {
            ResourceType::Topic => "TOPIC",
            ResourceType::Broker => "BROKER",
            ResourceType::ClientMetrics => "CLIENT_METRICS",
            ResourceType::Group => "GROUP",
        };
        let name =
            if resource.name.is_empty() { kind.to_owned() } else { format!("{kind}:{}", resource.name) };
        (name, Node::directory(values.iter().map(|(name, value)| (name.to_string(), Node::file(value)))))
    });

    let acls = image.acls().map(|record| (record.id.to_string(), Node::file(acl(record))));
    let tokens = image.delegation_tokens().map(|token| (token.token_id.clone(), Node::record(token)));

    let mut scram = BTreeMap::from([("SCRAM-SHA-256", BTreeMap::new()), ("SCRAM-SHA-512", BTreeMap::new())]);
    for credential in image.scram_credentials() {
        // In Kafka's records, the mechanism 1 is SCRAM-SHA-256, and 2 is SCRAM-SHA-512.
        let mechanism = if credential.mechanism == 1 { "SCRAM-SHA-256" } else { "SCRAM-SHA-512" };
        scram.entry(mechanism).or_default().insert(credential.name.clone(), Node::record(credential));
    }

    let mut quotas = BTreeMap::<String, BTreeMap<String, Node>>::new();
    for (entity, name, value) in image.client_quotas() {
        let escaped = |name: &str| name.replace('\\', "\\\\").replace('(', "\\(").replace(')', "\\)");
        let part = |(kind, name): &(Arc<str>, Option<Arc<str>>)| {
            let kind = if **kind == *"client-id" { "clientId" } else { kind };
            name.as_deref().map(|name| format!("{kind}({})", escaped(name)))
        };
        let entity: Vec<String> = entity.iter().filter_map(part).collect();
        quotas.entry(entity.join("_")).or_default().insert(name.to_owned(), Node::file(format!("{value:?}")));
    }

    Node::directory([
        ("acls", Node::directory([("byId", Node::directory(acls))])),
        (
            "clientQuotas",
            Node::directory(quotas.into_iter().map(|(name, values)| (name, Node::Directory(values)))),
        ),
        (
            "cluster",
            Node::directory([
                ("brokers", Node::directory(brokers)),
                ("controllers", Node::directory(controllers)),
            ]),
        ),
        ("configs", Node::directory(configs)),
        ("delegationToken", Node::directory(tokens)),
        ("features", features(image)),
        ("producerIds", Node::directory([("nextProducerId", Node::file(next_producer_id))])),
        ("provenance", Node::file(provenance)),
        ("scram", Node::directory(scram.into_iter().map(|(name, users)| (name, Node::Directory(users))))),
        ("topics", Node::directory([("byId", Node::directory(by_id)), ("byName", Node::directory(by_name))])),
    ])
}

fn features(image: &Image) -> Node {
    let level = image.feature(METADATA_VERSION);
    let version =
        metadata_version_name(level).map_or("Optional.empty".to_owned(), |name| format!("Optional[{name}]"));
    let finalized = image.finalized_features().into_iter().filter(|(name, _)| **name != *METADATA_VERSION);
    let finalized = finalized.map(|(name, level)| (format!("finalized_{name}"), Node::file(level)));
    Node::directory(finalized.chain([("metadataVersion".to_owned(), Node::file(version))]))
}

fn topic(topic: &Topic) -> Node {
    let row = |(index, registration): (&PartitionIndex, &Arc<Partition>)| {
        (index.to_string(), Node::file(partition(registration)))
    };
    let named = [("name".to_owned(), Node::file(&topic.name)), ("id".to_owned(), Node::file(topic.id))];
    Node::directory(topic.partitions.iter().map(row).chain(named))
}

fn list<T: Display>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("[{}]", items.join(", "))
}

/// Formats an access control entry as Kafka does, with names in place of its numbers.
fn acl(acl: &AccessControlEntryRecord) -> String {
    let name = |names: &[&'static str], number: i8| {
        usize::try_from(number).ok().and_then(|number| names.get(number)).copied().unwrap_or("UNKNOWN")
    };
    let resources =
        ["UNKNOWN", "ANY", "TOPIC", "GROUP", "CLUSTER", "TRANSACTIONAL_ID", "DELEGATION_TOKEN", "USER"];
    let operations = [
        "UNKNOWN",
        "ANY",
        "ALL",
        "READ",
        "WRITE",
        "CREATE",
        "DELETE",
        "ALTER",
        "DESCRIBE",
        "CLUSTER_ACTION",
        "DESCRIBE_CONFIGS",
        "ALTER_CONFIGS",
        "IDEMPOTENT_WRITE",
        "CREATE_TOKENS",
        "DESCRIBE_TOKENS",
        "TWO_PHASE_COMMIT",
    ];
    format!(
        "StandardAcl[resourceType={}, resourceName={}, patternType={}, principal={}, host={}, operation={}, permissionType={}]",
        name(&resources, acl.resource_type),
        acl.resource_name,
        name(&["UNKNOWN", "ANY", "MATCH", "LITERAL", "PREFIXED"], acl.pattern_type),
        acl.principal,
        acl.host,
        name(&operations, acl.operation),
        name(&["UNKNOWN", "ANY", "DENY", "ALLOW"], acl.permission_type)
    )
}

fn partition(partition: &Partition) -> String {
    let ids = |ids: &[NodeId]| list(ids);
    let recovery = match partition.leader_recovery_state {
        LeaderRecoveryState::Recovered => "RECOVERED",
        LeaderRecoveryState::Recovering => "RECOVERING",
    };
    format!(
        "PartitionRegistration(replicas={}, directories={}, isr={}, removingReplicas={}, addingReplicas={}, elr={}, \
         lastKnownElr={}, leader={}, leaderRecoveryState={recovery}, leaderEpoch={}, partitionEpoch={})",
        ids(&partition.replicas),
        list(&partition.directories),
        ids(&partition.isr),
        ids(&partition.removing_replicas),
        ids(&partition.adding_replicas),
        ids(&partition.elr),
        ids(&partition.last_known_elr),
        partition.leader,
        partition.leader_epoch,
        partition.partition_epoch
    )
}

fn broker(broker: &Broker) -> String {
    let rack = broker.rack.as_ref().map_or("Optional.empty".to_owned(), |rack| format!("Optional[{rack}]"));
    format!(
        "BrokerRegistration(id={}, epoch={}, incarnationId={}, listeners={}, supportedFeatures={}, rack={rack}, fenced={}, \
         inControlledShutdown={}, isMigratingZkBroker={}, directories={}, cordonedDirectories={})",
        broker.id,
        broker.epoch,
        broker.incarnation_id,
        listeners(&broker.endpoints),
        supported(&broker.features),
        broker.fenced,
        broker.in_controlled_shutdown,
        broker.is_migrating_zk_broker,
        list(&broker.directories),
        list(broker.cordoned_directories.iter().flatten())
    )
}

fn controller(controller: &Controller) -> String {
    format!(
        "ControllerRegistration(id={}, incarnationId={}, zkMigrationReady={}, listeners={}, supportedFeatures={})",
        controller.id,
        controller.incarnation_id,
        controller.zk_migration_ready,
        listeners(&controller.endpoints),
        supported(&controller.features)
    )
}

fn listeners(endpoints: &[Endpoint]) -> String {
    let mut sorted: Vec<&Endpoint> = endpoints.iter().collect();
    sorted.sort_by(|a, b| a.name.cmp(&b.name));
    list(sorted.into_iter().map(|endpoint| {
        let security = ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"];
        let security =
            usize::try_from(endpoint.security_protocol).ok().and_then(|number| security.get(number));
        format!(
            "Endpoint(listenerName='{}', securityProtocol={}, host='{}', port={})",
            endpoint.name,
            security.unwrap_or(&"null"),
            endpoint.host,
            endpoint.port
        )
    }))
}

fn supported(features: &BTreeMap<String, SupportedVersions>) -> String {
    let range = |(name, range): (&String, &SupportedVersions)| match range.min == range.max {
        true => format!("{name}: {}", range.min),
        false => format!("{name}: {}-{}", range.min, range.max),
    };
    format!("{{{}}}", features.iter().map(range).collect::<Vec<_>>().join(", "))
}

/// Compiles a glob with `*` and `?`. Returns `None` if the pattern is too large.
fn glob(pattern: &str) -> Option<Regex> {
    let letters = regex_lite::escape(pattern).replace(r"\*", ".*").replace(r"\?", ".");
    Regex::new(&format!("(?s)^{letters}$")).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns() {
        let check = |pattern: &str, name: &str, expect: bool| {
            let glob = glob(pattern).unwrap();
            assert_eq!(glob.is_match(name), expect, "{pattern} {name}")
        };
        check("a*c", "abc", true);
        check("a*c", "ac", true);
        check("a*c", "abcd", false);
        check("*", "", true);
        check("?", "", false);
        check("**x?", "axy", true);
        check("a.b", "axb", false);
        check(r"a\*", r"a\b", true);
    }
}
