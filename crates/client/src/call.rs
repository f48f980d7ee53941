//! Pairs each request type with its response type.

use protocol::api::ApiKey;
use protocol::messages::*;
pub use protocol::{DecodeError, EncodeError, Message, messages};

/// A request that a client can send.
pub trait Call: Message + Sync {
    /// The response type.
    type Response: Message + Send;

    /// Returns the request's API key.
    fn api_key() -> ApiKey {
        ApiKey(Self::SCHEMA.key.expect("requests have keys"))
    }

    /// Returns the highest version in which the client sends the request.
    fn version_max() -> i16 {
        Self::SCHEMA.max.min(Self::Response::SCHEMA.max)
    }
}

macro_rules! calls {
    ($($module:ident::$request:ident => $response_module:ident::$response:ident,)*) => {
        $(impl Call for $module::$request {
            type Response = $response_module::$response;
        })*
    };
}

calls! {
    produce_request::ProduceRequest => produce_response::ProduceResponse,
    fetch_request::FetchRequest => fetch_response::FetchResponse,
    list_offsets_request::ListOffsetsRequest => list_offsets_response::ListOffsetsResponse,
    offset_for_leader_epoch_request::OffsetForLeaderEpochRequest
        => offset_for_leader_epoch_response::OffsetForLeaderEpochResponse,
    metadata_request::MetadataRequest => metadata_response::MetadataResponse,
    find_coordinator_request::FindCoordinatorRequest => find_coordinator_response::FindCoordinatorResponse,
    offset_commit_request::OffsetCommitRequest => offset_commit_response::OffsetCommitResponse,
    offset_fetch_request::OffsetFetchRequest => offset_fetch_response::OffsetFetchResponse,
    join_group_request::JoinGroupRequest => join_group_response::JoinGroupResponse,
    sync_group_request::SyncGroupRequest => sync_group_response::SyncGroupResponse,
    heartbeat_request::HeartbeatRequest => heartbeat_response::HeartbeatResponse,
    leave_group_request::LeaveGroupRequest => leave_group_response::LeaveGroupResponse,
    consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest
        => consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse,
    create_topics_request::CreateTopicsRequest => create_topics_response::CreateTopicsResponse,
    delete_topics_request::DeleteTopicsRequest => delete_topics_response::DeleteTopicsResponse,
    delete_records_request::DeleteRecordsRequest => delete_records_response::DeleteRecordsResponse,
    end_txn_request::EndTxnRequest => end_txn_response::EndTxnResponse,
    write_txn_markers_request::WriteTxnMarkersRequest => write_txn_markers_response::WriteTxnMarkersResponse,
    describe_transactions_request::DescribeTransactionsRequest
        => describe_transactions_response::DescribeTransactionsResponse,
    list_transactions_request::ListTransactionsRequest
        => list_transactions_response::ListTransactionsResponse,
    describe_producers_request::DescribeProducersRequest
        => describe_producers_response::DescribeProducersResponse,
    init_producer_id_request::InitProducerIdRequest => init_producer_id_response::InitProducerIdResponse,
    describe_configs_request::DescribeConfigsRequest => describe_configs_response::DescribeConfigsResponse,
    list_config_resources_request::ListConfigResourcesRequest
        => list_config_resources_response::ListConfigResourcesResponse,
    incremental_alter_configs_request::IncrementalAlterConfigsRequest
        => incremental_alter_configs_response::IncrementalAlterConfigsResponse,
    create_partitions_request::CreatePartitionsRequest => create_partitions_response::CreatePartitionsResponse,
    alter_replica_log_dirs_request::AlterReplicaLogDirsRequest
        => alter_replica_log_dirs_response::AlterReplicaLogDirsResponse,
    describe_log_dirs_request::DescribeLogDirsRequest => describe_log_dirs_response::DescribeLogDirsResponse,
    describe_cluster_request::DescribeClusterRequest => describe_cluster_response::DescribeClusterResponse,
    describe_topic_partitions_request::DescribeTopicPartitionsRequest
        => describe_topic_partitions_response::DescribeTopicPartitionsResponse,
    elect_leaders_request::ElectLeadersRequest => elect_leaders_response::ElectLeadersResponse,
    alter_partition_reassignments_request::AlterPartitionReassignmentsRequest
        => alter_partition_reassignments_response::AlterPartitionReassignmentsResponse,
    list_partition_reassignments_request::ListPartitionReassignmentsRequest
        => list_partition_reassignments_response::ListPartitionReassignmentsResponse,
    list_groups_request::ListGroupsRequest => list_groups_response::ListGroupsResponse,
    describe_groups_request::DescribeGroupsRequest => describe_groups_response::DescribeGroupsResponse,
    delete_groups_request::DeleteGroupsRequest => delete_groups_response::DeleteGroupsResponse,
    consumer_group_describe_request::ConsumerGroupDescribeRequest
        => consumer_group_describe_response::ConsumerGroupDescribeResponse,
    share_group_describe_request::ShareGroupDescribeRequest => share_group_describe_response::ShareGroupDescribeResponse,
    streams_group_describe_request::StreamsGroupDescribeRequest => streams_group_describe_response::StreamsGroupDescribeResponse,
    describe_share_group_offsets_request::DescribeShareGroupOffsetsRequest => describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse,
    alter_share_group_offsets_request::AlterShareGroupOffsetsRequest
        => alter_share_group_offsets_response::AlterShareGroupOffsetsResponse,
    delete_share_group_offsets_request::DeleteShareGroupOffsetsRequest
        => delete_share_group_offsets_response::DeleteShareGroupOffsetsResponse,
    share_group_heartbeat_request::ShareGroupHeartbeatRequest
        => share_group_heartbeat_response::ShareGroupHeartbeatResponse,
    share_fetch_request::ShareFetchRequest
        => share_fetch_response::ShareFetchResponse,
    share_acknowledge_request::ShareAcknowledgeRequest
        => share_acknowledge_response::ShareAcknowledgeResponse,
    describe_quorum_request::DescribeQuorumRequest => describe_quorum_response::DescribeQuorumResponse,
    add_raft_voter_request::AddRaftVoterRequest => add_raft_voter_response::AddRaftVoterResponse,
    remove_raft_voter_request::RemoveRaftVoterRequest => remove_raft_voter_response::RemoveRaftVoterResponse,
    update_features_request::UpdateFeaturesRequest => update_features_response::UpdateFeaturesResponse,
    unregister_broker_request::UnregisterBrokerRequest => unregister_broker_response::UnregisterBrokerResponse,
    unregister_controller_request::UnregisterControllerRequest
        => unregister_controller_response::UnregisterControllerResponse,
    offset_delete_request::OffsetDeleteRequest => offset_delete_response::OffsetDeleteResponse,
    create_acls_request::CreateAclsRequest
        => create_acls_response::CreateAclsResponse,
    delete_acls_request::DeleteAclsRequest
        => delete_acls_response::DeleteAclsResponse,
    alter_client_quotas_request::AlterClientQuotasRequest
        => alter_client_quotas_response::AlterClientQuotasResponse,
    alter_user_scram_credentials_request::AlterUserScramCredentialsRequest
        => alter_user_scram_credentials_response::AlterUserScramCredentialsResponse,
    create_delegation_token_request::CreateDelegationTokenRequest
        => create_delegation_token_response::CreateDelegationTokenResponse,
    renew_delegation_token_request::RenewDelegationTokenRequest
        => renew_delegation_token_response::RenewDelegationTokenResponse,
    expire_delegation_token_request::ExpireDelegationTokenRequest
        => expire_delegation_token_response::ExpireDelegationTokenResponse,
    describe_acls_request::DescribeAclsRequest
        => describe_acls_response::DescribeAclsResponse,
    describe_client_quotas_request::DescribeClientQuotasRequest
        => describe_client_quotas_response::DescribeClientQuotasResponse,
    describe_user_scram_credentials_request::DescribeUserScramCredentialsRequest
        => describe_user_scram_credentials_response::DescribeUserScramCredentialsResponse,
    describe_delegation_token_request::DescribeDelegationTokenRequest
        => describe_delegation_token_response::DescribeDelegationTokenResponse,
}

impl Call for api_versions_request::ApiVersionsRequest {
    type Response = api_versions_response::ApiVersionsResponse;

    /// ApiVersions v5 only adds fields that the client does not use, and would cost a second request to brokers before
    /// Kafka 4.4.
    fn version_max() -> i16 {
        4
    }
}

impl Call for txn_offset_commit_request::TxnOffsetCommitRequest {
    type Response = txn_offset_commit_response::TxnOffsetCommitResponse;

    /// TxnOffsetCommit v6 identifies topics by ID, but the offsets of a transaction know only their topics' names.
    fn version_max() -> i16 {
        5
    }
}
