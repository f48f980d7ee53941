//! WriteTxnMarkers: appends commit or abort markers to partitions that this broker leads. The sender is a
//! remote transaction coordinator, or an operator aborting a hanging transaction.
//!
//! From version 2 on, each marker carries its transaction version. With transaction version 2, the marker has
//! a bumped producer epoch.

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId};
use machine::{Marker, Producer};
use net::session::Close;
use protocol::messages::write_txn_markers_request::{WritableTxnMarker, WriteTxnMarkersRequest};
use protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};
use transactions::TRANSACTION_VERSION_2;

use crate::gather::gather;
use crate::handler_context::Call;
use crate::shard::ShardOps;
use crate::transactions::markers::write_marker_locally;

pub(crate) fn handle(mut call: Call<'_>) -> Result<(), Close> {
    let request: WriteTxnMarkersRequest = call.decode()?;
    let image = call.broker.image();
    let mut requested = Vec::new();
    for marker in &request.markers {
        for topic in &marker.topics {
            requested
                .extend(topic.partition_indexes.iter().map(|index| (marker_of(marker), &topic.name, *index)));
        }
    }

    let markers = request.markers.clone();
    let finish = call.respond_later(move |codes: Vec<ErrorCode>| respond(&markers, codes));
    let parts = gather(requested.iter().map(|_| ErrorCode::NOT_LEADER_OR_FOLLOWER).collect(), finish);

    let mut ops = ShardOps::default();
    for ((marker, topic, index), part) in requested.into_iter().zip(parts) {
        let topic = image.topic_by_name(topic);
        match topic.filter(|topic| topic.has_partition(base::ids::PartitionIndex(index))) {
            Some(topic) => {
                let on_written = Box::new(|code| part.complete(code));
                write_marker_locally(call.broker, topic, index, marker, call.now, on_written, &mut ops);
            }
            None => part.complete(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
        }
    }
    ops.submit();
    Ok(())
}

fn marker_of(marker: &WritableTxnMarker) -> Marker {
    Marker {
        producer: Producer {
            id: ProducerId(marker.producer_id),
            epoch: ProducerEpoch(marker.producer_epoch),
        },
        coordinator_epoch: marker.coordinator_epoch,
        committed: marker.transaction_result,
        is_epoch_new: i16::from(marker.transaction_version) >= TRANSACTION_VERSION_2,
    }
}

/// Builds the response from `codes`, which are in request order.
pub(super) fn respond(
    markers: &[WritableTxnMarker],
    codes: impl IntoIterator<Item = ErrorCode>,
) -> WriteTxnMarkersResponse {
    let mut codes = codes.into_iter();
    let mut partition = |index: &i32| WritableTxnMarkerPartitionResult {
        partition_index: *index,
        error_code: codes.next().unwrap_or(ErrorCode::UNKNOWN_SERVER_ERROR),
    };
    let mut results = Vec::new();
    for marker in markers {
        let topics = marker.topics.iter().map(|topic| WritableTxnMarkerTopicResult {
            name: topic.name.clone(),
            partitions: topic.partition_indexes.iter().map(&mut partition).collect(),
        });
        results.push(WritableTxnMarkerResult { producer_id: marker.producer_id, topics: topics.collect() });
    }
    WriteTxnMarkersResponse { markers: results }
}
