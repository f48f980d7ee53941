//! Applies DDL statements to table definitions. If a statement does not parse completely, the definition of every
//! table that it may name becomes unknown.

mod alter;
mod column_parser;
mod parser;

use std::collections::HashSet;
use std::sync::Arc;

pub(super) use column_parser::{canonical_charset, type_family};

use super::lexer::{Dialect, Tokens, tokens};
use super::schema_history::{ColumnDefinition, Definitions, TableDefinition, TableName, UniqueKey};

enum Ddl {
    CreateDatabase { name: String, if_absent: bool, changes: Vec<Change> },
    AlterDatabase { name: String, changes: Vec<Change> },
    DropDatabase(String),
    CreateTable { name: TableName, if_absent: bool, like: Option<TableName>, changes: Vec<Change> },
    AlterTable { name: TableName, changes: Vec<Change> },
    RenameTables(Vec<(TableName, TableName)>),
    DropTables(Vec<TableName>),
}

/// A clause that affects a definition.
#[derive(Clone)]
enum Change {
    AddColumn { column: NewColumn, if_absent: bool },
    DropColumn { name: String, if_present: bool },
    ReplaceColumn { name: String, column: NewColumn, if_present: bool },
    RenameColumn { name: String, to: String, if_present: bool },
    AddPrimaryKey(Vec<String>),
    AddUniqueKey(UniqueKey),
    DropKey(String),
    RenameKey { name: String, to: String },
    DefaultCharset(String),
    ConvertTo(String),
    RenameTable(TableName),
}

#[derive(Clone)]
struct NewColumn {
    /// The column's definition, which has no character set if the column takes the table's.
    definition: ColumnDefinition,
    is_primary: bool,
    is_unique: bool,
    /// Whether adding the column gives the existing rows a value other than null.
    fills_rows: bool,
    placement: Option<Placement>,
}

#[derive(Clone)]
enum Placement {
    First,
    After(String),
}

/// A statement that may change table definitions.
pub(super) struct SchemaChange {
    /// The parsed statement, or `None` if it did not parse or may be inexact.
    ddl: Option<Ddl>,
    /// The words of the statement and its default database, in lower case.
    words: HashSet<String>,
    /// Whether some text could not be decoded, and so may be any name that is not ASCII.
    is_garbled: bool,
    /// Whether the server may have generated the statement. See [`may_be_generated`].
    may_be_generated: bool,
    /// Whether the statement removes or adds the rows of a partition or a tablespace.
    moves_rows: bool,
    /// The tables that the statement may create, if it did not parse.
    candidates: Vec<TableName>,
    /// The default character set of a new database.
    server_charset: Option<String>,
}

impl SchemaChange {
    /// Parses a statement. `database` is the session's default database.
    pub(super) fn parse(sql: &str, database: &str, dialect: Dialect, server_charset: Option<&str>) -> Self {
        let all: Vec<_> = tokens(sql, dialect).collect();
        let words: HashSet<_> =
            all.iter().map(|token| &*token.text).chain([database]).map(str::to_lowercase).collect();
        let is_garbled = words.iter().any(|word| word.contains(char::REPLACEMENT_CHARACTER));
        let ddl = parser::parse(Tokens(&all), database, dialect)
            .filter(|ddl| !is_garbled && !may_have_inexact_labels(ddl, sql, dialect));

        let before_names =
            (0..all.len()).filter(|index| ddl.is_none() && all[*index].is("TABLE|EXISTS|RENAME|TO|AS"));
        let candidates =
            before_names.filter_map(|index| Tokens(&all[index + 1..]).table_name(database)).collect();

        let moves_rows =
            ["DROP|TRUNCATE|EXCHANGE|CONVERT|IMPORT PARTITION", "CONVERT TABLE", "IMPORT TABLESPACE"]
                .iter()
                .any(|clause| Tokens(&all).skip_past(clause).is_some());

        Self {
            ddl,
            moves_rows,
            words,
            is_garbled,
            may_be_generated: may_be_generated(sql.as_bytes()),
            candidates,
            server_charset: server_charset.map(canonical_charset),
        }
    }

    /// Adjusts for a statement that was logged with an error, because it had some effect before it failed.
    pub(super) fn into_failed(mut self, dialect: Dialect) -> Self {
        self.ddl = match self.ddl {
            // CREATE OR REPLACE has dropped the old table.
            Some(Ddl::CreateTable { name, if_absent: false, .. }) if dialect.is_mariadb => {
                Some(Ddl::DropTables(vec![name]))
            }
            _ => None,
        };
        self
    }

    /// Returns the columns that the statement renames, or adds with a value in the existing rows.
    pub(super) fn filled_columns(&self) -> Vec<(&TableName, &str)> {
        let Some(Ddl::AlterTable { name: table, changes }) = &self.ddl else { return Vec::new() };
        let columns = changes.iter().filter_map(|change| match change {
            Change::AddColumn { column, .. } if column.fills_rows => Some(&column.definition.name),
            Change::ReplaceColumn { name, column, .. } if !is_same(name, &column.definition.name) => {
                Some(&column.definition.name)
            }
            Change::RenameColumn { to, .. } => Some(to),
            _ => None,
        });
        columns.map(|column| (table, column.as_str())).collect()
    }

    /// Returns the columns that the statement adds, also to a new table.
    pub(super) fn added_columns(&self) -> Vec<(&TableName, &str)> {
        let Some(
            Ddl::AlterTable { name, changes } | Ddl::CreateTable { name, changes, if_absent: false, .. },
        ) = &self.ddl
        else {
            return Vec::new();
        };
        let columns = changes.iter().filter_map(|change| match change {
            Change::AddColumn { column, .. } => Some((name, column.definition.name.as_str())),
            _ => None,
        });
        columns.collect()
    }

    /// Returns the columns that the statement defines again.
    pub(super) fn redefined_columns(&self) -> Vec<(&TableName, &str)> {
        let Some(Ddl::AlterTable { name: table, changes }) = &self.ddl else { return Vec::new() };
        let columns = changes.iter().filter_map(|change| match change {
            Change::ReplaceColumn { name, .. } => Some((table, name.as_str())),
            _ => None,
        });
        columns.collect()
    }

    /// Whether the statement drops a table, or takes its name away.
    pub(super) fn removes(&self, table: &TableName) -> bool {
        match &self.ddl {
            Some(Ddl::DropDatabase(name)) => *name == table.0,
            Some(Ddl::DropTables(names)) => names.contains(table),
            Some(Ddl::CreateTable { name, .. }) => name == table && self.mentions("replace"),
            Some(Ddl::RenameTables(pairs)) => pairs.iter().any(|(from, _)| from == table),
            Some(Ddl::AlterTable { name, changes }) => {
                name == table && changes.iter().any(|change| matches!(change, Change::RenameTable(_)))
            }
            _ => false,
        }
    }

    /// Whether the statement changes a table's rows by way of a partition. The binlog has no events for those.
    pub(super) fn replaces_partition(&self, table: &TableName) -> bool {
        self.moves_rows
            && match &self.ddl {
                Some(Ddl::AlterTable { name, .. }) if !self.mentions("exchange") => name == table,
                _ => self.mentions(&table.0) && self.mentions(&table.1),
            }
    }

    /// Returns the columns that the statement drops from a table, or renames.
    pub(super) fn dropped_columns(&self, table: &TableName) -> Vec<&str> {
        let Some(Ddl::AlterTable { name, changes }) = &self.ddl else { return Vec::new() };
        let columns = changes.iter().filter(|_| name == table).filter_map(|change| match change {
            Change::DropColumn { name, if_present: false } | Change::RenameColumn { name, .. } => Some(name),
            Change::ReplaceColumn { name, column, .. } if !is_same(name, &column.definition.name) => {
                Some(name)
            }
            _ => None,
        });
        columns.map(String::as_str).collect()
    }

    fn mentions(&self, name: &str) -> bool {
        self.words.contains(&name.to_lowercase()) || self.is_garbled && !name.is_ascii()
    }

    /// Whether the statement may change the default character set of a database.
    pub(super) fn may_change_database(&self, database: &str) -> bool {
        match &self.ddl {
            Some(
                Ddl::CreateDatabase { name, .. } | Ddl::AlterDatabase { name, .. } | Ddl::DropDatabase(name),
            ) => is_same(name, database),
            Some(_) => false,
            None => (self.mentions("database") || self.mentions("schema")) && self.mentions(database),
        }
    }

    /// Whether the statement may create, drop or change a table. With `has_primary_key`, other keys do not count.
    pub(super) fn may_change(&self, table: &TableName, has_primary_key: bool) -> bool {
        let is_this_table = |name: &TableName| is_same_table(name, table);
        match &self.ddl {
            None => self.mentions(&table.0) && self.mentions(&table.1),
            Some(Ddl::CreateDatabase { name, if_absent: false, .. } | Ddl::DropDatabase(name)) => {
                is_same(name, &table.0)
            }
            Some(Ddl::CreateDatabase { .. } | Ddl::AlterDatabase { .. }) => false,
            Some(Ddl::CreateTable { name, if_absent, .. }) => is_this_table(name) && !if_absent,
            Some(Ddl::RenameTables(pairs)) => {
                pairs.iter().any(|(from, to)| is_this_table(from) || is_this_table(to))
            }
            Some(Ddl::DropTables(names)) => names.iter().any(is_this_table),
            Some(Ddl::AlterTable { name, changes }) => changes.iter().any(|change| match change {
                Change::RenameTable(to) if is_this_table(to) => true,
                Change::AddUniqueKey(_) | Change::RenameKey { .. } if has_primary_key => false,
                Change::DropKey(key) if has_primary_key && !is_same(key, "PRIMARY") => false,
                _ => is_this_table(name),
            }),
        }
    }

    /// Applies the statement to table definitions. A table's entry is `None` if the table may exist, but its
    /// definition is unknown.
    pub(super) fn apply(&self, definitions: &mut Definitions) {
        // A statement that did not parse makes every table unknown that it may name. `false` says that changes of
        // unique keys count too.
        let Some(ddl) = &self.ddl else {
            for (name, table) in &mut definitions.tables {
                table.take_if(|_| self.may_change(name, false));
            }
            definitions.charsets.retain(|database, _| !self.may_change_database(database));
            definitions.tables.extend(self.candidates.iter().map(|name| (name.clone(), None)));
            return;
        };

        match ddl {
            // IF NOT EXISTS is logged even if it has no effect. A table whose name differs only in letter case may be
            // the same table on this server, so the new name then gets an unknown definition.
            Ddl::CreateDatabase { name, if_absent: true, .. } if definitions.charsets.contains_key(name) => {}
            Ddl::CreateTable { name, if_absent: true, .. }
                if definitions.tables.keys().any(|other| is_same_table(other, name)) =>
            {
                definitions.tables.entry(name.clone()).or_default();
            }
            Ddl::CreateDatabase { name, changes, if_absent } => {
                // Without IF NOT EXISTS the database is certainly new, so any tables that are remembered for it are
                // outdated.
                definitions.tables.retain(|(database, _), _| *if_absent || database != name);
                let charset = default_charset(changes).or(self.server_charset.as_ref());
                definitions.charsets.extend(charset.map(|charset| (name.clone(), charset.clone())));
            }
            Ddl::AlterDatabase { name, changes } => {
                definitions
                    .charsets
                    .extend(default_charset(changes).map(|charset| (name.clone(), charset.clone())));
            }
            Ddl::DropDatabase(name) => {
                definitions.tables.retain(|(database, _), _| database != name);
                definitions.charsets.remove(name);
            }
            Ddl::CreateTable { name, like: Some(model), .. } => {
                let table = definitions.tables.get(model).cloned().flatten();
                put(definitions, name, table);
            }
            Ddl::CreateTable { name, changes, .. } => {
                // A definition is also unknown if the server may have generated the statement, and cut its labels
                // short.
                let charset = default_charset(changes).or(definitions.charsets.get(&name.0)).cloned();
                let empty = charset.map(|charset| TableDefinition { charset, ..TableDefinition::default() });
                let table = empty
                    .and_then(|empty| alter::alter(&empty, changes))
                    .filter(|table| !(self.may_be_generated && may_have_cut_labels(table, definitions)));
                put(definitions, name, table.map(Arc::new));
            }
            Ddl::AlterTable { changes, .. } if changes.is_empty() => {}
            Ddl::AlterTable { name, changes } => {
                let table = take(definitions, name).and_then(|table| alter::alter(&table, changes));
                let renamed = changes
                    .iter()
                    .rev()
                    .find_map(|change| if let Change::RenameTable(to) = change { Some(to) } else { None });
                put(definitions, renamed.unwrap_or(name), table.map(Arc::new));
            }
            Ddl::RenameTables(pairs) => {
                for (from, to) in pairs {
                    let table = take(definitions, from);
                    put(definitions, to, table);
                }
            }
            Ddl::DropTables(names) => {
                for name in names {
                    take(definitions, name);
                }
            }
        }
    }
}

/// Whether a statement has the layout of SHOW CREATE TABLE, which the server logs in place of CREATE TABLE … SELECT.
pub(super) fn may_be_generated(sql: &[u8]) -> bool {
    sql.starts_with(b"CREATE ") && sql.windows(6).any(|text| text == b" (\n  `" || text == b" (\n  \"")
}

/// Whether a CREATE TABLE may show its labels inexactly. A statement that the server has generated has `?` for
/// characters outside the Basic Multilingual Plane, and has backslash escapes in any `sql_mode`.
fn may_have_inexact_labels(ddl: &Ddl, sql: &str, dialect: Dialect) -> bool {
    let Ddl::CreateTable { changes, .. } = ddl else { return false };
    let is_inexact = |column: &ColumnDefinition| {
        let has = |letter| column.labels.iter().any(|label| label.contains(letter));
        // Every byte of latin1 is a character in that plane.
        has('?')
            && column.charset.as_ref().or(default_charset(changes)).is_none_or(|charset| charset != "latin1")
            || has('\\') && dialect.has(Dialect::NO_BACKSLASH_ESCAPES)
    };
    may_be_generated(sql.as_bytes())
        && changes.iter().any(
            |change| matches!(change, Change::AddColumn { column, .. } if is_inexact(&column.definition)),
        )
}

/// Whether a label of a table may have been cut short. MySQL's generated statement ends a label before an incomplete
/// character, which a conversion of the copied table may have left.
fn may_have_cut_labels(table: &TableDefinition, definitions: &Definitions) -> bool {
    let known = definitions
        .tables
        .values()
        .flatten()
        .flat_map(|other| &other.columns)
        .flat_map(|column| &column.labels);
    let cut: HashSet<_> =
        known.filter_map(|label| Some(label.split_once(char::REPLACEMENT_CHARACTER)?.0)).collect();
    table
        .columns
        .iter()
        .flat_map(|column| &column.labels)
        .any(|label| label.is_empty() || cut.contains(&**label))
}

fn default_charset(changes: &[Change]) -> Option<&String> {
    changes
        .iter()
        .find_map(|change| if let Change::DefaultCharset(charset) = change { Some(charset) } else { None })
}

/// Removes a table and returns its definition. Tables whose names differ from it only in letter case become unknown,
/// because some servers treat them as the same table.
fn take(definitions: &mut Definitions, name: &TableName) -> Option<Arc<TableDefinition>> {
    let table = definitions.tables.remove(name);
    for (other, definition) in &mut definitions.tables {
        definition.take_if(|_| is_same_table(other, name));
    }
    table.flatten()
}

fn put(definitions: &mut Definitions, name: &TableName, table: Option<Arc<TableDefinition>>) {
    take(definitions, name);
    definitions.tables.insert(name.clone(), table);
}

fn is_same_table(left: &TableName, right: &TableName) -> bool {
    is_same(&left.1, &right.1) && is_same(&left.0, &right.0)
}

/// Whether two names are equal, ignoring letter case.
fn is_same(left: &str, right: &str) -> bool {
    left.chars().flat_map(char::to_lowercase).eq(right.chars().flat_map(char::to_lowercase))
}
