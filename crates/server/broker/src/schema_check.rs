//! Schema validation: checks produced batches against the schema registry before they reach their shards.
//!
//! ```text
//!  apis::produce ─► held_produce ─► BatchCheck::poll ─► CheckedTopic (cached verdicts) ─► SchemaRegistry
//!                        │                 ▲                                                   │
//!                        ▼                 └──────────── wakes the connection ◄────────────────┘
//!                      shard
//! ```
//! Invariants, which the simulator's `schemas` world checks:
//! - With the action `refuse`, no client's record is appended without a positive verdict.
//! - A valid record gets no error that is not retriable. A registry that does not respond is no verdict.
//! - A connection's batches for a partition reach its shard in order, and a connection that waits delays no other.

mod batch_check;
mod checked_topic;
mod id_scan;
pub mod registry;
mod statistics;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use base::config::Layers;
use base::config::schema_validation::{RESTORE_CLIENT_ID, ValidationRules, turns_on};
use base::error_code::ErrorCode;
use base::ids::TopicId;
use base::refusal::Refusal;
use base::sync::RwLock;
use base::time::Now;
use metadata::delta::Delta;
use metadata::image::{Image, ResourceType, Topic};
use reports::validation::FaultCount;

use crate::dynamic_configs::to_properties;
use crate::health::name_examples;
use crate::request_context::RequestContext;
pub(crate) use batch_check::BatchCheck;
pub(crate) use checked_topic::CheckedTopic;
use registry::SchemaRegistry;
pub(crate) use statistics::Sender;

/// The maximum number of sentences for `ottla status`.
const NOTICES_MAX: usize = 10;
const NO_REGISTRY: &str =
    "the broker has no schema registry: set confluent.schema.registry.url, or add registry to ottla.services";

/// The topics that have schema validation, and the registry that they ask.
#[derive(Default)]
pub struct SchemaChecks {
    registry: Arc<OnceLock<Arc<dyn SchemaRegistry>>>,
    /// Whether `topics` has any entry, so that a broker without schema validation takes no lock.
    has_topics: AtomicBool,
    topics: RwLock<BTreeMap<TopicId, Arc<CheckedTopic>>>,
    waiting_bytes: Arc<AtomicUsize>,
    waiting_bytes_max: OnceLock<usize>,
}

/// One request's share of the bytes that wait for the registry. The share is released on drop.
pub(crate) struct WaitingBytes {
    total: Arc<AtomicUsize>,
    bytes: usize,
}

impl SchemaChecks {
    /// Sets the registry. A second call changes nothing.
    pub fn set_registry(&self, registry: Arc<dyn SchemaRegistry>) {
        let _ = self.registry.set(registry);
    }

    /// Returns whether this broker can check records.
    pub fn has_registry(&self) -> bool {
        self.registry.get().is_some()
    }

    /// Lets requests that wait for the registry take a quarter of this pool. A second call changes nothing.
    pub fn set_request_memory(&self, pool_bytes: usize) {
        let _ = self.waiting_bytes_max.set(pool_bytes / 4);
    }

    /// Returns the records without a positive verdict, for each topic that has validation.
    pub fn counts(&self) -> Vec<(Arc<str>, Vec<FaultCount>)> {
        self.all().iter().map(|topic| (topic.name.clone(), topic.statistics.lock().counts())).collect()
    }

    #[inline]
    pub(crate) fn has_topics(&self) -> bool {
        self.has_topics.load(Ordering::Acquire)
    }

    /// Returns a topic, if it has validation.
    #[inline]
    pub(crate) fn topic(&self, id: TopicId) -> Option<Arc<CheckedTopic>> {
        if !self.has_topics() {
            return None;
        }
        self.topics.read().get(&id).cloned()
    }

    /// Reserves room for a request that must wait. A single request always fits.
    pub(crate) fn reserve(&self, bytes: usize) -> Option<WaitingBytes> {
        let before = self.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        let reservation = WaitingBytes { total: self.waiting_bytes.clone(), bytes };
        let fits = before == 0 || self.waiting_bytes_max.get().is_none_or(|limit| before + bytes <= *limit);
        fits.then_some(reservation)
    }

    /// Refuses a topic config that turns validation on, if this broker could accept no record under it.
    pub(crate) fn check_config(
        &self,
        context: &RequestContext,
        name: &str,
        value: Option<&str>,
    ) -> Result<(), Refusal> {
        // A controller needs no registry, and a restore runs before the services start.
        let is_restore = context.header.client_id.as_deref() == Some(RESTORE_CLIENT_ID);
        if self.has_registry() || context.connection.listener.is_controller || is_restore {
            return Ok(());
        }
        if value.is_some_and(|value| turns_on(name, value)) {
            return Err(Refusal::new(
                ErrorCode::INVALID_CONFIG,
                format!("{name} cannot be turned on, because {NO_REGISTRY}"),
            ));
        }
        Ok(())
    }

    /// Follows the topics' configs. This must run before `image` is published, so that a new topic is never unchecked.
    pub(crate) fn on_metadata_update(&self, image: &Image, delta: &Delta, layers: &Layers) {
        let created = delta.topics_created.iter().filter_map(|id| image.topic_by_id(*id));
        let configured = delta.configs_changed.iter().filter(|resource| resource.kind == ResourceType::Topic);
        let configured = configured.filter_map(|resource| image.topic_by_name(&resource.name));
        for topic in created.chain(configured) {
            self.set_rules(topic.id, &topic.name, rules_of(topic, image, layers));
        }
        for (id, name) in &delta.topics_deleted {
            self.set_rules(*id, name, None);
        }
    }

    fn set_rules(&self, id: TopicId, name: &Arc<str>, rules: Option<ValidationRules>) {
        let mut topics = self.topics.write();
        let before = topics.remove(&id);
        if let Some(rules) = rules {
            let topic = match before {
                Some(before) if before.rules == rules => before,
                Some(before) => Arc::new(before.with_rules(rules)),
                None => Arc::new(CheckedTopic::new(name.clone(), rules, self.registry.clone())),
            };
            topics.insert(id, topic);
        }
        self.has_topics.store(!topics.is_empty(), Ordering::Release);
    }

    /// Returns a sentence for each cause that keeps records from being checked.
    pub(crate) fn problems(&self, now: Now) -> Vec<String> {
        let mut topics_by_cause: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for topic in self.all() {
            if let Some(cause) = topic.problem(now.mono) {
                topics_by_cause.entry(cause).or_default().push(topic.name.to_string());
            }
        }
        let sentence =
            |(cause, topics)| name_examples(topics, &format!("schemas cannot be validated: {cause}"));
        topics_by_cause.into_iter().filter_map(sentence).take(NOTICES_MAX).collect()
    }

    /// Returns a sentence for each topic that has had invalid records lately.
    pub(crate) fn notices(&self, now: Now) -> Vec<String> {
        self.all()
            .iter()
            .filter_map(|topic| topic.statistics.lock().notice(&topic.name, now.wall))
            .take(NOTICES_MAX)
            .collect()
    }

    fn all(&self) -> Vec<Arc<CheckedTopic>> {
        self.topics.read().values().cloned().collect()
    }
}

impl Drop for WaitingBytes {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

fn rules_of(topic: &Topic, image: &Image, layers: &Layers) -> Option<ValidationRules> {
    let overrides = image.topic_config(&topic.name);
    if !overrides.iter().any(|(name, value)| turns_on(name, value)) {
        return None;
    }

    let rules =
        layers.topic_config(&to_properties(&overrides)).and_then(|config| ValidationRules::of(&config));
    rules.unwrap_or_else(|error| {
        // The controller of another program, such as Apache Kafka, may have accepted these configs.
        tracing::error!(topic = %topic.name, %error, "the topic's configs are invalid; schemas are not validated");
        None
    })
}
