//! Applies retention to a tiered replica.
//!
//! Invariant: local retention deletes a segment with records at or above the log start offset only after this
//! broker has just read its copy's manifest and indexes from the store. The leader also verifies the checksum
//! of every chunk, while a follower reads only the last byte. `__remote_log_metadata` alone is not enough:
//! the store may be unmounted, rolled back or corrupt. The `ottla` tests
//! `a_store_that_lost_objects_gets_them_again_from_the_local_log` and
//! `local_retention_keeps_a_segment_whose_copy_is_corrupt` check only the leader.
//!
//! A segment wholly below the log start offset, as after total retention or DeleteRecords, is deleted whether
//! or not it has a copy. The invariant does not cover a truncation, or a log that restarts after its remote
//! segments.

use base::ids::Offset;
use storage::remote::{ObjectKind, RemoteSegment, StoreError};

use super::{Context, Failure, Kind, Replica};

impl Context {
    /// Applies total retention, which needs no store, and starts local retention if it is due.
    pub(super) async fn apply_retention(&self, replica: &Replica) -> Result<(), Failure> {
        self.apply_retention_below(replica, Offset::ZERO).await?;
        if self.expired_end(replica)?.is_none() {
            self.tiers.record_outcome(replica.shared(), Kind::DeleteLocal, &Ok(()));
            return Ok(());
        }
        self.start(replica, Kind::DeleteLocal, |context, replica| async move {
            context.delete_local_segments(&replica).await
        });
        Ok(())
    }

    /// Returns the offset below which local retention deletes, if that removes a segment.
    fn expired_end(&self, replica: &Replica) -> Result<Option<Offset>, Failure> {
        let (reader, remote) = (replica.shared().reader(), self.remote_log(replica.shared())?);
        let end =
            reader.local_retention_end(&remote, self.now()).map_err(|error| replica.local_failure(error))?;
        Ok(Some(end).filter(|end| *end > reader.ends().local_log_start))
    }

    /// Deletes the local segments that local retention has expired, each after its copy has been confirmed.
    async fn delete_local_segments(&self, replica: &Replica) -> Result<(), Failure> {
        let reader = replica.shared().reader();
        while let Some(end) = self.expired_end(replica)? {
            self.check_owner().await?;
            let (remote, history, from) =
                (self.remote_log(replica.shared())?, reader.history(), reader.ends().local_log_start);
            let spans: Vec<_> = remote.spans(&history, from).take_while(|span| span.start < end).collect();
            for span in spans {
                let confirmed = self.confirm(&span.segment, replica.shared().leads()).await;
                confirmed.inspect_err(|_| self.tiers.suspect(&span.segment, None))?;
                self.check_owner().await?;
                self.apply_retention_below(replica, span.end.min(end)).await?;
            }

            if reader.ends().local_log_start == from {
                break;
            }
        }
        Ok(())
    }

    /// Checks that the store has a segment. The leader verifies all of it, and a follower only reads its last byte.
    async fn confirm(&self, segment: &RemoteSegment, is_leader: bool) -> Result<(), StoreError> {
        let _permit = self.housekeeping_permit().await;
        let (indexes, prefix) = (self.download_indexes(segment).await?, &self.tiers.settings.key_prefix);
        if is_leader {
            return indexes.verify_log(&*self.tiers.store, prefix).await.map_err(|(chunk, error)| {
                self.tiers.suspect(segment, Some(chunk));
                error
            });
        }

        let key = segment.key(prefix, ObjectKind::Log);
        match segment.size.checked_sub(1) {
            Some(last) if self.tiers.store.get(&key, Some(last..segment.size)).await?.is_empty() => {
                Err(StoreError::Unusable { key, reason: "it is truncated".to_owned() })
            }
            _ => Ok(()),
        }
    }

    /// Applies retention. Local retention deletes only below `confirmed_end`, up to which the copies are confirmed.
    async fn apply_retention_below(&self, replica: &Replica, confirmed_end: Offset) -> Result<(), Failure> {
        let (remote, shared) = (self.remote_log(replica.shared())?, replica.handle.shared.clone());
        let now = shared.log_dir().retention_time(self.now());
        let is_due =
            shared.reader().is_tiered_retention_due_below(&remote, shared.leads(), confirmed_end, now);
        if shared.write_state().awaits_log_end_check()
            || !is_due.map_err(|error| replica.local_failure(error))?
        {
            return Ok(());
        }

        let log_start = shared.reader().ends().log_start;
        replica
            .with_log(move |log, now| {
                let now = shared.log_dir().retention_time(now);
                let start = log.ends().log_start;
                log.apply_tiered_retention_below(&remote, shared.leads(), confirmed_end, now)?;
                shared.note_deletion_from(start, || retention_limits(log.config()));
                Ok(())
            })
            .await?;

        if replica.shared().reader().ends().log_start != log_start {
            replica.shared().wake_all();
        }
        Ok(())
    }
}

/// Names the retention limits of a tiered log, for the log line about records that one of them has deleted.
fn retention_limits(config: &storage::config::LogConfig) -> String {
    let limits = [("retention.ms", config.retention_ms), ("retention.bytes", config.retention_bytes)];
    let set = limits.iter().filter(|(_, value)| *value >= 0).map(|(name, value)| format!("{name}={value}"));
    Vec::from_iter(set).join(" or ")
}
