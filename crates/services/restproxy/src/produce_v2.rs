//! Produce requests of version 2. A request that cannot be converted as a whole writes nothing.

use std::time::Duration;

use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use client::{Delivery, Record};
use operations::{ErrorKind, snapshot};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};

use crate::authentication::User;
use crate::embedded_formats::{Format, resolve};
use crate::error::{Error, KEY_SCHEMA_MISSING, Result, VALUE_SCHEMA_MISSING};
use crate::metadata::no_partition;
use crate::{Caller, parse, reply};

/// How long a topic that the broker creates automatically may take to appear.
const CREATION_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    records: Vec<Entry>,
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    key: Option<Box<RawValue>>,
    value: Option<Box<RawValue>>,
    partition: Option<i32>,
}

pub(crate) async fn to_topic(
    Caller(user): Caller,
    Path(topic): Path<String>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response> {
    produce(&user, &topic, None, &headers, &body).await
}

pub(crate) async fn to_partition(
    Caller(user): Caller,
    Path((topic, partition)): Path<(String, i32)>,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response> {
    produce(&user, &topic, Some(partition), &headers, &body).await
}

async fn produce(
    user: &User,
    topic: &str,
    partition: Option<i32>,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<Response> {
    let media_type =
        headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let format = Format::of_media_type(media_type).or(media_type.starts_with(crate::V2_JSON).then_some(Format::Binary)).ok_or_else(|| {
        Error::new(415, "Set Content-Type to application/vnd.kafka.FORMAT.v2+json, where FORMAT is json, binary, avro, protobuf or jsonschema.")
    })?;
    let request: Request = parse(body)?;
    if request.records.is_empty() {
        return Err(Error::new(422, "records must not be empty"));
    }
    let highest = request
        .records
        .iter()
        .filter_map(|entry| entry.partition)
        .chain(partition)
        .map(|index| index as u32)
        .max();
    check_topic(user, topic, highest).await?;
    let schema =
        |part: &str, is_used: bool, id: Option<i32>, text: &Option<String>, missing: u32| match format {
            Format::Registered(kind) if id.is_some() || text.is_some() => {
                resolve(&user.session, &format!("{topic}-{part}"), Some(kind), id, text.as_deref()).map(Some)
            }
            Format::Registered(_) if is_used => Err(Error::new(
                missing,
                format!("Request includes {part}s but does not include {part} schema"),
            )),
            _ => Ok(None),
        };
    let key_schema = schema(
        "key",
        request.records.iter().any(|entry| entry.key.is_some()),
        request.key_schema_id,
        &request.key_schema,
        KEY_SCHEMA_MISSING,
    )?;
    let value_schema = schema(
        "value",
        request.records.iter().any(|entry| entry.value.is_some()),
        request.value_schema_id,
        &request.value_schema,
        VALUE_SCHEMA_MISSING,
    )?;
    let convert = |entry: &Entry| {
        let key = entry.key.as_ref().map(|key| format.encode(key_schema.as_deref(), key)).transpose()?;
        let value =
            entry.value.as_ref().map(|value| format.encode(value_schema.as_deref(), value)).transpose()?;
        Ok(Record {
            key,
            value,
            partition: partition.or(entry.partition).map(Into::into),
            ..Record::new(topic)
        })
    };
    let mut deliveries = Vec::new();
    for record in request.records.iter().map(convert).collect::<Result<Vec<_>>>()? {
        deliveries.push(send(user, record).await);
    }
    let (mut offsets, mut status) = (Vec::<Json>::new(), StatusCode::OK);
    for delivery in deliveries {
        offsets.push(match async { Ok::<_, Error>(delivery?.await?) }.await {
            Ok(at) => json!({"partition": at.partition.partition.0, "offset": at.offset.0, "error_code": null, "error": null}),
            Err(error) => {
                status = if error.status().is_client_error() { error.status() } else { status };
                json!({"partition": null, "offset": null, "error_code": error.code, "error": error.message})
            }
        });
    }
    let [key_id, value_id] = [key_schema, value_schema].map(|schema| schema.map(|schema| schema.id));
    Ok((status, reply(json!({"offsets": offsets, "key_schema_id": key_id, "value_schema_id": value_id})))
        .into_response())
}

pub(crate) async fn send(user: &User, record: Record) -> Result<Delivery> {
    Ok(user.producer().await?.send(record).await?)
}

/// Checks that a topic has this partition. As for any producer, the broker may create the topic.
pub(crate) async fn check_topic(user: &User, topic: &str, partition: Option<u32>) -> Result<()> {
    let cluster = user.producer().await?.cluster();
    let has_partition = |count: usize| partition.is_none_or(|index| (index as usize) < count);
    if cluster
        .topic(topic, true, tokio::time::Instant::now() + CREATION_TIMEOUT)
        .await
        .is_ok_and(|known| has_partition(known.partitions.len()))
    {
        return Ok(());
    }
    match snapshot::layout_of(user.session.admin().await?, topic).await {
        Ok(found) if has_partition(found.partitions.len()) => Ok(cluster.refresh().await?),
        Ok(_) => Err(no_partition()),
        Err(error) if error.kind == ErrorKind::Invalid => Err(Error::new(400, error.message)),
        Err(error) => Err(error.into()),
    }
}
