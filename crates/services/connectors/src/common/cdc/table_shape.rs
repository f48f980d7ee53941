//! What identifies a table and its columns in the database's catalog, and which changes of these make earlier records
//! wrong. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// A table as the catalog describes it. A shape is stored among the offsets, so the names of the fields are a stored
/// format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Shape {
    /// PostgreSQL's OIDs of the table and its partitions. A new partition changes no row.
    pub(crate) ids: Vec<u32>,
    /// PostgreSQL's number of the table's file, which changes when the table is rewritten.
    #[serde(default)]
    pub(crate) file: u32,
    /// For a partitioned table, the file number of each entry of `ids`. The log has no event when a partition is
    /// truncated.
    #[serde(default)]
    pub(crate) partition_files: Vec<u32>,
    /// PostgreSQL's OID of the primary key. If it changes, the table had no key for a while, and two rows may have had
    /// the same key.
    #[serde(default)]
    pub(crate) key_id: Option<u32>,
    /// The columns that are captured or are part of the key.
    pub(crate) columns: Vec<Column>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Column {
    pub(crate) name: String,
    /// PostgreSQL's number of the column. A new column of the same name gets another number.
    pub(crate) number: i16,
    /// The column's type, without a limit on the length of text.
    pub(crate) kind: String,
    /// In PostgreSQL, the type including its length limit. If the table is rewritten for a new limit, a USING clause
    /// may change the values.
    #[serde(default)]
    pub(crate) declared_kind: String,
    /// In PostgreSQL, the OID of the column's default, or else the transaction that last altered the column. ALTER
    /// TYPE changes this version even if the type stays, whereas VACUUM FULL rewrites the table without changing it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) version: Option<i64>,
    /// In PostgreSQL, the labels of the column's enum type, each after its OID. Renaming a label changes the rows that
    /// have it.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) labels: BTreeSet<String>,
    /// The column's position in the primary key.
    pub(crate) key: Option<i32>,
    /// Whether adding the column has given the existing rows a value other than null.
    pub(crate) fills_rows: bool,
    /// Whether `fills_rows` holds only if the table was rewritten. Without a rewrite, the column got its default or
    /// its constraint later.
    #[serde(default)]
    pub(crate) fills_by_rewrite: bool,
}

/// Why a topic no longer has its table's rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Divergence {
    /// The cause, worded to follow the table's name in a message: "was truncated".
    pub(crate) cause: String,
    /// Whether the topic may have rows that the table lacks. If not, sending all rows again is enough for a repair.
    pub(crate) needs_sweep: bool,
    /// Whether the table may have rows for which no event was sent. Otherwise a topic without records is right.
    #[serde(default)]
    pub(crate) may_lack_rows: bool,
    /// Whether ordinary writes cause the divergence, so that automatic repairs would never end.
    #[serde(default)]
    pub(crate) is_recurring: bool,
}

impl Divergence {
    /// The topic may keep rows that the table has lost.
    pub(crate) fn of_rows(cause: &str) -> Self {
        Self { cause: cause.to_owned(), needs_sweep: true, may_lack_rows: false, is_recurring: false }
    }

    /// Changes were missed, so the topic may both keep lost rows and lack new ones.
    pub(crate) fn of_gap(cause: &str) -> Self {
        Self { may_lack_rows: true, ..Self::of_rows(cause) }
    }

    /// Like [`Self::of_rows`], for a cause that ordinary writes repeat.
    pub(crate) fn of_recurring(cause: &str) -> Self {
        Self { is_recurring: true, ..Self::of_rows(cause) }
    }

    /// The topic has the right rows, but with outdated values in one column.
    pub(crate) fn of_column(column: &str, change: &str) -> Self {
        Self {
            needs_sweep: false,
            ..Self::of_rows(&format!("has changed: its column {column} was {change}"))
        }
    }
}

impl Shape {
    pub(crate) fn has_column(&self, name: &str, kind: &str) -> bool {
        self.columns.iter().any(|column| column.name == name && column.kind == kind)
    }

    pub(crate) fn key_columns(&self) -> Vec<&Column> {
        let mut columns = Vec::from_iter(self.columns.iter().filter(|column| column.key.is_some()));
        columns.sort_by_key(|column| column.key);
        columns
    }

    /// Describes the primary key. Integers of all sizes give a record the same key.
    pub(crate) fn key(&self) -> String {
        let part = |column: &Column| {
            let is_integer = column
                .kind
                .split(['(', ' '])
                .next()
                .is_some_and(|word| word == "integer" || word.ends_with("int"));
            format!("{} {}", column.name, if is_integer { "integer" } else { &column.kind })
        };
        Vec::from_iter(self.key_columns().into_iter().map(part)).join(", ")
    }

    /// Returns the first change since the `earlier` shape that makes the topic's records wrong.
    pub(crate) fn divergence_from(&self, earlier: &Self) -> Option<Divergence> {
        // `ids` has the OID of the table first, and then those of its partitions.
        if earlier.ids.iter().any(|id| !self.ids.contains(id)) {
            let is_same_table = self.ids.first() == earlier.ids.first();
            return Some(if is_same_table {
                Divergence::of_rows("has lost a partition")
            } else {
                // Another table may have taken this name, with rows that were never captured.
                Divergence::of_gap("was created again")
            });
        }

        let files = BTreeMap::from_iter(self.ids.iter().zip(&self.partition_files));
        let mut earlier_files = earlier.ids.iter().zip(&earlier.partition_files);
        if earlier_files.any(|(id, file)| files.get(id).is_some_and(|own| *own != file)) {
            return Some(Divergence::of_rows("has a partition that was truncated or rewritten"));
        }

        // Another `file` means that PostgreSQL has rewritten the table. Only then can a new length limit
        // (`declared_kind`) or an ALTER of the column (`version`) have changed the values.
        let is_retyped = |own: &Column, former: &Column| {
            own.kind != former.kind || own.declared_kind != former.declared_kind && self.file != earlier.file
        };
        let is_rewritten = |own: &Column, former: &Column| {
            former.version.is_some() && own.version != former.version && self.file != earlier.file
        };
        let find = |shape: &'_ Self, column: &Column| {
            shape.columns.iter().position(|own| own.name == column.name && own.number == column.number)
        };
        for column in &earlier.columns {
            match find(self, column) {
                None => return Some(Divergence::of_column(&column.name, "dropped or renamed")),
                Some(index) if is_retyped(&self.columns[index], column) => {
                    return Some(Divergence::of_column(&column.name, "given another type"));
                }
                Some(index) if is_rewritten(&self.columns[index], column) => {
                    return Some(Divergence::of_column(&column.name, "altered and rewritten"));
                }

                // `labels` are those of an enum type. A new label changes no row, but a renamed one changes the rows
                // that have it.
                Some(index) if !column.labels.is_subset(&self.columns[index].labels) => {
                    return Some(Divergence::of_column(&column.name, "given other labels"));
                }
                Some(_) => {}
            }
        }

        // Another `key_id` means that the table had no key for a while, in which two rows may have had the same one.
        // A key of other columns is not reported here, because no repair can mend that: it needs a new topic.
        if earlier.key_id.is_some()
            && self.key_id != earlier.key_id
            && self.key_columns() == earlier.key_columns()
        {
            return Some(Divergence::of_rows("has had its primary key dropped and added again"));
        }

        // A new column matters only if it gave the existing rows a value, for which the log has no events.
        let has_filled =
            |column: &Column| column.fills_rows && (!column.fills_by_rewrite || self.file != earlier.file);
        let added =
            self.columns.iter().find(|column| has_filled(column) && find(earlier, column).is_none())?;
        Some(Divergence::of_column(&added.name, "added with a default"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A column is `name:number:type`, and ends with `!` if it fills the rows.
    fn shape(ids: &[u32], columns: &str) -> Shape {
        let column = |text: &str| {
            let parts = Vec::from_iter(text.trim_end_matches('!').split(':'));
            let (name, kind) = (parts[0].to_owned(), parts[2].to_owned());
            Column {
                name,
                number: parts[1].parse().unwrap(),
                kind,
                fills_rows: text.ends_with('!'),
                ..Column::default()
            }
        };
        Shape { ids: ids.to_vec(), columns: columns.split(' ').map(column).collect(), ..Shape::default() }
    }

    #[test]
    fn only_a_change_that_affects_existing_rows_is_a_divergence() {
        for (ids, columns, expected) in [
            (&[1, 2, 3][..], "a:1:int! b:2:text c:3:int", ""),
            (&[1], "a:1:int b:2:text", "has lost a partition"),
            (&[4, 5], "a:1:int b:2:text", "was created again"),
            (&[1, 2], "a:1:int c:2:text", "b was dropped or renamed"),
            (&[1, 2], "a:1:int b:3:text", "b was dropped or renamed"),
            (&[1, 2], "a:1:text b:2:text", "a was given another type"),
            (&[1, 2], "a:1:int b:2:text c:3:int!", "c was added with a default"),
        ] {
            let found = shape(ids, columns).divergence_from(&shape(&[1, 2], "a:1:int b:2:text"));
            let cause = found.map(|divergence| divergence.cause).unwrap_or_default();
            assert!(
                cause.ends_with(expected) && cause.is_empty() == expected.is_empty(),
                "{columns}: {cause}"
            );
        }
    }
}
