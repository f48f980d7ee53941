//! Replication through the store: the bytes that went each way, and the requests.

use std::sync::atomic::Ordering::Relaxed;

use broker::broker::Broker;

use super::page::Page;

/// Adds the metrics of the relay, which replicates the topics with `ottla.replication.mode=store` through an object
/// store. Adds nothing if the broker has no relay.
pub(super) fn add(page: &mut Page, broker: &Broker) {
    let Some(relay) = broker.relay() else { return };
    let counters = relay.counters();
    let help = "Bytes that followers fetched from topics with ottla.replication.mode=store";
    let family = page.counter("ottla_relay_replicated_bytes", help, &["path"]);
    family.add(["store".into()], counters.sent_through_store_bytes.load(Relaxed) as f64);
    family.add(["direct".into()], counters.sent_directly_bytes.load(Relaxed) as f64);

    let family = page.counter(
        "ottla_relay_store_bytes",
        "Bytes that replication moved to or from the store",
        &["operation"],
    );
    family.add(["put".into()], counters.puts.bytes.load(Relaxed) as f64);
    family.add(["get".into()], counters.gets.bytes.load(Relaxed) as f64);

    let operations = [
        ("put", &counters.puts),
        ("get", &counters.gets),
        ("delete", &counters.deletes),
        ("list", &counters.lists),
    ];
    let family = page.counter("ottla_relay_requests", "Requests of replication to the store", &["operation"]);
    for (operation, requests) in operations {
        family.add([operation.into()], requests.started.load(Relaxed) as f64);
    }
    let family = page.counter(
        "ottla_relay_errors",
        "Requests of replication that failed or took too long",
        &["operation"],
    );
    for (operation, requests) in operations {
        family.add([operation.into()], requests.failed.load(Relaxed) as f64);
    }

    let family =
        page.gauge("ottla_relay_latency_seconds", "Duration of the last upload and download", &["operation"]);
    family.add(["put".into()], counters.last_upload_ms.load(Relaxed) as f64 / 1000.0);
    family.add(["get".into()], counters.last_download_ms.load(Relaxed) as f64 / 1000.0);
    page.gauge(
        "ottla_relay_bypassed",
        "1 while the broker replicates directly because the store has failed",
        &[],
    )
    .add([], f64::from(relay.is_bypassed()));
    page.counter("ottla_relay_bypasses", "Times that the broker has begun to bypass the store", &[])
        .add([], counters.bypasses.load(Relaxed) as f64);
}
