//! Warns of the columns that a captured table no longer has. The sink never drops a column, because older snapshots
//! and rows may need it.

use std::sync::Arc;

use connect::{ConnectRecord, SchemaRef, Value};

use super::Table;
use super::changed_columns::OLD_SUFFIX;

/// The timestamp and the schema of the newest record seen so far.
pub(super) struct Latest {
    timestamp: i64,
    schema: SchemaRef,
}

fn is_replaced(column: &str) -> bool {
    column.trim_end_matches(|digit: char| digit.is_ascii_digit()).ends_with(OLD_SUFFIX)
}

impl Table {
    /// Reports dropped columns when the newest record has a new schema. An older record is ignored, because it may be
    /// from before a column was added.
    pub(super) fn watch_dropped_columns(&mut self, record: &ConnectRecord) {
        let Value::Struct(row) = &record.value.value else { return };
        let timestamp = record.timestamp.unwrap_or(0);
        let schema = row.schema();
        match &mut self.latest_schema {
            Some(latest) if timestamp < latest.timestamp => {}
            Some(latest) if Arc::ptr_eq(&latest.schema, schema) || latest.schema == *schema => {
                latest.timestamp = timestamp;
            }
            _ => {
                self.latest_schema = Some(Latest { timestamp, schema: schema.clone() });
                self.report_dropped_columns(schema);
            }
        }
    }

    fn report_dropped_columns(&self, source: &SchemaRef) {
        let columns = &self.layout.columns;
        let mut has_field = vec![false; columns.fields().len()];
        for index in
            source.fields().iter().filter_map(|(name, _)| self.converter().column_index(name, columns))
        {
            has_field[index] = true;
        }

        for ((name, _), has_field) in columns.fields().iter().zip(has_field) {
            let subject = format!("the unused column {name} of {}", self.name);
            if has_field {
                self.warnings.resolve(&subject);
            } else if !is_replaced(name) {
                self.warnings.caused_by(&subject).warn(
                    &subject,
                    "the source has no such column now, so new and updated rows have null there. You can drop it with any engine",
                );
            }
        }
    }
}
