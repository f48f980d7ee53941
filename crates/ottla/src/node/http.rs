//! `/healthz`, `/readyz` and `/metrics` (Prometheus' text) on an HTTP port of their own.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use broker::broker::Broker;
use broker::health::{self, Scope};
use http_server::{Access, Caller, Denied, Operation};
use net::clock::SystemClock;
use net::listener::Connections;
use net::memory_permits::Permits;
use tokio::net::TcpListener;

use super::cleaner::CleanerMetrics;
use super::metrics::Format;

/// The node state that the endpoints report.
#[derive(Clone)]
pub struct Observed {
    /// The broker.
    pub broker: Arc<Broker>,
    /// The open connections.
    pub connections: Connections,
    /// The connections that the node has closed.
    pub closed: Arc<super::closed_connections::ClosedConnections>,
    /// The memory pool for large requests.
    pub permits: Permits,
    /// Whether the node serves clients.
    pub ready: Arc<AtomicBool>,
    /// The log cleaner's metrics.
    pub cleaner: Arc<CleanerMetrics>,
    /// The clocks.
    pub clock: SystemClock,
    /// The node's certificates.
    pub security: Arc<super::security::NodeSecurity>,
    /// The processes of the node's services.
    pub services: Arc<crate::services::monitor::Monitor>,
    /// The options of `/metrics`, and its client for other brokers.
    pub exporter: Arc<super::metrics::Exporter>,
}

/// Serves the endpoints until the node stops.
///
/// # Errors
/// An I/O error on the listening socket.
pub async fn serve(listener: TcpListener, observed: Observed, access: Access) -> io::Result<()> {
    let router = Router::new()
        .route("/healthz", get(health))
        .route("/readyz", get(readiness))
        .route("/metrics", get(metrics))
        .with_state(observed);
    http_server::serve(
        listener,
        router,
        access
            .with_small_limits()
            .open_to_all(|method, path| method.is_safe() && ["/healthz", "/readyz"].contains(&path)),
    )
    .await
}

async fn health(State(observed): State<Observed>) -> (StatusCode, &'static str) {
    match observed.ready.load(Ordering::Acquire) {
        true => (StatusCode::OK, "ok\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "starting\n"),
    }
}

/// Answers `/readyz`. Only problems of this node fail the probe, because a problem that all nodes share would take all
/// of them out of service.
async fn readiness(State(observed): State<Observed>, caller: Caller) -> (StatusCode, String) {
    let (own, others): (Vec<_>, Vec<_>) = health::problems(&observed.broker, observed.clock.now())
        .into_iter()
        .partition(|(scope, _)| *scope == Scope::Node);
    let mut problems: Vec<String> = own.iter().map(|(_, finding)| health::plain_text(finding)).collect();
    if !observed.ready.load(Ordering::Acquire) {
        problems.push("the node is shutting down".to_owned());
    }

    let (status, verdict) = match problems.is_empty() {
        true => (StatusCode::OK, "ready\n"),
        false => (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"),
    };

    // The details name topics, so only a caller who may describe the cluster gets them.
    if !caller.allows_on_cluster(Operation::Describe) {
        return (status, verdict.to_owned());
    }
    let errors = problems.into_iter().map(|problem| format!("error: {problem}\n"));
    let warnings =
        others.iter().map(|(_, finding)| health::plain_text(finding)).chain(observed.services.problems());
    let lines: String = errors.chain(warnings.map(|warning| format!("warning: {warning}\n"))).collect();
    (status, format!("{verdict}{lines}"))
}

async fn metrics(
    State(observed): State<Observed>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Denied> {
    caller.cluster(Operation::Describe)?;
    let accepted = headers.get(header::ACCEPT).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let (format, media_type) = if accepted.contains("openmetrics") {
        (Format::OpenMetrics, service_runtime::metrics::CONTENT_TYPE)
    } else {
        (Format::Prometheus, "text/plain; charset=utf-8")
    };
    Ok(([(header::CONTENT_TYPE, media_type)], super::metrics::scrape(observed, format).await))
}
