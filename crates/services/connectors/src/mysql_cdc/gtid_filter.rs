//! `gtid.source.includes` and `gtid.source.excludes`: the servers whose row changes are captured.

use std::collections::HashMap;

use connect::config::{Config, ConfigKey, Type};
use connect::{Error, Result};
use formats::regex::Regex;

use super::gtid::Gtid;
use crate::common::cdc::config::{key, patterns};
use crate::common::cdc::include_exclude::whole;

pub(super) const KEYS: &[ConfigKey] = &[
    patterns(
        "gtid.source.includes",
        "The sources whose row changes are streamed, as regular expressions for MySQL's UUID, or for MariaDB's domain or domain-server; all if empty.",
    ),
    patterns("gtid.source.excludes", "The sources whose row changes are skipped."),
    key(
        "gtid.source.filter.dml.events",
        Type::Boolean,
        "Whether both lists apply. A failover always needs the transactions of all sources.",
    )
    .default("true"),
];

#[derive(Clone, Default)]
pub(super) struct GtidFilter {
    patterns: std::sync::Arc<[Regex]>,
    includes: bool,
    /// A cache of whether each source seen so far is skipped.
    seen: HashMap<String, bool>,
}

impl GtidFilter {
    pub(super) fn of(config: &Config) -> Result<Self> {
        let (list, includes) =
            match (config.list("gtid.source.includes"), config.list("gtid.source.excludes")) {
                _ if !config.boolean("gtid.source.filter.dml.events") => return Ok(Self::default()),
                ([], list) => (list, false),
                (list, []) => (list, true),
                _ => return Err(Error::config("set either gtid.source.includes or gtid.source.excludes")),
            };

        // A whole GTID of MariaDB stands for its source.
        let pattern = |text: &String| match text.split('-').map(str::parse::<u64>).collect::<Vec<_>>()[..] {
            [Ok(domain), Ok(server), Ok(_)] => whole(&format!("{domain}-{server}")),
            _ => whole(text),
        };
        Ok(Self {
            patterns: list.iter().map(pattern).collect::<Result<_>>()?,
            includes,
            seen: HashMap::new(),
        })
    }

    /// Whether the row changes of the transaction with this GTID are skipped.
    pub(super) fn skips(&mut self, gtid: Option<&Gtid>) -> bool {
        let (source, separator) = match gtid.filter(|_| !self.patterns.is_empty()) {
            None => return false,
            Some(Gtid::MySql { source, .. }) => (source.clone(), ':'),
            Some(Gtid::MariaDb { domain, server, .. }) => (format!("{domain}-{server}"), '-'),
        };

        *self.seen.entry(source).or_insert_with_key(|source| {
            let first = source.split(separator).next().unwrap_or_default();
            let is_skipped =
                self.patterns.iter().any(|pattern| pattern.is_match(source) || pattern.is_match(first))
                    != self.includes;
            if is_skipped {
                tracing::warn!("the gtid.source settings skip the row changes of {source}");
            }
            is_skipped
        })
    }
}
