//! ConsumerGroupDescribe, from the committed state.

use base::error_code::ErrorCode;
use base::ids::TopicId;
use metadata::image::Image;
use protocol::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::group::ConsumerGroup;
use super::partitions::{PartitionId, by_topic, sorted};
use super::settings::default_assignor;
use super::{is_enabled, member};
use crate::assign::java_order;
use crate::coordinator::GroupCoordinator;
use crate::state::Groups;

/// Describes one group. `groups` is the committed state. The caller adds the authorized operations.
pub fn describe(coordinator: &GroupCoordinator, groups: &Groups, id: &str) -> DescribedGroup {
    let coordinator_context = coordinator.coordinator_context();
    let refuse = |error_code, error_message| DescribedGroup {
        group_id: id.to_owned(),
        error_code,
        error_message,
        ..DescribedGroup::default()
    };
    if !is_enabled(coordinator_context) {
        return refuse(ErrorCode::UNSUPPORTED_VERSION, None);
    }
    let Some(group) = groups.consumer_group(id) else {
        let what = if groups.type_of(id).is_some() { "is not a consumer group" } else { "not found" };
        return refuse(ErrorCode::GROUP_ID_NOT_FOUND, Some(format!("Group {id} {what}.")));
    };

    let (image, config) = (&coordinator_context.image, &coordinator_context.config);
    let assignor = group.assignor(None).unwrap_or_else(|| default_assignor(&config.group_consumer_assignors));
    DescribedGroup {
        group_id: id.to_owned(),
        group_state: group.state().name().to_owned(),
        group_epoch: group.epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: assignor.name().to_owned(),
        members: group.members.iter().map(|(id, member)| describe_member(group, image, id, member)).collect(),
        ..DescribedGroup::default()
    }
}

fn describe_member(group: &ConsumerGroup, image: &Image, id: &str, member: &member::Member) -> Member {
    let metadata = &member.metadata;
    let owned: Vec<PartitionId> = member.owned_partitions().map(|owned| owned.partition_id).collect();
    let target = group.targets.get(id).map(|target| sorted(target)).unwrap_or_default();
    let mut subscribed_topic_names = metadata.subscribed_topic_names.clone();
    java_order::sort_strings(&mut subscribed_topic_names);

    Member {
        member_id: id.to_owned(),
        instance_id: metadata.instance_id.clone(),
        rack_id: metadata.rack_id.clone(),
        member_epoch: member.epoch,
        client_id: metadata.client_id.clone(),
        client_host: metadata.client_host.clone(),
        subscribed_topic_names,
        subscribed_topic_regex: metadata.subscribed_topic_regex.clone(),
        assignment: assignment(image, &sorted(&owned)),
        target_assignment: assignment(image, &target),
        member_type: i8::from(!member.is_classic()),
    }
}

/// Converts partitions to the response's form. Deleted topics have no name and are omitted.
fn assignment(image: &Image, partition_ids: &[PartitionId]) -> Assignment {
    let topic = |(topic_id, partitions)| {
        let topic_name = image.topic_by_id(TopicId(topic_id))?.name.to_string();
        Some(TopicPartitions { topic_id, topic_name, partitions })
    };
    let topic_partitions = by_topic(partition_ids.iter().copied()).filter_map(topic).collect();
    Assignment { topic_partitions }
}
