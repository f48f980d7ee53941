//! Debezium's signals: rows of `signal.data.collection` that request a snapshot.
//!
//! Streaming pauses after the signal's transaction, and resumes there when the snapshot has ended. So every change since then follows the
//! snapshot's rows.
//!
//! Invariant: the offset stays before a signal until its snapshot is complete.

use std::time::Duration;

use connect::config::{ConfigKey, Type};
use connect::{Error, Result, Value};
use formats::regex::Regex;
use serde_json::Value as Json;

use super::config::key;
use super::include_exclude::whole;
use super::record_layout::Row;
use super::table_watch::TableName;

pub(crate) const KEYS: &[ConfigKey] = &[key(
    "signal.data.collection",
    Type::String,
    "The qualified name of a table with the columns id, type and data, whose new rows can request snapshots. It is captured too.",
)
.default("")];

/// A transaction is in the log before it is visible. A snapshot without a lock waits this long for such transactions.
pub(crate) const COMMIT_WAIT: Duration = Duration::from_secs(1);

/// A request for a snapshot of some tables, from a signal or for a repair.
pub(crate) struct Request {
    id: String,
    tables: Vec<Regex>,
    /// SQL conditions, each with the tables that it applies to.
    conditions: Vec<(Regex, String)>,
    pub(crate) is_incremental: bool,
    /// The exact name of the table, if the request is for a repair.
    repaired: Option<String>,
}

/// Extracts the condition from the filter of a blocking snapshot, which is a whole query.
fn where_clause(query: &str) -> Result<&str> {
    let head =
        regex::Regex::new(r"(?i)^\s*SELECT\s+\*\s+FROM\s+\S+\s+WHERE\s").expect("the pattern is valid");
    let head = head.find(query).ok_or_else(|| {
        Error::data("the filter of a blocking snapshot must be SELECT * FROM table WHERE condition")
    })?;
    Ok(&query[head.end()..])
}

impl Request {
    /// Returns the request for all rows of one table.
    pub(crate) fn for_repair((namespace, name): &TableName) -> Self {
        let repaired = Some(format!("{namespace}.{name}"));
        Self {
            id: "repair".to_owned(),
            tables: Vec::new(),
            conditions: Vec::new(),
            is_incremental: false,
            repaired,
        }
    }

    /// Returns the request in a new row of the signal table. Other signals are logged.
    pub(crate) fn of(row: &Row) -> Option<Self> {
        let [id, kind, data] =
            [0, 1, 2].map(|index| row.value.values().get(index).unwrap_or(&Value::Null).to_string());
        Self::new(&id, &kind, &data)
    }

    /// Like [`Self::of`], for a signal from any channel.
    pub(super) fn new(id: &str, kind: &str, data: &str) -> Option<Self> {
        let request = match kind {
            "execute-snapshot" => Self::parse(id, data),
            "log" => {
                tracing::info!(signal = id, "{data:.1000}");
                return None;
            }
            // Debezium writes these two signals itself, to mark the chunks of an incremental snapshot.
            "snapshot-window-open" | "snapshot-window-close" => return None,
            _ => Err(Error::data(format!("its type {kind:.100} is not execute-snapshot or log"))),
        };
        request.inspect_err(|error| tracing::error!(signal = id, "the signal is skipped: {error}")).ok()
    }

    /// Parses the columns `id` and `data` of a signal. The filter of an incremental snapshot is a condition, whereas
    /// that of a blocking snapshot is a whole query.
    fn parse(id: &str, data: &str) -> Result<Self> {
        let data: Json = serde_json::from_str(data)
            .map_err(|error| Error::data(format!("its data is not JSON: {error}")))?;

        let pattern = |name: &Json| {
            let name = name.as_str().ok_or_else(|| Error::data("a data collection is not a string"))?;
            whole(&name.replace('"', ""))
        };
        let is_incremental = !data["type"].as_str().is_some_and(|kind| kind.eq_ignore_ascii_case("blocking"));

        // The filter becomes part of a query, where a semicolon could begin another statement.
        let condition = |tables: Regex, filter: &Json| {
            let filter = filter.as_str().filter(|filter| !filter.contains(';'));
            let filter = filter.ok_or_else(|| Error::data("a filter must be SQL without a semicolon"))?;
            Ok((tables, if is_incremental { filter } else { where_clause(filter)? }.to_owned()))
        };
        let list = |name: &str| match &data[name] {
            Json::Null => Ok(&[][..]),
            Json::Array(items) => Ok(&**items),
            _ => Err(Error::data(format!("{name} is not an array"))),
        };

        let conditions = list("additional-conditions")?
            .iter()
            .map(|entry| condition(pattern(&entry["data-collection"])?, &entry["filter"]));

        // The older member `additional-condition` has one filter for all tables.
        let older = data.get("additional-condition").map(|filter| condition(whole(".*")?, filter));
        Ok(Self {
            id: id.to_owned(),
            tables: list("data-collections")?.iter().map(pattern).collect::<Result<_>>()?,
            conditions: conditions.chain(older).collect::<Result<_>>()?,
            is_incremental,
            repaired: None,
        })
    }

    /// Reduces the captured `tables` to those that the request names. `name` returns `namespace.table`.
    pub(crate) fn select<T>(&self, tables: &mut Vec<T>, name: impl Fn(&T) -> String) {
        let is_requested = |name: String| {
            self.tables.iter().any(|pattern| pattern.is_match(&name)) || self.repaired == Some(name)
        };
        tables.retain(|table| is_requested(name(table)));
        if tables.is_empty() {
            tracing::error!(signal = self.id, "the signal's data-collections match no captured table");
        } else {
            tracing::info!(signal = self.id, "streaming pauses for a snapshot of {} tables", tables.len());
        }
    }

    /// The WHERE clause for a table, or the empty string.
    pub(crate) fn filter(&self, namespace: &str, table: &str) -> String {
        let condition =
            self.conditions.iter().find(|(tables, _)| tables.is_match(&format!("{namespace}.{table}")));
        condition.map(|(_, condition)| format!(" WHERE ({condition})")).unwrap_or_default()
    }

    /// Turns an error of a snapshot with conditions into a warning. A bad condition would fail again after each
    /// restart, so it only ends its snapshot.
    pub(crate) fn tolerate(&self, error: Error, warnings: &connect::Warnings) -> Result<()> {
        if error.is_retriable() || self.conditions.is_empty() {
            return Err(error);
        }
        warnings.warn(&format!("signal {}", self.id), format_args!("the snapshot is abandoned: {error}"));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_blocking_snapshot_takes_the_condition_of_its_query() {
        let filter = |query: &str| {
            let data = serde_json::json!({"type": "BLOCKING", "additional-conditions": [{"data-collection": "s.t", "filter": query}]});
            Request::parse("1", &data.to_string()).ok().map(|request| request.filter("s", "t"))
        };
        assert_eq!(filter("select * from s.t where a = 1").unwrap(), " WHERE (a = 1)");
        assert_eq!(
            [filter("SELECT a FROM s.t WHERE a = 1"), filter("SELECT * FROM s.t WHERE true); COMMIT")],
            [None, None]
        );
    }
}
