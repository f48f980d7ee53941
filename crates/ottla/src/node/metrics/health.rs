//! The findings of the health model.

use std::collections::BTreeSet;

use base::time::Now;
use broker::broker::Broker;
use broker::health::{self, Scope};

use super::super::http::Observed;
use super::page::Page;

/// Adds the findings of the node, of its services and of the status checks. The services send their findings in
/// advance, so one that hangs delays no scrape.
pub(super) fn add_findings(page: &mut Page, observed: &Observed, of_status: Vec<reports::findings::Finding>) {
    let mut all = health::report(&observed.broker, observed.clock.now());
    all.extend(observed.services.findings());
    all.extend(of_status);
    let family = page.gauge(
        reports::findings::METRIC,
        reports::findings::METRIC_HELP,
        &["kind", "name", "code", "severity"],
    );
    for labels in BTreeSet::from_iter(all.iter().map(reports::findings::Finding::labels)) {
        family.add(labels.map(|(_, value)| value.into()), 1.0);
    }
}

pub(super) fn add(page: &mut Page, broker: &Broker, now: Now) {
    let problems = health::problems(broker, now);
    let is_ready = problems.iter().all(|(scope, _)| *scope != Scope::Node);
    page.gauge("ottla_ready", "1 if /readyz succeeds", &[]).add([], f64::from(u8::from(is_ready)));

    let family =
        page.gauge("ottla_health_problems", "Problems that this node reports to ottla status", &["check"]);
    for (label, codes) in health::CHECKS {
        let count = problems.iter().filter(|(_, finding)| codes.contains(&finding.code)).count();
        family.add([(*label).into()], count as f64);
    }

    let Some(age_ms) = broker.health().backup_age_ms(now) else { return };
    page.gauge("ottla_backup_age_seconds", "Age of the newest backup that this node found in the store", &[])
        .add([], age_ms as f64 / 1000.0);
    page.gauge("ottla_backup_max_age_seconds", "Age above which the backup is stale", &[])
        .add([], health::backup_max_age_ms(broker) as f64 / 1000.0);
}
