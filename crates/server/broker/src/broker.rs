//! What every connection of a node shares: the image, the partitions, the sessions of fetchers, the way to the controller.
//!
//! Invariant: the image and the table of partitions only change together, by [`crate::hosting`]: a topic is told to
//! clients after its logs are there, and its logs go after it is no longer told.

mod directories;
mod endpoints;
mod fetch_sessions;
mod partitions;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use base::config::remote::METADATA_TOPIC;
use base::config::{BrokerConfig, Layers};
use base::error_code::ErrorCode;
use base::ids::{NodeId, TopicId};
use base::uuid::Uuid;
use groups::request::Surroundings;
use metadata::controller::ControllerRequest;
use metadata::delta::Delta;
use metadata::image::Image;
use protocol::messages::create_topics_request::CreatableTopic;
use protocol::messages::produce_request::TopicProduceData;
use replication::fetch_session::FetchSessions;

use crate::access::AccessControl;
use crate::auto_create::{self, AutoCreation};
use crate::configs::{Configs, OnConfigured};
use crate::controller::ControllerHandle;
use crate::failover::Failover;
use crate::groups::{GroupCoordinators, GroupQueue};
use crate::loggers::Loggers;
use crate::metrics::Metrics;
use crate::others::Others;
use crate::producer_ids::ProducerIds;
use crate::quotas::Quotas;
use crate::refused_batches::RefusedBatches;
use crate::remote::TieredStorage;
use crate::share::Shares;
use crate::telemetry::Telemetry;
use crate::throttled::Throttled;
use crate::transactions::{TransactionCoordinators, TransactionQueue};

use directories::Directories;
pub use directories::LogDirFacts;
pub use endpoints::BrokerEndpoint;
use partitions::Partitions;

/// Topics that Kafka keeps for itself.
const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];

/// Random bits from the node's one source; a seeded one in the simulator.
pub type Random = Arc<dyn Fn() -> u128 + Send + Sync>;

/// The way to the coordinators of a node, whoever runs them.
#[derive(Clone)]
pub struct CoordinatorQueues {
    /// Those of groups.
    pub groups: Arc<GroupQueue>,
    /// Those of transactions.
    pub transactions: Arc<TransactionQueue>,
}

/// A node's broker.
pub struct Broker {
    node: NodeId,
    configs: Configs,
    loggers: Loggers,
    directories: Directories,
    image: RwLock<Arc<Image>>,
    partitions: Partitions,
    fetch_sessions: Mutex<FetchSessions>,
    throttled: Throttled,
    producer_ids: ProducerIds,
    controller: Arc<ControllerHandle>,
    auto_creation: AutoCreation,
    groups: GroupCoordinators,
    transactions: TransactionCoordinators,
    shares: Option<Shares>,
    tiers: Option<Arc<TieredStorage>>,
    others: Others,
    random: Random,
    failover: Failover,
    access: AccessControl,
    quotas: Quotas,
    metrics: Metrics,
    telemetry: Telemetry,
    pub(crate) refused_batches: RefusedBatches,
}

impl Broker {
    /// A broker that hosts nothing yet.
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
            fetch_sessions: Mutex::new(FetchSessions::new(slots)),
            throttled: Throttled::default(),
            producer_ids: ProducerIds::new(node, controller.clone()),
            others: Others::new(controller.waker()),
            controller,
            auto_creation: AutoCreation::default(),
            groups: GroupCoordinators::new(coordinators.groups),
            transactions: TransactionCoordinators::new(coordinators.transactions),
            shares: None,
            tiers: None,
            random,
            failover: Failover::default(),
            metrics: Metrics::default(),
            telemetry: Telemetry::default(),
            refused_batches: RefusedBatches::default(),
        }
    }

    /// Lets it serve share groups.
    pub fn with_shares(self, shares: Option<Shares>) -> Self {
        Self { shares, ..self }
    }

    /// Its share coordinators and share worker.
    pub fn shares(&self) -> Option<&Shares> {
        self.shares.as_ref()
    }

    /// Lets it serve tiered topics.
    pub fn with_tiered_storage(self, tiers: Option<Arc<TieredStorage>>) -> Self {
        Self { tiers, ..self }
    }

    /// Its tiered storage, if `remote.log.storage.system.enable` is set.
    pub fn tiered_storage(&self) -> Option<&Arc<TieredStorage>> {
        self.tiers.as_ref()
    }

    /// This node.
    pub fn node(&self) -> NodeId {
        self.node
    }

    /// Its configs as of now.
    pub fn config(&self) -> Arc<BrokerConfig> {
        self.configs.values()
    }

    /// What was set, for the configs of topics and for descriptions.
    pub fn layers(&self) -> Arc<Layers> {
        self.configs.layers()
    }

    /// `follow` is told of the configs whenever some were set while the broker runs, on the controller's thread.
    pub fn on_configured(&self, follow: OnConfigured) {
        self.configs.on_change(follow);
    }

    /// Configs that the metadata sets for this node, or for all, count from now on; whether there was any news.
    pub fn follow_configs(&self, image: &Image, delta: &Delta) -> bool {
        self.configs.follow(self.node, image, delta)
    }

    /// What it sends slowly to its followers.
    pub(crate) fn throttled(&self) -> &Throttled {
        &self.throttled
    }

    /// Its loggers and their levels.
    pub fn loggers(&self) -> &Loggers {
        &self.loggers
    }

    /// The metadata as of now; a request takes it once.
    pub fn image(&self) -> Arc<Image> {
        self.image.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// What coordinators of groups go by besides their logs.
    pub fn surroundings(&self) -> Surroundings {
        let (config, layers) = self.configs.both();
        Surroundings { image: self.image(), config, layers }
    }

    /// The authorizer's settings and the audit log.
    pub fn access(&self) -> &AccessControl {
        &self.access
    }

    /// The usage of client quotas.
    pub fn quotas(&self) -> &Quotas {
        &self.quotas
    }

    /// Recent crashes of other brokers.
    pub fn failover(&self) -> &Failover {
        &self.failover
    }

    /// What it counts.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// The metrics that clients have pushed.
    pub fn telemetry(&self) -> &Telemetry {
        &self.telemetry
    }

    /// The way to the active controller.
    pub fn controller(&self) -> &ControllerHandle {
        &self.controller
    }

    /// The way to the groups that it coordinates.
    pub fn groups(&self) -> &GroupCoordinators {
        &self.groups
    }

    /// The way to the transactions that it coordinates.
    pub fn transactions(&self) -> &TransactionCoordinators {
        &self.transactions
    }

    /// The way to other brokers.
    pub fn others(&self) -> &Others {
        &self.others
    }

    /// An id that nobody else has.
    pub(crate) fn fresh_id(&self) -> Uuid {
        loop {
            if let Some(id) = Uuid::from_random((self.random)()) {
                return id;
            }
        }
    }

    /// Asks the controller for topics that clients asked about. They are told to come back meanwhile.
    pub(crate) fn create_missing_topics(&self, names: BTreeSet<String>) {
        let (config, layers) = self.configs.both();
        let topics = names.into_iter().map(|name| match &self.tiers {
            Some(tiers) if name == METADATA_TOPIC => {
                auto_create::remote_metadata_topic(tiers.settings().metadata_topic)
            }
            _ => auto_create::topic(name, &config, &layers),
        });
        self.auto_creation.create(self, topics.collect(), ControllerRequest::internal);
    }

    /// Asks the controller for a topic that the broker itself needs.
    pub(crate) fn create_topic(&self, topic: CreatableTopic) {
        self.auto_creation.create(self, vec![topic], ControllerRequest::internal);
    }

    pub(crate) fn auto_creation(&self) -> &AutoCreation {
        &self.auto_creation
    }

    /// Hands out producer ids.
    pub fn producer_ids(&self) -> &ProducerIds {
        &self.producer_ids
    }

    /// Whether Kafka keeps the topic for itself.
    pub fn is_internal(topic: &str) -> bool {
        INTERNAL_TOPICS.contains(&topic)
    }

    /// The id of the topic that a produce names.
    ///
    /// # Errors
    /// 100 for an unknown id, 3 for an unknown name.
    pub fn find_topic(&self, topic: &TopicProduceData, by_id: bool) -> Result<TopicId, ErrorCode> {
        if by_id {
            let id = TopicId(topic.topic_id);
            return self.image().topic_by_id(id).map(|_| id).ok_or(ErrorCode::UNKNOWN_TOPIC_ID);
        }
        let image = self.image();
        image.topic_by_name(&topic.name).map(|topic| topic.id).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
    }

    /// The image changes; the caller keeps the order of the type's invariant.
    pub fn set_image(&self, image: Arc<Image>) {
        if image.topic_count() < self.image().topic_count() {
            self.metrics.retain_topics(&image);
        }
        self.telemetry.follow(&image);
        let before = std::mem::replace(
            &mut *self.image.write().unwrap_or_else(PoisonError::into_inner),
            image.clone(),
        );
        if image.has_other_quotas(&before) {
            self.quotas.follow(&image);
        }
    }
}
