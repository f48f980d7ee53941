//! XA transactions. The binlog has a transaction's rows at the place where it was prepared, but the rows take effect
//! where it is committed.

use std::collections::HashMap;

use connect::Result;

use super::binlog::{self, Binlog, Coordinates, Event, event};
use super::config::Settings;
use super::connection::Connection;
use super::query_event::QueryEvent;
use super::table_map::Charsets;

/// Prepared transactions beyond this size are read from the server again when they commit.
const CACHE_BYTES_MAX: usize = 64 << 20;
const FLAG_PREPARED_XA: u8 = 64;

/// Holds back the events of XA transactions.
#[derive(Default)]
pub(super) struct XaTransactions {
    /// The id and the events of the transaction that is being read.
    open: Option<(String, Vec<Event>)>,
    prepared: HashMap<String, Vec<Event>>,
    bytes: usize,
}

pub(super) enum XaStep {
    /// The event does not belong to an XA transaction.
    Other,
    /// The event belongs to an XA transaction, and is held back.
    Held,
    /// The transaction with this id and these events was prepared.
    Prepared(String, Vec<Event>),
    /// The transaction was committed without being prepared, by `XA COMMIT … ONE PHASE`.
    Committed(Vec<Event>),
}

fn size(events: &[Event]) -> usize {
    events.iter().map(|event| size_of::<Event>() + event.data.len()).sum()
}

impl XaTransactions {
    /// Takes the next event of the binlog, and returns what it means for XA transactions.
    pub(super) fn offer(&mut self, event: &Event) -> XaStep {
        if event.begins_group() {
            self.open =
                event.group_flags().filter(|flags| flags & FLAG_PREPARED_XA != 0).map(|_| Default::default());
            return XaStep::Other;
        }

        // The server generates these statements, so they have one spelling.
        let charsets = Charsets::new();
        let sql = QueryEvent::read(event, &charsets, false).map(|query| query.sql).unwrap_or_default();
        if sql.starts_with("XA START ") {
            self.open = Some(Default::default());
        } else if let Some((id, events)) = self.open.take_if(|_| event.kind == event::XA_PREPARE) {
            return if event.data.first() == Some(&1) {
                XaStep::Committed(events)
            } else {
                XaStep::Prepared(id, events)
            };
        } else if let Some((id, events)) = &mut self.open {
            match sql.strip_prefix("XA END ") {
                Some(transaction_id) => transaction_id.clone_into(id),
                None => events.push(event.clone()),
            }
        } else {
            return XaStep::Other;
        }
        XaStep::Held
    }

    /// Caches the events of a prepared transaction, if they fit.
    pub(super) fn keep(&mut self, id: String, events: Vec<Event>) {
        self.take(&id);
        if self.bytes + size(&events) <= CACHE_BYTES_MAX {
            self.bytes += size(&events);
            self.prepared.insert(id, events);
        }
    }

    pub(super) fn take(&mut self, id: &str) -> Option<Vec<Event>> {
        self.prepared.remove(id).inspect(|events| self.bytes -= size(events))
    }
}

/// Searches the binlog backwards from a commit for the events of its transaction.
pub(super) async fn find_prepared(
    id: &str,
    commit: &Coordinates,
    settings: &Settings,
) -> Result<Option<Vec<Event>>> {
    let files = binlog::files(&mut Connection::open(settings).await?).await?;
    for end in
        std::iter::once(commit).chain(files.iter().rev().skip_while(|end| end.file != commit.file).skip(1))
    {
        let mut binlog = Binlog::scan(settings, &Coordinates::start_of(&end.file)).await?;
        let (mut transactions, mut found) = (XaTransactions::default(), None);
        while let Some(event) = binlog.next_before(end).await? {
            if let XaStep::Prepared(prepared_id, events) = transactions.offer(&event)
                && prepared_id == id
            {
                found = Some(events);
            }
        }
        if found.is_some() {
            return Ok(found);
        }
    }
    Ok(None)
}
