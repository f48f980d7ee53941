//! The warnings about consumer groups. Groups belong to applications, so no such warning is a problem of the cluster.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use client::{OffsetSpec, TopicPartition};
use futures_util::future::join_all;
use reports::findings::{Code, Finding, Kind, Part, Subject};

use crate::offset_snapshot::{self, Backlog, Group, Topics};
use crate::{Result, Session, groups, records, time};

/// A group is stalled if its next record has waited this long.
const STALLED_MS: i64 = 5 * 60_000;
/// The next record is read for this many groups that seem stalled: first those with members, and then those with the most lag.
const GROUPS_MAX: usize = 20;
/// The most groups that one finding names.
const NAMES_MAX: usize = 3;
/// How long the next records of a group may take.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
const DELETED_SINK_REMEDY: &str = "A deleted sink keeps its offsets there. Create the sink again to continue, or end this with `ottla group delete`.";

/// The groups with a warning, by name.
#[derive(Default)]
pub(super) struct GroupWarnings(BTreeMap<String, Warning>);

struct Warning {
    findings: Vec<Finding>,
    backlog: Backlog,
    is_idle: bool,
}

impl GroupWarnings {
    fn add(&mut self, group: &Group, backlog: Backlog, finding: Finding) {
        let new = || Warning { findings: Vec::new(), backlog, is_idle: groups::is_empty(group) };
        self.0.entry(group.listing.group_id.clone()).or_insert_with(new).findings.push(finding);
    }

    /// Leaves out the groups of sinks among `parts`, which are judged as connectors. Several groups without members share one
    /// finding: most are left over from consumers that were stopped for good.
    pub(super) fn findings(mut self, parts: &[Part]) -> Vec<Finding> {
        for part in parts.iter().filter(|part| part.subject.kind == Kind::Connector) {
            self.0.remove(&format!("connect-{}", part.subject.name));
        }
        let mut all = Vec::new();
        if self.0.values().filter(|warning| warning.is_idle).count() > 1 {
            let idle = self.0.extract_if(.., |_, warning| warning.is_idle);
            all.push(idle_groups(idle.map(|(name, warning)| (name, warning.backlog)).collect()));
        }
        self.0.into_values().flat_map(|warning| warning.findings).chain(all).collect()
    }
}

fn idle_groups(mut by_lag: Vec<(String, Backlog)>) -> Finding {
    by_lag.sort_by_key(|(_, backlog)| Reverse(backlog.lag));
    let subject = Subject::new(Kind::Groups, format_args!("{} idle groups", by_lag.len()));
    let largest = Vec::from_iter(
        by_lag.iter().take(NAMES_MAX).map(|(name, backlog)| format!("{name} ({})", backlog.lag)),
    );
    let Backlog { deleted, ahead, .. } = by_lag.into_iter().map(|(_, backlog)| backlog).sum();
    let mut sentences = vec![format!("They have no members. The largest lags: {}.", largest.join(", "))];
    sentences.extend(Backlog { deleted, ahead, ..Backlog::default() }.warnings());
    Finding::new(subject, Code::GroupsIdle, sentences.join(" "))
}

/// Finds the groups that have never committed, whose offsets are outside the log, or that have stalled. The groups of
/// Ottla's own services are left out.
pub(super) async fn check(session: &Session) -> Result<GroupWarnings> {
    let admin = session.admin().await?;
    let mut all = groups::with_assignments(admin).await?;
    all.retain(|group| !groups::is_internal(group));
    let mut warnings = GroupWarnings::default();
    let partitions = Vec::from_iter(all.iter().flat_map(|group| group.offsets.keys().chain(&group.assigned)));
    if partitions.is_empty() {
        return Ok(warnings);
    }

    let mut topics = groups::topics_of(admin, partitions).await?;
    let mut lagging = Vec::new();
    for group in &all {
        let backlog: Backlog = group.backlogs(&topics).into_values().sum();
        if group.offsets.is_empty() && backlog.uncommitted > 0 {
            let cause = format!("It has never committed. Its lag is at most {}.", backlog.uncommitted);
            warnings.add(group, backlog, finding(group, Code::NotChecked, cause));
        }

        // Only the warnings about deleted records and about commits beyond the end are wanted here, so the other
        // figures are zeroed.
        for cause in
            (Backlog { deleted: backlog.deleted, ahead: backlog.ahead, ..Backlog::default() }).warnings()
        {
            warnings.add(group, backlog, finding(group, Code::GroupOutOfRange, cause));
        }
        if backlog.lag > 0 {
            lagging.push((group, backlog));
        }
    }

    // Only groups whose offsets are older than the stall limit are candidates. The next records of the most important
    // ones are read to confirm it: groups with members come first, and then those with the largest lag.
    let behind =
        std::collections::BTreeSet::from_iter(lagging.iter().flat_map(|(group, _)| group.topic_names()));
    topics.retain(|name, _| behind.contains(name));
    let recent =
        offset_snapshot::offsets(admin, &topics, OffsetSpec::Timestamp(time::now_ms() - STALLED_MS)).await?;
    lagging.retain(|(group, _)| !old_positions(group, &topics, &recent).is_empty());
    lagging.sort_by_key(|(group, backlog)| (groups::is_empty(group), Reverse(backlog.lag)));
    let others = lagging.split_off(lagging.len().min(GROUPS_MAX));
    let reads = lagging
        .iter()
        .map(|(group, backlog)| stalled(session, group, backlog.lag, old_positions(group, &topics, &recent)));
    for ((group, backlog), finding) in lagging.iter().zip(join_all(Vec::from_iter(reads)).await) {
        if let Some(finding) = finding {
            warnings.add(group, *backlog, finding);
        }
    }

    for (group, backlog) in others {
        // These groups' records were not read. A lag of up to one offset per partition may be only transaction
        // markers.
        if backlog.lag > group.offsets.len() as i64 {
            let cause = format!(
                "It has a lag of {}. Its next offset is over {} minutes old.",
                backlog.lag,
                STALLED_MS / 60_000
            );
            warnings.add(group, backlog, finding(group, Code::GroupStalled, cause));
        }
    }
    Ok(warnings)
}

fn finding(group: &Group, code: Code, cause: impl std::fmt::Display) -> Finding {
    Finding::new(Subject::new(Kind::Group, &group.listing.group_id), code, cause)
}

/// Returns the offsets of a group that have lag and come before `recent`, the first offsets that have not waited too long.
fn old_positions(
    group: &Group,
    topics: &Topics,
    recent: &HashMap<TopicPartition, i64>,
) -> BTreeMap<TopicPartition, i64> {
    let mut offsets = group.offsets.clone();
    offsets.retain(|partition, offset| {
        group.lag(topics, partition) > Some(0) && recent.get(partition).is_none_or(|first| *offset < *first)
    });
    offsets
}

/// Reads the group's next records at `offsets`, and returns a finding if the oldest has waited for `STALLED_MS`, or if
/// they cannot be read. Returns `None` if they are younger, have no timestamps, or only markers follow.
async fn stalled(
    session: &Session,
    group: &Group,
    lag: i64,
    offsets: BTreeMap<TopicPartition, i64>,
) -> Option<Finding> {
    let unread = match tokio::time::timeout(READ_TIMEOUT, records::first_records(session, offsets.clone()))
        .await
    {
        Ok(Ok(unread)) if !unread.is_empty() => unread,
        Ok(Err(error)) => return Some(finding(group, Code::NotChecked, error)),
        _ => return Some(finding(group, Code::NotChecked, "Its next records could not be read in time.")),
    };

    let (oldest_ms, partition) = unread
        .iter()
        .filter_map(|(partition, next)| Some((next.as_ref()?.timestamp, partition)))
        .filter(|(timestamp, _)| *timestamp >= 0)
        .min()?;
    let age_ms = Some(time::now_ms() - oldest_ms).filter(|age_ms| *age_ms >= STALLED_MS)?;

    let is_idle = groups::is_empty(group);
    let cause = format!(
        "It has {}a lag of {lag}. Its next record, {partition}@{}, is {} minutes old.",
        if is_idle { "no members and " } else { "" },
        offsets[partition],
        age_ms / 60_000
    );
    let finding = finding(group, Code::GroupStalled, cause).since(oldest_ms);
    Some(match is_idle {
        true if group.listing.group_id.starts_with("connect-") => finding.with_remedy(DELETED_SINK_REMEDY),
        true => finding.with_remedy("Start a consumer, or delete it."),
        false => finding,
    })
}
