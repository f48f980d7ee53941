//! What becomes of a partition: who leads it when a broker comes, goes or loses a directory, when its leader or an operator
//! asks for another ISR, another leader or other replicas.
//!
//! ```text
//!  target: replicas, ISR ─► a reassignment that is done ends ─► eligible replicas ─► leader ─► the record, if anything changes
//! ```
//! The leader stays while it can. Otherwise the first replica of the assignment that is in the ISR (or among the eligible
//! leader replicas, when the ISR is empty) and can lead takes over; failing that the last leader, if nobody else may have
//! more; failing that any replica, where the topic allows unclean elections; failing that nobody.
//!
//! Without ELR (KIP-966) the ISR is never emptied: its last member is the only one that has everything. With it, whoever
//! leaves an ISR below `min.insync.replicas` stays eligible, unless it was not stopped cleanly and may have lost records.
//!
//! A replica in [`DirectoryId::LOST`] is known to lack records. It is never eligible, and the last choice of an unclean election.

use base::ids::{DirectoryId, NodeId, PartitionIndex, TopicId};
use base::uuid::Uuid;
use protocol::metadata_record::MetadataRecord;
use protocol::records::partition_change_record::PartitionChangeRecord;

use super::placement::default_directory;
use crate::features::ELIGIBLE_LEADER_REPLICAS;
use crate::image::{Image, LeaderRecoveryState, METADATA_VERSION, Partition, Resource, Topic};
use crate::version::level;

/// The config that allows elections outside of the ISR.
pub(crate) const UNCLEAN_LEADER_ELECTION: &str = "unclean.leader.election.enable";
/// The config whose change makes every eligible leader replica doubtful (KIP-966).
pub(crate) const MIN_INSYNC_REPLICAS: &str = "min.insync.replicas";
/// What topics mean that say nothing of their own: the node's settings.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Defaults {
    /// `unclean.leader.election.enable`.
    pub(crate) unclean: bool,
    /// `min.insync.replicas`.
    pub(crate) min_insync_replicas: i32,
}

/// What changes in the cluster. At most one of the fields is set.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Change {
    /// This broker cannot lead any more and leaves every ISR.
    pub(crate) leaving: Option<NodeId>,
    /// The same of a broker that was not stopped cleanly: it is not eligible either.
    pub(crate) unclean: Option<NodeId>,
    /// This broker can lead from now on.
    pub(crate) joining: Option<NodeId>,
    /// This broker's directory is lost.
    pub(crate) lost: Option<(NodeId, DirectoryId)>,
}

/// The records for all partitions that the change concerns.
pub(crate) fn elect(image: &Image, change: Change, defaults: Defaults) -> Vec<MetadataRecord> {
    let has_elr = image.feature(ELIGIBLE_LEADER_REPLICAS) > 0;
    let mut records = Vec::new();
    for topic in image.topics() {
        let concerned = topic.partitions.iter().filter(|(_, partition)| change.concerns(partition));
        let mut election = None;
        for (index, partition) in concerned {
            let election =
                election.get_or_insert_with(|| Election::of(image, topic, change, has_elr, defaults));
            let record = election.run(topic.id, *index, partition);
            records.extend(record.map(MetadataRecord::PartitionChange));
        }
    }
    records
}

/// The record by which a replica lies in another directory of its broker; `None` if it lies there already. In one that is
/// not online the replica is lost; out of one that was not, it may lead again.
pub(crate) fn reassign_directory(
    image: &Image,
    topic: &Topic,
    index: PartitionIndex,
    (replica, directory): (NodeId, DirectoryId),
    defaults: Defaults,
) -> Option<PartitionChangeRecord> {
    let mut partition = topic.partition(index)?.clone();
    let place = partition.replicas.iter().position(|id| *id == replica)?;
    if partition.directories.get(place) == Some(&directory) {
        return None;
    }
    partition.directories.resize(partition.replicas.len(), DirectoryId::UNASSIGNED);
    partition.directories[place] = directory;
    let is_online = image.broker(replica).is_some_and(|broker| broker.has_online_directory(directory));
    let change = if is_online { Change::default() } else { Change::lost(replica, directory) };
    let has_elr = image.feature(ELIGIBLE_LEADER_REPLICAS) > 0;
    let election = Election::of(image, topic, change, has_elr, defaults);
    let is_candidate = partition.elr.contains(&replica) || partition.last_known_elr.contains(&replica);
    let elects = change.concerns(&partition) || partition.leader == NodeId::NONE || is_candidate;
    let record = elects.then(|| election.run(topic.id, index, &partition)).flatten();
    let mut record = record.unwrap_or_else(|| PartitionChangeRecord {
        partition_id: index.0,
        topic_id: topic.id.0,
        ..Default::default()
    });
    record.directories = Some(partition.directories.iter().map(|directory| directory.0).collect());
    Some(record)
}

/// The record by which a partition becomes what somebody asks for; `None` if it is that already.
pub(crate) fn change(
    image: &Image,
    topic: &Topic,
    index: PartitionIndex,
    target: Target,
    defaults: Defaults,
) -> Option<PartitionChangeRecord> {
    let has_elr = image.feature(ELIGIBLE_LEADER_REPLICAS) > 0;
    let election = Election::of(image, topic, Change::default(), has_elr, defaults);
    election.change(topic.id, index, topic.partition(index)?, target)
}

/// Whether the topic, or else the cluster, has records rather lost than out of reach.
pub(crate) fn may_elect_uncleanly(image: &Image, topic: &Topic, defaults: Defaults) -> bool {
    Election::of(image, topic, Change::default(), false, defaults).unclean
}

/// The topic's `min.insync.replicas`.
pub(crate) fn min_insync_replicas(image: &Image, topic: &Topic, defaults: Defaults) -> usize {
    Election::of(image, topic, Change::default(), true, defaults).min_insync_replicas.unwrap_or(1)
}

/// What a partition is to be. Who leads follows from it.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// The brokers that are to have a copy, the preferred leader first; those that a reassignment takes away last.
    pub(crate) replicas: Vec<NodeId>,
    /// Those that a reassignment adds.
    pub(crate) adding: Vec<NodeId>,
    /// Those that it takes away.
    pub(crate) removing: Vec<NodeId>,
    /// Who has everything committed.
    pub(crate) isr: Vec<NodeId>,
    /// Whether the leader has recovered from an unclean election.
    pub(crate) recovery: LeaderRecoveryState,
    /// Who is to lead.
    pub(crate) wish: Wish,
}

/// Who is to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wish {
    /// Who leads already, while that is possible.
    Same,
    /// The first replica of the assignment.
    Preferred,
    /// Anybody who is alive, though records may be lost.
    Anybody,
}

impl Target {
    /// What it is.
    pub(crate) fn of(partition: &Partition) -> Self {
        Self {
            replicas: partition.replicas.clone(),
            adding: partition.adding_replicas.clone(),
            removing: partition.removing_replicas.clone(),
            isr: partition.isr.clone(),
            recovery: partition.leader_recovery_state,
            wish: Wish::Same,
        }
    }

    /// Whether replicas are on their way.
    pub(crate) fn is_reassigned(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// Ends a reassignment once those that stay suffice: all that were added are in sync, and where there are to be fewer
    /// replicas than before, all of them. Unlike in Kafka, `min_in_sync` of them must be, too: the copies that go are deleted.
    fn end_reassignment(&mut self, min_in_sync: usize) {
        if !self.is_reassigned() {
            return;
        }
        let stays = |id: &&NodeId| !self.removing.contains(id);
        let isr: Vec<_> = self.isr.iter().filter(stays).copied().collect();
        let replicas: Vec<_> = self.replicas.iter().filter(stays).copied().collect();
        let shrinks = self.adding.len() < self.removing.len();
        let needed = if shrinks { &replicas } else { &self.adding };
        let are_enough = isr.len() >= min_in_sync.min(replicas.len()).max(1);
        if are_enough && needed.iter().chain(&self.adding).all(|id| isr.contains(id)) {
            (self.replicas, self.isr) = (replicas, isr);
            (self.adding, self.removing) = Default::default();
        }
    }
}

/// Whether any partition is led by the broker.
pub(crate) fn leads_any(image: &Image, broker: NodeId) -> bool {
    image.topics().any(|topic| topic.partitions.values().any(|partition| partition.leader == broker))
}

/// The elections of a topic's partitions.
struct Election<'a> {
    image: &'a Image,
    change: Change,
    unclean: bool,
    /// `min.insync.replicas`, where ELR is on.
    min_insync_replicas: Option<usize>,
}

/// Who leads.
enum Leader {
    /// It has everything committed.
    Clean(NodeId),
    /// It may lack some of it.
    Unclean(NodeId),
    Nobody,
}

impl Change {
    /// A broker that cannot lead any more.
    pub(crate) fn leaving(broker: NodeId) -> Self {
        Self { leaving: Some(broker), ..Self::default() }
    }

    /// A broker that comes back and was not stopped cleanly.
    pub(crate) fn unclean(broker: NodeId) -> Self {
        Self { unclean: Some(broker), ..Self::default() }
    }

    /// A broker that can lead from now on.
    pub(crate) fn joining(broker: NodeId) -> Self {
        Self { joining: Some(broker), ..Self::default() }
    }

    /// A directory that is lost.
    pub(crate) fn lost(broker: NodeId, directory: DirectoryId) -> Self {
        Self { lost: Some((broker, directory)), ..Self::default() }
    }

    fn concerns(self, partition: &Partition) -> bool {
        let leaves = self.leaving.is_some_and(|broker| partition.isr.contains(&broker));
        let lacks = self
            .unclean
            .is_some_and(|broker| partition.isr.contains(&broker) || partition.elr.contains(&broker));
        let joins = self.joining.is_some() && partition.leader == NodeId::NONE;
        let loses = self.lost.is_some_and(|(broker, directory)| {
            partition.directory(broker) == Some(directory) && partition.isr.contains(&broker)
        });
        leaves || lacks || joins || loses
    }

    /// The broker that leaves the ISR of a partition that the change concerns.
    fn removed(self) -> Option<NodeId> {
        self.leaving.or(self.unclean).or(self.lost.map(|(broker, _)| broker))
    }
}

impl<'a> Election<'a> {
    /// The topic's own configs, or those of all brokers, or what the node was started with.
    fn of(image: &'a Image, topic: &Topic, change: Change, has_elr: bool, defaults: Defaults) -> Self {
        let of_topic = image.config(&Resource::topic(topic.name.clone()));
        let of_all = image.config(&Resource::broker(""));
        let config = |name: &str| of_topic.get(name).or_else(|| of_all.get(name));
        let unclean = config(UNCLEAN_LEADER_ELECTION)
            .map_or(defaults.unclean, |value| value.trim().eq_ignore_ascii_case("true"));
        let min_insync_replicas = config(MIN_INSYNC_REPLICAS)
            .and_then(|value| value.trim().parse().ok())
            .unwrap_or(defaults.min_insync_replicas);
        let min_insync_replicas = usize::try_from(min_insync_replicas).unwrap_or(1);
        Self { image, change, unclean, min_insync_replicas: has_elr.then_some(min_insync_replicas) }
    }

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

    fn change(
        &self,
        topic: TopicId,
        index: PartitionIndex,
        partition: &Partition,
        mut target: Target,
    ) -> Option<PartitionChangeRecord> {
        target.end_reassignment(self.min_insync_replicas.unwrap_or(1));
        let Target { replicas, adding, removing, isr, recovery, .. } = &target;
        let (mut elr, mut last_known) = self.eligible(partition, isr);
        elr.retain(|id| replicas.contains(id));
        let mut record =
            PartitionChangeRecord { partition_id: index.0, topic_id: topic.0, ..Default::default() };
        let (id, is_clean) = match self.leader(partition, &target, &elr) {
            Leader::Clean(id) => (id, true),
            Leader::Unclean(id) => (id, false),
            Leader::Nobody => (NodeId::NONE, true),
        };
        // Who holds a replica that is taken away must not be heard any more: the epoch goes up with the leader's name.
        let is_one_less = partition.replicas.iter().any(|id| !replicas.contains(id));
        if id != partition.leader || is_one_less {
            record.leader = id.0;
        }
        let recovery = if is_clean { *recovery } else { LeaderRecoveryState::Recovering };
        if recovery != partition.leader_recovery_state {
            record.leader_recovery_state = recovery.number();
        }
        // Whoever else was eligible has all that is committed, too, unless this leader has not.
        let is_alone = id != NodeId::NONE && (!is_clean || !isr.contains(&id));
        if is_alone {
            elr.retain(|eligible| is_clean && *eligible != id);
            last_known.clear();
        }
        let may_be_empty = self.min_insync_replicas.is_some();
        if is_alone {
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

    /// Where the replicas lie: those that stay, where they are.
    fn directories(&self, partition: &Partition, replicas: &[NodeId]) -> Option<Vec<Uuid>> {
        let directory =
            |id: &NodeId| partition.directory(*id).unwrap_or_else(|| default_directory(self.image, *id)).0;
        let is_known = self.image.feature(METADATA_VERSION) >= level::DIRECTORY_ASSIGNMENT;
        is_known.then(|| replicas.iter().map(directory).collect())
    }

    /// The eligible leader replicas beside this ISR, and the last leader that is known.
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
        let mut last_known = partition.last_known_elr.clone();
        let unclean = elr.extract_if(.., |id| Some(*id) == self.change.unclean);
        last_known.extend(unclean.filter(|id| !partition.last_known_elr.contains(id)));
        if !isr.is_empty() {
            last_known.retain(|id| !isr.contains(id) && !partition.is_lost(*id));
        }
        (elr, last_known)
    }

    fn leader(&self, partition: &Partition, target: &Target, elr: &[NodeId]) -> Leader {
        let Target { replicas, isr, wish, .. } = target;
        let eligible = |id: &NodeId| isr.contains(id) || (isr.is_empty() && elr.contains(id));
        let can_lead = |id: &NodeId| self.can_lead(partition, *id);
        let preferred = replicas.first().filter(|_| *wish == Wish::Preferred);
        let mut wished = preferred.into_iter().chain([&partition.leader]);
        if let Some(id) = wished.find(|id| eligible(id) && can_lead(id)) {
            return Leader::Clean(*id);
        }
        if let Some(id) = replicas.iter().find(|id| eligible(id) && can_lead(id)) {
            return Leader::Clean(*id);
        }
        if self.min_insync_replicas.is_some()
            && isr.is_empty()
            && elr.is_empty()
            && partition.leader == NodeId::NONE
            && let Some(last) = partition.last_known_elr.iter().find(|id| !partition.is_lost(**id))
            && can_lead(last)
        {
            return Leader::Unclean(*last);
        }
        let may_lose = self.unclean || *wish == Wish::Anybody;
        let lost = || replicas.iter().find(|id| partition.is_lost(**id) && self.is_active(**id));
        let any = replicas.iter().find(|id| can_lead(id)).or_else(lost).filter(|_| may_lose);
        any.map_or(Leader::Nobody, |id| Leader::Unclean(*id))
    }

    fn can_lead(&self, partition: &Partition, id: NodeId) -> bool {
        self.is_active(id) && self.image.has_online_directory(partition, id)
    }

    fn is_active(&self, id: NodeId) -> bool {
        let broker = self.image.broker(id).filter(|_| Some(id) != self.change.removed());
        broker.is_some_and(|broker| Some(id) == self.change.joining || broker.is_active())
    }
}

fn numbers(ids: &[NodeId]) -> Vec<i32> {
    ids.iter().map(|id| id.0).collect()
}
