//! Members go: because they say so, or because nothing is heard of them.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::change::Change;
use super::member::{AWAY, Member};
use super::partitions::Held;
use super::records;
use crate::MemberId;
use crate::classic::ClassicGroups;

impl Change<'_> {
    /// These members leave for good, those of them that are there.
    pub(super) fn leave(&mut self, classic: &mut ClassicGroups, ids: &[MemberId]) {
        let leaving: Vec<(&MemberId, Arc<Member>)> =
            ids.iter().filter_map(|id| Some((id, self.group.members.get(id)?.clone()))).collect();
        if leaving.is_empty() {
            return;
        }
        let names: Vec<&str> = leaving.iter().map(|(id, _)| id.as_ref()).collect();
        if self.is_left_to_classic(&names) {
            return self.downgrade(classic, &names, true);
        }
        for (id, _) in &leaving {
            records::gone(&self.id, id).into_iter().for_each(|record| self.write(record));
            self.cancel_all(id);
        }
        let expressions: BTreeSet<_> = leaving.iter().filter_map(|(_, member)| member.expression()).collect();
        for expression in expressions {
            if self.readers_by(expression) == 0 {
                self.write(records::expression(&self.id, expression, None));
            }
        }
        let hash = self.group.hash_of_topics(&self.context.surroundings.image);
        self.write(records::epoch(&self.id, self.group.epoch + 1, hash));
        if self.group.members.is_empty() {
            self.upkeep.forget(&self.id);
        }
    }

    /// A static member's process goes for a moment: its partitions stay its own until it is back or its session ends.
    pub(super) fn go_away(&mut self, id: &MemberId) {
        let member = self.member(id);
        // Whoever comes back is somebody else, to whom all of them are old.
        let assigned = member.assigned.iter().map(|held| Held { since: 0, ..*held });
        let away = Member {
            epoch: AWAY,
            assigned: assigned.collect(),
            revoking: Arc::default(),
            ..member.as_ref().clone()
        };
        self.write(records::current(&self.id, id, Some(&away)));
    }
}
