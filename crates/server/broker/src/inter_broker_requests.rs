//! Requests from this broker to other brokers, such as a partition's leader or a transaction's coordinator.
//!
//! The runtime (`node::metadata_loop`) drains the queue, sends the requests, and calls each callback once.

use base::error_code::ErrorCode;
use base::ids::{NodeId, PartitionIndex, TopicId};
use bytes::Bytes;
use net::peer::ResponseCallback;
use protocol::messages::produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData};
use protocol::request::{Request, Response};
use replication::acks::Acks;

use crate::broker::Broker;
use crate::mpsc_queue::Queue;
use crate::shard::{Append, Appender, OnWritten, Op};

const CLIENT_ID_PREFIX: &str = "ottla-";
const WRITE_TIMEOUT_MS: i32 = 10_000;

/// A request to another broker.
pub struct InterBrokerRequest {
    /// The destination broker.
    pub node: NodeId,
    /// The request.
    pub request: Request,
    /// The callback for the response.
    pub on_response: ResponseCallback,
}

/// The queue of requests to other brokers.
pub type InterBrokerRequestQueue = Queue<InterBrokerRequest>;

/// Returns the client id with which `node` sends requests.
pub fn client_id(node: NodeId) -> String {
    format!("{CLIENT_ID_PREFIX}{node}")
}

/// The inverse of [`client_id`].
pub(crate) fn node_of_client_id(client_id: &str) -> Option<NodeId> {
    client_id.strip_prefix(CLIENT_ID_PREFIX)?.parse().ok().map(NodeId)
}

/// Appends a batch with `acks=all` on the broker's own behalf, locally or on the partition's leader. `on_written` gets
/// the result's error code, or LEADER_NOT_AVAILABLE if the leader does not respond.
pub(crate) fn produce(
    broker: &Broker,
    (id, name): (TopicId, String),
    partition: PartitionIndex,
    batch: Bytes,
    on_written: OnWritten,
) {
    let leader = broker.image().partition(id, partition).map_or(NodeId::NONE, |partition| partition.leader);
    if leader == broker.node() {
        return match broker.led(id, partition) {
            Ok(handle) => handle.shard.submit_one(Op::Append(Append {
                slot: handle.slot,
                batch,
                acks: Acks::All,
                appender: Appender::Broker(on_written),
            })),
            Err(code) => on_written(code),
        };
    }

    let partition_data = vec![PartitionProduceData { index: partition.0, records: Some(batch.into()) }];
    let topic_data = vec![TopicProduceData { name, topic_id: id.0, partition_data }];
    let request = Request::Produce(ProduceRequest {
        transactional_id: None,
        acks: -1,
        timeout_ms: WRITE_TIMEOUT_MS,
        topic_data,
    });

    let on_response = Box::new(|response| {
        let Ok(Response::Produce(response)) = response else {
            return on_written(ErrorCode::LEADER_NOT_AVAILABLE);
        };
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
        on_written(
            partitions.next().map_or(ErrorCode::UNKNOWN_SERVER_ERROR, |partition| partition.error_code),
        );
    });
    broker.inter_broker_requests().submit_one(InterBrokerRequest { node: leader, request, on_response });
}
