//! Notices a table whose ids have begun again below the offset, so that `mode=incrementing` skips its new rows.
//!
//! A highest id below the offset proves nothing, because the newest rows may have been deleted. A highest id that
//! grows below the offset does.

use std::time::Duration;

use connect::{InputProblem, Warnings};
use tokio::time::Instant;

use crate::jdbc::database::TableId;

const CHECK_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct LowIds {
    checked_at: Instant,
    /// The table's highest id at the last check, or `i64::MIN` if the table was empty.
    highest: Option<i64>,
    is_reported: bool,
}

impl Default for LowIds {
    fn default() -> Self {
        Self { checked_at: Instant::now(), highest: None, is_reported: false }
    }
}

impl LowIds {
    pub(super) fn is_due(&self) -> bool {
        self.checked_at.elapsed() >= CHECK_INTERVAL
    }

    /// Takes the table's highest id after a query that found no new row.
    pub(super) fn observe(
        &mut self,
        table: &TableId,
        highest: Option<i64>,
        offset: i64,
        warnings: &Warnings,
    ) {
        let highest = highest.unwrap_or(i64::MIN);
        self.checked_at = Instant::now();
        let has_grown = self.highest.replace(highest).is_some_and(|earlier| highest > earlier);
        if has_grown && highest <= offset {
            self.is_reported = true;
            warnings.lost(
                &table.to_string(),
                format_args!("new rows were skipped, because their ids were not above {offset}"),
            );
            warnings.set_input_problem(InputProblem::Unreadable, Some(format!(
                "the new rows of {table} are skipped: their ids have reached {highest}, but the offset is {offset}. Stop the \
                 connector, and reset its offsets"
            )));
        }
    }

    /// Records that rows were read.
    pub(super) fn reset(&mut self, warnings: &Warnings) {
        self.highest = None;
        if std::mem::take(&mut self.is_reported) {
            warnings.set_input_problem(InputProblem::Unreadable, None);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_that_grow_below_the_offset_are_a_loss() {
        for (highest_ids, is_lost) in [
            (&[Some(100), Some(100), Some(90), None][..], false),
            (&[Some(100), Some(101)], false),
            (&[Some(100), Some(2), Some(3)], true),
            (&[None, Some(1)], true),
        ] {
            let warnings = Warnings::default();
            let mut ids = LowIds::default();
            highest_ids.iter().for_each(|highest| ids.observe(&TableId::default(), *highest, 100, &warnings));
            assert_eq!(warnings.list().len(), usize::from(is_lost), "{highest_ids:?}");
        }
    }
}
