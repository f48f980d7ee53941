//! Which tables and rows an initial snapshot reads.

use std::collections::HashMap;

use connect::config::{Config, ConfigKey, Type};
use connect::{Error, Result};
use formats::regex::Regex;

use super::config::{key, patterns};
use super::include_exclude::whole;

const TABLES: &str = "snapshot.include.collection.list";
const OVERRIDES: &str = "snapshot.select.statement.overrides";

pub(crate) const KEYS: &[ConfigKey] = &[
    patterns(TABLES, "The captured tables that a snapshot reads, as regular expressions; all if empty."),
    patterns(OVERRIDES, "The qualified names of the tables that a snapshot reads with their own query."),
    key(
        "snapshot.select.statement.overrides.*",
        Type::String,
        "The query for one such table. It must return all its columns.",
    )
    .null(),
];

#[derive(Debug)]
pub(crate) struct SnapshotScope {
    tables: Vec<Regex>,
    /// The queries that override a table's snapshot, by `namespace.table` in lower case.
    queries: HashMap<String, String>,
}

impl SnapshotScope {
    pub(crate) fn of(config: &Config) -> Result<Self> {
        let normalized = |name: &str| name.replace(['"', '`'], "").to_lowercase();
        let listed: Vec<_> = config.list(OVERRIDES).iter().map(|name| normalized(name)).collect();
        let queries: HashMap<_, _> = config
            .with_prefix(&format!("{OVERRIDES}."))
            .iter()
            .map(|(name, query)| (normalized(name), query.trim().trim_end_matches(';').to_owned()))
            .collect();

        let is_complete = |name: &String| {
            name.matches('.').count() == 1 && listed.contains(name) && queries.contains_key(name)
        };
        if let Some(name) = listed.iter().chain(queries.keys()).find(|name| !is_complete(name)) {
            return Err(Error::config(format!(
                "{OVERRIDES}: {name} must have two parts, be in this list, and have a query in {OVERRIDES}.{name}"
            )));
        }

        Ok(Self {
            tables: config.list(TABLES).iter().map(|pattern| whole(pattern)).collect::<Result<_>>()?,
            queries,
        })
    }

    pub(crate) fn takes(&self, namespace: &str, table: &str) -> bool {
        self.tables.is_empty()
            || self.tables.iter().any(|pattern| pattern.is_match(&format!("{namespace}.{table}")))
    }

    /// Returns what replaces a table in the FROM clause.
    pub(crate) fn subquery(&self, namespace: &str, table: &str) -> Option<String> {
        self.queries
            .get(&format!("{namespace}.{table}").to_lowercase())
            .map(|query| format!("({query}\n) AS selected"))
    }
}
