//! A statement in standard SQL, as the protocols hand it to `standard` and `views`.

use std::collections::BTreeMap;

/// A query in standard SQL.
pub(crate) struct StandardRequest<'a> {
    pub(crate) sql: &'a str,
    /// For each parameter, its PostgreSQL type, or 0 if that is unknown, and its value as text.
    pub(crate) parameters: &'a [(u32, Option<String>)],
    /// The name of a user without a login.
    pub(crate) user: &'a str,
    pub(crate) settings: BTreeMap<String, String>,
    /// Whether the query is run. If not, the results have only their columns.
    pub(crate) is_run: bool,
    /// Applied to each value of the results, with its type.
    pub(crate) convert: fn(&mut crate::Value, u32),
}

impl<'a> StandardRequest<'a> {
    /// A query without a PostgreSQL session, whose results are for JSON.
    pub(crate) fn new(sql: &'a str) -> Self {
        Self {
            sql,
            parameters: &[],
            user: "anonymous",
            settings: crate::postgres::Settings::default().all(),
            is_run: true,
            convert: crate::postgres::make_readable,
        }
    }

    /// The same parameters and settings for another text, whose values are not converted.
    pub(crate) fn of_query(&self, sql: &'a str, is_run: bool) -> Self {
        Self { sql, is_run, settings: self.settings.clone(), convert: |_, _| (), ..*self }
    }
}
