//! What the coordinator remembers between two heartbeats: which groups know the present topics, so that they are looked at
//! only when something changed, and who was told to join again. All of it may be forgotten.

use std::collections::{BTreeMap, BTreeSet};

use base::ids::Offset;
use metadata::image::Image;

use crate::{GroupId, MemberId};

/// See the module.
#[derive(Debug)]
pub struct Upkeep {
    /// Groups that were compared with the present metadata, each with the epoch that it reached by that.
    checked: BTreeMap<GroupId, i32>,
    /// The metadata in which topics appeared last.
    pub(super) new_topics_at: Offset,
    /// Classic members that were told to join again and have not yet.
    sent_back: BTreeSet<(GroupId, MemberId)>,
    /// For a pending resolution of regular expressions: the topics visible to the member that triggered it.
    pub(crate) topic_filters: BTreeMap<GroupId, std::sync::Arc<dyn crate::request::TopicFilter>>,
    /// The initializations of share partitions that are in flight.
    pub(crate) attempts: crate::share::Attempts,
    pub(crate) streams: crate::streams::Transients,
}

impl Upkeep {
    /// Nothing was looked at yet, and every topic may be new.
    pub(crate) fn new(image: &Image) -> Self {
        Self {
            checked: BTreeMap::new(),
            new_topics_at: image.offset(),
            sent_back: BTreeSet::new(),
            topic_filters: BTreeMap::new(),
            attempts: Default::default(),
            streams: Default::default(),
        }
    }

    /// The metadata is another one.
    pub(crate) fn metadata_changed(&mut self, before: &Image, now: &Image) {
        self.checked.clear();
        if now.has_new_topics(before) {
            self.new_topics_at = now.offset();
        }
    }

    /// Whether a group at this epoch may not know of a change. A write that failed takes the epoch back.
    pub(crate) fn is_due(&self, group: &str, epoch: i32) -> bool {
        self.checked.get(group).is_none_or(|checked| epoch < *checked)
    }

    /// The group knows everything at this epoch.
    pub(crate) fn check(&mut self, group: &GroupId, epoch: i32) {
        self.checked.insert(group.clone(), epoch);
    }

    /// The member is told to join again. Whether that is new.
    pub(super) fn send_back(&mut self, group: &GroupId, member: &MemberId) -> bool {
        self.sent_back.insert((group.clone(), member.clone()))
    }

    /// The member has joined again, or is gone.
    pub(super) fn has_joined(&mut self, group: &GroupId, member: &MemberId) {
        self.sent_back.remove(&(group.clone(), member.clone()));
    }

    /// Forgets that the group was compared with the metadata.
    pub(crate) fn forget(&mut self, group: &str) {
        self.checked.remove(group);
    }
}
