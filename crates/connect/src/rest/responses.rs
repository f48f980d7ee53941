//! Responses in Kafka Connect's format: an error is `{"error_code": 404, "message": "…"}`.

use axum::Json;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use crate::herder::Refusal;

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, Json(json!({"error_code": self.status, "message": self.message}))).into_response()
    }
}

/// The result of a handler.
pub(super) type ApiResult<T = Json<Value>> = Result<T, Refusal>;

/// Parses a request body as JSON.
pub(super) fn body(bytes: &Bytes) -> ApiResult<Value> {
    // Kafka Connect responds with 500 to a malformed body.
    serde_json::from_slice(bytes)
        .map_err(|error| Refusal::new(500, format!("the body is not valid JSON: {error}")))
}

pub(super) async fn no_such_route() -> Refusal {
    Refusal::new(404, "HTTP 404 Not Found")
}

pub(super) async fn no_such_method() -> Refusal {
    Refusal::new(405, "HTTP 405 Method Not Allowed")
}
