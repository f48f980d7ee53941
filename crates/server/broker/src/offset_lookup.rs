//! Looks up a partition's offset by timestamp, or a special offset such as earliest or latest, for
//! ListOffsets and for tiered storage.
//!
//! Invariants, for a consumer's request (replica id -1):
//! - The latest offset is the high watermark, or the last stable offset with `read_committed`. A search by
//!   timestamp or for the maximum timestamp returns only an offset below that: a later match counts as none.
//!   For a search in tiered storage, the caller must apply [`OffsetQuery::visible`]. The other special
//!   offsets ignore the isolation level.
//! - A request for the latest offset gets OFFSET_NOT_AVAILABLE while the high watermark is below the start
//!   offset of the current leader epoch, because the previous leader may have returned a higher one
//!   (KIP-207). So does a search whose match is not readable yet. After an unclean election, the latest
//!   offset can still decrease.
//!
//! The test `new_leader_returns_offset_not_available_until_its_high_watermark_catches_up` checks the high
//! watermark bound and the leader change, but not `read_committed`.

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, PartitionIndex};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use storage::Ends;
use storage::read::TimestampOffset;

use crate::broker::Broker;
use crate::partition::{DEBUGGING_REPLICA_ID, PartitionHandle};

/// A negative sentinel timestamp, and the first version that supports it.
struct SpecialTimestamp {
    timestamp: i64,
    from_version: i16,
}

pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
pub(crate) const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

static SPECIAL_TIMESTAMPS: [SpecialTimestamp; 6] = [
    SpecialTimestamp { timestamp: LATEST, from_version: 1 },
    SpecialTimestamp { timestamp: EARLIEST, from_version: 1 },
    SpecialTimestamp { timestamp: MAX_TIMESTAMP, from_version: 7 },
    SpecialTimestamp { timestamp: EARLIEST_LOCAL, from_version: 8 },
    SpecialTimestamp { timestamp: LATEST_TIERED, from_version: 9 },
    SpecialTimestamp { timestamp: EARLIEST_PENDING_UPLOAD, from_version: 11 },
];

/// The result of a lookup; `Ok(None)` if no record matches.
pub(crate) type LookupResult = Result<Option<TimestampOffset>, ErrorCode>;

/// A validated lookup for one partition.
pub(crate) struct OffsetQuery {
    pub(crate) handle: PartitionHandle,
    pub(crate) timestamp: i64,
    is_consumer: bool,
    ends: Ends,
    /// The offset below which the client may read.
    readable: Offset,
}

/// Looks up an offset without searching tiered storage.
pub(crate) fn lookup(
    broker: &Broker,
    version: i16,
    request: &ListOffsetsRequest,
    topic: &str,
    partition: &ListOffsetsPartition,
) -> LookupResult {
    OffsetQuery::new(broker, version, request, topic, partition)?.local()
}

impl OffsetQuery {
    pub(crate) fn new(
        broker: &Broker,
        version: i16,
        request: &ListOffsetsRequest,
        topic: &str,
        partition: &ListOffsetsPartition,
    ) -> Result<Self, ErrorCode> {
        let timestamp = partition.timestamp;
        let special = SPECIAL_TIMESTAMPS.iter().find(|special| special.timestamp == timestamp);
        if timestamp < 0 && special.is_none_or(|special| version < special.from_version) {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }

        let id = broker.image().topic_by_name(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.id;
        let index = PartitionIndex(partition.partition_index);
        let handle = match broker.led(id, index) {
            Err(code) if request.replica_id == DEBUGGING_REPLICA_ID.0 => broker.hosted(id, index).ok_or(code),
            found => found,
        }?;
        handle.shared.check_leader_epoch(LeaderEpoch(partition.current_leader_epoch))?;

        let ends = handle.shared.reader().ends();
        let readable = match (request.replica_id, request.isolation_level) {
            (-1, 1) => ends.last_stable,
            (-1, _) => ends.high_watermark,
            _ => ends.log_end,
        };
        Ok(Self { handle, timestamp, is_consumer: request.replica_id == -1, ends, readable })
    }

    fn is_search(&self) -> bool {
        self.timestamp >= 0 || self.timestamp == MAX_TIMESTAMP
    }

    /// Returns whether the lookup is a search that must include tiered storage.
    pub(crate) fn is_remote(&self) -> bool {
        self.is_search() && self.ends.log_start < self.ends.local_log_start
    }

    /// Returns whether this is a consumer's request and the high watermark is still below the start of the
    /// leader epoch. The previous leader may then have exposed a higher one (KIP-207).
    fn high_watermark_lags(&self) -> bool {
        let shared = &self.handle.shared;
        self.is_consumer && self.ends.high_watermark < shared.epoch_start().unwrap_or(self.ends.log_end)
    }

    /// Looks the offset up in the local log. `None` means that no offset matches. An offset that was not found by its
    /// time has timestamp -1.
    pub(crate) fn local(&self) -> LookupResult {
        let (handle, ends, reader) = (&self.handle, self.ends, self.handle.shared.reader());
        let with_epoch = |offset: Offset| TimestampOffset {
            timestamp: -1,
            offset,
            leader_epoch: epoch_at(handle, offset),
        };
        let found = match self.timestamp {
            LATEST if self.high_watermark_lags() => return Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            LATEST => Some(TimestampOffset {
                timestamp: -1,
                offset: self.readable,
                leader_epoch: handle.shared.leader_epoch(),
            }),
            EARLIEST => Some(with_epoch(ends.log_start)),
            EARLIEST_LOCAL => Some(with_epoch(ends.local_log_start)),

            // The latest tiered offset is that of the last uploaded record. There is none if all uploaded records are
            // below the log start offset.
            LATEST_TIERED => {
                self.uploaded_end()?.filter(|end| *end > ends.log_start).map(|end| with_epoch(end.plus(-1)))
            }
            EARLIEST_PENDING_UPLOAD => self.uploaded_end()?.map(with_epoch),
            MAX_TIMESTAMP => storage(handle, reader.offset_of_max_timestamp())?,
            timestamp => storage(handle, reader.offset_for_timestamp(timestamp))?,
        };

        // A search comes here only if the whole log was local when the query was made. If the log's start is remote by
        // now, local retention may have deleted the first match meanwhile, so the client must retry.
        if self.is_search() && handle.shared.is_remote(ends.log_start) {
            return Err(ErrorCode::OFFSET_NOT_AVAILABLE);
        }
        self.visible(found)
    }

    /// Returns the first offset that is not in the remote store; `None` for a partition that is not tiered.
    fn uploaded_end(&self) -> Result<Option<Offset>, ErrorCode> {
        let (shared, reader) = (&self.handle.shared, self.handle.shared.reader());
        let Some(tiers) = shared.tiers.get().filter(|_| reader.tiering().is_some()) else { return Ok(None) };
        match tiers.remote_log(shared.replica()) {
            Some(remote) => Ok(Some(remote.covered_end(&reader.history(), self.ends.local_log_start))),
            None => Err(ErrorCode::OFFSET_NOT_AVAILABLE),
        }
    }

    /// Hides a match of a search that the client may not read yet.
    pub(crate) fn visible(&self, found: Option<TimestampOffset>) -> LookupResult {
        let is_readable = |found: &TimestampOffset| !self.is_search() || found.offset < self.readable;
        match found {
            Some(found) if !is_readable(&found) && self.high_watermark_lags() => {
                Err(ErrorCode::OFFSET_NOT_AVAILABLE)
            }
            found => Ok(found.filter(is_readable)),
        }
    }
}

fn epoch_at(handle: &PartitionHandle, offset: Offset) -> LeaderEpoch {
    let reader = handle.shared.reader();
    match reader.latest_epoch() {
        // The first record of an empty log will have the current leader epoch.
        None => handle.shared.leader_epoch(),
        Some(_) => reader.epoch_of(offset).unwrap_or(LeaderEpoch::NONE),
    }
}

fn storage<T>(handle: &PartitionHandle, result: Result<T, storage::error::Error>) -> Result<T, ErrorCode> {
    result.map_err(|error| handle.shared.read_failed(&error))
}
