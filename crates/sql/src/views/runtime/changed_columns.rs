//! Stops a view when a column that it reads from a captured table is dropped, renamed or given another type.
//!
//! Invariant: the view stops before the first record with the new columns. Connect stores their description before it
//! sends that record.

use std::collections::{BTreeMap, HashSet};

use client::ConsumerRecord;
use formats::captured::{SCHEMA_HEADER, SchemaEntry};
use formats::schema_id::{Frame, Part, SchemaId};
use standard_sql::views::{Step, TypedColumn};

use super::task::{Failure, Task};
use crate::error::Result;
use crate::views::Captured;

pub(super) struct ColumnWatch<'a> {
    task: &'a Task,
    /// The captured tables and the columns that the view scans, by topic.
    used: BTreeMap<&'a str, Vec<(&'a Captured, Vec<&'a TypedColumn>)>>,
    /// The hashes of the JSON records' schemas that have been checked.
    checked: HashSet<String>,
    /// The ids of the Avro schemas that have been checked.
    checked_ids: HashSet<SchemaId>,
}

impl<'a> ColumnWatch<'a> {
    pub(super) fn new(task: &'a Task) -> Self {
        let mut used = BTreeMap::<_, Vec<_>>::new();
        for operator in &task.body.plan.operators {
            if let Step::Scan { input, columns } = &operator.step
                && let Some(table) = &task.feeds[*input].captured
            {
                let scanned = table.columns.iter().filter(|column| columns.contains(&column.name));
                used.entry(table.topic.as_str()).or_default().push((table, scanned.collect()));
            }
        }
        Self { task, used, checked: HashSet::new(), checked_ids: HashSet::new() }
    }

    /// Fails if a record has a new schema and a column that the view uses has changed. The records must be of one
    /// topic.
    pub(super) fn check(&mut self, records: &[ConsumerRecord]) -> Result<(), Failure> {
        let Some((topic, used)) = records.first().and_then(|first| self.used.get_key_value(&*first.topic))
        else {
            return Ok(());
        };

        let mut has_new_schema = false;
        for header in records.iter().filter_map(|record| record.headers.last(SCHEMA_HEADER)?) {
            let entry = SchemaEntry::find(&header, Part::Value);
            if let Some(entry) = entry.filter(|entry| !self.checked.contains(entry.hash)) {
                self.checked.insert(entry.hash.to_owned());
                has_new_schema = true;
            }
        }
        for frame in records.iter().filter_map(|record| Frame::parse(record.value.as_ref()?, None).ok()) {
            has_new_schema |= self.checked_ids.insert(frame.id);
        }

        if has_new_schema && let Some(table) = self.task.wait(self.task.captured_tables.of_topic(topic))? {
            for (earlier, columns) in used {
                let checked = table.check_columns(earlier, columns.iter().copied());
                checked.map_err(|error| Failure { error, has_changed_column: true })?;
            }
        }
        Ok(())
    }
}
