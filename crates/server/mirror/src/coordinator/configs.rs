//! Decides which configs the copy of a topic gets.

use std::collections::{BTreeMap, BTreeSet};

use base::config::schema_validation::{self, KEY_STRATEGY, SubjectNameStrategy, VALUE_STRATEGY, turns_on};
use base::config::{Properties, TOPIC, replication_mode};
use metadata::image::{Image, Resource, ResourceType};
use protocol::messages::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use reports::mirrors::{TIERED, is_tiering_config};

use super::Findings;
use crate::error::{Error, Result};
use crate::local::Changes;
use crate::mirror::Mirror;
use crate::source::Metadata;

/// The `config_source` with which DescribeConfigs marks a config that is set on the topic.
const TOPIC_OVERRIDE: i8 = 1;
const TOPICS_PER_REQUEST: usize = 500;
/// The configs that decide which records a topic accepts and where it keeps them. They are copied even if their values
/// come from the source's brokers.
const EFFECTIVE: [&str; 11] = [
    "cleanup.policy",
    "retention.ms",
    "retention.bytes",
    TIERED,
    "local.retention.ms",
    "local.retention.bytes",
    "delete.retention.ms",
    "min.compaction.lag.ms",
    "max.compaction.lag.ms",
    "max.message.bytes",
    "message.timestamp.type",
];

pub(crate) fn overrides(image: &Image, topic: &str) -> Properties {
    own_configs(image, &Resource::topic(topic))
}

pub(super) fn own_configs(image: &Image, resource: &Resource) -> Properties {
    image.visible_config(resource).iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
}

/// Returns the overrides that the copy of each topic should have. A topic that cannot be described is left out.
pub(super) async fn wanted(
    mirror: &Mirror,
    source: &Metadata,
    topics: &[&str],
    findings: &mut Findings,
) -> Result<BTreeMap<String, Properties>> {
    let defaults = mirror.local.broker.layers().describe_topic(&Properties::new());
    let is_default = |name: &str, value: &str| {
        defaults.iter().any(|default| default.name == name && default.value.as_deref() == Some(value))
    };
    let mut wanted = BTreeMap::new();
    let mut notes = BTreeSet::new();

    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let resource = |name: &&str| DescribeConfigsResource {
            resource_type: ResourceType::Topic.number(),
            resource_name: (*name).to_owned(),
            configuration_keys: None,
        };
        let request =
            DescribeConfigsRequest { resources: topics.iter().map(resource).collect(), ..Default::default() };
        let response = source.channel.call(request).await?;
        let mut results: BTreeMap<_, _> =
            response.results.into_iter().map(|result| (result.resource_name.clone(), result)).collect();

        for &topic in topics {
            let result = results.remove(topic).ok_or(Error::MISSING)?;
            if let Err(error) = Error::check(result.error_code, result.error_message) {
                findings.fail(topic, "its configs cannot be read at the source", &error);
                continue;
            }

            let mut configs = Properties::new();
            for config in
                result.configs.into_iter().filter(|config| mirror.settings.copies_config(&config.name))
            {
                let (name, Some(value)) = (config.name, config.value) else { continue };
                // Besides the topic's overrides, the `EFFECTIVE` configs are copied if the source's value is not this
                // cluster's default. `cleanup.policy` is always set, so that a later change of this cluster's default
                // does not compact the copy.
                if config.config_source == TOPIC_OVERRIDE
                    || name == "cleanup.policy"
                    || (EFFECTIVE.contains(&name.as_str()) && !is_default(&name, &value))
                {
                    if TOPIC.get(&name).is_some_and(|definition| definition.parse(&value).is_ok()) {
                        configs.insert(name, value);
                    } else {
                        notes.insert(format!(
                            "the topic config {name}={value:.100} is not valid here, and is not copied"
                        ));
                    }
                }
            }

            // Each review may adjust the configs to what this cluster supports, and returns a note about that.
            notes.extend(review_schema_validation(mirror, topic, &mut configs).map(str::to_owned));
            notes.extend(review_tiering(mirror, topic, &mut configs));
            notes.extend(review_replication_mode(mirror, &mut configs).map(str::to_owned));
            wanted.insert(topic.to_owned(), configs);
        }
    }

    findings.notes.extend(notes);
    Ok(wanted)
}

/// Leaves out the configs of tiered storage, unless the topic is tiered and this cluster can tier it too. Returns a
/// note if only the source can.
fn review_tiering(mirror: &Mirror, topic: &str, configs: &mut Properties) -> Option<String> {
    let is_tiered = configs.get(TIERED).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    if is_tiered && mirror.local.broker.tiered_storage().is_some() {
        return None;
    }
    configs.retain(|name, _| !is_tiering_config(name));
    is_tiered.then(|| format!("the topic {topic} is tiered at the source; this cluster has no store, and keeps all of it on local disks"))
}

/// Leaves out replication through the object store if this cluster has no store, and then returns a note.
fn review_replication_mode(mirror: &Mirror, configs: &mut Properties) -> Option<&'static str> {
    if !replication_mode::asks_for_store(configs) || mirror.local.broker.relay().is_some() {
        return None;
    }
    configs.remove(replication_mode::MODE);
    Some("ottla.replication.mode=store is not copied: this cluster has no store")
}

/// Leaves schema validation off where it would refuse every record after a failover. Returns a note if the source has
/// validation on.
fn review_schema_validation(mirror: &Mirror, topic: &str, configs: &mut Properties) -> Option<&'static str> {
    if !configs.iter().any(|(name, value)| turns_on(name, value)) {
        // A strategy may be a class that only the source has.
        configs.retain(|name, value| !is_unknown_strategy(name, value));
        return None;
    }

    let is_possible = mirror.local.broker.schema_checks().has_registry()
        && schema_validation::check_topic(topic, configs).is_ok()
        && !configs.iter().any(|(name, value)| is_unknown_strategy(name, value));
    if is_possible {
        return Some(
            "schema validation is copied: after a failover, this cluster's registry must have the source's schema ids",
        );
    }
    configs.retain(|name, value| !turns_on(name, value) && !is_unknown_strategy(name, value));
    Some(
        "schema validation is not copied: it needs a schema registry here, and one of the three standard subject name strategies",
    )
}

fn is_unknown_strategy(name: &str, value: &str) -> bool {
    [KEY_STRATEGY, VALUE_STRATEGY].contains(&name) && SubjectNameStrategy::parse(value).is_none()
}

/// Returns the changes that give a topic the `wanted` overrides.
pub(super) fn changes(mirror: &Mirror, image: &Image, topic: &str, wanted: Properties) -> Changes {
    let mut current = overrides(image, topic);
    // The tiering configs are never removed from a copy that stops following them, because turning tiering off would
    // delete the remote records.
    let follows_tiering = wanted.contains_key(TIERED);
    current.retain(|name, _| {
        mirror.settings.copies_config(name) && (follows_tiering || !is_tiering_config(name))
    });
    difference(&current, wanted)
}

/// Returns the changes that turn the configs `current` into `wanted`.
pub(super) fn difference(current: &Properties, wanted: Properties) -> Changes {
    let removed = current.keys().filter(|name| !wanted.contains_key(*name));
    let mut changes: Changes = removed.map(|name| (name.clone(), None)).collect();
    changes.extend(
        wanted
            .into_iter()
            .filter(|(name, value)| current.get(name) != Some(value))
            .map(|(name, value)| (name, Some(value))),
    );
    changes
}
