//! A leader whose log is shorter than what the store has continues after the stored segments, so that no uploaded
//! offset is used twice. That happens in a restore, after a lost disk or a power loss, and after an unclean election.
//! [`super::rollback`] covers a log that has records, when `__remote_log_metadata` is as old as the log.
//!
//! Invariant: until its log end is checked, a leader rejects appends with NOT_LEADER_OR_FOLLOWER. Only transaction
//! markers are admitted earlier, once the log end is right. [`CheckEvent`] says when the check is required or waived.
//! [`Context::check_log_end`] completes it, even if it had to postpone the comparison in [`super::rollback`].
//!
//! The `ottla` test `a_replica_on_a_new_disk_continues_after_its_stored_segments` checks only a sole replica
//! that has lost its disk.

use std::sync::Arc;

use base::config::tiered_storage::METADATA_TOPIC;
use base::ids::{Offset, TopicId};
use machine::{Marker, Producer};
use storage::log::Log;
use storage::remote::{Call, History, OpenTransactions, Rebuilt, RemoteLog, RemoteStart};

use super::metadata_cache::SegmentState;
use super::ownership::NotOwner;
use super::{Context, Failure, Replica, TieredStorage};
use crate::partition::{TopicIdPartition, Writer};
use crate::shard::{Appender, CheckEvent, Op, ShardOps};
use crate::transactions::markers::write_marker_locally;

/// Reads a partition's end offset from the backup of the cluster whose `__remote_log_metadata` has the given id. The
/// result is 0 if the backup has no such offset.
pub type ReadSavedEnd = Box<dyn Fn(TopicId, TopicIdPartition) -> Call<Offset> + Send + Sync>;

impl TieredStorage {
    /// Lets a leader that has lost records continue after the end offset in the backup. Only the first call has an effect.
    pub fn read_saved_ends_with(&self, read: ReadSavedEnd) {
        let _ = self.read_saved_end.set(read);
    }
}

impl Context {
    /// Moves the leader's log past the uploaded segments, and aborts the transactions whose markers were lost with it.
    pub(super) async fn check_log_end(&self, replica: &Replica) -> Result<(), Failure> {
        let shared = replica.shared();
        let reader = shared.reader();
        replica.check_leads(&self.broker)?;

        // If clients do not write the partition, a cluster mirror does.
        if shared.write_state().writer != Writer::Clients {
            return self.check_log_end_of_copy(replica).await;
        }

        let folder = replica.partition().folder(&self.tiers.settings.key_prefix);

        // Nothing was ever uploaded, so no transaction has to be aborted. The call only completes the check.
        if self.broker.image().topic_by_name(METADATA_TOPIC).is_none() && !self.has_segments(&folder).await? {
            return self.abort_transactions(replica, Offset::ZERO).await;
        }

        self.catch_up_on(shared.replica()).await?;
        let ends = reader.ends();
        let is_restoring = replica.is_restoring();
        // The store is listed for an empty log, because `__remote_log_metadata` may have been lost on the same disk.
        // During a restore, a log without records counts as empty at any offset.
        if ends.log_end == Offset::ZERO || (is_restoring && ends.log_start == ends.log_end) {
            self.import_stored_segments(replica).await?;
        }

        // The saved end is the partition's end offset in the backup. `import_later_segments` returns `None` for it if
        // the store is unavailable, and the comparison is then postponed.
        if ends.log_end == Offset::ZERO && !is_restoring {
            self.add_gap_to_saved_end(replica).await?;
        }
        let saved_end = if ends.log_end > Offset::ZERO && !is_restoring {
            self.import_later_segments(replica).await?
        } else {
            None
        };

        let remote = self.listed_log(shared)?;
        self.continue_after(replica, &remote).await?;
        if let Some(saved_end) = saved_end {
            self.skip_to(replica, saved_end).await?;
            shared.advance_store_check(CheckEvent::Compared);
        }

        let history = reader.history();
        let uploaded_end = remote.spans(&history, reader.ends().log_start).last();
        self.abort_transactions(replica, uploaded_end.map_or(Offset::ZERO, |span| span.end)).await
    }

    /// Like [`Self::check_log_end`], for a mirrored partition. A mirror fetches again what its log lacks, so the log
    /// gets no gap and no marker of this cluster.
    async fn check_log_end_of_copy(&self, replica: &Replica) -> Result<(), Failure> {
        if self.broker.image().topic_by_name(METADATA_TOPIC).is_some() {
            self.discard_earlier_copy(replica).await?;
            let remote = self.listed_log(replica.shared())?;
            self.continue_after(replica, &remote).await?;
        }
        replica.shared().advance_store_check(CheckEvent::Compared);
        self.abort_transactions(replica, Offset::ZERO).await
    }

    /// Adds the complete segments in the store to `__remote_log_metadata`.
    async fn import_stored_segments(&self, replica: &Replica) -> Result<(), Failure> {
        if replica.is_restoring() {
            // The restore has just claimed the store, with a marker that may lack `__remote_log_metadata`.
            self.forget_failed_owner_check();
        }
        match self.check_owner().await {
            // An unmounted share looks empty. Any other store can be read.
            Err(failure @ Failure::NotOwner(NotOwner::MarkerMissing)) => return Err(failure),
            Ok(()) | Err(Failure::NotOwner(_)) => {}
            Err(failure) => return Err(failure),
        }

        let unknown = self.list_unknown(replica).await?.0;
        let complete: Vec<_> = unknown.iter().filter_map(|unknown| unknown.segment.clone()).collect();
        self.record(&complete, &[SegmentState::CopyStarted, SegmentState::CopyFinished]).await?;
        let end = self.listed_log(replica.shared())?.newest().map_or(Offset::ZERO, |newest| newest.end);
        match unknown.into_iter().filter(|unknown| unknown.start >= end).find_map(|unknown| unknown.damage) {
            Some(damage) => Err(damage.into()),
            None => Ok(()),
        }
    }

    /// Returns the partition's end offset in the backup, or 0.
    pub(super) async fn saved_end(&self, replica: &Replica) -> Result<Offset, Failure> {
        let incarnation = self.broker.image().topic_by_name(METADATA_TOPIC).map(|topic| topic.id);
        match self.tiers.read_saved_end.get().zip(incarnation) {
            Some((read, incarnation)) => Ok(read(incarnation, replica.shared().replica()).await?),
            None => Ok(Offset::ZERO),
        }
    }

    /// Stores a gap, which is a segment without records, for the offsets that the backup shows and that were never
    /// uploaded.
    async fn add_gap_to_saved_end(&self, replica: &Replica) -> Result<(), Failure> {
        let (end, remote) = (self.saved_end(replica).await?, self.listed_log(replica.shared())?);

        // No gap is stored if the segments, or the recorded deletions, reach the backup's end, or if the store has a
        // later leader epoch than this leader.
        let previous = match remote.newest() {
            Some(newest) if newest.end >= end || newest.last_epoch() > replica.epoch => return Ok(()),
            Some(newest) => Some(self.download_indexes(newest).await?),
            None if end <= self.tiers.deleted_end(replica.shared().replica(), end) => return Ok(()),
            None => None,
        };

        // The gap reaches from the newest segment to the backup's end. Without a segment it has only the last offset,
        // which suffices to make the log continue after it.
        let offsets = previous.as_ref().map_or(end.plus(-1), |previous| previous.segment().end)..end;
        let earlier = previous.as_ref().map(|previous| RemoteStart::after(previous, Offset::ZERO).history());
        let (history, identity) = (
            History::continued(earlier.as_ref(), replica.epoch, offsets.clone()),
            (self.broker.fresh_id(), self.now().wall),
        );
        let gap = Rebuilt::gap(
            replica.partition(),
            identity,
            offsets,
            &history,
            previous.as_ref(),
            OpenTransactions::Keep,
        );

        self.check_owner().await?;
        replica.check_leads(&self.broker)?;
        gap.store(&*self.tiers.store, &self.tiers.settings).await?;
        tracing::error!(partition = %replica.shared().name(), %end, "the log is lost, and with it the records below this offset that were not uploaded");
        self.record(
            &[Arc::new(gap.segment().clone())],
            &[SegmentState::CopyStarted, SegmentState::CopyFinished],
        )
        .await
    }

    /// Restarts the log after the newest stored segment, or after the last expired one, if the log ends before that.
    async fn continue_after(&self, replica: &Replica, remote: &RemoteLog) -> Result<(), Failure> {
        let (reader, ends) = (replica.shared().reader(), replica.shared().reader().ends());
        // If the log's last record has a later epoch than the store's newest segment, an unclean election has already
        // discarded that segment's records.
        let last_epoch = reader.epoch_of(ends.log_end.plus(-1)).filter(|_| ends.log_start < ends.log_end);
        let newest = remote
            .newest()
            .filter(|newest| newest.end > ends.log_end && Some(newest.last_epoch()) >= last_epoch);
        let expired_end = self.tiers.deleted_end(replica.shared().replica(), Offset(i64::MAX));

        // `start` is the state after the newest segment. `None` restarts the log empty, at the end of the deleted
        // segments.
        let start = match newest {
            Some(newest) if newest.last_epoch() > replica.epoch => {
                return Err(Failure::Other(format!(
                    "the store has records of leader epoch {}, and the metadata is at epoch {}; restore into an empty cluster",
                    newest.last_epoch(),
                    replica.epoch
                )));
            }
            Some(newest) => {
                let mut start = RemoteStart::after(&self.download_indexes(newest).await?, newest.start);
                let first = remote.spans(&start.history(), ends.log_start).next();
                start.log_start = first.map_or(start.offset, |span| span.start);
                if ends.log_start < ends.log_end {
                    // This log knows its start. Records that are missing after that start, and were not deleted, are
                    // reported as lost.
                    let deleted_end = self.tiers.deleted_end(replica.shared().replica(), start.log_start);
                    start.log_start = start.log_start.min(deleted_end.max(ends.log_start));
                }
                Some(start)
            }
            None if expired_end > ends.log_end && remote.after(ends.log_end).next().is_none() => None,
            None => return Ok(()),
        };

        // The shard checks again that nothing has changed while the indexes were downloaded.
        let (own, broker) = (replica.clone(), self.broker.clone());
        let restart = move |log: &mut Log, now| {
            if own.check_leads(&broker).is_err() || log.ends().log_end != ends.log_end {
                return Ok(false);
            }
            match &start {
                // `false` leaves the high watermark at the log start offset. It follows when the other replicas have
                // started there too.
                Some(start) => log.start_after_remote(start, false, now)?,
                None => log.truncate_fully_and_start_at(expired_end, now)?,
            }
            // A mirrored log has only the leader epochs of its source.
            if own.shared().write_state().writer != Writer::Mirror {
                log.begin_epoch(own.epoch);
            }
            tracing::warn!(partition = %log.topic_partition(), from = %ends.log_end, to = %log.ends().log_end, "the log continues after its stored segments");
            Ok(true)
        };

        let is_restarted = replica.with_log(restart).await?;
        replica.shared().wake_all();
        is_restarted.then_some(()).ok_or(Failure::Obsolete)
    }

    /// Aborts the open transactions that began below `uploaded_end`. Only segments below the last stable offset are
    /// uploaded, so these transactions had ended, and their outcome is lost.
    async fn abort_transactions(&self, replica: &Replica, uploaded_end: Offset) -> Result<(), Failure> {
        // This returns the abort markers that are needed, and tells the log end check whether there are any. A
        // producer that has had no marker yet has coordinator epoch -1, for which 0 is used.
        let lost_transaction_markers = || {
            let leader = replica.clone();
            let broker = self.broker.clone();
            replica.with_log(move |log, _| {
                let open = log
                    .producers()
                    .entries()
                    .filter(|(_, entry)| entry.transaction_start().is_some_and(|start| start < uploaded_end));
                let abort = |(id, entry): (_, &storage::producers::ProducerEntry)| Marker {
                    producer: Producer { id, epoch: entry.epoch() },
                    coordinator_epoch: entry.coordinator_epoch().max(0),
                    committed: false,
                    is_epoch_new: false,
                };
                let markers: Vec<_> = open.map(abort).collect();
                if leader.check_leads(&broker).is_ok() {
                    let has_lost_markers = !markers.is_empty();
                    leader.shared().advance_store_check(CheckEvent::Continued { has_lost_markers });
                }
                Ok(markers)
            })
        };

        let markers = lost_transaction_markers().await?;
        let image = self.broker.image();
        let mut ops = ShardOps::default();
        let topic = image.topic_by_id(replica.shared().topic_id).ok_or(Failure::Obsolete)?;
        replica.check_leads(&self.broker)?;
        for marker in markers {
            tracing::warn!(partition = %replica.shared().name(), producer = %marker.producer.id, "aborting a transaction whose end was not uploaded");
            write_marker_locally(
                &self.broker,
                topic,
                replica.shared().index.0,
                marker,
                self.now(),
                Box::new(drop),
                &mut ops,
            );
        }

        // A sole replica advances its high watermark only when its shard runs an operation for it.
        ops.push(
            &replica.handle.shard,
            Op::AwaitCommit(replica.handle.slot, Appender::Broker(Box::new(drop))),
        );
        ops.submit();

        // The shard runs this second look after the markers, so a transaction that is still open has had its marker
        // refused.
        match lost_transaction_markers().await?.is_empty() {
            true => Ok(()),
            false => Err(Failure::Other(
                "the abort markers of lost transactions need min.insync.replicas".to_owned(),
            )),
        }
    }
}
