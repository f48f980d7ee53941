//! The routes of Confluent's REST API. Responses follow its public documentation.

mod config_and_mode;
mod metadata;
mod permissions;
mod request;
mod responses;
mod schemas_by_id;
mod subjects;
mod validate;

use axum::Router;
use axum::routing::{get, post, put};
use http_server::{Caller, Denied, Operation, budget_json_body};

use crate::schemas_topic::SchemaRegistry;

/// The maximum size of a request: twice the largest schema, whose text may have indentation.
const REQUEST_MAX: usize = 2 << 20;

/// All routes.
pub fn router(registry: SchemaRegistry) -> Router {
    let config =
        get(config_and_mode::config).put(config_and_mode::put_config).delete(config_and_mode::delete_config);
    let mode = get(config_and_mode::mode).put(config_and_mode::put_mode).delete(config_and_mode::delete_mode);
    let routes = Router::new()
        .route("/", get(responses::nothing))
        .route("/metrics", get(metrics))
        .route("/v1/metadata/id", get(metadata::id))
        .route("/v1/metadata/version", get(metadata::version))
        .route("/contexts", get(schemas_by_id::contexts))
        .route("/schemas", get(schemas_by_id::schemas))
        .route("/schemas/types", get(schemas_by_id::types))
        .route("/schemas/next-id", put(config_and_mode::put_next_id))
        .route("/schemas/guids/{guid}", get(schemas_by_id::by_guid))
        .route("/schemas/guids/{guid}/ids", get(schemas_by_id::ids_of_guid))
        .route("/schemas/ids/{id}", get(schemas_by_id::by_id))
        .route("/schemas/ids/{id}/schema", get(schemas_by_id::text_by_id))
        .route("/schemas/ids/{id}/subjects", get(schemas_by_id::subjects_of))
        .route("/schemas/ids/{id}/versions", get(schemas_by_id::versions_of))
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
        .fallback(responses::no_such_route)
        .method_not_allowed_fallback(responses::no_such_method)
        .layer(axum::middleware::from_fn_with_state(REQUEST_MAX, budget_json_body))
        .with_state(registry.clone());

    // The outer router lets the path be rewritten before it is matched. `rewrite` removes empty segments and a prefix
    // `/contexts/{context}`.
    Router::new()
        .fallback_service(routes)
        .layer(axum::middleware::map_request(request::rewrite))
        // Brokers call this route for each batch. The route needs none of the layers.
        .route("/topics/{topic}/validate", post(validate::batch))
        .with_state(registry)
}

async fn metrics(
    registry: axum::extract::State<SchemaRegistry>,
    caller: Caller,
) -> Result<service_runtime::metrics::Page, Denied> {
    caller.cluster(Operation::Describe)?;
    let mut page = service_runtime::metrics::Page::default();
    page.gauge(
        "schema_registry_last_schema_id",
        "The highest schema id",
        &[],
        registry.read(crate::Registry::last_id).into(),
    );
    Ok(page)
}
