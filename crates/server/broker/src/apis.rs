//! Request handlers, in files named after the Kafka APIs that they handle.
//!
//! Only `dispatch` and `session` import from this module. State that outlives a handler and that other
//! modules use lives outside of it, in `delayed_produce`, `fetch`, `offset_lookup` and `gather`.
#![expect(
    clippy::result_large_err,
    reason = "a handler returns a `ControllerReply` only if it is of another API"
)]

pub mod add_offsets_to_txn;
pub mod add_partitions_to_txn;
pub(crate) mod allocate_producer_ids;
pub(crate) mod alter_client_quotas;
pub mod alter_configs;
pub(crate) mod alter_partition;
pub mod alter_partition_reassignments;
pub mod alter_replica_log_dirs;
pub(crate) mod alter_share_group_offsets;
pub(crate) mod alter_user_scram_credentials;
pub mod api_versions;
pub(crate) mod assign_replicas_to_dirs;
pub(crate) mod begin_quorum_epoch;
pub(crate) mod broker_heartbeat;
pub(crate) mod broker_registration;
pub mod consumer_group_heartbeat;
pub(crate) mod controller_registration;
pub(crate) mod create_acls;
pub mod create_partitions;
pub mod create_topics;
mod delayed_response;
pub(crate) mod delegation_tokens;
pub(crate) mod delete_acls;
pub mod delete_groups;
pub mod delete_records;
pub(crate) mod delete_share_group_offsets;
pub mod delete_topics;
pub(crate) mod describe_acls;
pub(crate) mod describe_client_quotas;
pub mod describe_cluster;
pub mod describe_configs;
pub mod describe_groups;
pub mod describe_log_dirs;
pub mod describe_producers;
pub mod describe_quorum;
pub(crate) mod describe_share_group_offsets;
pub mod describe_topic_partitions;
pub mod describe_transactions;
pub(crate) mod describe_user_scram_credentials;
pub mod elect_leaders;
pub(crate) mod end_quorum_epoch;
pub mod end_txn;
pub mod envelope;
pub(crate) mod error_response;
pub mod fetch;
pub(crate) mod fetch_metadata_log;
pub(crate) mod fetch_snapshot;
pub mod find_coordinator;
mod forward;
pub mod group_describe;
pub mod heartbeat;
pub mod init_producer_id;
pub mod join_group;
pub mod leave_group;
pub mod list_config_resources;
pub mod list_groups;
pub mod list_offsets;
pub mod list_partition_reassignments;
pub mod list_transactions;
pub mod metadata;
pub mod offset_commit;
pub mod offset_delete;
pub mod offset_fetch;
pub mod offset_for_leader_epoch;
pub mod produce;
pub(crate) mod raft_voters;
pub(crate) mod sasl;
pub(crate) mod share_acknowledge;
pub(crate) mod share_fetch;
pub(crate) mod share_group_heartbeat;
pub(crate) mod share_group_state;
pub(crate) mod streams_group_heartbeat;
pub(crate) mod streams_group_topology_description_update;
pub mod sync_group;
pub(crate) mod telemetry;
pub mod txn_offset_commit;
pub(crate) mod unregister_broker;
pub(crate) mod unregister_controller;
pub(crate) mod update_features;
pub(crate) mod vote;
pub mod write_txn_markers;
