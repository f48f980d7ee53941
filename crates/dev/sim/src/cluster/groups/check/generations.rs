//! Generations of classic groups: they never decrease, each has one leader, no partition is assigned twice in
//! one, and a request with a stale generation is rejected.
//!
//! A generation whose assignment is not persisted yet is lost when the coordinator reloads, and its number
//! may be reused. Within one load no generation is issued twice, even after a failed write: Kafka's
//! `ClassicGroup` keeps its generation in memory, which a rollback does not change.

use std::collections::{BTreeMap, BTreeSet};

use groups::{GroupRequest, Reply};
use protocol::messages::join_group_response::JoinGroupResponse;

use super::Check;
use crate::cluster::groups::call::{Answer, Call, CallId, Incarnation, Life, Question};
use crate::cluster::groups::classic::places;
use crate::cluster::groups::topics::Place;

/// A group id and the group's incarnation.
type Group = (String, Incarnation);

#[derive(Default)]
pub(super) struct Generations {
    /// The latest generation in a JoinGroup response, and the coordinator load that issued it.
    told: BTreeMap<Group, (Life, i32)>,
    /// The latest generation with a successful SyncGroup.
    synced: BTreeMap<Group, i32>,
    leaders: BTreeMap<(Group, Life, i32), String>,
    /// The member to which each partition was assigned.
    given: BTreeMap<(Group, Life, i32), BTreeMap<Place, String>>,
    /// The last generation issued for each group id, in any incarnation, and the coordinator load that issued
    /// it.
    last: BTreeMap<String, (Life, i32)>,
    /// Groups that use or have used the consumer protocol.
    consumer_groups: BTreeSet<String>,
    /// The instance id of each static member id. The id of a member that joined a consumer group does not
    /// contain it.
    instances: BTreeMap<String, String>,
    /// The requests in flight that carry a stale generation.
    late: BTreeSet<CallId>,
}

/// Returns the generation that a member's request carries.
fn named(question: &Question) -> Option<i32> {
    match question {
        Question::Decide(GroupRequest::SyncGroup(request)) => Some(request.generation_id),
        Question::Decide(GroupRequest::Heartbeat(request)) => Some(request.generation_id),
        Question::Decide(GroupRequest::OffsetCommit(request)) => {
            Some(request.generation_id_or_member_epoch).filter(|generation| *generation >= 0)
        }
        _ => None,
    }
}

fn is_accepted(answer: &Answer) -> bool {
    match answer {
        Ok(Reply::SyncGroup(response)) => response.error_code.is_none(),
        Ok(Reply::Heartbeat(response)) => response.error_code.is_none(),
        Ok(Reply::OffsetCommit(response)) => {
            response.topics.iter().flat_map(|topic| &topic.partitions).any(|one| one.error_code.is_none())
        }
        _ => false,
    }
}

impl Generations {
    /// Returns a member's identity across restarts: its instance id if it is static, and otherwise its member
    /// id.
    fn identity<'a>(&'a self, member_id: &'a str) -> &'a str {
        const CHANCE: usize = "-00000000-0000-0000-0000-000000000000".len();
        if let Some(instance) = self.instances.get(member_id) {
            return instance;
        }
        match member_id.len().checked_sub(CHANCE) {
            Some(end) if member_id.starts_with("static-") => &member_id[..end],
            _ => member_id,
        }
    }

    fn joined(&mut self, group: Group, life: Life, response: &JoinGroupResponse) -> Result<(), String> {
        let generation = response.generation_id;

        let synced = self.synced.get(&group).copied().unwrap_or(0);
        let least = match self.told.get(&group) {
            Some((same, told)) if *same == life => synced.max(*told),
            _ => synced,
        };
        if generation < least {
            return Err(format!("{group:?} is in generation {generation} after {least}"));
        }
        self.told.insert(group.clone(), (life, generation));
        self.last.insert(group.0.clone(), (life, generation));
        let leader = self.identity(&response.leader).to_owned();
        // Classic members of a consumer group have no leader.
        if leader.is_empty() {
            return Ok(());
        }
        let known = self.leaders.entry((group.clone(), life, generation)).or_insert_with(|| leader.clone());
        if *known != leader {
            return Err(format!("generation {generation} of {group:?} is led by {known} and by {leader}"));
        }
        if !response.members.is_empty() && response.leader != response.member_id {
            return Err(format!(
                "{} received the member list of {group:?}, which {leader} leads",
                response.member_id
            ));
        }
        Ok(())
    }
}

impl Check for Generations {
    fn name(&self) -> &'static str {
        "generations"
    }

    fn asked(&mut self, call: &Call) {
        let group = call.question.group();
        if matches!(call.question, Question::Decide(GroupRequest::ConsumerGroupHeartbeat(_))) {
            self.consumer_groups.insert(group.to_owned());
        }
        if let (Some(generation), Some((life, last))) = (named(&call.question), self.last.get(group))
            && *life == call.life
            && generation < *last
        {
            self.late.insert(call.id);
        }
    }

    fn answered(&mut self, call: &Call, answer: &Answer) -> Result<(), String> {
        let name = call.question.group();
        if self.late.remove(&call.id) && is_accepted(answer) && !self.consumer_groups.contains(name) {
            return Err(format!("{} {} was accepted with a stale generation", call.question.name(), call.id));
        }
        let group = || (name.to_owned(), call.incarnation);
        match (&call.question, answer) {
            (Question::Decide(GroupRequest::JoinGroup(request)), Ok(Reply::JoinGroup(response)))
                if response.error_code.is_none() =>
            {
                if let Some(instance) = &request.group_instance_id {
                    self.instances.insert(response.member_id.clone(), instance.clone());
                }
                self.joined(group(), call.life, response)
            }
            (Question::Decide(GroupRequest::SyncGroup(request)), Ok(Reply::SyncGroup(response)))
                if response.error_code.is_none() =>
            {
                let (group, generation) = (group(), request.generation_id);

                let synced = self.synced.entry(group.clone()).or_default();
                *synced = generation.max(*synced);
                if self.consumer_groups.contains(name) {
                    // A consumer group moves partitions incrementally, within a generation.
                    return Ok(());
                }
                let member = self.identity(&request.member_id).to_owned();
                let given = self.given.entry((group.clone(), call.life, generation)).or_default();
                for place in places(&response.assignment) {
                    let text = format!("{place:?} in generation {generation} of {group:?}");
                    let known = given.entry(place).or_insert_with(|| member.clone());
                    if *known != member {
                        return Err(format!("{text} was assigned to {known} and to {member}"));
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
