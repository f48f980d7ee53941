//! The configs of topics and brokers: their units and meaning, and which records a change deletes.

use std::collections::BTreeMap;

use base::config::{BROKER, TOPIC};
use client::admin::{ConfigChange, ConfigEntry, ConfigSource, ResourceType};
use client::{OffsetSpec, TopicPartition};
pub(crate) use cluster_access::configs::value;
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use serde::Serialize;

use crate::offset_snapshot::{self, Topics};
use crate::{Error, Result, Session, time};

/// New values by config name. A config whose value is `None` returns to its default.
pub type Changes = BTreeMap<String, Option<String>>;

/// A config of a topic or broker.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct ConfigRow {
    /// The config's name.
    pub name: String,
    /// The value, or `None` if it is unset or secret.
    pub value: Option<String>,
    /// Where the value is set.
    pub source: Source,
    /// Whether the config cannot be changed while the broker runs.
    pub read_only: bool,
    /// Whether the value is secret.
    pub sensitive: bool,
    /// The value with a unit, such as `7 days`.
    pub meaning: Option<String>,
    /// What the config does.
    pub documentation: Option<&'static str>,
}

/// Where a config's value is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Source {
    /// On the topic.
    Topic,
    /// On the broker. For a topic, this includes the broker's file and the cluster's default.
    Broker,
    /// As the default of all brokers.
    Cluster,
    /// In the broker's properties file.
    File,
    /// The config is set nowhere, and has its built-in default.
    Default,
}

/// What a change of configs would do.
#[derive(Clone, Debug, Serialize)]
#[non_exhaustive]
pub struct Effect {
    /// The topic or broker.
    pub name: String,
    /// The changes in words.
    pub changes: String,
    /// A sentence about the records that the cluster would delete.
    pub deletes: Option<String>,
}

/// Units by their size, each with its spellings. The first spelling is the one displayed.
type Units = [(i64, &'static [&'static str])];

const TIMES: &Units = &[
    (604_800_000, &["weeks", "week", "w"]),
    (86_400_000, &["days", "day", "d"]),
    (3_600_000, &["hours", "hour", "h"]),
    (60_000, &["minutes", "minute", "min", "m"]),
    (1000, &["seconds", "second", "sec", "s"]),
    (1, &["ms"]),
];
const SIZES: &Units = &[
    (1 << 40, &["TiB"]),
    (1_000_000_000_000, &["TB"]),
    (1 << 30, &["GiB"]),
    (1_000_000_000, &["GB"]),
    (1 << 20, &["MiB"]),
    (1_000_000, &["MB"]),
    (1 << 10, &["KiB"]),
    (1000, &["kB"]),
    (1, &["bytes", "byte", "B"]),
];
/// The configs of a topic that are listed first.
const COMMON: [&str; 7] = [
    "retention.ms",
    "retention.bytes",
    "cleanup.policy",
    "min.insync.replicas",
    "max.message.bytes",
    "compression.type",
    "remote.storage.enable",
];

fn units(name: &str) -> Option<&'static Units> {
    match name.rsplit('.').next()? {
        "ms" => Some(TIMES),
        "bytes" => Some(SIZES),
        _ => None,
    }
}

/// Turns a value such as `7d` or `1.5 GiB` into the number that the config takes.
pub(crate) fn without_unit(name: &str, text: &str) -> Result<String> {
    // A plain number, and the value of a config that has no units, are passed on unchanged.
    let Some(units) = units(name).filter(|_| text.trim().parse::<i64>().is_err()) else {
        return Ok(text.to_owned());
    };
    if name.contains("retention.") && ["forever", "unlimited", "infinite"].contains(&text.trim()) {
        return Ok("-1".to_owned());
    }

    let number = || {
        let (number, unit) = text.trim().split_at(text.trim().find(char::is_alphabetic)?);
        // A capital M could mean months.
        let (size, _) = units
            .iter()
            .find(|(_, names)| unit != "M" && names.iter().any(|name| name.eq_ignore_ascii_case(unit)))?;
        let (whole, fraction) = number.trim().split_once('.').unwrap_or((number.trim(), ""));
        // Three decimals are ambiguous, because the point of `1.000` may separate thousands. The smallest unit has no
        // fractions.
        if fraction.len() == 3 && whole != "0" || *size == 1 && !fraction.is_empty() {
            return None;
        }
        let product = i128::from(format!("{whole}{fraction}").parse::<u64>().ok()?) * i128::from(*size);
        i64::try_from(product / 10_i128.checked_pow(fraction.len() as u32)?).ok()
    };

    number().map(|number| number.to_string()).ok_or_else(|| {
        let names: Vec<_> = units.iter().map(|(_, names)| names[0]).collect();
        Error::invalid(format!(
            "{name}: '{text}' is not an unambiguous number with one of the units {}.",
            names.join(", ")
        ))
    })
}

/// Shows a value in the largest unit that it is a multiple of.
fn with_unit(name: &str, text: &str) -> Option<String> {
    let (size, names) = match text.parse().ok()? {
        -1 if name.contains("retention.") => return Some("unlimited".to_owned()),
        -2 if name.contains("local.retention.") => return Some("the total retention".to_owned()),
        i64::MAX => return Some("unlimited".to_owned()),
        number @ 1.. => {
            units(name)?.iter().find(|(size, names)| number % size == 0 && names[0] != "weeks")?
        }
        _ => return None,
    };
    let count = text.parse::<i64>().ok()? / size;
    Some(format!("{count} {}", names.get(usize::from(count == 1)).unwrap_or(&names[0])))
}

/// Lists the configs of a topic or broker: its own, then the common ones, then the rest.
///
/// # Errors
/// The topic or broker does not exist, or the principal may not describe its configuration.
pub async fn list(session: &Session, kind: ResourceType, name: &str) -> Result<Vec<ConfigRow>> {
    // The `false` leaves out the synonyms of each config.
    let mut entries = session.admin().await?.describe_config(kind, name, false).await?;
    let is_topic = kind == ResourceType::Topic;
    let own = if is_topic { ConfigSource::DynamicTopic } else { ConfigSource::DynamicBroker };
    entries.sort_by_cached_key(|entry| {
        let rank = COMMON.iter().position(|common| is_topic && *common == entry.name);
        (
            entry.source != own,
            rank.unwrap_or(COMMON.len()),
            entry.source == ConfigSource::Default,
            entry.name.clone(),
        )
    });

    let row = |entry: ConfigEntry| {
        let source = match entry.source {
            ConfigSource::DynamicTopic => Source::Topic,
            ConfigSource::Default => Source::Default,
            ConfigSource::StaticBroker if !is_topic => Source::File,
            ConfigSource::DynamicDefaultBroker if !is_topic => Source::Cluster,
            _ => Source::Broker,
        };
        let definition = if is_topic { TOPIC.get(&entry.name) } else { BROKER.get(&entry.name) };
        let meaning = entry.value.as_deref().and_then(|text| with_unit(&entry.name, text));
        ConfigRow {
            name: entry.name,
            value: entry.value,
            source,
            read_only: entry.read_only,
            sensitive: entry.sensitive,
            meaning,
            documentation: definition.map(|definition| definition.doc),
        }
    };
    Ok(entries.into_iter().map(row).collect())
}

/// Changes the configs of a topic or broker.
///
/// # Errors
/// An unknown unit, or the cluster's reason to refuse the change.
pub async fn set(session: &Session, kind: ResourceType, name: &str, changes: &Changes) -> Result<()> {
    let change = |(config, text): (&String, &Option<String>)| {
        Ok((
            config.clone(),
            text.as_ref()
                .map(|text| without_unit(config, text))
                .transpose()?
                .map_or(ConfigChange::Delete, ConfigChange::Set),
        ))
    };
    let changes = changes.iter().map(change).collect::<Result<Vec<_>>>()?;
    Ok(session.admin().await?.alter_config(kind, name, &changes).await?)
}

/// Has the cluster check changes of a topic's configs without applying them.
///
/// # Errors
/// Those of [`set`].
pub async fn validate(session: &Session, topic: &str, changes: &Changes) -> Result<()> {
    const SET: i8 = 0;
    const DELETE: i8 = 1;
    let config = |(name, text): (&String, &Option<String>)| {
        let value = text.as_ref().map(|text| without_unit(name, text)).transpose()?;
        Ok(AlterableConfig {
            name: name.clone(),
            config_operation: if value.is_some() { SET } else { DELETE },
            value,
        })
    };
    let resource = AlterConfigsResource {
        resource_type: ResourceType::Topic.number(),
        resource_name: topic.to_owned(),
        configs: changes.iter().map(config).collect::<Result<_>>()?,
    };

    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: true };
    let cluster = session.admin().await?.cluster();
    let response = cluster.retry("validating configs", || cluster.call_any(&request)).await?;
    Ok(response
        .responses
        .into_iter()
        .try_for_each(|row| client::Error::check(row.error_code, row.error_message))?)
}

/// Returns the `changes` in words, and in `deletes` a sentence about the records that they make the cluster delete.
///
/// # Errors
/// An unknown unit, topic or broker.
pub async fn effect(session: &Session, kind: ResourceType, name: &str, changes: &Changes) -> Result<Effect> {
    // The `true` asks for the synonyms, from which `inherited` finds the value of a config that is reset.
    let before = session.admin().await?.describe_config(kind, name, true).await?;
    let (mut after, mut sentences) = (before.clone(), Vec::new());
    for (config, text) in changes {
        let entry = after.iter_mut().find(|entry| entry.name == *config);
        if entry.is_none() && kind == ResourceType::Topic && TOPIC.get(config).is_none() {
            sentences.push(format!("{config}, which the cluster does not list and will probably refuse"));
            continue;
        }
        let new = match text {
            Some(text) => Some(without_unit(config, text)?),
            None => entry.as_deref().filter(|_| kind == ResourceType::Topic).and_then(inherited),
        };
        let shown = new.as_ref().map(|text| with_unit(config, text).unwrap_or_else(|| text.clone()));
        let is_secret = entry.as_ref().is_some_and(|entry| entry.sensitive);
        sentences.push(format!(
            "{config} to {}",
            if is_secret { "a new value" } else { shown.as_deref().unwrap_or("its default") }
        ));
        if let Some(entry) = entry {
            entry.value.clone_from(&new);
        }
    }

    let deletes = match kind {
        // A principal may change the configs of a topic without the right to describe it.
        ResourceType::Topic => match deletion(session, name, &before, &after).await {
            Ok(deletes) => deletes,
            Err(error) => Some(format!("This may delete records, which cannot be counted. {error}")),
        },
        _ => changes
            .keys()
            .any(|config| config.starts_with("log.retention.") || config == "log.cleanup.policy")
            .then(|| {
                "This can delete records of every topic on the broker that has no such setting of its own."
                    .to_owned()
            }),
    };
    Ok(Effect { name: name.to_owned(), changes: sentences.join(", "), deletes })
}

/// The value of a topic's config without the topic's own setting.
fn inherited(entry: &ConfigEntry) -> Option<String> {
    if entry.source != ConfigSource::DynamicTopic {
        return entry.value.clone();
    }
    let synonym = entry
        .synonyms
        .iter()
        .find(|synonym| synonym.source != ConfigSource::DynamicTopic && synonym.value.is_some())?;
    let (text, unit) = (synonym.value.clone()?, synonym.name.rsplit('.').next()?);
    if ["hours", "minutes"].contains(&unit) {
        without_unit(&entry.name, &(text + unit)).ok()
    } else {
        Some(text)
    }
}

/// Estimates which records a topic loses when its configs change from `before` to `after`. Returns a sentence, or
/// `None` if it loses none.
async fn deletion(
    session: &Session,
    name: &str,
    before: &[ConfigEntry],
    after: &[ConfigEntry],
) -> Result<Option<String>> {
    let has_policy = |configs, policy| value(configs, "cleanup.policy").unwrap_or("delete").contains(policy);
    let limit = |configs, name| {
        // Kafka reports no `retention.ms` if the broker sets its retention in hours. The default of 7 days is then the
        // best estimate.
        let text = value(configs, name).or((name == "retention.ms").then_some("604800000"))?;
        text.trim().parse::<i64>().ok().filter(|limit| *limit >= 0 && has_policy(configs, "delete"))
    };

    // `age` and `size` are set only if the change makes that limit tighter. A negative value means no limit.
    let [age, size] = ["retention.ms", "retention.bytes"]
        .map(|name| limit(after, name).filter(|new| limit(before, name).is_none_or(|old| *new < old)));
    let compacts = has_policy(after, "compact") && !has_policy(before, "compact");
    if age.or(size).is_none() && !compacts {
        return Ok(None);
    }

    let admin = session.admin().await?;
    let mut topics = Topics::from([(name.into(), offset_snapshot::layout_of(admin, name).await?)]);
    offset_snapshot::add_figures(admin, &mut topics).await?;
    let cutoff = age.map_or(OffsetSpec::Earliest, |age| OffsetSpec::Timestamp((time::now_ms() - age).max(0)));
    let kept = offset_snapshot::offsets(admin, &topics, cutoff).await?;

    let (mut deleted, mut total) = (0, 0);
    for (index, partition) in &topics[name].partitions {
        let Some((start, end)) =
            partition.start.zip(partition.end).filter(|_| size.is_none() || partition.size.is_some())
        else {
            return Ok(Some(format!(
                "Retention may delete records. They cannot be counted in partition {index}."
            )));
        };

        // `excess` is the share of the partition's bytes above the size limit. A partition that is missing from `kept`
        // has no record after the cutoff, and so loses all.
        let excess =
            size.zip(partition.size).map_or(0.0, |(limit, bytes)| 1.0 - limit as f64 / bytes.max(1) as f64);
        let by_age = kept.get(&TopicPartition::new(name, *index)).unwrap_or(&end) - start;
        deleted += by_age.max(((end - start) as f64 * excess).ceil() as i64);
        total += end - start;
    }

    Ok(match deleted {
        1.. => Some(format!("Retention will delete about {deleted} of {total} records.")),
        _ => (compacts && total > 0)
            .then(|| format!("Of about {total} records, compaction will keep only the newest of each key, and none that has no key.")),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn units_are_read_and_shown() {
        for (name, text, number, shown) in [
            ("retention.ms", "1w", "604800000", "7 days"),
            ("retention.ms", " 1.5 Hours", "5400000", "90 minutes"),
            ("retention.ms", "forever", "-1", "unlimited"),
            ("segment.bytes", "1gib", "1073741824", "1 GiB"),
        ] {
            assert_eq!(
                (without_unit(name, text).as_deref(), with_unit(name, number).as_deref()),
                (Ok(number), Some(shown))
            );
        }
        for text in ["1M", "1GiB", "-1d", "d", "1,5h", "1h30m", "1.000s", "0.5ms", "99999999999999w"] {
            assert!(without_unit("retention.ms", text).is_err(), "{text}");
        }
    }
}
