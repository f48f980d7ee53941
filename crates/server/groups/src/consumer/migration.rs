//! Online migration between the group protocols (KIP-848). A classic group is upgraded when the first member
//! joins with the consumer protocol, and downgraded when the last such member leaves.
//!
//! An upgrade moves no partition, and fails pending JoinGroup and SyncGroup requests with
//! REBALANCE_IN_PROGRESS, so that those members rejoin.

use base::error_code::ErrorCode;
use protocol::group_record::GroupRecord;
use protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::records::consumer_group_member_metadata_value::{ClassicMemberMetadata, ClassicProtocol};
use protocol::records::group_metadata_key::GroupMetadataKey;

use super::group::ConsumerGroup;
use super::member::{Member, MemberMetadata, MemberState};
use super::partitions::{OwnedPartition, PartitionId, by_topic};
use super::update::GroupUpdate;
use super::{ConsumerTimer, Refusal, embedded_protocol, records};
use crate::classic::{self, ClassicGroup, ClassicGroups};
use crate::coordinator::Context;
use crate::list::GroupState;
use crate::request::Client;

/// Whether `group.consumer.migration.policy` allows this direction: `upgrade` or `downgrade`.
fn allows(context: &Context<'_>, direction: &str) -> bool {
    let policy = &context.coordinator.config.group_consumer_migration_policy;
    [direction, "bidirectional"].iter().any(|allowed| policy.eq_ignore_ascii_case(allowed))
}

/// Converts a classic group. Returns the consumer group and the records of the conversion. The only record for an
/// empty group is the classic group's tombstone.
pub(super) fn upgrade(
    classic: &ClassicGroups,
    context: &Context<'_>,
    id: &str,
) -> Result<(ConsumerGroup, Vec<GroupRecord>), Refusal> {
    let mut group = ConsumerGroup::default();
    let mut records = vec![GroupRecord::GroupMetadata(GroupMetadataKey { group: id.to_owned() }, None)];

    let active = classic.get(id).filter(|group| group.state() != GroupState::Empty);
    if let Some(active) = active {
        let converted = convert(context, id, active).map_err(|reason| {
            let message = format!("Cannot upgrade classic group {id} to consumer group because {reason}.");
            Refusal::new(ErrorCode::GROUP_ID_NOT_FOUND, message)
        })?;
        for record in converted {
            group.apply(&record);
            records.push(record);
        }

        // The metadata hash needs all subscriptions, so it is computed last. The epoch record that carries it still
        // goes before the assignments in the log.
        let hash = group.metadata_hash(&context.coordinator.image);
        let epoch = records::epoch(id, active.generation(), hash);
        group.apply(&epoch);
        records.insert(1 + active.members().len(), epoch);
    }
    Ok((group, records))
}

/// Returns every member's metadata, target assignment and current assignment records. The classic generation becomes
/// the epoch of all members. The error says why the group cannot be upgraded.
fn convert(context: &Context<'_>, id: &str, group: &ClassicGroup) -> Result<Vec<GroupRecord>, &'static str> {
    const MALFORMED: &str = "the embedded consumer protocol is malformed";
    let config = &context.coordinator.config;
    if !allows(context, "upgrade") {
        return Err("online upgrade is disabled");
    }
    if group.protocol_type() != Some("consumer") {
        return Err("the group does not use the consumer embedded protocol");
    }
    if group.members().len() as i64 > i64::from(config.group_consumer_max_size) {
        return Err("the group size exceeds the consumer group maximum size");
    }

    let protocol = group.protocol().or_else(|| group.members().select_protocol()).unwrap_or_default();
    let epoch = group.generation();
    let mut metadata_records = Vec::new();
    let mut targets = Vec::new();
    let mut currents = Vec::new();
    for member in group.members().iter() {
        let subscription = embedded_protocol::subscription(&member.metadata(protocol)).ok_or(MALFORMED)?;
        let partition_ids = if member.assignment.is_empty() {
            Vec::new()
        } else {
            let assignment = embedded_protocol::assignment(&member.assignment).ok_or(MALFORMED)?;

            // User data in an assignment is taken as the sign of a custom assignor, because the upgrade would lose
            // that data.
            if assignment.user_data.is_some_and(|data| !data.is_empty()) {
                return Err(
                    "an unsupported custom assignor is in use. Please refer to the documentation or switch to a \
                     default assignor before re-attempting the upgrade",
                );
            }
            let topics = assignment.assigned_partitions.iter();
            embedded_protocol::partition_ids(
                topics.map(|topic| (topic.topic.as_str(), &topic.partitions[..])),
                &context.coordinator.image,
            )
        };

        let metadata = MemberMetadata {
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            rack_id: subscription.rack_id.filter(|rack| !rack.is_empty()),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            subscribed_topic_names: subscription.topics,
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            server_assignor: None,
            classic_member_metadata: Some(classic_metadata(member.session_timeout_ms, member.protocols())),
            ..MemberMetadata::default()
        };
        let assigned = partition_ids
            .iter()
            .map(|partition_id| OwnedPartition { partition_id: *partition_id, assignment_epoch: epoch })
            .collect();
        let state = MemberState::Stable;
        let current = Member { epoch, previous_epoch: epoch, state, assigned, ..Member::default() };

        metadata_records.push(records::member_metadata(
            id,
            &member.id,
            Some(&super::group::normalize(metadata)),
        ));
        targets.push(records::target(id, &member.id, Some(&partition_ids)));
        currents.push(records::current(id, &member.id, Some(&current)));
    }

    // A timestamp of 0 means unknown, so the assignment interval does not delay the next assignment.
    targets.push(records::assignment(id, Some((epoch, 0))));
    Ok([metadata_records, targets, currents].concat())
}

/// Returns the classic protocol metadata that is stored with a member.
pub(super) fn classic_metadata(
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

impl GroupUpdate<'_> {
    /// Starts the session timers of the classic members, after an upgrade.
    pub(super) fn start_classic_session_timers(&mut self) {
        for (id, member) in &self.group.members.clone() {
            if let Some(classic_metadata) = &member.metadata.classic_member_metadata {
                self.arm(ConsumerTimer::Session(id.clone()), classic_metadata.session_timeout_ms);
            }
        }
    }

    /// Whether the group is to be downgraded once these members leave: only classic members remain, and the
    /// configs allow it.
    pub(super) fn should_downgrade(&self, leaving: &[&str]) -> bool {
        let mut staying = self.group.members.iter().filter(|(id, _)| !leaving.contains(&id.as_ref()));
        let count = self.group.members.len() - leaving.len();
        count > 0 && staying.all(|(_, member)| member.is_classic()) && self.may_downgrade(count)
    }

    /// Whether the migration policy and `group.max.size` allow a group of `count` members to be downgraded.
    pub(super) fn may_downgrade(&self, count: usize) -> bool {
        let max = self.context.coordinator.config.group_max_size;
        allows(self.context, "downgrade") && count as i64 <= i64::from(max)
    }

    /// Converts the group to a classic group without the `leaving` members. Each other member gets its target
    /// assignment.
    pub(super) fn downgrade(&mut self, classic: &mut ClassicGroups, leaving: &[&str], rebalance: bool) {
        let image = &self.context.coordinator.image;
        let staying = self.group.members.iter().filter(|(id, _)| !leaving.contains(&id.as_ref()));
        let members = staying.map(|(id, member)| to_classic(id, member)).collect();
        let now = self.context.now.wall;
        let mut group = ClassicGroup::from_consumer_group(self.id.clone(), self.before.epoch, members, now);
        let protocol = group.protocol().unwrap_or_default().to_owned();
        group.assign(|member| {
            let target = self.group.targets.get(&*member.id).map_or(&[][..], |target| target);
            let partition_ids = target.iter().copied();
            embedded_protocol::encode_assignment(partition_ids, &member.metadata(&protocol), image)
        });

        self.decision.records.extend(records::group_tombstones(&self.id, &self.group));
        self.decision.records.push(group.record());
        for member in self.group.members.keys().cloned().collect::<Vec<_>>() {
            self.cancel_all(&member);
        }
        self.transient_state.request_refresh(&self.id);
        classic.adopt(self.context, group, rebalance, &mut self.decision);
    }
}

/// Converts a member that uses the classic protocol, by way of the JoinGroup that it would have sent.
fn to_classic(id: &crate::MemberId, member: &Member) -> classic::Member {
    let metadata = &member.metadata;
    let classic_metadata = metadata.classic_member_metadata.clone().unwrap_or_default();
    let protocols = classic_metadata.supported_protocols.into_iter();
    let request = JoinGroupRequest {
        group_instance_id: metadata.instance_id.clone(),
        session_timeout_ms: classic_metadata.session_timeout_ms,
        rebalance_timeout_ms: metadata.rebalance_timeout_ms,
        protocols: protocols
            .map(|protocol| JoinGroupRequestProtocol { name: protocol.name, metadata: protocol.metadata })
            .collect(),
        ..JoinGroupRequest::default()
    };
    let client = Client {
        id: metadata.client_id.clone(),
        host: metadata.client_host.as_str().into(),
        ..Client::default()
    };
    classic::Member::new(id.clone(), &client, &request)
}

/// Converts partitions to the owned partitions of a ConsumerGroupHeartbeat.
pub(super) fn owned(partition_ids: Vec<PartitionId>) -> Vec<TopicPartitions> {
    let topic = |(topic_id, partitions)| TopicPartitions { topic_id, partitions };
    by_topic(partition_ids.into_iter()).map(topic).collect()
}
