//! Validates a connector with `ottla.table.topics` against its database, so that a missing privilege is named before it is created.

use std::time::Duration;

use connect::config::{Config, ConfigKey, Validation};
use connect::{Error, Result};
use formats::captured::TABLE_TOPICS;

use super::include_exclude::has_table_topics;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Adds an error to `validation` if the database is not ready. `missing` returns the statements that an administrator
/// has yet to run.
pub(crate) async fn validate<F: Future<Output = Result<Vec<String>>>>(
    validation: &mut Validation,
    keys: &'static [ConfigKey],
    missing: impl FnOnce(Config) -> F,
) {
    if !has_table_topics(validation.properties()) || validation.error_count() > 0 {
        return;
    }
    let Ok(config) = Config::parse(&[keys], validation.properties()) else { return };

    let checked = tokio::time::timeout(TIMEOUT, missing(config)).await;
    match checked.unwrap_or_else(|_| Err(Error::retriable("the database does not respond"))) {
        Ok(statements) if statements.is_empty() => {}
        Ok(statements) => validation.error(
            TABLE_TOPICS,
            format!("The database is not ready. As its administrator, run:\n{}", statements.join("\n")),
        ),
        Err(error) => validation.error("database.hostname", error.to_string()),
    }
}
