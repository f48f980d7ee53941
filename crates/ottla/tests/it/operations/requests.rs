//! Single requests whose responses depend on the state of the cluster.

use base::error_code::ErrorCode;
use protocol::api::ApiKey;
use protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use protocol::messages::consumer_group_describe_response::ConsumerGroupDescribeResponse;
use protocol::messages::describe_log_dirs_request::DescribeLogDirsRequest;
use protocol::messages::describe_log_dirs_response::DescribeLogDirsResponse;
use protocol::messages::describe_producers_request::{DescribeProducersRequest, TopicRequest};
use protocol::messages::describe_producers_response::DescribeProducersResponse;
use protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use protocol::messages::incremental_alter_configs_response::IncrementalAlterConfigsResponse;
use protocol::messages::metadata_request::MetadataRequest;
use protocol::messages::metadata_response::MetadataResponse;
use testkit::{CONTROLLER, eventually};

use crate::rig::{Rig, batch};

/// Sets a config of broker 1 through node `at`.
fn set(rig: &Rig, at: i32, name: &str, value: &str) -> ErrorCode {
    let configs = vec![AlterableConfig { name: name.into(), config_operation: 0, value: Some(value.into()) }];
    let resources = vec![AlterConfigsResource { resource_type: 4, resource_name: "1".into(), configs }];
    let response: IncrementalAlterConfigsResponse = rig.ask(
        at,
        ApiKey::INCREMENTAL_ALTER_CONFIGS,
        1,
        &IncrementalAlterConfigsRequest { resources, validate_only: false },
    );
    response.responses[0].error_code
}

#[test]
fn a_batch_behind_a_refused_one_gets_the_same_error() {
    let mut rig = Rig::new(1, 2, "").started();
    rig.create("t", "1:2");
    rig.write(1, 10);
    assert_eq!(rig.produce(1, &batch(10, Some(0))), ErrorCode::NONE);
    assert_eq!(rig.produce(1, &batch(10, Some(2))), ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
    assert_eq!(rig.produce(2, &batch(10, Some(1))), ErrorCode::NOT_LEADER_OR_FOLLOWER);
    rig.end(1, "-KILL");
    rig.write(1, 10);
    let codes = [2, 1, 2].map(|sequence| rig.produce(2, &batch(10, Some(sequence))));
    assert_eq!(codes, [ErrorCode::NOT_LEADER_OR_FOLLOWER, ErrorCode::NONE, ErrorCode::NONE]);
}

#[test]
fn a_controller_changes_a_brokers_configs_but_cordons_nothing() {
    let mut rig = Rig::new(1, 1, "").started();
    let dir = rig.dir(1).display().to_string();
    assert_eq!(set(&rig, CONTROLLER, "leader.replication.throttled.rate", "5"), ErrorCode::NONE);
    assert_eq!(
        set(&rig, CONTROLLER, "leader.replication.throttled.rate", "fast"),
        ErrorCode::INVALID_REQUEST
    );
    assert_eq!(set(&rig, CONTROLLER, "cordoned.log.dirs", &dir), ErrorCode::INVALID_CONFIG);
    assert_eq!(set(&rig, 1, "cordoned.log.dirs", &dir), ErrorCode::NONE);
    rig.end(1, "-TERM");
    assert_eq!([&dir, ""].map(|dirs| set(&rig, CONTROLLER, "cordoned.log.dirs", dirs)), [ErrorCode::NONE; 2]);
}

#[test]
fn directories_are_not_cordoned_below_the_metadata_version_for_it() {
    let mut rig = Rig::new(1, 1, "cordoned.log.dirs=*");
    rig.format_flags = "--release-version 4.2";
    let rig = rig.started();
    let is_cordoned = || {
        rig.ask::<DescribeLogDirsResponse>(
            1,
            ApiKey::DESCRIBE_LOG_DIRS,
            5,
            &DescribeLogDirsRequest::default(),
        )
        .results[0]
            .is_cordoned
    };
    assert_eq!((set(&rig, 1, "cordoned.log.dirs", ""), is_cordoned()), (ErrorCode::INVALID_CONFIG, false));
    rig.tool("kafka-features upgrade --metadata 4.3");
    eventually("the directory is cordoned", is_cordoned, |is_cordoned| *is_cordoned);
    assert!(rig.try_tool("kafka-topics --create --topic t").1.contains("cordoned"));
}

#[test]
fn a_follower_describes_its_producers() {
    let rig = Rig::replicated("");
    eventually("a write succeeds", || rig.produce(1, &batch(10, Some(0))), |code| code.is_none());
    let request = DescribeProducersRequest {
        topics: vec![TopicRequest { name: "t".into(), partition_indexes: vec![0] }],
    };
    let [leader, follower] =
        [1, 2].map(|id| rig.ask::<DescribeProducersResponse>(id, ApiKey::DESCRIBE_PRODUCERS, 0, &request));
    assert_eq!((leader.topics[0].partitions[0].active_producers.len(), &follower), (1, &leader));
}

#[test]
fn metadata_version_0_lists_live_replicas_only() {
    let mut rig = Rig::replicated("");
    rig.end(3, "-KILL");
    rig.await_isr(&[1, 2]);
    let old: MetadataResponse =
        rig.ask(1, ApiKey::METADATA, 0, &MetadataRequest { topics: Some(Vec::new()), ..Default::default() });
    let found = [&old.topics[0].partitions[0], &rig.partitions("t")[0]]
        .map(|one| (one.error_code, one.replica_nodes.clone()));
    assert_eq!(found, [(ErrorCode::REPLICA_NOT_AVAILABLE, vec![1, 2]), (ErrorCode::NONE, vec![1, 2, 3])]);
}

#[test]
fn consumer_groups_cannot_be_described_at_group_version_0() {
    let mut rig = Rig::new(1, 1, "");
    rig.format_flags = "--feature group.version=0";
    let request = ConsumerGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let response: ConsumerGroupDescribeResponse =
        rig.started().ask(1, ApiKey::CONSUMER_GROUP_DESCRIBE, 0, &request);
    assert_eq!(response.groups[0].error_code, ErrorCode::UNSUPPORTED_VERSION);
}
