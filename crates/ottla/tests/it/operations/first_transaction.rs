//! A transaction that is the first user of `__consumer_offsets`, as librdkafka runs it.

use protocol::api::ApiKey;
use protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use protocol::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use protocol::messages::find_coordinator_response::FindCoordinatorResponse;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;
use protocol::messages::init_producer_id_response::InitProducerIdResponse;
use testkit::eventually;

use crate::rig::Rig;

#[test]
fn the_groups_partition_is_added_before_the_offsets_topic_exists() {
    let settings = "transaction.state.log.num.partitions=1 transaction.state.log.replication.factor=1 \
        transaction.state.log.min.isr=1 offsets.topic.num.partitions=50";
    let rig = Rig::new(1, 1, settings).started();
    let find =
        FindCoordinatorRequest { key_type: 1, coordinator_keys: vec!["x".into()], ..Default::default() };
    let request = InitProducerIdRequest {
        transactional_id: Some("x".to_owned()),
        transaction_timeout_ms: 600_000,
        ..Default::default()
    };
    let init = || {
        let _: FindCoordinatorResponse = rig.ask(1, ApiKey::FIND_COORDINATOR, 4, &find);
        rig.ask::<InitProducerIdResponse>(1, ApiKey::INIT_PRODUCER_ID, 4, &request)
    };
    let producer = eventually("the producer has an id", init, |it| it.error_code.is_none());
    let request = AddOffsetsToTxnRequest {
        transactional_id: "x".to_owned(),
        producer_id: producer.producer_id,
        producer_epoch: producer.producer_epoch,
        group_id: "g".to_owned(),
    };
    assert!(
        rig.ask::<AddOffsetsToTxnResponse>(1, ApiKey::ADD_OFFSETS_TO_TXN, 3, &request).error_code.is_none()
    );
    // The hash code of "g" is 103.
    let described = rig.tool("kafka-transactions describe --transactional-id x");
    assert!(described.contains("__consumer_offsets-3"), "{described}");
}
