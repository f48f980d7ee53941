//! Errors with REST Proxy's codes, whose first three digits are the HTTP status.

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use http_server::BodyError;
use operations::ErrorKind;
use serde_json::{Value as Json, json};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

pub(crate) const TOPIC_NOT_FOUND: u32 = 40401;
pub(crate) const PARTITION_NOT_FOUND: u32 = 40402;
pub(crate) const INSTANCE_NOT_FOUND: u32 = 40403;
pub(crate) const WRONG_FORMAT: u32 = 40601;
pub(crate) const INSTANCE_EXISTS: u32 = 40902;
pub(crate) const ILLEGAL_STATE: u32 = 40903;
pub(crate) const KEY_SCHEMA_MISSING: u32 = 42201;
pub(crate) const VALUE_SCHEMA_MISSING: u32 = 42202;
pub(crate) const CONVERSION_FAILED: u32 = 42203;
pub(crate) const INVALID_CONSUMER_CONFIG: u32 = 42204;
pub(crate) const INVALID_SCHEMA: u32 = 42205;
pub(crate) const KAFKA_ERROR: u32 = 50002;
pub(crate) const KAFKA_RETRIABLE_ERROR: u32 = 50003;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Error {
    pub(crate) code: u32,
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn new(code: u32, message: impl ToString) -> Self {
        Self { code, message: message.to_string() }
    }

    pub(crate) fn status(&self) -> StatusCode {
        StatusCode::from_u16(if self.code > 999 { self.code / 100 } else { self.code } as u16)
            .expect("a code begins with a status")
    }

    pub(crate) fn to_json(&self) -> Json {
        json!({"error_code": self.code, "message": self.message})
    }
}

impl From<operations::Error> for Error {
    fn from(error: operations::Error) -> Self {
        let code = match error.kind {
            ErrorKind::NotFound => TOPIC_NOT_FOUND,
            ErrorKind::Unauthenticated => 40101,
            ErrorKind::Denied => 40301,
            ErrorKind::Unavailable => KAFKA_RETRIABLE_ERROR,
            _ => KAFKA_ERROR,
        };
        Self::new(code, error.message)
    }
}

impl From<client::Error> for Error {
    fn from(error: client::Error) -> Self {
        if error.code() == Some(base::error_code::ErrorCode::INVALID_RECORD) {
            return Self::new(CONVERSION_FAILED, error);
        }
        operations::Error::from(error).into()
    }
}

impl From<serde_json::Error> for Error {
    fn from(error: serde_json::Error) -> Self {
        Self::new(if error.is_data() { 422 } else { 400 }, error)
    }
}

impl From<BodyError> for Error {
    fn from(error: BodyError) -> Self {
        Self::new(error.status().as_u16().into(), error)
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let challenge = (self.status() == StatusCode::UNAUTHORIZED)
            .then_some([(header::WWW_AUTHENTICATE, "Basic realm=\"Kafka\"")]);
        (self.status(), challenge, crate::reply(self.to_json())).into_response()
    }
}
