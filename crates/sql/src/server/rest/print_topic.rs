//! PRINT: the records of a topic in readable form.

use std::time::Duration;

use axum::body::Bytes;
use base64::Engine as _;
use client::ConsumerRecord;
use formats::schema_id::Part;
use http_server::{Caller, Operation, ResourceType};

use super::super::session::Session;
use super::super::topic_scan::pace_fetch;
use super::super::{Server, topics, unreachable};
use super::responses::{Answer, Failure, streamed};
use crate::data::cast::display;
use crate::data::value::Value;
use crate::error::Error;
use crate::ksql::catalog::Source;
use crate::ksql::streaming_query::key_serde;
use crate::record_formats::prefixed;
use crate::record_formats::schema_registry::{Readers, SchemasRef, subject};
use crate::syntax::statement::Statement;

/// Decodes records by their registered schemas.
struct Decoder {
    readers: Readers,
    /// If present, the only schemas that may be used. Otherwise a caller with write access to the topic could
    /// read any schema by its id.
    ids: Option<Vec<i32>>,
}

impl Decoder {
    fn new(schemas: &SchemasRef, topic: &str, caller: &Caller) -> Self {
        let latest = || {
            [true, false]
                .into_iter()
                .filter_map(|is_key| Some(schemas.0.latest(&subject(topic, is_key)).ok()??.0))
                .collect()
        };
        let is_limited = caller.allows(Operation::Write, ResourceType::Topic, topic)
            && !caller.allows_on_cluster(Operation::Describe);
        Self { readers: Readers::new(schemas), ids: is_limited.then(latest) }
    }

    fn to_json(&self, data: &Bytes, header: Option<&[u8]>) -> Option<String> {
        let id = self.readers.writer_id(data, header)?;
        self.ids.as_ref().is_none_or(|ids| ids.contains(&id)).then(|| self.readers.to_json(data, header))?
    }
}

/// Formats a key or a value by the first that fits: a registered schema, text, the columns of a source on the topic,
/// an integer, Base64.
fn format_data(
    data: Option<&Bytes>,
    header: Option<&[u8]>,
    schemas: &Decoder,
    declared: impl Fn(&Bytes) -> Option<String>,
) -> String {
    let Some(data) = data else { return "<null>".to_owned() };
    let text = || {
        std::str::from_utf8(data)
            .ok()
            .filter(|text| !text.contains(|c: char| c.is_control() && !c.is_whitespace()))
            .map(str::to_owned)
    };
    let integer = || {
        data[..]
            .try_into()
            .map(i64::from_be_bytes)
            .or_else(|_| data[..].try_into().map(|bytes| i32::from_be_bytes(bytes).into()))
            .ok()
    };

    schemas
        .to_json(data, header)
        .or_else(text)
        .or_else(|| declared(data))
        .or_else(|| Some(integer()?.to_string()))
        .unwrap_or_else(|| base64::engine::general_purpose::STANDARD.encode(data))
}

fn line(record: &ConsumerRecord, schemas: &Decoder, source: Option<&Source>) -> String {
    let time = display(&Value::Timestamp(record.timestamp));
    let columns = |values: &[Value]| values.iter().map(display).collect::<Vec<_>>().join(",");

    let header = Part::Key.consumed_header(&record.headers);
    let key = format_data(record.key.as_ref(), header.as_deref(), schemas, |bytes| {
        let key = key_serde(source?, None)
            .ok()?
            .deserialize_with_schema_id("", bytes, header.as_deref())
            .ok()
            .filter(|key| !key.columns.is_empty())?;
        let text = columns(&key.columns);
        Some(key.window.map(|window| format!("[{text}@{}/{}]", window.start, window.end)).unwrap_or(text))
    });

    let header = Part::Value.consumed_header(&record.headers);
    let value = format_data(record.value.as_ref(), header.as_deref(), schemas, |bytes| {
        let codec = source?.codec(false).ok()?;
        let bytes = prefixed(&*codec, bytes, header.as_deref()).ok()?;
        Some(columns(&codec.read(&bytes).ok()?))
    });

    format!("rowtime: {time}Z, key: {key}, value: {value}, partition: {}\n", record.partition.0)
}

/// Runs PRINT, and streams one line for every `interval`-th record. The response ends at the LIMIT, when the client
/// leaves, or when a poll fails.
pub(super) async fn print(server: &Server, statement: &Statement, sql: &str, session: &Session) -> Answer {
    let caller = &session.caller;
    let Statement::Print { topic, from_beginning, interval, limit } = statement else {
        return Err(Failure::generic(400, "expected a PRINT statement"));
    };

    let refused = |error: Error| Failure::statement(&error, sql, Vec::new());
    if topics::describe(&server.0.admin, topic).await.map_err(refused)?.is_none() {
        // Suggest a similar name among the topics that the caller sees, without internal topics (`false`).
        let all = server.0.admin.list_topics(false).await.unwrap_or_default();
        let near = crate::error::did_you_mean(
            topic,
            all.iter().map(|name| &**name).filter(|name| caller.sees_topic(name)),
        );
        return Err(refused(Error::statement(format!("Could not find topic '{topic}'.{near}"))));
    }

    // The slot counts toward the user's limit of running queries, until the task below ends.
    let tenant = server.0.tenants.of_session(session).await;
    let slot = tenant.slot().await.map_err(refused)?;
    let mut options = server.0.client.consumer();
    options.max_poll_records = tenant.quotas.records_per_poll().unwrap_or(options.max_poll_records);
    let open = async || {
        let mut consumer = options.build().await?;
        consumer.limit_decompression(server.0.properties.row_budget().bytes());
        let partitions = consumer.partitions_of(topic).await?;
        consumer.assign(partitions)?;

        // An empty list stands for all assigned partitions.
        if *from_beginning {
            consumer.seek_to_beginning(&[])?
        } else {
            consumer.seek_to_end(&[])?
        }
        Ok(consumer)
    };
    let mut consumer = open().await.map_err(|error| refused(unreachable(error)))?;

    let (sender, response) = streamed("text/plain; charset=utf-8");
    let every = (*interval).max(1);
    let mut left = limit.unwrap_or(i64::MAX);
    let catalog = server.read(|state| state.engine.catalog.clone());
    let schemas = Decoder::new(&catalog.schemas, topic, caller);
    let source = catalog.sources.into_values().find(|source| source.topic == *topic);

    tokio::spawn(async move {
        let (mut number, _slot) = (0_i64, slot);
        while left > 0 && !sender.is_closed() {
            let Ok(records) = consumer.poll(Duration::from_millis(500)).await else { return };
            tokio::select! {
                () = pace_fetch(&tenant.quotas, &records) => {}
                () = sender.closed() => return,
            }
            for record in &records {
                number += 1;
                if left == 0 || (number - 1) % every != 0 {
                    continue;
                }
                left -= 1;
                if sender.send(line(record, &schemas, source.as_deref()).into()).await.is_err() {
                    return;
                }
            }
        }
    });
    Ok(response)
}
