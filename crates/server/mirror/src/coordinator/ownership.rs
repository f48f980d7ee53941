//! Decides which cluster owns the ACLs and configs of a topic or group.
//!
//! A promotion or failover hands over a topic and the groups that read it. Nothing is stored for that: the owner
//! follows from the states of the topics.

use std::collections::{BTreeMap, BTreeSet};

use reports::mirrors::State;

use super::Coordinator;
use super::group_offsets::{self, Group};
use crate::error::Result;
use crate::mirror::View;

/// The cluster in which a resource's ACLs and configs are changed. If a resource has both owners, `Destination` wins,
/// so it is the greater variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Owner {
    Source,
    Destination,
}

impl Owner {
    pub(super) fn of_topic(state: State) -> Self {
        match state {
            State::Stopping | State::Stopped => Self::Destination,
            _ => Self::Source,
        }
    }
}

/// The groups of both clusters, each with the owners of the mirror's topics for which it has offsets.
#[derive(Default)]
pub(super) struct GroupOwners {
    pub(super) at_source: BTreeMap<String, BTreeSet<Owner>>,
    pub(super) at_destination: BTreeMap<String, BTreeSet<Owner>>,
}

impl GroupOwners {
    /// Returns the owner of a group, or `None` if the group reads none of the mirror's topics.
    pub(super) fn owner(&self, group: &str) -> Option<Owner> {
        self.at_source.get(group).into_iter().chain(self.at_destination.get(group)).flatten().copied().max()
    }

    pub(super) fn notes(&self) -> impl Iterator<Item = String> {
        self.at_source.iter().filter(|(_, owners)| owners.len() > 1).map(|(group, _)| {
            format!(
                "group {group} reads promoted and mirrored topics; its ACLs and configs are no longer copied"
            )
        })
    }
}

impl Coordinator {
    pub(super) async fn group_owners(&self, view: &View) -> Result<GroupOwners> {
        let mirror = &self.mirror;
        let mut owners = GroupOwners::default();
        let has_promoted =
            view.topics.values().any(|topic| Owner::of_topic(topic.stored.state) == Owner::Destination);
        if !has_promoted && mirror.local.broker.access().policy().is_none() {
            // The source owns all configs, and there are no ACLs.
            return Ok(owners);
        }

        let topic_owners = |group: &Group| -> BTreeSet<Owner> {
            let topics = group.offsets.keys().filter_map(|(name, _)| view.topics.get(name));
            topics.map(|topic| Owner::of_topic(topic.stored.state)).collect()
        };
        for group in self.source_groups(view, false).await {
            let group = group?;
            owners.at_source.insert(group.id.clone(), topic_owners(&group));
        }
        for channel in mirror.local.channels() {
            // All groups here are read, because `groups.exclude` must not take a moved group's ACLs away.
            for group in group_offsets::read_all(channel, |_| true, false).await {
                let group = group?;
                owners.at_destination.insert(group.id.clone(), topic_owners(&group));
            }
        }
        Ok(owners)
    }
}
