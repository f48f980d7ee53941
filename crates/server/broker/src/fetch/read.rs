//! Reads the pending partitions of one fetch within its size limits.
//!
//! The first non-empty partition returns at least one whole batch, however large, and the limits apply after
//! that. So a fetch always makes progress and exceeds its limits by at most one batch (KIP-74).

use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset};
use base::time::Now;
use protocol::messages::fetch_response::{AbortedTransaction, EpochEndOffset};
use replication::follower_progress::Fetched;
use storage::Ends;
use storage::read::ReadError;
use storage::remote::RemoteRead;
use wire::piece::Piece;

use super::source::{Resolver, Source};
use super::table::{Entry, FetchTable, LogOffsets, Position};
use super::{Fetcher, Isolation};
use crate::access::Rights;
use crate::broker::Broker;
use crate::partition::PartitionShared;
use crate::relay::Available;
use crate::remote::Delay;
use crate::shard::{Op, ShardOps};

/// A response gets no further extents (references to batches in the object store) once they stand for this many bytes.
/// The limits of the request would allow one partition only 1 MiB for each round trip to the store.
const EXTENT_BYTES_MAX: usize = 32 << 20;

/// Beyond this size a response refers to files, so that a client that does not read it holds little memory.
const CACHED_BYTES_MAX: usize = 2 << 20;

/// The results of reading the pending partitions of a fetch.
#[derive(Default)]
pub(super) struct FetchReads {
    /// The result of each partition, in read order.
    pub(super) found: Vec<PartitionRead>,
    /// The total bytes of records.
    pub(super) bytes: usize,
    /// The response must be sent immediately: there is an error, a diverging epoch, a preferred read replica,
    /// or records from a closed or remote segment.
    pub(super) must_respond: bool,
    /// A partition waits for tiered storage.
    pub(super) is_delayed: bool,
}

/// The result of reading one partition. The log's offsets are in the partition's table entry.
pub(super) struct PartitionRead {
    /// The partition's number in the table.
    pub(super) number: u32,
    pub(super) found: Found,
}

/// What a read has found beside the log's offsets.
pub(super) enum Found {
    Nothing,
    Records(Records),
    /// The records are in tiered storage, and not available yet.
    Delayed(Delay),
    /// The follower's log differs from this one.
    Diverging(EpochEndOffset),
    /// The consumer should fetch from this replica.
    Preferred(NodeId),
    Error(ErrorCode),
}

pub(super) struct Records {
    pub(super) partition: Arc<PartitionShared>,
    /// Batches, or extents that stand for them.
    pub(super) bytes: Piece,
    /// The aborted transactions among the batches, for a `read_committed` consumer.
    pub(super) aborted: Vec<AbortedTransaction>,
    /// The size of the batches that the extents stand for.
    pub(super) extent_bytes: usize,
    /// Waiting would not enlarge the read, so `min_bytes` does not apply.
    is_complete: bool,
}

/// One pass over the pending partitions of a fetch.
pub(super) struct Reader<'a> {
    pub(super) broker: &'a Broker,
    pub(super) fetcher: &'a Fetcher,
    pub(super) rights: &'a Rights,
    pub(super) max_bytes: usize,
    pub(super) now: Now,
}

/// How much may be read from one partition.
#[derive(Clone, Copy)]
struct Limits {
    record_bytes: usize,
    cached_bytes: usize,
    extent_bytes: usize,
    min_one_batch: bool,
}

impl Limits {
    const NOTHING: Self = Self { record_bytes: 0, cached_bytes: 0, extent_bytes: 0, min_one_batch: false };
}

impl Found {
    /// Returns whether the fetcher's log matches this one below its fetch offset.
    fn matches_log(&self) -> bool {
        !matches!(self, Self::Error(_) | Self::Diverging(_))
    }
}

impl Records {
    fn new(partition: Arc<PartitionShared>, bytes: Piece, is_complete: bool) -> Self {
        Self { partition, bytes, aborted: Vec::new(), extent_bytes: 0, is_complete }
    }
}

impl Reader<'_> {
    /// Reads the partitions that are pending or whose log has marked a change, and adds a follower's new positions to
    /// `ops`.
    pub(super) fn read(&self, table: &mut FetchTable, ops: &mut ShardOps) -> FetchReads {
        let (pending, entries, changes) = table.take_changes();
        let mut resolver = Resolver::new(self.broker, self.fetcher, self.rights);
        let mut reads = FetchReads { found: Vec::with_capacity(pending.len()), ..FetchReads::default() };

        // Extents refer to records in the object store, which some followers download themselves. Those records have a
        // budget of their own.
        let mut extent_budget = EXTENT_BYTES_MAX;

        for &number in pending {
            let entry = entries.get_mut(number);
            let remaining = self.max_bytes.saturating_sub(reads.bytes);
            let record_bytes = remaining.min(usize::try_from(entry.position.max_bytes).unwrap_or(0));
            let limits = Limits {
                record_bytes,
                cached_bytes: record_bytes.min(CACHED_BYTES_MAX.saturating_sub(reads.bytes)),
                extent_bytes: extent_budget,
                min_one_batch: reads.bytes == 0,
            };

            entry.is_at_end = false;
            let resolved = resolver.resolve(entry, number, changes);
            let read = resolved.and_then(|partition| self.read_entry(entry, partition, limits, ops));
            let found = read.unwrap_or_else(Found::Error);

            match &found {
                Found::Nothing => {}
                Found::Records(records) => {
                    reads.bytes += records.bytes.len();
                    reads.must_respond |= records.is_complete;
                    extent_budget = extent_budget.saturating_sub(records.extent_bytes);
                }
                Found::Delayed(_) => reads.is_delayed = true,
                Found::Diverging(_) | Found::Preferred(_) => reads.must_respond = true,
                Found::Error(_) => {
                    entry.offsets = LogOffsets::UNKNOWN;
                    reads.must_respond = true;
                }
            }
            reads.found.push(PartitionRead { number, found });
        }
        reads
    }

    /// Reads one partition, and notes its current offsets in `entry`. A follower's new position is added to `ops`, for
    /// the partition's shard.
    #[inline]
    fn read_entry(
        &self,
        entry: &mut Entry,
        partition: Arc<PartitionShared>,
        limits: Limits,
        ops: &mut ShardOps,
    ) -> Result<Found, ErrorCode> {
        let source = entry.source.as_ref().expect("it is resolved");
        let position = entry.position;
        self.check_access(source, &partition, position)?;

        let ends = partition.reader().ends();
        entry.offsets = LogOffsets::of(&ends);
        entry.readable_end = self.fetcher.readable_end(&partition, &ends);

        // Instead of records, a consumer may get a replica to read from, and a follower a point to truncate to.
        let found = match self.redirection(source, &partition, position, &ends)? {
            Some(found) => found,
            None if self.fetcher.is_at_end(position.fetch_offset, &ends) => {
                entry.is_at_end = true;
                Found::Nothing
            }
            None => self.read_throttled(source, partition, position, &ends, limits)?,
        };

        // A fetch offset proves that the follower has all records below it, unless its log diverges or it has not
        // named the current leader epoch, which `check_access` has compared.
        let is_proof = found.matches_log() && position.current_leader_epoch != LeaderEpoch::NONE;
        if entry.must_report && is_proof && self.fetcher.is_follower() {
            entry.must_report = false;
            self.report_position(source, position, ops);
        }
        Ok(found)
    }

    /// Checks that this replica serves the fetcher now.
    #[inline]
    fn check_access(
        &self,
        source: &Source,
        partition: &PartitionShared,
        position: Position,
    ) -> Result<(), ErrorCode> {
        if partition.is_offline() {
            return Err(ErrorCode::KAFKA_STORAGE_ERROR);
        }
        if !partition.leads() && !self.fetcher.may_read_followers() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        partition.check_leader_epoch(position.current_leader_epoch)?;
        if self.fetcher.is_follower() && !partition.has_taken_lead() {
            return Err(ErrorCode::UNKNOWN_LEADER_EPOCH);
        }
        if source.is_unknown_replica {
            // The follower may have seen a reassignment that this broker has not applied yet.
            let is_known = position.current_leader_epoch != LeaderEpoch::NONE;
            return Err(if is_known {
                ErrorCode::UNKNOWN_LEADER_EPOCH
            } else {
                ErrorCode::NOT_LEADER_OR_FOLLOWER
            });
        }
        Ok(())
    }

    /// Returns the replica that a consumer should read instead, or the point to which a follower must truncate.
    #[inline]
    fn redirection(
        &self,
        source: &Source,
        partition: &PartitionShared,
        position: Position,
        ends: &Ends,
    ) -> Result<Option<Found>, ErrorCode> {
        // An offset that is out of range here is out of range on the preferred replica too.
        if let Some(preferred) = source.preferred_replica
            && partition.leads()
            && (ends.log_start..=ends.high_watermark).contains(&position.fetch_offset)
        {
            return Ok(Some(Found::Preferred(preferred)));
        }

        if position.last_fetched_epoch.0 < 0 {
            return Ok(None);
        }
        let end = partition.end_of_fetched_epoch(position.last_fetched_epoch);
        let (epoch, end_offset) = end.ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
        if position.fetch_offset < ends.log_start {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        let diverges = epoch < position.last_fetched_epoch || end_offset < position.fetch_offset;
        Ok(diverges.then_some(Found::Diverging(EpochEndOffset { epoch: epoch.0, end_offset: end_offset.0 })))
    }

    fn report_position(&self, source: &Source, position: Position, ops: &mut ShardOps) {
        let fetched = Fetched {
            node: self.fetcher.replica,
            epoch: self.fetcher.replica_epoch,
            offset: position.fetch_offset,
            log_start: position.log_start_offset,
            // The shard checks the metadata when it expands the ISR. A verdict from here could be stale for good,
            // because a session does not report an idle partition again.
            is_alive: true,
        };
        ops.push(&source.shard, Op::Fetched(source.slot, position.current_leader_epoch, fetched));
    }

    /// Reads records within the replication throttle, if one applies.
    fn read_throttled(
        &self,
        source: &Source,
        partition: Arc<PartitionShared>,
        position: Position,
        ends: &Ends,
        limits: Limits,
    ) -> Result<Found, ErrorCode> {
        let throttle = self.broker.throttled();
        let is_throttled = source.throttle_rate.is_some_and(|rate| throttle.is_exceeded(rate, self.now));
        let found = self.read_records(
            partition,
            position,
            ends,
            if is_throttled { Limits::NOTHING } else { limits },
        )?;
        if let (Some(rate), Found::Records(records)) = (source.throttle_rate, &found) {
            throttle.record(records.bytes.len() + records.extent_bytes, rate, self.now);
        }
        Ok(found)
    }

    /// Reads from the fetch offset, from the first place that has the records: extents in the object store, the batch
    /// cache, the local log, or tiered storage. The last argument of `Records::new` says that waiting would not
    /// enlarge the read, so that `min_bytes` does not apply.
    fn read_records(
        &self,
        partition: Arc<PartitionShared>,
        position: Position,
        ends: &Ends,
        limits: Limits,
    ) -> Result<Found, ErrorCode> {
        let from = position.fetch_offset;
        let mut up_to = self.fetcher.isolation.end(ends);

        // A follower that reads from the object store gets extents, if the records have been uploaded in the leader
        // epoch that its fetch names. Without a usable extent, it gets records only up to the next extent, or up to
        // those that are held for an upload.
        if self.fetcher.reads_store
            && from >= ends.log_start.max(ends.local_log_start)
            && let Some(log) =
                partition.relayed_log().filter(|log| log.epoch == position.current_leader_epoch)
        {
            match log.available(from, limits.extent_bytes, self.now.mono) {
                Available::Extents(extents) => {
                    let records = Records::new(partition, extents.encode().into(), true);
                    return Ok(Found::Records(Records { extent_bytes: extents.record_bytes(), ..records }));
                }
                Available::RecordsUpTo(end) => up_to = end,
            }
        }

        // Only a debugging consumer bypasses the cache: it compares replicas, so it must see what their files contain.
        if self.fetcher.may_read_cache()
            && let Some(batches) = partition.reader().read_cached(from, up_to, limits.cached_bytes)
        {
            return self.with_aborted(Records::new(partition, batches.into(), false), from, up_to);
        }

        match partition.reader().read(from, up_to, limits.record_bytes, limits.min_one_batch) {
            Ok(read) => match read.records {
                Some(batches) => self.with_aborted(
                    Records::new(partition, batches, read.next_segment_follows),
                    from,
                    up_to,
                ),
                None => Ok(Found::Nothing),
            },
            // `rack` is set if a consumer can fetch from followers. This follower may be behind, and the consumer
            // would reset a valid position. Only the leader can tell.
            Err(ReadError::OffsetOutOfRange { .. })
                if self.fetcher.rack.is_some() && !partition.leads() && from > ends.log_end =>
            {
                Err(ErrorCode::NOT_LEADER_OR_FOLLOWER)
            }
            Err(ReadError::OffsetOutOfRange { .. }) if !partition.is_remote(from) => {
                Err(ErrorCode::OFFSET_OUT_OF_RANGE)
            }

            // A follower does not copy remote records. This error makes it restart its log after the remote segments.
            Err(ReadError::OffsetOutOfRange { .. }) if self.fetcher.is_follower() => {
                Err(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE)
            }
            Err(ReadError::OffsetOutOfRange { .. }) => Ok(self.read_remote(partition, from, up_to, limits)),
            Err(ReadError::Storage(error)) => {
                // The scrubber is asked to verify the batches from this offset soon.
                partition.suspect(from);
                Err(partition.read_failed(&error))
            }
        }
    }

    /// Adds the aborted transactions of local records, for a `read_committed` consumer.
    #[inline]
    fn with_aborted(&self, mut records: Records, from: Offset, up_to: Offset) -> Result<Found, ErrorCode> {
        if self.fetcher.isolation != Isolation::ReadCommitted {
            return Ok(Found::Records(records));
        }
        let aborted = records.partition.aborted_transactions(from, up_to, records.bytes.len())?;
        // Local retention may have deleted a transaction index meanwhile. The next fetch reads the remote one.
        if from < records.partition.reader().ends().local_log_start {
            return Ok(Found::Records(Records::new(records.partition, Piece::default(), true)));
        }
        records.aborted = aborted.iter().map(to_response_entry).collect();
        Ok(Found::Records(records))
    }

    fn read_remote(
        &self,
        partition: Arc<PartitionShared>,
        from: Offset,
        up_to: Offset,
        limits: Limits,
    ) -> Found {
        let is_committed = self.fetcher.isolation == Isolation::ReadCommitted;
        let size = (limits.record_bytes, limits.min_one_batch);
        match partition.read_remote(from, up_to, size, is_committed, self.now.mono) {
            Ok(RemoteRead { records: Some(batches), aborted, .. }) => {
                let aborted = aborted.iter().map(to_response_entry).collect();
                Found::Records(Records { aborted, ..Records::new(partition, batches, true) })
            }
            Ok(_) => Found::Nothing,
            Err(delay) => Found::Delayed(delay),
        }
    }
}

fn to_response_entry(aborted: &storage::read::AbortedTransaction) -> AbortedTransaction {
    AbortedTransaction { producer_id: aborted.producer_id.0, first_offset: aborted.first_offset.0 }
}
