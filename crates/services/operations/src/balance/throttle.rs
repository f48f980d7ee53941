//! Kafka's replication throttle, for the moves that are in flight.
//!
//! Kafka counts the traffic of in-sync replicas against the rate if their partition is listed, so only the partitions
//! in flight are listed.
//!
//! Invariant: only the throttles that this module set are removed. Each is marked in the same request, so a later run
//! recognizes it: a throttled replica `0:3` by a second entry `0:03`, and a rate by a config named
//! `RATE.ottla.OWN.was.PREVIOUS`. Kafka hides the values of configs that it does not know, but not their names.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::NodeId;
use client::TopicPartition;
use client::admin::{Admin, ConfigChange, ConfigEntry, ConfigSource, ResourceType};

use super::execute::Move;
use crate::Result;

const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
const UNSET: &str = "unset";

/// Sets the rates of the running brokers, or restores their previous ones if `rate` is 0.
pub(super) async fn set_rates(admin: &Admin, rate: u64) -> Result<()> {
    for broker in admin.describe_cluster().await?.brokers {
        let (name, ids) = (broker.id.to_string(), BTreeSet::from([broker.id]));
        let alter = async {
            let mut configs = admin.describe_config(ResourceType::Broker, &name, false).await?;
            configs.retain(|entry| entry.source == ConfigSource::DynamicBroker);
            let changes: Vec<_> = RATES.iter().flat_map(|key| rate_changes(&configs, key, rate)).collect();
            if changes.is_empty() {
                Ok(())
            } else {
                admin.alter_config(ResourceType::Broker, &name, &changes).await
            }
        };
        // A broker that has just failed is listed until its session expires, and is skipped. A rate left on it is
        // harmless, because it throttles nothing without listed replicas.
        tokio::select! {
            result = alter => result?,
            () = super::execute::until_any_down(admin, &ids) => {}
        }
    }
    Ok(())
}

/// Returns the changes that set the rate config `key` with its marker, or that restore its previous value if `rate` is
/// 0.
fn rate_changes(configs: &[ConfigEntry], key: &str, rate: u64) -> Vec<(String, ConfigChange)> {
    let prefix = format!("{key}.ottla.");
    let current = configs.iter().find(|entry| entry.name == key);
    let marker = configs.iter().map(|entry| entry.name.as_str()).find(|name| name.starts_with(&prefix));
    let is_current =
        |own: &str| current.is_some_and(|entry| entry.value.as_ref().is_none_or(|value| value == own));
    let previous = match marker.and_then(|name| name[prefix.len()..].split_once(".was.")) {
        Some((own, previous)) if is_current(own) => previous,
        _ => current.and_then(|entry| entry.value.as_deref()).unwrap_or(UNSET),
    };

    let mut changes = Vec::from_iter(marker.map(|name| (name.to_owned(), ConfigChange::Delete)));
    if rate > 0 {
        let marker = format!("{prefix}{rate}.was.{previous}");
        changes.retain(|(name, _)| *name != marker);
        changes.push((marker, ConfigChange::Set("true".to_owned())));
        changes.push((key.to_owned(), ConfigChange::Set(rate.to_string())));
    } else if marker.is_some() {
        let restore =
            if previous == UNSET { ConfigChange::Delete } else { ConfigChange::Set(previous.to_owned()) };
        changes.push((key.to_owned(), restore));
    }
    changes
}

/// Makes these moves the throttled ones of their topic, beside the replicas that others have throttled.
pub(super) async fn set_replicas(admin: &Admin, topic: &str, moves: &[&Move]) -> Result<()> {
    let alter = async {
        let configs = admin.describe_config(ResourceType::Topic, topic, false).await?;
        let change = |key: &str, brokers: fn(&Move) -> Vec<NodeId>| {
            let own = moves.iter().flat_map(|planned| {
                brokers(planned).into_iter().map(|id| format!("{}:{id}", planned.partition.partition))
            });
            let list = replace_own(&entries(&configs, key), own);
            (
                key.to_owned(),
                if list.is_empty() { ConfigChange::Delete } else { ConfigChange::Set(list.join(",")) },
            )
        };
        let changes = [
            change(REPLICAS[0], |planned| planned.from.clone()),
            change(REPLICAS[1], |planned| planned.added().collect()),
        ];
        admin.alter_config(ResourceType::Topic, topic, &changes).await
    };
    match alter.await {
        Err(error) if error.code() != Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => Err(error.into()),
        _ => Ok(()),
    }
}

fn entries<'a>(configs: &'a [ConfigEntry], key: &str) -> Vec<&'a str> {
    let list = configs.iter().filter(|entry| entry.name == key && entry.source == ConfigSource::DynamicTopic);
    let entries = list.filter_map(|entry| entry.value.as_deref()).flat_map(|text| text.split(','));
    entries.map(str::trim).filter(|entry| !entry.is_empty()).collect()
}

/// Returns the list with `own` in the place of its marked entries.
fn replace_own(list: &[&str], own: impl IntoIterator<Item = String>) -> Vec<String> {
    let marker = |entry: &str| entry.replacen(':', ":0", 1);
    let all: BTreeSet<&str> = list.iter().copied().collect();
    let marked = list.iter().filter(|entry| entry.contains(':') && all.contains(marker(entry).as_str()));
    let removed: BTreeSet<String> = marked.flat_map(|entry| [marker(entry), (*entry).to_owned()]).collect();
    let mut result: Vec<String> =
        list.iter().filter(|entry| !removed.contains(**entry)).map(|entry| (*entry).to_owned()).collect();
    for entry in own {
        if !result.iter().any(|other| other == "*" || *other == entry) {
            let marker = marker(&entry);
            result.extend([entry, marker]);
        }
    }
    result
}

/// Returns the partitions in flight that this module has throttled.
pub(super) async fn marked_moves(admin: &Admin) -> Result<BTreeSet<TopicPartition>> {
    let mut moving = BTreeSet::from_iter(admin.list_reassignments().await?.into_keys());
    for topic in BTreeSet::from_iter(moving.iter().map(|partition| partition.topic.clone())) {
        let configs = admin.describe_config(ResourceType::Topic, &topic, false).await?;
        let list = entries(&configs, REPLICAS[1]);
        let others = replace_own(&list, []);
        let own = list.iter().filter(|entry| !others.iter().any(|other| other == *entry));
        let marked: BTreeSet<i32> = own.filter_map(|entry| entry.split_once(':')?.0.parse().ok()).collect();
        moving.retain(|partition| partition.topic != topic || marked.contains(&partition.partition.0));
    }
    Ok(moving)
}

/// Removes this module's throttles, also those of an interrupted run, except where their topic is still being
/// reassigned.
pub(super) async fn clear(admin: &Admin) -> Result<()> {
    let moving: BTreeSet<Arc<str>> =
        admin.list_reassignments().await?.into_keys().map(|partition| partition.topic).collect();
    let (topics, mut needs_rates) = (admin.list_topics(true).await?, false);
    for names in topics.iter().map(|name| &**name).collect::<Vec<_>>().chunks(500) {
        for (topic, configs) in names.iter().zip(admin.describe_configs(ResourceType::Topic, names).await?) {
            let configs = configs.unwrap_or_default();
            let mut lists = REPLICAS.iter().map(|key| entries(&configs, key));
            if !lists.any(|list| replace_own(&list, []).len() < list.len()) {
                continue;
            }
            match moving.contains(*topic) {
                true => needs_rates = true,
                false => set_replicas(admin, topic, &[]).await?,
            }
        }
    }
    if needs_rates { Ok(()) } else { set_rates(admin, 0).await }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_entries_of_others_are_kept() {
        for (list, own, expected) in [
            ("", "0:1 2:0", "0:1 0:01 2:0 2:00"),
            ("0:1 5:1", "0:1 0:2", "0:1 5:1 0:2 0:02"),
            ("0:1 0:2 0:02 5:1", "", "0:1 5:1"),
            ("*", "0:1", "*"),
        ] {
            let list: Vec<&str> = list.split_whitespace().collect();
            assert_eq!(replace_own(&list, own.split_whitespace().map(str::to_owned)).join(" "), expected);
        }
    }
}
