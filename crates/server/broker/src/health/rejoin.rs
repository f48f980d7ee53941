//! Tracks the ISRs that a broker has not rejoined since it was last unfenced.
//!
//! Invariant: a partition whose ISR this broker has not rejoined keeps it unready only while that partition
//! has a leader. Replication does not depend on readiness, so a restart of the whole cluster cannot deadlock.
//! A replica that a reassignment is adding does not count. A replica that leaves the ISR while the broker is unfenced
//! does not count until the broker is next unfenced. [`crate::health`] has the other readiness checks.

use base::ids::{BrokerEpoch, NodeId};
use metadata::image::{Image, Partition};
use storage::file_names::TopicPartition;

use crate::partition::TopicIdPartition;

/// The replicas that must catch up before the broker is ready.
#[derive(Debug, Default)]
pub(super) struct Rejoin {
    /// The registration for which `pending` was collected; `None` while the broker is fenced.
    epoch: Option<BrokerEpoch>,
    pending: Vec<TopicIdPartition>,
}

impl Rejoin {
    pub(super) fn on_metadata_update(&mut self, image: &Image, node: NodeId) {
        let epoch = image.broker(node).filter(|own| !own.fenced).map(|own| own.epoch);

        // Within one registration, the list only shrinks.
        if std::mem::replace(&mut self.epoch, epoch) == epoch {
            let is_pending = |(topic, index): &TopicIdPartition| {
                image.partition(*topic, *index).is_some_and(|partition| is_behind(partition, node))
            };
            return self.pending.retain(is_pending);
        }

        // The broker was fenced, unfenced or registered anew, so the list is collected again.
        self.pending.clear();
        for topic in image.topics().filter(|_| epoch.is_some()) {
            let behind = topic.partitions.iter().filter(|(_, partition)| is_behind(partition, node));
            self.pending.extend(behind.map(|(index, _)| (topic.id, *index)));
        }
    }

    /// Returns the partitions in which the broker can catch up and has not yet.
    pub(super) fn waiting(&self, image: &Image) -> Vec<String> {
        let names = self.pending.iter().filter_map(|(topic, index)| {
            let topic = image.topic_by_id(*topic)?;
            let has_leader = topic.partition(*index)?.leader != NodeId::NONE;
            has_leader.then(|| TopicPartition::new(topic.name.as_ref(), index.0).to_string())
        });
        names.collect()
    }
}

/// Returns whether `node` has a replica of the partition that must rejoin the ISR. A replica that a reassignment is
/// adding was never in the ISR, so no partition depends on it.
fn is_behind(partition: &Partition, node: NodeId) -> bool {
    partition.replicas.contains(&node)
        && !partition.isr.contains(&node)
        && !partition.adding_replicas.contains(&node)
}
