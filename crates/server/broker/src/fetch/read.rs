//! Reads the partitions of one fetch within its size limits.
//!
//! The first non-empty partition returns at least one whole batch, however large, and the limits apply after
//! that. So a fetch always makes progress and exceeds its limits by at most one batch (KIP-74).

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset};
use base::time::Now;
use protocol::messages::fetch_response::{EpochEndOffset, PartitionData};
use replication::fetch_session::{FetchPartition, Outcome, TopicKey};
use security::acl::Operation;
use storage::Ends;
use storage::read::{AbortedTransaction, ReadError};
use storage::remote::RemoteRead;
use wire::piece::Piece;

use super::Isolation;
use super::replica_selector::preferred_read_replica;
use crate::broker::Broker;
use crate::partition::{DEBUGGING_REPLICA_ID, PartitionHandle};
use crate::relay::Available;
use crate::remote::Delay;

/// A response has no further extents once they stand for this many bytes. The limits of the request would allow one
/// partition only 1 MiB for each round trip to the store.
const EXTENT_BYTES_MAX: usize = 32 << 20;

/// The consumer or follower that fetches.
#[derive(Clone, Debug)]
pub(crate) struct Fetcher {
    /// The follower's broker id; -1 for a consumer.
    pub(crate) replica: NodeId,
    pub(crate) isolation: Isolation,
    pub(crate) rights: crate::access::Rights,
    /// The rack of a consumer that may fetch from a follower, possibly empty. `None` for any other fetcher.
    pub(crate) rack: Option<Arc<str>>,
    /// Whether it is a follower that accepts extents in place of records.
    pub(crate) reads_store: bool,
}

/// The results of all partitions of a fetch.
pub(super) struct FetchReads {
    /// In the order of the request.
    pub(super) found: Vec<PartitionRead>,
    /// The total bytes of records.
    pub(super) bytes: usize,
    /// The response must be sent immediately: there is an error, a diverging epoch, a preferred read replica,
    /// or records from a closed or remote segment.
    pub(super) must_respond: bool,
    /// A partition waits for tiered storage.
    pub(super) is_delayed: bool,
}

/// The result of reading one partition.
pub(super) struct PartitionRead {
    /// The partition's entry in the response.
    pub(super) data: PartitionData,
    /// The partition to wait on; `None` if it cannot be served here.
    pub(super) handle: Option<PartitionHandle>,
    /// Why its remote records are not available yet.
    pub(super) delay: Option<Delay>,
    /// The size of the records that its extents stand for.
    extent_bytes: usize,
}

/// How much may be read from one partition.
#[derive(Clone, Copy)]
struct Limits {
    record_bytes: usize,
    min_one_batch: bool,
    extent_bytes: usize,
}

/// When a partition's result allows the fetch to complete.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Urgency {
    /// When the fetch has enough bytes.
    Normal,
    /// Immediately, regardless of `min_bytes`.
    Immediate,
    /// When tiered storage has its records.
    Delayed(Delay),
    /// Immediately: it has extents for this many bytes of records.
    Relayed(usize),
}

impl Fetcher {
    fn authorize(&self, topic: &TopicKey) -> Result<(), ErrorCode> {
        match topic {
            TopicKey::Id(id) => self.rights.topic_id(Operation::Read, *id),
            TopicKey::Name(name) => self.rights.topic(Operation::Read, name),
        }
    }
    /// Returns whether a follower may serve this fetch: for consumers that support KIP-392, and debugging
    /// consumers.
    fn may_read_followers(&self) -> bool {
        self.rack.is_some() || self.replica == DEBUGGING_REPLICA_ID
    }
}

impl PartitionRead {
    pub(super) fn drop_records(&mut self) {
        self.data.records = Some(Piece::default());
        self.data.aborted_transactions.iter_mut().for_each(Vec::clear);
    }
    /// Returns what the fetch session caches for this partition.
    pub(super) fn outcome(&self) -> Outcome {
        let data = &self.data;
        Outcome {
            error: data.error_code,
            // A follower that must truncate ignores the rest of the response, so the high watermark must be
            // sent again later.
            high_watermark: if self.diverges() { Offset::NONE } else { Offset(data.high_watermark) },
            log_start_offset: Offset(data.log_start_offset),
            must_be_told: self.bytes() > 0 || self.diverges() || self.data.preferred_read_replica >= 0,
        }
    }

    /// Returns whether the result has no records, no error and no diverging epoch.
    pub(super) fn is_empty(&self) -> bool {
        self.bytes() == 0 && self.matches_log()
    }

    /// Returns whether the fetcher's log matches this one below its fetch offset: no error and no diverging
    /// epoch.
    pub(super) fn matches_log(&self) -> bool {
        self.data.error_code == ErrorCode::NONE && !self.diverges()
    }

    pub(super) fn count_sent(&self, broker: &Broker, replica: NodeId) {
        let (Some(handle), bytes @ 1..) = (&self.handle, self.bytes() as u64) else { return };
        let traffic = broker.metrics().traffic_of(&handle.shared);
        if replica.0 >= 0 {
            traffic.replication_bytes_out.fetch_add(bytes, Relaxed);
            if let Some(relay) = broker.relay() {
                if self.extent_bytes > 0 {
                    relay.counters().sent_through_store_bytes.fetch_add(self.extent_bytes as u64, Relaxed);
                } else if handle.shared.is_relayed() {
                    relay.counters().sent_directly_bytes.fetch_add(bytes, Relaxed);
                }
            }
        } else {
            traffic.fetches.fetch_add(1, Relaxed);
            traffic.bytes_out.fetch_add(bytes, Relaxed);
        }
    }

    fn bytes(&self) -> usize {
        self.data.records.as_ref().map_or(0, Piece::len)
    }

    fn diverges(&self) -> bool {
        self.data.diverging_epoch.end_offset >= 0
    }
}

/// Reads all partitions in request order.
pub(super) fn read(
    broker: &Broker,
    partitions: &[FetchPartition],
    fetcher: &Fetcher,
    max_bytes: usize,
    now: Now,
) -> FetchReads {
    let mut reads = FetchReads {
        found: Vec::with_capacity(partitions.len()),
        bytes: 0,
        must_respond: false,
        is_delayed: false,
    };
    let (mut topic, mut allowed) = (None, Ok(()));
    let mut extent_budget = EXTENT_BYTES_MAX;
    for request in partitions {
        if fetcher.rights.is_restricted() && topic.replace(&request.key.topic) != Some(&request.key.topic) {
            allowed = fetcher.authorize(&request.key.topic);
        }
        let remaining = max_bytes.saturating_sub(reads.bytes);
        let limit = remaining.min(usize::try_from(request.max_bytes).unwrap_or(0));
        let found = match allowed.and_then(|()| handle_of(broker, request, fetcher.may_read_followers())) {
            Ok(handle) => {
                let throttle_rate = broker.throttled().rate(broker, &handle, fetcher.replica);
                let is_throttled =
                    throttle_rate.is_some_and(|rate| broker.throttled().is_exceeded(rate, now));
                let limits = if is_throttled {
                    Limits { record_bytes: 0, min_one_batch: false, extent_bytes: 0 }
                } else {
                    Limits {
                        record_bytes: limit,
                        min_one_batch: reads.bytes == 0,
                        extent_bytes: extent_budget,
                    }
                };
                let (data, urgency) = read_partition(broker, &handle, request, fetcher, limits, now)
                    .unwrap_or_else(|code| (error_data(request, code), Urgency::Immediate));
                reads.must_respond |= matches!(urgency, Urgency::Immediate | Urgency::Relayed(_));
                let delay = match urgency {
                    Urgency::Delayed(delay) => Some(delay),
                    _ => None,
                };
                reads.is_delayed |= delay.is_some();
                let mut extent_bytes = 0;
                if let Urgency::Relayed(bytes) = urgency {
                    extent_bytes = bytes;
                    extent_budget = extent_budget.saturating_sub(bytes);
                }
                let bytes = data.records.as_ref().map_or(0, Piece::len) + extent_bytes;
                throttle_rate.into_iter().for_each(|rate| broker.throttled().record(bytes, rate, now));
                PartitionRead { data, handle: Some(handle), delay, extent_bytes }
            }
            Err(code) => {
                PartitionRead { data: error_data(request, code), handle: None, delay: None, extent_bytes: 0 }
            }
        };
        reads.bytes += found.bytes();
        reads.must_respond |= found.data.error_code != ErrorCode::NONE;
        reads.found.push(found);
    }
    reads
}

/// Returns the partition if this node leads it, or if it hosts a replica and `from_follower` is set.
pub(super) fn handle_of(
    broker: &Broker,
    request: &FetchPartition,
    from_follower: bool,
) -> Result<PartitionHandle, ErrorCode> {
    let id = match &request.key.topic {
        TopicKey::Id(id) => *id,
        TopicKey::Name(name) => {
            broker.image().topic_by_name(name).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.id
        }
    };
    match broker.led(id, request.key.index) {
        Err(ErrorCode::NOT_LEADER_OR_FOLLOWER) if from_follower => {
            broker.hosted(id, request.key.index).ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)
        }
        found => found,
    }
}

/// Reads one partition.
fn read_partition(
    broker: &Broker,
    handle: &PartitionHandle,
    request: &FetchPartition,
    fetcher: &Fetcher,
    limits: Limits,
    now: Now,
) -> Result<(PartitionData, Urgency), ErrorCode> {
    let Fetcher { replica, isolation, .. } = *fetcher;
    let Limits { record_bytes: limit, min_one_batch, extent_bytes } = limits;
    let reader = handle.shared.reader();
    handle.check_leader_epoch(request.current_leader_epoch)?;
    if replica.0 >= 0
        && !broker
            .image()
            .partition(handle.shared.topic_id, handle.shared.index)
            .is_some_and(|partition| partition.replicas.contains(&replica))
    {
        // The follower may have seen a reassignment that this broker has not applied yet.
        let known = request.current_leader_epoch != LeaderEpoch::NONE;
        return Err(if known { ErrorCode::UNKNOWN_LEADER_EPOCH } else { ErrorCode::NOT_LEADER_OR_FOLLOWER });
    }
    let ends = reader.ends();
    let mut data = empty_data(request, &ends, isolation);
    // An offset that is out of range here is out of range on the preferred replica too.
    let is_in_range = (ends.log_start..=ends.high_watermark).contains(&request.fetch_offset);
    if let Some(preferred) = preferred_read_replica(broker, handle, fetcher).filter(|_| is_in_range) {
        data.preferred_read_replica = preferred.0;
        return Ok((data, Urgency::Immediate));
    }
    if request.last_fetched_epoch.0 >= 0 {
        let end = handle.shared.end_of_fetched_epoch(request.last_fetched_epoch);
        let (epoch, end_offset) = end.ok_or(ErrorCode::OFFSET_OUT_OF_RANGE)?;
        if request.fetch_offset < ends.log_start {
            return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
        }
        if epoch < request.last_fetched_epoch || end_offset < request.fetch_offset {
            data.diverging_epoch = EpochEndOffset { epoch: epoch.0, end_offset: end_offset.0 };
            return Ok((data, Urgency::Immediate));
        }
    }
    let mut up_to = match isolation {
        Isolation::ReadUncommitted => ends.high_watermark,
        Isolation::ReadCommitted => ends.last_stable,
        Isolation::LogEnd => ends.log_end,
    };
    let (from, is_committed) = (request.fetch_offset, isolation == Isolation::ReadCommitted);
    if fetcher.reads_store
        && from >= ends.log_start.max(ends.local_log_start)
        && let Some(log) = handle.shared.relayed_log().filter(|log| log.epoch == request.current_leader_epoch)
    {
        match log.available(from, extent_bytes, now.mono) {
            Available::Extents(extents) => {
                data.records = Some(extents.encode().into());
                return Ok((data, Urgency::Relayed(extents.record_bytes())));
            }
            Available::RecordsUpTo(end) => up_to = end,
        }
    }
    match reader.read(from, up_to, limit, min_one_batch) {
        Ok(read) => {
            let urgency = if read.next_segment_follows { Urgency::Immediate } else { Urgency::Normal };
            let Some(records) = read.records else { return Ok((data, urgency)) };
            if is_committed {
                let aborted = handle.shared.aborted_transactions(from, up_to, records.len())?;
                // Local retention may have deleted a transaction index meanwhile. The next fetch reads the
                // remote one.
                if from < reader.ends().local_log_start {
                    return Ok((data, Urgency::Immediate));
                }
                data.aborted_transactions = Some(aborted.iter().map(to_response_entry).collect());
            }
            data.records = Some(records);
            Ok((data, urgency))
        }
        Err(ReadError::OffsetOutOfRange { .. }) if !handle.shared.is_remote(from) => {
            Err(ErrorCode::OFFSET_OUT_OF_RANGE)
        }
        Err(ReadError::OffsetOutOfRange { .. }) if replica.0 >= 0 => {
            Err(ErrorCode::OFFSET_MOVED_TO_TIERED_STORAGE)
        }
        Err(ReadError::OffsetOutOfRange { .. }) => {
            match handle.shared.read_remote(from, up_to, (limit, min_one_batch), is_committed, now.mono) {
                Ok(RemoteRead { records: Some(records), aborted, .. }) => {
                    data.aborted_transactions =
                        is_committed.then(|| aborted.iter().map(to_response_entry).collect());
                    data.records = Some(records);
                    Ok((data, Urgency::Immediate))
                }
                Ok(_) => Ok((data, Urgency::Normal)),
                Err(delay) => Ok((data, Urgency::Delayed(delay))),
            }
        }
        Err(ReadError::Storage(error)) => {
            handle.shared.suspect(from);
            Err(handle.shared.read_failed(&error))
        }
    }
}

fn to_response_entry(aborted: &AbortedTransaction) -> protocol::messages::fetch_response::AbortedTransaction {
    protocol::messages::fetch_response::AbortedTransaction {
        producer_id: aborted.producer_id.0,
        first_offset: aborted.first_offset.0,
    }
}

fn empty_data(request: &FetchPartition, ends: &Ends, isolation: Isolation) -> PartitionData {
    PartitionData {
        partition_index: request.key.index.0,
        high_watermark: ends.high_watermark.0,
        last_stable_offset: ends.last_stable.0,
        log_start_offset: ends.log_start.0,
        aborted_transactions: (isolation == Isolation::ReadCommitted).then(Vec::new),
        records: Some(Piece::default()),
        ..PartitionData::default()
    }
}

pub(crate) fn error_data(request: &FetchPartition, code: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index: request.key.index.0,
        error_code: code,
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        aborted_transactions: None,
        records: Some(Piece::default()),
        ..PartitionData::default()
    }
}
