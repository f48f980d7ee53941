//! The metrics of the node as a whole.

use base::ids::NodeId;
use broker::broker::Broker;
use broker::log_dirs::LogDirState;
use broker::metrics::Latency;
use broker::partition::{Health, PartitionShared};

use super::super::http::Observed;
use super::page::{Histograms, Page};

/// A name, a description and how the value is read.
type Gauge = (&'static str, &'static str, fn(&Observed) -> i64);

static GAUGES: &[Gauge] = &[
    ("ottla_partitions", "Partitions that this node hosts", |observed| {
        observed.broker.partition_count() as i64
    }),
    ("ottla_leader_count", "Partitions that this node leads", |observed| {
        count(observed, |partition| partition.leads())
    }),
    (
        "ottla_under_replicated_partitions",
        "Led partitions without all of their replicas in sync",
        |observed| count(observed, |partition| partition.health() != Health::FullyReplicated),
    ),
    (
        "ottla_at_min_isr_partition_count",
        "Led partitions that have lost a replica and are at min.insync.replicas",
        |observed| count(observed, |partition| partition.health() == Health::AtMinIsr),
    ),
    (
        "ottla_under_min_isr_partition_count",
        "Led partitions with fewer in-sync replicas than min.insync.replicas",
        |observed| count(observed, |partition| partition.health() == Health::UnderMinIsr),
    ),
    ("ottla_offline_partitions_count", "Partitions of the cluster without a leader", |observed| {
        let image = observed.broker.image();
        let partitions = image.topics().flat_map(|topic| topic.partitions.values());
        partitions.filter(|partition| partition.leader == NodeId::NONE).count() as i64
    }),
    ("ottla_replica_max_lag", "Committed records that the slowest replica here lacks", |observed| {
        let partitions = observed.broker.partitions();
        partitions.iter().map(|partition| partition.shared.lag()).max().unwrap_or(0)
    }),
    ("ottla_offline_log_directory_count", "Log directories that failed", |observed| {
        observed.broker.offline_log_dir_count() as i64
    }),
    ("ottla_topics", "Topics of the cluster", |observed| observed.broker.image().topic_count() as i64),
    ("ottla_connections", "Client connections open", |observed| observed.connections.total() as i64),
    (
        "ottla_producer_ids",
        "Producer ids that the replicas here remember, summed over the replicas",
        |observed| {
            observed
                .broker
                .partitions()
                .iter()
                .map(|partition| partition.shared.producer_count() as i64)
                .sum()
        },
    ),
    ("ottla_fetch_sessions", "Incremental fetch sessions open", |observed| {
        observed.broker.fetch_session_count() as i64
    }),
    ("ottla_request_memory_bytes", "Memory held by large requests", |observed| {
        observed.permits.taken() as i64
    }),
    ("ottla_metadata_offset", "Offset of the last metadata record applied", |observed| {
        observed.broker.image().offset().0
    }),
    ("ottla_log_cleaner_max_dirty_percent", "Dirty ratio of the dirtiest compacted log", |observed| {
        observed.cleaner.max_dirty_percent()
    }),
    ("ottla_log_cleaner_recopy_percent", "Bytes that the last compactions kept", |observed| {
        observed.cleaner.recopy_percent()
    }),
    (
        "ottla_log_cleaner_max_clean_time_secs",
        "Time that the longest of the last compactions took",
        |observed| observed.cleaner.max_clean_time_secs(),
    ),
    (
        "ottla_log_cleaner_max_buffer_utilization_percent",
        "Highest utilization of the log cleaner's offset map",
        |observed| observed.cleaner.max_buffer_utilization_percent(),
    ),
    (
        "ottla_log_cleaner_max_compaction_delay_secs",
        "By how much a log has exceeded max.compaction.lag.ms at most",
        |observed| observed.cleaner.max_compaction_delay_secs(),
    ),
    (
        "ottla_log_cleaner_time_since_last_run_ms",
        "Time since the last scan for a log to compact",
        |observed| observed.cleaner.time_since_last_run_ms(observed.clock.now()),
    ),
    ("ottla_active_controller", "1 if this node is the active controller", |observed| {
        (observed.broker.controller().active() == observed.broker.node()).into()
    }),
    ("ottla_quorum_leader", "The id of the active controller as this node knows it, or -1", |observed| {
        observed.broker.controller().active().0.into()
    }),
    ("ottla_quorum_epoch", "The epoch of the last metadata record applied", |observed| {
        observed.broker.image().epoch().0.into()
    }),
    ("ottla_brokers", "Unfenced brokers of the cluster", |observed| {
        observed.broker.image().brokers().filter(|broker| !broker.fenced).count() as i64
    }),
    ("ottla_fenced_brokers", "Registered brokers that are fenced", |observed| {
        observed.broker.image().brokers().filter(|broker| broker.fenced).count() as i64
    }),
    (
        "ottla_preferred_replica_imbalance",
        "Partitions of the cluster that are not led by their preferred replica",
        |observed| {
            let image = observed.broker.image();
            let partitions = image.topics().flat_map(|topic| topic.partitions.values());
            partitions.filter(|partition| partition.replicas.first() != Some(&partition.leader)).count()
                as i64
        },
    ),
];

fn count(observed: &Observed, matches: fn(&PartitionShared) -> bool) -> i64 {
    let partitions = observed.broker.partitions();
    partitions.iter().filter(|partition| matches(&partition.shared)).count() as i64
}

/// Adds the node's own metrics to `page`. `gauge` and `counter` take a name, a help text and the label names, and
/// `add` takes the label values of one sample and its value.
pub(super) fn add(page: &mut Page, observed: &Observed) {
    for &(name, help, read) in GAUGES {
        page.gauge(name, help, &[]).add([], read(observed) as f64);
    }

    let (broker, metrics) = (&observed.broker, observed.broker.metrics());
    page.counter("ottla_isr_shrinks", "In-sync replicas that led partitions lost", &[])
        .add([], metrics.isr_shrinks() as f64);
    page.counter("ottla_isr_expands", "In-sync replicas that led partitions gained", &[])
        .add([], metrics.isr_expands() as f64);
    let family = page.counter("ottla_connections_closed", "Connections that the node closed", &["reason"]);
    for (reason, count) in observed.closed.counts() {
        family.add([reason.into()], count as f64);
    }

    page.counter("ottla_log_cleaner_runs", "Successful compactions", &[])
        .add([], observed.cleaner.cleaned_logs() as f64);
    let family = page.gauge(
        "ottla_log_cleaner_uncleanable_partitions_count",
        "Partitions whose compaction failed",
        &["logDirectory"],
    );
    for (dir, count) in observed.cleaner.uncleanable_partitions() {
        family.add([dir.display().to_string().into()], count as f64);
    }

    add_log_dirs(page, broker);
    let family = page.gauge(
        "ottla_tls_certificate_expiry_timestamp_seconds",
        "When the certificate of a listener expires",
        &["listener"],
    );
    for (listener, tls) in &observed.security.current().tls {
        family.add([listener.as_str().into()], (tls.certificate.expires.0 / 1000) as f64);
    }

    let family = page.counter("ottla_requests", "Requests received", &["api"]);
    metrics.requests().for_each(|(key, count)| family.add([key.to_string().into()], count as f64));
    let family = page.counter(
        "ottla_request_errors",
        "Responses with an error, by their first error code",
        &["api", "error"],
    );
    for (key, code, count) in metrics.errors() {
        family.add([key.to_string().into(), code.name().unwrap_or("UNKNOWN").into()], count as f64);
    }
    page.histograms.push(Histograms {
        name: "ottla_request_duration_seconds",
        help: "Time from a request to its response, including the time that a fetch waits for records",
        label: "api",
        by_label_value: metrics.latencies().map(|(key, latency)| (key.to_string(), latency)).collect(),
    });

    add_request_phases(page, broker);
    add_process(page);
}

fn add_request_phases(page: &mut Page, broker: &Broker) {
    let family = page.counter(
        "ottla_request_phase_seconds",
        "Time that requests have spent in each phase",
        &["api", "phase"],
    );
    for (key, _) in broker.metrics().requests() {
        for (phase, seconds) in broker.metrics().phase_seconds(key) {
            family.add([key.to_string().into(), phase.into()], seconds);
        }
    }

    let family = page.counter(
        "ottla_quota_throttle_seconds",
        "Time for which quotas have muted the connections of an active client",
        &["user", "client_id", "address"],
    );
    for client in broker.activity().throttled_clients() {
        let labels = [client.user, client.client_id, client.address.to_string()];
        family.add(labels.map(Into::into), client.throttle_ms as f64 / 1000.0);
    }
}

/// Adds the space, the stall time and the latencies of each log directory.
fn add_log_dirs(page: &mut Page, broker: &Broker) {
    let dirs = broker.log_dirs();
    let facts: Vec<_> = dirs.iter().map(|dir| broker.log_dir_facts(dir.path())).collect();
    let names = || facts.iter().map(|facts| facts.absolute.display().to_string());

    // A total size of -1 means that the size of the volume is unknown.
    let measured = || names().zip(&facts).filter(|(_, facts)| facts.total_bytes >= 0);

    let family = page.gauge(
        "ottla_log_directory_usable_bytes",
        "Free space on the volume of a log directory",
        &["directory"],
    );
    measured().for_each(|(name, facts)| family.add([name.into()], facts.usable_bytes as f64));
    let family = page.gauge(
        "ottla_log_directory_total_bytes",
        "Size of the volume of a log directory",
        &["directory"],
    );
    measured().for_each(|(name, facts)| family.add([name.into()], facts.total_bytes as f64));

    let family = page.gauge(
        "ottla_log_directory_stall_seconds",
        "How long the oldest unfinished operation on a log directory has taken",
        &["directory"],
    );
    names().zip(&dirs).for_each(|(name, dir)| family.add([name.into()], f64::from(dir.stall_ms() / 1000)));

    let latencies = |read: fn(&LogDirState) -> Option<Latency>| {
        names().zip(&dirs).filter_map(|(name, dir)| Some((name, read(dir)?))).collect()
    };
    page.histograms.push(Histograms {
        name: "ottla_log_directory_write_duration_seconds",
        help: "Time that a write to a log directory took",
        label: "directory",
        by_label_value: latencies(LogDirState::write_latency),
    });
    page.histograms.push(Histograms {
        name: "ottla_log_directory_sync_duration_seconds",
        help: "Time that an fsync in a log directory took",
        label: "directory",
        by_label_value: latencies(LogDirState::sync_latency),
    });
}

/// Adds the CPU time and the memory of the process, under the names that all Prometheus clients use. Without Linux's
/// `/proc`, adds nothing.
fn add_process(page: &mut Page) {
    let stat = crate::procfs::read("/proc/self/stat").unwrap_or_default();
    let fields: Vec<f64> = stat
        .rsplit(')')
        .next()
        .unwrap_or_default()
        .split_whitespace()
        .map(|field| field.parse().unwrap_or(0.0))
        .collect();
    let (Some([user, system]), Some(pages)) = (fields.get(11..13), fields.get(21)) else { return };
    page.counter("process_cpu_seconds", "User and system CPU time", &[])
        .add([], (user + system) / crate::procfs::clock_ticks_per_second() as f64);
    page.gauge("process_resident_memory_bytes", "Resident memory", &[])
        .add([], pages * crate::procfs::page_size() as f64);
}
