//! The controller's requests, responses and settings.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use base::config::Layers;
use base::ids::NodeId;
use base::refusal::Refusal;
use protocol::messages::add_raft_voter_request::AddRaftVoterRequest;
use protocol::messages::add_raft_voter_response::AddRaftVoterResponse;
use protocol::messages::allocate_producer_ids_request::AllocateProducerIdsRequest;
use protocol::messages::allocate_producer_ids_response::AllocateProducerIdsResponse;
use protocol::messages::alter_client_quotas_request::AlterClientQuotasRequest;
use protocol::messages::alter_client_quotas_response::AlterClientQuotasResponse;
use protocol::messages::alter_configs_request::AlterConfigsRequest;
use protocol::messages::alter_configs_response::AlterConfigsResponse;
use protocol::messages::alter_partition_reassignments_request::AlterPartitionReassignmentsRequest;
use protocol::messages::alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
use protocol::messages::alter_partition_request::AlterPartitionRequest;
use protocol::messages::alter_partition_response::AlterPartitionResponse;
use protocol::messages::alter_user_scram_credentials_request::AlterUserScramCredentialsRequest;
use protocol::messages::alter_user_scram_credentials_response::AlterUserScramCredentialsResponse;
use protocol::messages::assign_replicas_to_dirs_request::AssignReplicasToDirsRequest;
use protocol::messages::assign_replicas_to_dirs_response::AssignReplicasToDirsResponse;
use protocol::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
use protocol::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
use protocol::messages::broker_registration_request::BrokerRegistrationRequest;
use protocol::messages::broker_registration_response::BrokerRegistrationResponse;
use protocol::messages::controller_registration_request::ControllerRegistrationRequest;
use protocol::messages::controller_registration_response::ControllerRegistrationResponse;
use protocol::messages::create_acls_request::CreateAclsRequest;
use protocol::messages::create_acls_response::CreateAclsResponse;
use protocol::messages::create_delegation_token_request::CreateDelegationTokenRequest;
use protocol::messages::create_delegation_token_response::CreateDelegationTokenResponse;
use protocol::messages::create_partitions_request::CreatePartitionsRequest;
use protocol::messages::create_partitions_response::CreatePartitionsResponse;
use protocol::messages::create_topics_request::CreateTopicsRequest;
use protocol::messages::create_topics_response::CreateTopicsResponse;
use protocol::messages::delete_acls_request::DeleteAclsRequest;
use protocol::messages::delete_acls_response::DeleteAclsResponse;
use protocol::messages::delete_topics_request::DeleteTopicsRequest;
use protocol::messages::delete_topics_response::DeleteTopicsResponse;
use protocol::messages::describe_quorum_request::DescribeQuorumRequest;
use protocol::messages::describe_quorum_response::DescribeQuorumResponse;
use protocol::messages::elect_leaders_request::ElectLeadersRequest;
use protocol::messages::elect_leaders_response::ElectLeadersResponse;
use protocol::messages::expire_delegation_token_request::ExpireDelegationTokenRequest;
use protocol::messages::expire_delegation_token_response::ExpireDelegationTokenResponse;
use protocol::messages::incremental_alter_configs_request::IncrementalAlterConfigsRequest;
use protocol::messages::incremental_alter_configs_response::IncrementalAlterConfigsResponse;
use protocol::messages::list_partition_reassignments_request::ListPartitionReassignmentsRequest;
use protocol::messages::list_partition_reassignments_response::ListPartitionReassignmentsResponse;
use protocol::messages::remove_raft_voter_request::RemoveRaftVoterRequest;
use protocol::messages::remove_raft_voter_response::RemoveRaftVoterResponse;
use protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use protocol::messages::renew_delegation_token_response::RenewDelegationTokenResponse;
use protocol::messages::unregister_broker_request::UnregisterBrokerRequest;
use protocol::messages::unregister_broker_response::UnregisterBrokerResponse;
use protocol::messages::unregister_controller_request::UnregisterControllerRequest;
use protocol::messages::unregister_controller_response::UnregisterControllerResponse;
use protocol::messages::update_features_request::UpdateFeaturesRequest;
use protocol::messages::update_features_response::UpdateFeaturesResponse;
use protocol::messages::update_raft_voter_request::UpdateRaftVoterRequest;
use protocol::messages::update_raft_voter_response::UpdateRaftVoterResponse;
use protocol::request::{Request, Response};
pub use security::Principal;

use crate::image::{Image, Resource, SupportedVersions};

/// Defines both enums from one entry per API: its doc comment, variant name, and Kafka messages.
macro_rules! request_bodies {
    ($($(#[$about:meta])* $name:ident = $api:ident($request:ident => $response:ident),)*) => {
        /// The body of a request that the controller handles.
        #[derive(Clone, Debug, PartialEq)]
        pub enum ControllerRequestBody {
            $($(#[$about])* $name($request),)*
        }

        /// The response to the [`ControllerRequestBody`] of the same name.
        #[derive(Clone, Debug, PartialEq)]
        pub enum ControllerReply {
            $($(#[$about])* $name($response),)*
        }

        impl ControllerRequestBody {
            /// Converts a Kafka request.
            ///
            /// # Errors
            /// Returns the request if it is not for a controller API.
            pub fn from_request(request: Request) -> Result<Self, Box<Request>> {
                match request {
                    $(Request::$api(body) => Ok(Self::$name(body)),)*
                    other => Err(Box::new(other)),
                }
            }
        }

        impl From<ControllerRequestBody> for Request {
            fn from(body: ControllerRequestBody) -> Self {
                match body {
                    $(ControllerRequestBody::$name(body) => Self::$api(body),)*
                }
            }
        }

        impl ControllerReply {
            /// Converts a Kafka response.
            ///
            /// # Errors
            /// Returns the response if it is not for a controller API.
            pub fn from_response(response: Response) -> Result<Self, Box<Response>> {
                match response {
                    $(Response::$api(body) => Ok(Self::$name(body)),)*
                    other => Err(Box::new(other)),
                }
            }
        }

        impl From<ControllerReply> for Response {
            fn from(reply: ControllerReply) -> Self {
                match reply {
                    $(ControllerReply::$name(body) => Self::$api(body),)*
                }
            }
        }
    };
}

request_bodies! {
    /// CreateTopics (19).
    CreateTopics = CreateTopics(CreateTopicsRequest => CreateTopicsResponse),
    /// DeleteTopics (20).
    DeleteTopics = DeleteTopics(DeleteTopicsRequest => DeleteTopicsResponse),
    /// CreatePartitions (37).
    CreatePartitions = CreatePartitions(CreatePartitionsRequest => CreatePartitionsResponse),
    /// AlterConfigs (33).
    AlterConfigs = AlterConfigs(AlterConfigsRequest => AlterConfigsResponse),
    /// IncrementalAlterConfigs (44).
    IncrementalAlterConfigs
        = IncrementalAlterConfigs(IncrementalAlterConfigsRequest => IncrementalAlterConfigsResponse),
    /// ElectLeaders (43).
    ElectLeaders = ElectLeaders(ElectLeadersRequest => ElectLeadersResponse),
    /// AlterPartitionReassignments (45).
    AlterReassignments = AlterPartitionReassignments(
        AlterPartitionReassignmentsRequest => AlterPartitionReassignmentsResponse
    ),
    /// ListPartitionReassignments (46).
    ListReassignments = ListPartitionReassignments(
        ListPartitionReassignmentsRequest => ListPartitionReassignmentsResponse
    ),
    /// DescribeQuorum (55).
    DescribeQuorum = DescribeQuorum(DescribeQuorumRequest => DescribeQuorumResponse),
    /// UpdateFeatures (57).
    UpdateFeatures = UpdateFeatures(UpdateFeaturesRequest => UpdateFeaturesResponse),
    /// UnregisterBroker (64).
    UnregisterBroker = UnregisterBroker(UnregisterBrokerRequest => UnregisterBrokerResponse),
    /// UnregisterController (94).
    UnregisterController = UnregisterController(UnregisterControllerRequest => UnregisterControllerResponse),
    /// AddRaftVoter (80).
    AddVoter = AddRaftVoter(AddRaftVoterRequest => AddRaftVoterResponse),
    /// RemoveRaftVoter (81).
    RemoveVoter = RemoveRaftVoter(RemoveRaftVoterRequest => RemoveRaftVoterResponse),
    /// UpdateRaftVoter (82).
    UpdateVoter = UpdateRaftVoter(UpdateRaftVoterRequest => UpdateRaftVoterResponse),
    /// BrokerRegistration (62).
    RegisterBroker = BrokerRegistration(BrokerRegistrationRequest => BrokerRegistrationResponse),
    /// ControllerRegistration (70).
    RegisterController
        = ControllerRegistration(ControllerRegistrationRequest => ControllerRegistrationResponse),
    /// BrokerHeartbeat (63).
    Heartbeat = BrokerHeartbeat(BrokerHeartbeatRequest => BrokerHeartbeatResponse),
    /// AllocateProducerIds (67).
    AllocateProducerIds = AllocateProducerIds(AllocateProducerIdsRequest => AllocateProducerIdsResponse),
    /// AlterPartition (56).
    AlterPartition = AlterPartition(AlterPartitionRequest => AlterPartitionResponse),
    /// AssignReplicasToDirs (73).
    AssignReplicasToDirs = AssignReplicasToDirs(AssignReplicasToDirsRequest => AssignReplicasToDirsResponse),
    /// CreateAcls (30).
    CreateAcls = CreateAcls(CreateAclsRequest => CreateAclsResponse),
    /// DeleteAcls (31).
    DeleteAcls = DeleteAcls(DeleteAclsRequest => DeleteAclsResponse),
    /// AlterClientQuotas (49).
    AlterClientQuotas = AlterClientQuotas(AlterClientQuotasRequest => AlterClientQuotasResponse),
    /// AlterUserScramCredentials (51).
    AlterUserScramCredentials = AlterUserScramCredentials(
        AlterUserScramCredentialsRequest => AlterUserScramCredentialsResponse
    ),
    /// CreateDelegationToken (38).
    CreateDelegationToken = CreateDelegationToken(
        CreateDelegationTokenRequest => CreateDelegationTokenResponse
    ),
    /// RenewDelegationToken (39).
    RenewDelegationToken = RenewDelegationToken(RenewDelegationTokenRequest => RenewDelegationTokenResponse),
    /// ExpireDelegationToken (40).
    ExpireDelegationToken = ExpireDelegationToken(
        ExpireDelegationTokenRequest => ExpireDelegationTokenResponse
    ),
}

/// A request to the controller, with its context.
#[derive(Clone)]
pub struct ControllerRequest {
    /// The request body.
    pub body: ControllerRequestBody,
    /// The request's API version, on which some rules depend.
    pub api_version: i16,
    /// The caller's permissions and mutation quota.
    pub access: Arc<dyn Access>,
    /// The originating client, for forwarding in an Envelope. `None` for a node's internal request.
    pub client: Option<Client>,
}

/// The identity of a client whose request is forwarded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// The authenticated principal.
    pub principal: Principal,
    /// The client id.
    pub id: Option<String>,
    /// The client's address.
    pub address: IpAddr,
}

/// The caller's permissions on single resources, and its mutation quota.
pub trait Access: Send + Sync {
    /// Whether the caller has CREATE on the topic or the cluster.
    fn may_create(&self, topic: &str) -> bool;
    /// Whether the caller has ALTER on the topic.
    fn may_alter(&self, topic: &str) -> bool;
    /// Whether the caller has DELETE on the topic.
    fn may_delete(&self, topic: &str) -> bool;
    /// Whether the caller has DESCRIBE on the topic.
    fn may_describe(&self, topic: &str) -> bool;
    /// Whether the caller has DESCRIBE_CONFIGS on the topic.
    fn may_describe_configs(&self, topic: &str) -> bool;

    /// Checks ALTER_CONFIGS on a config resource.
    fn check_alter_configs(&self, _resource_type: i8, _name: &str) -> Result<(), Refusal> {
        Ok(())
    }

    /// Checks ALTER on the cluster.
    fn check_alter_cluster(&self) -> Result<(), Refusal> {
        Ok(())
    }

    /// Counts created or deleted partitions against the quota, or refuses them.
    fn admit_mutations(&self, _partitions: usize) -> Result<(), Refusal> {
        Ok(())
    }

    /// The throttle time that the mutations so far have caused.
    fn throttle_time_ms(&self) -> i32 {
        0
    }
}

/// The [`Access`] that allows everything, for when no authorizer is configured.
#[derive(Clone, Copy, Debug)]
pub struct AllowAll;

/// The controller's source of randomness.
pub trait Random: Send {
    /// Returns 128 random bits.
    fn bits(&mut self) -> u128;

    /// Returns a random UUID.
    fn uuid(&mut self) -> base::uuid::Uuid {
        loop {
            if let Some(id) = base::uuid::Uuid::from_random(self.bits()) {
                return id;
            }
        }
    }
}

/// The controller's configuration.
#[derive(Clone, Debug)]
pub struct ControllerSettings {
    /// `num.partitions`: the default for new topics.
    pub num_partitions: i32,
    /// `default.replication.factor`: the default for new topics.
    pub default_replication_factor: i16,
    /// `delete.topic.enable`.
    pub delete_topic_enable: bool,
    /// Whether a log directory of this node is on a file system that ignores letter case.
    pub ignores_case: bool,
    /// `broker.session.timeout.ms`: a broker that sends no heartbeat for this long is fenced.
    pub broker_session_timeout_ms: i64,
    /// `leader.imbalance.check.interval.seconds`, in ms: the interval of preferred leader elections. `None`
    /// if `auto.leader.rebalance.enable` is off.
    pub leader_balance_interval_ms: Option<i64>,
    /// The broker configs of this node, for the defaults of topic configs.
    pub configs: Layers,
    /// The feature levels that this node supports.
    pub supported_features: BTreeMap<String, SupportedVersions>,
}

impl ControllerSettings {
    /// Returns the configs of node `local`: static, dynamic cluster-wide, and dynamic per-broker.
    pub(crate) fn layers(&self, image: &Image, local: NodeId) -> Layers {
        let overrides = |name: String| {
            let overrides = image.visible_config(&Resource::broker(name));
            overrides.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
        };
        Layers {
            static_broker: self.configs.static_broker.clone(),
            dynamic_default: overrides(String::new()),
            dynamic_broker: overrides(local.to_string()),
        }
    }
}

impl ControllerRequest {
    /// Returns a request with all permissions and the latest API version, as a node's internal requests have.
    pub fn internal(body: ControllerRequestBody) -> Self {
        Self { body, api_version: i16::MAX, access: Arc::new(AllowAll), client: None }
    }
}

impl Access for AllowAll {
    fn may_create(&self, _topic: &str) -> bool {
        true
    }

    fn may_alter(&self, _topic: &str) -> bool {
        true
    }

    fn may_delete(&self, _topic: &str) -> bool {
        true
    }

    fn may_describe(&self, _topic: &str) -> bool {
        true
    }

    fn may_describe_configs(&self, _topic: &str) -> bool {
        true
    }
}
