//! Helpers for the tables of settings.

use connect::config::{ConfigKey, Importance, Type, Validator};

pub(crate) const TASK_INDEX: ConfigKey =
    key("task.index", Type::Int, "Set by the connector itself.").default("0");
pub(crate) const TASK_COUNT: ConfigKey = key("task.count", Type::Int, "Set by the connector itself.")
    .default("1")
    .validator(Validator::AtLeast(1));

pub(crate) const fn key(name: &'static str, kind: Type, doc: &'static str) -> ConfigKey {
    ConfigKey::new(name, kind, Importance::Medium, doc)
}

/// Joins tables. `N` is the sum of their lengths.
pub(crate) const fn concat<const N: usize>(tables: &[&[ConfigKey]]) -> [ConfigKey; N] {
    let (mut all, mut filled, mut table) = ([tables[0][0]; N], 0, 0);
    while table < tables.len() {
        let mut index = 0;
        while index < tables[table].len() {
            all[filled] = tables[table][index];
            (filled, index) = (filled + 1, index + 1);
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
