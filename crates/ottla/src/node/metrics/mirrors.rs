//! The lag of cluster mirrors, by topic, over the partitions that this broker leads.

use reports::mirrors::{PartitionReport, PartitionState, Report, State};

use super::page::Page;

/// A name, its help, the value of one partition if that is known, and how values are combined.
type Gauge = (&'static str, &'static str, fn(&PartitionReport) -> Option<f64>, fn(f64, f64) -> f64);

const GAUGES: [Gauge; 5] = [
    (
        "ottla_mirror_lag_records",
        "Records that were not copied at the last fetch",
        |partition| Some(partition.lag()? as f64),
        sum,
    ),
    (
        "ottla_mirror_lag_seconds",
        "How far the copy is behind the source",
        |partition| partition.lag_ms.map(seconds),
        f64::max,
    ),
    (
        "ottla_mirror_fetch_age_seconds",
        "Time since the last successful fetch, also while paused",
        |partition| Some(seconds(partition.fetch_age_ms)),
        f64::max,
    ),
    (
        "ottla_mirror_failed_partitions",
        "Partitions that cannot be copied",
        |partition| Some((partition.state == PartitionState::Failed).into()),
        sum,
    ),
    (
        "ottla_mirror_lost_records",
        "Records that the source deleted before they were copied, until the loss is accepted",
        |partition| Some(partition.stored.missed_offsets() as f64),
        sum,
    ),
];

fn sum(left: f64, right: f64) -> f64 {
    left + right
}

fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

pub(super) fn add(page: &mut Page, reports: &[Report]) {
    for (name, help, value, combine) in GAUGES {
        let family = page.gauge(name, help, &["mirror", "topic"]);
        for report in reports {
            for topic in report.partitions.chunk_by(|partition, next| partition.topic == next.topic) {
                let values = topic
                    .iter()
                    .filter(|partition| partition.state != PartitionState::Stopped)
                    .filter_map(value);
                if let Some(total) = values.reduce(combine) {
                    family.add([report.name.as_str().into(), topic[0].topic.as_str().into()], total);
                }
            }
        }
    }

    let family =
        page.gauge("ottla_mirror_group_offsets_age_seconds", "Age of the copied group offsets", &["mirror"]);
    for report in reports {
        let running = report.coordinator.as_ref().filter(|coordinator| coordinator.state != State::Stopped);
        if let Some(age) = running.and_then(|coordinator| coordinator.groups_age_ms) {
            family.add([report.name.as_str().into()], seconds(age));
        }
    }
}
