//! The coordinator's in-memory state for consumer, share and streams groups: which groups were checked
//! against the current metadata, so that topics are hashed only after a change, and which classic members
//! must rejoin. This state is not persisted, and is reset at each election.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::Offset;
use metadata::image::Image;

use crate::{GroupId, MemberId};

/// The transient state of consumer, share and streams groups, which is not in the log.
#[derive(Debug)]
pub struct TransientState {
    /// The groups that were checked against the current metadata image, each with its group epoch after the
    /// check.
    refreshed: BTreeMap<GroupId, i32>,
    /// The offset of the last metadata image that added topics.
    pub(super) new_topics_at: Offset,
    /// Classic members that got REBALANCE_IN_PROGRESS and have not rejoined yet.
    must_rejoin: BTreeSet<(GroupId, MemberId)>,
    /// For a pending resolution of regular expressions: the topics visible to the member that triggered it.
    pub(crate) topic_filters: BTreeMap<GroupId, std::sync::Arc<dyn crate::request::TopicFilter>>,
    /// The initializations of share partitions that are in flight.
    pub(crate) attempts: crate::share::InitializationAttempts,
    pub(crate) streams: crate::streams::StreamsTransientStates,
}

impl TransientState {
    /// Creates the state in which every group needs a metadata refresh, and every topic counts as new.
    pub(crate) fn new(image: &Image) -> Self {
        Self {
            refreshed: BTreeMap::new(),
            new_topics_at: image.offset(),
            must_rejoin: BTreeSet::new(),
            topic_filters: BTreeMap::new(),
            attempts: Default::default(),
            streams: Default::default(),
        }
    }

    /// Marks every group for a metadata refresh, after the metadata image has changed.
    pub(crate) fn metadata_changed(&mut self, before: &Image, now: &Image) {
        self.refreshed.clear();
        if now.has_new_topics(before) {
            self.new_topics_at = now.offset();
        }
    }

    /// Whether a group needs a metadata refresh: it was not checked, or a failed append rolled its epoch
    /// back.
    pub(crate) fn needs_refresh(&self, group: &str, epoch: i32) -> bool {
        self.refreshed.get(group).is_none_or(|refreshed| epoch < *refreshed)
    }

    /// Records that the group, at this epoch, reflects the current metadata.
    pub(crate) fn mark_refreshed(&mut self, group: &GroupId, epoch: i32) {
        self.refreshed.insert(group.clone(), epoch);
    }

    /// Records that a classic member must rejoin. Returns false if that was already recorded.
    pub(super) fn require_rejoin(&mut self, group: &GroupId, member: &MemberId) -> bool {
        self.must_rejoin.insert((group.clone(), member.clone()))
    }

    /// Records that a classic member has rejoined or was removed.
    pub(super) fn mark_rejoined(&mut self, group: &GroupId, member: &MemberId) {
        self.must_rejoin.remove(&(group.clone(), member.clone()));
    }

    /// Marks the group for a metadata refresh.
    pub(crate) fn request_refresh(&mut self, group: &str) {
        self.refreshed.remove(group);
    }
}
