//! Allocates producer ids from AllocateProducerIds blocks, like Kafka's `RPCProducerIdManager`.
//!
//! Invariant: [`ProducerIds::take`] never returns the same producer id twice in one cluster.
//! AllocateProducerIds returns disjoint blocks, and a block is kept only in memory, so a restart abandons its
//! unused ids. `producer_ids_come_in_blocks_and_never_twice` tests the blocks, and the single-node simulator
//! checks that no pair of producer id and epoch is issued twice. If the metadata log was rolled back, the
//! blocks are disjoint only if the controller's clock was not set back too.
//!
//! Calls that find no free id wait in FIFO order for the next block. If AllocateProducerIds fails, all waiting calls
//! get its error.

use std::collections::VecDeque;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId, ProducerId};
use base::sync::Mutex;

use crate::controller_channel::{ControllerHandle, ProducerIdBlock};

type IdCallback = Box<dyn FnOnce(Result<ProducerId, ErrorCode>) + Send>;

/// A broker's producer id allocator, which also stores the broker epoch.
#[derive(Clone)]
pub struct ProducerIds {
    node: NodeId,
    controller: Arc<ControllerHandle>,
    allocator: Arc<Mutex<Allocator>>,
}

#[derive(Default)]
struct Allocator {
    block: Option<ProducerIdBlock>,
    waiting: VecDeque<IdCallback>,
    /// Whether a caller is already serving `waiting`, or has requested a block for it.
    is_serving: bool,
    /// The broker epoch, which the controller checks in AllocateProducerIds.
    epoch: BrokerEpoch,
}

impl ProducerIds {
    /// Creates an allocator without a block. The first request fetches one.
    pub fn new(node: NodeId, controller: Arc<ControllerHandle>) -> Self {
        Self { node, controller, allocator: Arc::default() }
    }

    /// Sets the broker epoch after registration.
    pub fn set_epoch(&self, epoch: BrokerEpoch) {
        self.allocator.lock().epoch = epoch;
    }

    /// Returns the broker epoch, or the default value before registration.
    pub fn epoch(&self) -> BrokerEpoch {
        self.allocator.lock().epoch
    }

    /// Discards a block with ids below `least`, which a restore has reserved.
    pub(crate) fn discard_below(&self, least: ProducerId) {
        self.allocator.lock().block.take_if(|block| block.first < least);
    }

    /// Calls `callback` with a new id, immediately or once AllocateProducerIds has returned a block.
    pub fn take(&self, callback: IdCallback) {
        let must_serve = {
            let mut allocator = self.allocator.lock();
            allocator.waiting.push_back(callback);
            !std::mem::replace(&mut allocator.is_serving, true)
        };
        if must_serve {
            self.serve();
        }
    }

    /// Serves the waiting requests. If the block runs out, requests another.
    fn serve(&self) {
        loop {
            let (callback, id) = {
                let mut allocator = self.allocator.lock();
                if allocator.waiting.is_empty() {
                    allocator.is_serving = false;
                    return;
                }
                let Some(id) = allocator.next() else { break };
                (allocator.waiting.pop_front().expect("it is not empty"), id)
            };
            callback(Ok(id));
        }

        // `is_serving` stays set until the block arrives, so that only one request for a block is in flight.
        let this = self.clone();
        let epoch = self.allocator.lock().epoch;
        self.controller.allocate_producer_ids(
            self.node,
            epoch,
            Box::new(move |result| this.on_block(result)),
        );
    }

    fn on_block(&self, result: Result<ProducerIdBlock, ErrorCode>) {
        match result {
            Ok(block) => {
                self.allocator.lock().block = Some(block);
                self.serve();
            }
            Err(code) => {
                let waiting = {
                    let mut allocator = self.allocator.lock();
                    allocator.is_serving = false;
                    std::mem::take(&mut allocator.waiting)
                };
                for callback in waiting {
                    callback(Err(code));
                }
            }
        }
    }
}

impl Allocator {
    fn next(&mut self) -> Option<ProducerId> {
        let block = self.block.as_mut()?;
        if block.length == 0 {
            return None;
        }
        let id = block.first;
        block.first = ProducerId(id.0 + 1);
        block.length -= 1;
        Some(id)
    }
}
