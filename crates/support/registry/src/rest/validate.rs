//! `POST /topics/TOPIC/validate?key=STRATEGY&value=STRATEGY`, whose body is a record batch.

use axum::body::Body;
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use base::config::schema_validation::SubjectNameStrategy;
use http_server::{ChangedNothing, Operation, RequestBody};

use super::request::Call;
use crate::error::{Error, Result};
use crate::validation::{BATCH_BYTES_MAX, BatchCheck};

pub(super) async fn batch(call: Call, body: Body) -> Result<Response> {
    let topic = call.topic();
    call.caller.topic(Operation::Describe, topic)?;
    let key = strategy(&call, "key")?;
    let value = strategy(&call, "value")?;
    if key.is_none() && value.is_none() {
        return Err(Error::new(400, "The parameter key or value must name a subject name strategy."));
    }

    let batch = match RequestBody::read(body, BATCH_BYTES_MAX).await {
        Ok(batch) => batch,
        Err(error) => return Ok(error.into_response()),
    };

    let check = BatchCheck {
        registry: &call.registry,
        caller: &call.caller,
        topic,
        key,
        value,
        batch: batch.buffer(),
    };
    Ok((Extension(ChangedNothing), check.run().await.map(Json)).into_response())
}

fn strategy(call: &Call, parameter: &'static str) -> Result<Option<SubjectNameStrategy>> {
    let Some(name) = call.values(parameter).next() else { return Ok(None) };
    let unknown = || Error::new(400, format!("{name} is not a subject name strategy."));
    SubjectNameStrategy::parse(name).map(Some).ok_or_else(unknown)
}
