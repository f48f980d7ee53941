//! Finds the settings and privileges that a server lacks for capture.

use connect::{Config, Result};

use super::catalog::literal;
use super::config::Settings;
use super::connection::{Connection, has_code, text};
use super::position::{self, Position};
use super::snapshot::captured_tables;
use crate::common::boxed_future::BoxFuture;

/// The error code for a missing global privilege.
const ACCESS_DENIED: &[u16] = &[1227];

/// What a row of SHOW GRANTS allows to be read. The names may be patterns.
struct Readable {
    database: String,
    table: String,
    has_all_columns: bool,
}

impl Readable {
    fn of(grant: &str) -> Option<Self> {
        let (privileges, rest) = grant.split_once(" ON ")?;
        let object = rest.split_once(" TO ")?.0.replace(['`', '\\'], "");
        let (database, table) = object.rsplit_once('.')?;
        (privileges.contains("SELECT") || privileges.contains("ALL PRIVILEGES")).then(|| Self {
            database: database.to_owned(),
            table: table.to_owned(),
            has_all_columns: !privileges.contains("SELECT ("),
        })
    }
}

/// Whether the grants allow the captured tables to be read. A grant for another database does not count, such as
/// MariaDB's for `test`. Nor does a grant for only some columns, because the binlog has all columns.
fn can_read(grants: &[&str], sees_tables: bool, settings: &Settings) -> bool {
    let readable = Vec::from_iter(grants.iter().filter_map(|grant| Readable::of(grant)));
    let is_broad = |grant: &Readable| {
        grant.database == "*" || grant.table == "*" && settings.takes_database(&grant.database)
    };
    let is_partial =
        |grant: &Readable| !grant.has_all_columns && settings.takes_table(&grant.database, &grant.table);
    let is_relevant = |grant: &Readable| sees_tables || settings.takes_database(&grant.database);
    readable.iter().any(is_broad) || readable.iter().any(is_relevant) && !readable.iter().any(is_partial)
}

/// Returns the statements that add the privileges. A wrong setting of the server is an error.
///
/// Boxed to compile faster: see [`BoxFuture`].
pub(super) fn missing_statements(config: Config) -> BoxFuture<'static, Result<Vec<String>>> {
    Box::pin(async move {
        let settings = Settings::of(&config, "mysql")?;
        let mut connection = Connection::open(&settings).await?;
        position::check_server(&mut connection).await?;

        let rows = connection.query("SHOW GRANTS").await?;
        let grants = Vec::from_iter(rows.iter().map(|row| text(row, 0)));
        let has_roles = grants.iter().any(|grant| grant.starts_with("GRANT") && !grant.contains(" ON "));

        // The privileges of a role are not all listed, so they count as present. Only a probe can tell that one is
        // missing.
        let has = |privilege: &str| {
            has_roles
                || grants
                    .iter()
                    .any(|grant| grant.contains(privilege) || grant.contains("ALL PRIVILEGES ON *.*"))
        };

        let mut missing = Vec::new();
        let sees_tables = !captured_tables(&mut connection, &settings).await?.is_empty();
        if !has_roles && !can_read(&grants, sees_tables, &settings) {
            missing.push("SELECT");
        }

        // The snapshot's brief lock needs one of these two privileges. MariaDB tells a snapshot's position without a
        // lock.
        if !connection.is_mariadb && settings.lock_timeout.is_some() && !has("RELOAD") && !has("LOCK TABLES")
        {
            missing.push("RELOAD");
        }
        if !has("REPLICATION SLAVE") {
            missing.push("REPLICATION SLAVE");
        }
        match Position::newest(&mut connection).await {
            Err(error) if has_code(&error, ACCESS_DENIED) => missing.push("REPLICATION CLIENT"),
            position => drop(position?),
        }

        let rows = connection.query("SELECT CURRENT_USER()").await?;
        connection.close().await;
        let (user, host) = rows.first().and_then(|row| text(row, 0).rsplit_once('@')).unwrap_or_default();
        let grant = format!("GRANT {} ON *.* TO {}@{};", missing.join(", "), literal(user), literal(host));
        Ok(Vec::from_iter((!missing.is_empty()).then_some(grant)))
    })
}
