//! A shard's operation queue and its slot allocator.

use std::ops::Deref;
use std::sync::Arc;
use std::task::Waker;

use base::sync::{Mutex, MutexGuard};

use super::Op;
use crate::mpsc_queue::Queue;
use crate::partition::Slot;

/// A shard's queue and its table of free slots.
pub struct ShardQueue {
    queue: Queue<Op>,
    slots: Mutex<Slots>,
}

#[derive(Default)]
struct Slots {
    generations: Vec<u32>,
    free: Vec<u32>,
}

impl Deref for ShardQueue {
    type Target = Queue<Op>;

    fn deref(&self) -> &Queue<Op> {
        &self.queue
    }
}

impl ShardQueue {
    /// Creates a queue. `waker` runs or schedules its shard.
    pub fn new(waker: Waker) -> Self {
        Self { queue: Queue::new(waker), slots: Mutex::default() }
    }

    /// Allocates a slot for a partition that is about to be adopted.
    pub fn reserve(&self) -> Slot {
        let mut slots = self.slots();
        match slots.free.pop() {
            Some(index) => Slot { index, generation: slots.generations[index as usize] },
            None => {
                slots.generations.push(0);
                Slot { index: slots.generations.len() as u32 - 1, generation: 0 }
            }
        }
    }

    /// Frees the slot of a released partition for reuse.
    pub fn vacate(&self, slot: Slot) {
        let mut slots = self.slots();
        slots.generations[slot.index as usize] += 1;
        slots.free.push(slot.index);
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.slots.lock()
    }
}

/// A buffer of operations that are submitted with one call per shard.
#[derive(Default)]
pub struct ShardOps(Vec<(Arc<ShardQueue>, Vec<Op>)>);

impl ShardOps {
    /// Adds an op for a shard.
    pub fn push(&mut self, shard: &Arc<ShardQueue>, op: Op) {
        match self.0.iter_mut().find(|(queue, _)| Arc::ptr_eq(queue, shard)) {
            Some((_, ops)) => ops.push(op),
            None => self.0.push((shard.clone(), vec![op])),
        }
    }

    /// Submits all buffered operations.
    pub fn submit(&mut self) {
        for (shard, ops) in &mut self.0 {
            if !ops.is_empty() {
                shard.submit(ops);
            }
        }
    }
}
