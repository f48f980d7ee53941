//! The results of a client's query, for every protocol. Dropping the results ends the query.

use std::sync::{Arc, OnceLock};

use tokio::sync::mpsc;

use super::Server;
use super::permissions::Rejection;
use crate::data::schema::Schema;
use crate::data::value::Value;
use crate::error::{Error, Result};
use crate::processing_errors::Problems;

/// The number of rows buffered for a slow client before the query blocks.
pub(crate) const WAITING: usize = 256;

/// A row of the results.
pub(crate) struct Found {
    pub(crate) values: Vec<Value>,
    /// Whether the row was deleted.
    pub(crate) is_gone: bool,
}

impl Found {
    pub(crate) fn size(&self) -> usize {
        crate::data::value::memory_size(&self.values)
    }
}

pub(crate) struct Results {
    /// The id of a push query. Empty for a pull query.
    pub(crate) id: String,
    pub(crate) schema: Schema,
    /// The rows of the query. An error is the last item.
    pub(crate) rows: mpsc::Receiver<Result<Found>>,
    pub(crate) limit: Option<i64>,
    /// Whether the query is a pull query of a table.
    pub(crate) is_lookup: bool,
    /// Whether the query is a subscription, so that FETCH returns the rows that are ready.
    pub(crate) is_endless: bool,
    pub(crate) problems: Arc<Problems>,
    /// For standard SQL, PostgreSQL's type of each column.
    pub(crate) type_ids: Option<Vec<u32>>,
    /// The time zone in which a `timestamptz` is written.
    pub(crate) time_zone: crate::standard::TimeZone,
    /// For standard SQL, the code of the error in `rows`.
    pub(crate) sqlstate: Arc<OnceLock<&'static str>>,
    /// The planner's notes, which the next warning delivers.
    pub(crate) notes: Vec<String>,
    /// The count of `problems` at the last warning.
    reported: u64,
    server: Server,
}

impl Results {
    pub(crate) fn new(
        server: &Server,
        schema: Schema,
        rows: mpsc::Receiver<Result<Found>>,
        problems: Arc<Problems>,
    ) -> Self {
        Self {
            id: String::new(),
            schema,
            rows,
            limit: None,
            is_lookup: false,
            is_endless: false,
            problems,
            type_ids: None,
            time_zone: Default::default(),
            sqlstate: Arc::default(),
            notes: Vec::new(),
            reported: 0,
            server: server.clone(),
        }
    }

    /// Gives the error in `rows` its SQLSTATE.
    pub(crate) fn rejection(&self, error: Error) -> Rejection {
        match self.sqlstate.get() {
            Some(code) => Rejection::Coded(code, error),
            None => Rejection::Invalid(error),
        }
    }

    /// Returns what the client has not been warned of yet.
    pub(crate) fn warning(&mut self) -> Option<String> {
        let mut warnings = std::mem::take(&mut self.notes);
        warnings.extend(self.omissions());
        (!warnings.is_empty()).then(|| warnings.join(" "))
    }

    /// Logs and returns a warning if the query has left out anything since the last call.
    fn omissions(&mut self) -> Option<String> {
        let count = self.problems.count();
        if std::mem::replace(&mut self.reported, count) == count {
            return None;
        }
        let last = self.problems.last().pop().unwrap_or_default();
        let warning = format!("records or values left out or changed: {count}; the last: {last}");
        tracing::warn!(query = self.id, "{}", warning.replace(char::is_control, " "));
        self.server.0.processing_log.write(
            if self.id.is_empty() { "pull" } else { &self.id },
            &self.problems,
            self.server.0.owners.has_acls(),
        );
        Some(warning)
    }
}

impl Drop for Results {
    fn drop(&mut self) {
        if !self.id.is_empty() {
            self.server.0.clients.remove(&self.id);
        }
    }
}
