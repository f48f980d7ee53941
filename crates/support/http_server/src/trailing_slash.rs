//! Makes `/topics/` the same route as `/topics`, as in the Java servers.

use axum::Router;
use axum::extract::Request;

/// Wraps a router, so that slashes around a path are removed before it is matched.
pub fn ignore_trailing_slash(routes: Router) -> Router {
    Router::new().fallback_service(routes).layer(axum::middleware::map_request(trim))
}

async fn trim(mut request: Request) -> Request {
    let query = request.uri().query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut parts = request.uri().clone().into_parts();
    parts.path_and_query = format!("/{}{query}", request.uri().path().trim_matches('/')).parse().ok();
    if let Ok(uri) = parts.try_into() {
        *request.uri_mut() = uri;
    }
    request
}
