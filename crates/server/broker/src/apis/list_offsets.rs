//! ListOffsets: looks up an offset by timestamp, or a special offset such as earliest or latest.
//!
//! The lookup itself is in `crate::offset_lookup`. A search that reaches into tiered storage completes
//! asynchronously.

use std::collections::HashSet;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, Offset, PartitionIndex};
use net::session::Close;
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest};
use protocol::messages::list_offsets_response::{
    ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
};
use security::acl::Operation;
use storage::Ends;
use storage::read::TimestampOffset;

use super::gather::gather;
use crate::broker::Broker;
use crate::call::Call;
use crate::partition::{DEBUGGER, PartitionHandle};
use crate::remote::RemoteSearch;

/// A negative sentinel timestamp, and the first version that supports it.
struct Place {
    timestamp: i64,
    from_version: i16,
}

/// The first version whose response has the leader epoch.
const LEADER_EPOCH_FROM: i16 = 4;

pub(crate) const LATEST: i64 = -1;
pub(crate) const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;
pub(crate) const EARLIEST_LOCAL: i64 = -4;
const LATEST_TIERED: i64 = -5;
const EARLIEST_PENDING_UPLOAD: i64 = -6;

static PLACES: [Place; 6] = [
    Place { timestamp: LATEST, from_version: 1 },
    Place { timestamp: EARLIEST, from_version: 1 },
    Place { timestamp: MAX_TIMESTAMP, from_version: 7 },
    Place { timestamp: EARLIEST_LOCAL, from_version: 8 },
    Place { timestamp: LATEST_TIERED, from_version: 9 },
    Place { timestamp: EARLIEST_PENDING_UPLOAD, from_version: 11 },
];

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: ListOffsetsRequest = call.decode()?;
    let version = call.context.header.api_version;
    let mut seen = HashSet::new();
    let mut duplicates = HashSet::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let key = (topic.name.as_str(), partition.partition_index);
            if !seen.insert(key) {
                duplicates.insert(key);
            }
        }
    }
    let rights = call.rights();
    let (mut topics, mut searches) = (Vec::with_capacity(request.topics.len()), Vec::new());
    for topic in &request.topics {
        let allowed = rights.topic(Operation::Describe, &topic.name);
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in &topic.partitions {
            let duplicate = duplicates.contains(&(topic.name.as_str(), partition.partition_index));
            let query = allowed.and_then(|()| match duplicate {
                true => Err(ErrorCode::INVALID_REQUEST),
                false => Query::new(call.broker, version, &request, &topic.name, partition),
            });
            let found = match query {
                Ok(query) if query.is_remote() => {
                    searches.push(((topics.len(), partitions.len()), query));
                    Ok(None)
                }
                query => query.and_then(|query| query.local()),
            };
            partitions.push(response(version, partition.partition_index, found));
        }
        topics.push(ListOffsetsTopicResponse { name: topic.name.clone(), partitions });
    }
    let mut whole = ListOffsetsResponse { topics, ..ListOffsetsResponse::default() };
    if searches.is_empty() {
        return call.answer(&whole);
    }
    let (places, queries): (Vec<(usize, usize)>, Vec<Query>) = searches.into_iter().unzip();
    let finish = call.answer_later(move |found: Vec<Found>| {
        for ((topic, partition), found) in places.into_iter().zip(found) {
            let row = &mut whole.topics[topic].partitions[partition];
            *row = response(version, row.partition_index, found);
        }
        whole
    });
    let timeout_ms = Some(request.timeout_ms.into())
        .filter(|ms| *ms > 0)
        .unwrap_or(call.broker.config().remote_list_offsets_request_timeout_ms);
    let parts = gather(vec![Err(ErrorCode::KAFKA_STORAGE_ERROR); queries.len()], finish);
    for (tiers, (query, part)) in
        queries.into_iter().zip(parts).filter_map(|one| Some((call.broker.tiered_storage()?, one)))
    {
        let search = RemoteSearch {
            timestamp: Some(query.timestamp).filter(|timestamp| *timestamp >= 0),
            cursor: Offset::ZERO,
        };
        tiers.search_later(
            query.handle.shared.clone(),
            search,
            call.now.mono.plus_ms(timeout_ms),
            move |found| part.give(found.and_then(|found| query.visible(found))),
        );
    }
    Ok(())
}

/// The result of a lookup; `Ok(None)` if no record matches.
type Found = Result<Option<TimestampOffset>, ErrorCode>;

/// A validated lookup for one partition.
struct Query {
    handle: PartitionHandle,
    timestamp: i64,
    is_consumer: bool,
    ends: Ends,
    /// The offset below which the client may read.
    readable: Offset,
}

/// Looks up an offset without searching tiered storage.
pub(crate) fn look_up(
    broker: &Broker,
    version: i16,
    request: &ListOffsetsRequest,
    topic: &str,
    partition: &ListOffsetsPartition,
) -> Found {
    Query::new(broker, version, request, topic, partition)?.local()
}

impl Query {
    fn new(
        broker: &Broker,
        version: i16,
        request: &ListOffsetsRequest,
        topic: &str,
        partition: &ListOffsetsPartition,
    ) -> Result<Self, ErrorCode> {
        let timestamp = partition.timestamp;
        let named = PLACES.iter().find(|place| place.timestamp == timestamp);
        if timestamp < 0 && named.is_none_or(|place| version < place.from_version) {
            return Err(ErrorCode::UNSUPPORTED_VERSION);
        }
        let id = broker.image().topic_by_name(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?.id;
        let index = PartitionIndex(partition.partition_index);
        let handle = match broker.led(id, index) {
            Err(code) if request.replica_id == DEBUGGER.0 => broker.hosted(id, index).ok_or(code),
            found => found,
        }?;
        handle.check_leader_epoch(LeaderEpoch(partition.current_leader_epoch))?;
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

    fn is_remote(&self) -> bool {
        self.is_search() && self.ends.log_start < self.ends.local_log_start
    }

    /// Returns whether this is a consumer's request and the high watermark is still below the start of the
    /// leader epoch. The previous leader may then have exposed a higher one (KIP-207).
    fn lags(&self) -> bool {
        let shared = &self.handle.shared;
        self.is_consumer
            && self.ends.high_watermark
                < shared.reader().start_of_epoch(shared.leader_epoch()).unwrap_or(self.ends.log_end)
    }

    fn local(&self) -> Found {
        let (handle, ends, reader) = (&self.handle, self.ends, self.handle.shared.reader());
        let place = |offset: Offset| TimestampOffset {
            timestamp: -1,
            offset,
            leader_epoch: epoch_at(handle, offset),
        };
        let found = match self.timestamp {
            LATEST if self.lags() => return Err(ErrorCode::OFFSET_NOT_AVAILABLE),
            LATEST => Some(TimestampOffset {
                timestamp: -1,
                offset: self.readable,
                leader_epoch: handle.shared.leader_epoch(),
            }),
            EARLIEST => Some(place(ends.log_start)),
            EARLIEST_LOCAL => Some(place(ends.local_log_start)),
            LATEST_TIERED => {
                self.uploaded_end()?.filter(|end| *end > ends.log_start).map(|end| place(end.plus(-1)))
            }
            EARLIEST_PENDING_UPLOAD => self.uploaded_end()?.map(place),
            MAX_TIMESTAMP => storage(handle, reader.offset_of_max_timestamp())?,
            timestamp => storage(handle, reader.offset_for_timestamp(timestamp))?,
        };
        // Local retention may have deleted the first match meanwhile.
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

    fn visible(&self, found: Option<TimestampOffset>) -> Found {
        let is_readable = |found: &TimestampOffset| !self.is_search() || found.offset < self.readable;
        match found {
            Some(found) if !is_readable(&found) && self.lags() => Err(ErrorCode::OFFSET_NOT_AVAILABLE),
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

fn response(
    version: i16,
    index: i32,
    found: Result<Option<TimestampOffset>, ErrorCode>,
) -> ListOffsetsPartitionResponse {
    let response = ListOffsetsPartitionResponse { partition_index: index, ..Default::default() };
    match found {
        Ok(Some(found)) => ListOffsetsPartitionResponse {
            timestamp: found.timestamp,
            offset: found.offset.0,
            leader_epoch: if version >= LEADER_EPOCH_FROM { found.leader_epoch.0 } else { -1 },
            ..response
        },
        Ok(None) => response,
        Err(error_code) => ListOffsetsPartitionResponse { error_code, ..response },
    }
}
