//! A client's view of the cluster: cached metadata, pooled broker connections and request retries.
//!
//! Each broker has at most three pooled connections: one for fetches, one for group membership and one for
//! all other requests. Metadata refreshes are serialized by a lock, so concurrent callers share one response.

mod backoff;
mod connection_pool;
mod metadata;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::ids::{LeaderEpoch, NodeId, TopicId};
use base::sync::{Mutex, RwLock};
use protocol::messages::describe_cluster_request::DescribeClusterRequest;
use protocol::messages::describe_cluster_response::DescribeClusterResponse;
use protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use protocol::messages::metadata_response::{MetadataResponse, MetadataResponseBroker};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

pub(crate) use backoff::Backoff;
pub use metadata::{Broker, Metadata, Partition, Topic};

use crate::Secured;
use crate::boxed::BoxFuture;
use crate::call::Call;
use crate::connection::Connection;
use crate::error::{Error, Result};
use crate::options::ClientOptions;
use crate::record::TopicPartition;
use connection_pool::{ConnectionKey, Pool};
use metadata::LastKnownTopics;

/// A handle to a Kafka cluster. Clones are cheap and share their metadata and connections.
#[derive(Clone, Debug)]
pub struct Cluster {
    inner: Arc<Inner>,
}

/// The kind of node that a client connects to, with DescribeCluster's wire codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EndpointType {
    Broker = 1,
    Controller = 2,
}

#[derive(Debug)]
struct Inner {
    endpoint_type: EndpointType,
    options: Secured,
    pool: Pool,
    metadata: RwLock<CachedMetadata>,
    /// The topics that every metadata refresh requests.
    topics: Mutex<BTreeSet<Arc<str>>>,
    /// Held during a metadata refresh.
    refreshing: tokio::sync::Mutex<()>,
    /// Signalled after every refresh.
    changes: watch::Sender<()>,
}

#[derive(Debug)]
struct CachedMetadata {
    metadata: Arc<Metadata>,
    refreshed_at: Instant,
    last_known: LastKnownTopics,
}

impl Cluster {
    /// Fetches the initial metadata from the bootstrap servers, retrying until one responds or `api_timeout`
    /// expires.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the bootstrap list is empty or malformed; [`Error::TimedOut`] if no server
    /// responds.
    pub async fn connect(options: ClientOptions) -> Result<Self> {
        Self::open(options.into(), EndpointType::Broker).await
    }

    /// Like [`Cluster::connect`], but the bootstrap servers are controllers (KIP-919), which then take the
    /// place of brokers in the metadata. They serve quorum, feature and config requests even if no broker
    /// runs, and report no topics.
    ///
    /// # Errors
    /// The same as [`Cluster::connect`]; [`Error::Refused`] if the server is a broker.
    pub async fn connect_to_controllers(options: ClientOptions) -> Result<Self> {
        Self::open(options.into(), EndpointType::Controller).await
    }

    /// Validates the bootstrap list, and fetches the first metadata. `endpoint_type` says whether the bootstrap
    /// servers are brokers or controllers.
    pub(crate) fn open(
        mut options: Secured,
        endpoint_type: EndpointType,
    ) -> BoxFuture<'static, Result<Self>> {
        Box::pin(async move {
            // Each timeout and backoff is capped, so that adding it to an `Instant` cannot overflow.
            options.clamp_durations();
            if options.bootstrap_servers.is_empty() {
                return Err(Error::Invalid("No bootstrap servers given (bootstrap.servers).".to_owned()));
            }
            for server in &options.bootstrap_servers {
                let port = server.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
                if port.is_none() {
                    return Err(Error::Invalid(format!("Invalid url in bootstrap.servers: {server}")));
                }
            }

            let cached = CachedMetadata {
                metadata: Arc::default(),
                refreshed_at: Instant::now(),
                last_known: LastKnownTopics::new(),
            };
            let cluster = Self {
                inner: Arc::new(Inner {
                    endpoint_type,
                    pool: Pool::new(&options, options.security.connector()?),
                    options,
                    metadata: RwLock::new(cached),
                    topics: Mutex::default(),
                    refreshing: tokio::sync::Mutex::default(),
                    changes: watch::Sender::default(),
                }),
            };

            cluster.retry("asking for metadata", || async { cluster.refresh().await }).await?;
            Ok(cluster)
        })
    }

    /// Returns the client options.
    pub fn options(&self) -> &ClientOptions {
        &self.inner.options
    }

    /// Returns the options with their security settings, for creating more clients of the same cluster.
    pub fn secured_options(&self) -> &Secured {
        &self.inner.options
    }

    /// Returns a snapshot of the cached metadata.
    pub fn metadata(&self) -> Arc<Metadata> {
        self.inner.metadata.read().metadata.clone()
    }

    /// Returns when the metadata reaches `metadata.max.age.ms`.
    pub(crate) fn stale_at(&self) -> Instant {
        self.inner.metadata.read().refreshed_at + self.inner.options.metadata_max_age
    }

    /// Returns a topic's metadata, fetching it if it is not cached. Waits until `deadline` for a topic that
    /// does not exist yet. With `create`, the broker may create the topic automatically.
    ///
    /// # Errors
    /// [`Error::TimedOut`] if the topic does not appear in time; [`Error::Refused`] if its name is invalid or
    /// access is denied.
    pub async fn topic(&self, name: &str, create: bool, deadline: Instant) -> Result<Arc<Topic>> {
        self.topic_with(name, 0, create, deadline).await
    }

    /// Like [`Cluster::topic`], but also waits until the topic has at least `partitions` partitions. With `create`,
    /// the broker may create a missing topic automatically. Gives up at `deadline`.
    pub(crate) async fn topic_with(
        &self,
        name: &str,
        partitions: usize,
        create: bool,
        deadline: Instant,
    ) -> Result<Arc<Topic>> {
        let mut backoff = self.backoff();
        let mut has_warned = false;
        let is_usable = |topic: &Topic| topic.error.is_none() && topic.partitions.len() >= partitions;
        loop {
            let metadata = self.metadata();
            if let Some(topic) = metadata.topics.get(name).filter(|topic| is_usable(topic)) {
                return Ok(topic.clone());
            }

            // A failed refresh is retried like a missing topic. Its error is reported only if the time runs out.
            self.track(name);
            let refreshed = self.refresh_after(Some(metadata.version), create.then_some(name)).await;
            if let Some(topic) = self.metadata().topics.get(name) {
                match topic.error {
                    _ if is_usable(topic) => return Ok(topic.clone()),

                    // The topic has no error, so it is unusable because it has too few partitions.
                    code if code.is_none() && !has_warned => {
                        has_warned = true;
                        let (partition, count) = (partitions - 1, topic.partitions.len());
                        tracing::warn!(
                            topic = name,
                            partition,
                            count,
                            "waiting for a partition that does not exist"
                        );
                    }
                    code if code.is_none() || code.retriable() => {}
                    code => return Err(Error::refused_topic(code, name)),
                }
            }

            let wake = Instant::now() + backoff.next();
            if wake >= deadline {
                return Err(refreshed.err().unwrap_or_else(|| {
                    Error::TimedOut(format!("Topic {name} not present in metadata in time."))
                }));
            }
            sleep_until(wake).await;
        }
    }

    /// Adds a topic to those that every refresh requests.
    pub(crate) fn track(&self, name: &str) {
        let mut topics = self.inner.topics.lock();
        if !topics.contains(name) {
            topics.insert(name.into());
        }
    }

    /// Refreshes the metadata of the brokers and all tracked topics. Concurrent calls share one request.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn refresh(&self) -> Result<()> {
        self.refresh_after(Some(self.metadata().version), None).await
    }

    /// Like [`Cluster::refresh`], but never shares a request that began before this call.
    pub(crate) async fn force_refresh(&self) -> Result<()> {
        self.refresh_after(None, None).await
    }

    /// Requests the metadata of all tracked topics.
    ///
    /// Automatic creation applies to a whole request, so `to_create` is requested separately. Otherwise the broker
    /// would re-create any tracked topic that has been deleted since it was last used.
    async fn ask_tracked(&self, to_create: Option<&str>) -> Result<MetadataResponse> {
        let topics = Vec::from_iter(self.inner.topics.lock().iter().cloned());
        let (created, others): (Vec<_>, Vec<_>) =
            topics.into_iter().partition(|name| Some(&**name) == to_create);
        if created.is_empty() {
            return self.ask_metadata(Some(&others), false).await;
        }

        let mut response = self.ask_metadata(Some(&created), true).await?;
        if !others.is_empty() {
            // The later response has the fresher broker list, so the created topic is added to it.
            let created_topics = response.topics;
            response = self.ask_metadata(Some(&others), false).await?;
            response.topics.extend(created_topics);
        }
        Ok(response)
    }

    /// Refreshes the metadata, unless another caller has replaced `seen_version` while this one waited for the lock. A
    /// call with a topic `to_create` always sends its request.
    fn refresh_after<'a>(
        &'a self,
        seen_version: Option<u64>,
        to_create: Option<&'a str>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let _guard = self.inner.refreshing.lock().await;
            if seen_version.is_some_and(|seen_version| self.metadata().version != seen_version)
                && to_create.is_none()
            {
                return Ok(());
            }

            let response = match self.inner.endpoint_type {
                EndpointType::Broker => self.ask_tracked(to_create).await?,
                EndpointType::Controller => to_metadata_response(self.describe_nodes(false).await?),
            };

            let mut cached = self.inner.metadata.write();
            let CachedMetadata { metadata, refreshed_at, last_known } = &mut *cached;
            *metadata = Arc::new(metadata.updated(response, last_known));
            *refreshed_at = Instant::now();
            drop(cached);
            self.inner.changes.send_replace(());
            Ok(())
        })
    }

    /// Returns a receiver that is signalled after every later refresh.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.inner.changes.subscribe()
    }

    /// Sends a Metadata request for these topics, or for all if `None`, to any broker. Does not update the
    /// cache.
    ///
    /// # Errors
    /// If no broker responds.
    pub async fn ask_metadata(&self, topics: Option<&[Arc<str>]>, create: bool) -> Result<MetadataResponse> {
        self.ask_metadata_boxed(topics, create).await
    }

    fn ask_metadata_boxed<'a>(
        &'a self,
        topics: Option<&'a [Arc<str>]>,
        create: bool,
    ) -> BoxFuture<'a, Result<MetadataResponse>> {
        Box::pin(async move {
            let topics = topics.map(|names| {
                names
                    .iter()
                    .map(|name| MetadataRequestTopic { name: Some(name.to_string()), ..Default::default() })
                    .collect()
            });
            let request =
                MetadataRequest { topics, allow_auto_topic_creation: create, ..MetadataRequest::default() };

            let response = self.call_any(&request).await?;
            Error::check(response.error_code, None)?;
            Ok(response)
        })
    }

    /// Sends DescribeCluster to any node, and returns the nodes of the client's endpoint type sorted by ID.
    pub(crate) async fn describe_nodes(
        &self,
        include_fenced_brokers: bool,
    ) -> Result<DescribeClusterResponse> {
        let endpoint_type = self.inner.endpoint_type as i8;
        let request = DescribeClusterRequest { endpoint_type, include_fenced_brokers, ..Default::default() };
        let mut response =
            self.any_connection().await?.call(&request, self.inner.options.request_timeout).await?;
        Error::check(response.error_code, response.error_message.take())?;
        response.brokers.sort_by_key(|row| row.broker_id);
        Ok(response)
    }

    /// Applies a leader hint from a response (KIP-951), unless the topic with `topic_id` has been replaced.
    /// Returns whether the metadata changed.
    pub(crate) fn learn_leader(
        &self,
        partition: &TopicPartition,
        topic_id: TopicId,
        leader: NodeId,
        epoch: LeaderEpoch,
        endpoint: Option<Broker>,
    ) -> bool {
        let mut cached = self.inner.metadata.write();
        if cached.metadata.topic_id(&partition.topic) != topic_id {
            return false;
        }
        let Some(next) = cached.metadata.with_leader(partition, leader, epoch, endpoint) else {
            return false;
        };
        cached.metadata = Arc::new(next);
        true
    }

    /// Returns the connection to a broker, opening it if needed. Waits for the reconnect backoff after a
    /// failure.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the broker is unknown or cannot be reached.
    pub async fn connection(&self, node: NodeId) -> Result<Connection> {
        self.connection_to(node, ConnectionKey::Broker(node)).await
    }

    /// Returns a connection to a broker that the metadata need not list.
    pub(crate) async fn connection_at(&self, broker: &Broker) -> Result<Connection> {
        self.inner
            .pool
            .connection(ConnectionKey::Unlisted(broker.id), &broker.address(), &self.inner.options)
            .await
    }

    /// Returns the broker's connection for fetches. A broker serves a connection's requests in order, so
    /// other requests must not queue behind a fetch that waits for data.
    pub(crate) async fn fetch_connection(&self, node: NodeId) -> Result<Connection> {
        self.connection_to(node, ConnectionKey::Fetch(node)).await
    }

    /// Returns the broker's connection for group membership, where a JoinGroup response can take minutes.
    pub(crate) async fn membership_connection(&self, node: NodeId) -> Result<Connection> {
        self.connection_to(node, ConnectionKey::Membership(node)).await
    }

    async fn connection_to(&self, node: NodeId, key: ConnectionKey) -> Result<Connection> {
        self.inner.pool.connection(key, &self.address(node)?, &self.inner.options).await
    }

    fn address(&self, node: NodeId) -> Result<String> {
        let metadata = self.metadata();
        let broker = metadata.brokers.get(&node);
        broker
            .map(Broker::address)
            .ok_or_else(|| Error::Unavailable(format!("Broker {node} is not available.")))
    }

    /// Returns a connection to any broker. Prefers one that is open, then tries the known brokers, then the
    /// bootstrap servers.
    ///
    /// # Errors
    /// The last broker's connection error, or else the bootstrap error, if no connection can be opened.
    pub async fn any_connection(&self) -> Result<Connection> {
        if let Some(open) = self.inner.pool.any_open() {
            return Ok(open);
        }

        let mut last_error = None;
        for node in self.metadata().brokers.keys() {
            match self.connection(*node).await {
                Ok(connection) => return Ok(connection),
                Err(error) => last_error = Some(error),
            }
        }

        match self.inner.pool.bootstrap(&self.inner.options).await {
            Ok(connection) => Ok(connection),
            Err(error) => Err(last_error.unwrap_or(error)),
        }
    }

    /// Sends a request to a broker, without retries.
    ///
    /// # Errors
    /// The same as [`Connection::call`].
    pub async fn call<R: Call>(&self, node: NodeId, request: &R) -> Result<R::Response> {
        self.connection(node).await?.call(request, self.inner.options.request_timeout).await
    }

    /// Sends a request to any broker, without retries. A client that is connected to controllers sends it to the
    /// active controller, because the other controllers do not forward requests.
    ///
    /// # Errors
    /// The same as [`Connection::call`].
    pub async fn call_any<R: Call>(&self, request: &R) -> Result<R::Response> {
        if self.inner.endpoint_type == EndpointType::Controller
            && let Some(active) = self.metadata().controller
        {
            return self.call(active, request).await;
        }
        self.any_connection().await?.call(request, self.inner.options.request_timeout).await
    }

    /// Sends a request to the controller, or to a broker that forwards it, without retries.
    ///
    /// # Errors
    /// The same as [`Connection::call`].
    pub async fn call_controller<R: Call>(&self, request: &R) -> Result<R::Response> {
        let metadata = self.metadata();
        match metadata.controller.filter(|node| metadata.brokers.contains_key(node)) {
            Some(node) => self.call(node, request).await,
            None => self.call_any(request).await,
        }
    }

    /// Runs `attempt` with backoff until it succeeds, fails with a non-retriable error, or `api_timeout`
    /// expires. Refreshes the metadata after errors that indicate it is stale. `what` names the operation in
    /// a timeout error.
    ///
    /// # Errors
    /// The attempt's non-retriable error, or [`Error::TimedOut`].
    pub async fn retry<T, A: Future<Output = Result<T>>>(
        &self,
        what: &str,
        mut attempt: impl FnMut() -> A,
    ) -> Result<T> {
        let time = self.inner.options.api_timeout;
        let deadline = Instant::now() + time;
        let mut backoff = self.backoff();
        loop {
            let error = match tokio::time::timeout_at(deadline, attempt()).await {
                Ok(Err(error)) if error.retriable() => error,
                Ok(done) => return done,
                Err(_) => return Err(timed_out(what, time, None)),
            };

            let wake = Instant::now() + backoff.next();
            if wake >= deadline {
                return Err(timed_out(what, time, Some(&error)));
            }

            tracing::debug!(%error, what, "trying again");
            sleep_until(wake).await;
            if error.needs_metadata() && !self.metadata().brokers.is_empty() {
                let _ = tokio::time::timeout_at(deadline, self.refresh()).await;
            }
        }
    }

    /// Returns a fresh backoff from `retry.backoff.ms` to `retry.backoff.max.ms`.
    pub(crate) fn backoff(&self) -> Backoff {
        Backoff::new(self.inner.options.retry_backoff, self.inner.options.retry_backoff_max)
    }
}

/// Converts a DescribeCluster response into a Metadata response without topics.
fn to_metadata_response(response: DescribeClusterResponse) -> MetadataResponse {
    let brokers = response.brokers.into_iter().map(|row| MetadataResponseBroker {
        node_id: row.broker_id,
        host: row.host,
        port: row.port,
        rack: row.rack,
    });
    MetadataResponse {
        brokers: brokers.collect(),
        cluster_id: Some(response.cluster_id),
        controller_id: response.controller_id,
        ..MetadataResponse::default()
    }
}

fn timed_out(what: &str, time: Duration, last: Option<&Error>) -> Error {
    let why = last.map(|error| format!(": {error}")).unwrap_or_default();
    Error::TimedOut(format!("Timed out after {} ms {what}{why}", time.as_millis()))
}
