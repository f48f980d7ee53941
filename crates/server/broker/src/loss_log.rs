//! Logs the events that delete records or may lose them.
//!
//! Events with the same cause share a line, so that retention on thousands of partitions does not flood the log.

use std::collections::BTreeMap;
use std::ops::Range;

use base::ids::Offset;
use base::sync::Mutex;

use crate::partition::PartitionShared;

/// A line is written at once when it has this many partitions.
const PARTITIONS_PER_LINE: usize = 200;
/// All waiting lines are written at once when there are this many.
const LINES_MAX: usize = 100;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Loss {
    /// Records were deleted, for this cause.
    Deletion(String),
    UncleanElection,
}

/// The events of one log directory that are not logged yet, each with its partitions and their offsets.
#[derive(Debug, Default)]
pub(crate) struct LossLog(Mutex<BTreeMap<Loss, Vec<String>>>);

impl LossLog {
    pub(crate) fn note_deletion(
        &self,
        partition: &PartitionShared,
        offsets: Range<Offset>,
        cause: impl FnOnce() -> String,
    ) {
        if !offsets.is_empty() {
            let entry = format!("{}: {} to {}", partition.name(), offsets.start, offsets.end.plus(-1));
            self.add(Loss::Deletion(cause()), entry);
        }
    }

    /// Notes that this broker has become the leader, although other replicas may have had records from its log end offset on.
    pub(crate) fn note_unclean_election(&self, partition: &PartitionShared) {
        self.add(
            Loss::UncleanElection,
            format!("{}: from {}", partition.name(), partition.reader().ends().log_end),
        );
    }

    fn add(&self, loss: Loss, entry: String) {
        let mut waiting = self.0.lock();
        let entries = waiting.entry(loss).or_default();
        entries.push(entry);
        let is_full = entries.len() == PARTITIONS_PER_LINE || waiting.len() == LINES_MAX;
        drop(waiting);
        if is_full {
            self.flush();
        }
    }

    pub(crate) fn flush(&self) {
        let waiting = std::mem::take(&mut *self.0.lock());
        for (loss, entries) in waiting {
            let offsets = entries.join(", ");
            match loss {
                Loss::Deletion(cause) => tracing::info!(cause, offsets, "deleted records"),
                Loss::UncleanElection => tracing::warn!(
                    offsets,
                    "leading after an unclean election or shutdown; any records that were written at these offsets are lost"
                ),
            }
        }
    }
}

impl Drop for LossLog {
    fn drop(&mut self) {
        self.flush();
    }
}
