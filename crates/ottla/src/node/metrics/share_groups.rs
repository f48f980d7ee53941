//! The records of share groups, reported by the leaders of their partitions.

use broker::share::ShareStatistics;

use super::page::Page;

/// Adds the share sessions, and for each share group its totals by event and its pending records by state.
pub(super) fn add(page: &mut Page, shares: &ShareStatistics) {
    page.gauge("ottla_share_sessions", "Open share sessions", &[]).add([], shares.sessions as f64);

    let family = page.counter(
        "ottla_share_records",
        "Records of a share group, by what happened to them",
        &["group", "event"],
    );
    for (group, counts) in &shares.groups {
        let total = &counts.total;
        let events = [
            ("delivered", total.acquired),
            ("accepted", total.accepted),
            ("released", total.released),
            ("rejected", total.rejected),
            ("expired", total.expired),
            ("exhausted", total.exhausted),
            ("dead_lettered", total.dead_lettered),
            ("deleted", total.deleted),
        ];
        events.into_iter().for_each(|(event, count)| family.add([group.clone(), event.into()], count as f64));
    }

    let family = page.gauge(
        "ottla_share_pending_records",
        "Records of a share group that are locked or waiting",
        &["group", "state"],
    );
    for (group, counts) in &shares.groups {
        for (state, count) in
            [("acquired", counts.acquired), ("delayed", counts.delayed), ("archiving", counts.archiving)]
        {
            family.add([group.clone(), state.into()], count as f64);
        }
    }
}
