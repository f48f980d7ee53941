//! Reports the copies that begin later than the source's history.

use base::internal_topics::is_repartition_topic;

use super::group_offsets::Group;
use super::topics::routes;
use super::{Coordinator, Findings, configs, is_following};
use crate::local::PartitionKey;
use crate::mirror::{Mirror, MirrorTopic, View};
use crate::source::{EARLIEST, Metadata, Route};

impl Coordinator {
    /// Reports each partition whose log here starts later than the source's, unless retention explains the difference.
    /// Only topics that were truncated, as in a reversal or a rejoin, are compared.
    pub(super) async fn compare_starts(&self, view: &View, source: &Metadata, findings: &mut Findings) {
        let mirror = &*self.mirror;
        note_uncopied_history(mirror, view, findings);

        let reversed = view
            .topics
            .iter()
            .filter(|(_, topic)| topic.stored.truncation.is_some() && is_following(topic.stored.state));
        let routes: Vec<_> =
            reversed.flat_map(|(name, topic)| routes(source, name, topic.source_id())).flatten().collect();
        if routes.is_empty() {
            return;
        }

        let reports = mirror.local.partition_reports(&mirror.name).await;
        let starts = mirror.source.offsets(&routes, EARLIEST).await;
        let mut groups = None;
        for route @ Route { key, .. } in &routes {
            let (Some(own), Ok(start)) = (reports.get(key), starts.of(key)) else {
                // `is_unsettled` has the comparison repeated soon.
                findings.is_unsettled = true;
                continue;
            };
            let own_start = own.offsets.start;

            // `position(0)` is the first offset that the copy is meant to have, given `start.at` and the ranges that
            // are already reported as lost.
            if start.max(own.stored.position(0)) >= own_start
                || has_expired(mirror, view, route, own_start).await
            {
                continue;
            }

            let (topic, index) = key;
            let problem = |advice: &str| {
                let missing = format!("offsets {start}-{} of partition {index}", own_start - 1);
                let text = format!(
                    "only the source still has {missing}; {advice}, or delete the topic here to copy it again"
                );
                (topic.clone(), text)
            };
            if !is_repartition_topic(topic) {
                findings.problems.push(problem("wait for its retention, delete them there"));
                continue;
            }
            // The application has purged this copy of its repartition topic, and purges the source's only once it
            // reads more there.
            if groups.is_none() {
                groups = Some(self.source_groups(view, false).await);
            }

            // The missing records are no problem if the application's group at the source has already read past them.
            if !has_application_read(groups.iter().flatten().flatten(), key, own_start) {
                findings.is_unsettled = true;
                findings.transient_problems.push(problem("let its application read them there"));
            }
        }
    }
}

/// Returns whether the application that owns a repartition topic has committed `end`. The topic's name begins with its group id.
fn has_application_read<'a>(groups: impl Iterator<Item = &'a Group>, key: &PartitionKey, end: i64) -> bool {
    let owners =
        groups.filter(|group| key.0.strip_prefix(&group.id).is_some_and(|rest| rest.starts_with('-')));
    let committed = owners.filter_map(|group| group.offsets.get(key)).map(|(offset, _)| *offset).min();
    committed.is_some_and(|offset| offset >= end)
}

/// Notes the partitions of topics that were discovered after the first ones, and whose oldest offsets were never
/// copied.
fn note_uncopied_history(mirror: &Mirror, view: &View, findings: &mut Findings) {
    let first_ms = view.topics.values().map(|topic| topic.stored.since_ms).min().unwrap_or(0);
    let later = view
        .topics
        .values()
        .filter(|topic| topic.stored.since_ms > first_ms + mirror.refresh_interval_ms() / 2);
    for (name, index) in later.flat_map(|topic| topic.keys()) {
        let stored = view.image.partition_mirror(&name, index);
        // A restart after a loss has moved `begin` too, so partitions with missed offsets are left out.
        if stored.begin > 0 && stored.missed_offsets() == 0 {
            findings.notes.push(format!(
                "{name}-{index} was discovered later, and its offsets below {} were never copied",
                stored.begin
            ));
        }
    }
}

/// Returns a note about the offsets of a topic that the source deleted before they were copied.
pub(super) fn skipped_note(view: &View, topic: &MirrorTopic) -> Option<String> {
    let skipped: Vec<_> = topic
        .keys()
        .filter_map(|(name, index)| Some((index, view.image.partition_mirror(&name, index).skipped?)))
        .collect();
    let count: i64 = skipped.iter().map(|(_, skipped)| skipped.count).sum();
    let (index, example) = skipped.first()?;
    Some(format!(
        "the source deleted {count} offsets of {} before they were copied, such as {}-{} of partition {index}",
        topic.topic.name,
        example.latest.start,
        example.latest.end - 1
    ))
}

/// Returns whether retention explains that the records below `offset` were deleted while the topic was writable. The
/// clusters roll their segments at different offsets, so the source may keep expired records for longer.
async fn has_expired(mirror: &Mirror, view: &View, route: &Route, offset: i64) -> bool {
    let overrides = configs::overrides(&view.image, &route.key.0);
    let Ok(config) = mirror.local.broker.layers().topic_config(&overrides) else { return false };
    if config.retention_bytes >= 0 {
        return true;
    }
    if config.retention_ms < 0 {
        return false;
    }
    let oldest_ms = (mirror.local.host.now().wall.0 - config.retention_ms).max(0);
    let first_retained = mirror.source.offsets([route], oldest_ms).await.of(&route.key);
    first_retained.is_ok_and(|first| first < 0 || first >= offset)
}
