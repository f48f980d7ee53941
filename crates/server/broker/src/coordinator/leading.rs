//! The way to the coordinators of an internal topic: which of its partitions are coordinated here, since which election, and the
//! queue to their machines.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, PartitionIndex, TopicId};
use machine::Shard;
use metadata::image::Image;

use super::{CoordinatorQueue, Event, Lead, Logged, OnEffect};
use crate::broker::Broker;

/// See the module. Invariant: it leads what the published metadata says, each partition in its present epoch.
pub struct Leading<M: Logged> {
    pub(crate) queue: Arc<CoordinatorQueue<M>>,
    led: Mutex<BTreeMap<PartitionIndex, (TopicId, LeaderEpoch)>>,
}

impl<M: Logged> Leading<M> {
    /// Coordinates nothing yet.
    pub fn new(queue: Arc<CoordinatorQueue<M>>) -> Self {
        Self { queue, led: Mutex::default() }
    }

    /// The partition that a group or a transactional id belongs to.
    pub(crate) fn partition_of(image: &Image, key: &str) -> PartitionIndex {
        let count = image.topic_by_name(M::TOPIC).map_or(1, |topic| topic.partitions.len());
        PartitionIndex(groups::partition_of(key, count as i32))
    }

    /// Looks at what the coordinator of a group or a transactional id knows.
    pub(crate) fn look(
        &self,
        image: &Image,
        key: &str,
        look: impl FnOnce(Result<&Shard<M>, ErrorCode>) + Send + 'static,
    ) {
        self.look_at(Self::partition_of(image, key), look);
    }

    /// Looks at what a partition's coordinator knows.
    pub(crate) fn look_at(
        &self,
        partition: PartitionIndex,
        look: impl FnOnce(Result<&Shard<M>, ErrorCode>) + Send + 'static,
    ) {
        self.queue.submit_one(Event::Look(partition, Box::new(look)));
    }

    /// The partitions that are coordinated here.
    pub(crate) fn partitions(&self) -> Vec<PartitionIndex> {
        self.led.lock().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    /// What the coordinators are to be told now that `image` counts. `make` gives a machine that has led nothing.
    pub(crate) fn lead(
        &self,
        broker: &Broker,
        image: &Image,
        make: impl Fn() -> M,
        on_effect: &OnEffect<M>,
    ) -> Vec<Event<M>> {
        let mut leads = BTreeMap::new();
        if let Some(topic) = image.topic_by_name(M::TOPIC) {
            let own = topic.partitions.iter().filter(|(_, partition)| partition.leader == broker.node());
            leads.extend(own.map(|(index, partition)| (*index, (topic.id, partition.leader_epoch))));
        }
        let mut led = self.led.lock().unwrap_or_else(PoisonError::into_inner);
        let gone = led.keys().filter(|index| !leads.contains_key(index));
        let mut events: Vec<_> = gone.map(|index| Event::Resign(*index)).collect();
        led.retain(|index, _| leads.contains_key(index));
        for (partition, (topic, epoch)) in leads {
            if led.get(&partition) == Some(&(topic, epoch)) {
                continue;
            }
            // One whose disk failed is looked at again with the next change.
            let Ok(handle) = broker.led(topic, partition) else { continue };
            let (machine, on_effect) = (make(), on_effect.clone());
            events.push(Event::Lead(Box::new(Lead { partition, epoch, handle, machine, on_effect })));
            led.insert(partition, (topic, epoch));
        }
        events
    }
}
