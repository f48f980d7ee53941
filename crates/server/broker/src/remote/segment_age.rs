//! Only closed segments are uploaded, so a leader closes its active segment after `ottla.remote.segment.ms`. That
//! bounds the age of the records that a restore lacks.
//!
//! The broker's clock measures the age. By their timestamps, old records would close a segment in every round.

use base::ids::Offset;
use base::time::MonoTime;

use super::partition_state::PartitionState;
use super::{Context, Failure, Replica};

/// What the leader last saw in its active segment.
#[derive(Clone, Copy, Default)]
pub(super) enum Observed {
    /// The leader is new.
    #[default]
    Never,
    /// The store has all records of the active segment, if there are any.
    Uploaded,
    Pending(ActiveSegment),
}

/// An active segment with records that are not in the store.
#[derive(Clone, Copy)]
pub(super) struct ActiveSegment {
    start: Offset,
    first_seen: MonoTime,
    /// The segment's age at `first_seen`.
    earlier_ms: i64,
}

impl Context {
    pub(super) async fn roll_if_old(&self, replica: &Replica) -> Result<(), Failure> {
        let age_ms_max = self.broker.config().ottla_remote_segment_ms;
        let tiering = replica.shared().reader().tiering();
        if age_ms_max == 0 || tiering.is_none_or(|tiering| tiering.is_copy_disabled) {
            return Ok(());
        }

        let observed = self.observe_active_segment(replica)?;
        self.tiers.partitions.update(replica.shared().replica(), |state| state.set_active_segment(observed));
        let Observed::Pending(active) = observed else { return Ok(()) };
        let left_ms = (age_ms_max - active.earlier_ms).max(0);
        if active.first_seen.plus_ms(left_ms) <= self.now().mono {
            replica.with_log(|log, now| log.roll(now)).await?;
        }
        Ok(())
    }

    fn observe_active_segment(&self, replica: &Replica) -> Result<Observed, Failure> {
        let shared = replica.shared();
        let reader = shared.reader();
        let segments = reader.local_segments().map_err(|error| replica.local_failure(error))?;
        let Some(active) = segments.last().filter(|segment| segment.is_active) else {
            return Ok(Observed::Uploaded);
        };

        // An earlier leader may have uploaded these records.
        let start = active.start.max(reader.ends().log_start);
        if self.remote_log(shared)?.covered_end(&reader.history(), start) >= active.end {
            return Ok(Observed::Uploaded);
        }

        let before = self.tiers.partitions.read(shared.replica(), PartitionState::active_segment);
        let earlier_ms = match before.unwrap_or_default() {
            Observed::Pending(known) if known.start == active.start => return Ok(Observed::Pending(known)),
            Observed::Pending(_) | Observed::Uploaded => 0,
            // A new leader has not seen the segment begin, so it can only go by the records' timestamps.
            Observed::Never => {
                reader.active_age_ms(active, self.now()).map_err(|error| replica.local_failure(error))?.max(0)
            }
        };
        Ok(Observed::Pending(ActiveSegment { start: active.start, first_seen: self.now().mono, earlier_ms }))
    }
}
