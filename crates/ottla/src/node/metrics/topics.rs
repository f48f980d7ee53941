//! Traffic per topic, and sizes and offsets per partition.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use broker::broker::Broker;
use broker::metrics::Traffic;
use broker::partition::PartitionShared;

use super::page::Page;

type Counter = (&'static str, &'static str, fn(&Traffic) -> &AtomicU64);
pub(super) type Gauge = (&'static str, &'static str, fn(&PartitionShared) -> Option<i64>);

const TRAFFIC: [Counter; 7] = [
    ("ottla_topic_bytes_in", "Bytes that producers appended", |traffic| &traffic.bytes_in),
    ("ottla_topic_records_in", "Records that producers appended", |traffic| &traffic.records_in),
    ("ottla_topic_batches_in", "Batches that producers appended", |traffic| &traffic.batches_in),
    ("ottla_topic_batches_refused", "Batches that the leader's log refused", |traffic| {
        &traffic.batches_refused
    }),
    ("ottla_topic_bytes_out", "Bytes sent to consumers", |traffic| &traffic.bytes_out),
    ("ottla_topic_fetches", "Fetches of a partition by consumers that returned records", |traffic| {
        &traffic.fetches
    }),
    ("ottla_topic_replication_bytes_out", "Bytes sent to followers", |traffic| {
        &traffic.replication_bytes_out
    }),
];

const PARTITIONS: [Gauge; 3] = [
    ("ottla_log_size_bytes", "Size of a replica on this node", |partition| {
        Some(partition.reader().size_bytes() as i64)
    }),
    ("ottla_partition_start_offset", "Log start offset of a led partition", |partition| {
        partition.leads().then(|| partition.reader().ends().log_start.0)
    }),
    ("ottla_partition_high_watermark", "High watermark of a led partition", |partition| {
        partition.leads().then(|| partition.reader().ends().high_watermark.0)
    }),
];

pub(super) fn add(page: &mut Page, broker: &Broker) {
    let (image, traffic) = (broker.image(), broker.metrics().traffic());
    for (name, help, counter) in TRAFFIC {
        let family = page.counter(name, help, &["topic"]);
        for (topic, traffic) in
            traffic.iter().filter_map(|(id, traffic)| Some((image.topic_by_id(*id)?, traffic)))
        {
            family.add([topic.name.clone()], counter(traffic).load(Ordering::Relaxed) as f64);
        }
    }
    add_schema_validation(page, broker);
    add_partitions(page, broker, &PARTITIONS);
}

fn add_schema_validation(page: &mut Page, broker: &Broker) {
    let help = "Produced records that failed schema validation, or could not be checked";
    let family = page.counter("ottla_topic_invalid_records", help, &["topic", "action", "reason"]);
    for (topic, counts) in broker.schema_checks().counts() {
        for count in counts {
            family.add(
                [topic.clone(), count.action.name().into(), count.fault.label().into()],
                count.records as f64,
            );
        }
    }
}

/// Adds a series to each gauge for each hosted partition.
pub(super) fn add_partitions(page: &mut Page, broker: &Broker, gauges: &[Gauge]) {
    let image = broker.image();
    // The replicas of a deleted topic are left out. They may still exist beside those of a new topic with the same
    // name.
    let hosted =
        broker.partitions().into_iter().filter(|handle| image.topic_by_id(handle.shared.topic_id).is_some());
    let hosted: Vec<(Arc<str>, _)> =
        hosted.map(|handle| (handle.shared.index.0.to_string().into(), handle.shared)).collect();
    for &(name, help, read) in gauges {
        let family = page.gauge(name, help, &["topic", "partition"]);
        for (index, partition) in &hosted {
            if let Some(value) = read(partition) {
                family.add([partition.topic.clone(), index.clone()], value as f64);
            }
        }
    }
}
