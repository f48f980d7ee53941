//! Checks a segment's indexes on the scrubber's thread, and has the shard rebuild damaged ones.

use base::ids::Offset;
use base::time::Now;
use storage::error::Error;
use storage::log::Log;

use crate::partition::PartitionHandle;
use crate::repair_state::Repair;
use crate::shard::Op;

/// Checks the indexes of the segment that contains `offset`.
pub(super) fn check(handle: &PartitionHandle, offset: Offset, now: Now) {
    let shared = &handle.shared;
    if shared.is_offline() || shared.repair() != Repair::Intact {
        return;
    }
    match shared.reader().has_intact_indexes(offset, now) {
        Ok(true) => {}
        Ok(false) => {
            let operation = Box::new(move |log: &mut Log, now| rebuild_indexes(log, offset, now));
            handle.shard.submit_one(Op::WithLog(handle.slot, operation));
        }
        Err(error) => shared.observe_read(&error),
    }
}

/// Rebuilds the indexes of the segment that contains `offset`, if they are damaged. This runs on the shard, which
/// confirms the damage first.
pub(crate) fn rebuild_indexes(log: &mut Log, offset: Offset, now: Now) -> Result<(), Error> {
    match log.rebuild_indexes(offset, now) {
        Ok(true) => {
            let base = log.reader().segment_range(offset).start;
            tracing::warn!(partition = %log.topic_partition(), %base, "rebuilt the damaged indexes of a segment");
            Ok(())
        }
        // A corrupt batch is repaired first, and its segment is checked again afterwards.
        Ok(false) | Err(Error::Corrupt { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}
