//! Loads and unloads classic groups: on a change of coordinator, after a failed append, and on conversion to
//! or from a consumer group (KIP-848).

use base::error_code::ErrorCode;
use bytes::Bytes;
use machine::Ticket;
use protocol::records::group_metadata_value::GroupMetadataValue;

use super::group::{ClassicGroup, State};
use super::members::{Member, PendingRequest};
use super::update::GroupUpdate;
use super::{ClassicGroups, ClassicTimer};
use crate::GroupId;
use crate::coordinator::{Context, Decision};

impl ClassicGroups {
    /// Loads every group from its last persisted generation, after this node is elected.
    pub(crate) fn load(&mut self, context: &Context<'_>) -> Decision {
        let mut decision = Decision::nothing();
        for (id, record) in &context.groups.classic {
            self.load_one(context, id, record, &mut decision);
        }
        decision
    }

    /// Loads one group from its record. An empty group stays out of memory, unless a rolled-back removal left it with
    /// a later generation than the record's.
    fn load_one(
        &mut self,
        context: &Context<'_>,
        id: &GroupId,
        record: &GroupMetadataValue,
        decision: &mut Decision,
    ) {
        let issued =
            self.removed.get(id).map(|(issued, _)| *issued).filter(|issued| *issued > record.generation);
        if record.members.is_empty() && issued.is_none() {
            return;
        }

        let mut group = ClassicGroup::from_record(id.clone(), record);
        if let Some(issued) = issued {
            group.generation = issued;
            return self.adopt(context, group, !record.members.is_empty(), decision);
        }

        // `group.max.size` may have been lowered. The rebalance removes the members that rejoin last.
        let is_too_large = i64::from(context.coordinator.config.group_max_size) < group.members.len() as i64;
        // A rebalance in progress is not persisted. Normally it restarts when the departed member's session
        // expires. The record of a downgraded consumer group omits that member, so look for its unassigned
        // partitions.
        let rebalance = is_too_large || group.has_unassigned_partitions(&context.coordinator.image);
        self.adopt(context, group, rebalance, decision);
    }

    /// Adds a group, starts its members' session timers, and optionally starts a rebalance. The caller writes
    /// its record.
    pub(crate) fn adopt(
        &mut self,
        context: &Context<'_>,
        mut group: ClassicGroup,
        rebalance: bool,
        decision: &mut Decision,
    ) {
        let mut update = GroupUpdate::new(context, &mut group, decision);
        for member in update.group.members.iter() {
            update.out.reset_session_timeout(member);
        }
        if rebalance {
            update.prepare_rebalance();
        }
        self.groups.insert(group.id.clone(), group);
    }

    /// Removes a group that was converted or rolled back: cancels its timers and fails its pending requests
    /// with `code`.
    pub(crate) fn release(
        &mut self,
        context: &Context<'_>,
        id: &str,
        code: ErrorCode,
        decision: &mut Decision,
    ) -> Option<ClassicGroup> {
        let mut group = self.remove(id)?;
        let GroupUpdate { group: released, mut out, .. } = GroupUpdate::new(context, &mut group, decision);
        out.cancel(ClassicTimer::Join);
        out.cancel(ClassicTimer::Sync);
        let ids = released.members.iter().map(|member| &member.id).chain(&released.pending_members);
        for id in ids {
            out.cancel(ClassicTimer::Session(id.clone()));
        }
        for (id, request) in released.members.take_requests() {
            out.refuse(request, &id, code);
        }
        Some(group)
    }

    /// Reconciles the groups with the rolled-back state in `context`, after a failed append. Responses that
    /// waited for the lost records have already failed.
    pub(crate) fn restore(&mut self, context: &Context<'_>) -> Decision {
        let mut decision = Decision::nothing();
        let records = &context.groups.classic;
        let unknown: Vec<_> = self.groups.keys().filter(|id| !records.contains_key(*id)).cloned().collect();
        for id in unknown {
            self.release(context, &id, ErrorCode::COORDINATOR_NOT_AVAILABLE, &mut decision);
        }

        for (id, record) in records {
            match self.groups.get_mut(id) {
                Some(group) => GroupUpdate::new(context, group, &mut decision).restore(record),
                None => self.load_one(context, id, record, &mut decision),
            }
        }
        decision
    }

    /// Drops all groups, after this node resigns. Returns the tickets of pending JoinGroup and SyncGroup
    /// requests.
    pub(crate) fn unload(&mut self) -> Vec<Ticket> {
        self.removed.clear();
        let groups = std::mem::take(&mut self.groups).into_values();
        let requests = groups.flat_map(|mut group| group.members.take_requests());
        requests.map(|(_, request)| PendingRequest::ticket(request)).collect()
    }
}

impl GroupUpdate<'_> {
    /// Rebalances a Stable group whose assignment was not persisted, and undoes unpersisted static member
    /// replacements.
    fn restore(&mut self, record: &GroupMetadataValue) {
        if !matches!(self.group.state, State::Stable { .. }) {
            return;
        }
        if record.generation != self.group.generation {
            self.group.assign(|_| Bytes::new());
            return self.prepare_rebalance();
        }
        for member in &record.members {
            if self.group.members.get(&member.member_id).is_none() {
                self.undo_static_replacement(Member::from_record(
                    member,
                    record.protocol.as_deref().unwrap_or_default(),
                ));
            }
        }
    }

    /// Undoes a static member's replacement whose record was lost: the old member id is valid again, and the
    /// new process must rejoin.
    fn undo_static_replacement(&mut self, old: Member) {
        let instance = old.instance_id.as_deref();
        let new = instance.and_then(|instance| self.group.members.by_instance(instance));
        let Some(new_id) = new.map(|member| member.id.clone()) else { return };

        self.out.cancel(ClassicTimer::Session(new_id.clone()));
        self.out.reset_session_timeout(&old);
        if self.group.is_leader(&new_id) {
            self.group.leader = Some(old.id.clone());
        }
        self.group.members.replace(&new_id, old);
    }
}

#[cfg(test)]
mod tests {
    use base::time::Now;
    use metadata::image::Image;
    use protocol::group_record::GroupRecord;
    use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};

    use super::*;
    use crate::coordinator::Timer;
    use crate::request::{Client, Reply};
    use crate::testing::Harness;

    fn join() -> JoinGroupRequest {
        JoinGroupRequest {
            group_id: "g".to_owned(),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 10_000,
            protocol_type: "consumer".to_owned(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), metadata: Bytes::new() }],
            ..JoinGroupRequest::default()
        }
    }

    #[test]
    fn releasing_a_group_fails_its_pending_requests() {
        let harness = Harness::new(Image::empty("cluster"), &[]);
        let client = Client { id: "one".to_owned(), ..Client::default() };
        let coordinator_context = harness.shard.leader_state().coordinator_context();
        let context = Context {
            groups: harness.shard.replicated_state(),
            coordinator: coordinator_context,
            client: &client,
            now: Now::default(),
        };
        let mut classic = ClassicGroups::default();
        assert!(classic.join(&context, 7, join()).reply.is_none(), "the group waits for more members");

        let mut decision = Decision::nothing();
        let code = ErrorCode::REBALANCE_IN_PROGRESS;
        let group = classic.release(&context, "g", code, &mut decision).expect("it lives");
        let [(7, Reply::JoinGroup(response))] = &decision.answers[..] else {
            panic!("{:?}", decision.answers)
        };
        assert_eq!(
            (response.error_code, &*response.member_id),
            (code, &*group.members().iter().next().unwrap().id)
        );
        let cancelled = |timer| {
            decision.timers.contains(&machine::TimerChange::Cancel(Timer::Classic("g".into(), timer)))
        };
        assert!(
            cancelled(ClassicTimer::Join)
                && cancelled(ClassicTimer::Session(response.member_id.as_str().into()))
        );
        assert!(classic.get("g").is_none());
    }

    #[test]
    fn a_consumer_group_becomes_a_classic_one_with_its_assignment() {
        let harness = Harness::new(Image::empty("cluster"), &[]);
        let client = Client::default();
        let coordinator_context = harness.shard.leader_state().coordinator_context();
        let context = Context {
            groups: harness.shard.replicated_state(),
            coordinator: coordinator_context,
            client: &client,
            now: Now::default(),
        };
        let members = ["a", "b"].map(|id| Member::new(id.into(), &client, &join()));
        let mut group = ClassicGroup::from_consumer_group("g".into(), 5, members.into(), context.now.wall);
        group.assign(|member| Bytes::copy_from_slice(member.id.as_bytes()));
        let GroupRecord::GroupMetadata(_, Some(record)) = group.record() else {
            panic!("{:?}", group.record())
        };
        assert_eq!(
            (record.generation, record.protocol.as_deref(), record.leader.as_deref()),
            (5, Some("range"), Some("a"))
        );
        assert_eq!(record.members[1].assignment, "b");

        let mut classic = ClassicGroups::default();
        let mut decision = Decision::nothing();
        classic.adopt(&context, group, true, &mut decision);
        assert_eq!(
            decision.timers.len(),
            4,
            "two sessions, one sync that is not waited for, one time to join"
        );
        assert_eq!(classic.get("g").map(ClassicGroup::generation), Some(5));
    }
}
