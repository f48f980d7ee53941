//! The saved topic configs that would damage a restore, and what takes their place.

use client::admin::{ConfigChange, ConfigEntry};

use super::backup_format::Configs;
use super::inventory::Extent;

/// Lets a compacted topic take its saved records with their timestamps, uncompressed. No operator chooses these limits, so they also show that a
/// restore was interrupted.
pub(super) const WHILE_WRITING: [(&str, &str); 4] = [
    ("message.timestamp.before.max.ms", "9223372036854775806"),
    ("message.timestamp.after.max.ms", "9223372036854775806"),
    ("message.timestamp.type", "CreateTime"),
    ("max.message.bytes", "2147483646"),
];

fn value<'a>(present: &'a [ConfigEntry], name: &str) -> Option<&'a str> {
    present.iter().find(|entry| entry.name == name)?.value.as_deref()
}

/// The changes that replace [`WHILE_WRITING`] by the saved configs.
pub(super) fn after_writing(present: &[ConfigEntry], saved: &Configs) -> Vec<(String, ConfigChange)> {
    let (marker, limit) = WHILE_WRITING[0];
    let change = |(name, _): (&str, &str)| {
        (name.to_owned(), saved.get(name).cloned().map_or(ConfigChange::Delete, ConfigChange::Set))
    };
    if value(present, marker) == Some(limit) { WHILE_WRITING.map(change).to_vec() } else { Vec::new() }
}

/// The retention limits that would at once delete restored records, with their values, and the changes that lift them.
///
/// A limit may be older than the last change of the topic, and the records have aged since the cluster was lost.
pub(super) fn lift_retention<'a>(
    present: &[ConfigEntry],
    extents: impl Iterator<Item = &'a Extent> + Clone,
    now_ms: i64,
) -> (Vec<String>, Vec<(String, ConfigChange)>) {
    let oldest = || extents.clone().filter_map(|extent| Some((extent.bytes(), extent.oldest()?)));
    let age_ms = oldest().map(|(_, (_, timestamp))| now_ms.saturating_sub(timestamp)).max();
    let newer_bytes =
        oldest().map(|(bytes, (size, _))| i64::try_from(bytes - size).unwrap_or(i64::MAX)).max();
    let (mut lifted, mut changes) = (Vec::new(), Vec::new());
    for (name, reached) in [("retention.ms", age_ms), ("retention.bytes", newer_bytes)] {
        let limit = value(present, name).and_then(|limit| limit.parse::<i64>().ok());
        let Some(limit) = limit.filter(|limit| reached.is_some_and(|reached| (0..=reached).contains(limit)))
        else {
            continue;
        };
        lifted.push(format!("{name}={limit}"));
        changes.push((name.to_owned(), ConfigChange::Set("-1".to_owned())));
        let local = format!("local.{name}");
        // Otherwise the local limit would follow the total one, and the disks would fill.
        if value(present, &local) == Some("-2") {
            changes.push((local, ConfigChange::Set(limit.to_string())));
        }
    }
    (lifted, changes)
}
