//! Encodes a Fetch response from a table and its last read, and records in the table what was sent.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use base::error_code::ErrorCode;
use base::ids::{NodeId, TopicId};
use protocol::EncodeError;
use protocol::fetch_response_writer::{FetchResponseHead, FetchResponseWriter, PlainPartition};
use protocol::messages::fetch_response::{LeaderIdAndEpoch, NodeEndpoint, PartitionData};
use wire::output::Output;
use wire::piece::Piece;

use super::read::{Found, PartitionRead, Records};
use super::table::{Entry, FetchTable, TopicKey};
use super::{Fetcher, Isolation};
use crate::broker::Broker;
use crate::handler_context::frame_of;
use crate::request_context::RequestContext;
use crate::response_queue::Reply;

/// The first version whose errors carry the current leader (KIP-951).
const LEADER_FROM: i16 = 16;

/// The bytes that are reserved for a partition's fields, and for those of a topic with an id.
const PARTITION_BYTES: usize = 64;

/// The response to one fetch.
pub(super) struct Response<'a> {
    pub(super) broker: &'a Broker,
    pub(super) context: &'a RequestContext,
    pub(super) fetcher: &'a Fetcher,
    pub(super) session_id: i32,
    pub(super) is_incremental: bool,
    pub(super) throttle_time_ms: i32,
}

/// A partition of the response.
struct Row {
    /// The partition's number in the fetch table.
    number: u32,
    /// The position of the partition's read among the reads, or `None` if it is settled and so was not read.
    read: Option<usize>,
}

impl Response<'_> {
    /// Returns the encoded response. `reads` has the pending partitions of `table`.
    pub(super) fn send(&self, table: &mut FetchTable, mut reads: Vec<PartitionRead>) -> Reply {
        let included = self.included(table, &reads);
        let version = self.context.header.api_version;
        let mut copied_bytes = 0;
        for row in &included {
            let found = row.read.map_or(&Found::Nothing, |read| &reads[read].found);
            self.record_sent(table, row.number, found);
            if let Found::Records(records) = found {
                copied_bytes += Output::copied_len(&records.bytes);
            }
        }

        let write = |out: &mut Output| {
            out.reserve(copied_bytes + PARTITION_BYTES * (included.len() + 1));
            self.write(out, table, &included, &mut reads)
        };
        match frame_of(self.context, version, write) {
            Ok(output) => Reply::Send(output),
            Err(close) => Reply::Close(close.0),
        }
    }

    /// Returns the partitions of the response, in its order.
    fn included(&self, table: &FetchTable, reads: &[PartitionRead]) -> Vec<Row> {
        if self.is_incremental {
            let mut rows = Vec::with_capacity(reads.len());
            for (position, read) in reads.iter().enumerate() {
                if has_content(&read.found) || table.entry(read.number).has_unsent_offsets() {
                    rows.push(Row { number: read.number, read: Some(position) });
                }
            }
            return rows;
        }

        // A full response has every listed partition, but only the pending ones were read.
        let mut unused = reads.iter().enumerate().peekable();
        let row = |&number: &u32| {
            let read = unused.next_if(|(_, read)| read.number == number);
            Row { number, read: read.map(|(position, _)| position) }
        };
        let rows = table.listed().iter().map(row).collect();
        assert!(unused.next().is_none(), "a full fetch reads its partitions in the order of the request");
        rows
    }

    #[inline]
    fn record_sent(&self, table: &mut FetchTable, number: u32, found: &Found) {
        match found {
            // A follower that must truncate ignores the rest of the response.
            Found::Diverging(_) => table.entry_mut(number).on_offsets_ignored(),
            _ => table.entry_mut(number).on_offsets_sent(),
        }
        if let Found::Records(records) = found
            && !records.bytes.is_empty()
        {
            table.move_to_end(number);
            self.count_traffic(records);
        }
    }

    fn count_traffic(&self, records: &Records) {
        let bytes = records.bytes.len() as u64;
        let traffic = self.broker.metrics().traffic_of(&records.partition);
        if !self.fetcher.is_follower() {
            traffic.fetches.fetch_add(1, Relaxed);
            traffic.bytes_out.fetch_add(bytes, Relaxed);
            return;
        }

        traffic.replication_bytes_out.fetch_add(bytes, Relaxed);
        let Some(relay) = self.broker.relay() else { return };
        if records.extent_bytes > 0 {
            relay.counters().sent_through_store_bytes.fetch_add(records.extent_bytes as u64, Relaxed);
        } else if records.partition.is_relayed() {
            relay.counters().sent_directly_bytes.fetch_add(bytes, Relaxed);
        }
    }

    /// Encodes the response. Each of `rows` names a partition of `table` and, if that was read, its place in `reads`,
    /// from which the records are moved out. Consecutive partitions of a topic share the topic's entry, so a topic may
    /// appear twice.
    fn write(
        &self,
        out: &mut Output,
        table: &FetchTable,
        rows: &[Row],
        reads: &mut [PartitionRead],
    ) -> Result<(), EncodeError> {
        let has_one_topic = table.topic_count() == 1;
        let is_same_topic = |row: &Row, next: &Row| {
            has_one_topic || table.entry(row.number).topic == table.entry(next.number).topic
        };
        let head = FetchResponseHead {
            throttle_time_ms: self.throttle_time_ms,
            session_id: self.session_id,
            topic_count: rows.chunk_by(is_same_topic).count(),
        };

        let mut writer = FetchResponseWriter::begin(out, self.context.header.api_version, head)?;
        let mut leaders = BTreeSet::new();
        for of_topic in rows.chunk_by(is_same_topic) {
            match &table.entry(of_topic[0].number).topic {
                TopicKey::Id(id) => writer.topic("", id.0, of_topic.len())?,
                TopicKey::Name(name) => writer.topic(name, TopicId::ZERO.0, of_topic.len())?,
            }
            for row in of_topic {
                let entry = table.entry(row.number);

                // The common cases, with only offsets and records, are written without building a `PartitionData`.
                match row.read.map(|read| &mut reads[read].found) {
                    None | Some(Found::Nothing) => writer.plain_partition(self.plain(entry), None)?,
                    Some(Found::Records(records)) if records.aborted.is_empty() => {
                        writer
                            .plain_partition(self.plain(entry), Some(std::mem::take(&mut records.bytes)))?;
                    }
                    Some(found) => {
                        let found = std::mem::replace(found, Found::Nothing);
                        writer.partition(&self.partition_data(entry, found, &mut leaders))?;
                    }
                }
            }
        }
        writer.finish(&self.endpoints(&leaders))
    }

    #[inline]
    fn plain(&self, entry: &Entry) -> PlainPartition {
        PlainPartition {
            index: entry.index.0,
            high_watermark: entry.offsets.high_watermark.0,
            last_stable_offset: entry.offsets.last_stable.0,
            log_start_offset: entry.offsets.log_start.0,
            is_read_committed: self.fetcher.isolation == Isolation::ReadCommitted,
        }
    }

    /// Builds a partition's response in the general case. If an error names the current leader, adds that to
    /// `leaders`, whose endpoints the response includes.
    #[cold]
    fn partition_data(&self, entry: &Entry, found: Found, leaders: &mut BTreeSet<NodeId>) -> PartitionData {
        let is_committed = self.fetcher.isolation == Isolation::ReadCommitted;
        let mut data = PartitionData {
            partition_index: entry.index.0,
            high_watermark: entry.offsets.high_watermark.0,
            last_stable_offset: entry.offsets.last_stable.0,
            log_start_offset: entry.offsets.log_start.0,
            aborted_transactions: is_committed.then(Vec::new),
            records: Some(Piece::default()),
            ..PartitionData::default()
        };

        match found {
            // A read that still waits for tiered storage gets no records and no error.
            Found::Nothing | Found::Delayed(_) => {}
            Found::Records(records) => {
                data.records = Some(records.bytes);
                data.aborted_transactions = is_committed.then_some(records.aborted);
            }
            Found::Diverging(end) => data.diverging_epoch = end,
            Found::Preferred(replica) => data.preferred_read_replica = replica.0,
            Found::Error(code) => {
                data = error_data(entry.index.0, code);
                if let Some(leader) = self.current_leader(entry, code) {
                    leaders.insert(NodeId(leader.leader_id));
                    data.current_leader = leader;
                }
            }
        }
        data
    }

    /// Returns the leader after an error that it explains, which saves the client a Metadata request (KIP-951).
    fn current_leader(&self, entry: &Entry, code: ErrorCode) -> Option<LeaderIdAndEpoch> {
        let is_leader_error =
            matches!(code, ErrorCode::NOT_LEADER_OR_FOLLOWER | ErrorCode::FENCED_LEADER_EPOCH);
        let TopicKey::Id(topic) = entry.topic else { return None };
        if !is_leader_error || self.context.header.api_version < LEADER_FROM {
            return None;
        }
        let image = self.broker.image();
        let partition = image.partition(topic, entry.index)?;
        Some(LeaderIdAndEpoch { leader_id: partition.leader.0, leader_epoch: partition.leader_epoch.0 })
    }

    fn endpoints(&self, leaders: &BTreeSet<NodeId>) -> Vec<NodeEndpoint> {
        if leaders.is_empty() {
            return Vec::new();
        }
        let endpoints = self.broker.leader_endpoints(&self.context.connection, leaders);
        endpoints
            .map(|endpoint| NodeEndpoint {
                node_id: endpoint.id.0,
                host: endpoint.host,
                port: endpoint.port,
                rack: endpoint.rack,
            })
            .collect()
    }
}

/// Returns whether an incremental response includes a partition, whatever its offsets are.
fn has_content(found: &Found) -> bool {
    match found {
        Found::Nothing | Found::Delayed(_) => false,
        Found::Records(records) => !records.bytes.is_empty(),
        Found::Diverging(_) | Found::Preferred(_) | Found::Error(_) => true,
    }
}

pub(crate) fn error_data(partition_index: i32, error_code: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index,
        error_code,
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        aborted_transactions: None,
        records: Some(Piece::default()),
        ..PartitionData::default()
    }
}
