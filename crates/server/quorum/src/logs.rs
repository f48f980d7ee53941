//! Where the log of a leader and that of a replica part (KIP-595), and what the replica is told then.
//!
//! ```text
//!  leader    1 1 1 3 3            asked for what follows offset 5, epoch 2: "epoch 1 ends at 3"
//!  replica   1 1 1 2 2            cuts its log at 3 and asks again
//! ```

use base::ids::{LeaderEpoch, Offset};

use crate::fetch::Payload;
use crate::snapshot::SnapshotId;

/// What a leader has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Holdings {
    /// The first offset of its log.
    pub log_start: Offset,
    /// One past the last.
    pub log_end: Offset,
    /// The oldest snapshot from whose end on the log is there, and the newest.
    pub snapshots: Option<(SnapshotId, SnapshotId)>,
}

impl Holdings {
    /// What a replica whose log ends at `offset` with a record of `last_epoch` is told instead of what follows; `None` when its
    /// log is the same as this one up to there. `end_of` says which epoch, that one or one before it, ends where in this log.
    pub fn part(
        &self,
        offset: Offset,
        last_epoch: LeaderEpoch,
        end_of: impl FnOnce(LeaderEpoch) -> Option<(LeaderEpoch, Offset)>,
    ) -> Option<Payload> {
        if let Some((oldest, newest)) = self.snapshots {
            let is_behind = offset < self.log_start
                || (offset == Offset::ZERO && last_epoch == LeaderEpoch(0))
                || (offset == self.log_start && offset == oldest.end_offset && last_epoch != oldest.epoch)
                || last_epoch < oldest.epoch;
            if is_behind {
                return Some(Payload::SeeSnapshot(newest));
            }
        }
        let end = SnapshotId { end_offset: offset, epoch: last_epoch };
        if offset == Offset::ZERO || self.snapshots.is_some_and(|(oldest, _)| oldest == end) {
            return None;
        }
        // Without any record of that epoch or an older one the two have nothing in common.
        let (epoch, end) = end_of(last_epoch).unwrap_or((last_epoch, self.log_start));
        (epoch != last_epoch || end < offset).then_some(Payload::Diverges { epoch, end })
    }
}

/// Where a replica cuts its log when it is told that `epoch` ends at `end` in the leader's: `own` is where that epoch, or the
/// last one before it, ends here. A log without any record of those begins anew, at `log_start`.
pub fn cut_at(
    own: Option<(LeaderEpoch, Offset)>,
    epoch: LeaderEpoch,
    end: Offset,
    log_start: Offset,
) -> Offset {
    match own {
        Some((own_epoch, own_end)) if own_epoch == epoch => own_end.min(end),
        Some((_, own_end)) => own_end,
        None => log_start,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_that_ends_where_a_snapshot_does_is_the_same_only_in_its_epoch() {
        let (end, epoch) = (Offset(5), LeaderEpoch(1));
        let id = SnapshotId { end_offset: end, epoch };
        let holdings = Holdings { log_start: Offset::ZERO, log_end: Offset(9), snapshots: Some((id, id)) };
        let part = |last_epoch| holdings.part(end, LeaderEpoch(last_epoch), |_| Some((epoch, end)));
        assert_eq!((part(1), part(2)), (None, Some(Payload::Diverges { epoch, end })));
    }
}
