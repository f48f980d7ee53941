//! The saved topic configs that would damage a restore, and what takes their place.

use client::admin::{ConfigChange, ConfigEntry};

use super::backup_format::Configs;
use super::inventory::Extent;
use super::value;

/// The configs that let a compacted topic take its saved records, uncompressed and with their timestamps. No operator
/// chooses these limits, so they also show that a restore was interrupted.
pub(super) const WHILE_WRITING: [(&str, &str); 4] = [
    ("message.timestamp.before.max.ms", "9223372036854775806"),
    ("message.timestamp.after.max.ms", "9223372036854775806"),
    ("message.timestamp.type", "CreateTime"),
    ("max.message.bytes", "2147483646"),
];

/// The changes that replace [`WHILE_WRITING`] by the saved configs.
pub(super) fn after_writing(present: &[ConfigEntry], saved: &Configs) -> Vec<(String, ConfigChange)> {
    let (marker, limit) = WHILE_WRITING[0];
    let change = |(name, _): (&str, &str)| {
        (name.to_owned(), saved.get(name).cloned().map_or(ConfigChange::Delete, ConfigChange::Set))
    };
    if value(present, marker) == Some(limit) { WHILE_WRITING.map(change).to_vec() } else { Vec::new() }
}

/// Returns the changes that give a topic the `wanted` configs.
pub(super) fn changes_to(present: &[ConfigEntry], wanted: &Configs) -> Vec<(String, ConfigChange)> {
    let differs = |(name, wanted): &(&String, &String)| value(present, name) != Some(wanted);
    wanted
        .iter()
        .filter(differs)
        .map(|(name, value)| (name.clone(), ConfigChange::Set(value.clone())))
        .collect()
}

/// A retention limit that would at once delete restored records.
///
/// The limit is from the backup, so it may predate the last change of the topic. The records have also aged since the
/// cluster was lost.
pub(super) struct Limit {
    pub(super) name: &'static str,
    value: i64,
}

impl Limit {
    pub(super) fn describe(&self, topic: &str) -> String {
        let Self { name, value } = self;
        format!(
            "Topic {topic}: {name}={value} would delete restored records at once, so it is -1 now. Set it again if that is intended."
        )
    }
}

/// Returns the retention limits that would delete the oldest records, which have the age `age_ms` and are followed by
/// `bytes` newer bytes.
pub(super) fn reached_limits(present: &[ConfigEntry], age_ms: Option<i64>, bytes: Option<i64>) -> Vec<Limit> {
    let reached = |(name, reached): (&'static str, Option<i64>)| {
        let value = value(present, name)?.parse().ok()?;
        (0..=reached?).contains(&value).then_some(Limit { name, value })
    };
    [("retention.ms", age_ms), ("retention.bytes", bytes)].into_iter().filter_map(reached).collect()
}

/// Returns the limits of a tiered topic that are reached, and the changes that lift them.
pub(super) fn lift_retention<'a>(
    present: &[ConfigEntry],
    extents: impl Iterator<Item = &'a Extent> + Clone,
    now_ms: i64,
) -> (Vec<Limit>, Vec<(String, ConfigChange)>) {
    let oldest = || extents.clone().filter_map(|extent| Some((extent.bytes(), extent.oldest()?)));
    let age_ms = oldest().map(|(_, (_, timestamp))| now_ms.saturating_sub(timestamp)).max();
    let newer_bytes =
        oldest().map(|(bytes, (size, _))| i64::try_from(bytes - size).unwrap_or(i64::MAX)).max();

    let limits = reached_limits(present, age_ms, newer_bytes);
    let mut changes = Vec::new();
    for limit in &limits {
        changes.push((limit.name.to_owned(), ConfigChange::Set("-1".to_owned())));
        let local = format!("local.{}", limit.name);
        // Otherwise the local limit would follow the total one, and the disks would fill.
        if value(present, &local) == Some("-2") {
            changes.push((local, ConfigChange::Set(limit.value.to_string())));
        }
    }
    (limits, changes)
}
