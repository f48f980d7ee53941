//! Log reconciliation (KIP-595): detects where a follower's log diverges from the leader's, and where the
//! follower truncates.
//!
//! ```text
//!  leader    1 1 1 3 3     gets Fetch(offset 5, last epoch 2); responds with diverging epoch 1, end offset 3
//!  follower  1 1 1 2 2     truncates to offset 3 and fetches again
//! ```

use base::ids::{LeaderEpoch, Offset};

use crate::fetch_messages::Payload;
use crate::snapshot::SnapshotId;

/// The range of the leader's log, and its snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// The log start offset.
    pub log_start: Offset,
    /// The log end offset.
    pub log_end: Offset,
    /// The oldest snapshot that the log continues from, and the newest snapshot.
    pub snapshots: Option<(SnapshotId, SnapshotId)>,
}

impl LogRange {
    /// Validates a fetch offset and last fetched epoch. Returns the snapshot id or diverging epoch to respond
    /// with, or `None` if the follower's log matches this one up to `offset`.
    ///
    /// `end_of` returns the largest epoch in this log that does not exceed its argument, and the end offset of that
    /// epoch.
    pub fn divergence(
        &self,
        offset: Offset,
        last_epoch: LeaderEpoch,
        end_of: impl FnOnce(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
    ) -> Option<Payload> {
        // A follower gets a snapshot if its log is empty, or if this log no longer reaches back far enough to be
        // compared with the follower's.
        if let Some((oldest, newest)) = self.snapshots {
            let is_behind = offset < self.log_start
                || (offset == Offset::ZERO && last_epoch == LeaderEpoch(0))
                || (offset == self.log_start && offset == oldest.end_offset && last_epoch != oldest.epoch)
                || last_epoch < oldest.epoch;
            if is_behind {
                return Some(Payload::FetchSnapshot(newest));
            }
        }

        // An empty log matches any log, and so does a log that ends exactly where the oldest snapshot ends.
        let follower_end = SnapshotId { end_offset: offset, epoch: last_epoch };
        if offset == Offset::ZERO || self.snapshots.is_some_and(|(oldest, _)| oldest == follower_end) {
            return None;
        }

        // If this log has no record of `last_epoch` or an older epoch, the logs have no common prefix.
        let (epoch, end) = end_of(last_epoch).unwrap_or((last_epoch, self.log_start));
        (epoch != last_epoch || end < offset).then_some(Payload::Diverges { epoch, end })
    }
}

/// Returns the offset to which a follower truncates, given the leader's diverging `epoch` and its `end`
/// offset.
///
/// `own` is the largest local epoch that does not exceed `epoch`, with the end offset of that local epoch. If there is
/// no such epoch, the whole log is truncated, to `log_start`.
pub fn truncation_offset(
    own: Option<(LeaderEpoch, Offset)>,
    epoch: LeaderEpoch,
    end: Offset,
    log_start: Offset,
) -> Offset {
    match own {
        Some((local_epoch, local_end)) if local_epoch == epoch => local_end.min(end),
        Some((_, local_end)) => local_end,
        None => log_start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_at_a_snapshots_end_offset_must_match_its_epoch() {
        let (end, epoch) = (Offset(5), LeaderEpoch(1));
        let id = SnapshotId { end_offset: end, epoch };
        let log_range = LogRange { log_start: Offset::ZERO, log_end: Offset(9), snapshots: Some((id, id)) };
        let divergence =
            |last_epoch| log_range.divergence(end, LeaderEpoch(last_epoch), |_| Some((epoch, end)));
        assert_eq!((divergence(1), divergence(2)), (None, Some(Payload::Diverges { epoch, end })));
    }
}
