//! `/inserts-stream`: the first line names the stream, and each further line is a row. Rows are acknowledged
//! in order, once the broker has acknowledged them.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::State;
use bytes::BytesMut;
use http_server::{BodyError, Upload};
use security::quota::QuotaType;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tokio::sync::mpsc;

use super::super::session::Session;
use super::super::{Server, unreachable};
use super::responses::{Answer, Failure, JSON, read, streamed};
use crate::budget::decoded_json_size;
use crate::error::{Error, Result};
use crate::ksql::catalog::Source;
use crate::ksql::insert_values;
use crate::server::throttle::{Quotas, record_size};
use crate::syntax::parser::identifier;

/// The pending delivery of a row, or its error.
type Sent = Result<client::Delivery>;

/// The maximum number of unacknowledged rows per request.
const UNANSWERED_MAX: usize = 1024;

/// Splits a streamed request body into lines.
#[derive(Default)]
struct Lines {
    body: Body,
    rest: BytesMut,
    /// Accounts for the memory of `rest`.
    upload: Upload,
    /// How many bytes at the start of `rest` are known to have no line break.
    searched: usize,
    is_over: bool,
}

/// The maximum line length, which bounds memory.
const LINE_MAX: usize = 16 * 1024 * 1024;

impl Lines {
    /// Returns the next line that is not blank. A line that is too long gives an error and ends the body.
    async fn next(&mut self) -> Option<Result<Bytes>> {
        loop {
            if let Some(end) = self.rest[self.searched..].iter().position(|byte| *byte == b'\n') {
                let line = self.rest.split_to(std::mem::take(&mut self.searched) + end + 1);

                // `upload` accounts for the memory of the unfinished line, so it starts again with each line.
                self.upload = Upload::default();
                if line.iter().all(u8::is_ascii_whitespace) {
                    continue;
                }
                return Some(Ok(line.freeze()));
            }

            if self.is_over || self.rest.len() > LINE_MAX {
                let last = std::mem::take(&mut self.rest);
                self.is_over = true;
                self.searched = 0;
                self.upload = Upload::default();
                if last.len() > LINE_MAX {
                    return Some(Err(Error::statement(format!(
                        "A line can have at most {LINE_MAX} bytes. The rest of the request is not read."
                    ))));
                }
                return (!last.iter().all(u8::is_ascii_whitespace)).then(|| Ok(last.freeze()));
            }

            self.searched = self.rest.len();
            match self.upload.next(&mut self.body, self.rest.len()).await {
                Ok(Some(data)) => self.rest.extend_from_slice(&data),

                // A body that breaks off ends like a complete one.
                Ok(None) | Err(BodyError::Incomplete) => self.is_over = true,
                Err(error) => {
                    *self = Self { is_over: true, ..Self::default() };
                    return Some(Err(Error::statement(format!(
                        "{error} The rest of the request is not read."
                    ))));
                }
            }
        }
    }
}

/// Checks the target that the first line names, and returns a streamed response. Two tasks then send the rows and
/// write their acknowledgments: as one JSON array if the client accepts that, and otherwise one per line.
pub(super) async fn insert(
    State(server): State<Server>,
    session: Session,
    headers: axum::http::HeaderMap,
    body: Body,
) -> Answer {
    #[derive(Debug, Deserialize)]
    struct Target {
        target: String,
    }

    let mut lines = Lines { body, ..Lines::default() };
    let first = lines
        .next()
        .await
        .transpose()
        .map_err(|error| Failure::generic(413, error.message))?
        .unwrap_or_default();
    let Target { target } = read(&first)?;

    let name = identifier(&target);
    server.authorize_source(&session, http_server::Operation::Write, &name)?;
    let known = server.read(|state| insert_values::target(&state.engine.catalog, &name).cloned());
    let refused = |error| Failure::statement(&error, &target, Vec::new());
    let source = known.map_err(refused)?;

    // This refuses another user's source with the name of a topic that this user may not read, because that user would
    // receive the rows that are meant for the topic.
    server.check_not_shadowing(&[&name], &session).await.map_err(refused)?;
    let authorized = server.authorize_write(&session.caller, &source.topic);
    authorized.map_err(|rejection| Failure::rejected(rejection, &target, Vec::new()))?;

    // The audit log gets one entry for the whole request, without its rows.
    let tenant = server.0.tenants.of_session(&session).await;
    let change = format!("INSERT INTO {:?} VALUES; topics {:?}", source.name, source.topic);
    session.caller.record_change(&change, axum::http::StatusCode::OK);

    // `true` says that SQL writes the topic, so the registered schema must have all columns.
    super::super::schema_registry::register(&server.0.registry, &source, true).await.map_err(refused)?;

    let is_array = super::queries::accepted(&headers).contains(JSON);
    let (sender, response) = streamed(if is_array { JSON } else { super::queries::DELIMITED });
    let (sent, unanswered) = mpsc::channel(UNANSWERED_MAX);
    tokio::spawn(send_rows(server, source, lines, sent, tenant.quotas));
    tokio::spawn(answer_rows(unanswered, sender, is_array));
    Ok(response)
}

/// Sends row after row without waiting for any, so that they share batches.
async fn send_rows(
    server: Server,
    target: Source,
    mut lines: Lines,
    sent: mpsc::Sender<Sent>,
    quotas: Arc<Quotas>,
) {
    let framing = server.key_framing(&target).await;
    while let Some(line) = lines.next().await {
        let Ok(permit) = sent.reserve().await else { return };
        let sending = async {
            let record = record(&server, &target, &line?)?;
            let record = framing.apply(record)?;
            quotas.pace(QuotaType::Produce, record_size(record.key.as_ref(), record.value.as_ref())).await;
            server.0.producer.send(record).await.map_err(unreachable)
        };
        let mut outcome: Sent = tokio::select! {
            biased;
            () = sent.closed() => return,
            outcome = sending => outcome,
        };
        if let Err(error) = &mut outcome {
            crate::error::shorten(&mut error.message);
        }
        permit.send(outcome);
    }
}

/// Writes an acknowledgement for each row, in order, once its delivery has succeeded or failed.
async fn answer_rows(mut sent: mpsc::Receiver<Sent>, sender: mpsc::Sender<Bytes>, is_array: bool) {
    let mut number = 0_u64;
    while let Some(row) = sent.recv().await {
        let delivered = async { row?.await.map_err(unreachable) };
        let answer = match delivered.await {
            Ok(_) => json!({"status": "ok", "seq": number}),
            Err(Error { message, .. }) => {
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

fn record(server: &Server, target: &Source, line: &Bytes) -> Result<client::Record> {
    server.0.properties.row_budget().admit(decoded_json_size(line))?;
    let fields: serde_json::Map<String, Json> =
        serde_json::from_slice(line).map_err(|error| Error::statement(error.to_string()))?;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = now.map_or(0, |now| now.as_millis() as i64);
    server.read(|state| {
        let source = insert_values::target(&state.engine.catalog, &target.name)?;
        // The caller was authorized for this topic.
        if source.topic != target.topic {
            return Err(Error::statement(format!("{} has been replaced", target.name)));
        }
        insert_values::from_json(source, &fields, now)
    })
}
