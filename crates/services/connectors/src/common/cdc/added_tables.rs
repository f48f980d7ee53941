//! Notices the tables that a change of the include and exclude lists adds, because no snapshot has read their rows.
//!
//! The lists are stored once, under the source partition `{"server": PREFIX, "ottla.lists": true}`.

use std::sync::Arc;

use connect::{Config, OffsetMap, Result, SourceTaskContext};

use super::include_exclude::{Choice, SNAPSHOT_ADVICE, Selection};
use super::offsets::SERVER;
use super::table_watch::Resnapshot;

/// A change of the lists that choose namespaces and tables, since the connector last streamed.
pub(crate) struct ListChange {
    partition: OffsetMap,
    lists: OffsetMap,
    earlier_namespaces: Choice,
    earlier_tables: Choice,
}

impl ListChange {
    /// Returns the change if the configured lists differ from the stored ones. Without stored lists, no table counts
    /// as added.
    ///
    /// `namespace` is the first word of the settings that choose namespaces: `schema` or `database`.
    pub(crate) fn find(
        config: &Config,
        namespace: &str,
        prefix: &str,
        context: &SourceTaskContext,
    ) -> Result<Option<Self>> {
        let mut lists = OffsetMap::new();
        for what in [namespace, "table"] {
            for (side, patterns) in ["include", "exclude"].into_iter().zip(Choice::patterns(config, what)) {
                if !patterns.is_empty() {
                    lists.insert(format!("{what}.{side}"), patterns.join(",").into());
                }
            }
        }

        let partition = OffsetMap::from_iter([
            (SERVER.to_owned(), prefix.into()),
            ("ottla.lists".to_owned(), true.into()),
        ]);
        let stored = context.offset(&partition).unwrap_or_default();
        if stored == lists {
            return Ok(None);
        }

        let patterns = |what: &str, side: &str| -> Vec<String> {
            let list = stored.get(&format!("{what}.{side}")).and_then(serde_json::Value::as_str);
            list.into_iter().flat_map(|list| list.split(',')).map(str::to_owned).collect()
        };
        let earlier = |what: &str| Choice::new(&patterns(what, "include"), &patterns(what, "exclude"));
        Ok(Some(Self {
            partition,
            lists,
            earlier_namespaces: earlier(namespace)?,
            earlier_tables: earlier("table")?,
        }))
    }

    /// Warns about a captured table if the earlier lists left it out.
    pub(crate) fn report(&self, selection: &Selection, namespace: &str, table: &str) {
        let name = format!("{namespace}.{table}");
        let was_captured = self.earlier_namespaces.takes(namespace) && self.earlier_tables.takes(&name);
        if !was_captured
            && selection.resnapshot != Resnapshot::Auto
            && !selection.is_signal_table(namespace, table)
        {
            selection.warnings_until_repair(namespace, table).warn(
                &name,
                format_args!(
                    "it was added after the snapshot, so its earlier rows are not captured. {SNAPSHOT_ADVICE}"
                ),
            );
        }
    }

    /// Stores the new lists. The worker commits at once, so the poll must end between two transactions.
    pub(crate) fn store(self, context: &SourceTaskContext) {
        context.advance(Arc::new(self.partition), self.lists);
    }
}
