//! The requests of the schema validation world.

use bytes::Bytes;
use metadata::image::ResourceType;
use protocol::api::ApiKey;
use protocol::messages::end_txn_request::EndTxnRequest;
use protocol::messages::find_coordinator_request::FindCoordinatorRequest;
use protocol::messages::init_producer_id_request::InitProducerIdRequest;
use protocol::request::Request;

use super::{CHECKED_TOPIC, OTHER_TOPIC};
use crate::builders;

const TRANSACTIONAL_ID: &str = "billing";
const TIMEOUT_MS: i32 = 30_000;
/// Longer than a run, so that no timeout hides a hanging transaction.
const TRANSACTION_TIMEOUT_MS: i32 = 900_000;

/// In these versions, producing adds the partition to the transaction, and ending it bumps the epoch (KIP-890).
pub(super) fn version(api: ApiKey) -> i16 {
    match api {
        ApiKey::PRODUCE => 12,
        ApiKey::END_TXN | ApiKey::INIT_PRODUCER_ID | ApiKey::CREATE_TOPICS => 5,
        _ => 1,
    }
}

pub(super) fn create_topics() -> Request {
    let topics = [CHECKED_TOPIC, OTHER_TOPIC].map(|name| builders::topic_on(name, vec![1, 2]));
    Request::CreateTopics(builders::create_topics(TIMEOUT_MS, topics))
}

pub(super) fn configure(configs: &[(&str, &str)]) -> Request {
    let configs = configs.iter().map(|&(name, value)| (name, value.to_owned()));
    Request::IncrementalAlterConfigs(builders::alter_configs(ResourceType::Topic, CHECKED_TOPIC, configs))
}

pub(super) fn produce(topic: &str, batch: Bytes, is_transactional: bool) -> Request {
    let transactional_id = is_transactional.then(|| TRANSACTIONAL_ID.to_owned());
    // The other topic's latency is measured, and must not include a follower's.
    let acks = if topic == OTHER_TOPIC { 1 } else { -1 };
    Request::Produce(builders::produce(
        transactional_id,
        acks,
        TIMEOUT_MS,
        [builders::by_name(topic, 0, batch)],
    ))
}

pub(super) fn find_coordinator() -> Request {
    Request::FindCoordinator(FindCoordinatorRequest {
        key_type: 1,
        key: TRANSACTIONAL_ID.to_owned(),
        ..Default::default()
    })
}

pub(super) fn init_producer_id() -> Request {
    Request::InitProducerId(InitProducerIdRequest {
        transactional_id: Some(TRANSACTIONAL_ID.to_owned()),
        transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
        ..Default::default()
    })
}

pub(super) fn abort(producer: machine::Producer) -> Request {
    Request::EndTxn(EndTxnRequest {
        transactional_id: TRANSACTIONAL_ID.to_owned(),
        producer_id: producer.id.0,
        producer_epoch: producer.epoch.0,
        committed: false,
    })
}
