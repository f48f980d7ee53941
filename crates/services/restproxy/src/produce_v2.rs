//! Produce requests of version 2. A request that cannot be converted as a whole writes nothing.

use std::collections::VecDeque;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use client::{Delivery, Record};
use http_server::{RequestBody, Reservation};
use operations::{ErrorKind, offset_snapshot};
use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::authentication::User;
use crate::embedded_formats::{Format, resolve};
use crate::error::{Error, KEY_SCHEMA_MISSING, Result, VALUE_SCHEMA_MISSING};
use crate::metadata::no_partition;
use crate::record_list::{self, RecordList};
use crate::{Caller, REQUEST_MAX, V2_JSON, parse};

/// How long a topic that the broker creates automatically may take to appear.
const CREATION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a client may take to read each chunk of a streamed response.
const READ_TIMEOUT: Duration = Duration::from_secs(60);
const RECORDS_MAX: usize = 5_000_000;
/// The bytes of memory that a record and its outcome take, apart from the key and value.
const RECORD_BYTES: usize = 28;
/// The most records of a request that may be sent and not yet acknowledged.
const IN_FLIGHT_MAX: usize = 20_000;
/// A response with more offsets than this is streamed in chunks of this many offsets.
const OFFSETS_PER_CHUNK: usize = 1000;
/// The most distinct errors kept for one request. A record with yet another error is reported with the last error that
/// was kept.
const ERRORS_MAX: usize = 1000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Request<'a> {
    #[serde(borrow)]
    records: &'a RawValue,
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
}

pub(crate) async fn to_topic(
    Caller(user): Caller,
    Path(topic): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    produce(&user, &topic, None, &headers, body).await
}

pub(crate) async fn to_partition(
    Caller(user): Caller,
    Path((topic, partition)): Path<(String, i32)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response> {
    produce(&user, &topic, Some(partition), &headers, body).await
}

/// Writes the records of a request, and responds with the outcome of each. `partition` is that of the request's path,
/// and wins over those of the records.
async fn produce(
    user: &User,
    topic: &str,
    partition: Option<i32>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response> {
    let body = RequestBody::read(body, REQUEST_MAX).await?;
    let media_type =
        headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let default_format = media_type.starts_with(V2_JSON).then_some(Format::Binary);
    let Some(format) = Format::of_media_type(media_type).or(default_format) else {
        return Err(Error::new(
            415,
            "Set Content-Type to application/vnd.kafka.FORMAT.v2+json, where FORMAT is json, binary, avro, protobuf or jsonschema.",
        ));
    };
    let request: Request<'_> = parse(&body)?;

    // The first pass over the records only finds out which schemas and partitions they need, and how much memory. As a
    // `u32`, a negative partition is too high for any topic, so `check_topic` refuses it.
    let (mut count, mut has_keys, mut has_values) = (0, false, false);
    let mut highest_partition = partition.map(|index| index as u32);
    record_list::for_each(request.records, |entry| {
        count += 1;
        has_keys |= entry.key.is_some();
        has_values |= entry.value.is_some();
        highest_partition = highest_partition.max(entry.partition.map(|index| index as u32));
        if count > RECORDS_MAX {
            return Err(Error::new(413, format!("The request has more than {RECORDS_MAX} records.")));
        }
        Ok(())
    })?;
    if count == 0 {
        return Err(Error::new(422, "records must not be empty"));
    }
    check_topic(user, topic, highest_partition).await?;

    // `is_used` says whether any record has this part, and `missing` is the error code if its schema is then not
    // given.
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
    let key_schema = schema("key", has_keys, request.key_schema_id, &request.key_schema, KEY_SCHEMA_MISSING)?;
    let value_schema =
        schema("value", has_values, request.value_schema_id, &request.value_schema, VALUE_SCHEMA_MISSING)?;

    // The second pass converts all records before any is sent, so that a failed conversion writes nothing.
    // The body's size is reserved twice, because the producer keeps a copy of the records in flight.
    let mut reservation = Reservation::for_decoding(2 * body.len() + count * RECORD_BYTES).await?;
    let mut records = RecordList::new(count, 2 * REQUEST_MAX);
    record_list::for_each(request.records, |entry| {
        let key = entry.key.map(|key| format.encode(key_schema.as_deref(), key)).transpose()?;
        let value = entry.value.map(|value| format.encode(value_schema.as_deref(), value)).transpose()?;
        records.push([key, value], partition.or(entry.partition))
    })?;

    // The request is freed before the wait for the acknowledgements. After that wait, only the outcomes need reserved
    // memory.
    drop(request);
    drop(body);

    let outcomes = Outcomes::of(user, records.into_records(topic)).await;
    reservation.shrink_to(count * size_of::<Outcome>());
    let [key_id, value_id] = [key_schema, value_schema].map(|schema| json!(schema.map(|schema| schema.id)));
    Ok(outcomes.respond(format!(r#"],"key_schema_id":{key_id},"value_schema_id":{value_id}}}"#), reservation))
}

enum Outcome {
    Written {
        partition: i32,
        offset: i64,
    },
    /// The record was not written. The number is the index of its error in [`Outcomes::errors`].
    Failed(usize),
}

/// What became of each record of a request.
struct Outcomes {
    per_record: Vec<Outcome>,
    errors: Vec<Error>,
    status: StatusCode,
}

impl Outcomes {
    /// Sends the records, and waits for the outcome of each.
    async fn of(user: &User, records: impl ExactSizeIterator<Item = Record>) -> Self {
        let mut outcomes = Self {
            per_record: Vec::with_capacity(records.len()),
            errors: Vec::new(),
            status: StatusCode::OK,
        };
        let mut in_flight = VecDeque::new();
        for record in records {
            if in_flight.len() == IN_FLIGHT_MAX {
                outcomes.add(in_flight.pop_front().expect("it is not empty")).await;
            }
            in_flight.push_back(send(user, record).await);
        }
        for sent in in_flight {
            outcomes.add(sent).await;
        }
        outcomes
    }

    async fn add(&mut self, sent: Result<Delivery>) {
        let outcome = match async { Ok::<_, Error>(sent?.await?) }.await {
            Ok(at) => Outcome::Written { partition: at.partition.partition.0, offset: at.offset.0 },
            Err(error) => {
                if error.status().is_client_error() {
                    self.status = error.status();
                }
                Outcome::Failed(self.error_index(error))
            }
        };
        self.per_record.push(outcome);
    }

    /// Returns the index of an error in `errors`, and adds the error if it is new and there is room.
    fn error_index(&mut self, error: Error) -> usize {
        if let Some(index) = self.errors.iter().rposition(|known| *known == error) {
            return index;
        }
        if self.errors.len() < ERRORS_MAX {
            self.errors.push(error);
        }
        self.errors.len() - 1
    }

    /// Formats one chunk of the response's `offsets` array, beginning with the record at index `first`.
    fn chunk(&self, first: usize) -> String {
        let entry = |outcome: &Outcome| match outcome {
            Outcome::Written { partition, offset } => {
                format!(r#"{{"partition":{partition},"offset":{offset},"error_code":null,"error":null}}"#)
            }
            Outcome::Failed(index) => {
                let Error { code, message } = &self.errors[*index];
                json!({"partition": null, "offset": null, "error_code": code, "error": message}).to_string()
            }
        };
        let entries: Vec<_> = self.per_record[first..].iter().take(OFFSETS_PER_CHUNK).map(entry).collect();
        format!("{}{}", if first == 0 { r#"{"offsets":["# } else { "," }, entries.join(","))
    }

    /// Builds the response, which is streamed if it is long. `end` is the JSON text that follows the last offset.
    fn respond(self, end: String, reservation: Reservation) -> Response {
        let (status, headers) = (self.status, [(header::CONTENT_TYPE, V2_JSON)]);
        if self.per_record.len() <= OFFSETS_PER_CHUNK {
            return (status, headers, self.chunk(0) + &end).into_response();
        }

        let body = service_runtime::streamed::body(async move |out| {
            for first in (0..self.per_record.len()).step_by(OFFSETS_PER_CHUNK) {
                // A client that stops reading must not keep the reservation.
                if tokio::time::timeout(READ_TIMEOUT, out.write(self.chunk(first))).await.is_err() {
                    drop((self, reservation));
                    return out.fail("the client does not read the response".to_owned()).await;
                }
            }
            out.write(end).await;
        });
        (status, headers, body).into_response()
    }
}

pub(crate) async fn send(user: &User, record: Record) -> Result<Delivery> {
    Ok(user.producer().await?.send(record).await?)
}

/// Checks that a topic may be written and has this partition. As for any producer, the broker may create the topic.
pub(crate) async fn check_topic(user: &User, topic: &str, partition: Option<u32>) -> Result<()> {
    service_runtime::topic_log::check_not_internal(topic).map_err(|error| Error::new(40301, error))?;
    let cluster = user.producer().await?.cluster();
    let has_partition = |count: usize| partition.is_none_or(|index| (index as usize) < count);
    if cluster
        .topic(topic, true, tokio::time::Instant::now() + CREATION_TIMEOUT)
        .await
        .is_ok_and(|known| has_partition(known.partitions.len()))
    {
        return Ok(());
    }

    // The producer's metadata may be stale, so the cluster is asked before the request is refused.
    match offset_snapshot::layout_of(user.session.admin().await?, topic).await {
        Ok(found) if has_partition(found.partitions.len()) => Ok(cluster.refresh().await?),
        Ok(_) => Err(no_partition()),
        Err(error) if error.kind == ErrorKind::Invalid => Err(Error::new(400, error.message)),
        Err(error) => Err(error.into()),
    }
}
