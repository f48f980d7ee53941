//! Creates topics for tasks: a source's according to `topic.creation.*` (KIP-158), and dead letter topics.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use base::error_code::ErrorCode;
use client::Admin;
use client::admin::NewTopic;
use formats::regex::Regex;

use crate::config::Properties;
use crate::error::{Error, Result};

/// Creates a topic unless it exists. If the cluster has too few brokers for the replication factor, its default is
/// used. A partition count or replication factor of -1 asks for the cluster's default.
pub(crate) async fn make(
    admin: &Admin,
    topic: &str,
    partitions: i32,
    replication_factor: i16,
    configs: &[(String, String)],
) -> Result<()> {
    let known = admin.describe_topics(&[topic.into()]).await?;
    if known.into_iter().next().is_some_and(|described| described.is_ok()) {
        return Ok(());
    }

    let new = |factor| NewTopic {
        replication_factor: Some(factor),
        partitions: Some(partitions),
        configs: BTreeMap::from_iter(configs.iter().cloned()),
        ..NewTopic::new(topic)
    };
    let create = async |factor| {
        // `false` creates the topic, instead of only validating the request.
        let made = admin.create_topics(&[new(factor)], false).await?;
        made.into_iter().next().unwrap_or(Err(client::Error::Closed)).map(drop)
    };
    let code =
        |result: &std::result::Result<(), client::Error>| result.as_ref().err().and_then(client::Error::code);

    let mut made = create(replication_factor).await;

    // Only a factor above 1 can be too high for the cluster and still leave a lower default to try.
    if code(&made) == Some(ErrorCode::INVALID_REPLICATION_FACTOR) && replication_factor > 1 {
        tracing::warn!(
            topic,
            replication_factor,
            "too few brokers for the replication factor; using the cluster's default"
        );
        made = create(-1).await;
    }

    if code(&made) == Some(ErrorCode::TOPIC_ALREADY_EXISTS) {
        return Ok(());
    }
    made.map_err(|error| Error::from(error).within(format!("cannot make the topic {topic}")))
}

/// A source's `topic.creation.*` settings.
#[derive(Debug)]
pub(super) struct TopicCreation {
    groups: Vec<Group>,
    seen: HashSet<Arc<str>>,
}

#[derive(Debug)]
struct Group {
    include: Vec<Regex>,
    exclude: Vec<Regex>,
    partitions: i32,
    replication_factor: i16,
    configs: Vec<(String, String)>,
}

impl TopicCreation {
    /// Returns `None` if topic creation is left to the brokers.
    pub(super) fn parse(properties: &Properties) -> Result<Option<Self>> {
        if !properties.contains_key("topic.creation.default.replication.factor") {
            return Ok(None);
        }
        let names = properties.get("topic.creation.groups").map(String::as_str).unwrap_or_default();
        let names = names.split(',').map(str::trim).filter(|name| !name.is_empty() && *name != "default");
        let groups = names.chain(["default"]).map(|name| Group::parse(properties, name));
        Ok(Some(Self { groups: groups.collect::<Result<_>>()?, seen: HashSet::new() }))
    }

    /// Creates the topic before its first record, unless it exists.
    pub(super) async fn before(&mut self, admin: &Admin, topic: &Arc<str>) -> Result<()> {
        if self.seen.contains(topic) {
            return Ok(());
        }
        let matches = |all: &[Regex]| all.iter().any(|regex| regex.is_match(topic));
        let group = self.groups.iter().find(|group| matches(&group.include) && !matches(&group.exclude));
        if let Some(group) = group {
            make(admin, topic, group.partitions, group.replication_factor, &group.configs).await?;
        }
        self.seen.insert(topic.clone());
        Ok(())
    }
}

impl Group {
    /// Parses the keys under `topic.creation.<name>.`. A key that is not one of the group's own is a topic config. The
    /// partition count and replication factor stay -1, for the cluster's default, unless they are set.
    fn parse(properties: &Properties, name: &str) -> Result<Self> {
        let prefix = format!("topic.creation.{name}.");
        let own =
            properties.iter().filter_map(|(key, value)| Some((key.strip_prefix(&prefix)?, value.as_str())));
        let mut group = Self {
            include: Vec::new(),
            exclude: Vec::new(),
            partitions: -1,
            replication_factor: -1,
            configs: Vec::new(),
        };
        if name == "default" {
            group.include.push(Regex::new("").expect("the default group matches every topic"));
        }

        for (key, value) in own {
            let wrong = |why: String| {
                Error::config(format!("Invalid value {value} for configuration {prefix}{key}: {why}"))
            };
            let regexes = || {
                let compiled =
                    value.split(',').map(|pattern| Regex::new(&format!("^(?:{})$", pattern.trim())));
                compiled
                    .collect::<std::result::Result<Vec<_>, _>>()
                    .map_err(|_| wrong("Invalid regex".to_owned()))
            };
            match key {
                "include" => group.include = regexes()?,
                "exclude" => group.exclude = regexes()?,
                "partitions" => {
                    group.partitions =
                        value.trim().parse().map_err(|_| wrong("Not a number of type INT".into()))?
                }
                "replication.factor" => {
                    group.replication_factor =
                        value.trim().parse().map_err(|_| wrong("Not a number of type SHORT".into()))?;
                }
                _ => group.configs.push((key.to_owned(), value.to_owned())),
            }
        }
        Ok(group)
    }
}
