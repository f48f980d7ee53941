//! Writes a transaction's commit or abort markers to its partitions, like Kafka's
//! `TransactionMarkerChannelManager`.
//!
//! ```text
//!  WriteMarkers ─┬─► local leaders ─► shards (__consumer_offsets: through the group coordinator)
//!                └─► one WriteTxnMarkers per remote leader          … all completed ─► MarkersWritten
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{NodeId, PartitionIndex};
use base::time::Now;
use groups::OFFSETS_TOPIC;
use machine::Marker;
use metadata::image::Topic;
use protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
};
use protocol::request::{Request, Response};
use replication::acks::Acks;
use transactions::{Ending, TRANSACTION_VERSION_2, TopicPartition, TransactionRequest, WriteMarkers};

use crate::broker::Broker;
use crate::coordinator_runtime::{Event, marker_batch};
use crate::gather::{Part, gather};
use crate::inter_broker_requests::InterBrokerRequest;
use crate::shard::{Append, Appender, MarkerPart, OnWritten, Op, ShardOps};

/// Writes markers to the partitions that still lack one, and then reports the successful ones to the
/// coordinator of partition `coordinator`.
pub(super) fn write(
    broker: &Arc<Broker>,
    coordinator: PartitionIndex,
    WriteMarkers { id, ending }: WriteMarkers,
    now: Now,
) {
    let remaining: Vec<TopicPartition> = ending.missing_partitions.iter().cloned().collect();
    let (marker, owner) = (marker_of(&ending), broker.clone());
    let (partitions, producer, coordinator_epoch) =
        (remaining.clone(), ending.producer, ending.coordinator_epoch);

    // A dropped part counts as not written.
    let fallback = remaining.iter().map(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER).collect();
    let parts = gather(fallback, move |codes: Vec<ErrorCode>| {
        // A partition that has seen a newer coordinator epoch shows that another coordinator has taken over.
        let fenced = codes.contains(&ErrorCode::TRANSACTION_COORDINATOR_FENCED);

        // INVALID_PRODUCER_EPOCH means that a partition already has a later transaction of the producer, and needs no
        // marker.
        let is_overtaken = codes.contains(&ErrorCode::INVALID_PRODUCER_EPOCH);
        let written = partitions.into_iter().zip(codes).filter(|(_, code)| is_done(*code));
        let done = written.map(|(partition, _)| partition).collect();
        let operation = TransactionRequest::MarkersWritten {
            id,
            producer,
            coordinator_epoch,
            done,
            fenced,
            is_overtaken,
        };
        owner.transactions().queue.submit_one(Event::Decide(coordinator, operation, Box::new(|_| {})));
    });

    let image = broker.image();
    let mut by_leader: BTreeMap<NodeId, Vec<(TopicPartition, Part<ErrorCode>)>> = BTreeMap::new();
    let mut ops = ShardOps::default();
    for (partition, part) in remaining.into_iter().zip(parts) {
        let topic = image.topic_by_name(&partition.0);
        let found = topic.and_then(|topic| Some((topic, topic.partition(PartitionIndex(partition.1))?)));
        match found {
            // The partition was deleted and needs no marker.
            None => part.complete(ErrorCode::NONE),
            Some((topic, found)) if found.leader == broker.node() => {
                let on_written = Box::new(|code| part.complete(code));
                write_marker_locally(broker, topic, partition.1, marker, now, on_written, &mut ops);
            }
            Some((_, found)) if found.leader == NodeId::NONE => {
                part.complete(ErrorCode::LEADER_NOT_AVAILABLE)
            }
            Some((_, found)) => by_leader.entry(found.leader).or_default().push((partition, part)),
        }
    }

    ops.submit();
    for (node, partitions) in by_leader {
        send_markers(broker, node, &ending, partitions);
    }
}

/// Appends a marker to a partition that this broker is expected to lead.
pub(crate) fn write_marker_locally(
    broker: &Broker,
    topic: &Topic,
    index: i32,
    marker: Marker,
    now: Now,
    on_written: OnWritten,
    ops: &mut ShardOps,
) {
    let index = PartitionIndex(index);
    if *topic.name == *OFFSETS_TOPIC {
        return broker.groups().end_transaction(index, marker, on_written);
    }
    match broker.led(topic.id, index) {
        Ok(handle) => {
            let (slot, batch) = (handle.slot, marker_batch(&marker, now.wall));
            let appender = Appender::Marker(MarkerPart { marker, on_written });
            ops.push(&handle.shard, Op::Append(Append { slot, batch, acks: Acks::All, appender }));
        }
        Err(code) => on_written(code),
    }
}

fn marker_of(ending: &Ending) -> Marker {
    Marker {
        producer: ending.producer,
        coordinator_epoch: ending.coordinator_epoch,
        committed: ending.committed,
        is_epoch_new: ending.version >= TRANSACTION_VERSION_2,
    }
}

/// Sends one WriteTxnMarkers to `node`, and completes each partition's part with its error code. A part that gets no
/// result is dropped, and so counts as not written.
fn send_markers(
    broker: &Broker,
    node: NodeId,
    ending: &Ending,
    partitions: Vec<(TopicPartition, Part<ErrorCode>)>,
) {
    let mut topics: Vec<WritableTxnMarkerTopic> = Vec::new();
    for ((topic, index), _) in &partitions {
        match topics.last_mut().filter(|last| *last.name == **topic) {
            Some(last) => last.partition_indexes.push(*index),
            None => topics
                .push(WritableTxnMarkerTopic { name: topic.to_string(), partition_indexes: vec![*index] }),
        }
    }

    let marker = WritableTxnMarker {
        producer_id: ending.producer.id.0,
        producer_epoch: ending.producer.epoch.0,
        transaction_result: ending.committed,
        topics,
        coordinator_epoch: ending.coordinator_epoch,
        transaction_version: ending.version as i8,
    };
    let request = Request::WriteTxnMarkers(WriteTxnMarkersRequest { markers: vec![marker] });

    let on_response = Box::new(move |result: Result<Response, _>| {
        let Ok(Response::WriteTxnMarkers(response)) = result else { return };
        let topics = response.markers.iter().flat_map(|marker| &marker.topics);
        let codes: BTreeMap<(&str, i32), ErrorCode> = topics
            .flat_map(|topic| {
                let partitions = topic.partitions.iter();
                partitions
                    .map(|partition| ((topic.name.as_str(), partition.partition_index), partition.error_code))
            })
            .collect();
        for ((topic, index), part) in partitions {
            if let Some(code) = codes.get(&(&*topic, index)) {
                part.complete(*code);
            }
        }
    });
    broker.inter_broker_requests().submit_one(InterBrokerRequest { node, request, on_response });
}

/// Returns whether the partition needs no retry. Logs in an old message format cannot hold markers, and need
/// none.
fn is_done(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NONE | ErrorCode::UNSUPPORTED_FOR_MESSAGE_FORMAT | ErrorCode::INVALID_PRODUCER_EPOCH
    )
}
