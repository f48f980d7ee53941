//! Finds the topics that the members of a group subscribe to.

use std::collections::BTreeSet;

use bytes::Buf;
use protocol::message::Message;
use protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use protocol::messages::consumer_protocol_subscription::ConsumerProtocolSubscription;
use protocol::messages::describe_groups_request::DescribeGroupsRequest;
use protocol::messages::list_groups_response::ListedGroup;
use protocol::messages::share_group_describe_request::ShareGroupDescribeRequest;
use wire::reader::Reader;

use crate::connections::Channel;

/// Returns the topics that a group's members subscribe to, or `None` if the coordinator does not say, as during a
/// rebalance.
pub(super) async fn read(channel: &Channel, group: &ListedGroup) -> Option<BTreeSet<String>> {
    let ids = vec![group.group_id.clone()];
    let topics = match group.group_type.to_ascii_lowercase().as_str() {
        "" | "classic" if group.protocol_type == "consumer" => of_classic_group(channel, ids).await,
        "consumer" => of_consumer_group(channel, ids).await,
        "share" => of_share_group(channel, ids).await,
        _ => None,
    };
    // A response with an error has no members.
    topics.filter(|topics| !topics.is_empty())
}

async fn of_classic_group(channel: &Channel, groups: Vec<String>) -> Option<BTreeSet<String>> {
    let request = DescribeGroupsRequest { groups, ..Default::default() };
    let mut topics = BTreeSet::new();
    for member in channel.call(request).await.ok()?.groups.pop()?.members {
        let mut metadata = member.member_metadata;
        // Version 0 is a prefix of every later version.
        let _version = metadata.try_get_i16().ok()?;
        topics.extend(ConsumerProtocolSubscription::decode(&mut Reader::new(metadata), 0).ok()?.topics);
    }
    Some(topics)
}

async fn of_consumer_group(channel: &Channel, group_ids: Vec<String>) -> Option<BTreeSet<String>> {
    let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
    let mut topics = BTreeSet::new();
    for member in channel.call(request).await.ok()?.groups.pop()?.members {
        topics.extend(member.subscribed_topic_names);
        // The assignments show what a regular expression matches.
        for assignment in [member.assignment, member.target_assignment] {
            topics.extend(assignment.topic_partitions.into_iter().map(|topic| topic.topic_name));
        }
    }
    Some(topics)
}

async fn of_share_group(channel: &Channel, group_ids: Vec<String>) -> Option<BTreeSet<String>> {
    let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
    let members = channel.call(request).await.ok()?.groups.pop()?.members;
    Some(members.into_iter().flat_map(|member| member.subscribed_topic_names).collect())
}
