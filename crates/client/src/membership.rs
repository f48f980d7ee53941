//! Membership in a classic group of any protocol type, for programs that distribute work other than
//! partitions, such as Kafka Connect workers. [`Consumer`](crate::Consumer) has its own implementation.
//!
//! The caller drives JoinGroup, SyncGroup and Heartbeat, and defines the format of metadata and assignments.

mod offsets;

use std::time::Duration;

use bytes::Bytes;
use protocol::messages::describe_groups_request::DescribeGroupsRequest;
use protocol::messages::describe_groups_response::DescribedGroup;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use protocol::messages::sync_group_request::{SyncGroupRequest, SyncGroupRequestAssignment};

use base::error_code::ErrorCode;
use base::ids::NodeId;

use crate::call::Call;
use crate::cluster::Cluster;
use crate::consumer::GroupMetadata;
use crate::coordinator_lookup::{Coordinator, CoordinatorType, is_coordinator_lost};
use crate::error::{Error, Result};

/// The group and timeouts of a [`GroupMember`].
#[derive(Clone, Debug)]
pub struct MembershipOptions {
    /// The group ID.
    pub group_id: String,
    /// The protocol type, such as `connect`.
    pub protocol_type: String,
    /// Time without a heartbeat after which the coordinator removes the member.
    pub session_timeout: Duration,
    /// How long a rebalance waits for members to rejoin.
    pub rebalance_timeout: Duration,
}

/// A member of a classic group. A new member is outside the group until [`GroupMember::join`] succeeds.
#[derive(Debug)]
pub struct GroupMember {
    cluster: Cluster,
    coordinator: Coordinator,
    options: MembershipOptions,
    member_id: String,
    instance_id: Option<String>,
    generation: i32,
    protocol: String,
}

/// The result of a successful JoinGroup request.
#[derive(Clone, Debug)]
pub struct Joined {
    /// The generation, which increases with every rebalance.
    pub generation: i32,
    /// The protocol that the coordinator selected from those that all members support.
    pub protocol: String,
    /// The member ID of the group leader, which computes the assignment.
    pub leader: String,
    /// The IDs and metadata of all members. Empty unless this member is the leader.
    pub members: Vec<(String, Bytes)>,
}

/// The first LeaveGroup version with a `members` list.
const FIRST_VERSION_WITH_MEMBERS: i16 = 3;

/// Margin added to the rebalance timeout when waiting for a JoinGroup response.
const JOIN_GROUP_TIMEOUT_LAPSE: Duration = Duration::from_secs(5);

impl GroupMember {
    /// Returns a member that has not joined yet.
    pub fn new(cluster: Cluster, options: MembershipOptions) -> Self {
        let coordinator = Coordinator::new(cluster.clone(), CoordinatorType::Group, options.group_id.clone());
        Self {
            cluster,
            coordinator,
            options,
            member_id: String::new(),
            instance_id: None,
            generation: -1,
            protocol: String::new(),
        }
    }

    /// Makes the member static (`group.instance.id`, KIP-345). On joining, it replaces the previous member with this
    /// instance ID and inherits that member's assignment.
    #[must_use]
    pub fn with_instance_id(self, instance_id: Option<String>) -> Self {
        Self { instance_id, ..self }
    }

    /// Returns the member ID, which is empty before the first join.
    pub fn id(&self) -> &str {
        &self.member_id
    }

    /// Returns the membership to pass to [`Transaction::send_offsets`](crate::Transaction::send_offsets).
    pub fn metadata(&self) -> GroupMetadata {
        GroupMetadata {
            group_id: self.options.group_id.clone(),
            member_id: self.member_id.clone(),
            generation_id: self.generation,
            group_instance_id: self.instance_id.clone(),
        }
    }

    /// Joins the next generation, and waits until the join phase completes. `protocols` lists protocol names
    /// with their metadata, in order of preference.
    ///
    /// # Errors
    /// The coordinator's error. After `UNKNOWN_MEMBER_ID`, call [`GroupMember::forget`] and join again.
    pub async fn join(&mut self, protocols: &[(&str, Bytes)]) -> Result<Joined> {
        let protocol = |(name, metadata): &(&str, Bytes)| JoinGroupRequestProtocol {
            name: (*name).to_owned(),
            metadata: metadata.clone(),
        };

        loop {
            let request = JoinGroupRequest {
                group_id: self.options.group_id.clone(),
                session_timeout_ms: ms(self.options.session_timeout),
                rebalance_timeout_ms: ms(self.options.rebalance_timeout),
                member_id: self.member_id.clone(),
                group_instance_id: self.instance_id.clone(),
                protocol_type: self.options.protocol_type.clone(),
                protocols: protocols.iter().map(protocol).collect(),
                ..Default::default()
            };

            // The coordinator may hold the request for the whole rebalance timeout, so the client waits a little
            // longer.
            let time = self.options.rebalance_timeout.saturating_add(JOIN_GROUP_TIMEOUT_LAPSE);
            let response = self.call_coordinator(&request, time, |response| response.error_code).await?;

            // The coordinator answers a first join with a member ID, which the member must join with (KIP-394).
            if response.error_code == ErrorCode::MEMBER_ID_REQUIRED {
                self.member_id = response.member_id;
                continue;
            }
            Error::check(response.error_code, None)?;

            self.member_id = response.member_id;
            self.generation = response.generation_id;
            self.protocol = response.protocol_name.unwrap_or_default();
            return Ok(Joined {
                generation: self.generation,
                protocol: self.protocol.clone(),
                leader: response.leader,
                members: response
                    .members
                    .into_iter()
                    .map(|member| (member.member_id, member.metadata))
                    .collect(),
            });
        }
    }

    /// Sends SyncGroup and returns this member's assignment. The leader passes the assignments of all
    /// members; the others pass none.
    ///
    /// # Errors
    /// The coordinator's error, such as `REBALANCE_IN_PROGRESS` if another rebalance has begun.
    pub async fn sync(&self, assignments: Vec<(String, Bytes)>) -> Result<Bytes> {
        let assignment = |(member_id, assignment)| SyncGroupRequestAssignment { member_id, assignment };
        let request = SyncGroupRequest {
            group_id: self.options.group_id.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
            protocol_type: Some(self.options.protocol_type.clone()),
            protocol_name: Some(self.protocol.clone()),
            assignments: assignments.into_iter().map(assignment).collect(),
        };
        let time = self.cluster.options().request_timeout;
        let response = self.call_coordinator(&request, time, |response| response.error_code).await?;
        Error::check(response.error_code, None)?;
        Ok(response.assignment)
    }

    /// Sends one heartbeat.
    ///
    /// # Errors
    /// `REBALANCE_IN_PROGRESS` if the member must rejoin; `UNKNOWN_MEMBER_ID` or `ILLEGAL_GENERATION` if it
    /// is no longer in the current generation; `FENCED_INSTANCE_ID` if another member has taken its instance
    /// ID.
    pub async fn heartbeat(&self) -> Result<()> {
        let request = HeartbeatRequest {
            group_id: self.options.group_id.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            group_instance_id: self.instance_id.clone(),
        };
        let time = self.options.session_timeout;
        let response = self.call_coordinator(&request, time, |response| response.error_code).await?;
        Error::check(response.error_code, None)
    }

    /// Leaves the group, so that it rebalances without waiting for the session timeout.
    ///
    /// # Errors
    /// If the coordinator does not respond or rejects the request.
    pub async fn leave(&mut self) -> Result<()> {
        let member = std::mem::take(&mut self.member_id);
        if member.is_empty() { Ok(()) } else { self.remove(&member).await }
    }

    /// Removes a member that is known to be dead. The caller needs READ permission on the group, but need not
    /// be a member.
    ///
    /// # Errors
    /// If the coordinator does not respond or rejects the request.
    pub async fn remove(&self, member_id: &str) -> Result<()> {
        let (node, connection) = self.coordinator.connection().await?;
        let version = connection.version_of::<LeaveGroupRequest>()?;
        let mut request = LeaveGroupRequest { group_id: self.options.group_id.clone(), ..Default::default() };
        if version < FIRST_VERSION_WITH_MEMBERS {
            request.member_id = member_id.to_owned();
        } else {
            request.members = vec![MemberIdentity { member_id: member_id.to_owned(), ..Default::default() }];
        }

        let response = connection.call_as(version, &request, self.cluster.options().request_timeout).await;
        let response = self.check_coordinator(node, response, |response| response.error_code)?;
        Error::check(response.error_code, None)
    }

    /// Returns the ID and JoinGroup metadata of every member. The metadata is empty during a rebalance.
    ///
    /// # Errors
    /// If the coordinator does not respond or rejects the request.
    pub async fn members(&self) -> Result<Vec<(String, Bytes)>> {
        let request =
            DescribeGroupsRequest { groups: vec![self.options.group_id.clone()], ..Default::default() };
        let (node, connection) = self.coordinator.connection().await?;
        let response = connection.call(&request, self.cluster.options().request_timeout).await;

        let code = |group: Option<&DescribedGroup>| group.map_or(ErrorCode::NONE, |group| group.error_code);
        let mut response =
            self.check_coordinator(node, response, |response| code(response.groups.first()))?;
        Error::check(code(response.groups.first()), None)?;
        let members = response.groups.pop().map(|group| group.members).unwrap_or_default();
        Ok(members.into_iter().map(|member| (member.member_id, member.member_metadata)).collect())
    }

    /// Resets the member ID and generation, so that the next join is as a new member.
    pub fn forget(&mut self) {
        self.member_id.clear();
        self.generation = -1;
    }

    async fn call_coordinator<R: Call>(
        &self,
        request: &R,
        time: Duration,
        code: impl Fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response> {
        let (node, connection) = self.coordinator.membership_connection().await?;
        let response = connection.call(request, time).await;
        self.check_coordinator(node, response, code)
    }

    /// Passes a response through, marking the coordinator unknown if it has moved or is unreachable.
    fn check_coordinator<T>(
        &self,
        node: NodeId,
        response: Result<T>,
        code: impl Fn(&T) -> ErrorCode,
    ) -> Result<T> {
        let lost = match &response {
            Ok(response) => is_coordinator_lost(code(response)),
            Err(error) => error.retriable(),
        };
        if lost {
            self.coordinator.mark_unknown(node);
        }
        response
    }
}

fn ms(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
