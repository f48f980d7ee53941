//! Finds the settings and privileges that a server lacks for capture.

use std::sync::Arc;

use connect::{Config, Result, SourceTaskContext};

use super::catalog_and_publication::{Session, quote, table_list};
use super::config::Settings;
use crate::common::boxed_future::BoxFuture;
use crate::common::postgres::failed;

/// Returns the statements that add the missing settings and privileges.
///
/// Boxed to compile faster: see [`BoxFuture`].
pub(super) fn missing_statements(config: Config) -> BoxFuture<'static, Result<Vec<String>>> {
    Box::pin(async move {
        let settings = Arc::new(Settings::of(&config)?);
        let session = Session::open(&settings, SourceTaskContext::default()).await?;
        let mut tables = session.tables().await?;
        tables.extend(session.complete_parents(&tables).await?);
        let oids = Vec::from_iter(tables.iter().map(|(oid, ..)| *oid));

        // Amazon RDS grants replication through a role.
        let sql = "SELECT current_user::text, current_setting('wal_level') = 'logical', \
                   EXISTS (SELECT FROM pg_roles WHERE rolname = current_user AND (rolsuper OR rolreplication) \
                   OR rolname = 'rds_replication' AND pg_has_role(oid, 'member')), \
                   NOT EXISTS (SELECT FROM pg_class WHERE oid = ANY($1) \
                   AND NOT (has_table_privilege(oid, 'SELECT') AND has_schema_privilege(relnamespace, 'USAGE'))), \
                   NOT EXISTS (SELECT FROM pg_class WHERE oid = ANY($1) AND row_security_active(oid)), \
                   EXISTS (SELECT FROM pg_publication WHERE pubname = $2) OR has_database_privilege(current_database(), 'CREATE') \
                   AND NOT EXISTS (SELECT FROM pg_class WHERE oid = ANY($1) AND NOT pg_has_role(relowner, 'USAGE'))";
        let row = session.client.query_one(sql, &[&oids, &settings.publication]).await;
        let row = row.map_err(|error| failed("check the server", &error))?;

        // Columns 1 to 5 of the row say which of these statements, in this order, are not needed.
        let user = quote(row.get(0));
        let listed =
            if tables.is_empty() { String::new() } else { format!(" FOR TABLE {}", table_list(&tables)) };
        let options = if settings.via_root { " WITH (publish_via_partition_root)" } else { "" };
        let statements = [
            "ALTER SYSTEM SET wal_level = logical; -- and restart the server".to_owned(),
            format!("ALTER ROLE {user} REPLICATION;"),
            format!("GRANT pg_read_all_data TO {user};"),
            format!("ALTER ROLE {user} BYPASSRLS;"),
            format!("CREATE PUBLICATION {}{listed}{options};", quote(&settings.publication)),
        ];
        let missing = (1_usize..).zip(statements).filter(|(column, _)| !row.get::<_, bool>(*column));
        Ok(missing.map(|(_, statement)| statement).collect())
    })
}
