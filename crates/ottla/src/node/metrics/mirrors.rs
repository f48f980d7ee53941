//! The lag of cluster mirrors, by topic, over the partitions that this broker leads.

use reports::mirrors::{PartitionReport, PartitionState, Report, State};

use super::page::Page;

/// A name, its help, the value of one partition if that is known, and how values are combined.
type Gauge = (&'static str, &'static str, fn(&PartitionReport) -> Option<f64>, fn(f64, f64) -> f64);

const GAUGES: [Gauge; 5] = [
    (
        "ottla_mirror_lag_records",
        "Records that were not copied at the last fetch",
        |one| Some(one.lag()? as f64),
        sum,
    ),
    (
        "ottla_mirror_lag_seconds",
        "How far the copy is behind the source",
        |one| one.lag_ms.map(seconds),
        f64::max,
    ),
    (
        "ottla_mirror_fetch_age_seconds",
        "Time since the last successful fetch, also while paused",
        |one| Some(seconds(one.fetch_age_ms)),
        f64::max,
    ),
    (
        "ottla_mirror_failed_partitions",
        "Partitions that cannot be copied",
        |one| Some((one.state == PartitionState::Failed).into()),
        sum,
    ),
    (
        "ottla_mirror_lost_records",
        "Records that the source deleted before they were copied, until the loss is accepted",
        |one| Some(one.stored.missed_offsets() as f64),
        sum,
    ),
];

fn sum(one: f64, other: f64) -> f64 {
    one + other
}

fn seconds(ms: i64) -> f64 {
    ms as f64 / 1000.0
}

pub(super) fn add(page: &mut Page, reports: &[Report]) {
    for (name, help, value, combine) in GAUGES {
        let family = page.gauge(name, help, &["mirror", "topic"]);
        for report in reports {
            for topic in report.partitions.chunk_by(|one, next| one.topic == next.topic) {
                let values =
                    topic.iter().filter(|one| one.state != PartitionState::Stopped).filter_map(value);
                values.reduce(combine).into_iter().for_each(|total| {
                    family.add([report.name.as_str().into(), topic[0].topic.as_str().into()], total)
                });
            }
        }
    }
    let family =
        page.gauge("ottla_mirror_group_offsets_age_seconds", "Age of the copied group offsets", &["mirror"]);
    for report in reports {
        let running = report.coordinator.as_ref().filter(|one| one.state != State::Stopped);
        running
            .and_then(|one| one.groups_age_ms)
            .into_iter()
            .for_each(|age| family.add([report.name.as_str().into()], seconds(age)));
    }
}
