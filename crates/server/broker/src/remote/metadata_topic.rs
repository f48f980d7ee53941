//! Reads and writes `__remote_log_metadata`, on this broker or on the partition's leader.
//!
//! A catch-up reads to the offset that ListOffsets returned, which is never below one that an earlier leader
//! committed (KIP-207). The catalog then has every remote segment whose local copy this broker has ever
//! deleted.

use std::sync::Arc;

use base::config::tiered_storage::METADATA_TOPIC;
use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use bytes::Bytes;
use futures_channel::oneshot;
use protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use protocol::remote_log_record::RemoteLogRecord;
use protocol::request::{Request, Response};
use storage::remote::RemoteSegment;
use wire::batch::Batch;
use wire::builder::BatchBuilder;
use wire::compress::{Compression, Decompressors};
use wire::output::Output;
use wire::record::Records;

use super::metadata_cache::{self, SegmentState, metadata_partition};
use super::{Context, Failure};
use crate::inter_broker_requests::{self, InterBrokerRequest};
use crate::offset_lookup::{self, EARLIEST, LATEST};
use crate::partition::TopicIdPartition;

const READ_BYTES: i32 = 1 << 20;
/// The size at which a batch of records is written, far below the default `max.message.bytes`.
const BATCH_BYTES: usize = 256 << 10;
const DECOMPRESSED_MAX: usize = 64 << 20;

/// A partition with its leader and leader epoch.
#[derive(Clone, Copy)]
pub(super) struct PartitionLeader<'a> {
    pub(super) topic: &'a str,
    pub(super) index: PartitionIndex,
    pub(super) leader: NodeId,
    pub(super) epoch: LeaderEpoch,
}

impl Context {
    /// Returns the id and partition count of the metadata topic. Starts its creation if it is missing.
    pub(super) fn metadata_shape(&self) -> Result<(TopicId, usize), Failure> {
        let Some(shape) =
            self.broker.image().topic_by_name(METADATA_TOPIC).map(|topic| (topic.id, topic.partitions.len()))
        else {
            self.broker.create_missing_topics([METADATA_TOPIC.to_owned()].into());
            return Err(self
                .broker
                .auto_creation()
                .failure(METADATA_TOPIC)
                .map_or(Failure::Obsolete, Failure::Metadata));
        };
        self.tiers.catalog.lock().set_shape(shape);
        Ok(shape)
    }

    /// Reads the metadata partition that lists `partition`'s segments to its end.
    pub(super) async fn catch_up_on(&self, partition: TopicIdPartition) -> Result<(), Failure> {
        self.catch_up(metadata_partition(partition, self.metadata_shape()?.1)).await
    }

    /// Reads a partition of the metadata topic to its end, and applies its records to the catalog, the in-memory list
    /// of segments. Only one task reads a partition at a time.
    pub(super) async fn catch_up(&self, index: PartitionIndex) -> Result<(), Failure> {
        let readers = self.limits.metadata_reads.lock().entry(index).or_default().clone();
        let _permit = readers.acquire(1).await;

        // The shape is the topic's id and partition count. If the catalog's shape changes meanwhile, this read is
        // obsolete.
        let shape = self.metadata_shape()?;
        let source = self.metadata_leader(shape.0, index)?;
        let end = self.list_offset(source, LATEST).await?;

        let mut next = self.tiers.catalog.lock().next_offset(index);
        if next > end {
            tracing::warn!(partition = %index, "{METADATA_TOPIC} was truncated; reading it again");
            self.tiers.catalog.lock().reset(index);
            next = Offset::ZERO;
        }

        // A first read begins at the partition's log start offset, which may be above 0.
        if next == Offset::ZERO && next < end {
            next = self.list_offset(source, EARLIEST).await?;
        }

        while next < end {
            let fetched = self.fetch(source, shape.0, next).await;
            let mut catalog = self.tiers.catalog.lock();

            // After OFFSET_OUT_OF_RANGE, the reset makes the next catch-up begin at the start of the partition. This
            // one fails below.
            if matches!(&fetched, Err(code) if *code == ErrorCode::OFFSET_OUT_OF_RANGE) {
                catalog.reset(index);
            }
            let records = decode(fetched?, &mut next)?;
            if !catalog.has_shape(shape) {
                return Err(Failure::Obsolete);
            }
            for record in &records {
                catalog.apply(record);
            }
            catalog.set_next_offset(index, next);
        }

        let mut catalog = self.tiers.catalog.lock();
        catalog.has_shape(shape).then(|| catalog.set_loaded(index)).ok_or(Failure::Obsolete)
    }

    /// Writes records that move segments of one partition through `states`, and then replays them.
    pub(super) async fn record(
        &self,
        segments: &[Arc<RemoteSegment>],
        states: &[SegmentState],
    ) -> Result<(), Failure> {
        let Some(first) = segments.first() else { return Ok(()) };
        let (id, count) = self.metadata_shape()?;
        let index = metadata_partition((first.partition.topic_id, first.partition.index), count);

        let mut segments = segments.iter().peekable();
        while segments.peek().is_some() {
            let (mut batch, now) = (BatchBuilder::new(Compression::None), self.now());
            while let Some(segment) = segments.next_if(|_| batch.uncompressed_size() < BATCH_BYTES) {
                for state in states {
                    let mut value = Output::with_capacity(128);

                    // The argument 0 is the version of the record's format.
                    metadata_cache::record(segment, *state, self.broker.node(), now.wall)
                        .encode(0, &mut value)
                        .map_err(|error| Failure::Metadata(error.to_string()))?;
                    batch.append(
                        now.wall.0,
                        None,
                        Some(&value.to_bytes().expect("it has no file ranges")),
                        &[],
                    );
                }
            }

            let (sender, receiver) = oneshot::channel();
            inter_broker_requests::produce(
                &self.broker,
                (id, METADATA_TOPIC.to_owned()),
                index,
                batch.finish(),
                Box::new(|code| _ = sender.send(code)),
            );
            let deadline = now.mono.plus_ms(self.broker.config().request_timeout_ms.into());
            let code = self.clock.until(deadline, receiver).await.and_then(Result::ok);
            check(code.unwrap_or(ErrorCode::REQUEST_TIMED_OUT))?;
        }
        self.catch_up(index).await
    }

    /// Returns the end offset of a partition of the metadata topic.
    pub(super) async fn metadata_end(&self, id: TopicId, index: PartitionIndex) -> Result<Offset, Failure> {
        Ok(self.list_offset(self.metadata_leader(id, index)?, LATEST).await?)
    }

    /// Sends a request to another broker.
    pub(super) async fn send_request(&self, node: NodeId, request: Request) -> Result<Response, ErrorCode> {
        let (sender, receiver) = oneshot::channel();
        self.broker.inter_broker_requests().submit_one(InterBrokerRequest {
            node,
            request,
            on_response: Box::new(|response| _ = sender.send(response)),
        });
        receiver.await.ok().and_then(Result::ok).ok_or(ErrorCode::NETWORK_EXCEPTION)
    }

    /// Gets one of ListOffsets' special offsets from a partition's leader.
    pub(super) async fn list_offset(
        &self,
        source: PartitionLeader<'_>,
        timestamp: i64,
    ) -> Result<Offset, ErrorCode> {
        let partition = ListOffsetsPartition {
            partition_index: source.index.0,
            current_leader_epoch: source.epoch.0,
            timestamp,
        };
        let topics =
            vec![ListOffsetsTopic { name: source.topic.to_owned(), partitions: vec![partition.clone()] }];

        // Replica id -1 asks as a consumer, and `i16::MAX` as the newest version of ListOffsets.
        let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };

        if source.leader == self.broker.node() {
            let found = offset_lookup::lookup(&self.broker, i16::MAX, &request, source.topic, &partition)?;
            return found.map(|found| found.offset).ok_or(ErrorCode::OFFSET_NOT_AVAILABLE);
        }
        let Response::ListOffsets(response) =
            self.send_request(source.leader, Request::ListOffsets(request)).await?
        else {
            return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        };
        let found = response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .next()
            .ok_or(ErrorCode::UNKNOWN_SERVER_ERROR)?;
        check(found.error_code)
            .and((found.offset >= 0).then_some(Offset(found.offset)).ok_or(ErrorCode::OFFSET_NOT_AVAILABLE))
    }

    fn metadata_leader(
        &self,
        id: TopicId,
        index: PartitionIndex,
    ) -> Result<PartitionLeader<'static>, ErrorCode> {
        let image = self.broker.image();
        let partition = image
            .partition(id, index)
            .filter(|partition| partition.leader != NodeId::NONE)
            .ok_or(ErrorCode::LEADER_NOT_AVAILABLE)?;
        Ok(PartitionLeader {
            topic: METADATA_TOPIC,
            index,
            leader: partition.leader,
            epoch: partition.leader_epoch,
        })
    }

    /// Reads batches of the metadata topic, which has this `id`, from offset `from`, locally or from the partition's
    /// leader.
    async fn fetch(
        &self,
        source: PartitionLeader<'_>,
        id: TopicId,
        from: Offset,
    ) -> Result<Bytes, ErrorCode> {
        let records = if source.leader == self.broker.node() {
            // This yields, because a long load must not keep other tasks waiting.
            self.clock.sleep_ms(0).await;
            let shared = self.broker.led(id, source.index)?.shared;

            // With `true`, the first batch is read even if it is larger than the limit.
            match shared.reader().read(from, shared.reader().ends().high_watermark, READ_BYTES as usize, true)
            {
                Ok(read) => read.records,
                Err(storage::read::ReadError::OffsetOutOfRange { .. }) => {
                    return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
                }
                Err(storage::read::ReadError::Storage(error)) => return Err(shared.read_failed(&error)),
            }
        } else {
            let partition = FetchPartition {
                partition: source.index.0,
                current_leader_epoch: source.epoch.0,
                fetch_offset: from.0,
                partition_max_bytes: READ_BYTES,
                ..Default::default()
            };
            let topics = vec![FetchTopic {
                topic: source.topic.to_owned(),
                topic_id: id.0,
                partitions: vec![partition],
            }];
            let request = FetchRequest {
                max_wait_ms: 0,
                min_bytes: 0,
                max_bytes: READ_BYTES,
                topics,
                ..Default::default()
            };

            let Response::Fetch(response) = self.send_request(source.leader, Request::Fetch(request)).await?
            else {
                return Err(ErrorCode::UNKNOWN_SERVER_ERROR);
            };
            check(response.error_code)?;

            // A throttled response has no partitions.
            let found = response
                .responses
                .into_iter()
                .flat_map(|topic| topic.partitions)
                .next()
                .ok_or(ErrorCode::THROTTLING_QUOTA_EXCEEDED)?;
            check(found.error_code)?;
            found.records
        };
        records.unwrap_or_default().to_bytes().map_err(|_| ErrorCode::KAFKA_STORAGE_ERROR)
    }
}

pub(super) fn check(code: ErrorCode) -> Result<(), ErrorCode> {
    if code == ErrorCode::NONE { Ok(()) } else { Err(code) }
}

/// Decodes the records from offset `next` on, and advances `next`.
fn decode(mut bytes: Bytes, next: &mut Offset) -> Result<Vec<RemoteLogRecord>, Failure> {
    let (from, mut decoded, mut decompressors) = (*next, Vec::new(), Decompressors::new());
    while let Ok(batch) = Batch::parse(&bytes) {
        let (size, end, is_control) = (batch.size(), batch.next_offset(), batch.attributes().is_control());
        let corrupt = || Failure::Metadata(format!("the batch before offset {end} is corrupt"));
        if !batch.is_crc_valid() {
            return Err(corrupt());
        }

        let batch = bytes.split_to(size);
        for record in Records::new(&batch, &mut decompressors, DECOMPRESSED_MAX).map_err(|_| corrupt())? {
            let record = record.map_err(|_| corrupt())?;
            match record.value.filter(|_| !is_control && record.offset >= from).map(RemoteLogRecord::decode) {
                Some(Ok((record, _))) => decoded.push(record),
                Some(Err(error)) => {
                    tracing::warn!(offset = %record.offset, %error, "skipping an unreadable record of {METADATA_TOPIC}")
                }
                None => {}
            }
        }
        *next = end.max(*next);
    }
    if *next > from { Ok(decoded) } else { Err(Failure::Metadata(format!("no batch at offset {from}"))) }
}
