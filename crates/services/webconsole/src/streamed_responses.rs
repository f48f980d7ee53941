//! The responses that stream: records, exports and SQL results. Each ends when its client disconnects.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use axum::http::header;
use axum::response::{IntoResponse, Response};
use client::ConsumerRecord;
use operations::queries::{self, Effect};
use operations::records::highlight::Highlighter;
use operations::records::{Scan, Span, Start, export};
use operations::{Error, ErrorKind, Result, Session};
use serde_json::{Value as Json, json};
use service_runtime::streamed::{self, BodyWriter};

use crate::params::Params;

/// How many bytes of a key, value or header a list of records shows.
const PREVIEW_BYTES: usize = 2048;
/// How many bytes of a key, value or header the view of a single record shows.
const DETAIL_BYTES: usize = 1 << 20;
const PAGE_MAX: usize = 1000;
const UPDATE_INTERVAL: Duration = Duration::from_millis(200);
/// While a scan follows a topic, each update has at most this many of the newest records. The others are only counted.
const TAIL_RECORDS_MAX: usize = 50;
const JSON_LINES: [(header::HeaderName, &str); 1] = [(header::CONTENT_TYPE, "application/x-ndjson")];

/// Responds with a stream of updates as JSON lines. Each update has new records, the counters, the offsets that remain
/// and the ends of the logs.
pub(crate) async fn scan(session: &Session, params: &Params) -> Result<Response> {
    let mut query = params.query(session).await?;
    let counts_only = params.flag("count");

    // A scan that starts at the end has only new records to show, so it follows the topic. It has no limit then, and
    // neither has a scan that only counts.
    query.follow = query.start == Start::End;
    query.limit =
        (!query.follow && !counts_only).then_some(params.number("limit")?.unwrap_or(50).min(PAGE_MAX));

    // `records_max` is the most records in one update. If more arrive, the oldest are dropped.
    let records_max = if counts_only {
        0
    } else if query.follow {
        TAIL_RECORDS_MAX
    } else {
        usize::MAX
    };

    let highlighter = Highlighter::new(&query);
    let condition = query.filter.clone();
    let mut scan = Scan::open(session, query).await?;
    let body = streamed::body(async move |out| {
        let (mut records, mut updated) = (VecDeque::new(), None::<Instant>);
        loop {
            let (is_over, error) = match scan.next().await {
                Ok(Some(batch)) => {
                    records.extend(batch);
                    (false, None)
                }
                Ok(None) => (true, None),
                Err(error) => (true, Some(error.message)),
            };
            records.drain(..records.len().saturating_sub(records_max));

            if is_over || updated.is_none_or(|at| at.elapsed() >= UPDATE_INTERVAL) {
                let mut update = json!(scan.progress());
                update["records"] = records
                    .drain(..)
                    .map(|record| {
                        let mut row = json!(scan.decoder().view(&record, PREVIEW_BYTES));
                        row["excerpt"] = json!(highlighter.excerpt(&record, scan.decoder()));
                        row
                    })
                    .collect();
                update["condition"] = json!(condition);
                update["spans"] = spans(&scan.remaining());
                update["ends"] = spans(scan.ends());
                update["finished"] = is_over.into();
                update["error"] = error.into();
                out.write(format!("{update}\n")).await;
                updated = Some(Instant::now());
            }

            if is_over {
                return;
            }
            tokio::task::yield_now().await;
        }
    });
    Ok((JSON_LINES, body).into_response())
}

fn spans(spans: &[Span]) -> Json {
    spans.iter().map(|span| json!([span.partition, span.from, span.to])).collect()
}

/// Returns the first record that the request selects, with the scan whose decoder can read it.
pub(crate) async fn first_record(session: &Session, params: &Params) -> Result<(Scan, ConsumerRecord)> {
    let mut scan = Scan::open(session, params.query(session).await?).await?;
    while let Some(records) = scan.next().await? {
        if let Some(record) = records.into_iter().next() {
            return Ok((scan, record));
        }
    }
    Err(Error::new(
        ErrorKind::NotFound,
        "There is no record at this offset. It may have been compacted or deleted.",
    ))
}

/// Returns one record in more detail than a list has.
pub(crate) async fn record_details(session: &Session, params: &Params) -> Result<Json> {
    let (mut scan, record) = first_record(session, params).await?;
    Ok(json!(scan.decoder().view(&record, DETAIL_BYTES)))
}

/// The headers that make a browser save the response as a file of this name.
fn download(name: &str) -> [(header::HeaderName, String); 2] {
    let name = name.replace(|letter: char| !letter.is_ascii_alphanumeric() && !"._-".contains(letter), "_");
    [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{name}\"")),
    ]
}

/// Responds with the bytes of one key or value.
pub(crate) async fn raw(session: &Session, params: &Params) -> Result<Response> {
    let (_, record) = first_record(session, params).await?;
    let (part, bytes) =
        if params.optional("part") == Some("key") { ("key", record.key) } else { ("value", record.value) };
    Ok((
        download(&format!("{}-{}-{}.{part}", record.topic, record.partition, record.offset)),
        bytes.unwrap_or_default(),
    )
        .into_response())
}

/// Responds with all matches in the lossless format, oldest first.
pub(crate) async fn export(session: &Session, params: &Params) -> Result<Response> {
    let mut query = params.query(session).await?;
    if matches!(query.start, Start::Newest | Start::End) {
        query.start = Start::Oldest;
    }
    let headers = download(&format!("{}.jsonl", query.topic));
    let mut export = export::Export::new(session);
    let mut scan = Scan::open(session, query).await?;

    let body = streamed::body(async move |out| {
        loop {
            match scan.next().await {
                Ok(Some(records)) if records.is_empty() => tokio::task::yield_now().await,
                Ok(Some(records)) => {
                    let lines = records.iter().map(|record| Ok(export.line(&mut scan, record)? + "\n"));
                    match lines.collect::<Result<String>>() {
                        Ok(text) => out.write(text).await,
                        Err(error) => return out.fail(error.message).await,
                    }
                }
                Ok(None) => return,
                Err(error) => return out.fail(error.message).await,
            }
        }
    });
    Ok((headers, body).into_response())
}

/// Runs one statement and passes the server's response on unchanged, so that its numbers keep their digits.
pub(crate) async fn sql(session: &Session, params: &Params, read_only: bool) -> Result<Response> {
    let [(statement, effect)] =
        &queries::split_in(params.optional("dialect"), params.text("statement")?)?[..]
    else {
        return Err(Error::invalid("Send one statement at a time."));
    };
    if read_only && !matches!(effect, Effect::Query | Effect::StandardQuery | Effect::Describe) {
        return Err(crate::api::read_only());
    }

    let properties = json!(params.map("properties"));
    let mut response =
        queries::run(session, statement, effect, &properties, params.optional("dialect")).await?;
    let body = streamed::body(async move |out: BodyWriter| {
        loop {
            match response.chunk().await {
                Ok(Some(chunk)) => out.write(chunk).await,
                Ok(None) => return,
                Err(error) => return out.fail(http_server::describe(error)).await,
            }
        }
    });
    Ok((JSON_LINES, body).into_response())
}
