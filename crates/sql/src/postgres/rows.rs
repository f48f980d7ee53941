//! Sends the rows of a running query: as a result, for a cursor, or as COPY data.

use std::time::Duration;

use http_server::Caller;
use pgwire::messages::PgWireBackendMessage as Backend;
use pgwire::messages::copy::{CopyData, CopyDone, CopyOutResponse};
use pgwire::messages::data::{DataRow, FieldDescription, RowDescription};
use tokio::time::Instant;

use super::connection::Connection;
use super::copy::{BINARY_HEADER, BINARY_TRAILER, CopyFormat};
use super::standard_values::{self, with_length};
use super::values::{self, type_of};
use super::{Failure, INSUFFICIENT_PRIVILEGE, Result};
use crate::data::schema::{Column, Schema};
use crate::data::value::Value;
use crate::server::results::{Found, Results};

/// A query that has started, with the permissions that it started with.
pub(super) struct Running {
    pub(super) results: Results,
    pub(super) caller: Caller,
}

/// How rows are sent.
#[derive(Clone, Copy)]
pub(super) enum Output<'a> {
    /// As data rows, with these format codes for the columns.
    Rows(&'a [i16]),
    Copy(&'a CopyFormat),
    Discard,
}

/// How long a statement waits for the rows that it has asked for.
#[derive(Clone, Copy)]
pub(super) enum Wait {
    ForAll,
    /// Waits for the first row, and then only for rows that follow at once.
    ForFirst,
    Until(Instant),
}

impl Wait {
    /// The rows of one commit follow each other sooner than this.
    const PAUSE: Duration = Duration::from_millis(20);
    /// How long after the end of its wait a FETCH stops, if rows keep arriving without a pause.
    const OVERTIME: Duration = Duration::from_secs(1);

    /// Returns `None` at the end of the rows or of the wait.
    async fn next_row(
        self,
        results: &mut Results,
        first_row_at: Option<Instant>,
    ) -> Option<crate::Result<Found>> {
        let (wait_ends_at, deadline) = match (self, first_row_at) {
            (Self::ForAll, _) | (Self::ForFirst, None) => return results.rows.recv().await,
            (Self::ForFirst, Some(first_row_at)) => (first_row_at, Instant::now() + Self::PAUSE),
            (Self::Until(deadline), _) => (deadline, deadline),
        };
        if wait_ends_at.elapsed() > Self::OVERTIME {
            return None;
        }
        tokio::time::timeout_at(deadline, results.rows.recv()).await.ok()?
    }
}

/// Whether the column or parameter at `index` is in binary format. An empty list of format codes means text, and a
/// single code applies to all.
pub(super) fn is_binary(formats: &[i16], index: usize) -> bool {
    formats.get(if formats.len() == 1 { 0 } else { index }) == Some(&1)
}

/// The columns of a result, and their types.
pub(super) struct Shape {
    schema: Schema,
    pub(super) type_ids: Vec<u32>,
}

impl From<Schema> for Shape {
    fn from(schema: Schema) -> Self {
        Self { type_ids: schema.0.iter().map(|column| type_of(&column.kind).oid).collect(), schema }
    }
}

impl Shape {
    pub(super) fn of(results: &Results) -> Self {
        match (results.schema.clone(), results.type_ids.clone()) {
            (schema, Some(type_ids)) => Self { schema, type_ids },
            (schema, None) => schema.into(),
        }
    }

    pub(super) fn description(self, formats: &[i16]) -> Backend {
        let field = |(index, (column, oid)): (usize, (&Column, u32))| {
            let (pg_type, name) = (type_of(&column.kind), column.name.replace('\0', ""));
            let size = standard_values::size(oid).unwrap_or(pg_type.size);
            FieldDescription::new(name, 0, 0, oid, size, pg_type.modifier, is_binary(formats, index).into())
        };
        Backend::RowDescription(RowDescription::new(
            self.schema.0.iter().zip(self.type_ids).enumerate().map(field).collect(),
        ))
    }
}

fn encode(out: &mut Vec<u8>, results: &Results, index: usize, value: &Value, is_binary: bool) {
    let kind = &results.schema.0[index].kind;
    match &results.type_ids {
        Some(type_ids) => {
            standard_values::encode(out, value, kind, type_ids[index], is_binary, &results.time_zone)
        }
        None => values::encode(out, value, kind, is_binary),
    }
}

fn put_fields(out: &mut Vec<u8>, results: &Results, row: &[Value], formats: &[i16]) {
    for (index, value) in row.iter().enumerate() {
        with_length(out, value, |out| encode(out, results, index, value, is_binary(formats, index)));
    }
}

fn put_line(out: &mut Vec<u8>, results: &Results, row: &[Value], format: &CopyFormat) {
    let mut cell = Vec::new();
    for (index, value) in row.iter().enumerate() {
        cell.clear();
        let text = (!value.is_null()).then(|| encode(&mut cell, results, index, value, false));
        format.put(out, index, text.map(|()| &cell[..]));
    }
    out.push(b'\n');
}

fn copy_data(data: &[u8]) -> Backend {
    Backend::CopyData(CopyData::new(data.to_vec().into()))
}

impl Connection {
    /// Sends up to `limit` rows while the caller keeps its permissions. Returns the number of rows, which is below
    /// `limit` if the rows or the wait have ended.
    pub(super) async fn send(
        &mut self,
        running: &mut Running,
        is_resumed: bool,
        output: Output<'_>,
        limit: usize,
        wait: Wait,
    ) -> Result<usize> {
        let identity = self.identity.clone();
        let revoked = || Failure::new(INSUFFICIENT_PRIVILEGE, "The caller is no longer authorized.");
        if is_resumed && identity.is_revoked(&running.caller).await {
            return Err(revoked());
        }
        tokio::select! {
            biased;
            () = identity.revoked(&running.caller) => Err(revoked()),
            sent = self.send_rows(&mut running.results, output, limit, wait) => sent,
        }
    }

    /// Starts a COPY. Returns the bytes that must precede the first row in the same message, because clients expect
    /// the binary header there.
    fn start_copy(&mut self, results: &Results, format: &CopyFormat) -> Result<Vec<u8>> {
        let columns = &results.schema.0;
        let formats = vec![format.is_binary.into(); columns.len()];
        self.outgoing.push(Backend::CopyOutResponse(CopyOutResponse::new(
            format.is_binary.into(),
            columns.len() as i16,
            formats,
        )))?;
        if format.has_header {
            let names = Vec::from_iter(columns.iter().map(|column| Value::text(&column.name)));
            let mut line = Vec::new();
            put_line(&mut line, results, &names, format);
            self.outgoing.push(copy_data(&line))?;
        }
        Ok(if format.is_binary { BINARY_HEADER.to_vec() } else { Vec::new() })
    }

    /// Sends at most `limit` rows in the form of `output`. Returns their number, which is below `limit` if the rows or
    /// the wait have ended.
    async fn send_rows(
        &mut self,
        results: &mut Results,
        output: Output<'_>,
        limit: usize,
        wait: Wait,
    ) -> Result<usize> {
        // The rows of a subscription never end, so its warnings are sent first.
        if results.is_endless {
            self.warn(results.warning())?;
        }

        // `start_copy` returns the binary header, if any. It stays in `data`, because clients expect it in the same
        // message as the first row, or as the trailer if there is no row.
        let mut data =
            if let Output::Copy(format) = output { self.start_copy(results, format)? } else { Vec::new() };
        let mut count = 0;
        let mut first_row_at = None;
        while count < limit {
            // Flush before waiting for a row too, so that the client sees the rows so far.
            if self.outgoing.buffer.len() > 64 << 10 || results.rows.is_empty() && !results.rows.is_closed() {
                self.outgoing.flush().await?;
            }

            let Some(found) = wait.next_row(results, first_row_at).await else { break };
            let row = found.map_err(|error| results.rejection(error))?.values;
            first_row_at.get_or_insert_with(Instant::now);
            count += 1;

            self.outgoing.push(match output {
                Output::Discard => continue,
                Output::Rows(formats) => {
                    put_fields(&mut data, results, &row, formats);
                    Backend::DataRow(DataRow::new(data[..].into(), row.len() as i16))
                }
                Output::Copy(format) if format.is_binary => {
                    data.extend((row.len() as i16).to_be_bytes());

                    // The format code 1 stands for binary.
                    put_fields(&mut data, results, &row, &[1]);
                    copy_data(&data)
                }
                Output::Copy(format) => {
                    put_line(&mut data, results, &row, format);
                    copy_data(&data)
                }
            })?;
            data.clear();
        }

        if let Output::Copy(format) = output {
            if format.is_binary {
                self.outgoing.push(copy_data(&[&data, BINARY_TRAILER].concat()))?;
            }
            self.outgoing.push(Backend::CopyDone(CopyDone::new()))?;
        }

        // `warning` returns only what the client has not been told yet, such as records that were skipped meanwhile.
        if count < limit {
            self.warn(results.warning())?;
        }
        Ok(count)
    }
}
