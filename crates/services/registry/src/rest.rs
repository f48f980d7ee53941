//! The routes of Confluent's REST API. Responses follow its public documentation.

mod answers;
mod lookups;
mod permissions;
mod request;
mod settings;
mod subjects;

use axum::Router;
use axum::routing::{get, post};
use service::http::{Caller, Denied, Operation};

use crate::log::SchemaRegistry;

/// All routes.
pub fn router(registry: SchemaRegistry) -> Router {
    let config = get(settings::config).put(settings::put_config).delete(settings::delete_config);
    let mode = get(settings::mode).put(settings::put_mode).delete(settings::delete_mode);
    let routes = Router::new()
        .route("/", get(answers::nothing))
        .route("/metrics", get(metrics))
        .route("/contexts", get(lookups::contexts))
        .route("/schemas", get(lookups::schemas))
        .route("/schemas/types", get(lookups::types))
        .route("/schemas/ids/{id}", get(lookups::by_id))
        .route("/schemas/ids/{id}/schema", get(lookups::text_by_id))
        .route("/schemas/ids/{id}/subjects", get(lookups::subjects_of))
        .route("/schemas/ids/{id}/versions", get(lookups::versions_of))
        .route("/subjects", get(subjects::list))
        .route("/subjects/{subject}", post(subjects::find).delete(subjects::delete))
        .route("/subjects/{subject}/versions", get(subjects::versions).post(subjects::register))
        .route(
            "/subjects/{subject}/versions/{version}",
            get(subjects::version).delete(subjects::delete_version),
        )
        .route("/subjects/{subject}/versions/{version}/schema", get(subjects::text))
        .route("/subjects/{subject}/versions/{version}/referencedby", get(subjects::referenced_by))
        .route("/compatibility/subjects/{subject}/versions", post(subjects::compatible))
        .route("/compatibility/subjects/{subject}/versions/{version}", post(subjects::compatible))
        .route("/subjects/{subject}/metadata", get(subjects::with_metadata))
        .route("/config", config.clone())
        .route("/config/{subject}", config)
        .route("/mode", mode.clone())
        .route("/mode/{subject}", mode)
        .fallback(answers::no_such_route)
        .method_not_allowed_fallback(answers::no_such_method)
        .with_state(registry);
    // The outer router lets the path be rewritten before it is matched.
    Router::new().fallback_service(routes).layer(axum::middleware::map_request(request::rewrite))
}

async fn metrics(
    registry: axum::extract::State<SchemaRegistry>,
    caller: Caller,
) -> Result<service::metrics::Page, Denied> {
    caller.cluster(Operation::Describe)?;
    let mut page = service::metrics::Page::default();
    page.gauge(
        "schema_registry_last_schema_id",
        "The highest schema id",
        &[],
        registry.read(crate::Registry::last_id).into(),
    );
    Ok(page)
}
