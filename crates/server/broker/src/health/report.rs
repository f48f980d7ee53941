//! Assembles the list that `ottla status` shows: a node's problems and warnings, each with the time at which it began.

use std::collections::BTreeMap;
use std::fmt::Debug;

use base::time::Now;
use reports::findings::{Code, Finding, Kind, Onsets, Progress, Skips, Subject};
use reports::mirrors::{PartitionState, Report};

use super::Scope;
use crate::broker::Broker;

/// The services that run beside a node.
pub trait Services: Debug + Send + Sync {
    /// Returns whether the named service has started. A service starts on first use.
    fn has_started(&self, name: &str) -> bool;

    /// Returns a finding for each service whose process has failed or hangs.
    fn failures(&self, now_ms: i64) -> Vec<Finding>;
}

/// What earlier reports have shown: when each finding began, and how each mirror has progressed.
#[derive(Debug, Default)]
pub(super) struct History {
    onsets: Onsets,
    mirrors: BTreeMap<String, MirrorHistory>,
}

#[derive(Debug, Default)]
struct MirrorHistory {
    progress: Progress,
    skips: Skips,
}

/// Returns all findings of this node that need no I/O. Each call is also a sample, from which later calls learn when a
/// finding began.
pub fn report(broker: &Broker, now: Now) -> Vec<Finding> {
    // The report lists the problems of the partitions' metadata after the others, and those of mirrors last.
    let mut problems = super::problems(broker, now);
    problems
        .sort_by_key(|(scope, finding)| (finding.subject.kind == Kind::Mirror, *scope == Scope::Metadata));
    let mut all: Vec<Finding> = problems.into_iter().map(|(_, finding)| finding).collect();
    all.extend(super::warnings(broker, now));

    if let Some(services) = broker.health().services.get() {
        for mut failure in services.failures(now.wall.0) {
            failure.cause = format!("on node {}, {}", broker.node(), failure.cause);
            all.push(failure);
        }
    }

    let reports = broker.mirrors().reports();
    let mut history = broker.health().history.lock();
    history.mirrors.retain(|name, _| reports.iter().any(|report| report.name == *name));
    for report in reports.iter() {
        let mirror = history.mirrors.entry(report.name.clone()).or_default();
        all.extend(mirror.stall(report, now.wall.0));
        all.extend(mirror.skipped(report, now.wall.0));
    }

    history.onsets.date(&mut all, now.wall.0);
    all
}

impl MirrorHistory {
    /// Finds a mirror whose fetches succeed, but whose copies do not grow.
    fn stall(&mut self, report: &Report, now_ms: i64) -> Option<Finding> {
        let fetching = || {
            report.partitions.iter().filter(|partition| {
                partition.state == PartitionState::Mirroring && partition.problem().is_none()
            })
        };
        let position = fetching().map(|partition| partition.offsets.end).fold(0, i64::wrapping_add);
        let lag = fetching().filter_map(|partition| partition.lag()).fold(0, i64::saturating_add);
        self.progress.observe(position, lag > 0, now_ms);

        let since_ms = self.progress.stalled_since(now_ms)?;
        let cause = format!("{lag} records wait at the source, and none is being copied");
        Some(
            Finding::new(Subject::new(Kind::Mirror, &report.name), Code::MirrorStalled, cause)
                .since(since_ms),
        )
    }

    /// Finds a mirror whose source has recently deleted records before they were copied.
    fn skipped(&mut self, report: &Report, now_ms: i64) -> Option<Finding> {
        let skipped = || {
            report
                .partitions
                .iter()
                .filter_map(|partition| Some((partition, partition.stored.skipped.as_ref()?.count)))
        };
        let count = skipped().map(|(_, count)| count).fold(0, i64::saturating_add);
        let since_ms = self.skips.observe(count.unsigned_abs(), now_ms)?;

        let names =
            skipped().map(|(partition, _)| format!("{}-{}", partition.topic, partition.partition)).collect();
        let what = format!("the source deleted {count} offsets before they were copied");
        let cause = super::name_examples(names, &what)?;
        Some(
            Finding::new(Subject::new(Kind::Mirror, &report.name), Code::MirrorSkipped, cause)
                .since(since_ms),
        )
    }
}

/// Returns the value of [`reports::findings::USED_SERVICES_CONFIG`].
pub(crate) fn used_service_urls(broker: &Broker) -> Option<String> {
    let urls = broker.service_urls().get()?;
    let entries = urls.split(',').filter_map(|entry| entry.split_once('='));
    let entries =
        entries.map(|(name, url)| format!("{name}={}", if is_used(broker, name) { url } else { "" }));
    Some(Vec::from_iter(entries).join(","))
}

/// Returns whether a service has ever been used. The services of a local cluster run in another process, so there only
/// their topics show that.
fn is_used(broker: &Broker, service: &str) -> bool {
    let prefix = format!("_ottla_{service}_");
    broker.health().services.get().is_some_and(|services| services.has_started(service))
        || broker.image().topics().any(|topic| topic.name.starts_with(&prefix))
}
