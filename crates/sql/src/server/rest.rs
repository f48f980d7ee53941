//! ksqlDB's REST API, route by route, over HTTP/1 and HTTP/2.

mod info;
mod inserts_stream;
mod peers;
mod print_topic;
mod queries;
mod responses;
mod statements;
mod websocket;

use axum::Router;
use axum::routing::{get, post};
use http_server::{Caller, Denied, Operation, buffer_body};

use super::Server;
use crate::storage::table_shards::membership::{PAGE_PATH, STATUS_PATH};

/// The most bytes in the body of any request but a stream of inserts.
const REQUEST_MAX: usize = 2 << 20;

/// Returns the routes of the REST API. The layer buffers the request bodies of the routes before it. `/inserts-stream`
/// comes after it, because its body is streamed.
pub(crate) fn router(server: Server) -> Router {
    Router::new()
        .route("/", get(info::home))
        .route("/info", get(info::info))
        .route("/metrics", get(metrics))
        .route(reports::findings::ROUTE, get(info::findings))
        .route("/views", get(info::views))
        .route("/healthcheck", get(info::health))
        .route("/status", get(info::statuses))
        .route("/status/{kind}/{name}/{action}", get(info::status))
        .route("/clusterStatus", get(info::cluster))
        .route("/v1/metadata", get(info::metadata))
        .route("/v1/metadata/id", get(info::metadata_id))
        .route("/is_valid_property/{name}", get(info::is_valid_property))
        .route("/chc/ready", get(info::alive))
        .route("/chc/live", get(info::alive))
        .route("/ksql", post(statements::execute))
        .route("/ksql/terminate", post(statements::terminate))
        .route("/query", post(queries::query))
        .route("/query-stream", post(queries::query_stream))
        .route("/standard-query", post(queries::standard_query))
        .route("/ws/query", get(websocket::query))
        .route(STATUS_PATH, get(peers::status))
        .route(PAGE_PATH, get(peers::page))
        .route("/close-query", post(queries::close))
        .layer(axum::middleware::from_fn_with_state(REQUEST_MAX, buffer_body))
        .route("/inserts-stream", post(inserts_stream::insert))
        .fallback(responses::no_such_route)
        .method_not_allowed_fallback(responses::no_such_method)
        .with_state(server)
}

/// Returns the server's metrics page, which needs Describe on the cluster.
async fn metrics(
    axum::extract::State(server): axum::extract::State<Server>,
    caller: Caller,
) -> Result<service_runtime::metrics::Page, Denied> {
    caller.cluster(Operation::Describe)?;
    let mut page = service_runtime::metrics::Page::default();
    for (id, query) in server.read(|state| state.engine.queries.clone()) {
        page.counter(
            "ksql_query_skipped_records",
            "Records or values that a query left out",
            &[("query", &id)],
            query.planned.problems.count(),
        );
        page.counter(
            "ksql_query_unmatched_records",
            "Records for which an inner join found no row in its table",
            &[("query", &id)],
            query.planned.problems.unmatched(),
        );
        page.gauge(
            "ksql_query_status",
            "The state of a persistent query",
            &[("query", &id), ("status", server.0.queries.health(&id).state)],
            1,
        );
    }

    // The findings, and the figures of views, are those of the monitor's last round.
    let checked = server.0.monitor.checked();
    for finding in &checked.findings {
        page.gauge(reports::findings::METRIC, reports::findings::METRIC_HELP, &finding.labels(), 1);
    }

    for view in server.watched_views() {
        let Some(figures) = checked.views.get(&view.part.subject) else { continue };
        let name = ("view", view.part.subject.name.as_str());
        let labels = [name, ("status", figures.state), ("owner", view.owner.as_deref().unwrap_or_default())];
        page.gauge("ksql_view_status", "The state of a materialized view", &labels, 1);
        page.gauge("ksql_view_errors", "The rows that it has left out", &[name], figures.errors);
        if let Some(lag) = figures.lag {
            page.gauge("ksql_view_lag", "The offsets of its inputs that it has not read", &[name], lag);
        }
    }

    for (table, (shards, bytes)) in server.0.tables.usage() {
        page.gauge(
            "ksql_table_shards",
            "The shards of a table that this server serves",
            &[("table", &table)],
            shards as i64,
        );
        page.gauge("ksql_table_disk_bytes", "The size of their files", &[("table", &table)], bytes as i64);
    }

    let servers = server.0.tables.peers.members().len();
    let running = server.0.pull_permits_max - server.0.pull_permits.available_permits();
    page.gauge("ksql_servers", "The servers that share tables, including this one", &[], servers as i64);
    page.gauge("ksql_pull_queries_running", "Pull queries other than lookups by key", &[], running as i64);
    page.gauge("ksql_push_queries_running", "Push queries", &[], server.0.clients.count() as i64);
    page.counter(
        "ksql_pull_query_spilled_bytes",
        "What finished pull queries spilled to disk",
        &[],
        server.0.spilled_bytes.load(std::sync::atomic::Ordering::Relaxed),
    );
    Ok(page)
}
