//! Tiered storage: totals of this broker, and the state of the partitions that it leads.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::time::Now;
use broker::broker::Broker;
use broker::remote::TierStatus;

use super::page::Page;

type Gauge = (&'static str, &'static str, fn(&TierStatus) -> f64);

const PARTITIONS: [Gauge; 7] = [
    ("ottla_remote_size_bytes", "Size of a led partition's remote segments", |status| {
        status.remote_bytes as f64
    }),
    ("ottla_remote_segments", "Remote segments of a led partition", |status| status.remote_segments as f64),
    ("ottla_remote_copy_lag_bytes", "Size of the segments whose upload is due", |status| {
        status.pending_bytes as f64
    }),
    ("ottla_remote_copy_lag_segments", "Segments whose upload is due", |status| {
        status.pending_segments as f64
    }),
    ("ottla_remote_copy_lag_seconds", "Age of the oldest segment whose upload is due", |status| {
        status.pending_ms as f64 / 1000.0
    }),
    (
        "ottla_remote_delete_lag_bytes",
        "Size of the expired remote segments that are not deleted yet",
        |status| status.expired_bytes as f64,
    ),
    ("ottla_partition_local_start_offset", "First local offset of a led, tiered partition", |status| {
        status.ends.local_log_start.0 as f64
    }),
];

/// Adds the metrics of tiered storage, or nothing if the broker has none.
pub(super) fn add(page: &mut Page, broker: &Broker, now: Now) {
    let Some(tiers) = broker.tiered_storage() else { return };
    let counters = tiers.counters();
    let family = page.counter(
        "ottla_remote_bytes",
        "Bytes of segments moved to or from tiered storage",
        &["operation"],
    );
    for (operation, bytes) in [("upload", &counters.uploaded_bytes), ("download", &counters.downloaded_bytes)]
    {
        family.add([operation.into()], bytes.load(Relaxed) as f64);
    }

    let family = page.counter("ottla_remote_errors", "Failed operations of tiered storage", &["operation"]);
    for (operation, errors) in [
        ("upload", &counters.upload_errors),
        ("download", &counters.download_errors),
        ("delete", &counters.delete_errors),
    ] {
        family.add([operation.into()], errors.load(Relaxed) as f64);
    }
    page.gauge("ottla_remote_cache_bytes", "Memory of downloaded chunks and indexes", &[])
        .add([], tiers.cached_bytes() as f64);

    // A partition is reported only by its leader, and only while its topic is in the metadata.
    let image = broker.image();
    let led = broker
        .partitions()
        .into_iter()
        .map(|handle| handle.shared)
        .filter(|shared| shared.leads() && image.topic_by_id(shared.topic_id).is_some());
    let led: Vec<([Arc<str>; 2], TierStatus)> = led
        .filter_map(|shared| {
            Some(([shared.topic.clone(), shared.index.0.to_string().into()], shared.tier_status(now)?))
        })
        .collect();
    for (name, help, read) in PARTITIONS {
        let family = page.gauge(name, help, &["topic", "partition"]);
        led.iter().for_each(|(labels, status)| family.add(labels.clone(), read(status)));
    }
}
