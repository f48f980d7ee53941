//! Conversions of [`Error`] for the registry's server.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use http_server::Denied;
use serde_json::json;

use crate::Error;

/// The header of every response of the registry.
pub const CONTENT_TYPE: [(header::HeaderName, &str); 1] =
    [(header::CONTENT_TYPE, "application/vnd.schemaregistry.v1+json")];

impl Error {
    /// Returns error 50001, for a failure to read or write the `_schemas` topic.
    pub fn backend(why: impl std::fmt::Display) -> Self {
        Self::new(50001, format!("Error while accessing the topic of schemas: {why}"))
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, CONTENT_TYPE, json!({"error_code": self.code, "message": self.message}).to_string())
            .into_response()
    }
}

impl From<Denied> for Error {
    fn from(denied: Denied) -> Self {
        Self::new(40301, denied.to_string())
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        Self::backend(error)
    }
}
