//! Allocates producer ids from blocks that the controller grants, like Kafka's `RPCProducerIdManager`.
//!
//! Invariant: no id is issued twice. Requests that arrive while a block is being fetched wait in FIFO order.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId, ProducerId};

use crate::controller::{ControllerHandle, ProducerIdBlock};

type Taker = Box<dyn FnOnce(Result<ProducerId, ErrorCode>) + Send>;

/// A broker's producer id allocator. It also stores the broker epoch.
#[derive(Clone)]
pub struct ProducerIds {
    node: NodeId,
    controller: Arc<ControllerHandle>,
    supply: Arc<Mutex<Supply>>,
}

#[derive(Default)]
struct Supply {
    block: Option<ProducerIdBlock>,
    takers: VecDeque<Taker>,
    asked: bool,
    /// The broker epoch, which the controller checks in AllocateProducerIds.
    epoch: BrokerEpoch,
}

impl ProducerIds {
    /// Creates an allocator without a block. The first request fetches one.
    pub fn new(node: NodeId, controller: Arc<ControllerHandle>) -> Self {
        Self { node, controller, supply: Arc::default() }
    }

    /// Sets the broker epoch after registration.
    pub fn set_epoch(&self, epoch: BrokerEpoch) {
        supply(&self.supply).epoch = epoch;
    }

    /// Returns the broker epoch, or the default value before registration.
    pub fn epoch(&self) -> BrokerEpoch {
        supply(&self.supply).epoch
    }

    /// Discards a block with ids below `least`, which a restore has reserved.
    pub(crate) fn discard_below(&self, least: ProducerId) {
        supply(&self.supply).block.take_if(|block| block.first < least);
    }

    /// Calls `taker` with a new id, immediately or once the controller has granted a block.
    pub fn take(&self, taker: Taker) {
        let ask = {
            let mut supply = supply(&self.supply);
            supply.takers.push_back(taker);
            !std::mem::replace(&mut supply.asked, true)
        };
        if ask {
            self.serve();
        }
    }

    /// Serves the waiting requests. If the block runs out, requests another.
    fn serve(&self) {
        loop {
            let (taker, id) = {
                let mut supply = supply(&self.supply);
                if supply.takers.is_empty() {
                    supply.asked = false;
                    return;
                }
                let Some(id) = supply.next() else { break };
                (supply.takers.pop_front().expect("it is not empty"), id)
            };
            taker(Ok(id));
        }
        let again = self.clone();
        let epoch = supply(&self.supply).epoch;
        self.controller.allocate_producer_ids(
            self.node,
            epoch,
            Box::new(move |answer| again.on_block(answer)),
        );
    }

    fn on_block(&self, answer: Result<ProducerIdBlock, ErrorCode>) {
        match answer {
            Ok(block) => {
                supply(&self.supply).block = Some(block);
                self.serve();
            }
            Err(code) => {
                let takers = {
                    let mut supply = supply(&self.supply);
                    supply.asked = false;
                    std::mem::take(&mut supply.takers)
                };
                for taker in takers {
                    taker(Err(code));
                }
            }
        }
    }
}

impl Supply {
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

fn supply(supply: &Mutex<Supply>) -> MutexGuard<'_, Supply> {
    supply.lock().unwrap_or_else(PoisonError::into_inner)
}
