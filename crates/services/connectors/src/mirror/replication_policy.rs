//! The replication policy: which topics are copied, and the names of their copies.

use base::internal_topics::CONNECT_SCHEMAS_PREFIX;
use connect::config::Config;
use connect::{Error, Release, Result};
use formats::regex::Regex;

pub(super) const HEARTBEATS: &str = "heartbeats";

pub(super) struct Policy {
    include: Vec<Regex>,
    exclude: Vec<Regex>,
    source: String,
    target: String,
    separator: String,
    /// `IdentityReplicationPolicy`: only heartbeats and Connect's schemas get the source's alias as a prefix.
    keeps_names: bool,
    copies_heartbeats: bool,
    /// Whether the topics with Connect's schemas are copied even if `topics` does not name them. A connector of 1.0
    /// may lack the permissions for them.
    adds_schemas: bool,
}

pub(super) fn patterns(list: &[String]) -> Result<Vec<Regex>> {
    let whole = |text: &String| {
        Regex::new(&format!("^(?:{text})$")).map_err(|error| Error::config(error.to_string()))
    };
    list.iter().map(whole).collect()
}

/// Returns the patterns of `SUBJECT.exclude`, and those of its older name.
pub(super) fn excluded(config: &Config, subject: &str) -> Result<Vec<Regex>> {
    patterns(&["exclude", "blacklist"].map(|name| config.list(&format!("{subject}.{name}"))).concat())
}

/// Accepts only Kafka's two policies, because another class would name the copies differently.
pub(super) fn check_class(class: &str) -> std::result::Result<(), String> {
    match class.strip_prefix("org.apache.kafka.connect.mirror.").unwrap_or(class) {
        "DefaultReplicationPolicy" | "IdentityReplicationPolicy" => Ok(()),
        _ => Err("only DefaultReplicationPolicy and IdentityReplicationPolicy are built in; for another, run Kafka's connector as a plugin".to_owned()),
    }
}

impl Policy {
    pub(super) fn of(config: &Config) -> Result<Self> {
        Ok(Self {
            include: patterns(config.list("topics"))?,
            exclude: excluded(config, "topics")?,
            source: config.string("source.cluster.alias").to_owned(),
            target: config.string("target.cluster.alias").to_owned(),
            separator: config.string("replication.policy.separator").to_owned(),
            keeps_names: config.string("replication.policy.class").ends_with("IdentityReplicationPolicy"),
            adds_schemas: config.created_by() >= Release::V1_1,
            copies_heartbeats: config
                .originals()
                .get("heartbeats.replication.enabled")
                .is_none_or(|value| value.trim().eq_ignore_ascii_case("true")),
        })
    }

    fn is_heartbeats(&self, topic: &str) -> bool {
        topic
            .strip_suffix(HEARTBEATS)
            .is_some_and(|aliases| aliases.is_empty() || aliases.ends_with(&self.separator))
    }

    fn has_prefix(&self, topic: &str) -> bool {
        !self.keeps_names || self.is_heartbeats(topic) || topic.contains(CONNECT_SCHEMAS_PREFIX)
    }

    /// Whether this topic has schemas that the copied records may refer to. A topic whose name shows that it has
    /// already passed through the source is left out, or it would circle between the clusters.
    fn is_needed_for_schemas(&self, topic: &str) -> bool {
        let Some((aliases, _)) = topic.split_once(CONNECT_SCHEMAS_PREFIX) else { return false };
        let has_passed_source = aliases.contains(&format!("{}{}", self.source, self.separator));
        self.adds_schemas && !has_passed_source
    }

    pub(super) fn takes(&self, topic: &str) -> bool {
        let any = |list: &[Regex]| list.iter().any(|pattern| pattern.is_match(topic));
        // A topic that has passed through the target is not sent back, also not around a ring of clusters.
        let (separator, target) = (&self.separator, &self.target);
        let is_cycle = topic.starts_with(&format!("{target}{separator}"))
            || !separator.is_empty() && topic.contains(&format!("{separator}{target}{separator}"));

        let is_included = any(&self.include) || self.is_needed_for_schemas(topic);
        (is_included && !any(&self.exclude) || self.copies_heartbeats && self.is_heartbeats(topic))
            && !(is_cycle && !target.is_empty() && self.has_prefix(topic))
    }

    /// The name of a topic's copy.
    pub(super) fn copy(&self, topic: &str) -> String {
        if self.has_prefix(topic) {
            format!("{}{}{topic}", self.source, self.separator)
        } else {
            topic.to_owned()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_aliases_keep_the_names() {
        let empty = ["source.cluster.alias", "target.cluster.alias", "replication.policy.separator"]
            .map(|name| (name, ""));
        let servers =
            [("source.cluster.bootstrap.servers", "c:1"), ("target.cluster.bootstrap.servers", "a:1")];
        let config = Config::parse(
            &[crate::mirror::KEYS],
            &crate::common::testing::properties(&[&servers[..], &empty].concat()),
        );
        let policy = Policy::of(&config.unwrap()).unwrap();
        assert!(policy.takes("orders") && policy.copy("orders") == "orders");
        assert!(!policy.is_needed_for_schemas(CONNECT_SCHEMAS_PREFIX));
    }

    #[test]
    fn heartbeats_are_always_copied_and_no_topic_returns() {
        let copies = |class: &str| {
            let servers =
                [("source.cluster.bootstrap.servers", "c:1"), ("target.cluster.bootstrap.servers", "a:1")];
            let own = [
                ("source.cluster.alias", "C"),
                ("target.cluster.alias", "A"),
                ("topics", ".*orders"),
                ("replication.policy.class", class),
            ];
            let policy = Policy::of(
                &Config::parse(
                    &[crate::mirror::KEYS],
                    &crate::common::testing::properties(&[&servers[..], &own].concat()),
                )
                .unwrap(),
            )
            .unwrap();
            let topics =
                ["orders", "other", "A.orders", "B.A.orders", "heartbeats", "B.heartbeats", "B.A.heartbeats"];
            topics
                .iter()
                .filter(|topic| policy.takes(topic))
                .map(|topic| policy.copy(topic))
                .collect::<Vec<_>>()
        };
        assert_eq!(copies("DefaultReplicationPolicy"), ["C.orders", "C.heartbeats", "C.B.heartbeats"]);
        assert_eq!(
            copies("IdentityReplicationPolicy"),
            ["orders", "A.orders", "B.A.orders", "C.heartbeats", "C.B.heartbeats"]
        );
    }
}
