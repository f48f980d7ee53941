//! `/inserts-stream`: the first line names the stream, and each further line is a row. Rows are acknowledged
//! in order, once the broker has acknowledged them.

use axum::body::{Body, Bytes};
use axum::extract::State;
use http_body_util::BodyExt;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;

use super::super::{Server, unreachable};
use super::responses::{Answer, Failure, JSON, read, streamed};
use crate::catalog::Source;
use crate::insert_values;
use crate::syntax::parser::identifier;

/// The pending delivery of a row, or its error.
type Sent = Result<client::Delivery, String>;

/// The maximum number of unacknowledged rows per request.
const UNANSWERED_MAX: usize = 1024;

/// Splits a streamed request body into lines.
struct Lines {
    body: Body,
    rest: Vec<u8>,
    is_over: bool,
}

/// The maximum line length, which bounds memory.
const LINE_MAX: usize = 16 * 1024 * 1024;

impl Lines {
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.rest.drain(..=end).collect();
                if line.iter().all(u8::is_ascii_whitespace) {
                    continue;
                }
                return Some(line.into());
            }
            if self.is_over || self.rest.len() > LINE_MAX {
                let last = std::mem::take(&mut self.rest);
                return (!last.iter().all(u8::is_ascii_whitespace)).then(|| last.into());
            }
            match self.body.frame().await {
                Some(Ok(frame)) => self.rest.extend(frame.into_data().unwrap_or_default()),
                _ => self.is_over = true,
            }
        }
    }
}

pub(super) async fn insert(
    State(server): State<Server>,
    caller: service::http::Caller,
    headers: axum::http::HeaderMap,
    body: Body,
) -> Answer {
    #[derive(Debug, Deserialize)]
    struct Target {
        target: String,
    }
    let mut lines = Lines { body, rest: Vec::new(), is_over: false };
    let first = lines.next().await.unwrap_or_default();
    let Target { target } = read(&first)?;
    let name = identifier(&target);
    server.authorize_source(&caller, service::http::Operation::Write, &name)?;
    let known = server.read(|state| insert_values::target(&state.engine.catalog, &name).cloned());
    let refused = |error| Failure::statement(&error, &target, Vec::new());
    let source = known.map_err(refused)?;
    super::super::schema_registry::register(&server.0.registry, &source, true).await.map_err(refused)?;
    let is_array = super::queries::accepted(&headers).contains(JSON);
    let (sender, response) = streamed(if is_array { JSON } else { super::queries::DELIMITED });
    let (sent, unanswered) = mpsc::channel(UNANSWERED_MAX);
    tokio::spawn(send_rows(server, source, lines, sent));
    tokio::spawn(answer_rows(unanswered, sender, is_array));
    Ok(response)
}

/// Sends row after row without waiting for any, so that they share batches.
async fn send_rows(server: Server, target: Source, mut lines: Lines, sent: mpsc::Sender<Sent>) {
    while let Some(line) = lines.next().await {
        let Ok(place) = sent.reserve().await else { return };
        place.send(row(&server, &target, &line).await);
    }
}

async fn answer_rows(mut sent: mpsc::Receiver<Sent>, sender: mpsc::Sender<Bytes>, is_array: bool) {
    let mut number = 0_u64;
    while let Some(row) = sent.recv().await {
        let safe = async { row?.await.map_err(|error| unreachable(error).message) };
        let answer = match safe.await {
            Ok(_) => json!({"status": "ok", "seq": number}),
            Err(message) => {
                json!({"status": "error", "seq": number, "error_code": 40000, "message": message})
            }
        };
        let piece = if is_array {
            format!("{}{answer}", if number == 0 { '[' } else { ',' })
        } else {
            format!("{answer}\n")
        };
        if sender.send(piece.into()).await.is_err() {
            return;
        }
        number += 1;
    }
    if is_array {
        let _ = sender.send(if number == 0 { "[]" } else { "]" }.into()).await;
    }
}

async fn row(server: &Server, target: &Source, line: &Bytes) -> Sent {
    let fields: serde_json::Map<String, Json> =
        serde_json::from_slice(line).map_err(|error| error.to_string())?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.map_or(0, |now| now.as_millis() as i64);
    let record = server.read(|state| {
        let source = insert_values::target(&state.engine.catalog, &target.name)?;
        // The caller was authorized for this topic.
        if source.topic != target.topic {
            return Err(crate::Error::statement(format!("{} has been replaced", target.name)));
        }
        insert_values::from_json(source, &fields, now)
    });
    let record = record.map_err(|error| error.message)?;
    server.0.producer.send(record).await.map_err(|error| unreachable(error).message)
}
