//! `/healthz`, `/readyz` and `/metrics` (Prometheus' text) on an HTTP port of their own.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use base::ids::NodeId;
use broker::broker::Broker;
use broker::health;
use broker::partition::{Health, PartitionShared};
use net::clock::SystemClock;
use net::listener::Connections;
use net::permits::Permits;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, text};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use service::http::{Access, Caller, Operation};
use tokio::net::TcpListener;

use super::cleaner::CleanerMetrics;

/// What the pages tell.
#[derive(Clone)]
pub struct Observed {
    /// The broker.
    pub broker: Arc<Broker>,
    /// Its connections.
    pub connections: Connections,
    /// The memory of large requests.
    pub permits: Permits,
    /// Whether the node serves clients.
    pub ready: Arc<AtomicBool>,
    /// How compaction gets on.
    pub cleaner: Arc<CleanerMetrics>,
    /// The clocks.
    pub clock: SystemClock,
    /// Its certificates.
    pub security: Arc<super::security::NodeSecurity>,
}

/// Serves the pages until the node ends.
///
/// # Errors
/// The socket's own.
pub async fn serve(listener: TcpListener, observed: Observed, access: Access) -> io::Result<()> {
    let router = Router::new()
        .route("/healthz", get(health))
        .route("/readyz", get(readiness))
        .route("/metrics", get(metrics))
        .with_state(observed);
    service::http::serve(
        listener,
        router,
        access.open_to_all(|_, path| ["/healthz", "/readyz"].contains(&path)),
    )
    .await
}

async fn health(State(observed): State<Observed>) -> (StatusCode, &'static str) {
    match observed.ready.load(Ordering::Acquire) {
        true => (StatusCode::OK, "ok\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "starting\n"),
    }
}

/// Only problems of this node fail the probe: one that all nodes share would take all of them out of service.
async fn readiness(State(observed): State<Observed>, caller: Caller) -> (StatusCode, String) {
    let broker = &observed.broker;
    let mut problems = health::node_problems(broker, observed.clock.now());
    if !observed.ready.load(Ordering::Acquire) {
        problems.push("the node is shutting down".to_owned());
    }
    let (status, verdict) = match problems.is_empty() {
        true => (StatusCode::OK, "ready\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
    };
    // The details name topics.
    if !caller.allows_on_cluster(Operation::Describe) {
        return (status, verdict.to_owned());
    }
    let errors = problems.into_iter().map(|problem| format!("error: {problem}\n"));
    let warnings =
        health::replica_problems(broker).into_iter().chain(health::cluster_problems(&broker.image()));
    let lines: String = errors.chain(warnings.map(|warning| format!("warning: {warning}\n"))).collect();
    (status, format!("{verdict}{lines}"))
}

async fn metrics(State(observed): State<Observed>, caller: Caller) -> Result<String, StatusCode> {
    caller.cluster(Operation::Describe).map_err(|_| StatusCode::FORBIDDEN)?;
    let mut registry = Registry::with_prefix("ottla");
    registry.register_collector(Box::new(observed));
    let mut page = String::new();
    text::encode(&mut page, &registry).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    Ok(page)
}

impl std::fmt::Debug for Observed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Observed")
    }
}

/// A gauge of the page: name, what it means, how it is read.
type Gauge = (&'static str, &'static str, fn(&Observed) -> i64);

static GAUGES: [Gauge; 19] = [
    ("partitions", "Partitions that this node hosts", |observed| observed.broker.partition_count() as i64),
    ("leader_count", "Partitions that this node leads", |observed| count(observed, |one| one.leads())),
    ("under_replicated_partitions", "Led partitions without all of their replicas in sync", |observed| {
        count(observed, |one| one.health() != Health::Whole)
    }),
    ("at_min_isr_partition_count", "Led partitions that cannot spare a replica", |observed| {
        count(observed, |one| one.health() == Health::AtMinIsr)
    }),
    (
        "under_min_isr_partition_count",
        "Led partitions that commit nothing for want of replicas",
        |observed| count(observed, |one| one.health() == Health::UnderMinIsr),
    ),
    ("offline_partitions_count", "Partitions of the cluster that nobody leads", |observed| {
        let image = observed.broker.image();
        let partitions = image.topics().flat_map(|topic| topic.partitions.values());
        partitions.filter(|partition| partition.leader == NodeId::NONE).count() as i64
    }),
    ("replica_max_lag", "Committed records that the slowest replica here lacks", |observed| {
        let partitions = observed.broker.partitions();
        partitions.iter().map(|partition| partition.shared.lag()).max().unwrap_or(0)
    }),
    ("offline_log_directory_count", "Log directories that failed", |observed| {
        observed.broker.offline_log_dir_count() as i64
    }),
    ("topics", "Topics of the cluster", |observed| observed.broker.image().topic_count() as i64),
    ("connections", "Client connections open", |observed| observed.connections.total() as i64),
    ("fetch_sessions", "Incremental fetch sessions open", |observed| {
        observed.broker.fetch_session_count() as i64
    }),
    ("request_memory_bytes", "Memory held by large requests", |observed| observed.permits.taken() as i64),
    ("metadata_offset", "Offset of the last metadata record applied", |observed| {
        observed.broker.image().offset().0
    }),
    ("log_cleaner_max_dirty_percent", "Dirty part of the dirtiest compacted log", |observed| {
        observed.cleaner.max_dirty_percent()
    }),
    ("log_cleaner_recopy_percent", "Bytes that the last compactions kept", |observed| {
        observed.cleaner.recopy_percent()
    }),
    ("log_cleaner_max_clean_time_secs", "Time that the longest of the last compactions took", |observed| {
        observed.cleaner.max_clean_time_secs()
    }),
    ("log_cleaner_max_buffer_utilization_percent", "How full the map of keys was at most", |observed| {
        observed.cleaner.max_buffer_utilization_percent()
    }),
    (
        "log_cleaner_max_compaction_delay_secs",
        "By how much a log has exceeded max.compaction.lag.ms at most",
        |observed| observed.cleaner.max_compaction_delay_secs(),
    ),
    ("log_cleaner_time_since_last_run_ms", "Time since the last look for a log to compact", |observed| {
        observed.cleaner.time_since_last_run_ms(observed.clock.now())
    }),
];

fn count(observed: &Observed, is_meant: fn(&PartitionShared) -> bool) -> i64 {
    let partitions = observed.broker.partitions();
    partitions.iter().filter(|partition| is_meant(&partition.shared)).count() as i64
}

impl Collector for Observed {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), std::fmt::Error> {
        for (name, help, read) in GAUGES {
            let gauge = ConstGauge::new(read(self));
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        let any = ConstCounter::new(0u64);
        let kind = any.metric_type();
        let isr = self.broker.metrics();
        for (name, help, count) in [
            ("isr_shrinks", "In-sync replicas that led partitions lost", isr.isr_shrinks()),
            ("isr_expands", "In-sync replicas that led partitions got", isr.isr_expands()),
        ] {
            ConstCounter::new(count).encode(encoder.encode_descriptor(name, help, None, kind)?)?;
        }
        let runs = ConstCounter::new(self.cleaner.cleaned_logs());
        runs.encode(encoder.encode_descriptor(
            "log_cleaner_runs",
            "Compactions that ended well",
            None,
            kind,
        )?)?;
        let of_dir = ConstGauge::new(0i64).metric_type();
        let (name, help) = ("log_cleaner_uncleanable_partitions_count", "Partitions whose compaction failed");
        let mut uncleanable = encoder.encode_descriptor(name, help, None, of_dir)?;
        for (dir, count) in self.cleaner.uncleanable_partitions() {
            let labels = [("logDirectory", dir.display().to_string())];
            ConstGauge::new(count).encode(uncleanable.encode_family(&labels)?)?;
        }
        let (name, help) =
            ("tls_certificate_expiry_timestamp_seconds", "When the certificate of a listener expires");
        let mut expiry = encoder.encode_descriptor(name, help, None, of_dir)?;
        for (listener, tls) in &self.security.current().tls {
            ConstGauge::new(tls.certificate.expires.0 / 1000)
                .encode(expiry.encode_family(&[("listener", listener.as_str())])?)?;
        }
        let mut requests = encoder.encode_descriptor("requests", "Requests taken up", None, kind)?;
        for (key, count) in self.broker.metrics().requests() {
            let labels = [("api", key.to_string())];
            ConstCounter::new(count).encode(requests.encode_family(&labels)?)?;
        }
        Ok(())
    }
}
