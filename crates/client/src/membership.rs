//! Membership in a classic group of any protocol type: for programs that share out other things than partitions, as the workers of
//! Kafka Connect do. Consumers have their own.
//!
//! The caller joins, syncs and sends heartbeats; what it shares out, and in which bytes, is its own.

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
use crate::coordinator::{Coordinator, CoordinatorType, is_coordinator_lost};
use crate::error::{Error, Result};

/// Which group, and how patient it is.
#[derive(Clone, Debug)]
pub struct MembershipOptions {
    /// The group's id.
    pub group_id: String,
    /// What its members share out: `connect`.
    pub protocol_type: String,
    /// A member that is silent for so long is out.
    pub session_timeout: Duration,
    /// How long a rebalance waits for members.
    pub rebalance_timeout: Duration,
}

/// A member, or one that wants to be.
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

/// A generation that the member is in.
#[derive(Clone, Debug)]
pub struct Joined {
    /// Counts the rebalances.
    pub generation: i32,
    /// The protocol that all members have.
    pub protocol: String,
    /// The member that decides.
    pub leader: String,
    /// Ids and metadata of all members, for the leader; nobody else is told.
    pub members: Vec<(String, Bytes)>,
}

/// The first version of LeaveGroup that names members in a list.
const FIRST_WITH_MEMBERS: i16 = 3;

/// What a join may take beyond the group's patience.
const JOIN_LAPSE: Duration = Duration::from_secs(5);

impl GroupMember {
    /// Outside of its group so far.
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

    /// A static member (`group.instance.id`, KIP-345): it takes the place of the one that had this id, and its share.
    #[must_use]
    pub fn with_instance_id(self, instance_id: Option<String>) -> Self {
        Self { instance_id, ..self }
    }

    /// Its id; empty before the first join.
    pub fn id(&self) -> &str {
        &self.member_id
    }

    /// As whom it commits offsets in a transaction.
    pub fn metadata(&self) -> GroupMetadata {
        GroupMetadata {
            group_id: self.options.group_id.clone(),
            member_id: self.member_id.clone(),
            generation_id: self.generation,
            group_instance_id: self.instance_id.clone(),
        }
    }

    /// Takes part in the next generation, with the metadata that it has under each protocol, best first. Waits for the others.
    ///
    /// # Errors
    /// What the coordinator says; `UNKNOWN_MEMBER_ID` after [`GroupMember::forget`] is a new beginning.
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
            let time = self.options.rebalance_timeout + JOIN_LAPSE;
            let answer = self.ask(&request, time, |answer| answer.error_code).await?;
            if answer.error_code == ErrorCode::MEMBER_ID_REQUIRED {
                self.member_id = answer.member_id;
                continue;
            }
            Error::check(answer.error_code, None)?;
            self.member_id = answer.member_id;
            self.generation = answer.generation_id;
            self.protocol = answer.protocol_name.unwrap_or_default();
            return Ok(Joined {
                generation: self.generation,
                protocol: self.protocol.clone(),
                leader: answer.leader,
                members: answer
                    .members
                    .into_iter()
                    .map(|member| (member.member_id, member.metadata))
                    .collect(),
            });
        }
    }

    /// Gives what the leader decided for each member, nothing from the others, and gets what was decided for this one.
    ///
    /// # Errors
    /// What the coordinator says; `REBALANCE_IN_PROGRESS` when there is a newer generation already.
    pub async fn sync(&self, assignments: Vec<(String, Bytes)>) -> Result<Bytes> {
        let assignment = |(member_id, assignment)| SyncGroupRequestAssignment { member_id, assignment };
        let request = SyncGroupRequest {
            group_id: self.options.group_id.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            protocol_type: Some(self.options.protocol_type.clone()),
            protocol_name: Some(self.protocol.clone()),
            assignments: assignments.into_iter().map(assignment).collect(),
            ..Default::default()
        };
        let time = self.cluster.options().request_timeout;
        let answer = self.ask(&request, time, |answer| answer.error_code).await?;
        Error::check(answer.error_code, None)?;
        Ok(answer.assignment)
    }

    /// Says that it is alive.
    ///
    /// # Errors
    /// `REBALANCE_IN_PROGRESS`: join again. `UNKNOWN_MEMBER_ID`, `ILLEGAL_GENERATION`: the group went on without it.
    pub async fn heartbeat(&self) -> Result<()> {
        let request = HeartbeatRequest {
            group_id: self.options.group_id.clone(),
            generation_id: self.generation,
            member_id: self.member_id.clone(),
            ..Default::default()
        };
        let time = self.options.session_timeout;
        let answer = self.ask(&request, time, |answer| answer.error_code).await?;
        Error::check(answer.error_code, None)
    }

    /// Leaves, so that the others need not miss it first.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub async fn leave(&mut self) -> Result<()> {
        let member = std::mem::take(&mut self.member_id);
        if member.is_empty() { Ok(()) } else { self.remove(&member).await }
    }

    /// Takes out a member that is known to be gone. Whoever may read as the group may do so, in the group or not.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub async fn remove(&self, member_id: &str) -> Result<()> {
        let (node, connection) = self.coordinator.connection().await?;
        let version = connection.version_of::<LeaveGroupRequest>()?;
        let mut request = LeaveGroupRequest { group_id: self.options.group_id.clone(), ..Default::default() };
        if version < FIRST_WITH_MEMBERS {
            request.member_id = member_id.to_owned();
        } else {
            request.members = vec![MemberIdentity { member_id: member_id.to_owned(), ..Default::default() }];
        }
        let answer = connection.call_as(version, &request, self.cluster.options().request_timeout).await;
        let answer = self.told(node, answer, |answer| answer.error_code)?;
        Error::check(answer.error_code, None)
    }

    /// Ids of all members, each with the metadata that it joined with; that is empty while the group shares something out.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub async fn members(&self) -> Result<Vec<(String, Bytes)>> {
        let request =
            DescribeGroupsRequest { groups: vec![self.options.group_id.clone()], ..Default::default() };
        let (node, connection) = self.coordinator.connection().await?;
        let answer = connection.call(&request, self.cluster.options().request_timeout).await;
        let code = |group: Option<&DescribedGroup>| group.map_or(ErrorCode::NONE, |group| group.error_code);
        let mut answer = self.told(node, answer, |answer| code(answer.groups.first()))?;
        Error::check(code(answer.groups.first()), None)?;
        let members = answer.groups.pop().map(|group| group.members).unwrap_or_default();
        Ok(members.into_iter().map(|member| (member.member_id, member.member_metadata)).collect())
    }

    /// The group does not know it any more: the next join is that of a new member.
    pub fn forget(&mut self) {
        self.member_id.clear();
        self.generation = -1;
    }

    async fn ask<R: Call>(
        &self,
        request: &R,
        time: Duration,
        code: impl Fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response> {
        let (node, connection) = self.coordinator.membership_connection().await?;
        let answer = connection.call(request, time).await;
        self.told(node, answer, code)
    }

    /// The answer, after a look at whether this was the coordinator.
    fn told<T>(&self, node: NodeId, answer: Result<T>, code: impl Fn(&T) -> ErrorCode) -> Result<T> {
        let lost = match &answer {
            Ok(answer) => is_coordinator_lost(code(answer)),
            Err(error) => error.retriable(),
        };
        if lost {
            self.coordinator.lost(node);
        }
        answer
    }
}

fn ms(time: Duration) -> i32 {
    i32::try_from(time.as_millis()).unwrap_or(i32::MAX)
}
