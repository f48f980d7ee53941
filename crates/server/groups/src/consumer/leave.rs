//! Removes members from a consumer group, when they leave or time out.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::member::{Member, STATIC_LEAVE_EPOCH};
use super::partitions::OwnedPartition;
use super::records;
use super::update::GroupUpdate;
use crate::MemberId;
use crate::classic::ClassicGroups;

impl GroupUpdate<'_> {
    /// Removes those of these members that exist and bumps the group epoch, or downgrades the group if only
    /// classic members remain.
    pub(super) fn leave(&mut self, classic: &mut ClassicGroups, ids: &[MemberId]) {
        let leaving: Vec<(&MemberId, Arc<Member>)> =
            ids.iter().filter_map(|id| Some((id, self.group.members.get(id)?.clone()))).collect();
        if leaving.is_empty() {
            return;
        }

        let names: Vec<&str> = leaving.iter().map(|(id, _)| id.as_ref()).collect();
        if self.should_downgrade(&names) {
            // `true` makes the new classic group rebalance.
            return self.downgrade(classic, &names, true);
        }

        for (id, _) in &leaving {
            for record in records::member_tombstones(&self.id, id) {
                self.write(record);
            }
            self.cancel_all(id);
        }

        // A regular expression is deleted with its last subscriber.
        let expressions: BTreeSet<_> = leaving.iter().filter_map(|(_, member)| member.expression()).collect();
        for expression in expressions {
            if self.regex_subscriber_count(expression) == 0 {
                self.write(records::expression(&self.id, expression, None));
            }
        }

        let hash = self.group.metadata_hash(&self.context.coordinator.image);
        self.write(records::epoch(&self.id, self.group.epoch + 1, hash));

        // The refresh makes the next member that joins recompute the metadata hash.
        if self.group.members.is_empty() {
            self.transient_state.request_refresh(&self.id);
        }
    }

    /// Marks a static member as temporarily left. The member keeps its partitions until it rejoins or its session
    /// expires.
    pub(super) fn leave_temporarily(&mut self, id: &MemberId) {
        let member = self.member(id);
        // The restarted member begins at member epoch 0, so the partitions' assignment epochs are reset (KIP-1251).
        let assigned = member.assigned.iter().map(|entry| OwnedPartition { assignment_epoch: 0, ..*entry });
        let away = Member {
            epoch: STATIC_LEAVE_EPOCH,
            assigned: assigned.collect(),
            revoking: Arc::default(),
            ..member.as_ref().clone()
        };
        self.write(records::current(&self.id, id, Some(&away)));
    }
}
