//! The one way from a broker to the active controller, and into a controller that others ask.
//!
//! Whoever drives the queue carries a request to the controller of this node or, when another one is active, to that
//! (`node::metadata`). Nothing in a broker changes metadata but through here. Invariant: each submission is answered once, in
//! any order.

use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId, ProducerId};
use metadata::controller::{ControllerReply, ControllerRequest, ControllerVerb};
use metadata::node::OnAnswer;
use protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use quorum::Asked;

/// A controller's answer, or the error that stands for the whole request, such as NOT_CONTROLLER.
pub type Answer = Result<ControllerReply, ErrorCode>;

/// What happens with an answer.
pub type OnReply = Box<dyn FnOnce(Answer) + Send>;

/// Something for a controller, and what to do with its answer. The answer comes on the controller's thread.
pub enum Submission {
    /// Something to decide, for the active controller wherever it is.
    Active(ControllerRequest, OnReply),
    /// The same for the controller of this node: NOT_CONTROLLER when another one is active.
    Here(ControllerRequest, OnReply),
    /// The connection is gone by which this process of a broker was heard.
    Silent(NodeId, BrokerEpoch),
    /// Another replica of the metadata log asks for what it holds.
    Replica(Asked, OnAnswer),
}

/// Producer ids from `first`, `length` of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdBlock {
    /// The first one.
    pub first: ProducerId,
    /// How many there are.
    pub length: i32,
}

/// The queue to the controller.
pub struct ControllerHandle {
    waker: Waker,
    /// The active controller, as far as it is known.
    active: AtomicI32,
    last_heartbeat: Mutex<Option<base::time::MonoTime>>,
    queue: Mutex<Vec<Submission>>,
}

impl ControllerHandle {
    /// A queue to the controller that `waker` wakes.
    pub fn new(waker: Waker) -> Self {
        Self {
            waker,
            active: AtomicI32::new(NodeId::NONE.0),
            last_heartbeat: Mutex::default(),
            queue: Mutex::default(),
        }
    }

    /// When a controller last accepted a heartbeat of this broker.
    pub(crate) fn last_heartbeat(&self) -> std::sync::MutexGuard<'_, Option<base::time::MonoTime>> {
        self.last_heartbeat.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The active controller; [`NodeId::NONE`] while it is not known.
    pub fn active(&self) -> NodeId {
        NodeId(self.active.load(Ordering::Acquire))
    }

    /// Another controller is active.
    pub fn set_active(&self, node: NodeId) {
        self.active.store(node.0, Ordering::Release);
    }

    /// Wakes whoever drives the controller.
    pub fn waker(&self) -> Waker {
        self.waker.clone()
    }

    /// Asks the active controller.
    pub fn submit(&self, request: ControllerRequest, on_reply: OnReply) {
        self.push(Submission::Active(request, on_reply));
    }

    /// Asks a controller.
    pub fn push(&self, submission: Submission) {
        self.queue().push(submission);
        self.waker.wake_by_ref();
    }

    /// Takes what was submitted since, in order. Called by whoever drives the controller.
    pub fn drain(&self) -> Vec<Submission> {
        std::mem::take(&mut self.queue())
    }

    /// Asks for a block of producer ids.
    pub(crate) fn allocate_producer_ids(
        &self,
        node: NodeId,
        epoch: BrokerEpoch,
        on_block: Box<dyn FnOnce(Result<ProducerIdBlock, ErrorCode>) + Send>,
    ) {
        let on_reply = Box::new(move |answer: Answer| {
            on_block(match answer {
                Ok(ControllerReply::AllocateProducerIds(response))
                    if response.error_code == ErrorCode::NONE =>
                {
                    Ok(ProducerIdBlock {
                        first: ProducerId(response.producer_id_start),
                        length: response.producer_id_len,
                    })
                }
                // The client retries this one; what is wrong at the controller is not its affair.
                _ => Err(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            });
        });
        let request = AllocateProducerIdsRequest { broker_id: node.0, broker_epoch: epoch.0 };
        self.submit(ControllerRequest::internal(ControllerVerb::AllocateProducerIds(request)), on_reply);
    }

    fn queue(&self) -> MutexGuard<'_, Vec<Submission>> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Asks the active controller for the high watermark of the metadata log.
pub fn describe_high_watermark(then: impl FnOnce(Option<base::ids::Offset>) + Send + 'static) -> Submission {
    use protocol::messages::describe_quorum_request::{DescribeQuorumRequest, PartitionData, TopicData};
    let topics = vec![TopicData {
        topic_name: quorum::fetch::TOPIC.to_owned(),
        partitions: vec![PartitionData { partition_index: 0 }],
    }];
    let on_reply = move |answer: Answer| {
        let Ok(ControllerReply::DescribeQuorum(described)) = answer else { return then(None) };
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
        ControllerRequest::internal(ControllerVerb::DescribeQuorum(DescribeQuorumRequest { topics })),
        Box::new(on_reply),
    )
}
