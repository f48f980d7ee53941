//! Lists the logs of this broker's leaderless partitions for its heartbeats, so that the controller can elect the
//! replica with the best log.

use std::collections::BTreeSet;

use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use metadata::image::Image;
use protocol::messages::broker_heartbeat_request::LeaderlessReplica;
use replication::acks::Durability;
use storage::read::LogReader;

use crate::broker::Broker;

type PartitionId = (TopicId, PartitionIndex);

/// The partitions that the heartbeats report on.
#[derive(Debug, Default)]
pub(crate) struct LeaderlessReplicas {
    /// The replicas that have not been in sync since an unclean start.
    unverified: BTreeSet<PartitionId>,
    leaderless: Vec<PartitionId>,
    /// The offset of the metadata that `unverified` and `leaderless` were derived from.
    derived_at: Option<Offset>,
}

impl LeaderlessReplicas {
    /// Notes that all replicas of this broker may have lost records.
    pub(crate) fn on_unclean_start(&mut self, broker: &Broker) {
        self.unverified = broker.partitions().iter().map(|handle| handle.shared.replica()).collect();
    }

    /// Returns the report. The broker's metadata must have its current registration.
    pub(crate) fn report(&mut self, broker: &Broker, image: &Image) -> Vec<LeaderlessReplica> {
        if self.derived_at.replace(image.offset()) != Some(image.offset()) {
            self.derive(broker.node(), image);
        }

        let describe = |&(topic, index): &PartitionId| {
            let shared = broker.hosted(topic, index).filter(|handle| !handle.shared.is_offline())?.shared;
            let log_end = shared.reader().ends().log_end;
            Some(LeaderlessReplica {
                topic_id: topic.0,
                partition_index: index.0,
                leader_epoch: image.partition(topic, index)?.leader_epoch.0,
                last_batch_epoch: last_batch_epoch(shared.reader(), log_end).map_or(-1, |epoch| epoch.0),
                log_end_offset: log_end.0,
                may_lack_records: self.unverified.contains(&(topic, index)),
                is_durable: shared.durability() == Durability::Synced || shared.serves_durable_transactions(),
            })
        };
        self.leaderless.iter().filter_map(describe).collect()
    }

    fn derive(&mut self, node: NodeId, image: &Image) {
        self.unverified.retain(|(topic, index)| {
            let partition = image.partition(*topic, *index);
            partition
                .is_some_and(|partition| partition.leader == NodeId::NONE || !partition.isr.contains(&node))
        });

        self.leaderless.clear();
        for topic in image.topics() {
            let leaderless =
                topic.partitions.iter().filter(|(_, partition)| partition.leader == NodeId::NONE);
            let hosted = leaderless.filter(|(_, partition)| partition.replicas.contains(&node));
            self.leaderless.extend(hosted.map(|(index, _)| (topic.id, *index)));
        }
    }
}

/// Returns the leader epoch of the log's last batch. A leader starts its epoch before it has a batch in that epoch, so
/// the latest epoch counts only once retention has deleted the last batch.
pub(crate) fn last_batch_epoch(log: &LogReader, log_end: Offset) -> Option<LeaderEpoch> {
    if log_end == Offset::ZERO {
        return None;
    }
    log.epoch_of(log_end.plus(-1)).or_else(|| log.latest_epoch())
}
