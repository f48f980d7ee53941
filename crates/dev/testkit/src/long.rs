//! Long tests, which run only when `OTTLA_LONG` names their area, or `all`.
//!
//! A test is long if it takes over three seconds, draws many seeds, or needs another program.

use std::sync::LazyLock;

use crate::unsupported;

/// A part of the product. `.ci/areas.toml` gives each its source files and scripts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    /// The Rust client, the protocol and third-party clients.
    Clients,
    /// Connect and the connectors.
    Connect,
    /// The web console, the REST proxy and the demos.
    Console,
    /// Consumer, share and streams groups.
    Groups,
    /// Cluster mirroring.
    Mirrors,
    /// Replicas, the quorum and the controller.
    Replication,
    /// The registry, record formats and schema validation.
    Schemas,
    /// Authentication, ACLs and quotas.
    Security,
    /// Streaming SQL, standard SQL and views.
    Sql,
    /// Logs, compaction, the journal and disks.
    Storage,
    /// The stream runtime.
    Streams,
    /// Tiered storage, backups and replication through the store.
    Tiering,
    /// The command line, Kafka's tools and monitoring.
    Tools,
    /// Transactions and idempotent producers.
    Transactions,
}

const NAMES: [(&str, Area); 14] = [
    ("clients", Area::Clients),
    ("connect", Area::Connect),
    ("console", Area::Console),
    ("groups", Area::Groups),
    ("mirrors", Area::Mirrors),
    ("replication", Area::Replication),
    ("schemas", Area::Schemas),
    ("security", Area::Security),
    ("sql", Area::Sql),
    ("storage", Area::Storage),
    ("streams", Area::Streams),
    ("tiering", Area::Tiering),
    ("tools", Area::Tools),
    ("transactions", Area::Transactions),
];

static SELECTED: LazyLock<Result<Vec<Area>, String>> =
    LazyLock::new(|| parse(&std::env::var_os("OTTLA_LONG").unwrap_or_default().to_string_lossy()));

/// Ends a test, and reports it as skipped, unless `OTTLA_LONG` names this [`Area`]: `long_test!(Storage);`.
#[macro_export]
macro_rules! long_test {
    ($area:ident) => {
        if !$crate::Area::$area.runs("a long test") {
            return;
        }
    };
}

impl Area {
    /// The number of areas.
    pub const COUNT: usize = NAMES.len();

    /// Returns whether the area's long tests run. If they do not, it reports `what` as skipped.
    ///
    /// # Panics
    /// If `OTTLA_LONG` has a word that is no area.
    pub fn runs(self, what: &str) -> bool {
        let is_selected = selected().contains(&self);
        if !is_selected {
            unsupported(format_args!("{what}; OTTLA_LONG={} runs it", self.name()));
        }
        is_selected
    }

    /// Returns the names of the areas whose long tests do not run.
    ///
    /// # Panics
    /// If `OTTLA_LONG` has a word that is no area.
    pub fn left_out() -> Vec<&'static str> {
        NAMES.into_iter().filter(|(_, area)| !selected().contains(area)).map(|(name, _)| name).collect()
    }

    fn name(self) -> &'static str {
        let (name, _) = NAMES.into_iter().find(|(_, area)| *area == self).expect("each area has a name");
        name
    }
}

fn selected() -> &'static [Area] {
    SELECTED.as_deref().unwrap_or_else(|error| panic!("{error}"))
}

fn parse(setting: &str) -> Result<Vec<Area>, String> {
    let mut areas = Vec::new();
    for word in setting.to_lowercase().split([',', ' ']).filter(|word| !word.is_empty()) {
        let named = Vec::from_iter(NAMES.into_iter().filter(|(name, _)| word == "all" || word == *name));
        if named.is_empty() {
            let names = NAMES.map(|(name, _)| name).join(", ");
            return Err(format!("OTTLA_LONG names `{word}`, which is neither `all` nor one of: {names}"));
        }
        areas.extend(named.into_iter().map(|(_, area)| area));
    }
    Ok(areas)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_names_areas_or_all_and_nothing_else() {
        assert_eq!(parse(""), Ok(vec![]));
        assert_eq!(parse("sql, Storage"), Ok(vec![Area::Sql, Area::Storage]));
        assert_eq!(parse("all").unwrap().len(), NAMES.len());
        for mistake in ["1", "sql,stroage"] {
            assert!(parse(mistake).unwrap_err().contains("one of: clients, connect"), "{mistake}");
        }
    }
}
