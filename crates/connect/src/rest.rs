//! The routes of Kafka Connect's REST API.
//!
//! The leader handles writes. Other workers forward them and relay the response.

mod connectors;
mod forward;
mod loggers;
mod metrics;
mod plugins;
mod requester;
mod responses;
mod security;

use std::sync::Arc;

use axum::Router;
use axum::middleware;
use axum::routing::{delete, get, patch, post, put};
use http_server::{Access, budget_json_body, ignore_trailing_slash};

use crate::herder::Herder;

pub(crate) use forward::{address_of, forwarder};
pub use loggers::Levels;
pub use security::access_settings;
pub(crate) use security::{is_access_setting, is_signed};

/// The size limit of a request body. A configuration must fit into one record of the config topic.
const REQUEST_MAX: usize = 2 << 20;

/// The shared state of the REST handlers.
#[derive(Clone)]
pub(crate) struct Service {
    /// The worker.
    pub(crate) herder: Herder,
    /// The cluster's id, for `GET /`.
    pub(crate) cluster_id: String,
    /// The process's log levels.
    pub(crate) levels: Arc<dyn Levels>,
}

pub(crate) fn load_access(worker: &crate::worker::WorkerConfig) -> crate::Result<Access> {
    let client = crate::worker::admin_options(&worker.for_itself()?, &crate::Properties::new())?;
    Access::load(&access_settings(worker.originals())?, None, &client)
        .map_err(|error| crate::Error::config(error.to_string()))
}

/// Returns the router with all routes.
pub(crate) fn router(service: Service) -> Router {
    // Requests for these routes are forwarded to the leader.
    let writes = Router::new()
        .route("/connectors", post(connectors::create))
        .route("/connectors/{name}", delete(connectors::delete))
        .route("/connectors/{name}/config", put(connectors::put_config).patch(connectors::patch_config))
        .route("/connectors/{name}/owner", put(connectors::put_owner))
        .route("/connectors/{name}/restart", post(connectors::restart))
        .route("/connectors/{name}/tasks", post(connectors::put_tasks))
        .route("/connectors/{name}/fence", put(connectors::fence))
        .route("/connectors/{name}/stop", put(connectors::stop))
        .route("/connectors/{name}/pause", put(connectors::pause))
        .route("/connectors/{name}/resume", put(connectors::resume))
        .route(
            "/connectors/{name}/offsets",
            patch(connectors::alter_offsets).delete(connectors::reset_offsets),
        )
        .layer(middleware::from_fn_with_state(service.clone(), forward::to_leader));

    // Any worker accepts these routes, although a few of them change something.
    let reads = Router::new()
        .route("/", get(plugins::server))
        .route("/health", get(plugins::health))
        .route("/connectors", get(connectors::list))
        .route("/connectors/{name}", get(connectors::info))
        .route("/connectors/{name}/config", get(connectors::config))
        .route("/connectors/{name}/owner", get(connectors::owner))
        .route("/connectors/{name}/status", get(connectors::status))
        .route("/connectors/{name}/tasks", get(connectors::tasks))
        .route("/connectors/{name}/tasks/{task}/status", get(connectors::task_status))
        .route("/connectors/{name}/tasks/{task}/restart", post(connectors::restart_task))
        .route("/connectors/{name}/topics", get(connectors::topics))
        .route("/connectors/{name}/topics/reset", put(connectors::reset_topics))
        .route("/connectors/{name}/offsets", get(connectors::offsets))
        .route("/connector-plugins", get(plugins::list))
        .route("/connector-plugins/{plugin}/config", get(plugins::config))
        .route("/connector-plugins/{plugin}/config/validate", put(plugins::validate))
        .route("/connector-plugins/{plugin}/config/preview", put(plugins::preview))
        .route("/admin/loggers", get(loggers::list))
        .route("/admin/loggers/{logger}", get(loggers::get).put(loggers::put))
        .route(reports::findings::ROUTE, get(connectors::findings))
        .route("/metrics", get(metrics::page));

    let routes = reads
        .merge(writes)
        .fallback(responses::no_such_route)
        .method_not_allowed_fallback(responses::no_such_method)
        .layer(middleware::from_fn_with_state(REQUEST_MAX, budget_json_body))
        .layer(middleware::from_fn(security::authorize))
        .with_state(service);
    ignore_trailing_slash(routes)
}
