//! Response formats, and streamed response bodies.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures_core::Stream;
use http_server::Identity;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;

use super::super::permissions::Rejection;
use super::super::session::Session;
use crate::error::{Error, ErrorKind};

/// An error response.
pub(super) struct Failure {
    status: u16,
    body: Json,
}

impl Failure {
    pub(super) fn generic(status: u16, message: impl Into<String>) -> Self {
        Self::new(u32::from(status) * 100, "generic_error", message.into())
    }

    fn new(code: u32, kind: &str, message: String) -> Self {
        Self {
            status: (code / 100) as u16,
            body: json!({"@type": kind, "error_code": code, "message": message}),
        }
    }

    /// Creates the response for a statement error, including its position.
    pub(super) fn statement(error: &Error, sql: &str, before: Vec<Json>) -> Self {
        let code = match error.kind {
            ErrorKind::Server => 50000,
            ErrorKind::Syntax | ErrorKind::Statement => 40001,
        };
        let mut failure = Self::new(code, "statement_error", error.explain(sql));
        failure.body["statementText"] = sql.into();
        failure.body["entities"] = before.into();
        failure
    }

    pub(super) fn rejected(rejection: Rejection, sql: &str, before: Vec<Json>) -> Self {
        match rejection {
            Rejection::Invalid(error) | Rejection::Coded(_, error) => Self::statement(&error, sql, before),
            Rejection::Denied(denied) => {
                let mut failure = Self::from(denied);
                failure.body["statementText"] = sql.into();
                failure.body["entities"] = before.into();
                failure
            }
        }
    }

    /// Appends a line to the error message.
    pub(super) fn with_line(mut self, line: String) -> Self {
        self.body["message"] =
            format!("{}\n{line}", self.body["message"].as_str().unwrap_or_default().trim_end()).into();
        self
    }

    pub(super) fn body(self) -> Json {
        self.body
    }
}

impl From<http_server::Denied> for Failure {
    fn from(denied: http_server::Denied) -> Self {
        Self::new(40301, "generic_error", denied.to_string())
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        (status, [(header::CONTENT_TYPE, JSON)], self.body.to_string()).into_response()
    }
}

pub(super) const JSON: &str = "application/json";

pub(super) type Answer = Result<Response, Failure>;

pub(super) fn json(value: &Json) -> Response {
    ([(header::CONTENT_TYPE, JSON)], value.to_string()).into_response()
}

/// The session of a request's user, without properties and variables.
impl<S: Sync> FromRequestParts<S> for Session {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Response> {
        let mut session =
            Self { caller: parts.extensions.get().cloned().unwrap_or_default(), ..Self::default() };
        if let Some(identity) = parts.extensions.get::<Identity>() {
            session.identify(identity).await.map_err(|error| {
                let status = if matches!(error, security::Error::Unavailable(_)) { 503 } else { 401 };
                Failure::generic(status, error.to_string()).into_response()
            })?;
        }
        Ok(session)
    }
}

/// The most memory that the structure of a request takes when it is decoded: a few thousand values.
const STRUCTURE_BYTES_MAX: usize = 1 << 20;

/// Parses a request body.
pub(super) fn read<T: DeserializeOwned>(bytes: &Bytes) -> Result<T, Failure> {
    if crate::budget::decoded_json_size(bytes) > bytes.len() + STRUCTURE_BYTES_MAX {
        return Err(Failure::generic(413, "The request has too many JSON values."));
    }
    // A null field is an absent one.
    serde_json::from_slice(bytes)
        .and_then(|mut fields: serde_json::Map<String, Json>| {
            fields.retain(|_, value| !value.is_null());
            serde_json::from_value(fields.into())
        })
        .map_err(|error| Failure::generic(400, format!("the body cannot be read: {error}")))
}

/// Converts property values to strings. They may also be JSON numbers or booleans.
pub(super) fn texts(values: serde_json::Map<String, Json>) -> std::collections::BTreeMap<String, String> {
    let text = |value: Json| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    values.into_iter().map(|(name, value)| (name, text(value))).collect()
}

pub(super) async fn no_such_route() -> Failure {
    Failure::generic(404, "HTTP 404 Not Found")
}

pub(super) async fn no_such_method() -> Failure {
    Failure::generic(405, "HTTP 405 Method Not Allowed")
}

/// A response body whose chunks come from a channel.
struct Pieces(mpsc::Receiver<Bytes>);

impl Stream for Pieces {
    type Item = Result<Bytes, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context).map(|piece| piece.map(Ok))
    }
}

/// Returns a sender of chunks and the streamed response. Sending fails once the client disconnects.
pub(super) fn streamed(content_type: &str) -> (mpsc::Sender<Bytes>, Response) {
    let (sender, pieces) = mpsc::channel(16);
    let headers = [(header::CONTENT_TYPE, content_type.to_owned())];
    (sender, (headers, Body::from_stream(Pieces(pieces))).into_response())
}
