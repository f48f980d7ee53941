//! The routes that the servers of a service call on each other.

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};

use super::super::Server;
use crate::storage::table_shards::Miss;
use crate::storage::table_shards::membership::{PageParameters, SECRET_HEADER, encode_page};

/// Responds only to a request that has the secret of a server, and adds this server's secret to the response.
fn respond<R: IntoResponse>(server: &Server, headers: &HeaderMap, response: impl FnOnce() -> R) -> Response {
    match headers.get(SECRET_HEADER).and_then(|secret| server.0.tables.peers.admit(secret.as_bytes())) {
        Some(secret) => ([(SECRET_HEADER, secret)], response()).into_response(),
        None => StatusCode::FORBIDDEN.into_response(),
    }
}

pub(super) async fn status(State(server): State<Server>, headers: HeaderMap) -> Response {
    respond(&server, &headers, || axum::Json(server.0.tables.status()))
}

pub(super) async fn page(
    State(server): State<Server>,
    headers: HeaderMap,
    parameters: Result<Query<PageParameters>, QueryRejection>,
) -> Response {
    respond(&server, &headers, || {
        let request = parameters.ok().and_then(|Query(parameters)| parameters.request());
        match request.map(|request| server.0.tables.local_page(&request)) {
            Some(Ok(page)) => (StatusCode::OK, encode_page(&page)),
            Some(Err(Miss::Loading(problem))) => {
                (StatusCode::SERVICE_UNAVAILABLE, problem.unwrap_or_default().into_bytes())
            }
            Some(Err(Miss::Halted(reason))) => (StatusCode::CONFLICT, reason.into_bytes()),
            Some(Err(Miss::Absent)) => (StatusCode::NOT_FOUND, Vec::new()),
            None => (StatusCode::BAD_REQUEST, Vec::new()),
        }
    })
}
