//! Restores the large (TOAST) values that PostgreSQL leaves out of an update, from the row's earlier version.
//!
//! The earlier version is a waiting change, or else the row with the same id in the data file with the highest
//! sequence number. Delete files need not be read: a merge applies all deletes up to its own sequence number, so an
//! outdated row never has a higher sequence number than its successor.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use connect::{Config, ConnectRecord, Error, Release, Result, Struct, Value};
use iceberg::spec;

use super::changes::IdColumns;
use super::failed;
use super::files::Files;
use super::metadata::Layout;
use super::upkeep::{File, Inventory, Reader};
use crate::common::arrays;
use crate::common::cdc::types::is_placeholder;

pub(super) const ADVICE: &str = "give the source table REPLICA IDENTITY FULL";

/// Finds the fields of a record that hold the placeholder for an unchanged value.
pub(super) struct Placeholders {
    text: String,
    are_restored: bool,
}

impl Placeholders {
    pub(super) fn of(config: &Config) -> Self {
        Self {
            text: config.string("unavailable.value.placeholder").to_owned(),
            are_restored: config.created_by() >= Release::V1_1 && !config.warnings().is_strict(),
        }
    }

    /// Returns the names of the fields that hold the placeholder, or an error if their values cannot be restored.
    pub(super) fn fields<'a>(&self, record: &'a ConnectRecord) -> Result<Vec<&'a str>> {
        let is_missing = |value: &Value| is_placeholder(value, &self.text);
        let names: Vec<_> = match &record.value.value {
            Value::Struct(row) => {
                row.iter().filter(|(_, value)| is_missing(value)).map(|(name, _)| name).collect()
            }
            Value::Map(row) => row
                .iter()
                .filter(|(_, value)| is_missing(value))
                .filter_map(|(name, _)| name.as_str())
                .collect(),
            _ => Vec::new(),
        };
        if names.is_empty() {
            return Ok(names);
        }

        if !self.are_restored {
            return Err(Error::data(format!("the update lacks an unchanged large value; {ADVICE}")));
        }
        // After a change of key, the earlier version is under the old key. That key is in another partition, whose
        // task may have deleted or replaced the row.
        if record.headers.last("__debezium.oldkey").is_some() {
            return Err(Error::data(format!(
                "the row's key has changed, and the event lacks the large value of {}; {ADVICE}",
                names[0]
            )));
        }
        Ok(names)
    }
}

struct IncompleteRow {
    values: Vec<Value>,
    /// The indexes of the columns that still have a placeholder.
    missing: Vec<usize>,
}

/// The last versions of rows that have placeholders, by the values of their ids.
#[derive(Default)]
pub(super) struct IncompleteRows<'a> {
    rows: HashMap<&'a [Value], IncompleteRow>,
}

fn values(row: &Value) -> &[Value] {
    match row {
        Value::Struct(row) => row.values(),
        _ => &[],
    }
}

impl<'a> IncompleteRows<'a> {
    pub(super) fn insert(&mut self, id: &'a Value, row: &Value, missing: &[usize]) {
        self.rows
            .insert(values(id), IncompleteRow { values: values(row).to_vec(), missing: missing.to_vec() });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Takes values from a waiting version of a row. The versions must come newest first.
    pub(super) fn fill_from_change(&mut self, id: &'a Value, version: &Value, missing_in_version: &[usize]) {
        let Some(row) = self.rows.get_mut(values(id)).filter(|_| !version.is_null()) else { return };
        for index in row.missing.extract_if(.., |index| !missing_in_version.contains(index)) {
            row.values[index] = values(version)[index].clone();
        }
    }

    /// Takes the remaining values from the current snapshot.
    pub(super) async fn fill_from_table(
        &mut self,
        ids: &IdColumns,
        layout: &Layout,
        files: &Files<'_>,
    ) -> Result<()> {
        if self.wanted().next().is_none() {
            return Ok(());
        }

        let first_column = ids.schema.as_struct().fields()[0].id;
        let mut data_files = Inventory::data_files(first_column, &layout.schema, files).await?;
        data_files.sort_by_key(|file| Reverse(file.sequence()));
        for file in &data_files {
            if !self.wanted().any(|id| file.may_contain(&id[0])) {
                continue;
            }
            let found = self.find(file, ids, files).await?;
            if !found.is_empty() {
                self.fill_from_file(file, &found, layout, files).await?;
            }
        }
        Ok(())
    }

    /// Returns the ids of the rows that still lack a value.
    fn wanted(&self) -> impl Iterator<Item = &'a [Value]> {
        self.rows.iter().filter(|(_, row)| !row.missing.is_empty()).map(|(id, _)| *id)
    }

    /// Returns the positions and the ids of the wanted rows in a file, by ascending position.
    async fn find(
        &self,
        file: &File,
        ids: &IdColumns,
        files: &Files<'_>,
    ) -> Result<Vec<(usize, &'a [Value])>> {
        let mut reader = Reader::open(file, &ids.schema, &[], files).await?;
        let mut found = Vec::new();
        let mut id = Vec::new();
        while let Some((first, batch)) = reader.next().await? {
            for index in 0..batch.num_rows() {
                id.clear();
                for (array, (_, column)) in batch.columns().iter().zip(ids.columns.fields().iter()) {
                    id.push(arrays::value(array, index, column)?);
                }
                if let Some((id, row)) = self.rows.get_key_value(id.as_slice())
                    && !row.missing.is_empty()
                {
                    found.push((first + index, *id));
                }
            }
        }
        Ok(found)
    }

    /// Reads the missing columns of the `found` rows from a file. Each entry of `found` is a row's position in the
    /// file, and its id.
    async fn fill_from_file(
        &mut self,
        file: &File,
        found: &[(usize, &'a [Value])],
        layout: &Layout,
        files: &Files<'_>,
    ) -> Result<()> {
        let needed: BTreeSet<usize> =
            found.iter().flat_map(|(_, id)| self.rows[id].missing.iter().copied()).collect();
        let fields = needed.iter().map(|index| layout.schema.as_struct().fields()[*index].clone());
        let schema = spec::Schema::builder().with_fields(fields).build().map_err(failed)?;
        let columns: Vec<_> = layout.columns.fields().iter().map(|(_, column)| column).collect();
        let positions: Vec<_> = found.iter().map(|(position, _)| *position).collect();

        let mut reader = Reader::open_rows(file, &schema, &positions, files).await?;

        // The reader returns only the rows at `positions`, so `first` is an index into `found`.
        while let Some((first, batch)) = reader.next().await? {
            for (index, (_, id)) in found[first..][..batch.num_rows()].iter().enumerate() {
                let row = self.rows.get_mut(id).expect("it was found by this id");
                for (array, column) in batch.columns().iter().zip(&needed) {
                    if row.missing.contains(column) {
                        row.values[*column] = arrays::value(array, index, columns[*column])?;
                    }
                }
            }
        }

        for (_, id) in found {
            self.rows.get_mut(id).expect("it was found by this id").missing.clear();
        }
        Ok(())
    }

    /// Returns the rows. A value that no earlier version had becomes null, unless its column is required.
    pub(super) fn finish(self, table: &str, layout: &Layout, files: &Files<'_>) -> Result<Vec<Value>> {
        let columns: Vec<_> = layout.columns.fields().iter().collect();
        let mut rows = Vec::with_capacity(self.rows.len());
        for IncompleteRow { mut values, missing } in self.rows.into_values() {
            for index in missing {
                let (name, column) = columns[index];
                let mut outcome = "it keeps the placeholder";
                if column.optional {
                    values[index] = Value::Null;
                    outcome = "it becomes null";
                }
                let problem =
                    "an update lacks this large value, and the table has no earlier version of its row";
                files.catalog.config.warnings().lossy(&format!("{table}.{name}"), problem, outcome)?;
            }
            rows.push(Struct::of(layout.columns.clone(), values)?.into());
        }
        Ok(rows)
    }
}
