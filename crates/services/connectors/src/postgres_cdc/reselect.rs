//! Reads the large values that an UPDATE has left out of the WAL, so that the last record of a key has the whole row.
//!
//! The value that is read may be newer than the event. The change that made the value newer then follows in the
//! stream.

use std::time::Duration;

use connect::{Error, Result};
use tokio::time::Instant;
use tokio_postgres::SimpleQueryMessage;
use tokio_postgres::error::SqlState;

use super::catalog_and_publication::{Session, quote};
use super::table::{Cell, Table};
use crate::common::postgres::failed;

const VISIBILITY_TIMEOUT: Duration = Duration::from_secs(30);
const VISIBILITY_CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Default)]
pub(super) struct Reselect {
    /// The last transaction that is known to be visible.
    visible: Option<i64>,
}

impl Reselect {
    /// Replaces the unchanged cells by their values in the table. The cells stay if the row, its table or a column is
    /// gone, because a later change then replaces the row.
    pub(super) async fn complete(
        &mut self,
        session: &Session,
        table: &Table,
        transaction: Option<i64>,
        cells: &mut [Cell<'_>],
    ) -> Result<()> {
        let Some(sql) = query(table, cells) else { return Ok(()) };
        if let Some(transaction) = transaction.filter(|id| self.visible != Some(*id)) {
            await_visibility(session, transaction).await?;
            self.visible = Some(transaction);
        }

        let gone =
            [SqlState::UNDEFINED_TABLE, SqlState::UNDEFINED_COLUMN, SqlState::INVALID_TEXT_REPRESENTATION];
        let messages = match session.client.simple_query(&sql).await {
            Err(error) if error.code().is_some_and(|code| gone.contains(code)) => return Ok(()),
            messages => messages.map_err(|error| failed("read an unchanged large value", &error))?,
        };
        for message in messages {
            let SimpleQueryMessage::Row(row) = message else { continue };
            for (index, cell) in cells.iter_mut().filter(|cell| **cell == Cell::Unchanged).enumerate() {
                *cell = row.get(index).map_or(Cell::Null, |text| Cell::Text(text.to_owned().into()));
            }
        }
        Ok(())
    }
}

/// Returns the query for a row's unchanged values, or `None` if the row cannot be found by a key.
fn query(table: &Table, cells: &[Cell<'_>]) -> Option<String> {
    let condition = |index: &usize| match cells.get(*index)? {
        Cell::Text(text) => {
            let literal = text.replace('\\', "\\\\").replace('\'', "''");
            Some(format!("{} = E'{literal}'", quote(table.column_name(*index))))
        }
        _ => None,
    };
    let conditions: Vec<String> = table.layout.primary_key()?.iter().map(condition).collect::<Option<_>>()?;
    let unchanged = (0..cells.len()).filter(|index| cells[*index] == Cell::Unchanged);
    let columns = Vec::from_iter(unchanged.map(|index| quote(table.column_name(index))));
    Some(format!(
        "SELECT {} FROM {}.{} WHERE {}",
        columns.join(","),
        quote(&table.layout.namespace),
        quote(&table.layout.name),
        conditions.join(" AND ")
    ))
}

/// Waits until other sessions see a transaction. A transaction is streamed before they do, and holds the lock on its
/// id until then.
async fn await_visibility(session: &Session, transaction: i64) -> Result<()> {
    let sql = "SELECT FROM pg_locks WHERE locktype = 'transactionid' AND mode = 'ExclusiveLock' AND transactionid::text = $1";
    let id = transaction.to_string();
    let started_at = Instant::now();
    while !session
        .client
        .query(sql, &[&id])
        .await
        .map_err(|error| failed("read the locks", &error))?
        .is_empty()
    {
        if started_at.elapsed() > VISIBILITY_TIMEOUT {
            return Err(Error::retriable(format!(
                "cannot read a large value of the transaction {id}, which waits for a synchronous standby"
            )));
        }
        tokio::time::sleep(VISIBILITY_CHECK_INTERVAL).await;
    }
    Ok(())
}
