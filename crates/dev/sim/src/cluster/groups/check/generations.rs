//! Generations of classic groups: they never fall, each has one leader, no partition is given twice in one, and whoever names
//! one that has passed is refused.
//!
//! What the coordinator has told of a generation before its assignment is written dies with it: another life may give the
//! same number to another generation. Within one life no generation is issued twice, even after a failed write: Kafka's
//! `ClassicGroup` keeps its generation in memory, where a rollback does not reach it.

use std::collections::{BTreeMap, BTreeSet};

use groups::{Reply, Verb};
use protocol::messages::join_group_response::JoinGroupResponse;

use super::Check;
use crate::cluster::groups::call::{Answer, Call, CallId, Incarnation, Life, Question};
use crate::cluster::groups::classic::places;
use crate::cluster::groups::topics::Place;

/// A group: its name, and which of that name.
type Group = (String, Incarnation);

#[derive(Default)]
pub(super) struct Generations {
    /// The newest that members were told, and in which life of the coordinator.
    told: BTreeMap<Group, (Life, i32)>,
    /// The newest whose members were given their assignments.
    synced: BTreeMap<Group, i32>,
    leaders: BTreeMap<(Group, Life, i32), String>,
    /// Who was given what.
    given: BTreeMap<(Group, Life, i32), BTreeMap<Place, String>>,
    /// The last one that members of any group of this name were told, and in which life.
    last: BTreeMap<String, (Life, i32)>,
    /// Groups that are, or were, coordinated by epochs of members.
    consumer_groups: BTreeSet<String>,
    /// Who a member is over all its processes, where its id does not say so: one that came while its group was a consumer group
    /// has an id from there.
    instances: BTreeMap<String, String>,
    /// Questions in the name of a generation that has passed.
    late: BTreeSet<CallId>,
}

/// The generation that somebody claims to be a member of.
fn named(question: &Question) -> Option<i32> {
    match question {
        Question::Decide(Verb::SyncGroup(request)) => Some(request.generation_id),
        Question::Decide(Verb::Heartbeat(request)) => Some(request.generation_id),
        Question::Decide(Verb::OffsetCommit(request)) => {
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
    /// Who a member is over all its processes: the ids of most static members begin with their instance.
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
        // Members of a consumer group that speak the classic protocol have no leader.
        if leader.is_empty() {
            return Ok(());
        }
        let known = self.leaders.entry((group.clone(), life, generation)).or_insert_with(|| leader.clone());
        if *known != leader {
            return Err(format!("generation {generation} of {group:?} is led by {known} and by {leader}"));
        }
        if !response.members.is_empty() && response.leader != response.member_id {
            return Err(format!(
                "{} is told the members of {group:?}, which {leader} leads",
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
        if matches!(call.question, Question::Decide(Verb::ConsumerGroupHeartbeat(_))) {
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
            return Err(format!("{} {} names a generation that has passed", call.question.name(), call.id));
        }
        let group = || (name.to_owned(), call.incarnation);
        match (&call.question, answer) {
            (Question::Decide(Verb::JoinGroup(request)), Ok(Reply::JoinGroup(response)))
                if response.error_code.is_none() =>
            {
                if let Some(instance) = &request.group_instance_id {
                    self.instances.insert(response.member_id.clone(), instance.clone());
                }
                self.joined(group(), call.life, response)
            }
            (Question::Decide(Verb::SyncGroup(request)), Ok(Reply::SyncGroup(response)))
                if response.error_code.is_none() =>
            {
                let (group, generation) = (group(), request.generation_id);

                let synced = self.synced.entry(group.clone()).or_default();
                *synced = generation.max(*synced);
                if self.consumer_groups.contains(name) {
                    // Partitions move one by one there.
                    return Ok(());
                }
                let member = self.identity(&request.member_id).to_owned();
                let given = self.given.entry((group.clone(), call.life, generation)).or_default();
                for place in places(&response.assignment) {
                    let text = format!("{place:?} in generation {generation} of {group:?}");
                    let known = given.entry(place).or_insert_with(|| member.clone());
                    if *known != member {
                        return Err(format!("{text} was given to {known} and to {member}"));
                    }
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
