//! Fences several brokers in one batch.
//!
//! Brokers that are fenced together leave each ISR at the same high watermark, so each of them had every committed
//! record. If they were fenced one after another, that would be known only of the last.

use std::collections::BTreeSet;

use base::ids::{LeaderEpoch, NodeId, Offset};
use machine::{ReplicatedState, Stamp};
use protocol::metadata_record::MetadataRecord;
use protocol::records::partition_change_record::PartitionChangeRecord;

use super::broker_lifecycle::Brokers;
use super::partition_leader_election::Defaults;
use crate::features::ELIGIBLE_LEADER_REPLICAS;
use crate::image::{Image, Partition, ReplayError};
use crate::state::State;

/// Where to list the former ISR members of a partition whose ISR ends below `min.insync.replicas`, if they are not in
/// its ELR already.
#[derive(Clone, Copy)]
enum FormerMembers {
    /// In the ELR, so that any of the former members can be elected.
    InElr,
    /// In the last known ELR. The elections stay as they are, but `log_comparison` need not wait for the member that
    /// was fenced last.
    InLastKnownElr,
}

/// Returns the records that fence these brokers, for a quorum that is rebuilt while no controller runs.
pub(crate) fn fence_offline(
    state: State,
    brokers: impl Iterator<Item = NodeId>,
    next_offset: Offset,
    epoch: LeaderEpoch,
) -> Result<Vec<MetadataRecord>, ReplayError> {
    let defaults = Defaults { unclean: false, min_insync_replicas: 1 };
    let context = Brokers { state: &state, next_offset, defaults, reports: None };
    context.fence_all(brokers, epoch, FormerMembers::InElr)
}

impl Brokers<'_> {
    /// Returns the records that fence the broker `expired` together with all `silent` brokers, if some partition has
    /// no other in-sync replica. That is what a power loss looks like. Returns `None` otherwise.
    pub(crate) fn fence_with_silent(
        &self,
        expired: NodeId,
        silent: &BTreeSet<NodeId>,
        epoch: LeaderEpoch,
    ) -> Option<Vec<MetadataRecord>> {
        let image = self.state.image();
        if silent.len() < 2 || image.feature(ELIGIBLE_LEADER_REPLICAS) == 0 {
            return None;
        }

        let is_stranded = |partition: &Partition| {
            partition.isr.len() > 1
                && partition.isr.contains(&expired)
                && partition.isr.iter().all(|id| silent.contains(id))
        };
        if !image.topics().flat_map(|topic| topic.partitions.values()).any(|partition| is_stranded(partition))
        {
            return None;
        }
        self.fence_all(silent.iter().copied(), epoch, FormerMembers::InLastKnownElr).ok()
    }

    /// Returns the records that fence the brokers in turn. Each broker's records are replayed on a copy of the state,
    /// so that the next broker's elections see them.
    fn fence_all(
        &self,
        brokers: impl Iterator<Item = NodeId>,
        epoch: LeaderEpoch,
        former_members: FormerMembers,
    ) -> Result<Vec<MetadataRecord>, ReplayError> {
        let mut state = self.state.clone();
        let mut next_offset = self.next_offset;
        let mut all = Vec::new();
        for id in brokers {
            let Some(broker) = state.image().broker(id).filter(|broker| !broker.fenced) else { continue };
            let records = Brokers { state: &state, next_offset, ..*self }.fence(broker);
            for record in &records {
                state.replay(Stamp::new(next_offset, epoch), record)?;
                next_offset = next_offset.next();
            }
            all.extend(records);
        }

        all.extend(list_former_members(self.state.image(), state.image(), former_members));
        Ok(all)
    }
}

/// Returns the records that add the ISR members which the fencing dropped to the list that `former_members` selects.
fn list_former_members(before: &Image, after: &Image, former_members: FormerMembers) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for topic in after.topics() {
        for (index, partition) in topic.partitions.iter().filter(|(_, partition)| !partition.elr.is_empty()) {
            let list = match former_members {
                FormerMembers::InElr => &partition.elr,
                FormerMembers::InLastKnownElr if partition.isr.is_empty() => &partition.last_known_elr,
                FormerMembers::InLastKnownElr => continue,
            };
            let was_in_sync = before.partition(topic.id, *index).into_iter().flat_map(|earlier| &earlier.isr);
            let is_listed =
                |id| partition.isr.contains(id) || partition.elr.contains(id) || list.contains(id);
            let dropped = was_in_sync.filter(|id| !is_listed(id));
            let ids: Vec<_> = list.iter().chain(dropped).map(|id| id.0).collect();
            if ids.len() == list.len() {
                continue;
            }

            let mut record =
                PartitionChangeRecord { partition_id: index.0, topic_id: topic.id.0, ..Default::default() };
            match former_members {
                FormerMembers::InElr => record.eligible_leader_replicas = Some(ids),
                FormerMembers::InLastKnownElr => record.last_known_elr = Some(ids),
            }
            records.push(MetadataRecord::PartitionChange(record));
        }
    }
    records
}
