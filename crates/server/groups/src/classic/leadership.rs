//! How classic groups begin and end on a node: with the leadership of their partition, with writes that were lost, and when
//! they become consumer groups or come from there (KIP-848).

use base::error_code::ErrorCode;
use bytes::Bytes;
use machine::Ticket;
use protocol::records::group_metadata_value::GroupMetadataValue;

use super::group::{ClassicGroup, State};
use super::members::{Member, Waiting};
use super::turn::Turn;
use super::{ClassicGroups, ClassicTimer};
use crate::GroupId;
use crate::coordinator::{Context, Decision};

impl ClassicGroups {
    /// This node leads from now on: groups go on where their last generation left them.
    pub(crate) fn load(&mut self, context: &Context<'_>) -> Decision {
        let mut decision = Decision::nothing();
        for (id, record) in &context.groups.classic {
            self.load_one(context, id, record, &mut decision);
        }
        decision
    }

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
        let mut group = ClassicGroup::recorded(id.clone(), record);
        if let Some(issued) = issued {
            group.generation = issued;
            return self.adopt(context, group, !record.members.is_empty(), decision);
        }
        // The limit may be lower than it was: in a rebalance, whoever is late has to go.
        let is_too_large = i64::from(context.surroundings.config.group_max_size) < group.members.len() as i64;
        // A rebalance that was under way is not written down. It begins again when the session of somebody ends who has gone,
        // but of a group that was a consumer group until then, whoever has gone is forgotten.
        let rebalance = is_too_large || group.leaves_partitions_out(&context.surroundings.image);
        self.adopt(context, group, rebalance, decision);
    }

    /// Takes a stable group in, and has it rebalance at once if asked to. Its record is the caller's to write.
    pub(crate) fn adopt(
        &mut self,
        context: &Context<'_>,
        mut group: ClassicGroup,
        rebalance: bool,
        decision: &mut Decision,
    ) {
        let mut turn = Turn::new(context, &mut group, decision);
        for member in turn.group.members.iter() {
            turn.out.expect_heartbeat(member);
        }
        if rebalance {
            turn.prepare_rebalance();
        }
        self.groups.insert(group.id.clone(), group);
    }

    /// Lets a group go, which goes on as another one or not at all. Whoever waits is answered with this error.
    pub(crate) fn release(
        &mut self,
        context: &Context<'_>,
        id: &str,
        code: ErrorCode,
        decision: &mut Decision,
    ) -> Option<ClassicGroup> {
        let mut group = self.remove(id)?;
        let Turn { group: released, mut out, .. } = Turn::new(context, &mut group, decision);
        out.cancel(ClassicTimer::Join);
        out.cancel(ClassicTimer::Sync);
        let ids = released.members.iter().map(|member| &member.id).chain(&released.expected);
        for id in ids {
            out.cancel(ClassicTimer::Session(id.clone()));
        }
        for (id, request) in released.members.take_requests() {
            out.refuse(request, &id, code);
        }
        Some(group)
    }

    /// Writes were lost, and the context has the state before them: groups go back to where their members can go on. Answers
    /// that waited for those writes are errors already.
    pub(crate) fn restore(&mut self, context: &Context<'_>) -> Decision {
        let mut decision = Decision::nothing();
        let known = &context.groups.classic;
        let unknown: Vec<_> = self.groups.keys().filter(|id| !known.contains_key(*id)).cloned().collect();
        for id in unknown {
            self.release(context, &id, ErrorCode::COORDINATOR_NOT_AVAILABLE, &mut decision);
        }
        for (id, record) in known {
            match self.groups.get_mut(id) {
                Some(group) => Turn::new(context, group, &mut decision).restore(record),
                None => self.load_one(context, id, record, &mut decision),
            }
        }
        decision
    }

    /// This node no longer leads. Gives the tickets of joins and syncs that wait.
    pub(crate) fn forget(&mut self) -> Vec<Ticket> {
        self.removed.clear();
        let groups = std::mem::take(&mut self.groups).into_values();
        let requests = groups.flat_map(|mut group| group.members.take_requests());
        requests.map(|(_, request)| Waiting::ticket(request)).collect()
    }
}

impl Turn<'_> {
    /// A group is stable when its assignment is written. Without that there must be another one.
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
                self.take_back(Member::recorded(member, record.protocol.as_deref().unwrap_or_default()));
            }
        }
    }

    /// That a static member was started anew is not written: the new process has to ask again, and the old one may go on.
    fn take_back(&mut self, old: Member) {
        let instance = old.instance_id.as_deref();
        let new = instance.and_then(|instance| self.group.members.by_instance(instance));
        let Some(new_id) = new.map(|member| member.id.clone()) else { return };
        self.out.cancel(ClassicTimer::Session(new_id.clone()));
        self.out.expect_heartbeat(&old);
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
    use crate::testing::Play;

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
    fn a_group_that_becomes_another_one_sends_everybody_back() {
        let play = Play::new(Image::empty("cluster"), &[]);
        let client = Client { id: "one".to_owned(), ..Client::default() };
        let surroundings = play.shard.soft().surroundings();
        let context =
            Context { groups: play.shard.hard(), surroundings, client: &client, now: Now::default() };
        let mut classic = ClassicGroups::default();
        assert!(classic.join(&context, 7, join()).reply.is_none(), "the group waits for more members");

        let mut decision = Decision::nothing();
        let code = ErrorCode::REBALANCE_IN_PROGRESS;
        let group = classic.release(&context, "g", code, &mut decision).expect("it lives");
        let [(7, Reply::JoinGroup(told))] = &decision.answers[..] else { panic!("{:?}", decision.answers) };
        assert_eq!((told.error_code, &*told.member_id), (code, &*group.members().iter().next().unwrap().id));
        let cancelled = |timer| {
            decision.timers.contains(&machine::TimerChange::Cancel(Timer::Classic("g".into(), timer)))
        };
        assert!(
            cancelled(ClassicTimer::Join) && cancelled(ClassicTimer::Session(told.member_id.as_str().into()))
        );
        assert!(classic.get("g").is_none());
    }

    #[test]
    fn a_consumer_group_becomes_a_classic_one_with_its_assignment() {
        let play = Play::new(Image::empty("cluster"), &[]);
        let client = Client::default();
        let surroundings = play.shard.soft().surroundings();
        let context =
            Context { groups: play.shard.hard(), surroundings, client: &client, now: Now::default() };
        let members = ["a", "b"].map(|id| Member::new(id.into(), &client, &join()));
        let mut group = ClassicGroup::of_consumers("g".into(), 5, members.into(), context.now.wall);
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
