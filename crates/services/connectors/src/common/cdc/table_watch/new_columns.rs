//! Notices a column that is added, filled and changed between two checks. The catalog then shows only a new column without a default.

use super::{Divergence, Resnapshot, TableName, TableWatch};

impl TableWatch {
    /// Notes the names and types of the captured columns in a streamed change. Returns whether any is unknown, which
    /// calls for a check.
    pub(crate) fn note_streamed_columns(
        &mut self,
        name: &TableName,
        mut columns: Vec<(String, String)>,
    ) -> bool {
        let Some(table) = self.tables.get_mut(name).filter(|_| self.mode != Resnapshot::Never) else {
            return false;
        };
        columns.retain(|(name, kind)| !table.shape.has_column(name, kind));
        if columns.is_empty() {
            return false;
        }
        table.unchecked_columns.extend(columns);
        self.unsaved.insert(name.clone());
        true
    }

    /// Notes a column that a statement of the log has added.
    pub(crate) fn note_added_column(&mut self, name: &TableName, column: &str) {
        if let Some(table) = self.tables.get_mut(name).filter(|_| self.mode != Resnapshot::Never) {
            table.added_columns.insert(column.to_lowercase());
            self.unsaved.insert(name.clone());
        }
    }

    /// Notes a column that a statement of the log has defined again.
    pub(crate) fn note_redefined_column(&mut self, name: &TableName, column: &str) {
        if self.tables.get(name).is_some_and(|table| table.added_columns.contains(&column.to_lowercase())) {
            self.diverge(name, Divergence::of_column(column, "added and then changed"));
        }
    }

    /// Notes that the log has been read up to the last check without a further statement, so that check has seen the
    /// added columns.
    pub(crate) fn confirm_added_columns(&mut self) {
        for table in self.tables.values_mut().filter(|table| !table.added_columns.is_empty()) {
            table.added_columns.clear();
            self.unsaved.insert(table.name.clone());
        }
    }
}
