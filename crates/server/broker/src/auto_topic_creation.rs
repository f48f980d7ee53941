//! Automatic creation of topics that clients request (`auto.create.topics.enable`) and of internal topics.
//!
//! At most one CreateTopics request per topic is in flight: `AutoCreation::create` drops the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use base::config::tiered_storage::{METADATA_TOPIC, MetadataTopic};
use base::config::{BrokerConfig, Layers};
use base::error_code::ErrorCode;
use base::sync::{Mutex, MutexGuard};
use metadata::controller::{ControllerReply, ControllerRequest, ControllerRequestBody};
use metadata::image::Image;
use protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest};
use protocol::messages::create_topics_response::CreateTopicsResponse;

use crate::broker::Broker;
use crate::response_queue::Expire;

/// A response, and the topics that it waits for.
type Waiting = (Weak<dyn Expire>, BTreeSet<String>);

/// Topic creations that the broker starts.
#[derive(Clone, Default)]
pub(crate) struct AutoCreation {
    in_flight: Arc<Mutex<BTreeSet<String>>>,
    /// The last error of each topic that could not be created. An error is logged only once, because clients retry
    /// many times a second.
    failures: Arc<Mutex<BTreeMap<String, String>>>,
    /// The responses that wait. This is set only if Metadata and FindCoordinator responses wait for the topics that
    /// they create.
    waiting: Arc<OnceLock<Mutex<Vec<Waiting>>>>,
}

/// The number of failures that are remembered. Above it, all are forgotten, and so get logged again.
const FAILURES_MAX: usize = 1000;

/// The internal topics, each with a hint that says what cannot work without it.
const INTERNAL_TOPIC_HINTS: [(&str, &str); 4] = [
    (groups::OFFSETS_TOPIC, " Consumer groups wait for it; see offsets.topic.replication.factor."),
    (
        transactions::TRANSACTIONS_TOPIC,
        " Transactions wait for it; see transaction.state.log.replication.factor.",
    ),
    (share::STATE_TOPIC, " Share groups wait for it; see share.coordinator.state.topic.replication.factor."),
    (
        METADATA_TOPIC,
        " Tiered storage waits for it; see rlmm.config.remote.log.metadata.topic.replication.factor.",
    ),
];

impl AutoCreation {
    /// Creates those of `topics` whose creation is not in flight. `request` attaches the principal to act as.
    pub(crate) fn create(
        &self,
        broker: &Broker,
        mut topics: Vec<CreatableTopic>,
        request: impl FnOnce(ControllerRequestBody) -> ControllerRequest,
    ) {
        topics.retain(|topic| self.in_flight().insert(topic.name.clone()));
        if topics.is_empty() {
            return;
        }

        let this = self.clone();
        let names: Vec<_> = topics.iter().map(|topic| topic.name.clone()).collect();
        let on_reply = Box::new(move |result| {
            for name in &names {
                this.in_flight().remove(name);
            }
            if let Ok(ControllerReply::CreateTopics(response)) = result {
                this.record_failures(&response);
            }
        });

        let topics = CreateTopicsRequest {
            topics,
            timeout_ms: broker.config().request_timeout_ms,
            validate_only: false,
        };
        broker.controller().submit(request(ControllerRequestBody::CreateTopics(topics)), on_reply);
    }

    pub(crate) fn enable_waiting(&self) {
        self.waiting.get_or_init(Mutex::default);
    }

    /// Returns whether a response should wait for these new topics. It does not wait for a topic whose creation has
    /// failed before.
    pub(crate) fn is_awaited(&self, names: &BTreeSet<String>) -> bool {
        self.waiting.get().is_some()
            && !names.is_empty()
            && names.iter().all(|name| self.failure(name).is_none())
    }

    /// Registers a response for [`Self::release`].
    pub(crate) fn hold(&self, response: &Arc<dyn Expire>, names: BTreeSet<String>) {
        if let Some(waiting) = self.waiting.get() {
            waiting.lock().push((Arc::downgrade(response), names));
        }
    }

    /// Sends the responses whose topics are all in the published image.
    pub(crate) fn release(&self, image: &Image) {
        let Some(waiting) = self.waiting.get() else { return };
        let is_over = |(response, names): &mut Waiting| {
            response.strong_count() == 0 || names.iter().all(|name| image.topic_by_name(name).is_some())
        };
        let released: Vec<_> = waiting.lock().extract_if(.., is_over).collect();
        released.iter().filter_map(|(response, _)| response.upgrade()).for_each(|response| response.expire());
    }

    /// Returns why the last attempt to create a topic failed.
    pub(crate) fn failure(&self, topic: &str) -> Option<String> {
        self.failures.lock().get(topic).cloned()
    }

    /// Describes the internal topics that were needed, and for which there are still too few brokers.
    pub(crate) fn problems(&self, broker: &Broker) -> Vec<String> {
        let (image, config) = (broker.image(), broker.config());
        // The topic of tiered storage is left out, because tiered storage reports on it itself.
        let factors = [
            config.offsets_topic_replication_factor,
            config.transaction_state_log_replication_factor,
            config.share_coordinator_state_topic_replication_factor,
        ];
        let missing = INTERNAL_TOPIC_HINTS.iter().zip(factors).filter(|((name, _), factor)| {
            image.topic_by_name(name).is_none() && image.brokers().count() < *factor as usize
        });
        missing
            .filter_map(|((name, hint), _)| {
                Some(format!("cannot create topic {name}: {}{hint}", self.failure(name)?))
            })
            .collect()
    }

    fn record_failures(&self, response: &CreateTopicsResponse) {
        let mut failures = self.failures.lock();
        if failures.len() > FAILURES_MAX {
            failures.clear();
        }
        for topic in &response.topics {
            if [ErrorCode::NONE, ErrorCode::TOPIC_ALREADY_EXISTS].contains(&topic.error_code) {
                failures.remove(&topic.name);
                continue;
            }
            let reason = topic.error_message.as_deref().unwrap_or(topic.error_code.message());
            let hint = INTERNAL_TOPIC_HINTS
                .iter()
                .find(|(name, _)| *name == topic.name)
                .map_or("", |(_, hint)| hint);
            if failures.insert(topic.name.clone(), reason.to_owned()).is_none_or(|before| before != reason) {
                tracing::warn!("cannot create topic {}: {reason}{hint}", topic.name);
            }
        }
    }

    fn in_flight(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.in_flight.lock()
    }
}

/// Returns the definition of an auto-created topic. The partition count and replication factor come from the
/// broker's config file if set there, and otherwise from the controller's defaults. Internal topics have
/// their own configs.
pub(crate) fn topic(name: String, config: &BrokerConfig, layers: &Layers) -> CreatableTopic {
    let replicas = i16::try_from(config.default_replication_factor).unwrap_or(i16::MAX);
    match name.as_str() {
        groups::OFFSETS_TOPIC => offsets_topic(config),
        transactions::TRANSACTIONS_TOPIC => transactions_topic(config),
        share::STATE_TOPIC => share_state_topic(config),
        _ => CreatableTopic {
            name,
            num_partitions: if layers.is_in_file("num.partitions") { config.num_partitions } else { -1 },
            replication_factor: if layers.is_in_file("default.replication.factor") { replicas } else { -1 },
            ..CreatableTopic::default()
        },
    }
}

pub(crate) fn remote_metadata_topic(shape: MetadataTopic) -> CreatableTopic {
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("min.insync.replicas", shape.min_in_sync.to_string()),
        ("remote.storage.enable", "false".to_owned()),
        ("retention.ms", shape.retention_ms.to_string()),
        ("retention.bytes", "-1".to_owned()),
    ];
    CreatableTopic {
        name: METADATA_TOPIC.to_owned(),
        num_partitions: shape.partitions,
        replication_factor: shape.replication_factor,
        configs: with_configs(configs),
        ..CreatableTopic::default()
    }
}

fn share_state_topic(config: &BrokerConfig) -> CreatableTopic {
    let configs = [
        ("cleanup.policy", "delete".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("min.insync.replicas", config.share_coordinator_state_topic_min_isr.to_string()),
        ("retention.ms", "-1".to_owned()),
        // Otherwise the broker's log.retention.bytes could delete state that is still needed.
        ("retention.bytes", "-1".to_owned()),
        ("segment.bytes", config.share_coordinator_state_topic_segment_bytes.to_string()),
    ];
    CreatableTopic {
        name: share::STATE_TOPIC.to_owned(),
        num_partitions: config.share_coordinator_state_topic_num_partitions,
        replication_factor: config.share_coordinator_state_topic_replication_factor,
        configs: with_configs(configs),
        ..CreatableTopic::default()
    }
}

fn offsets_topic(config: &BrokerConfig) -> CreatableTopic {
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "producer".to_owned()),
        ("segment.bytes", config.offsets_topic_segment_bytes.to_string()),
    ];
    CreatableTopic {
        name: groups::OFFSETS_TOPIC.to_owned(),
        num_partitions: config.offsets_topic_num_partitions,
        replication_factor: config.offsets_topic_replication_factor,
        configs: with_configs(configs),
        ..CreatableTopic::default()
    }
}

fn transactions_topic(config: &BrokerConfig) -> CreatableTopic {
    let configs = [
        ("cleanup.policy", "compact".to_owned()),
        ("compression.type", "uncompressed".to_owned()),
        ("min.insync.replicas", config.transaction_state_log_min_isr.to_string()),
        ("segment.bytes", config.transaction_state_log_segment_bytes.to_string()),
        ("unclean.leader.election.enable", "false".to_owned()),
    ];
    CreatableTopic {
        name: transactions::TRANSACTIONS_TOPIC.to_owned(),
        num_partitions: config.transaction_state_log_num_partitions,
        replication_factor: config.transaction_state_log_replication_factor,
        configs: with_configs(configs),
        ..CreatableTopic::default()
    }
}

fn with_configs(configs: impl IntoIterator<Item = (&'static str, String)>) -> Vec<CreatableTopicConfig> {
    let config =
        |(name, value): (&str, String)| CreatableTopicConfig { name: name.to_owned(), value: Some(value) };
    configs.into_iter().map(config).collect()
}
