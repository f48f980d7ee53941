//! Removes group members and deletes groups.

use std::collections::HashMap;

use base::ids::NodeId;
use protocol::messages::delete_groups_request::DeleteGroupsRequest;
use protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};

use super::MemberDescription;
use crate::admin::Admin;
use crate::admin::coordinators::{CoordinatorHandler, GroupOutcome, GroupOutcomes};
use crate::cluster::Cluster;
use crate::error::{Error, Result};

impl Admin {
    /// Deletes empty groups of any type, with their offsets. Returns one result per group.
    pub async fn delete_groups(&self, groups: &[&str]) -> HashMap<String, Result<()>> {
        self.call_coordinators(groups, &Delete).await
    }

    /// The same as [`Admin::delete_groups`].
    pub async fn delete_consumer_groups(&self, groups: &[&str]) -> HashMap<String, Result<()>> {
        self.delete_groups(groups).await
    }

    /// Removes members from a classic group: static members by instance ID, others by member ID.
    ///
    /// # Errors
    /// If the coordinator does not respond in time, or returns an error for any member.
    pub async fn remove_members(&self, group: &str, members: &[MemberDescription]) -> Result<()> {
        self.call_coordinator(group, &Remove(members)).await
    }
}

struct Delete;

impl CoordinatorHandler for Delete {
    type Output = ();

    const OPERATION: &'static str = "deleting groups";

    async fn call(&self, cluster: &Cluster, node: NodeId, groups: Vec<String>) -> Result<GroupOutcomes<()>> {
        let response = cluster.call(node, &DeleteGroupsRequest { groups_names: groups }).await?;
        let rows = response.results.into_iter();
        Ok(rows.map(|row| (row.group_id, GroupOutcome::from_code(row.error_code, || ()))).collect())
    }
}

struct Remove<'a>(&'a [MemberDescription]);

impl CoordinatorHandler for Remove<'_> {
    type Output = ();

    const OPERATION: &'static str = "removing members of a group";

    async fn call(&self, cluster: &Cluster, node: NodeId, groups: Vec<String>) -> Result<GroupOutcomes<()>> {
        let identity = |member: &MemberDescription| MemberIdentity {
            member_id: match member.group_instance_id {
                Some(_) => String::new(),
                None => member.member_id.clone(),
            },
            group_instance_id: member.group_instance_id.clone(),
            reason: Some("member was removed by an admin".to_owned()),
        };

        let mut outcomes = Vec::new();
        for group_id in groups {
            let members = self.0.iter().map(identity).collect();
            let request = LeaveGroupRequest { group_id: group_id.clone(), members, ..Default::default() };
            let response = cluster.call(node, &request).await?;

            // An error of the whole group takes precedence over the errors of its members.
            let member_error = response.members.iter().map(|row| row.error_code).find(|code| !code.is_none());
            let outcome = match member_error {
                Some(code) if response.error_code.is_none() => {
                    GroupOutcome::Completed(Err(Error::refused(code, None)))
                }
                _ => GroupOutcome::from_code(response.error_code, || ()),
            };
            outcomes.push((group_id, outcome));
        }
        Ok(outcomes)
    }
}
