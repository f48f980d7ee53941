//! The record endpoints of version 3, and the cluster id that their paths need.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use client::{Delivery, Record, RecordHeader};
use http_server::{RequestBody, Reservation, Upload};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use serde_json::{Value as Json, json};
use service_runtime::streamed::BodyWriter;

use crate::authentication::{User, Users};
use crate::embedded_formats::{Format, resolve};
use crate::error::{Error, Result};
use crate::produce_v2::{check_topic, send};
use crate::{BaseUrl, Caller, REQUEST_MAX, parse};

const ENTRIES_MAX: usize = 10_000;
/// A request stream is processed in chunks of this many bytes. The records of one chunk are in flight together.
const CHUNK_MAX: usize = 128 << 10;
const JSON: [(header::HeaderName, &str); 1] = [(header::CONTENT_TYPE, "application/json")];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request {
    /// Identifies an entry of a batch in the response. Requests in a stream have no id.
    id: Option<String>,
    partition_id: Option<i32>,
    #[serde(default)]
    headers: Vec<Header>,
    key: Option<Data>,
    value: Option<Data>,
    timestamp: Option<String>,
}

#[derive(Deserialize)]
struct Header {
    name: String,
    value: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Data {
    r#type: Option<String>,
    subject: Option<String>,
    subject_name_strategy: Option<String>,
    schema_id: Option<i32>,
    schema_version: Option<i32>,
    schema: Option<String>,
    data: Option<Box<RawValue>>,
}

#[derive(Deserialize)]
struct Batch<T> {
    entries: Vec<T>,
}

/// Returns the cluster's id, or 404 if it differs from the `expected` id of the request's path.
async fn cluster_id(user: &User, expected: Option<&str>) -> Result<String> {
    let id = user.session.admin().await?.cluster().metadata().cluster_id.clone().unwrap_or_default();
    match expected.filter(|expected| *expected != id) {
        Some(expected) => Err(Error::new(404, format!("Cluster {expected} cannot be found."))),
        None => Ok(id),
    }
}

fn describe(base: &str, id: &str) -> Json {
    json!({"kind": "KafkaCluster", "metadata": {"self": format!("{base}/v3/clusters/{id}"), "resource_name": format!("crn:///kafka={id}")}, "cluster_id": id})
}

pub(crate) async fn clusters(Caller(user): Caller, BaseUrl(base): BaseUrl) -> Result<Response> {
    let data = [describe(&base, &cluster_id(&user, None).await?)];
    Ok((JSON, json!({"kind": "KafkaClusterList", "metadata": {"self": format!("{base}/v3/clusters"), "next": null}, "data": data}).to_string()).into_response())
}

pub(crate) async fn cluster(
    Caller(user): Caller,
    BaseUrl(base): BaseUrl,
    Path(id): Path<String>,
) -> Result<Response> {
    Ok((JSON, describe(&base, &cluster_id(&user, Some(&id)).await?).to_string()).into_response())
}

/// Takes a stream of JSON objects, and responds to each in order. An object that is not JSON ends the stream.
pub(crate) async fn records(
    State(users): State<Arc<Users>>,
    Caller(user): Caller,
    Path((cluster, topic)): Path<(String, String)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    cluster_id(&user, Some(&cluster)).await?;
    let body = service_runtime::streamed::body(async move |out| {
        let error = tokio::select! {
            ended = produce_stream(&user, (&cluster, &topic), body, &out) => ended.err(),
            error = users.revoked(&headers) => Some(error),
        };
        if let Some(error) = error {
            out.write(format!("{}\r\n", error.to_json())).await;
        }
    });
    Ok((JSON, body).into_response())
}

/// Produces each object of the request stream and writes its response. A failed record does not end the stream; a
/// returned error does.
async fn produce_stream(
    user: &Arc<User>,
    (cluster, topic): (&str, &str),
    mut body: Body,
    out: &BodyWriter,
) -> Result<()> {
    let (mut splitter, mut upload, mut is_empty) = (Splitter::default(), Upload::default(), true);
    while let Some(data) = upload.next(&mut body, splitter.object.len()).await? {
        for chunk in data.chunks(CHUNK_MAX) {
            let (objects, error) = splitter.push(chunk);
            let mut sent = Vec::new();
            for object in objects {
                let send = async {
                    // Memory for decoding the object is reserved until its record has been handed to the producer.
                    let _decoded = Reservation::for_json(&object).await?;
                    let request = parse(&object).map_err(|error| Error::new(400, error.message))?;
                    start_send(user, cluster, topic, request).await
                };
                sent.push(send.await);
            }

            // Each complete object begins a new upload, so the limits of an upload apply to one object and not to the
            // whole stream.
            if !sent.is_empty() {
                (upload, is_empty) = (Upload::default(), false);
            }
            for pending in sent {
                out.write(format!(
                    "{}\r\n",
                    finish_send(pending).await.unwrap_or_else(|error| error.to_json())
                ))
                .await;
            }

            // The objects before a syntax error have been answered by now.
            error.map_or(Ok(()), |message| Err(Error::new(400, message)))?;
        }
    }

    if is_empty || !splitter.object.is_empty() {
        return Err(Error::new(400, "The request is empty or ends inside an object."));
    }
    Ok(())
}

/// Produces the entries of a batch, and responds with the successes and the failures, each with its entry's id.
pub(crate) async fn batch(
    Caller(user): Caller,
    Path((cluster, topic)): Path<(String, String)>,
    body: Body,
) -> Result<Response> {
    let body = RequestBody::read_json(body, REQUEST_MAX).await?;
    cluster_id(&user, Some(&cluster)).await?;

    // The entries are first only counted, so that an oversized batch is refused before it is decoded.
    if parse::<Batch<IgnoredAny>>(&body).is_ok_and(|batch| batch.entries.len() > ENTRIES_MAX) {
        return Err(Error::new(413, format!("The batch has more than {ENTRIES_MAX} entries.")));
    }
    let Batch::<Request> { entries } = parse(&body).map_err(|error| Error::new(400, error.message))?;
    let ids: Vec<_> = entries.iter().filter_map(|entry| entry.id.clone()).collect();
    if ids.is_empty() || ids.iter().collect::<std::collections::BTreeSet<_>>().len() != entries.len() {
        return Err(Error::new(400, "A batch needs entries, each with an id of its own."));
    }

    // All records are sent before the first is awaited, so that the producer can batch them.
    let (mut sent, mut successes, mut failures) = (Vec::new(), Vec::new(), Vec::new());
    for entry in entries {
        sent.push(start_send(&user, &cluster, &topic, entry).await);
    }
    for (id, pending) in ids.into_iter().zip(sent) {
        let (list, mut result) = match finish_send(pending).await {
            Ok(result) => (&mut successes, result),
            Err(error) => (&mut failures, error.to_json()),
        };
        result["id"] = id.into();
        list.push(result);
    }
    Ok((StatusCode::MULTI_STATUS, JSON, json!({"successes": successes, "failures": failures}).to_string())
        .into_response())
}

/// Sends a record. Returns its delivery and the part of the response that is known already.
async fn start_send(
    user: &Arc<User>,
    cluster: &str,
    topic: &str,
    request: Request,
) -> Result<(Delivery, Json)> {
    // As a `u32`, a negative partition is too high for any topic, so `check_topic` refuses it.
    check_topic(user, topic, request.partition_id.map(|index| index as u32)).await?;
    let (mut record, mut response) =
        (Record::new(topic), json!({"error_code": 200, "cluster_id": cluster, "topic_name": topic}));
    for (part, data, bytes) in
        [("key", request.key, &mut record.key), ("value", request.value, &mut record.value)]
    {
        if let Some(data) = data {
            (*bytes, response[part]) = encode(user, format!("{topic}-{part}"), data).await?;
        }
    }

    for Header { name, value } in request.headers {
        let value = value
            .map(|value| BASE64.decode(value))
            .transpose()
            .map_err(|_| Error::new(400, format!("The value of the header {name} is not base64.")))?;
        record.headers.push(RecordHeader { key: name.into(), value: value.map(Into::into) });
    }
    record.partition = request.partition_id.map(Into::into);
    record.timestamp = request
        .timestamp
        .map(|text| operations::time::parse(&text))
        .transpose()
        .map_err(|error| Error::new(400, error.message))?;
    Ok((send(user, record).await?, response))
}

/// Waits for a record's acknowledgement, and completes its response.
async fn finish_send(sent: Result<(Delivery, Json)>) -> Result<Json> {
    let (delivery, mut response) = sent?;
    let at = delivery.await?;
    response["partition_id"] = at.partition.partition.0.into();
    response["offset"] = at.offset.0.into();
    response["timestamp"] = operations::time::format(at.timestamp).into();
    Ok(response)
}

/// Encodes a key or value. Returns its bytes and its description for the response.
async fn encode(user: &User, default_subject: String, data: Data) -> Result<(Option<Bytes>, Json)> {
    let invalid = |message: String| Error::new(400, message);
    let named = data
        .r#type
        .map(|name| Format::named(&name).ok_or_else(|| invalid(format!("{name} is not a type."))))
        .transpose()?;
    if let Some(strategy) = data.subject_name_strategy.filter(|strategy| strategy != "TOPIC_NAME") {
        return Err(invalid(format!(
            "The subject name strategy {strategy} is not supported. Name the subject."
        )));
    }

    let (subject, mut id) = (data.subject.unwrap_or(default_subject), data.schema_id);
    if let Some(version) = data.schema_version {
        let found = operations::schemas::get(&user.session, &subject, Some(version))
            .await
            .map_err(|error| invalid(error.message))?;
        id = found["id"].as_i64().and_then(|id| id.try_into().ok());
    }
    let schema = match named {
        Some(Format::Registered(kind)) => {
            Some(resolve(&user.session, &subject, Some(kind), id, data.schema.as_deref())?)
        }

        // Without a type, the data has a schema of whatever type the registry has for it.
        None => Some(resolve(&user.session, &subject, None, id, data.schema.as_deref())?),
        Some(format) if id.is_some() || data.schema.is_some() => {
            return Err(invalid(format!("The type {} has no schema.", format.name())));
        }
        Some(_) => None,
    };

    let format = schema
        .as_ref()
        .map(|schema| Format::Registered(schema.definition.kind))
        .or(named)
        .expect("there is a type or a schema");
    let bytes = data
        .data
        .map(|data| format.encode(schema.as_deref(), &data))
        .transpose()
        .map_err(|error| invalid(error.message))?;

    let mut response =
        json!({"type": format.name().to_uppercase(), "size": bytes.as_ref().map_or(0, Bytes::len)});
    if let Some(schema) = schema {
        (response["subject"], response["schema_id"]) = (subject.into(), schema.id.into());
    }
    Ok((bytes, response))
}

/// Finds the ends of JSON objects in a stream of chunks, looking at each byte once.
#[derive(Default)]
struct Splitter {
    /// The bytes of the object that has begun and not yet ended.
    object: Vec<u8>,
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Splitter {
    /// Returns the objects that end in this chunk, and why the stream cannot continue after them.
    fn push(&mut self, chunk: &[u8]) -> (Vec<Vec<u8>>, Option<&'static str>) {
        let mut objects = Vec::new();
        for &byte in chunk {
            match byte {
                _ if self.in_string => {
                    self.in_string = byte != b'"' || self.is_escaped;
                    self.is_escaped = byte == b'\\' && !self.is_escaped;
                }
                b'{' => self.depth += 1,
                _ if self.depth == 0 && byte.is_ascii_whitespace() => continue,
                _ if self.depth == 0 => {
                    return (objects, Some("The request must be a sequence of JSON objects."));
                }
                b'}' => self.depth -= 1,
                _ => self.in_string = byte == b'"',
            }
            self.object.push(byte);
            if self.depth == 0 {
                objects.push(std::mem::take(&mut self.object));
            }
        }
        (objects, (self.object.len() > REQUEST_MAX).then_some("An object is larger than 64 MiB."))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_are_found_wherever_the_chunks_end() {
        let objects = [r#"{"a":"}\"\\"}"#, r#"{"b":{"c":[{}]}}"#];
        let stream = objects.join("\r\n");
        for size in 1..stream.len() {
            let mut splitter = Splitter::default();
            let found: Vec<_> =
                stream.as_bytes().chunks(size).flat_map(|chunk| splitter.push(chunk).0).collect();
            assert_eq!(found, objects.map(str::as_bytes), "{size}");
        }
        assert!(Splitter::default().push(b"{} [").1.is_some());
    }
}
