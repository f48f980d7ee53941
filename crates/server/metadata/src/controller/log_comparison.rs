//! Elects the replica with the best log after a power loss, like the unclean recovery of KIP-966.
//!
//! Each heartbeat lists the broker's replicas of leaderless partitions, with their log ends. If the replica that the
//! usual rules would elect may have lost records, the partition waits:
//!
//! ```text
//!  leaderless ─► the would-be leader is back ─► all replicas have reported, or WAIT_MS have passed ─► the best leads
//!            └─► it stays away, but a durable former member of the ISR is back ─► WAIT_MS have passed ──┘
//! ```
//! The best log has the latest epoch in its last batch, and then the highest end offset. That log has every
//! acknowledged record that any of the compared logs has, because a batch of a later epoch follows all that was
//! committed before.
//!
//! Apache Kafka's brokers report nothing, so the usual rules apply to a partition with a replica on such a broker.
//! Reports are kept in memory only: a new active controller collects them again, and waits again.

use std::collections::BTreeMap;

use base::ids::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};
use base::time::MonoTime;
use protocol::messages::broker_heartbeat_request::{BrokerHeartbeatRequest, LeaderlessReplica};
use protocol::metadata_record::MetadataRecord;

use super::partition_leader_election::{Defaults, ElectionType, Target, change, would_be_leader};
use super::topics::RECORDS_PER_REQUEST_MAX;
use crate::image::{Image, Partition, Topic};

/// How long a partition waits for its other replicas. The deadline is checked at each heartbeat, so the wait ends
/// within 30 s.
const WAIT_MS: i64 = 25_000;

type PartitionId = (TopicId, PartitionIndex);

/// What the brokers have reported to this controller.
#[derive(Debug, Default)]
pub(crate) struct LogReports {
    brokers: BTreeMap<NodeId, BrokerReport>,
    /// When each partition's wait ends, by the leader epoch in which it has no leader.
    deadlines: BTreeMap<(PartitionId, LeaderEpoch), MonoTime>,
}

#[derive(Debug)]
enum BrokerReport {
    /// The broker does not report its logs.
    Unsupported,
    /// The broker's replicas of leaderless partitions, with their log ends.
    Leaderless(BTreeMap<PartitionId, LeaderlessReplica>),
}

impl LogReports {
    /// Stores a heartbeat's report. Returns whether [`Self::elect`] may find work for this broker.
    pub(crate) fn on_heartbeat(&mut self, request: &BrokerHeartbeatRequest) -> bool {
        let broker = NodeId(request.broker_id);
        let Some(replicas) = &request.leaderless_replicas else {
            return self.brokers.insert(broker, BrokerReport::Unsupported).is_none();
        };
        let entry = |replica: &LeaderlessReplica| {
            ((TopicId(replica.topic_id), PartitionIndex(replica.partition_index)), replica.clone())
        };
        self.brokers.insert(broker, BrokerReport::Leaderless(replicas.iter().map(entry).collect()));
        !replicas.is_empty()
    }

    /// Drops the report of a broker whose process has ended.
    pub(crate) fn forget(&mut self, broker: NodeId) {
        self.brokers.remove(&broker);
    }

    /// Drops the deadlines of partitions that have had a leader since.
    pub(crate) fn prune(&mut self, image: &Image) {
        self.deadlines.retain(|((topic, index), epoch), _| {
            image.partition(*topic, *index).is_some_and(|partition| partition.leader_epoch == *epoch)
        });
    }

    /// Returns whether a leaderless partition must compare its logs before `candidate` may lead.
    pub(crate) fn must_compare(&self, id: PartitionId, partition: &Partition, candidate: NodeId) -> bool {
        let is_unsupported = |replica| matches!(self.brokers.get(replica), Some(BrokerReport::Unsupported));
        if partition.replicas.len() == 1 || partition.replicas.iter().any(is_unsupported) {
            return false;
        }

        // With ELR, a replica leaves both sets when it registers after an unclean shutdown.
        let is_eligible = partition.isr.contains(&candidate) || partition.elr.contains(&candidate);
        let is_last_known = !is_eligible && partition.last_known_elr.contains(&candidate);
        match self.brokers.get(&candidate) {
            Some(BrokerReport::Leaderless(replicas)) => {
                is_last_known || replicas.get(&id).is_some_and(|replica| replica.may_lack_records)
            }
            _ => true,
        }
    }

    /// Elects leaders for those of the broker's leaderless partitions that need not wait any longer.
    pub(crate) fn elect(
        &mut self,
        image: &Image,
        broker: NodeId,
        defaults: Defaults,
        now: MonoTime,
    ) -> Vec<MetadataRecord> {
        let mut records = Vec::new();
        for (topic, index) in self.partitions_of(image, broker) {
            let Some(topic) = image.topic_by_id(topic) else { continue };
            let Some(partition) = topic.partition(index).filter(|partition| partition.leader == NodeId::NONE)
            else {
                continue;
            };
            let Some(election_type) = self.decide(image, topic, index, partition, defaults, now) else {
                continue;
            };
            let target = Target { election_type, ..Target::of(partition) };
            records
                .extend(change(image, topic, index, target, defaults).map(MetadataRecord::PartitionChange));
            if records.len() == RECORDS_PER_REQUEST_MAX {
                break;
            }
        }
        records
    }

    /// Returns the broker's leaderless partitions: from its report, or else from the image.
    fn partitions_of(&self, image: &Image, broker: NodeId) -> Vec<PartitionId> {
        if let Some(BrokerReport::Leaderless(replicas)) = self.brokers.get(&broker) {
            return replicas.keys().copied().collect();
        }
        let mut found = Vec::new();
        for topic in image.topics() {
            let leaderless =
                topic.partitions.iter().filter(|(_, partition)| partition.leader == NodeId::NONE);
            let hosted = leaderless.filter(|(_, partition)| partition.replicas.contains(&broker));
            found.extend(hosted.map(|(index, _)| (topic.id, *index)));
        }
        found
    }

    /// Returns the election to run, or `None` to wait.
    fn decide(
        &mut self,
        image: &Image,
        topic: &Topic,
        index: PartitionIndex,
        partition: &Partition,
        defaults: Defaults,
        now: MonoTime,
    ) -> Option<ElectionType> {
        let id = (topic.id, index);

        // If the usual rules have a candidate whose log needs no comparison, they apply.
        let candidate = would_be_leader(image, topic, partition, defaults);
        if candidate.is_some_and(|candidate| !self.must_compare(id, partition, candidate)) {
            return Some(ElectionType::KeepLeader);
        }

        // A replica reports its log as durable if the topic fsyncs records before it acknowledges them, or if
        // transactions on such topics may depend on the partition. The last known ELR holds former members of the ISR.
        let logs = self.logs(image, id, partition);
        let has_durable_member =
            logs.iter().any(|(replica, log)| log.is_durable && partition.last_known_elr.contains(replica));
        if candidate.is_none() && !has_durable_member {
            return None;
        }

        // A replica that is assigned to the lost directory has no log to report.
        let expected = partition.replicas.iter().filter(|replica| !partition.is_lost(**replica)).count();
        let has_all = logs.len() == expected;
        // Of several equal logs, the first in the assignment wins, which spreads the leaders.
        let best = logs.iter().rev().max_by_key(|(_, log)| (log.last_batch_epoch, log.log_end_offset));
        let (leader, log_end) = best.map(|(replica, log)| (*replica, Offset(log.log_end_offset)))?;

        let deadline = *self.deadlines.entry((id, partition.leader_epoch)).or_insert(now.plus_ms(WAIT_MS));
        if !has_all && now < deadline {
            return None;
        }
        if !has_all {
            tracing::warn!(topic = %topic.name, partition = %index, %leader, %log_end, "electing the best log without waiting any longer for the other replicas");
        }
        Some(ElectionType::BestLog(leader))
    }

    /// Returns the current reports of the replicas that can lead, in the order of the assignment.
    fn logs(
        &self,
        image: &Image,
        id: PartitionId,
        partition: &Partition,
    ) -> Vec<(NodeId, &LeaderlessReplica)> {
        let log_of = |replica: &NodeId| {
            let BrokerReport::Leaderless(replicas) = self.brokers.get(replica)? else { return None };
            let log = replicas.get(&id).filter(|log| log.leader_epoch == partition.leader_epoch.0)?;
            let can_lead = image.is_active(*replica) && image.has_online_directory(partition, *replica);
            can_lead.then_some((*replica, log))
        };
        partition.replicas.iter().filter_map(log_of).collect()
    }
}
