//! What the coordinator is asked, and what it answers: Kafka's own messages.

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
use crate::share::{ShareReply, ShareVerb};
use crate::streams::StreamsReply;

/// Something to decide.
#[derive(Clone, Debug)]
pub struct Request {
    /// Who asks.
    pub client: Client,
    /// What for.
    pub verb: Verb,
}

/// Who asks, and how.
#[derive(Clone, Debug, Default)]
pub struct Client {
    /// `client.id`; empty when it has none.
    pub id: String,
    /// Its address as Kafka writes it down: `/127.0.0.1`.
    pub host: Arc<str>,
    /// The version of the request.
    pub api_version: i16,
    /// Chance, for a member that needs an id; zero for others.
    pub fresh_id: Uuid,
}

/// What the coordinator can be asked to do. Reading what is committed needs no decision: see [`crate::offsets::fetch`] and
/// the like.
#[derive(Clone, Debug)]
pub enum Verb {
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
    /// ConsumerGroupHeartbeat of a client that may describe only some topics. Regular expressions match only those.
    RestrictedHeartbeat(ConsumerGroupHeartbeatRequest, Arc<dyn TopicFilter>),
    /// A request about a share group.
    Share(GroupId, ShareVerb),
    /// A StreamsGroupHeartbeat that passed [`crate::streams::validate`].
    StreamsGroupHeartbeat(Box<StreamsGroupHeartbeatRequest>),
    /// OffsetCommit.
    OffsetCommit(Arc<OffsetCommitRequest>),
    /// TxnOffsetCommit, in the words of an OffsetCommit: it counts once the producer's transaction is committed. The
    /// transaction's coordinator knows that the group takes part.
    TxnOffsetCommit(Producer, Arc<OffsetCommitRequest>),
    /// A transaction ended that offsets of groups may be part of.
    EndTransaction(Marker),
    /// OffsetFetch of one group with `RequireStable`: its answer counts what is written and not committed yet.
    OffsetFetch(OffsetFetchRequestGroup),
    /// OffsetDelete.
    OffsetDelete(OffsetDeleteRequest),
    /// DeleteGroups, those that belong to this partition.
    DeleteGroups(Vec<String>),
    /// The metadata or the configs are others from now on.
    Surroundings {
        /// What counts now.
        now: Surroundings,
        /// Topics that were deleted since the last time, by name.
        deleted_topics: Vec<String>,
    },
}

impl Verb {
    /// Whether a member may need [`Client::fresh_id`]: it has no id of its own.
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
    /// Whether the topic is one of them.
    fn is_visible(&self, topic: &str) -> bool;
}

/// What decisions look at and no log holds.
#[derive(Clone, Debug)]
pub struct Surroundings {
    /// The cluster's metadata.
    pub image: Arc<Image>,
    /// The configs of this broker.
    pub config: Arc<BrokerConfig>,
    /// Where the configs of groups come from when they have none of their own.
    pub layers: Arc<Layers>,
}

impl Surroundings {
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

/// What the coordinator answers.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// To JoinGroup.
    JoinGroup(JoinGroupResponse),
    /// To SyncGroup.
    SyncGroup(SyncGroupResponse),
    /// To Heartbeat.
    Heartbeat(HeartbeatResponse),
    /// To LeaveGroup.
    LeaveGroup(LeaveGroupResponse),
    /// To ConsumerGroupHeartbeat.
    ConsumerGroupHeartbeat(ConsumerGroupHeartbeatResponse),
    /// To a request about a share group.
    Share(Result<ShareReply, Refusal>),
    /// To StreamsGroupHeartbeat.
    Streams(Result<Box<StreamsReply>, Refusal>),
    /// To OffsetCommit and TxnOffsetCommit.
    OffsetCommit(OffsetCommitResponse),
    /// To OffsetFetch.
    OffsetFetch(OffsetFetchResponseGroup),
    /// To OffsetDelete.
    OffsetDelete(OffsetDeleteResponse),
    /// To DeleteGroups: the groups that were asked for.
    DeleteGroups(Vec<DeletableGroupResult>),
    /// To what only the node itself asks.
    Done,
}
