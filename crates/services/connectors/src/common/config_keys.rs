//! Helpers for the tables of settings.

use connect::config::{Config, ConfigKey, Importance, Type, Validator};

pub(crate) const TASK_INDEX: ConfigKey =
    key("task.index", Type::Int, "Set by the connector itself.").default("0");
pub(crate) const TASK_COUNT: ConfigKey = key("task.count", Type::Int, "Set by the connector itself.")
    .default("1")
    .validator(Validator::AtLeast(1));

/// The setting of connectors whose defaults differ from those of Confluent's connector.
pub(crate) const DEFAULTS: ConfigKey = key("ottla.defaults", Type::String, "Whose defaults apply where they differ. A connector that is created with Confluent's license settings gets confluent, except on a standalone worker.")
    .default("ottla")
    .validator(Validator::OneOf(&["ottla", "confluent"]));

pub(crate) fn has_confluent_defaults(config: &Config) -> bool {
    config.string(DEFAULTS.name) == "confluent"
}

pub(crate) const fn key(name: &'static str, kind: Type, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, kind, Importance::Medium, doc)
}

/// Joins tables. `N` is the sum of their lengths.
pub(crate) const fn concat<const N: usize>(tables: &[&[ConfigKey]]) -> [ConfigKey; N] {
    let mut all = [tables[0][0]; N];
    let mut filled = 0;
    let mut table = 0;
    while table < tables.len() {
        let mut index = 0;
        while index < tables[table].len() {
            all[filled] = tables[table][index];
            filled += 1;
            index += 1;
        }
        table += 1;
    }
    assert!(filled == N);
    all
}

/// A table that consists of other tables.
macro_rules! joined {
    ($($table:expr),+) => { &$crate::common::config_keys::concat::<{ 0 $(+ $table.len())+ }>(&[$($table),+]) };
}
pub(crate) use joined;
