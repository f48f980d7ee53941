//! DescribeGroups, for classic groups. The other group types have their own describe requests.

use base::error_code::ErrorCode;
use protocol::messages::describe_groups_response::{DescribedGroup, DescribedGroupMember};
use protocol::records::group_metadata_value::GroupMetadataValue;

use crate::classic::ClassicGroup;
use crate::coordinator::GroupCoordinator;
use crate::list::GroupState;
use crate::state::Groups;

/// The first version that returns GROUP_ID_NOT_FOUND for an unknown group, and not only the state Dead.
const NOT_FOUND_FROM: i16 = 6;

/// Describes one group. `groups` is the committed state.
pub fn describe(
    coordinator: &GroupCoordinator,
    groups: &Groups,
    id: &str,
    api_version: i16,
) -> DescribedGroup {
    let described = DescribedGroup { group_id: id.to_owned(), ..DescribedGroup::default() };
    match (groups.classic.get(id), coordinator.classic.get(id)) {
        (Some(record), Some(group)) => describe_members(described, group, record),
        (Some(record), None) => DescribedGroup {
            group_state: GroupState::Empty.name().to_owned(),
            protocol_type: record.protocol_type.clone(),
            ..described
        },
        (None, _) => {
            let described = DescribedGroup { group_state: GroupState::Dead.name().to_owned(), ..described };
            if api_version < NOT_FOUND_FROM {
                return described;
            }
            let reason = if groups.type_of(id).is_some() { "is not a classic group" } else { "not found" };
            DescribedGroup {
                error_code: ErrorCode::GROUP_ID_NOT_FOUND,
                error_message: Some(format!("Group {id} {reason}.")),
                ..described
            }
        }
    }
}

fn describe_members(
    described: DescribedGroup,
    group: &ClassicGroup,
    record: &GroupMetadataValue,
) -> DescribedGroup {
    let state = group.committed_state(record);
    // The protocol and the members' metadata are reported only for a Stable group.
    let protocol = group.protocol().filter(|_| state == GroupState::Stable);
    let members = group.members().iter().map(|member| DescribedGroupMember {
        member_id: member.id.to_string(),
        group_instance_id: member.instance_id.as_deref().map(str::to_owned),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        member_metadata: protocol.map(|protocol| member.metadata(protocol)).unwrap_or_default(),
        member_assignment: member.assignment.clone(),
    });
    DescribedGroup {
        group_state: state.name().to_owned(),
        protocol_type: group.protocol_type().unwrap_or_default().to_owned(),
        protocol_data: protocol.unwrap_or_default().to_owned(),
        members: members.collect(),
        ..described
    }
}
