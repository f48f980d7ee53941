//! Notices a table that has left the publication of a connector without an include list. The server then sends nothing
//! about that table.
//!
//! The tables that have ever been in the publication are stored under the source partition
//! `{"server": PREFIX, "ottla.published": true}`, as `{"tables": "[\"public.orders\"]"}`. A publication of all tables
//! needs no such list.

use std::collections::BTreeSet;
use std::sync::Arc;

use connect::{InputProblem, OffsetMap, Result};

use super::catalog_and_publication::Session;
use crate::common::cdc::include_exclude::SNAPSHOT_ADVICE;
use crate::common::cdc::offsets::SERVER;
use crate::common::postgres::failed;

const TABLES: &str = "tables";
/// The limit for the stored list, which must fit into a record. Further tables are watched only until the next
/// restart.
const STORED_BYTES_MAX: usize = 256 << 10;

pub(super) struct PublishedTables {
    partition: Arc<OffsetMap>,
    known: BTreeSet<String>,
    /// The known tables that were missing from the publication at the last check.
    missing: BTreeSet<String>,
}

impl PublishedTables {
    pub(super) fn load(session: &Session) -> Self {
        let server = (SERVER.to_owned(), session.settings.selection.prefix.as_str().into());
        let partition = OffsetMap::from_iter([server, ("ottla.published".to_owned(), true.into())]);
        let stored = session.context.offset(&partition);
        let known = stored.and_then(|offset| serde_json::from_str(offset.get(TABLES)?.as_str()?).ok());
        Self { partition: Arc::new(partition), known: known.unwrap_or_default(), missing: BTreeSet::new() }
    }

    /// Reports the tables that have left the publication. Returns whether a new list of tables was stored. The worker
    /// commits that list at once, so the poll must end between two transactions.
    pub(super) async fn check(&mut self, session: &Session) -> Result<bool> {
        let publication = &session.settings.publication;
        let warnings = &session.settings.selection.warnings;
        let sql = "SELECT FROM pg_publication WHERE pubname = $1 AND puballtables";
        let of_all_tables = session.client.query_opt(sql, &[publication]).await;
        if of_all_tables.map_err(|error| failed("read the publication", &error))?.is_some() {
            warnings.set_input_problem(InputProblem::Unreadable, None);
            return Ok(false);
        }

        let chosen = Vec::from_iter(session.tables().await?.into_iter().map(|(oid, ..)| oid));
        let sql = "SELECT format('%I.%I', n.nspname, c.relname), \
                   (n.nspname, c.relname) IN (SELECT schemaname, tablename FROM pg_publication_tables WHERE pubname = $1) \
                   FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = ANY($2)";
        let rows = session.client.query(sql, &[publication, &chosen]).await;
        let known_before = self.known.len();
        let mut missing = BTreeSet::new();
        for row in rows.map_err(|error| failed("read the publication", &error))? {
            let table: String = row.get(0);
            let is_published: bool = row.get(1);
            if is_published {
                self.known.insert(table);
            } else if self.known.contains(&table) {
                missing.insert(table);
            }
        }

        // `self.missing` has the tables that were missing at the last check, so each loss is reported once.
        for table in missing.difference(&self.missing) {
            warnings.lost(
                table,
                format_args!(
                    "its changes were not captured while it was not in the publication. {SNAPSHOT_ADVICE}"
                ),
            );
        }
        let cause = |table| {
            format!("{table} is no longer in the publication {publication}, so its changes are not captured")
        };
        warnings.set_input_problem(InputProblem::Unreadable, missing.first().map(cause));
        self.missing = missing;

        let text = serde_json::json!(self.known).to_string();
        let is_stored = self.known.len() > known_before && text.len() <= STORED_BYTES_MAX;
        if is_stored {
            session
                .context
                .advance(self.partition.clone(), OffsetMap::from_iter([(TABLES.to_owned(), text.into())]));
        }
        Ok(is_stored)
    }
}
