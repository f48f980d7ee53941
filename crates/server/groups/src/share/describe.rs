//! ShareGroupDescribe, from the committed state.

use base::ids::TopicId;
use protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::Partitions;
use super::group::by_topic;
use crate::coordinator::GroupCoordinator;
use crate::state::Groups;

/// Describes one group, without the authorized operations.
pub fn describe(coordinator: &GroupCoordinator, groups: &Groups, id: &str) -> DescribedGroup {
    let described = DescribedGroup { group_id: id.to_owned(), ..DescribedGroup::default() };
    let Some(group) = groups.share.get(id) else {
        let refusal = groups.not_found(id, "share");
        return DescribedGroup { error_code: refusal.code, error_message: refusal.message, ..described };
    };

    // An assigned topic that has been deleted is left out.
    let image = &coordinator.coordinator_context().image;
    let topic = |(topic_id, partitions)| {
        Some(TopicPartitions {
            topic_id,
            topic_name: image.topic_by_id(TopicId(topic_id))?.name.to_string(),
            partitions,
        })
    };
    let members = group.membership.members.iter().map(|(id, member)| Member {
        member_id: id.to_string(),
        rack_id: member.metadata.rack_id.clone(),
        member_epoch: member.epoch,
        client_id: member.metadata.client_id.clone(),
        client_host: member.metadata.client_host.clone(),
        subscribed_topic_names: member.metadata.subscribed_topic_names.clone(),
        assignment: Assignment { topic_partitions: by_topic(&member.assigned).filter_map(topic).collect() },
    });

    DescribedGroup {
        group_state: group.state().name().to_owned(),
        group_epoch: group.membership.epoch,
        assignment_epoch: group.membership.assignment_epoch,
        assignor_name: "simple".to_owned(),
        members: members.collect(),
        ..described
    }
}

/// The partitions of a group that have stored state.
pub fn initialized_partitions(groups: &Groups, id: &str) -> Partitions {
    groups.share.get(id).map(|group| group.states.initialized.clone()).unwrap_or_default()
}
