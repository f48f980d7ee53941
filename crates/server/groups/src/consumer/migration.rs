//! A group changes its protocol while members are in it (KIP-848): a classic group becomes a consumer group with the first
//! member that speaks the newer protocol, and goes back when the last one leaves.
//!
//! Partitions stay where they are. Whoever waits for an answer is sent back to join again.

use base::error_code::ErrorCode;
use protocol::group_record::GroupRecord;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::records::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use protocol::records::group_metadata_key::GroupMetadataKey;

use super::change::Change;
use super::group::ConsumerGroup;
use super::member::{Member, MemberState, Profile};
use super::partitions::{Held, Place, by_topic};
use super::{ConsumerTimer, Refusal, embedded, records};
use crate::classic::{self, ClassicGroup, ClassicGroups};
use crate::coordinator::Context;
use crate::list::GroupState;
use crate::request::Client;

/// Whether groups with members may change in one of the directions: `group.consumer.migration.policy`.
fn allows(context: &Context<'_>, direction: &str) -> bool {
    let policy = &context.surroundings.config.group_consumer_migration_policy;
    [direction, "bidirectional"].iter().any(|allowed| policy.eq_ignore_ascii_case(allowed))
}

/// What a classic group is as a consumer group, and the records that make it one. An empty one leaves nothing behind.
pub(super) fn upgraded(
    classic: &ClassicGroups,
    context: &Context<'_>,
    id: &str,
) -> Result<(ConsumerGroup, Vec<GroupRecord>), Refusal> {
    let mut group = ConsumerGroup::default();
    let mut records = vec![GroupRecord::GroupMetadata(GroupMetadataKey { group: id.to_owned() }, None)];
    let living = classic.get(id).filter(|group| group.state() != GroupState::Empty);
    if let Some(living) = living {
        let converted = convert(context, id, living).map_err(|why| {
            let message = format!("Cannot upgrade classic group {id} to consumer group because {why}.");
            Refusal::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
        })?;
        for record in converted {
            group.apply(&record);
            records.push(record);
        }
        // The hash is of all topics, so it is known last; the record stands before the partitions all the same.
        let hash = group.hash_of_topics(&context.surroundings.image);
        let epoch = records::epoch(id, living.generation(), hash);
        group.apply(&epoch);
        records.insert(1 + living.members().len(), epoch);
    }
    Ok((group, records))
}

/// The records of all members: what they say, what they should have, what they have. All of them have reached the epoch
/// that the last generation becomes.
fn convert(context: &Context<'_>, id: &str, group: &ClassicGroup) -> Result<Vec<GroupRecord>, &'static str> {
    const MALFORMED: &str = "the embedded consumer protocol is malformed";
    let config = &context.surroundings.config;
    if !allows(context, "upgrade") {
        return Err("online upgrade is disabled");
    }
    if group.protocol_type() != Some("consumer") {
        return Err("the group does not use the consumer embedded protocol");
    }
    if group.members().len() as i64 > i64::from(config.group_consumer_max_size) {
        return Err("the group size exceeds the consumer group maximum size");
    }
    let protocol = group.protocol().or_else(|| group.members().vote()).unwrap_or_default();
    let epoch = group.generation();
    let (mut profiles, mut targets, mut currents) = (Vec::new(), Vec::new(), Vec::new());
    for member in group.members().iter() {
        let subscription = embedded::subscription(&member.metadata(protocol)).ok_or(MALFORMED)?;
        let places = if member.assignment.is_empty() {
            Vec::new()
        } else {
            let assignment = embedded::assignment(&member.assignment).ok_or(MALFORMED)?;
            if assignment.user_data.is_some_and(|data| !data.is_empty()) {
                return Err(
                    "an unsupported custom assignor is in use. Please refer to the documentation or switch to a \
                     default assignor before re-attempting the upgrade",
                );
            }
            let topics = assignment.assigned_partitions.iter();
            embedded::places(
                topics.map(|of| (of.topic.as_str(), &of.partitions[..])),
                &context.surroundings.image,
            )
        };
        let profile = Profile {
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            rack_id: subscription.rack_id.filter(|rack| !rack.is_empty()),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            subscribed_topic_names: subscription.topics,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            server_assignor: None,
            classic_member_metadata: Some(of_classic(member.session_timeout_ms, member.protocols())),
            ..Profile::default()
        };
        let assigned = places.iter().map(|place| Held { place: *place, since: epoch }).collect();
        let state = MemberState::Stable;
        let current = Member { epoch, previous_epoch: epoch, state, assigned, ..Member::default() };
        profiles.push(records::profile(id, &member.id, Some(&super::group::normal(profile))));
        targets.push(records::target(id, &member.id, Some(&places)));
        currents.push(records::current(id, &member.id, Some(&current)));
    }
    // Nobody knows when that assignment was made, so the next one need not wait.
    targets.push(records::assignment(id, Some((epoch, 0))));
    Ok([profiles, targets, currents].concat())
}

/// What is remembered of a member's older protocol.
pub(super) fn of_classic(
    session_timeout_ms: i32,
    protocols: &[JoinGroupRequestProtocol],
) -> ClassicMemberMetadata {
    let protocol = |protocol: &JoinGroupRequestProtocol| ClassicProtocol {
        name: protocol.name.clone(),
        metadata: protocol.metadata.clone(),
        ..ClassicProtocol::default()
    };
    ClassicMemberMetadata {
        session_timeout_ms,
        supported_protocols: protocols.iter().map(protocol).collect(),
        ..ClassicMemberMetadata::default()
    }
}

impl Change<'_> {
    /// Something must be heard of classic members, too, from now on.
    pub(super) fn expect_classic(&mut self) {
        for (id, member) in &self.group.members.clone() {
            if let Some(known) = &member.profile.classic_member_metadata {
                self.arm(ConsumerTimer::Session(id.clone()), known.session_timeout_ms);
            }
        }
    }

    /// Whether the group goes back to the classic protocol once these members have left: whoever is left speaks it.
    pub(super) fn is_left_to_classic(&self, leaving: &[&str]) -> bool {
        let mut staying = self.group.members.iter().filter(|(id, _)| !leaving.contains(&id.as_ref()));
        let count = self.group.members.len() - leaving.len();
        count > 0 && staying.all(|(_, member)| member.is_classic()) && self.may_downgrade(count)
    }

    /// Whether a group of so many members may go back.
    pub(super) fn may_downgrade(&self, count: usize) -> bool {
        let most = self.context.surroundings.config.group_max_size;
        allows(self.context, "downgrade") && count as i64 <= i64::from(most)
    }

    /// Makes the group a classic one without these members. Each of the others has what it should have.
    pub(super) fn downgrade(&mut self, classic: &mut ClassicGroups, leaving: &[&str], rebalance: bool) {
        let image = &self.context.surroundings.image;
        let staying = self.group.members.iter().filter(|(id, _)| !leaving.contains(&id.as_ref()));
        let members = staying.map(|(id, member)| to_classic(id, member)).collect();
        let now = self.context.now.wall;
        let mut group = ClassicGroup::of_consumers(self.id.clone(), self.before.epoch, members, now);
        let protocol = group.protocol().unwrap_or_default().to_owned();
        group.assign(|member| {
            let target = self.group.targets.get(&*member.id).map_or(&[][..], |target| target);
            let places = target.iter().copied();
            embedded::put_assignment(places, &member.metadata(&protocol), image)
        });
        self.decision.records.extend(records::all_gone(&self.id, &self.group));
        self.decision.records.push(group.record());
        for member in self.group.members.keys().cloned().collect::<Vec<_>>() {
            self.cancel_all(&member);
        }
        self.upkeep.forget(&self.id);
        classic.adopt(self.context, group, rebalance, &mut self.decision);
    }
}

fn to_classic(id: &crate::MemberId, member: &Member) -> classic::Member {
    let profile = &member.profile;
    let known = profile.classic_member_metadata.clone().unwrap_or_default();
    let protocols = known.supported_protocols.into_iter();
    let request = JoinGroupRequest {
        group_instance_id: profile.instance_id.clone(),
        session_timeout_ms: known.session_timeout_ms,
        rebalance_timeout_ms: profile.rebalance_timeout_ms,
        protocols: protocols
            .map(|protocol| JoinGroupRequestProtocol { name: protocol.name, metadata: protocol.metadata })
            .collect(),
        ..JoinGroupRequest::default()
    };
    let client = Client {
        id: profile.client_id.clone(),
        host: profile.client_host.as_str().into(),
        ..Client::default()
    };
    classic::Member::new(id.clone(), &client, &request)
}

/// Partitions in the form that members of the newer protocol name what they have.
pub(super) fn owned(places: Vec<Place>) -> Vec<TopicPartitions> {
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
    by_topic(places.into_iter()).map(topic).collect()
}
