//! Builds the `__consumer_offsets` records of a consumer group.

use protocol::group_record::GroupRecord;
use protocol::records::consumer_group_current_member_assignment_key::ConsumerGroupCurrentMemberAssignmentKey;
use protocol::records::consumer_group_member_metadata_key::ConsumerGroupMemberMetadataKey;
use protocol::records::consumer_group_metadata_key::ConsumerGroupMetadataKey;
use protocol::records::consumer_group_metadata_value::ConsumerGroupMetadataValue;
use protocol::records::consumer_group_partition_metadata_key::ConsumerGroupPartitionMetadataKey;
use protocol::records::consumer_group_regular_expression_key::ConsumerGroupRegularExpressionKey;
use protocol::records::consumer_group_regular_expression_value::ConsumerGroupRegularExpressionValue;
use protocol::records::consumer_group_target_assignment_member_key::ConsumerGroupTargetAssignmentMemberKey;
use protocol::records::consumer_group_target_assignment_member_value::ConsumerGroupTargetAssignmentMemberValue;
use protocol::records::consumer_group_target_assignment_metadata_key::ConsumerGroupTargetAssignmentMetadataKey;
use protocol::records::consumer_group_target_assignment_metadata_value::ConsumerGroupTargetAssignmentMetadataValue;

use super::group::ConsumerGroup;
use super::member::{Member, MemberMetadata};
use super::partitions::{PartitionId, target_to_record};

/// Returns the record of the group epoch and metadata hash.
pub(super) fn epoch(group: &str, epoch: i32, metadata_hash: i64) -> GroupRecord {
    let value = ConsumerGroupMetadataValue { epoch, metadata_hash, ..ConsumerGroupMetadataValue::default() };
    GroupRecord::ConsumerGroupMetadata(
        ConsumerGroupMetadataKey { group_id: group.to_owned() },
        Some(Box::new(value)),
    )
}

/// Returns the tombstone of the partition metadata record that older Kafka versions wrote.
pub(super) fn partition_metadata_tombstone(group: &str) -> GroupRecord {
    let key = ConsumerGroupPartitionMetadataKey { group_id: group.to_owned() };
    GroupRecord::ConsumerGroupPartitionMetadata(key, None)
}

/// Returns a member's metadata record, or its tombstone for `None`.
pub(super) fn member_metadata(group: &str, member: &str, metadata: Option<&MemberMetadata>) -> GroupRecord {
    let key = ConsumerGroupMemberMetadataKey { group_id: group.to_owned(), member_id: member.to_owned() };
    GroupRecord::ConsumerGroupMemberMetadata(key, metadata.cloned().map(Box::new))
}

/// Returns a member's target assignment record, or its tombstone for `None`.
pub(super) fn target(group: &str, member: &str, target: Option<&[PartitionId]>) -> GroupRecord {
    let key =
        ConsumerGroupTargetAssignmentMemberKey { group_id: group.to_owned(), member_id: member.to_owned() };
    let value = |target| ConsumerGroupTargetAssignmentMemberValue {
        topic_partitions: target_to_record(target),
        ..ConsumerGroupTargetAssignmentMemberValue::default()
    };
    GroupRecord::ConsumerGroupTargetAssignmentMember(key, target.map(|target| Box::new(value(target))))
}

/// Returns the record of the assignment epoch and timestamp, or its tombstone for `None`.
pub(super) fn assignment(group: &str, epoch_and_time: Option<(i32, i64)>) -> GroupRecord {
    let key = ConsumerGroupTargetAssignmentMetadataKey { group_id: group.to_owned() };
    let value = |(assignment_epoch, assignment_timestamp)| ConsumerGroupTargetAssignmentMetadataValue {
        assignment_epoch,
        assignment_timestamp,
        ..ConsumerGroupTargetAssignmentMetadataValue::default()
    };
    GroupRecord::ConsumerGroupTargetAssignmentMetadata(key, epoch_and_time.map(value).map(Box::new))
}

/// Returns a member's current assignment record, or its tombstone for `None`.
pub(super) fn current(group: &str, id: &str, member: Option<&Member>) -> GroupRecord {
    let key =
        ConsumerGroupCurrentMemberAssignmentKey { group_id: group.to_owned(), member_id: id.to_owned() };
    GroupRecord::ConsumerGroupCurrentMemberAssignment(key, member.map(|member| Box::new(member.record())))
}

/// Returns the record of a resolved regular expression, or its tombstone for `None`.
pub(super) fn expression(
    group: &str,
    expression: &str,
    value: Option<ConsumerGroupRegularExpressionValue>,
) -> GroupRecord {
    let key = ConsumerGroupRegularExpressionKey {
        group_id: group.to_owned(),
        regular_expression: expression.to_owned(),
    };
    GroupRecord::ConsumerGroupRegularExpression(key, value.map(Box::new))
}

/// Returns the tombstones that remove a member.
pub(super) fn member_tombstones(group: &str, member: &str) -> [GroupRecord; 3] {
    [current(group, member, None), target(group, member, None), member_metadata(group, member, None)]
}

/// Returns the tombstones that delete a group and all its members.
pub(super) fn group_tombstones(id: &str, group: &ConsumerGroup) -> Vec<GroupRecord> {
    let mut records: Vec<_> = group.members.keys().map(|member| current(id, member, None)).collect();
    records.extend(group.members.keys().map(|member| target(id, member, None)));
    records.push(assignment(id, None));
    records.extend(group.members.keys().map(|member| member_metadata(id, member, None)));
    records.extend(group.expressions.keys().map(|text| expression(id, text, None)));
    records.push(partition_metadata_tombstone(id));
    let key = ConsumerGroupMetadataKey { group_id: id.to_owned() };
    records.push(GroupRecord::ConsumerGroupMetadata(key, None));
    records
}
