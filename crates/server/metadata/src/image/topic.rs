//! Topics and partitions in the metadata image.

use std::sync::Arc;

use base::ids::{DirectoryId, LeaderEpoch, NodeId, PartitionIndex, TopicId};
use imbl::OrdMap;

/// A topic.
#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    /// The topic id, which is not reused after deletion.
    pub id: TopicId,
    /// The topic name, which may be reused after deletion.
    pub name: Arc<str>,
    /// The topic's partitions by index: 0, 1, 2 … without a gap once the topic's records are all replayed.
    pub partitions: OrdMap<PartitionIndex, Arc<Partition>>,
}

/// A partition's replica assignment and leadership state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Partition {
    /// The assigned replicas, the preferred leader first.
    pub replicas: Vec<NodeId>,
    /// The log directory of each replica, in the same order.
    pub directories: Vec<DirectoryId>,
    /// The in-sync replicas.
    pub isr: Vec<NodeId>,
    /// The replicas that a reassignment is removing.
    pub removing_replicas: Vec<NodeId>,
    /// The replicas that a reassignment is adding.
    pub adding_replicas: Vec<NodeId>,
    /// The eligible leader replicas (KIP-966): not in the ISR, but known to have all committed records.
    pub elr: Vec<NodeId>,
    /// The candidates while ISR and ELR are empty (KIP-966): the last leader, then the replicas that were
    /// eligible until an unclean shutdown.
    pub last_known_elr: Vec<NodeId>,
    /// The leader, or [`NodeId::NONE`].
    pub leader: NodeId,
    /// Whether the leader is still recovering from an unclean election.
    pub leader_recovery_state: LeaderRecoveryState,
    /// The leader epoch, incremented by every record that sets the leader.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch, incremented by every `PartitionChangeRecord`.
    pub partition_epoch: i32,
}

/// The leader recovery state (KIP-704).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum LeaderRecoveryState {
    /// The leader was elected from the ISR, or has recovered since its election.
    #[default]
    Recovered,
    /// The leader was elected uncleanly, and is alone in the ISR until it has recovered.
    Recovering,
}

impl LeaderRecoveryState {
    /// Returns the state with this code, or `None` for an unknown code.
    pub fn from_number(number: i8) -> Option<Self> {
        match number {
            0 => Some(Self::Recovered),
            1 => Some(Self::Recovering),
            _ => None,
        }
    }

    /// Returns the code used in records and requests.
    pub fn number(self) -> i8 {
        self as i8
    }
}

impl Topic {
    /// Returns the partition with this index.
    pub fn partition(&self, index: PartitionIndex) -> Option<&Partition> {
        self.partitions.get(&index).map(Arc::as_ref)
    }

    /// Returns whether the partition exists. Partitions are numbered from 0 without gaps.
    pub fn has_partition(&self, index: PartitionIndex) -> bool {
        usize::try_from(index.0).is_ok_and(|index| index < self.partitions.len())
    }
}

impl Partition {
    /// Returns whether a replica has reported that it lost records and has not caught up since.
    pub fn is_lost(&self, replica: NodeId) -> bool {
        self.directory(replica) == Some(DirectoryId::LOST)
    }

    /// Returns a replica's log directory, or `None` if the broker is not a replica.
    pub fn directory(&self, replica: NodeId) -> Option<DirectoryId> {
        let place = self.replicas.iter().position(|id| *id == replica)?;
        self.directories.get(place).copied()
    }
}
