//! Moves a member one step towards its target: the member revokes first, and gets a task only when no other member
//! holds that task.

use std::collections::BTreeSet;

use super::group::{Member, MemberState, StreamsGroup, Task, Tasks};

impl Tasks {
    fn is_empty(&self) -> bool {
        self.active.is_empty() && self.standby.is_empty()
    }

    fn intersects(&self, other: &Self) -> bool {
        !self.active.is_disjoint(&other.active) || !self.standby.is_disjoint(&other.standby)
    }

    pub(super) fn is_subset(&self, other: &Self) -> bool {
        self.active.is_subset(&other.active) && self.standby.is_subset(&other.standby)
    }

    fn minus(&self, other: &Self) -> Self {
        Self { active: &self.active - &other.active, standby: &self.standby - &other.standby }
    }
}

impl StreamsGroup {
    /// Returns the member's next state, or `None` if it is unchanged. `owned` is what its heartbeat reports.
    pub(super) fn reconcile(
        &self,
        id: &str,
        member: &Member,
        target: &Tasks,
        owned: Option<&Tasks>,
    ) -> Option<Member> {
        let target_epoch = self.membership.assignment_epoch;

        // Whether the member might still own any of these tasks. A heartbeat that lists no tasks confirms no
        // revocation.
        let may_own = |tasks: &Tasks| !tasks.is_empty() && owned.is_none_or(|owned| owned.intersects(tasks));

        // `revoking_epoch` is the member's epoch if this step finds tasks to revoke. A member that has just confirmed
        // a revocation advances by one epoch even then, and any other member keeps its epoch.
        let revoking_epoch = match member.state {
            MemberState::Stable if member.epoch == target_epoch => return None,
            MemberState::Unrevoked if may_own(&member.revoking) => return None,
            MemberState::Unrevoked => (member.epoch + 1).min(target_epoch),
            MemberState::Stable | MemberState::Unreleased => member.epoch,
        };

        let revoking = member.assigned.minus(target);
        let mut next = Member {
            assigned: member.assigned.minus(&revoking),
            revoking: Tasks::default(),
            ..member.clone()
        };
        if may_own(&revoking) {
            next.state = MemberState::Unrevoked;
            next.epoch = revoking_epoch;
            next.revoking = revoking;
        } else {
            // A task is blocked as active while another member runs it, and in both roles while another member of the
            // same process holds it.
            let granted = target.minus(&next.assigned).minus(&self.blocked(id, &member.metadata.process_id));
            next.assigned_at.extend(granted.active.iter().map(|task| (task.clone(), target_epoch)));
            next.assigned.active.extend(granted.active);
            next.assigned.standby.extend(granted.standby);
            next.state = if next.assigned == *target { MemberState::Stable } else { MemberState::Unreleased };
            next.epoch = target_epoch;
        }

        next.assigned_at
            .retain(|task, _| next.assigned.active.contains(task) || next.revoking.active.contains(task));
        (next != *member).then_some(Member { previous_epoch: member.epoch, ..next })
    }

    /// The tasks that a member cannot get in each role, because of what the other members hold.
    fn blocked(&self, id: &str, process: &str) -> Tasks {
        let mut active = BTreeSet::<Task>::new();
        let mut in_process = BTreeSet::<Task>::new();
        for (_, other) in self.membership.members.iter().filter(|(other, _)| ***other != *id) {
            for held in [&other.assigned, &other.revoking] {
                active.extend(held.active.iter().cloned());
                if other.metadata.process_id == process {
                    in_process.extend(held.active.iter().chain(&held.standby).cloned());
                }
            }
        }
        active.extend(in_process.iter().cloned());
        Tasks { active, standby: in_process }
    }
}
