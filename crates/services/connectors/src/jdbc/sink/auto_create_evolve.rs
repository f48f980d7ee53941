//! Caches table definitions, and creates or alters tables as records require: `auto.create`, `auto.evolve`,
//! `table.name.format`.

use std::collections::{BTreeSet, HashMap, HashSet};

use connect::config::Config;
use connect::data::{Kind, Logical};
use connect::{Error, Release, Result, Warnings};

use super::fields_and_primary_key::RowLayout;
use crate::common::sql_datetime::Zone;
use crate::jdbc::database::{Database, TableColumn, TableId, Target};
use crate::jdbc::dialect::{Dialect, NewColumn, SqlFormatter};

/// The definitions of the sink's tables, and the settings that allow creating and altering them.
#[derive(Default)]
pub(super) struct Structure {
    formatter: Option<SqlFormatter>,
    create: bool,
    evolve: bool,
    follows_source: bool,
    /// Whether a column is widened for a value of a changed type, instead of the value being rounded or skipped. This
    /// holds for connectors created since 1.2.
    follows_types: bool,
    warnings: Warnings,
    format: String,
    mapping: HashMap<String, String>,
    /// The columns of each table when it was last described.
    tables: HashMap<TableId, Vec<TableColumn>>,
    /// The tables that this task created.
    created: HashSet<TableId>,
    /// The tables that this task has found to exist.
    seen: HashSet<TableId>,
}

impl Structure {
    pub(super) fn of(config: &Config, dialect: Dialect, zone: Zone, follows_source: bool) -> Result<Self> {
        let pair = |pair: &String| match pair.split_once(':') {
            Some((topic, table)) => Ok((topic.to_owned(), table.to_owned())),
            None => Err(Error::config(format!("topics.to.tables.mapping: {pair} is not topic:table"))),
        };
        Ok(Self {
            formatter: Some(SqlFormatter { dialect, quoted: crate::jdbc::quoted(config), zone }),
            create: config.boolean("auto.create"),
            evolve: config.boolean("auto.evolve"),
            follows_source,
            follows_types: config.created_by() >= Release::V1_2 && dialect != Dialect::Sqlite,
            warnings: config.warnings().clone(),
            format: config.string("table.name.format").to_owned(),
            mapping: config.list("topics.to.tables.mapping").iter().map(pair).collect::<Result<_>>()?,
            tables: HashMap::new(),
            created: HashSet::new(),
            seen: HashSet::new(),
        })
    }

    pub(super) fn formatter(&self) -> SqlFormatter {
        self.formatter.expect("it is set when the task starts")
    }

    /// Invalidates the cached table definitions.
    pub(super) fn forget(&mut self) {
        self.seen
            .extend(self.tables.drain().filter(|(_, columns)| !columns.is_empty()).map(|(table, _)| table));
    }

    pub(super) fn creates_tables(&self) -> bool {
        self.create
    }

    /// Returns whether, for records of this layout, a value that its column cannot hold means that the source's type
    /// has changed.
    pub(super) fn follows_types_of(&self, layout: &RowLayout) -> bool {
        let manages_tables = self.create || self.evolve;
        self.follows_types
            && (layout.is_captured() || manages_tables && (layout.is_view() || layout.is_inferred()))
    }

    /// Gives a column the type `kind`, or fails the task if the settings forbid that. Another task may have changed
    /// the column already.
    pub(super) async fn widen(
        &mut self,
        table: &TableId,
        column: &Target,
        kind: &str,
        database: &mut dyn Database,
    ) -> Result<()> {
        let formatter = self.formatter();
        let name = formatter.table(table);
        let is_unchanged = |columns: &[TableColumn]| {
            columns
                .iter()
                .any(|existing| formatter.name(&existing.name) == column.name && existing.kind == column.kind)
        };

        // A column is changed only with `auto.evolve`, or in a table that this task has created.
        let mut columns = database.columns(table).await?;
        let mut refusal = String::new();
        if is_unchanged(&columns) && (self.evolve || self.created.contains(table)) {
            let statement = formatter.change_type(&name, column, kind);
            tracing::info!(statement, "widening a column whose source has another type");
            match database.execute(&statement).await {
                Err(error) if error.is_retriable() => return Err(error),
                Err(error) => refusal = format!(" ({error})"),
                Ok(()) => {}
            }
            columns = database.columns(table).await?;
        }

        // The catalog decides, and not the statement's result, because the statement may have failed only because
        // another task was first.
        if is_unchanged(&columns) {
            let error = Error::fatal(format!(
                "the column {} of {name} has the type {}, in which a new value would be rounded or refused: it needs {kind}{refusal}",
                column.name, column.kind
            ));
            return Err(error.with_remedy(
                "Change the column's type, or let the sink do that with auto.evolve=true or schema.evolution=basic.",
            ));
        }
        self.tables.insert(table.clone(), columns);
        Ok(())
    }

    /// Returns whether a table in the cache no longer exists.
    pub(super) async fn has_lost_table(&self, database: &mut dyn Database) -> bool {
        for (table, known) in &self.tables {
            if !known.is_empty() && database.columns(table).await.is_ok_and(|columns| columns.is_empty()) {
                return true;
            }
        }
        false
    }

    /// Returns the table for a topic.
    pub(super) fn table_of(&self, topic: &str) -> TableId {
        let name = self.mapping.get(topic).cloned().unwrap_or_else(|| self.format.replace("${topic}", topic));
        let mut parts = name.rsplitn(3, '.').map(|part| part.trim_matches(['"', '`']).to_owned());
        let name = parts.next().unwrap_or_default();
        let (schema, catalog) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());

        match self.formatter().dialect {
            // MySQL qualifies a table with the catalog.
            Dialect::MySql => TableId { catalog: schema, name, ..TableId::default() },
            Dialect::Sqlite if schema.is_empty() => TableId { name, ..TableId::default() },
            // SQLite has no schemas, so the whole name is the table's.
            Dialect::Sqlite => TableId { name: format!("{schema}.{name}"), ..TableId::default() },
            Dialect::PostgreSql => {
                // The server folds unquoted names.
                let folded = |name: String| {
                    if self.formatter().name(&name) == name { name.to_ascii_lowercase() } else { name }
                };
                TableId { catalog, schema: folded(schema), name: folded(name) }
            }
        }
    }

    /// Ensures that the table has the columns of this layout. Returns its SQL name and the target of each
    /// column. A target is `None` if the table lacks the column and its type is unknown, so the value can
    /// only be null.
    pub(super) async fn prepare(
        &mut self,
        table: &TableId,
        layout: &RowLayout,
        database: &mut dyn Database,
    ) -> Result<(String, Vec<Option<Target>>)> {
        let formatter = self.formatter();
        let name = formatter.table(table);
        let mut columns = match self.tables.get(table) {
            Some(columns) => columns.clone(),
            None => database.columns(table).await?,
        };

        if !self.missing_columns(layout, &columns).is_empty()
            || !too_narrow(layout, &columns, formatter).is_empty()
        {
            // The cache may be outdated, because another task may have changed the table.
            columns = database.columns(table).await?;
        }
        let missing = self.missing_columns(layout, &columns);
        if let Some(long) =
            missing.iter().find(|column| formatter.dialect == Dialect::PostgreSql && column.name.len() > 63)
        {
            return Err(Error::data(format!(
                "the field name {} exceeds PostgreSQL's limit of 63 bytes",
                long.name
            )));
        }
        if !missing.is_empty() {
            let is_new_table = columns.is_empty();
            let statements = if is_new_table {
                vec![self.plan_table(table, &name, &missing)?]
            } else {
                self.plan_columns(&name, &missing)?
            };
            columns = self.run_ddl(statements, table, &name, layout, database).await?;
            if !is_new_table {
                for column in &missing {
                    self.warnings.warn(
                        &format!("column {name}.{}", column.name),
                        "it was added, so earlier rows have null or its default; if the source has other values for them, take a new snapshot",
                    );
                }
            }
        }

        // `too_narrow` names the BIGINT columns for which a schemaless record has another kind of number.
        if self.evolve || self.created.contains(table) {
            for column in too_narrow(layout, &columns, formatter) {
                let statement = match formatter.dialect {
                    Dialect::MySql => format!("ALTER TABLE {name} MODIFY {column} DECIMAL(65,30) NULL"),
                    _ => format!("ALTER TABLE {name} ALTER {column} TYPE NUMERIC"),
                };
                tracing::info!(statement, "widening an integer column for a number with a fraction");
                database.execute(&statement).await?;
                columns = database.columns(table).await?;
            }
        }

        let targets = self.targets(&name, layout, &columns)?;
        self.tables.insert(table.clone(), columns);
        Ok((name, targets))
    }

    /// Returns the columns of a layout that the table lacks, except those whose type is unknown.
    fn missing_columns<'a>(&self, layout: &'a RowLayout, existing: &[TableColumn]) -> Vec<NewColumn<'a>> {
        let formatter = self.formatter();
        layout
            .columns
            .iter()
            .enumerate()
            .filter(|(_, column)| find(existing, &column.name, formatter).is_none())
            .filter_map(|(index, column)| {
                Some(NewColumn {
                    name: &column.name,
                    schema: column.schema.as_deref()?,
                    key: index < layout.keys,
                    follows_source: self.follows_source,
                })
            })
            .collect()
    }

    /// Returns the statement that creates a table whose SQL name is `name`, and warns if the table has existed before.
    fn plan_table(&mut self, table: &TableId, name: &str, columns: &[NewColumn<'_>]) -> Result<String> {
        if !self.create {
            return Err(Error::fatal(format!(
                "there is no table {name}, and auto.create=false forbids creating it"
            )));
        }
        if self.seen.remove(table) || self.tables.get(table).is_some_and(|known| !known.is_empty()) {
            self.warnings.lost(
                &format!("table {name}"),
                "it was dropped or renamed, and auto.create has made a new one without the earlier rows. To write \
                 them again, reset the connector's offsets",
            );
        }
        self.created.insert(table.clone());
        self.formatter().create_table(name, columns)
    }

    /// Returns the statements that add columns to the table whose SQL name is `name`.
    fn plan_columns(&self, name: &str, missing: &[NewColumn<'_>]) -> Result<Vec<String>> {
        if !self.evolve {
            let names: Vec<_> = missing.iter().map(|column| column.name).collect();
            return Err(Error::data(format!(
                "the table {name} lacks the columns {}, and auto.evolve=false forbids adding them",
                names.join(", ")
            )));
        }
        self.formatter().add_columns(name, missing)
    }

    /// Runs statements that create or alter a table, and returns the table's columns afterwards. A statement's error
    /// counts only if a column is still missing, because another task may have run the same statement first.
    async fn run_ddl(
        &self,
        statements: Vec<String>,
        table: &TableId,
        name: &str,
        layout: &RowLayout,
        database: &mut dyn Database,
    ) -> Result<Vec<TableColumn>> {
        let mut first_error = None;
        for statement in statements {
            tracing::info!(statement, "creating or altering the table to fit its records");
            first_error = first_error.or(database.execute(&statement).await.err());
        }

        let columns = database.columns(table).await?;
        let missing = self.missing_columns(layout, &columns);
        let Some(absent) = missing.first() else { return Ok(columns) };
        let hint =
            "names are not quoted (quote.identifiers, quote.sql.identifiers), so none may be a reserved word";
        Err(match first_error {
            Some(error) if !self.formatter().quoted && error.to_string().contains("syntax") => {
                error.within(hint)
            }
            Some(error) => error,
            None => Error::fatal(format!("{name} has no column {} after it was added", absent.name)),
        })
    }

    /// Matches each column of a layout to one of the table's `columns`, and checks the key. `name` is the table's SQL
    /// name. A target is `None` if the table lacks the column.
    fn targets(
        &self,
        name: &str,
        layout: &RowLayout,
        columns: &[TableColumn],
    ) -> Result<Vec<Option<Target>>> {
        let formatter = self.formatter();

        // A key column can be missing only because its field is null, and so has no type to create it with.
        if let Some(key) =
            layout.columns[..layout.keys].iter().find(|key| find(columns, &key.name, formatter).is_none())
        {
            return Err(Error::data(format!("the key field {} is null", key.name)));
        }

        // On MySQL, an upsert matches the table's own key, and gives no error if the records have another. This call
        // warns of that.
        self.warn_of_other_key(name, layout, columns);

        let target = |column: &TableColumn| Target {
            name: formatter.name(&column.name),
            kind: column.kind.clone(),
            nullable: column.nullable,
            unchanged: false,
        };
        let targets: Vec<_> =
            layout.columns.iter().map(|column| find(columns, &column.name, formatter).map(target)).collect();

        let mut used = HashSet::new();
        if let Some(twice) = targets.iter().flatten().find(|target| !used.insert(&target.name)) {
            return Err(Error::data(format!(
                "two fields that differ in letter case match the column {}",
                twice.name
            )));
        }
        Ok(targets)
    }

    /// Warns if the records' key and the table's primary key overlap, but differ. MySQL's upsert matches the table's
    /// own keys, so it gives no error after the source's key has gained or lost a column.
    fn warn_of_other_key(&self, table: &str, layout: &RowLayout, columns: &[TableColumn]) {
        let formatter = self.formatter();
        if formatter.dialect != Dialect::MySql {
            return;
        }
        let of_table: BTreeSet<_> =
            columns.iter().filter(|column| column.key).map(|column| &*column.name).collect();
        let key_columns =
            layout.columns[..layout.keys].iter().filter_map(|key| find(columns, &key.name, formatter));
        let of_records: BTreeSet<_> = key_columns.map(|column| &*column.name).collect();
        if of_table != of_records && !of_table.is_disjoint(&of_records) {
            self.warnings.warn(
                &format!("table {table}"),
                format_args!("its primary key is {of_table:?} and that of the records {of_records:?}, so an upsert can replace another row or leave an old one; repeat a change of the source's key on this table"),
            );
        }
    }
}

/// Finds a column by name. Letter case matters only for quoted names in PostgreSQL.
fn find<'a>(columns: &'a [TableColumn], name: &str, formatter: SqlFormatter) -> Option<&'a TableColumn> {
    let exact = columns.iter().find(|column| column.name == name);
    let is_alike = |column: &&TableColumn| match formatter.dialect {
        Dialect::PostgreSql if formatter.quoted => false,
        Dialect::MySql => column.name.to_lowercase() == name.to_lowercase(),
        _ => column.name.eq_ignore_ascii_case(name),
    };
    exact.or_else(|| columns.iter().find(is_alike))
}

/// The quoted names of nullable BIGINT columns for which a schemaless record has another kind of number. JSON has one number
/// type, so a column that was created from `10` must also take `10.49`.
fn too_narrow(layout: &RowLayout, columns: &[TableColumn], formatter: SqlFormatter) -> Vec<String> {
    if !layout.is_inferred() || formatter.dialect == Dialect::Sqlite {
        return Vec::new();
    }
    layout
        .columns
        .iter()
        .filter(|field| {
            field.schema.as_ref().is_some_and(|schema| {
                schema.kind == Kind::Float64 || matches!(schema.logical(), Some(Logical::Decimal(_)))
            })
        })
        .filter_map(|field| find(columns, &field.name, formatter))
        .filter(|column| column.nullable && matches!(column.kind.as_str(), "bigint" | "bigint(20)"))
        .map(|column| formatter.name(&column.name))
        .collect()
}
