//! The tables of apis that are built, one for the listeners of brokers and one for those of controllers: key → handler. What
//! is not in them is not advertised.
//!
//! Invariant: an api is here only if every version that Apache Kafka 4.3.0 serves is.

use net::session::Close;
use protocol::api::{Api, ApiKey};

use crate::apis;
pub use crate::call::{Call, frame, frame_as, frame_of, reply};

type Handler = fn(Call<'_>) -> Result<(), Close>;

/// Sorted by key, as ApiVersions lists them.
static HANDLERS: [(ApiKey, Handler); 48] = [
    (ApiKey::PRODUCE, apis::produce::handle),
    (ApiKey::FETCH, apis::fetch::handle),
    (ApiKey::LIST_OFFSETS, apis::list_offsets::handle),
    (ApiKey::METADATA, apis::metadata::handle),
    (ApiKey::OFFSET_COMMIT, apis::offset_commit::handle),
    (ApiKey::OFFSET_FETCH, apis::offset_fetch::handle),
    (ApiKey::FIND_COORDINATOR, apis::find_coordinator::handle),
    (ApiKey::JOIN_GROUP, apis::join_group::handle),
    (ApiKey::HEARTBEAT, apis::heartbeat::handle),
    (ApiKey::LEAVE_GROUP, apis::leave_group::handle),
    (ApiKey::SYNC_GROUP, apis::sync_group::handle),
    (ApiKey::DESCRIBE_GROUPS, apis::describe_groups::handle),
    (ApiKey::LIST_GROUPS, apis::list_groups::handle),
    (ApiKey::API_VERSIONS, apis::api_versions::handle),
    (ApiKey::CREATE_TOPICS, apis::create_topics::handle),
    (ApiKey::DELETE_TOPICS, apis::delete_topics::handle),
    (ApiKey::DELETE_RECORDS, apis::delete_records::handle),
    (ApiKey::INIT_PRODUCER_ID, apis::init_producer_id::handle),
    (ApiKey::OFFSET_FOR_LEADER_EPOCH, apis::offset_for_leader_epoch::handle),
    (ApiKey::ADD_PARTITIONS_TO_TXN, apis::add_partitions_to_txn::handle),
    (ApiKey::ADD_OFFSETS_TO_TXN, apis::add_offsets_to_txn::handle),
    (ApiKey::END_TXN, apis::end_txn::handle),
    (ApiKey::WRITE_TXN_MARKERS, apis::write_txn_markers::handle),
    (ApiKey::TXN_OFFSET_COMMIT, apis::txn_offset_commit::handle),
    (ApiKey::DESCRIBE_CONFIGS, apis::describe_configs::handle),
    (ApiKey::ALTER_CONFIGS, apis::alter_configs::replace::handle),
    (ApiKey::ALTER_REPLICA_LOG_DIRS, apis::alter_replica_log_dirs::handle),
    (ApiKey::DESCRIBE_LOG_DIRS, apis::describe_log_dirs::handle),
    (ApiKey::CREATE_PARTITIONS, apis::create_partitions::handle),
    (ApiKey::DELETE_GROUPS, apis::delete_groups::handle),
    (ApiKey::ELECT_LEADERS, apis::elect_leaders::handle),
    (ApiKey::INCREMENTAL_ALTER_CONFIGS, apis::alter_configs::incremental::handle),
    (ApiKey::ALTER_PARTITION_REASSIGNMENTS, apis::alter_partition_reassignments::handle),
    (ApiKey::LIST_PARTITION_REASSIGNMENTS, apis::list_partition_reassignments::handle),
    (ApiKey::OFFSET_DELETE, apis::offset_delete::handle),
    (ApiKey::DESCRIBE_QUORUM, apis::describe_quorum::handle),
    (ApiKey::UPDATE_FEATURES, apis::of_brokers::handle),
    (ApiKey::DESCRIBE_CLUSTER, apis::describe_cluster::handle),
    (ApiKey::DESCRIBE_PRODUCERS, apis::describe_producers::handle),
    (ApiKey::UNREGISTER_BROKER, apis::of_brokers::handle),
    (ApiKey::DESCRIBE_TRANSACTIONS, apis::describe_transactions::handle),
    (ApiKey::LIST_TRANSACTIONS, apis::list_transactions::handle),
    (ApiKey::CONSUMER_GROUP_HEARTBEAT, apis::consumer_group_heartbeat::handle),
    (ApiKey::CONSUMER_GROUP_DESCRIBE, apis::consumer_group_describe::handle),
    (ApiKey::LIST_CONFIG_RESOURCES, apis::list_config_resources::handle),
    (ApiKey::DESCRIBE_TOPIC_PARTITIONS, apis::describe_topic_partitions::handle),
    (ApiKey::ADD_RAFT_VOTER, apis::of_brokers::handle),
    (ApiKey::REMOVE_RAFT_VOTER, apis::of_brokers::handle),
];

/// The same for the listeners of controllers.
static CONTROLLER_HANDLERS: [(ApiKey, Handler); 29] = [
    (ApiKey::FETCH, apis::metadata_log::fetch),
    (ApiKey::API_VERSIONS, apis::api_versions::handle),
    (ApiKey::CREATE_TOPICS, apis::create_topics::handle),
    (ApiKey::DELETE_TOPICS, apis::delete_topics::handle),
    (ApiKey::DESCRIBE_CONFIGS, apis::describe_configs::handle),
    (ApiKey::ALTER_CONFIGS, apis::alter_configs::replace::handle),
    (ApiKey::CREATE_PARTITIONS, apis::create_partitions::handle),
    (ApiKey::ELECT_LEADERS, apis::elect_leaders::handle),
    (ApiKey::INCREMENTAL_ALTER_CONFIGS, apis::alter_configs::incremental::handle),
    (ApiKey::ALTER_PARTITION_REASSIGNMENTS, apis::alter_partition_reassignments::handle),
    (ApiKey::LIST_PARTITION_REASSIGNMENTS, apis::list_partition_reassignments::handle),
    (ApiKey::VOTE, apis::metadata_log::vote),
    (ApiKey::BEGIN_QUORUM_EPOCH, apis::metadata_log::begin_epoch),
    (ApiKey::END_QUORUM_EPOCH, apis::metadata_log::end_epoch),
    (ApiKey::DESCRIBE_QUORUM, apis::describe_quorum::handle),
    (ApiKey::ALTER_PARTITION, apis::of_brokers::handle),
    (ApiKey::UPDATE_FEATURES, apis::of_brokers::handle),
    (ApiKey::ENVELOPE, apis::envelope::handle),
    (ApiKey::FETCH_SNAPSHOT, apis::metadata_log::fetch_snapshot),
    (ApiKey::DESCRIBE_CLUSTER, apis::describe_cluster::handle),
    (ApiKey::BROKER_REGISTRATION, apis::of_brokers::handle),
    (ApiKey::BROKER_HEARTBEAT, apis::of_brokers::handle),
    (ApiKey::UNREGISTER_BROKER, apis::of_brokers::handle),
    (ApiKey::ALLOCATE_PRODUCER_IDS, apis::of_brokers::handle),
    (ApiKey::CONTROLLER_REGISTRATION, apis::of_brokers::handle),
    (ApiKey::ASSIGN_REPLICAS_TO_DIRS, apis::of_brokers::handle),
    (ApiKey::ADD_RAFT_VOTER, apis::of_brokers::handle),
    (ApiKey::REMOVE_RAFT_VOTER, apis::of_brokers::handle),
    (ApiKey::UPDATE_RAFT_VOTER, apis::of_brokers::handle),
];

fn table(is_controller: bool) -> &'static [(ApiKey, Handler)] {
    if is_controller { &CONTROLLER_HANDLERS } else { &HANDLERS }
}

/// The apis that are built for the listeners of controllers, or of brokers.
pub fn built(is_controller: bool) -> impl Iterator<Item = &'static Api> {
    table(is_controller).iter().filter_map(|(key, _)| key.api())
}

/// The handler of an api and version, or why there is none.
pub fn handler(is_controller: bool, key: ApiKey, version: i16) -> Result<Handler, Close> {
    let refused = || Close(format!("unsupported request: {key} version {version}"));
    let found = table(is_controller).iter().find(|(built, _)| *built == key);
    let (_, handler) = found.ok_or_else(refused)?;
    // An ApiVersions of an unknown version is answered, so that the client learns which one to use.
    let answered = key == ApiKey::API_VERSIONS || key.api().is_some_and(|api| api.serves(version));
    if answered { Ok(*handler) } else { Err(refused()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_are_sorted_and_known() {
        for is_controller in [false, true] {
            let table = table(is_controller);
            assert!(table.is_sorted_by_key(|(key, _)| *key));
            let is_served = |api: &Api| if is_controller { api.controller } else { api.broker };
            let wrong: Vec<_> = table.iter().filter(|(key, _)| !key.api().is_some_and(is_served)).collect();
            assert!(wrong.is_empty(), "{:?}", wrong.iter().map(|(key, _)| key).collect::<Vec<_>>());
        }
    }

    #[test]
    fn other_keys_and_versions_close_the_connection() {
        let check = |is_controller, key: i16, version, expect| {
            assert_eq!(handler(is_controller, ApiKey(key), version).is_ok(), expect, "{key} v{version}");
        };
        check(false, 0, 13, true);
        check(false, 0, 14, false);
        check(false, 0, 2, false);
        check(false, 18, 99, true);
        check(false, -1, 0, false);
        check(false, 4, 0, false);
        check(false, 999, 0, false);
        check(false, 62, 0, false);
        check(true, 62, 0, true);
        check(true, 0, 13, false);
    }
}
