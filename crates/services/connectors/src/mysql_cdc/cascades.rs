//! Finds the tables that a foreign key's cascade may have changed. InnoDB leaves those changes out of the binlog.

use std::collections::{BTreeMap, BTreeSet};

use connect::Result;

use super::catalog::quote;
use super::config::Settings;
use super::connection::{Connection, text};
use crate::common::cdc::table_watch::TableName;

/// A change of a referenced row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trigger {
    Delete,
    /// An update of the column at this position, in a row of `width` columns.
    Update {
        position: usize,
        width: usize,
    },
    /// An update of columns that the event does not show.
    AnyUpdate,
}

/// A [`Trigger`] that names its column, in lower case. `Update(None)` is an update of any column.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Change<'a> {
    Delete,
    Update(Option<&'a str>),
}

#[derive(Clone, Copy, Default, PartialEq)]
enum Action {
    #[default]
    None,
    Delete,
    Update,
}

#[derive(Default)]
struct ForeignKey {
    name: String,
    parent: TableName,
    child: TableName,
    /// The parent's columns, each with the child's, in lower case.
    columns: Vec<(String, String)>,
    /// What happens to the child's rows.
    on_delete: Action,
    on_update: Action,
}

impl ForeignKey {
    /// Reads the key's ON DELETE and ON UPDATE actions from the child table's `definition`, which has one line for
    /// each constraint.
    fn read_actions(&mut self, definition: &str) {
        let start = format!("CONSTRAINT {} FOREIGN KEY", quote(&self.name));
        let line = definition.lines().find(|line| line.trim_start().starts_with(&start));
        let Some((_, clauses)) = line.and_then(|line| line.rsplit_once(')')) else { return };
        if clauses.contains("ON DELETE CASCADE") {
            self.on_delete = Action::Delete;
        } else if clauses.contains("ON DELETE SET") {
            self.on_delete = Action::Update;
        }
        if clauses.contains("ON UPDATE CASCADE") || clauses.contains("ON UPDATE SET") {
            self.on_update = Action::Update;
        }
    }

    fn action(&self, change: Change<'_>) -> Action {
        match change {
            Change::Delete => self.on_delete,
            Change::Update(Some(column))
                if self.columns.iter().all(|(parent_column, _)| parent_column != column) =>
            {
                Action::None
            }
            Change::Update(_) => self.on_update,
        }
    }
}

#[derive(Default)]
pub(super) struct Cascades {
    /// The foreign keys whose actions change the child table.
    keys: Vec<ForeignKey>,
    /// The names of those keys' parent tables, without their databases, and whether an update of each table can
    /// cascade.
    parent_names: BTreeMap<String, bool>,
    /// The columns of the parents whose updates can cascade, as far as the user may see them.
    columns: BTreeMap<TableName, Vec<String>>,
}

impl Cascades {
    /// Reads the foreign keys that can change a captured table. MariaDB hides `REFERENTIAL_CONSTRAINTS` from a user
    /// with only SELECT, so the actions come from SHOW CREATE TABLE.
    pub(super) async fn read(connection: &mut Connection, settings: &Settings) -> Result<Self> {
        let mut cascades = Self::default();
        let native = connection.query("SHOW VARIABLES LIKE 'innodb_native_foreign_keys'").await?;
        if native.iter().any(|row| text(row, 1) == "OFF") {
            // The server applies the cascades above InnoDB, and logs them.
            return Ok(cascades);
        }

        let mut by_child = foreign_keys(connection).await?;
        let mut children =
            Vec::from_iter(by_child.keys().filter(|child| settings.takes_database(&child.0)).cloned());
        while let Some(child) = children.pop() {
            let Some(keys) = by_child.remove(&child) else { continue };
            let definition = show("CREATE TABLE", 1, &child, connection).await?.concat();
            for mut key in keys {
                key.read_actions(&definition);
                if key.on_update == Action::Update && !cascades.columns.contains_key(&key.parent) {
                    let columns = show("COLUMNS FROM", 0, &key.parent, connection).await?;
                    cascades
                        .columns
                        .insert(key.parent.clone(), columns.iter().map(|name| name.to_lowercase()).collect());
                }
                // A cascade can pass through a database that is not captured.
                children.push(key.parent.clone());
                cascades.add(key);
            }
        }
        Ok(cascades)
    }

    fn add(&mut self, key: ForeignKey) {
        if (key.on_delete, key.on_update) != (Action::None, Action::None) {
            *self.parent_names.entry(key.parent.1.clone()).or_default() |= key.on_update == Action::Update;
            self.keys.push(key);
        }
    }

    pub(super) fn may_be_parent(&self, name: &str) -> bool {
        self.parent_names.contains_key(name)
    }

    pub(super) fn may_follow_update(&self, name: &str) -> bool {
        self.parent_names.get(name) == Some(&true)
    }

    /// Returns the tables that a change of `table` cascades to, directly or through other tables.
    pub(super) fn reach<'a>(&'a self, table: &'a TableName, trigger: Trigger) -> BTreeSet<&'a TableName> {
        // `width` is the number of columns in the event's row, and `Change::Update(None)` is an update of any column.
        let first = match trigger {
            Trigger::Delete => Change::Delete,
            Trigger::Update { position, width } => {
                // If the widths differ, the table has changed since the event, or hides columns from the user. Any
                // column may then be meant.
                let columns = self.columns.get(table).filter(|columns| columns.len() == width);
                Change::Update(columns.map(|columns| columns[position].as_str()))
            }
            Trigger::AnyUpdate => Change::Update(None),
        };

        let mut reached = BTreeSet::new();
        let mut followed = BTreeSet::new();
        let mut changes = vec![(table, first)];
        while let Some((parent, change)) = changes.pop() {
            if !followed.insert((parent, change)) {
                continue;
            }
            for key in self.keys.iter().filter(|key| key.parent == *parent) {
                match key.action(change) {
                    Action::None => continue,
                    Action::Delete => changes.push((&key.child, Change::Delete)),
                    Action::Update => changes.extend(
                        key.columns
                            .iter()
                            .map(|(_, child_column)| (&key.child, Change::Update(Some(child_column)))),
                    ),
                }
                reached.insert(&key.child);
            }
        }
        reached
    }
}

/// Returns the foreign keys of each table, without their actions.
async fn foreign_keys(connection: &mut Connection) -> Result<BTreeMap<TableName, Vec<ForeignKey>>> {
    let sql = "SELECT TABLE_SCHEMA, TABLE_NAME, CONSTRAINT_NAME, REFERENCED_TABLE_SCHEMA, REFERENCED_TABLE_NAME, REFERENCED_COLUMN_NAME, \
               COLUMN_NAME FROM information_schema.KEY_COLUMN_USAGE WHERE REFERENCED_TABLE_NAME IS NOT NULL ORDER BY 1, 2, 3";
    let mut by_child = BTreeMap::<_, Vec<_>>::new();
    for rows in connection.query(sql).await?.chunk_by(|row, next| row[..3] == next[..3]) {
        let cell = |index| text(&rows[0], index).to_owned();
        let key = ForeignKey {
            child: (cell(0), cell(1)),
            name: cell(2),
            parent: (cell(3), cell(4)),
            columns: rows
                .iter()
                .map(|row| (text(row, 5).to_lowercase(), text(row, 6).to_lowercase()))
                .collect(),
            ..ForeignKey::default()
        };
        by_child.entry(key.child.clone()).or_default().push(key);
    }
    Ok(by_child)
}

/// Returns one column of a SHOW statement's result. The result is empty if the table was dropped meanwhile, or the
/// user may not read the table.
async fn show(
    what: &str,
    column: usize,
    table: &TableName,
    connection: &mut Connection,
) -> Result<Vec<String>> {
    match connection.query(&format!("SHOW {what} {}.{}", quote(&table.0), quote(&table.1))).await {
        Err(error) if !error.is_retriable() => Ok(Vec::new()),
        rows => Ok(rows?.iter().map(|row| text(row, column).to_owned()).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_reaches_the_children_of_deleted_rows_and_of_changed_columns_only() {
        let name = |table: &str| ("shop".to_owned(), table.to_owned());
        let mut cascades = Cascades::default();
        cascades.columns.insert(name("a"), ["id", "code", "note"].map(str::to_owned).into());
        for (parent, column, child, clauses) in [
            ("a", "id", "b", " ON DELETE CASCADE,"),
            ("b", "id", "b", " ON DELETE CASCADE"),
            ("b", "id", "c", " ON DELETE SET NULL"),
            ("c", "id", "d", " ON DELETE CASCADE ON UPDATE CASCADE"),
            ("a", "id", "e", " ON DELETE NO ACTION ON UPDATE CASCADE"),
            ("a", "id", "f", ""),
            ("a", "code", "g", " ON UPDATE CASCADE"),
            ("g", "p", "h", " ON UPDATE SET NULL"),
        ] {
            let columns = vec![(column.to_owned(), "p".to_owned())];
            let mut key = ForeignKey {
                name: "k".into(),
                parent: name(parent),
                child: name(child),
                columns,
                ..ForeignKey::default()
            };
            key.read_actions(&format!(
                "CREATE TABLE `{child}` (\n  CONSTRAINT `k` FOREIGN KEY (`p`) REFERENCES `{parent}` (`{column}`){clauses}\n) ENGINE=InnoDB"
            ));
            cascades.add(key);
        }
        let table = name("a");
        let reached =
            |trigger| String::from_iter(cascades.reach(&table, trigger).iter().map(|table| &*table.1));
        assert_eq!(reached(Trigger::Delete), "bc");
        assert_eq!(
            [0, 1, 2].map(|position| reached(Trigger::Update { position, width: 3 })),
            ["e", "gh", ""]
        );
        assert_eq!(reached(Trigger::Update { position: 2, width: 4 }), "egh");
        assert_eq!(reached(Trigger::AnyUpdate), "egh");
    }
}
