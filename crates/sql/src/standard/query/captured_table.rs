//! A captured table as a table of standard SQL. The current rows come from table shards.

use std::sync::Arc;

use standard_sql::Bounds;
use standard_sql::views::{Changes, Type, TypedColumn, json};

use super::table::{Reading, matching_keys};
use super::to_analytics;
use super::view_table::{Decode, reader};
use crate::data::types::Field;
use crate::data::value::Value;
use crate::error::Error;
use crate::ksql::catalog::Source;
use crate::ksql::pull_plan::Scan;
use crate::server::topic_scan::Ranges;
use crate::views::{Captured, EventReader};

pub(super) struct CapturedTable {
    /// The table's description as the statement, or the plain view that uses it, knows it.
    pub(super) table: Captured,
    /// The table's latest description.
    pub(super) current: Arc<Captured>,
    pub(super) source: Arc<Source>,
    /// See [`standard_sql::Table::input`].
    pub(super) number: usize,
    pub(super) fields: Vec<Field>,
    pub(super) ranges: Ranges,
    pub(super) reading: Arc<Reading>,
}

impl CapturedTable {
    /// Returns the only record keys that can match the query's bounds, or `None` if the table has to be scanned.
    fn keys(&self, bounds: &Bounds<'_>) -> Option<Vec<Vec<Value>>> {
        let columns =
            Vec::from_iter(self.current.key()?.into_iter().map(|index| &self.current.columns[index]));
        let is_known = |column: &&TypedColumn| {
            matches!(column.kind, Type::Int32 | Type::Int64 | Type::Text)
                && self.table.columns.contains(column)
        };
        if !columns.iter().all(is_known) {
            return None;
        }

        let keys = matching_keys(&Vec::from_iter(columns.iter().map(|column| column.to_source())), bounds)?;
        let text = |key: &Vec<Value>| {
            let text = json::object(columns.iter().copied().zip(key));
            // A key with an escape cannot be looked up, because Connect may escape the character in another way.
            (!text.contains('\\')).then(|| vec![Value::text(text)])
        };
        keys.iter().map(text).collect()
    }
}

impl standard_sql::Table for CapturedTable {
    fn columns(&self) -> &[Field] {
        &self.fields
    }

    fn has_time_texts(&self, _: &[&str]) -> bool {
        false
    }

    fn view_columns(&self) -> Option<&[TypedColumn]> {
        Some(&self.table.columns)
    }

    fn input(&self) -> (usize, Changes) {
        (self.number, Changes::Updates { key: self.table.key() })
    }

    /// Plans a scan of the columns with these indexes. There is always one reader, whatever number the last argument
    /// allows.
    fn scan(
        &self,
        columns: &[usize],
        bounds: &Bounds<'_>,
        _: usize,
    ) -> standard_sql::Result<standard_sql::Scan> {
        // `table` is the description that the statement knows, and `current` is the latest one. The scanned columns
        // are checked against the latest.
        let columns = Vec::from_iter(columns.iter().map(|index| self.table.columns[*index].clone()));
        self.current.check_columns(&self.table, &columns).map_err(to_analytics)?;
        let scan = Scan { keys: self.keys(bounds), ..Scan::of_slots(self.source.clone(), &[]) };

        // Without keys the whole table is read, which `ksql.query.pull.table.scan.enabled` can forbid.
        self.reading.check_scan(&scan).map_err(to_analytics)?;

        let (unit, rows) = match &scan.keys {
            Some(keys) => ("keys", keys.len()),
            None => ("offsets", self.ranges.values().map(|range| (range.end - range.start) as usize).sum()),
        };

        let events = EventReader::new(&self.current, columns.clone(), &self.source.schemas);
        let decode: Decode = Box::new(move |topic, record, _| {
            events.read(record.value).map_err(|cause| {
                let place = &record.place;
                Error::statement(format!(
                    "Cannot read the record at {topic}-{} offset {}: {cause}.",
                    place.partition, place.offset
                ))
            })
        });
        Ok(standard_sql::Scan {
            readers: vec![reader(self.reading.clone(), scan, self.ranges.clone(), columns, decode)],
            rows,
            description: format!("topic={}, {unit}={rows}", self.source.topic),
        })
    }
}
