//! The broker's handle to the coordinators of one internal topic: their event queue, and the partitions and
//! leader epochs that they were elected for.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::error_code::ErrorCode;
use base::ids::{LeaderEpoch, PartitionIndex, TopicId};
use base::sync::Mutex;
use machine::Shard;
use metadata::image::Image;

use super::{CoordinatorQueue, Election, Event, Logged, OnEffect};
use crate::broker::Broker;

/// The handle to one internal topic's coordinators. Each metadata update elects and resigns them, so that
/// they match the partitions that this broker leads and their leader epochs.
pub struct Leading<M: Logged> {
    pub(crate) queue: Arc<CoordinatorQueue<M>>,
    led: Mutex<BTreeMap<PartitionIndex, (TopicId, LeaderEpoch)>>,
}

impl<M: Logged> Leading<M> {
    /// Creates a handle that coordinates no partitions.
    pub fn new(queue: Arc<CoordinatorQueue<M>>) -> Self {
        Self { queue, led: Mutex::default() }
    }

    /// Returns the partition that owns a group id, transactional id or share key.
    pub(crate) fn partition_of(image: &Image, key: &str) -> PartitionIndex {
        let count = image.topic_by_name(M::TOPIC).map_or(1, |topic| topic.partitions.len());
        PartitionIndex(groups::partition_of(key, count as i32))
    }

    /// Runs a read operation on the coordinator that owns `key`.
    pub(crate) fn read(
        &self,
        image: &Image,
        key: &str,
        operation: impl FnOnce(Result<&Shard<M>, ErrorCode>) + Send + 'static,
    ) {
        self.read_partition(Self::partition_of(image, key), operation);
    }

    /// Runs a read operation on a partition's coordinator.
    pub(crate) fn read_partition(
        &self,
        partition: PartitionIndex,
        operation: impl FnOnce(Result<&Shard<M>, ErrorCode>) + Send + 'static,
    ) {
        self.queue.submit_one(Event::Read(partition, Box::new(operation)));
    }

    /// Returns the partitions that this broker coordinates.
    pub(crate) fn partitions(&self) -> Vec<PartitionIndex> {
        self.led.lock().keys().copied().collect()
    }

    /// Returns the election and resignation events that bring the coordinators in line with `image`. `make` creates a
    /// new state machine, and `on_effect` is the handler for its effects.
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

        let mut led = self.led.lock();
        let resigned = led.keys().filter(|index| !leads.contains_key(index));
        let mut events: Vec<_> = resigned.map(|index| Event::Resign(*index)).collect();
        led.retain(|index, _| leads.contains_key(index));

        // A partition with a new leader epoch is elected again, which replaces its old coordinator.
        for (partition, (topic, epoch)) in leads {
            if led.get(&partition) == Some(&(topic, epoch)) {
                continue;
            }
            // An offline partition is retried on the next metadata update.
            let Ok(handle) = broker.led(topic, partition) else { continue };
            let (machine, on_effect) = (make(), on_effect.clone());
            events.push(Event::Elected(Box::new(Election { partition, epoch, handle, machine, on_effect })));
            led.insert(partition, (topic, epoch));
        }
        events
    }
}
