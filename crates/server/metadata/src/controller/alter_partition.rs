//! AlterPartition (56): a partition's leader shrinks or expands the ISR (KIP-497, KIP-903).
//!
//! Invariant: an AlterPartition entry is accepted only from the partition's leader, and only if its leader
//! epoch and partition epoch equal the controller's from before the request. So a deposed leader, or one that
//! has missed an ISR change, cannot change the ISR with this request. The controller also changes an ISR
//! without its leader, for example when it fences a broker or handles AssignReplicasToDirs. A second
//! entry for a partition is rejected, because the first may have changed the partition epoch.
//! `alter_partition_requires_the_current_leader_and_partition_epochs` tests the epoch checks, but not a
//! sender that is not the leader.

use std::collections::BTreeSet;

use base::error_code::ErrorCode;
use base::ids::{BrokerEpoch, NodeId, PartitionIndex, TopicId};
use protocol::messages::alter_partition_request::{AlterPartitionRequest, PartitionData};
use protocol::messages::alter_partition_response as response;
use protocol::messages::alter_partition_response::AlterPartitionResponse;
use protocol::metadata_record::MetadataRecord;

use super::broker_lifecycle::Brokers;
use super::partition_leader_election::{Target, change};
use crate::image::{LeaderRecoveryState, Partition};

/// The `leader` value of a `PartitionChangeRecord` that does not change the leader.
const NO_LEADER_CHANGE: i32 = -2;

impl Brokers<'_> {
    /// Handles AlterPartition. Returns the records and the response.
    pub(crate) fn alter_partitions(
        &self,
        request: &AlterPartitionRequest,
    ) -> (Vec<MetadataRecord>, AlterPartitionResponse) {
        let leader = NodeId(request.broker_id);
        if let Err(refusal) = self.check_epoch(leader, BrokerEpoch(request.broker_epoch)) {
            return (Vec::new(), AlterPartitionResponse { error_code: refusal.code, ..Default::default() });
        }

        let mut records = Vec::new();
        let mut seen = BTreeSet::new();
        let topics = request.topics.iter().map(|topic| {
            let partitions = topic.partitions.iter().map(|data| {
                let result = if seen.insert((topic.topic_id, data.partition_index)) {
                    self.alter(leader, TopicId(topic.topic_id), data, &mut records)
                } else {
                    Err(ErrorCode::INVALID_REQUEST)
                };
                result.unwrap_or_else(|error_code| response::PartitionData {
                    partition_index: data.partition_index,
                    error_code,
                    ..Default::default()
                })
            });
            response::TopicData { topic_id: topic.topic_id, partitions: partitions.collect() }
        });
        let response = AlterPartitionResponse { topics: topics.collect(), ..Default::default() };
        (records, response)
    }

    /// Validates one partition's new ISR, adds the record that applies it, and returns the partition's new state.
    fn alter(
        &self,
        leader: NodeId,
        topic: TopicId,
        data: &PartitionData,
        records: &mut Vec<MetadataRecord>,
    ) -> Result<response::PartitionData, ErrorCode> {
        let image = self.state.image();
        let topic = image.topic_by_id(topic).ok_or(ErrorCode::UNKNOWN_TOPIC_ID)?;
        let index = PartitionIndex(data.partition_index);
        let partition = topic.partition(index).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
        check_epochs(leader, partition, data)?;
        let isr = self.checked_isr(leader, partition, data)?;

        // A partition that has recovered cannot become recovering again, and only its leader is in sync while it
        // recovers.
        let recovery =
            LeaderRecoveryState::from_number(data.leader_recovery_state).ok_or(ErrorCode::INVALID_REQUEST)?;
        let recovering = LeaderRecoveryState::Recovering;
        let reenters_recovery = recovery == recovering && partition.leader_recovery_state != recovering;
        if reenters_recovery || (recovery == recovering && isr.len() > 1) {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        // `change` runs an election for the target, which may also complete a reassignment. There is no record if
        // nothing changes. A record bumps the partition epoch, and sets only the fields that change.
        let target = Target { isr, recovery, ..Target::of(partition) };
        let record = change(image, topic, index, target, self.defaults);
        let changed = |numbers: &Option<Vec<i32>>, before: &[NodeId]| {
            numbers.clone().unwrap_or_else(|| before.iter().map(|id| id.0).collect())
        };
        let change_record = record.clone().unwrap_or_default();
        let partition_epoch = partition.partition_epoch + i32::from(record.is_some());
        records.extend(record.map(MetadataRecord::PartitionChange));

        // Completing a reassignment may remove the leader. The change still applies, and the sender gets
        // NEW_LEADER_ELECTED.
        if change_record.leader != NO_LEADER_CHANGE && change_record.leader != leader.0 {
            return Err(ErrorCode::NEW_LEADER_ELECTED);
        }

        // A record that names the leader bumps the leader epoch, even if the leader stays the same.
        let bumps = i32::from(change_record.leader != NO_LEADER_CHANGE);
        Ok(response::PartitionData {
            partition_index: index.0,
            error_code: ErrorCode::NONE,
            leader_id: partition.leader.0,
            leader_epoch: partition.leader_epoch.0 + bumps,
            isr: changed(&change_record.isr, &partition.isr),
            leader_recovery_state: recovery.number(),
            partition_epoch,
        })
    }

    /// Returns the new ISR if it is a subset of the replicas and includes the leader. Each member must be
    /// unfenced, not in controlled shutdown, and have a matching broker epoch. New members must be in an
    /// online log directory.
    fn checked_isr(
        &self,
        leader: NodeId,
        partition: &Partition,
        data: &PartitionData,
    ) -> Result<Vec<NodeId>, ErrorCode> {
        let with_epochs =
            data.new_isr_with_epochs.iter().map(|member| (NodeId(member.broker_id), member.broker_epoch));
        let without = data.new_isr.iter().map(|id| (NodeId(*id), -1));
        let members: Vec<(NodeId, i64)> = with_epochs.chain(without).collect();
        let distinct: BTreeSet<_> = members.iter().map(|(id, _)| *id).collect();
        let is_subset = distinct.iter().all(|id| partition.replicas.contains(id));
        if distinct.len() != members.len() || !is_subset || !distinct.contains(&leader) {
            return Err(ErrorCode::INVALID_REQUEST);
        }

        let is_eligible = |(id, epoch): &(NodeId, i64)| {
            let image = self.state.image();
            let is_online = partition.isr.contains(id) || image.has_online_directory(partition, *id);
            is_online
                && image
                    .broker(*id)
                    .is_some_and(|broker| broker.is_active() && (*epoch == -1 || broker.epoch.0 == *epoch))
        };
        if !members.iter().all(is_eligible) {
            return Err(ErrorCode::INELIGIBLE_REPLICA);
        }
        Ok(members.into_iter().map(|(id, _)| id).collect())
    }
}

fn check_epochs(leader: NodeId, partition: &Partition, data: &PartitionData) -> Result<(), ErrorCode> {
    if data.leader_epoch > partition.leader_epoch.0 || data.partition_epoch > partition.partition_epoch {
        // The leader has seen newer metadata than this controller, so a newer controller must be active.
        return Err(ErrorCode::NOT_CONTROLLER);
    }
    if data.leader_epoch < partition.leader_epoch.0 {
        return Err(ErrorCode::FENCED_LEADER_EPOCH);
    }
    if partition.leader != leader {
        return Err(ErrorCode::INVALID_REQUEST);
    }
    if data.partition_epoch < partition.partition_epoch {
        return Err(ErrorCode::INVALID_UPDATE_VERSION);
    }
    Ok(())
}
