//! The SQL connection beside the replication connection, which describes tables and manages the publication.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use connect::{Error, InputProblem, Result, SourceTaskContext};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::columns::SqlType;
use super::config::Settings;
use super::pgoutput::Relation;
use super::table::{ColumnDescription, Table};
use crate::common::boxed_future::BoxFuture;
use crate::common::cdc::config::SnapshotMode;
use crate::common::cdc::include_exclude::SNAPSHOT_ADVICE;
use crate::common::cdc::table_watch::{Resnapshot, TableName, also};
use crate::common::postgres::{failed as postgres_failed, open as open_postgres};

/// A table's OID, schema and name.
pub(super) type Listed = (u32, String, String);

/// An SQL condition: whether the table `c` and its partitions can be published without breaking their updates, and
/// have the key in their deletes.
const HAS_IDENTITY: &str = "NOT EXISTS (SELECT FROM pg_class l \
    WHERE l.oid = ANY(ARRAY(SELECT relid::oid FROM pg_partition_tree(c.oid)) || c.oid) AND l.relkind = 'r' AND l.relreplident <> 'f' \
    AND NOT EXISTS (SELECT FROM pg_index i WHERE i.indrelid = l.oid AND i.indimmediate AND (l.relreplident = 'd' AND i.indisprimary \
    OR l.relreplident = 'i' AND i.indisreplident \
    AND (i.indisprimary OR NOT EXISTS (SELECT FROM pg_index p WHERE p.indrelid = l.oid AND p.indisprimary)))))";

/// The most tables that the statement in a finding adds to the publication.
const ADDED_TABLES_MAX: usize = 10;

struct Unpublished {
    name: TableName,
    /// The table's qualified name, quoted for SQL.
    path: String,
    had_rows: bool,
}

pub(super) struct Session {
    pub(super) client: Client,
    pub(super) settings: Arc<Settings>,
    pub(super) database: Arc<str>,
    pub(super) context: SourceTaskContext,
    types: HashMap<u32, SqlType>,
    /// The names of each table's columns, as they were last seen.
    column_names: HashMap<u32, HashSet<String>>,
    /// The tables whose absence from the publication has been reported.
    reported: HashSet<String>,
    /// The tables whose generated columns have been reported.
    with_generated_columns: HashSet<u32>,
}

impl Session {
    /// Boxed to compile faster: see [`BoxFuture`].
    pub(super) fn open(settings: &Arc<Settings>, context: SourceTaskContext) -> BoxFuture<'_, Result<Self>> {
        Box::pin(async move {
            let client = open_postgres(&settings.address, &settings.login).await?;
            let session = "SET DateStyle='ISO, YMD'; SET IntervalStyle='iso_8601'; SET bytea_output='hex'; SET extra_float_digits=1; \
                           SET TimeZone='UTC'; SET lc_monetary='C'";
            client.batch_execute(session).await.map_err(|error| postgres_failed("open a session", &error))?;
            if settings.selection.has_table_topics {
                // With row security off, a read that a policy would filter fails instead of missing rows.
                let set = client.batch_execute("SET row_security = off").await;
                set.map_err(|error| postgres_failed("open a session", &error))?;
            }
            let database = settings.address.database.as_str().into();
            Ok(Self {
                client,
                settings: settings.clone(),
                database,
                context,
                types: HashMap::new(),
                column_names: HashMap::new(),
                reported: HashSet::new(),
                with_generated_columns: HashSet::new(),
            })
        })
    }

    /// The chosen tables, by name, each with its OID. A partitioned table replaces its partitions if it is published through its root.
    pub(super) async fn tables(&self) -> Result<Vec<Listed>> {
        self.tables_where(self.identity_condition()).await
    }

    fn identity_condition(&self) -> &'static str {
        if self.settings.selection.has_table_topics { HAS_IDENTITY } else { "true" }
    }

    async fn tables_where(&self, condition: &str) -> Result<Vec<Listed>> {
        let sql = "WITH roots AS (SELECT c.oid FROM pg_publication_tables p JOIN pg_namespace n ON n.nspname = p.schemaname \
                   JOIN pg_class c ON c.relnamespace = n.oid AND c.relname = p.tablename WHERE p.pubname = $1 AND c.relkind = 'p') \
                   SELECT c.oid, n.nspname::text, c.relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
                   WHERE (c.oid IN (TABLE roots) OR c.relkind = 'r' AND NOT EXISTS \
                   (SELECT FROM pg_partition_ancestors(c.oid) a WHERE a.relid::oid IN (TABLE roots))) \
                   AND c.relpersistence = 'p' AND n.nspname <> 'information_schema' AND n.nspname !~ '^pg_'";
        let rows = self
            .client
            .query(&format!("{sql} AND {condition} ORDER BY 2, 3"), &[&self.settings.publication])
            .await
            .map_err(|error| postgres_failed("list the tables", &error))?;
        let tables = rows.iter().map(|row| (row.get(0), row.get(1), row.get(2)));
        Ok(tables
            .filter(|(_, schema, name): &Listed| self.settings.selection.takes_table(schema, name))
            .collect())
    }

    /// Returns the chosen partitioned tables whose partitions are all among `tables`. Publishing such a table includes
    /// its future partitions.
    pub(super) async fn complete_parents(&self, tables: &[Listed]) -> Result<Vec<Listed>> {
        let sql = "SELECT c.oid, n.nspname::text, c.relname::text, \
                   NOT EXISTS (SELECT FROM pg_partition_tree(c.oid) WHERE isleaf AND relid::oid <> ALL($1)) \
                   FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'p' \
                   AND NOT EXISTS (SELECT FROM pg_partition_ancestors(c.oid) WHERE relid::oid = ANY($1))";
        let chosen: Vec<_> = tables.iter().map(|table| table.0).collect();
        let mut parents = Vec::new();
        for row in self
            .client
            .query(&format!("{sql} AND {}", self.identity_condition()), &[&chosen])
            .await
            .map_err(|error| postgres_failed("list the partitioned tables", &error))?
        {
            let (schema, name): (String, String) = (row.get(1), row.get(2));
            match (self.settings.selection.takes_table(&schema, &name), row.get(3)) {
                (true, false) if self.settings.via_root => parents.push((row.get(0), schema, name)),
                (true, true) => parents.push((row.get(0), schema, name)),
                (true, false) => self.settings.selection.warnings.warn(
                    &format!("{schema}.{name}"),
                    "not all its partitions are captured: include them by name, or set publish.via.partition.root=true",
                ),
                _ => {}
            }
        }
        Ok(parents)
    }

    /// Creates the publication if it is missing and `publication.autocreate.mode` allows it. If the stream `continues`, no snapshot follows.
    pub(super) async fn publish(&mut self, continues: bool) -> Result<()> {
        if self.settings.selection.has_table_topics {
            super::replica_identity::apply(self, &self.tables_where("true").await?).await?;
            self.leave_out_tables_without_identity().await?;
            self.warn_of_generated_columns().await?;
        }
        let tables = self.tables().await?;
        self.publish_tables(tables, continues).await
    }

    async fn warn_of_generated_columns(&mut self) -> Result<()> {
        let condition = "EXISTS (SELECT FROM pg_attribute WHERE attrelid = c.oid AND NOT attisdropped AND attgenerated <> '')";
        let mut tables = self.tables_where(condition).await?;
        tables.retain(|(oid, ..)| self.with_generated_columns.insert(*oid));
        if !tables.is_empty() {
            self.settings.selection.warnings.warn(
                &table_list(&tables),
                "generated columns are left out, because PostgreSQL does not stream them",
            );
        }
        Ok(())
    }

    /// Warns of the tables without a usable replica identity, and takes them out of a publication that the connector
    /// maintains.
    async fn leave_out_tables_without_identity(&mut self) -> Result<()> {
        for table in self.tables_where(&format!("NOT {HAS_IDENTITY}")).await? {
            let warnings = self.settings.selection.warnings_until_repair(&table.1, &table.2);
            let name = table_list(&[table]);
            if !self.reported.insert(name.clone()) {
                continue;
            }
            warnings.warn(
                &name,
                "it is not captured, because its replica identity is neither a primary key nor FULL. Add a primary key, which SQL needs too, or exclude the table",
            );

            if self.settings.publish == "filtered" {
                let sql =
                    format!("ALTER PUBLICATION {} DROP TABLE {name}", quote(&self.settings.publication));
                // The statement fails if the table was never published, which is harmless.
                if let Err(error) = self.client.batch_execute(&sql).await {
                    tracing::debug!(%error, "{name} was not dropped from the publication");
                }
            }
        }
        Ok(())
    }

    /// Has the worker prepare the topics of these tables, also of the empty ones.
    pub(super) async fn declare(&mut self, tables: &[Listed]) -> Result<()> {
        if self.settings.selection.has_table_topics {
            for (oid, schema, name) in tables {
                self.describe(*oid, schema, name).await?;
            }
        }
        Ok(())
    }

    /// Creates or alters the publication for these tables, as `publication.autocreate.mode` allows. `continues` means
    /// that the stream goes on without a snapshot, so that the earlier rows of a newly published table are missed.
    async fn publish_tables(&mut self, mut tables: Vec<Listed>, continues: bool) -> Result<()> {
        // `apply` alters the tables to the replica identities that the settings ask for.
        super::replica_identity::apply(self, &tables).await?;
        let name = self.settings.publication.clone();
        let failed = |error: tokio_postgres::Error| {
            postgres_failed(&format!("prepare the publication {name}"), &error)
        };
        let known =
            self.client.query_opt("SELECT pubviaroot FROM pg_publication WHERE pubname = $1", &[&name]).await;
        let is_via_root = known.map_err(failed)?.map(|row| row.get::<_, bool>(0));
        if self.settings.via_root && is_via_root == Some(false) {
            return Err(Error::config(format!(
                "publish.via.partition.root is set, but the publication {name} exists without publish_via_partition_root; alter it, or choose another publication.name"
            )));
        }

        // `known` tells whether the publication exists. Only the mode `filtered` alters an existing one.
        let known = is_via_root.is_some();
        let options = if self.settings.via_root { " WITH (publish_via_partition_root)" } else { "" };
        if known && self.settings.publish != "filtered" {
            return self.report_unpublished(&tables).await;
        }

        // `report_missed_rows` reports the tables that had rows before they were published. With `Resnapshot::Auto`, a
        // repair sends those rows instead.
        if continues && known && self.settings.selection.resnapshot != Resnapshot::Auto {
            self.report_missed_rows(&tables).await?;
        }
        let quoted = quote(&name);

        // `complete_parents` adds the partitioned tables whose partitions are all chosen, so that future partitions
        // are published too. `is_own` stands for `ottla.table.topics`, with which the publication may begin without
        // tables.
        tables.extend(self.complete_parents(&tables).await?);
        let is_own = self.settings.selection.has_table_topics;
        let listed = table_list(&tables);
        let sql = match (self.settings.publish.as_str(), known) {
            ("filtered", true) if tables.is_empty() && is_own => return Ok(()),
            ("filtered", false) if tables.is_empty() && is_own => {
                format!("CREATE PUBLICATION {quoted}{options}")
            }
            ("filtered", _) if tables.is_empty() => {
                return Err(Error::config("no table matches schema.include.list and table.include.list"));
            }
            ("filtered", true) => format!("ALTER PUBLICATION {quoted} SET TABLE {listed}"),
            ("filtered", false) => format!("CREATE PUBLICATION {quoted} FOR TABLE {listed}{options}"),
            ("disabled", false) => {
                return Err(Error::fatal(format!(
                    "there is no publication {name}, and publication.autocreate.mode=disabled forbids creating it"
                )));
            }
            _ => format!("CREATE PUBLICATION {quoted} FOR ALL TABLES{options}"),
        };

        match self.client.batch_execute(&sql).await {
            // An administrator has created the publication. A table that it lacks becomes a finding.
            Err(error) if known && is_own && error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => {}
            published => published.map_err(failed)?,
        }

        // The new publication decides whether partitions are listed, or their roots.
        let tables = self.tables().await?;
        self.report_unpublished(&tables).await
    }

    /// The chosen tables that the publication lacks.
    async fn unpublished(&self, tables: &[Listed]) -> Result<Vec<Unpublished>> {
        let sql = "SELECT format('%I.%I', n.nspname, c.relname), COALESCE(pg_relation_size(c.oid) > 0, false), \
                   n.nspname::text, c.relname::text \
                   FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.oid = ANY($2) \
                   AND (n.nspname, c.relname) NOT IN (SELECT schemaname, tablename FROM pg_publication_tables WHERE pubname = $1) ORDER BY 1";
        let chosen: Vec<_> = tables.iter().map(|table| table.0).collect();
        let rows = self.client.query(sql, &[&self.settings.publication, &chosen]).await;
        let rows = rows.map_err(|error| postgres_failed("read the publication", &error))?;
        let table = |row: &tokio_postgres::Row| Unpublished {
            path: row.get(0),
            had_rows: row.get(1),
            name: (row.get(2), row.get(3)),
        };
        Ok(rows.iter().map(table).collect())
    }

    async fn report_missed_rows(&self, tables: &[Listed]) -> Result<()> {
        for table in self.unpublished(tables).await?.into_iter().filter(|table| table.had_rows) {
            self.settings.selection.warnings_until_repair(&table.name.0, &table.name.1).lossy(
                &table.path,
                format_args!("it has rows that were not captured, because it was not in the publication. {SNAPSHOT_ADVICE}"),
                "its changes are captured from now on",
            )?;
        }
        Ok(())
    }

    /// Whether the settings, and not the publication, say which tables are wanted.
    pub(super) fn chooses_tables(&self) -> bool {
        self.settings.publish == "filtered" || self.settings.selection.lists_tables()
    }

    /// Handles tables that were created or replaced while the connector runs. Call this only if
    /// [`Self::chooses_tables`] holds.
    pub(super) async fn follow_publication(&mut self) -> Result<()> {
        if self.settings.selection.has_table_topics {
            self.leave_out_tables_without_identity().await?;
            self.warn_of_generated_columns().await?;
        }

        let tables = self.tables().await?;
        let mut unpublished = self.unpublished(&tables).await?;

        // `true` says that the stream continues without a snapshot. A table that was already reported causes no new
        // attempt.
        if unpublished.iter().any(|table| !self.reported.contains(&table.path)) {
            self.publish_tables(tables.clone(), true).await?;
            // The tables are listed again, because a root may have replaced its partitions. A table that is newer than
            // this attempt to publish is left to the next attempt.
            let attempted = HashSet::<u32>::from_iter(tables.iter().map(|(oid, ..)| *oid));
            let mut current = self.tables().await?;
            current.retain(|(oid, ..)| attempted.contains(oid));
            unpublished = self.unpublished(&current).await?;
        }

        // `gone` describes an entry of the include list that matched a table earlier, and no longer does.
        let selection = &self.settings.selection;
        let names = Vec::from_iter(tables.iter().map(|(_, schema, name)| format!("{schema}.{name}")));
        let gone = selection.check_entries(&names);
        let cause = unpublished_cause(&unpublished, &self.settings.publication);
        let missing = Vec::from_iter(unpublished.iter().map(|table| &table.name));
        let watch = selection.watch.lock();
        if selection.has_table_topics {
            // SQL shows such a table as if it were current, so the finding does not wait.
            watch.set_problem(InputProblem::Missing, cause, &missing);
            watch.set_problem(InputProblem::Unreadable, gone, &[]);
        } else {
            watch.set_problem(InputProblem::Unreadable, cause.or(gone), &missing);
        }
        Ok(())
    }

    async fn report_unpublished(&mut self, tables: &[Listed]) -> Result<()> {
        let Settings { selection, publication, publish, snapshot, .. } = &*self.settings;
        if tables.is_empty() {
            tracing::warn!(
                "no table matches the include lists; partitions have their own names unless the publication has publish_via_partition_root"
            );
        }
        for Unpublished { path: table, .. } in self.unpublished(tables).await? {
            // A filtered publication gains the table at the next check.
            if publish == "filtered" || !self.reported.insert(table.clone()) {
                continue;
            }
            if selection.lists_tables() && *snapshot != SnapshotMode::InitialOnly {
                let problem =
                    format!("it is in table.include.list, but not in the publication {publication}");
                selection.warnings.lossy(&table, problem, "its changes are not captured")?;
            } else {
                tracing::warn!(
                    "{table} is not in the publication {publication}: its changes are not captured"
                );
            }
        }
        Ok(())
    }

    /// Notes the current columns of these tables, so that the first change after an `ALTER TABLE` reveals it.
    pub(super) async fn remember_columns(&mut self, tables: &[Listed]) -> Result<()> {
        let sql = "SELECT attrelid, attname::text FROM pg_attribute \
                   WHERE attrelid = ANY($1) AND attnum > 0 AND NOT attisdropped AND attgenerated = ''";
        let chosen: Vec<_> = tables.iter().map(|table| table.0).collect();
        let rows = self.client.query(sql, &[&chosen]).await;
        for row in rows.map_err(|error| postgres_failed("read the columns", &error))? {
            self.column_names.entry(row.get(0)).or_default().insert(row.get(1));
        }
        Ok(())
    }

    /// Describes a table from the current catalog.
    pub(super) async fn describe(&mut self, table: u32, schema: &str, name: &str) -> Result<Table> {
        let sql = "SELECT a.attname::text, a.atttypid, a.atttypmod FROM pg_attribute a \
                   WHERE a.attrelid = $1 AND a.attnum > 0 AND NOT a.attisdropped AND a.attgenerated = '' ORDER BY a.attnum";
        let what = format!("read the columns of {schema}.{name}");
        let rows = self.client.query(sql, &[&table]).await.map_err(|error| postgres_failed(&what, &error))?;
        let columns = rows.iter().map(|row| (row.get(0), row.get(1), row.get(2))).collect();
        let table = self.table(table, schema, name, columns, &[]).await?;
        table.layout.declare(&self.settings.selection, &self.context);
        Ok(table)
    }

    /// Describes a table from a Relation message. What the message omits comes from the catalog, which may be newer.
    pub(super) async fn follow(&mut self, relation: &Relation) -> Result<Table> {
        let columns: Vec<_> = relation
            .columns
            .iter()
            .map(|column| (column.name.clone(), column.kind, column.modifier))
            .collect();
        let key = self.logged_key(relation);
        let mut table =
            self.table(relation.id, &relation.schema, &relation.name, columns.clone(), &key).await?;
        table.logged_columns = columns;
        table.identity = relation.columns.iter().map(|column| column.key).collect();
        table.identity_has_key = table.layout.key.iter().all(|index| relation.columns[*index].key);
        table.identity_is_full = table.layout.all_columns(|index| relation.columns[index].key);
        if !table.identity_has_key {
            self.settings.selection.warnings.warn(
                &format!("the replica identity of {}.{}", table.layout.namespace, table.layout.name),
                "it does not cover the key, so deletes have no key: use REPLICA IDENTITY FULL",
            );
        }
        Ok(table)
    }

    /// Returns the primary key as of a Relation message. The catalog no longer has the key if the table was dropped.
    fn logged_key(&self, relation: &Relation) -> Vec<String> {
        let selection = &self.settings.selection;
        let known = selection.watch.lock().key_columns(&(relation.schema.clone(), relation.name.clone()));
        let identity = Vec::from_iter(
            relation.columns.iter().filter(|column| column.key).map(|column| column.name.clone()),
        );
        // The key that is known from the catalog is preferred, because only the catalog has the order of the key's
        // columns.
        let fits = known.iter().all(|name| identity.contains(name))
            && (!relation.has_default_identity || known.len() == identity.len());
        match (fits, relation.has_default_identity) {
            (true, _) => known,
            (false, true) => identity,
            (false, false) => Vec::new(),
        }
    }

    /// Builds a table from its columns, with their constraints and defaults from the catalog. `table` is its OID, and
    /// each column has a name, a type OID and a type modifier. `logged_key` has the key's columns according to the
    /// log, and applies if the catalog's key has fewer columns.
    async fn table(
        &mut self,
        table: u32,
        schema: &str,
        name: &str,
        columns: Vec<(String, u32, i32)>,
        logged_key: &[String],
    ) -> Result<Table> {
        let sql = "SELECT a.attname::text, a.attnotnull, array_position((i.indkey::int2[])[0:i.indnkeyatts - 1], a.attnum), \
                   pg_get_expr(d.adbin, d.adrelid), i.indimmediate IS FALSE FROM pg_attribute a \
                   LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum \
                   LEFT JOIN pg_index i ON i.indrelid = a.attrelid AND i.indisprimary WHERE a.attrelid = $1 AND a.attnum > 0";
        let what = format!("read the key of {schema}.{name}");
        let rows = self.client.query(sql, &[&table]).await.map_err(|error| postgres_failed(&what, &error))?;

        // For each column, `known` has NOT NULL, the position in the primary key, and the default.
        let mut known: HashMap<String, (bool, Option<i32>, Option<String>)> =
            rows.iter().map(|row| (row.get(0), (row.get(1), row.get(2), row.get(3)))).collect();

        let names: HashSet<_> = columns.iter().map(|(name, ..)| name.clone()).collect();
        if let Some(earlier) = self.column_names.get(&table) {
            // A new column is reported if the existing rows may have values in it, for which the log has no events: it
            // is NOT NULL, has a default, or may be a renamed one. The log shows a rename as one name that goes and
            // another that comes.
            let has_lost_name = !earlier.is_subset(&names);
            for (column, ..) in columns.iter().filter(|(column, ..)| !earlier.contains(column)) {
                if let Some((required, _, default)) = known.get(column)
                    && (has_lost_name || *required || default.is_some())
                {
                    self.settings.selection.report_new_column(schema, name, column);
                }
            }
        }
        self.column_names.insert(table, names);

        let mut described = Vec::with_capacity(columns.len());
        for (name, kind, modifier) in columns {
            let (required, key, default) = known.remove(&name).unwrap_or_default();
            described.push(ColumnDescription {
                kind: self.kind(kind, modifier).await?,
                name,
                required,
                key,
                default,
            });
        }

        // The catalog is newer than the log, and lacks the key if the table has been dropped since.
        if described.iter().filter(|column| column.key.is_some()).count() < logged_key.len() {
            for column in &mut described {
                column.key =
                    logged_key.iter().position(|name| *name == column.name).map(|index| index as i32);
            }
        }
        let mut table = Table::new(schema, name, described, &self.settings)?;
        table.has_deferrable_key = rows.iter().any(|row| row.get(4));
        Ok(table)
    }

    /// Resolves a type by its OID, including its base or element type. `modifier` is the column's precision or length,
    /// or -1 if it has none.
    async fn kind(&mut self, oid: u32, modifier: i32) -> Result<SqlType> {
        let mut kind = match self.types.get(&oid) {
            Some(kind) => kind.clone(),
            None => {
                let sql = "SELECT t.typname::text, t.typbasetype, t.typtypmod, CASE WHEN t.typcategory = 'A' THEN t.typelem ELSE 0 END, \
                           ARRAY(SELECT enumlabel::text FROM pg_enum e WHERE e.enumtypid = t.oid ORDER BY enumsortorder) \
                           FROM pg_type t WHERE t.oid = $1";
                let row = self.client.query_opt(sql, &[&oid]).await;
                let row = row.map_err(|error| postgres_failed("read a type", &error))?;
                let kind = match row {
                    // The type has since been dropped. Its values can still be read as text.
                    None => SqlType { modifier: -1, ..SqlType::default() },
                    Some(row) => {
                        // Only a domain has a base type, and only an array an element type. The OID 0 means none.
                        let (base, element): (u32, u32) = (row.get(1), row.get(3));
                        if base != 0 {
                            Box::pin(self.kind(base, row.get(2))).await?
                        } else {
                            let element = if element == 0 {
                                None
                            } else {
                                Some(Box::new(Box::pin(self.kind(element, -1)).await?))
                            };
                            SqlType { name: row.get(0), modifier: -1, labels: row.get(4), element }
                        }
                    }
                };
                self.types.insert(oid, kind.clone());
                kind
            }
        };

        // The cache has the type without this column's modifier. The modifier of an array column describes its
        // elements.
        if modifier >= 0 {
            kind.modifier = modifier;
            if let Some(element) = &mut kind.element {
                element.modifier = modifier;
            }
        }
        Ok(kind)
    }
}

fn unpublished_cause(tables: &[Unpublished], publication: &str) -> Option<String> {
    let (first, others) = tables.split_first()?;
    let added = Vec::from_iter(tables.iter().take(ADDED_TABLES_MAX).map(|table| &*table.path));
    Some(format!(
        "{} is not in the publication {publication}, so its changes are not captured{}. As the database's administrator, run: \
         ALTER PUBLICATION {} ADD TABLE {};",
        first.path,
        also(&Vec::from_iter(others.iter().map(|table| &table.name))),
        quote(publication),
        added.join(", ")
    ))
}

pub(super) fn quote(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

pub(super) fn table_list(tables: &[Listed]) -> String {
    Vec::from_iter(tables.iter().map(|(_, schema, name)| format!("{}.{}", quote(schema), quote(name))))
        .join(", ")
}
