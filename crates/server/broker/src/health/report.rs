//! Turns what a node knows into the list of findings, with their codes and times.

use std::collections::BTreeMap;
use std::fmt::Debug;

use base::time::Now;
use reports::findings::{Code, Finding, Kind, Onsets, Progress, Severity, Skips, Subject};
use reports::mirrors::{PartitionState, Report};

use super::{Check, Scope};
use crate::broker::Broker;

/// The services that run beside a node.
pub trait Services: Debug + Send + Sync {
    /// Returns whether this service has started, which it does on first use.
    fn has_started(&self, name: &str) -> bool;

    /// Returns a finding for each service whose process has failed or hangs.
    fn failures(&self, now_ms: i64) -> Vec<Finding>;
}

/// What can only be judged over time.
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

/// Returns all findings of this node that need no I/O. Each call is also a sample, from which later ones get their times.
pub fn report(broker: &Broker, now: Now) -> Vec<Finding> {
    let own = || Subject::new(Kind::Broker, broker.node());
    let mut all = Vec::new();
    let stuck = broker.health().watchdog_findings(Severity::Problem);
    for found in super::findings(broker, now) {
        match (found.scope, found.check) {
            (_, Check::Disks) if stuck.iter().any(|(_, text)| *text == found.text) => {
                all.push(Finding::new(own(), Code::DiskStuck, found.text))
            }
            // These follow, with their own codes and subjects.
            (Scope::Metadata, _) | (_, Check::Mirrors) => {}
            (Scope::Cluster, check) => all.push(Finding::new(Subject::cluster(), code_of(check), found.text)),
            (Scope::Node | Scope::Replica, check) => {
                all.push(Finding::new(own(), code_of(check), found.text))
            }
        }
    }
    for (code, text) in super::partition_problems(&broker.image()) {
        all.push(Finding::new(Subject::cluster(), code, text));
    }
    for (name, text) in broker.mirrors().problems() {
        all.push(Finding::new(Subject::new(Kind::Mirror, name), Code::MirrorFailing, text));
    }
    all.extend(super::warnings(broker, now).into_iter().map(|(code, text)| Finding::new(own(), code, text)));
    for mut failure in
        broker.health().services.get().iter().flat_map(|services| services.failures(now.wall.0))
    {
        failure.cause = format!("on node {}, {}", broker.node(), failure.cause);
        all.push(failure);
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

pub(super) fn of_disks(broker: &Broker) -> impl Iterator<Item = Finding> {
    let warning = |(code, text)| Finding::new(Subject::new(Kind::Broker, broker.node()), code, text);
    super::disk_warnings(broker).into_iter().map(warning)
}

fn code_of(check: Check) -> Code {
    match check {
        Check::Controller => Code::ControllerContact,
        Check::Disks => Code::LogDirectory,
        Check::Replication => Code::Replication,
        Check::Integrity => Code::Integrity,
        Check::InternalTopics => Code::InternalTopics,
        Check::Store => Code::ObjectStore,
        Check::Backup => Code::Backup,
        Check::Moves => Code::Moves,
        Check::DeadLetters => Code::DeadLetters,
        Check::Mirrors => Code::MirrorFailing,
        Check::Schemas => Code::SchemaRegistry,
    }
}

impl MirrorHistory {
    /// Finds a mirror whose fetches succeed, but whose copies do not grow.
    fn stall(&mut self, report: &Report, now_ms: i64) -> Option<Finding> {
        let fetching = || {
            report
                .partitions
                .iter()
                .filter(|one| one.state == PartitionState::Mirroring && one.problem().is_none())
        };
        let position = fetching().map(|one| one.offsets.end).fold(0, i64::wrapping_add);
        let lag = fetching().filter_map(|one| one.lag()).fold(0, i64::saturating_add);
        self.progress.observe(position, lag > 0, now_ms);
        let since_ms = self.progress.stalled_since(now_ms)?;
        let cause = format!("{lag} records wait at the source, and none is being copied");
        Some(
            Finding::new(Subject::new(Kind::Mirror, &report.name), Code::MirrorStalled, cause)
                .since(since_ms),
        )
    }

    fn skipped(&mut self, report: &Report, now_ms: i64) -> Option<Finding> {
        let skipped =
            || report.partitions.iter().filter_map(|one| Some((one, one.stored.skipped.as_ref()?.count)));
        let count = skipped().map(|(_, count)| count).fold(0, i64::saturating_add);
        let since_ms = self.skips.observe(count.unsigned_abs(), now_ms)?;
        let names = skipped().map(|(one, _)| format!("{}-{}", one.topic, one.partition)).collect();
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

/// The services of a local cluster run in another process. There, their topics show that they have been used.
fn is_used(broker: &Broker, service: &str) -> bool {
    let prefix = format!("_ottla_{service}_");
    broker.health().services.get().is_some_and(|services| services.has_started(service))
        || broker.image().topics().any(|topic| topic.name.starts_with(&prefix))
}
