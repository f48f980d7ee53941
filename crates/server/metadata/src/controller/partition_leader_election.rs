//! Partition leader election and ISR changes, like Kafka's `PartitionChangeBuilder`. An election runs when a broker is
//! fenced, is unfenced or loses a directory, and for AlterPartition, ElectLeaders and reassignments.
//!
//! ```text
//!  target replicas and ISR ─► complete the reassignment ─► ELR ─► leader ─► PartitionChangeRecord
//! ```
//! The leader is the first of these that is active and online:
//! 1. the preferred replica, in a preferred election, if it is in the ISR;
//! 2. the current leader, if it is in the ISR;
//! 3. the first replica of the assignment that is in the ISR, or in the ELR if the ISR is empty;
//! 4. the last known leader, if ISR and ELR are both empty (an unclean election);
//! 5. any replica, if unclean elections are allowed.
//!
//! A replica that may have lost records in a power loss does not become the leader of a leaderless partition by these
//! rules: see `log_comparison`.
//!
//! Without ELR (KIP-966) the ISR is never emptied, because its last member is the only replica known to have
//! every committed record. Tested by
//! `elections_prefer_the_isr_then_the_elr_then_unclean_if_enabled`. With ELR, a replica whose removal leaves
//! the ISR below `min.insync.replicas` joins the ELR, unless it shut down uncleanly and may have lost
//! records. Tested by `with_elr_the_last_member_of_an_isr_stays_eligible_unless_it_may_have_lost_records`.
//!
//! A replica in [`DirectoryId::LOST`] is known to lack records. Such a replica never joins the ELR, and is the last
//! choice in an unclean election. While a complete replica may return, only ElectLeaders or the periodic unclean
//! election chooses the lost replica, so that it does not win by starting first.

use base::ids::{DirectoryId, NodeId, PartitionIndex, TopicId};
use base::uuid::Uuid;
use protocol::metadata_record::MetadataRecord;
use protocol::records::partition_change_record::PartitionChangeRecord;

use super::log_comparison::LogReports;
use super::replica_placement::default_directory;
use crate::features::ELIGIBLE_LEADER_REPLICAS;
use crate::image::{Image, LeaderRecoveryState, METADATA_VERSION, Partition, Resource, Topic};
use crate::record_versions::level;

/// The config that allows elections outside of the ISR.
pub(crate) const UNCLEAN_LEADER_ELECTION: &str = "unclean.leader.election.enable";
/// The config whose change invalidates the ELR (KIP-966).
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";

/// The node's defaults, for topics with no topic-level or cluster-level override.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Defaults {
    /// `unclean.leader.election.enable`.
    pub(crate) unclean: bool,
    /// `min.insync.replicas`.
    pub(crate) min_insync_replicas: i32,
}

/// A broker event that triggers elections. At most one field is set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BrokerEvent {
    /// This broker is fenced or shutting down: it loses its leaderships and leaves the ISRs.
    pub(crate) leaving: Option<NodeId>,
    /// Like `leaving`, for a broker that shut down uncleanly. Such a broker also leaves the ELRs.
    pub(crate) unclean: Option<NodeId>,
    /// This broker is unfenced, and may become a leader.
    pub(crate) joining: Option<NodeId>,
    /// This broker's log directory went offline.
    pub(crate) lost: Option<(NodeId, DirectoryId)>,
}

/// Returns the records for all partitions that `change` affects. Without `reports`, no partition waits to compare logs.
pub(crate) fn elect(
    image: &Image,
    change: BrokerEvent,
    defaults: Defaults,
    reports: Option<&LogReports>,
) -> Vec<MetadataRecord> {
    let has_elr = image.feature(ELIGIBLE_LEADER_REPLICAS) > 0;
    let mut records = Vec::new();
    for topic in image.topics() {
        let affected = topic.partitions.iter().filter(|(_, partition)| change.affects(partition));
        // The topic's configs are resolved only once one of its partitions is affected.
        let mut election = None;
        for (index, partition) in affected {
            let election = election.get_or_insert_with(|| Election {
                reports,
                ..Election::of(image, topic, change, has_elr, defaults)
            });
            let record = election.run(topic.id, *index, partition);
            records.extend(record.map(MetadataRecord::PartitionChange));
        }
    }
    records
}

/// Returns the record that assigns a replica to another log directory, or `None` if it is already there. A replica
/// that is assigned to an offline directory leaves the ISR. A replica that is moved out of an offline directory may be
/// elected again.
pub(crate) fn reassign_directory(
    image: &Image,
    topic: &Topic,
    index: PartitionIndex,
    (replica, directory): (NodeId, DirectoryId),
    defaults: Defaults,
    reports: Option<&LogReports>,
) -> Option<PartitionChangeRecord> {
    let mut partition = topic.partition(index)?.clone();
    let position = partition.replicas.iter().position(|id| *id == replica)?;
    if partition.directories.get(position) == Some(&directory) {
        return None;
    }

    partition.directories.resize(partition.replicas.len(), DirectoryId::UNASSIGNED);
    partition.directories[position] = directory;

    let is_online = image.broker(replica).is_some_and(|broker| broker.has_online_directory(directory));
    let change = if is_online { BrokerEvent::default() } else { BrokerEvent::lost(replica, directory) };
    let has_elr = image.feature(ELIGIBLE_LEADER_REPLICAS) > 0;
    let election = Election { reports, ..Election::of(image, topic, change, has_elr, defaults) };
    let is_candidate = partition.elr.contains(&replica) || partition.last_known_elr.contains(&replica);

    // An election runs only if the move can matter: the replica goes offline, the partition has no leader, or the
    // replica is in the ELR or the last known ELR.
    let elects = change.affects(&partition) || partition.leader == NodeId::NONE || is_candidate;
    let record = if elects { election.run(topic.id, index, &partition) } else { None };

    let mut record = record.unwrap_or_else(|| PartitionChangeRecord {
        partition_id: index.0,
        topic_id: topic.id.0,
        ..Default::default()
    });
    record.directories = Some(partition.directories.iter().map(|directory| directory.0).collect());
    Some(record)
}

/// Returns the record that moves a partition to `target`, or `None` if nothing changes.
pub(crate) fn change(
    image: &Image,
    topic: &Topic,
    index: PartitionIndex,
    target: Target,
    defaults: Defaults,
) -> Option<PartitionChangeRecord> {
    let has_elr = image.feature(ELIGIBLE_LEADER_REPLICAS) > 0;
    let election = Election::of(image, topic, BrokerEvent::default(), has_elr, defaults);
    election.change(topic.id, index, topic.partition(index)?, target)
}

/// Returns the replica that the rules elect now, without a look at the logs.
pub(crate) fn would_be_leader(
    image: &Image,
    topic: &Topic,
    partition: &Partition,
    defaults: Defaults,
) -> Option<NodeId> {
    let has_elr = image.feature(ELIGIBLE_LEADER_REPLICAS) > 0;
    let election = Election::of(image, topic, BrokerEvent::default(), has_elr, defaults);
    election.leader(partition, &Target::of(partition), &partition.elr).replica()
}

/// Returns the topic's effective `unclean.leader.election.enable`.
pub(crate) fn may_elect_uncleanly(image: &Image, topic: &Topic, defaults: Defaults) -> bool {
    Election::of(image, topic, BrokerEvent::default(), false, defaults).unclean
}

/// Returns the topic's effective `min.insync.replicas`.
pub(crate) fn min_insync_replicas(image: &Image, topic: &Topic, defaults: Defaults) -> usize {
    Election::of(image, topic, BrokerEvent::default(), true, defaults).min_insync_replicas.unwrap_or(1)
}

/// The target state of a partition, from which its leader is elected.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// The replica assignment: the preferred leader first, and the replicas being removed last.
    pub(crate) replicas: Vec<NodeId>,
    /// The replicas that a reassignment is adding.
    pub(crate) adding: Vec<NodeId>,
    /// The replicas that a reassignment is removing.
    pub(crate) removing: Vec<NodeId>,
    /// The in-sync replicas.
    pub(crate) isr: Vec<NodeId>,
    /// Whether the leader has recovered from an unclean election.
    pub(crate) recovery: LeaderRecoveryState,
    /// The type of election to run.
    pub(crate) election_type: ElectionType,
}

/// The type of a leader election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ElectionType {
    /// Keeps the current leader if possible.
    KeepLeader,
    /// Elects the first replica of the assignment if possible.
    Preferred,
    /// Allows any live replica, which may lose committed records.
    Unclean,
    /// Elects this replica, whose log is the best of those that were compared.
    BestLog(NodeId),
}

impl Target {
    /// Returns the partition's current state as a target.
    pub(crate) fn of(partition: &Partition) -> Self {
        Self {
            replicas: partition.replicas.clone(),
            adding: partition.adding_replicas.clone(),
            removing: partition.removing_replicas.clone(),
            isr: partition.isr.clone(),
            recovery: partition.leader_recovery_state,
            election_type: ElectionType::KeepLeader,
        }
    }

    /// Returns whether a reassignment is in progress.
    pub(crate) fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }
}

/// Returns whether the broker leads any partition.
pub(crate) fn leads_any(image: &Image, broker: NodeId) -> bool {
    image.topics().any(|topic| topic.partitions.values().any(|partition| partition.leader == broker))
}

/// The context for elections in one topic.
struct Election<'a> {
    image: &'a Image,
    change: BrokerEvent,
    /// The topic's `unclean.leader.election.enable`.
    unclean: bool,
    /// The topic's `min.insync.replicas`, or `None` if ELR is disabled.
    min_insync_replicas: Option<usize>,
    reports: Option<&'a LogReports>,
}

/// The result of an election.
enum Leader {
    /// The leader has all committed records.
    Clean(NodeId),
    /// The leader may lack committed records.
    Unclean(NodeId),
    /// No replica can lead.
    Offline,
}

impl Leader {
    fn replica(&self) -> Option<NodeId> {
        match self {
            Self::Clean(id) | Self::Unclean(id) => Some(*id),
            Self::Offline => None,
        }
    }
}

impl BrokerEvent {
    /// Returns the event of a broker that is fenced or shutting down.
    pub(crate) fn leaving(broker: NodeId) -> Self {
        Self { leaving: Some(broker), ..Self::default() }
    }

    /// Returns the event of a broker that registers after an unclean shutdown.
    pub(crate) fn unclean(broker: NodeId) -> Self {
        Self { unclean: Some(broker), ..Self::default() }
    }

    /// Returns the event of a broker that is unfenced.
    pub(crate) fn joining(broker: NodeId) -> Self {
        Self { joining: Some(broker), ..Self::default() }
    }

    /// Returns the event of a log directory going offline.
    pub(crate) fn lost(broker: NodeId, directory: DirectoryId) -> Self {
        Self { lost: Some((broker, directory)), ..Self::default() }
    }

    fn affects(self, partition: &Partition) -> bool {
        let leaves = self.leaving.is_some_and(|broker| partition.isr.contains(&broker));
        let is_unclean_member = self
            .unclean
            .is_some_and(|broker| partition.isr.contains(&broker) || partition.elr.contains(&broker));
        let joins = self.joining.is_some() && partition.leader == NodeId::NONE;
        let loses = self.lost.is_some_and(|(broker, directory)| {
            partition.directory(broker) == Some(directory) && partition.isr.contains(&broker)
        });
        leaves || is_unclean_member || joins || loses
    }

    /// Returns the broker to remove from the ISR of the affected partitions.
    fn removed(self) -> Option<NodeId> {
        self.leaving.or(self.unclean).or(self.lost.map(|(broker, _)| broker))
    }
}

impl<'a> Election<'a> {
    /// Resolves each config from the topic, then the cluster-wide default, then the node's `defaults`.
    fn of(image: &'a Image, topic: &Topic, change: BrokerEvent, has_elr: bool, defaults: Defaults) -> Self {
        let of_topic = image.config(&Resource::topic(topic.name.clone()));
        let of_all = image.config(&Resource::broker(""));
        let config = |name: &str| of_topic.get(name).or_else(|| of_all.get(name));

        let unclean = config(UNCLEAN_LEADER_ELECTION)
            .map_or(defaults.unclean, |value| value.trim().eq_ignore_ascii_case("true"));
        let min_insync_replicas = config(MIN_INSYNC_REPLICAS)
            .and_then(|value| value.trim().parse().ok())
            .unwrap_or(defaults.min_insync_replicas);
        let min_insync_replicas = usize::try_from(min_insync_replicas).unwrap_or(1);

        Self {
            image,
            change,
            unclean,
            min_insync_replicas: has_elr.then_some(min_insync_replicas),
            reports: None,
        }
    }

    /// Returns the record that applies the broker event to one partition, or `None` if nothing changes.
    fn run(
        &self,
        topic: TopicId,
        index: PartitionIndex,
        partition: &Partition,
    ) -> Option<PartitionChangeRecord> {
        let removed = self.change.removed();
        let mut target = Target::of(partition);
        target.isr.retain(|id| Some(*id) != removed);
        self.change(topic, index, partition, target)
    }

    /// Elects a leader for `target`, and returns the record with the fields that differ from the partition's current
    /// state, or `None` if none does.
    fn change(
        &self,
        topic: TopicId,
        index: PartitionIndex,
        partition: &Partition,
        mut target: Target,
    ) -> Option<PartitionChangeRecord> {
        // A reassignment completes only if enough of the remaining replicas are in the ISR, because the removed
        // replicas are deleted. `min_insync_replicas` is `None` if ELR is disabled, and one replica is then enough.
        target.complete_reassignment(self.min_insync_replicas.unwrap_or(1));
        let Target { replicas, adding, removing, isr, recovery, .. } = &target;
        let (mut elr, mut last_known) = self.eligible(partition, isr);
        elr.retain(|id| replicas.contains(id));
        let mut record =
            PartitionChangeRecord { partition_id: index.0, topic_id: topic.0, ..Default::default() };

        // A leaderless partition stays so while the candidate may have lost records and the logs must be compared
        // first.
        let leader = self.leader(partition, &target, &elr);
        let must_wait = match (self.reports, leader.replica()) {
            (Some(reports), Some(candidate)) if partition.leader == NodeId::NONE => {
                reports.must_compare((topic, index), partition, candidate)
            }
            _ => false,
        };
        let (id, is_clean) = match leader {
            _ if must_wait => (NodeId::NONE, true),
            Leader::Clean(id) => (id, true),
            Leader::Unclean(id) => (id, false),
            Leader::Offline => (NodeId::NONE, true),
        };

        // Removing a replica must fence it. Setting the leader, even to the same one, bumps the leader epoch.
        let removes_replica = partition.replicas.iter().any(|id| !replicas.contains(id));
        if id != partition.leader || removes_replica {
            record.leader = id.0;
        }

        let recovery = if is_clean { *recovery } else { LeaderRecoveryState::Recovering };
        if recovery != partition.leader_recovery_state {
            record.leader_recovery_state = recovery.number();
        }

        // A leader from outside the ISR becomes its only member. The rest of the ELR stays eligible only if
        // the election was clean.
        let resets_isr = id != NodeId::NONE && (!is_clean || !isr.contains(&id));
        if resets_isr {
            elr.retain(|eligible| is_clean && *eligible != id);
            last_known.clear();
        }

        // The ISR may become empty only with ELR. The outgoing leader then goes to the front of the last known ELR,
        // where rule 4 looks for the last known leader.
        let may_be_empty = self.min_insync_replicas.is_some();
        if resets_isr {
            record.isr = Some(vec![id.0]);
        } else if (may_be_empty || !isr.is_empty()) && *isr != partition.isr {
            record.isr = Some(numbers(isr));
            if isr.is_empty() && partition.leader != NodeId::NONE {
                last_known.retain(|id| *id != partition.leader);
                last_known.insert(0, partition.leader);
            }
        }

        record.eligible_leader_replicas = (elr != partition.elr).then(|| numbers(&elr));
        record.last_known_elr = (last_known != partition.last_known_elr).then(|| numbers(&last_known));
        if *replicas != partition.replicas {
            record.replicas = Some(numbers(replicas));
            record.directories = self.directories(partition, replicas);
        }
        record.adding_replicas = (*adding != partition.adding_replicas).then(|| numbers(adding));
        record.removing_replicas = (*removing != partition.removing_replicas).then(|| numbers(removing));

        let nothing =
            PartitionChangeRecord { partition_id: index.0, topic_id: topic.0, ..Default::default() };
        (record != nothing).then_some(record)
    }

    /// Returns the directory of each replica in the new assignment. A replica that stays keeps its directory.
    fn directories(&self, partition: &Partition, replicas: &[NodeId]) -> Option<Vec<Uuid>> {
        let directory =
            |id: &NodeId| partition.directory(*id).unwrap_or_else(|| default_directory(self.image, *id)).0;
        let is_known = self.image.feature(METADATA_VERSION) >= level::DIRECTORY_ASSIGNMENT;
        is_known.then(|| replicas.iter().map(directory).collect())
    }

    /// Returns the new ELR and last known ELR for the new `isr`.
    fn eligible(&self, partition: &Partition, isr: &[NodeId]) -> (Vec<NodeId>, Vec<NodeId>) {
        let Some(min_insync_replicas) = self.min_insync_replicas else {
            return (partition.elr.clone(), partition.last_known_elr.clone());
        };
        if isr.len() >= min_insync_replicas.min(partition.replicas.len()) {
            return Default::default();
        }

        let left = partition.isr.iter().filter(|id| !partition.elr.contains(id));
        let mut elr: Vec<_> = partition.elr.iter().chain(left).copied().collect();
        elr.retain(|id| !isr.contains(id) && !partition.is_lost(*id));

        // A broker that shut down uncleanly moves from the ELR to the last known ELR.
        let mut last_known = partition.last_known_elr.clone();
        let unclean = elr.extract_if(.., |id| Some(*id) == self.change.unclean);
        last_known.extend(unclean.filter(|id| !partition.last_known_elr.contains(id)));
        if !isr.is_empty() {
            last_known.retain(|id| !isr.contains(id) && !partition.is_lost(*id));
        }
        (elr, last_known)
    }

    /// Chooses the leader by the rules at the top of this file.
    fn leader(&self, partition: &Partition, target: &Target, elr: &[NodeId]) -> Leader {
        let Target { replicas, isr, election_type, .. } = target;

        // The comparison of the logs has already chosen this replica.
        if let ElectionType::BestLog(id) = election_type {
            return Leader::Unclean(*id);
        }

        let eligible = |id: &NodeId| isr.contains(id) || (isr.is_empty() && elr.contains(id));
        let can_lead = |id: &NodeId| self.can_lead(partition, *id);
        let preferred = replicas.first().filter(|_| *election_type == ElectionType::Preferred);
        let mut candidates = preferred.into_iter().chain([&partition.leader]);
        if let Some(id) = candidates.find(|id| eligible(id) && can_lead(id)) {
            return Leader::Clean(*id);
        }
        if let Some(id) = replicas.iter().find(|id| eligible(id) && can_lead(id)) {
            return Leader::Clean(*id);
        }

        // Rule 4. `min_insync_replicas` is set only if ELR is enabled.
        if self.min_insync_replicas.is_some()
            && isr.is_empty()
            && elr.is_empty()
            && partition.leader == NodeId::NONE
            && let Some(last) = partition.last_known_elr.iter().find(|id| !partition.is_lost(**id))
            && can_lead(last)
        {
            return Leader::Unclean(*last);
        }

        // Rule 5. A lost replica leads only if the election's own type is `Unclean`, or if all replicas are lost.
        let allows_unclean = self.unclean || *election_type == ElectionType::Unclean;
        let lost = || {
            let allows_lost =
                *election_type == ElectionType::Unclean || replicas.iter().all(|id| partition.is_lost(*id));
            replicas.iter().find(|id| allows_lost && partition.is_lost(**id) && self.is_active(**id))
        };
        let any = replicas.iter().find(|id| can_lead(id)).or_else(lost).filter(|_| allows_unclean);
        any.map_or(Leader::Offline, |id| Leader::Unclean(*id))
    }

    fn can_lead(&self, partition: &Partition, id: NodeId) -> bool {
        self.is_active(id) && self.image.has_online_directory(partition, id)
    }

    /// Returns whether the broker is active once the broker event has taken effect.
    fn is_active(&self, id: NodeId) -> bool {
        let broker = self.image.broker(id).filter(|_| Some(id) != self.change.removed());
        broker.is_some_and(|broker| Some(id) == self.change.joining || broker.is_active())
    }
}

fn numbers(ids: &[NodeId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}
