//! Snapshots of this node's coordinator state, for the metrics page. A partition that is still loading
//! contributes nothing.

use std::sync::Arc;

use base::ids::Offset;
use base::time::WallTime;
use groups::list::{list, member_count};
use protocol::messages::list_groups_request::ListGroupsRequest;
use protocol::messages::list_groups_response::ListedGroup;

use crate::broker::Broker;
use crate::gather::gather;

/// A group that this node coordinates.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GroupStatistics {
    /// The group id.
    pub id: String,
    /// The group state, as ListGroups names it.
    pub state: String,
    /// The number of members.
    pub members: usize,
    /// The committed offsets, by topic and partition.
    pub offsets: Vec<(String, i32, Offset)>,
}

/// The progress of a share group in a partition whose state this node coordinates.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ShareProgress {
    /// The group.
    pub group: Arc<str>,
    /// The topic.
    pub topic: Arc<str>,
    /// The partition.
    pub partition: i32,
    /// Delivery is complete below this offset.
    pub start_offset: Offset,
    /// The number of records above the start offset whose delivery is complete.
    pub complete: i64,
}

impl Broker {
    /// Calls `finish` with all share partitions that have a start offset, on any thread.
    pub fn share_progress(&self, finish: impl FnOnce(Vec<ShareProgress>) + Send + 'static) {
        let Some(shares) = self.shares() else { return finish(Vec::new()) };
        let partitions = shares.coordinators.partitions();
        let parts = gather(vec![Vec::new(); partitions.len()], |all| finish(all.concat()));

        for (partition, part) in partitions.into_iter().zip(parts) {
            let image = self.image();
            shares.coordinators.read_partition(partition, move |shard| {
                let Ok(shard) = shard else { return };
                let started = shard.committed().states().filter(|(_, state)| state.start_offset >= 0);
                let progress = started.filter_map(|(key, state)| {
                    Some(ShareProgress {
                        group: key.group.clone(),
                        topic: image.topic_by_id(key.topic)?.name.clone(),
                        partition: key.partition.0,
                        start_offset: Offset(state.start_offset),
                        complete: state.complete_count.max(0).into(),
                    })
                });
                part.complete(progress.collect());
            });
        }
    }

    /// Calls `finish` with all groups, on any thread.
    pub fn group_statistics(&self, finish: impl FnOnce(Vec<GroupStatistics>) + Send + 'static) {
        let partitions = self.groups().partitions();
        let parts =
            gather(vec![Vec::new(); partitions.len()], |all| finish(all.into_iter().flatten().collect()));

        for (partition, part) in partitions.into_iter().zip(parts) {
            self.groups().read_partition(partition, move |shard| {
                let Ok(shard) = shard else { return };
                let (coordinator, groups) = (shard.leader_state(), shard.committed());
                let statistics = |group: ListedGroup| {
                    let offsets = groups.offsets().of_group(&group.group_id);
                    let offsets = offsets
                        .map(|(topic, partition, committed)| (topic.to_owned(), partition, committed.offset));
                    GroupStatistics {
                        members: member_count(coordinator, groups, &group.group_id),
                        offsets: offsets.collect(),
                        id: group.group_id,
                        state: group.group_state,
                    }
                };

                let listed = list(coordinator, groups, &ListGroupsRequest::default());
                part.complete(listed.into_iter().map(statistics).collect());
            });
        }
    }

    /// Calls `finish` with the state and the start of the latest transaction of each transactional id, on any
    /// thread.
    pub fn transaction_statistics(
        &self,
        finish: impl FnOnce(Vec<(&'static str, Option<WallTime>)>) + Send + 'static,
    ) {
        let partitions = self.transactions().partitions();
        let parts = gather(vec![Vec::new(); partitions.len()], |all| finish(all.concat()));

        for (partition, part) in partitions.into_iter().zip(parts) {
            self.transactions().read_partition(partition, move |shard| {
                let Ok(shard) = shard else { return };
                part.complete(
                    shard
                        .committed()
                        .iter()
                        .map(|(_, transaction)| (transaction.state.name(), transaction.began))
                        .collect(),
                );
            });
        }
    }
}
