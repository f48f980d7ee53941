//! The state that all connections of a node share: the metadata image, the hosted partitions, the fetch
//! sessions, and the handles to the controller and the coordinators.
//!
//! Invariant: on a node with the broker role, only its one [`crate::replica_manager::ReplicaManager`] replaces
//! the metadata image or adds and removes hosted partitions. These changes need the `MetadataWriter`, and
//! `Broker::take_writer` and [`Broker::set_image`] assert that it is still available.
//!
//! The image and the partition table have separate locks, so a request can find a partition in one and not in
//! the other. [`crate::replica_manager`] describes the order of the changes.
//!
//! A partition in the table need not have an open log: it stays there after its log directory has failed, and
//! after shutdown has released its log.

mod directories;
mod endpoints;
mod fetch_sessions;
mod partitions;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use base::config::tiered_storage::METADATA_TOPIC;
use base::config::{BrokerConfig, Layers};
use base::error_code::ErrorCode;
use base::ids::{NodeId, TopicId};
use base::sync::RwLock;
use base::uuid::Uuid;
use groups::request::CoordinatorContext;
use metadata::controller::ControllerRequest;
use metadata::delta::Delta;
use metadata::image::Image;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::produce_request::TopicProduceData;

use crate::access::AccessControl;
use crate::activity::Activity;
use crate::auto_topic_creation::{self, AutoCreation};
use crate::controller_channel::ControllerHandle;
use crate::delayed_metadata_response::Failover;
use crate::dynamic_configs::{ConfigListener, Configs};
use crate::groups::{GroupCoordinators, GroupQueue};
use crate::health::HealthState;
use crate::inter_broker_requests::InterBrokerRequestQueue;
use crate::loggers::Loggers;
use crate::metrics::Metrics;
use crate::mirrors::Mirrors;
use crate::pipelined_batch_errors::RefusedBatches;
use crate::producer_ids::ProducerIds;
use crate::quotas::Quotas;
use crate::relay::Relay;
use crate::remote::TieredStorage;
use crate::replication_throttle::LeaderThrottle;
use crate::schema_check::SchemaChecks;
use crate::service_urls::ServiceUrls;
use crate::share::Shares;
use crate::telemetry::Telemetry;
use crate::transactions::durable_topics::DurableTopics;
use crate::transactions::lost_markers::LostMarkers;
use crate::transactions::{TransactionCoordinators, TransactionQueue};

use directories::Directories;
pub use directories::LogDirFacts;
pub use endpoints::BrokerEndpoint;
use partitions::Partitions;

/// Kafka's internal topics.
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// The node's source of randomness; seeded in the simulator.
pub type Random = Arc<dyn Fn() -> u128 + Send + Sync>;

/// The event queues of a node's coordinators.
#[derive(Clone)]
pub struct CoordinatorQueues {
    /// The group coordinators' queue.
    pub groups: Arc<GroupQueue>,
    /// The transaction coordinators' queue.
    pub transactions: Arc<TransactionQueue>,
}

/// The shared state of a broker.
pub struct Broker {
    node: NodeId,
    configs: Configs,
    loggers: Loggers,
    directories: Directories,
    image: RwLock<Arc<Image>>,
    partitions: Partitions,
    /// Whether the [`MetadataWriter`] was taken.
    has_writer: AtomicBool,
    /// See [`Broker::metadata_generation`].
    metadata_generation: AtomicU64,
    fetch_sessions: fetch_sessions::SessionCache,
    /// When [`Broker::expedite_follower_fetches`] was last called, in ns.
    expedited_at: AtomicU64,
    throttled: LeaderThrottle,
    producer_ids: ProducerIds,
    controller: Arc<ControllerHandle>,
    auto_creation: AutoCreation,
    groups: GroupCoordinators,
    transactions: TransactionCoordinators,
    pub(crate) durable_topics: Arc<DurableTopics>,
    lost_markers: LostMarkers,
    activity: Activity,
    shares: Option<Shares>,
    tiers: Option<Arc<TieredStorage>>,
    relay: Option<Arc<Relay>>,
    inter_broker_requests: InterBrokerRequestQueue,
    random: Random,
    failover: Failover,
    health: HealthState,
    mirrors: Mirrors,
    access: AccessControl,
    quotas: Quotas,
    metrics: Metrics,
    telemetry: Telemetry,
    pub(crate) refused_batches: RefusedBatches,
    pub(crate) decoded_request_max: OnceLock<usize>,
    service_urls: ServiceUrls,
    schema_checks: SchemaChecks,
}

/// The right to replace a broker's metadata image and to change its partition table.
pub(crate) struct MetadataWriter(());

impl Broker {
    /// Returns what this broker's clients have done lately.
    pub fn activity(&self) -> &Activity {
        &self.activity
    }

    /// Updates the rates of [`Self::activity`], and logs the records that were lost. Call this about once a second.
    pub fn tick_activity_and_log_losses(&self, now: base::time::MonoTime) {
        self.activity.tick(self.metrics(), now);
        for dir in self.log_dirs() {
            dir.losses.flush();
        }
    }

    pub(crate) fn lost_markers(&self) -> &LostMarkers {
        &self.lost_markers
    }

    /// Ends the transactions whose markers were lost. Call this every
    /// `transaction.abort.timed.out.transaction.cleanup.interval.ms`.
    pub fn check_open_transactions(self: &Arc<Self>, now: base::time::Now) {
        LostMarkers::check(self, now);
    }

    /// Returns since when the oldest transaction in a partition that this broker leads is known to be open.
    pub fn oldest_open_transaction(&self) -> Option<base::time::MonoTime> {
        self.lost_markers.oldest()
    }

    /// Creates a broker that hosts no partitions.
    pub fn new(
        node: NodeId,
        config: Arc<BrokerConfig>,
        layers: Layers,
        image: Arc<Image>,
        controller: Arc<ControllerHandle>,
        coordinators: CoordinatorQueues,
        random: Random,
    ) -> Self {
        let slots = usize::try_from(config.max_incremental_fetch_session_cache_slots).unwrap_or(0);
        Self {
            node,
            access: AccessControl::new(&config, &layers),
            quotas: Quotas::default(),
            configs: Configs::new(config, Arc::new(layers)),
            loggers: Loggers::default(),
            directories: Directories::default(),
            image: RwLock::new(image),
            partitions: Partitions::default(),
            has_writer: AtomicBool::new(false),
            metadata_generation: AtomicU64::new(0),
            fetch_sessions: fetch_sessions::SessionCache::new(slots),
            expedited_at: AtomicU64::new(fetch_sessions::NEVER),
            throttled: LeaderThrottle::default(),
            producer_ids: ProducerIds::new(node, controller.clone()),
            inter_broker_requests: InterBrokerRequestQueue::new(controller.waker()),
            controller,
            auto_creation: AutoCreation::default(),
            groups: GroupCoordinators::new(coordinators.groups),
            transactions: TransactionCoordinators::new(coordinators.transactions),
            durable_topics: Arc::default(),
            lost_markers: LostMarkers::default(),
            activity: Activity::default(),
            shares: None,
            tiers: None,
            relay: None,
            random,
            failover: Failover::default(),
            health: HealthState::default(),
            mirrors: Mirrors::default(),
            metrics: Metrics::default(),
            telemetry: Telemetry::default(),
            refused_batches: RefusedBatches::default(),
            decoded_request_max: OnceLock::new(),
            service_urls: ServiceUrls::default(),
            schema_checks: SchemaChecks::default(),
        }
    }

    /// Limits the bytes that the lists of one request take when decoded, and the size of a request other than Produce.
    /// A second call changes nothing.
    pub fn limit_decoded_requests(&self, bytes: usize) {
        let _ = self.decoded_request_max.set(bytes);
    }

    /// Returns the addresses of the services, such as the schema registry. Commands of the CLI ask a broker for them.
    pub fn service_urls(&self) -> &ServiceUrls {
        &self.service_urls
    }

    /// Returns the state of schema validation.
    pub fn schema_checks(&self) -> &SchemaChecks {
        &self.schema_checks
    }

    /// Enables share groups.
    pub fn with_shares(self, shares: Option<Shares>) -> Self {
        Self { shares, ..self }
    }

    /// Returns the handle to the share coordinators and the share worker.
    pub fn shares(&self) -> Option<&Shares> {
        self.shares.as_ref()
    }

    /// Enables tiered storage.
    pub fn with_tiered_storage(self, tiers: Option<Arc<TieredStorage>>) -> Self {
        Self { tiers, ..self }
    }

    /// Returns the tiered storage, if `remote.log.storage.system.enable` is set.
    pub fn tiered_storage(&self) -> Option<&Arc<TieredStorage>> {
        self.tiers.as_ref()
    }

    /// Enables replication through the store.
    pub fn with_relay(self, relay: Option<Arc<Relay>>) -> Self {
        Self { relay, ..self }
    }

    /// Returns the state of replication through the store, if the broker has a store.
    pub fn relay(&self) -> Option<&Arc<Relay>> {
        self.relay.as_ref()
    }

    /// Returns this node's id.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Returns whether this is one of the `count` unfenced brokers with the lowest ids.
    pub(crate) fn is_among_first_brokers(&self, count: usize) -> bool {
        let image = self.image();
        image.brokers().filter(|broker| !broker.fenced).take(count).any(|broker| broker.id == self.node)
    }

    /// Returns the current effective broker configs.
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.configs.values()
    }

    /// Returns the static and dynamic config layers, for resolving topic configs and for DescribeConfigs.
    pub fn layers(&self) -> Arc<Layers> {
        self.configs.layers()
    }

    /// Registers a listener for dynamic config changes. The listener runs on the thread that publishes metadata.
    pub fn on_configured(&self, listener: ConfigListener) {
        self.configs.on_change(listener);
    }

    /// Applies the dynamic configs of this broker and of the cluster default. Returns whether `delta` changed
    /// any and they were applied.
    pub fn follow_configs(&self, image: &Image, delta: &Delta) -> bool {
        let has_changed = self.configs.on_metadata_update(self.node, image, delta);
        if has_changed {
            self.advance_metadata_generation();
        }
        has_changed
    }

    /// Returns a number that grows after each change of the image, the configs or the partition table. Whatever is
    /// derived from those after this call stays valid until the number grows.
    pub(crate) fn metadata_generation(&self) -> u64 {
        self.metadata_generation.load(Ordering::Acquire)
    }

    fn advance_metadata_generation(&self) {
        self.metadata_generation.fetch_add(1, Ordering::AcqRel);
    }

    /// Returns the leader-side replication throttle.
    pub(crate) fn throttled(&self) -> &LeaderThrottle {
        &self.throttled
    }

    /// Returns the loggers and their levels.
    pub fn loggers(&self) -> &Loggers {
        &self.loggers
    }

    /// Returns the current metadata image. A request should take it once, to see a consistent snapshot.
    pub fn image(&self) -> Arc<Image> {
        self.image.read().clone()
    }

    /// Returns the metadata image and configs that group coordinators need.
    pub fn coordinator_context(&self) -> CoordinatorContext {
        let (config, layers) = self.configs.both();
        CoordinatorContext { image: self.image(), config, layers }
    }

    /// Returns the authorizer's settings and the audit log.
    pub fn access(&self) -> &AccessControl {
        &self.access
    }

    /// Returns the client quota usage.
    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Returns the tracker of other brokers' recent crashes.
    pub fn failover(&self) -> &Failover {
        &self.failover
    }

    /// Returns what the health checks remember.
    pub fn health(&self) -> &HealthState {
        &self.health
    }

    /// Returns the state that the broker shares with the task that runs its cluster mirrors.
    pub fn mirrors(&self) -> &Mirrors {
        &self.mirrors
    }

    /// Returns the broker's counters.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Returns the metrics that clients have pushed (KIP-714).
    pub fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// Returns the queue to the controller.
    pub fn controller(&self) -> &ControllerHandle {
        &self.controller
    }

    /// Returns the handle to this broker's group coordinators.
    pub fn groups(&self) -> &GroupCoordinators {
        &self.groups
    }

    /// Returns the handle to this broker's transaction coordinators.
    pub fn transactions(&self) -> &TransactionCoordinators {
        &self.transactions
    }

    /// Returns the queue of requests to other brokers.
    pub fn inter_broker_requests(&self) -> &InterBrokerRequestQueue {
        &self.inter_broker_requests
    }

    /// Returns a new random UUID.
    pub(crate) fn fresh_id(&self) -> Uuid {
        loop {
            if let Some(id) = Uuid::from_random((self.random)()) {
                return id;
            }
        }
    }

    /// Starts the auto-creation of these topics. Clients get a retriable error until they exist.
    pub(crate) fn create_missing_topics(&self, names: BTreeSet<String>) {
        let (config, layers) = self.configs.both();
        let topics = names.into_iter().map(|name| match &self.tiers {
            Some(tiers) if name == METADATA_TOPIC => {
                auto_topic_creation::remote_metadata_topic(tiers.settings().metadata_topic)
            }
            _ => auto_topic_creation::topic(name, &config, &layers),
        });
        self.auto_creation.create(self, topics.collect(), ControllerRequest::internal);
    }

    /// Starts the creation of a topic that the broker itself needs.
    pub(crate) fn create_topic(&self, topic: CreatableTopic) {
        self.auto_creation.create(self, vec![topic], ControllerRequest::internal);
    }

    /// Makes Metadata and FindCoordinator wait for the topics that they create, for clients that retry late or never.
    pub fn wait_for_created_topics(&self) {
        self.auto_creation.enable_waiting();
    }

    pub(crate) fn auto_creation(&self) -> &AutoCreation {
        &self.auto_creation
    }

    /// Returns the producer id allocator.
    pub fn producer_ids(&self) -> &ProducerIds {
        &self.producer_ids
    }

    /// Returns whether `topic` is one of Kafka's internal topics.
    pub fn is_internal(topic: &str) -> bool {
        INTERNAL_TOPICS.contains(&topic)
    }

    /// Resolves a Produce request's topic, by id or by name, to its id.
    ///
    /// # Errors
    /// UNKNOWN_TOPIC_ID for an unknown id, UNKNOWN_TOPIC_OR_PARTITION for an unknown name.
    pub fn find_topic(&self, topic: &TopicProduceData, by_id: bool) -> Result<TopicId, ErrorCode> {
        if by_id {
            let id = TopicId(topic.topic_id);
            return self.image().topic_by_id(id).map(|_| id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID);
        }
        let image = self.image();
        image.topic_by_name(&topic.name).map(|topic| topic.id).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }

    /// Returns the only [`MetadataWriter`]. Panics if called twice.
    pub(crate) fn take_writer(&self) -> MetadataWriter {
        let had_writer = self.has_writer.swap(true, Ordering::Relaxed);
        assert!(!had_writer, "a broker has one replica manager");
        MetadataWriter(())
    }

    /// Publishes a new metadata image on a node without the broker role. Panics on a node with that role.
    pub fn set_image(&self, image: Arc<Image>) {
        assert!(!self.has_writer.load(Ordering::Relaxed), "the replica manager publishes a broker's images");
        self.publish_image(&MetadataWriter(()), image);
    }

    pub(crate) fn publish_image(&self, _: &MetadataWriter, image: Arc<Image>) {
        if image.topic_count() < self.image().topic_count() {
            self.metrics.retain_topics(&image);
        }
        self.telemetry.on_metadata_update(&image);
        self.health.on_metadata_update(&image, self.node);

        // The generation advances after the image is replaced, so that whoever sees the new generation also gets the
        // new image.
        let before = std::mem::replace(&mut *self.image.write(), image.clone());
        self.advance_metadata_generation();
        if image.has_other_quotas(&before) {
            self.quotas.on_metadata_update(&image);
        }
    }
}
