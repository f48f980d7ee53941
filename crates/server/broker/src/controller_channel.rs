//! The queue from the broker to the controller. Every metadata change that a broker requests goes through it.
//!
//! The runtime (`node::metadata_loop`) drains the queue and passes each request to this node's controller, or forwards
//! it to the active one. The runtime calls each submission's callback once, in any order.

use std::sync::atomic::{AtomicI32, Ordering};
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId, ProducerId};
use base::sync::{Mutex, MutexGuard};
use metadata::controller::{ControllerReply, ControllerRequest, ControllerRequestBody};
use metadata::node::ResponseCallback;
use protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use quorum::InboundRequest;

/// The controller's reply, or an error for the whole request, such as NOT_CONTROLLER.
pub type ControllerResponse = Result<ControllerReply, ErrorCode>;

/// The callback for a [`ControllerResponse`].
pub type OnReply = Box<dyn FnOnce(ControllerResponse) + Send>;

/// An event for the controller, with its callback. Callbacks run on the controller's thread.
pub enum Submission {
    /// A request for the active controller, forwarded if that is another node.
    Active(ControllerRequest, OnReply),
    /// A request for this node's controller, which fails with NOT_CONTROLLER if it is not active.
    Local(ControllerRequest, OnReply),
    /// The heartbeat connection of this broker and broker epoch has closed.
    Silent(NodeId, BrokerEpoch),
    /// A KRaft request from another replica of the metadata log: Fetch, FetchSnapshot, Vote, BeginQuorumEpoch
    /// or EndQuorumEpoch.
    Replica(InboundRequest, ResponseCallback),
}

/// A range of producer ids that the controller allocated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first id.
    pub first: ProducerId,
    /// The number of ids.
    pub length: i32,
}

/// The queue to the controller.
pub struct ControllerHandle {
    waker: Waker,
    /// The last known active controller.
    active: AtomicI32,
    last_heartbeat: Mutex<Option<base::time::MonoTime>>,
    queue: Mutex<Vec<Submission>>,
}

impl ControllerHandle {
    /// Creates an empty queue. `waker` wakes the thread that drains it.
    pub fn new(waker: Waker) -> Self {
        Self {
            waker,
            active: AtomicI32::new(NodeId::NONE.0),
            last_heartbeat: Mutex::default(),
            queue: Mutex::default(),
        }
    }

    /// Returns when a controller last accepted a heartbeat from this broker.
    pub(crate) fn last_heartbeat(&self) -> base::sync::MutexGuard<'_, Option<base::time::MonoTime>> {
        self.last_heartbeat.lock()
    }

    /// Returns the active controller, or [`NodeId::NONE`] if it is unknown.
    pub fn active(&self) -> NodeId {
        NodeId(self.active.load(Ordering::Acquire))
    }

    /// Sets the active controller.
    pub fn set_active(&self, node: NodeId) {
        self.active.store(node.0, Ordering::Release);
    }

    /// Returns the waker of the thread that drains the queue.
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Submits a request to the active controller.
    pub fn submit(&self, request: ControllerRequest, on_reply: OnReply) {
        self.push(Submission::Active(request, on_reply));
    }

    /// Enqueues a submission and wakes the draining thread.
    pub fn push(&self, submission: Submission) {
        self.queue().push(submission);
        self.waker.wake_by_ref();
    }

    /// Removes and returns all submissions, in order.
    pub fn drain(&self) -> Vec<Submission> {
        std::mem::take(&mut self.queue())
    }

    /// Requests a block of producer ids (AllocateProducerIds).
    pub(crate) fn allocate_producer_ids(
        &self,
        node: NodeId,
        epoch: BrokerEpoch,
        on_block: Box<dyn FnOnce(Result<ProducerIdBlock, ErrorCode>) + Send>,
    ) {
        let on_reply = Box::new(move |result: ControllerResponse| {
            on_block(match result {
                Ok(ControllerReply::AllocateProducerIds(response))
                    if response.error_code == ErrorCode::NONE =>
                {
                    Ok(ProducerIdBlock {
                        first: ProducerId(response.producer_id_start),
                        length: response.producer_id_len,
                    })
                }
                // Clients retry this error; the controller's own error would mean nothing to them.
                _ => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            });
        });

        let request = AllocateProducerIdsRequest { broker_id: node.0, broker_epoch: epoch.0 };
        self.submit(
            ControllerRequest::internal(ControllerRequestBody::AllocateProducerIds(request)),
            on_reply,
        );
    }

    fn queue(&self) -> MutexGuard<'_, Vec<Submission>> {
        self.queue.lock()
    }
}

/// Returns a submission that gets the metadata log's high watermark from the active controller.
pub fn describe_high_watermark(then: impl FnOnce(Option<base::ids::Offset>) + Send + 'static) -> Submission {
    use protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
    let topics = vec![TopicData {
        topic_name: quorum::fetch_messages::TOPIC.to_owned(),
        partitions: vec![PartitionData { partition_index: 0 }],
    }];

    let on_reply = move |result: ControllerResponse| {
        let Ok(ControllerReply::DescribeQuorum(described)) = result else { return then(None) };
        then(
            described
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .next()
                .map(|partition| base::ids::Offset(partition.high_watermark)),
        );
    };
    Submission::Active(
        ControllerRequest::internal(ControllerRequestBody::DescribeQuorum(DescribeQuorumRequest { topics })),
        Box::new(on_reply),
    )
}
