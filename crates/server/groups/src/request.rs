//! The coordinator's requests and replies, which wrap Kafka's protocol messages.

use std::sync::Arc;

use base::config::{BrokerConfig, GroupConfig, Layers, Properties};
use base::refusal::Refusal;
use base::uuid::Uuid;
use machine::{Marker, Producer};
use metadata::image::{Image, Resource, ResourceType};
use protocol::messages::consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest;
use protocol::messages::consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse;
use protocol::messages::delete_groups_response::DeletableGroupResult;
use protocol::messages::heartbeat_request::HeartbeatRequest;
use protocol::messages::heartbeat_response::HeartbeatResponse;
use protocol::messages::join_group_request::JoinGroupRequest;
use protocol::messages::join_group_response::JoinGroupResponse;
use protocol::messages::leave_group_request::LeaveGroupRequest;
use protocol::messages::leave_group_response::LeaveGroupResponse;
use protocol::messages::offset_commit_request::OffsetCommitRequest;
use protocol::messages::offset_commit_response::OffsetCommitResponse;
use protocol::messages::offset_delete_request::OffsetDeleteRequest;
use protocol::messages::offset_delete_response::OffsetDeleteResponse;
use protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use protocol::messages::offset_fetch_response::OffsetFetchResponseGroup;
use protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use protocol::messages::sync_group_request::SyncGroupRequest;
use protocol::messages::sync_group_response::SyncGroupResponse;

use crate::GroupId;
use crate::share::{ShareGroupRequest, ShareReply};
use crate::streams::StreamsReply;

/// A request to the group coordinator.
#[derive(Clone, Debug)]
pub struct Request {
    /// The sender.
    pub client: Client,
    /// The operation and its message.
    pub body: GroupRequest,
}

/// The context of a request: its client and API version.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// The `client.id`; empty if the request has none.
    pub id: String,
    /// The client's address in Kafka's format: `/127.0.0.1`.
    pub host: Arc<str>,
    /// The version of the request.
    pub api_version: i16,
    /// A random UUID for generating a member id, if [`GroupRequest::wants_fresh_id`]; otherwise zero.
    pub fresh_id: Uuid,
}

/// An operation of the group coordinator. Reads of committed state need no such request: see, for example,
/// [`crate::offsets::fetch`].
#[derive(Clone, Debug)]
pub enum GroupRequest {
    /// JoinGroup.
    JoinGroup(JoinGroupRequest),
    /// SyncGroup.
    SyncGroup(SyncGroupRequest),
    /// Heartbeat.
    Heartbeat(HeartbeatRequest),
    /// LeaveGroup.
    LeaveGroup(LeaveGroupRequest),
    /// ConsumerGroupHeartbeat.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatRequest),
    /// ConsumerGroupHeartbeat of a client that may describe only some topics. Its regular expression matches only the
    /// topics that pass the filter.
    RestrictedHeartbeat(ConsumerGroupHeartbeatRequest, Arc<dyn TopicFilter>),
    /// A request about a share group.
    Share(GroupId, ShareGroupRequest),
    /// A StreamsGroupHeartbeat that passed [`crate::streams::validate`].
    StreamsGroupHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    /// OffsetCommit.
    OffsetCommit(Arc<OffsetCommitRequest>),
    /// TxnOffsetCommit, converted to an OffsetCommit. The offsets stay pending until the transaction commits.
    /// The caller has made sure that this partition is part of the transaction.
    TxnOffsetCommit(Producer, Arc<OffsetCommitRequest>),
    /// A transaction marker for this partition, which commits or discards the producer's pending offsets.
    EndTransaction(Marker),
    /// OffsetFetch of one group with `RequireStable`, which also sees records above the high watermark.
    OffsetFetch(OffsetFetchRequestGroup),
    /// OffsetDelete.
    OffsetDelete(OffsetDeleteRequest),
    /// DeleteGroups, with the groups that belong to this partition.
    DeleteGroups(Vec<String>),
    /// The metadata image or the configs have changed.
    UpdateContext {
        /// The new metadata image and configs.
        now: CoordinatorContext,
        /// The names of the topics that were deleted since the previous update.
        deleted_topics: Vec<String>,
    },
}

impl GroupRequest {
    /// Whether the caller must set [`Client::fresh_id`], because the request has no member id.
    pub fn wants_fresh_id(&self) -> bool {
        match self {
            Self::JoinGroup(request) => request.member_id.is_empty(),
            Self::ConsumerGroupHeartbeat(request) | Self::RestrictedHeartbeat(request, _) => {
                request.member_id.is_empty()
            }
            _ => false,
        }
    }
}

/// The topics that a client may describe.
pub trait TopicFilter: std::fmt::Debug + Send + Sync {
    /// Whether the client may describe this topic.
    fn is_visible(&self, topic: &str) -> bool;
}

/// The metadata image and configs that the coordinator uses. Neither is stored in `__consumer_offsets`.
#[derive(Clone, Debug)]
pub struct CoordinatorContext {
    /// The cluster's metadata.
    pub image: Arc<Image>,
    /// The configs of this broker.
    pub config: Arc<BrokerConfig>,
    /// The broker's config layers, which supply the defaults of group configs.
    pub layers: Arc<Layers>,
}

impl CoordinatorContext {
    /// A group's configs: its overrides, and otherwise the broker's.
    pub fn group_config(&self, group: &str) -> GroupConfig {
        let overrides = self.image.config(&Resource { kind: ResourceType::Group, name: group.into() });
        let overrides: Properties =
            overrides.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
        self.layers
            .group_config(&overrides)
            .or_else(|_| self.layers.group_config(&Properties::new()))
            .or_else(|_| Layers::default().group_config(&Properties::new()))
            .expect("the defaults are valid")
    }
}

/// The coordinator's reply to a [`GroupRequest`].
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The response to JoinGroup.
    JoinGroup(JoinGroupResponse),
    /// The response to SyncGroup.
    SyncGroup(SyncGroupResponse),
    /// The response to Heartbeat.
    Heartbeat(HeartbeatResponse),
    /// The response to LeaveGroup.
    LeaveGroup(LeaveGroupResponse),
    /// The response to ConsumerGroupHeartbeat.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    /// The reply to a request about a share group.
    Share(Result<ShareReply, Refusal>),
    /// The reply to StreamsGroupHeartbeat.
    Streams(Result<Box<StreamsReply>, Refusal>),
    /// The response to OffsetCommit or TxnOffsetCommit.
    OffsetCommit(OffsetCommitResponse),
    /// One group's part of the response to OffsetFetch.
    OffsetFetch(OffsetFetchResponseGroup),
    /// The response to OffsetDelete.
    OffsetDelete(OffsetDeleteResponse),
    /// The result for each group of a DeleteGroups.
    DeleteGroups(Vec<DeletableGroupResult>),
    /// The reply to the broker's internal requests, which have no result.
    Done,
}
