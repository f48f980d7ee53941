//! Response bodies: `application/vnd.schemaregistry.v1+json`, and errors with `error_code` and `message`.

use axum::response::{IntoResponse, Response};
use serde::Serialize;
use serde_json::{Value, json};

use super::request::Call;
use crate::error::{Error, Result};
use crate::registry::{Registry, guid};
use crate::topic_records::SchemaValue;

/// A successful response with a JSON body.
pub(super) struct Answer(Value);

impl IntoResponse for Answer {
    fn into_response(self) -> Response {
        (schema::CONTENT_TYPE, self.0.to_string()).into_response()
    }
}

pub(super) fn answer(value: impl Serialize) -> Result<Answer> {
    serde_json::to_value(value).map(Answer).map_err(Error::backend)
}

/// Returns a version of a subject as responses show it.
pub(super) fn registered(call: &Call, registry: &Registry, mut version: SchemaValue) -> Result<Value> {
    let guid = guid(&version.definition, &version.contract);
    version.definition =
        call.formatted(registry, crate::subject_context::split(&version.subject).0, &version.definition)?;
    let mut shown = json!(version);
    if let Some(fields) = shown.as_object_mut().filter(|_| !version.deleted) {
        fields.shift_remove("deleted");
    }
    shown["guid"] = guid.into();
    Ok(shown)
}

pub(super) async fn nothing() -> Answer {
    Answer(json!({}))
}

pub(super) async fn no_such_route() -> Error {
    Error::new(404, "HTTP 404 Not Found")
}

pub(super) async fn no_such_method() -> Error {
    Error::new(405, "HTTP 405 Method Not Allowed")
}
