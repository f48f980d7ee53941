//! Application configuration. Names and defaults follow Kafka Streams where it has an equivalent.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use client::{ClientOptions, ConsumerOptions, IsolationLevel, ProducerOptions, Secured, TopicPartition};
#[cfg(feature = "http")]
use serde::{Serialize, de::DeserializeOwned};

use super::Streams;
#[cfg(feature = "http")]
use super::http_queries::{Show, show};
use crate::error::{Error, Result};
use crate::error_handler::{Errors, Failed, OnError};
#[cfg(feature = "http")]
use crate::serdes::DefaultSerde;
use crate::store::Kind;
use crate::topology::Topology;

/// The store type used when a store does not specify one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum DefaultStore {
    /// Persistent, under the state directory. A restart resumes from the local files.
    #[default]
    Disk,
    /// In memory. A restart restores from the changelogs.
    Memory,
}

/// Among which input partitions records are merged by timestamp before they are written to output topics.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum OutputOrder {
    /// The partitions of one task, as in Kafka Streams.
    #[default]
    Task,
    /// The partitions of all tasks on a thread.
    Thread,
    /// All partitions of the application. Needs [`StreamsOptions::task_colocation`].
    Application,
}

/// What happens at an input key that is not in the partition of Kafka's default partitioner, if state depends on its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
#[non_exhaustive]
pub enum MisplacedKeys {
    /// The application stops if the key has another partition in a topic that it is joined with. Otherwise like [`Self::Warn`],
    /// because the result is right if all producers use the same partitioner.
    #[default]
    Fail,
    /// The key is counted in the metric `misplaced-keys-total` and logged.
    Warn,
}

type OnLost = Arc<dyn Fn(&TopicPartition, Range<i64>) -> Result<()> + Send + Sync>;

/// The processing guarantee (`processing.guarantee`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub(crate) enum Guarantee {
    #[default]
    AtLeastOnce,
    ExactlyOnce,
}

/// Settings of an application; also its builder.
#[derive(Clone)]
pub struct StreamsOptions {
    pub(crate) application_id: String,
    /// The base options of all the application's clients.
    client: Secured,
    pub(crate) threads: usize,
    pub(crate) guarantee: Guarantee,
    /// `None` uses the default of the processing guarantee.
    commit_interval: Option<Duration>,
    state_dir: PathBuf,
    state_subdirectory: Option<String>,
    pub(crate) default_store: DefaultStore,
    pub(crate) standbys: usize,
    pub(crate) output_order: OutputOrder,
    pub(crate) task_colocation: bool,
    pub(crate) decompression_limit: Option<usize>,
    pub(crate) replication_factor: Option<i16>,
    pub(crate) max_task_idle: Option<Duration>,
    /// `None` uses `max.poll.interval.ms`.
    async_timeout: Option<Duration>,
    /// How long work may be aborted and repeated without a commit (`task.timeout.ms`).
    pub(crate) task_timeout: Duration,
    /// See [`Self::on_late_records`].
    pub(crate) on_late: Arc<dyn Fn(u64) + Send + Sync>,
    /// See [`Self::on_lost_records`].
    pub(crate) on_lost: OnLost,
    pub(crate) misplaced_keys: MisplacedKeys,
    pub(crate) validates_timestamps: bool,
    pub(crate) has_event_time_retention: bool,
    /// How long a committed change may be missing from the local files.
    pub(crate) checkpoint_interval: Duration,
    pub(crate) buffered_records: usize,
    pub(crate) purge_interval: Duration,
    /// The total size of all record caches.
    pub(crate) cache_bytes: usize,
    pub(crate) source_check_interval: Duration,
    pub(crate) session_timeout: Duration,
    heartbeat_interval: Duration,
    /// The `group.instance.id` for static membership. Each thread appends its number.
    pub(crate) instance_id: Option<String>,
    pub(crate) leave_group_on_close: bool,
    pub(crate) errors: Errors,
    /// The address for interactive queries over HTTP.
    pub(crate) server: Option<String>,
    #[cfg(feature = "http")]
    pub(crate) shown: BTreeMap<String, Show>,
    /// Options of the clients, by Kafka's names.
    pub(crate) clients: Vec<(String, String)>,
    /// Configs of internal topics (`topic.*`).
    pub(crate) topic_configs: BTreeMap<String, String>,
}

impl fmt::Debug for StreamsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StreamsOptions")
            .field("application_id", &self.application_id)
            .field("bootstrap_servers", &self.client.bootstrap_servers)
            .field("threads", &self.threads)
            .finish_non_exhaustive()
    }
}

impl StreamsOptions {
    /// Calls `report` with the number of records that missed a closed window of an aggregate or a join since its last call.
    pub fn on_late_records(mut self, report: impl Fn(u64) + Send + Sync + 'static) -> Self {
        self.on_late = Arc::new(report);
        self
    }

    /// Calls `decide` when the next offset of an input is out of range, with that offset and the first that remains. The range
    /// is empty if the partition has become shorter. An error stops the application; by default it continues.
    pub fn on_lost_records(
        mut self,
        decide: impl Fn(&TopicPartition, Range<i64>) -> Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.on_lost = Arc::new(decide);
        self
    }

    /// Returns whether a task's store of this kind has a file.
    pub(crate) fn is_on_disk(&self, kind: Kind) -> bool {
        match kind {
            Kind::Memory => false,
            Kind::Disk => true,
            Kind::Default => self.default_store == DefaultStore::Disk,
        }
    }

    /// Sets what happens at an input key in an unexpected partition (`misplaced.keys`).
    pub fn misplaced_keys(mut self, action: MisplacedKeys) -> Self {
        self.misplaced_keys = action;
        self
    }

    /// Passes an input record to the error handler if its timestamp is negative, or if any topic that the application writes
    /// would reject it. Otherwise such a record stops the application when it changes a store with a changelog.
    pub fn validate_timestamps(mut self, is_enabled: bool) -> Self {
        self.validates_timestamps = is_enabled;
        self
    }

    /// Creates the changelogs of windows and sessions without a time limit, and deletes their records as stream time
    /// passes. Otherwise the brokers delete the records by the wall clock, including those of open windows with old
    /// timestamps.
    pub fn event_time_retention(mut self, is_enabled: bool) -> Self {
        self.has_event_time_retention = is_enabled;
        self
    }

    /// Writes the files of stores with a changelog at most this often, and not at every commit. A restart restores the rest.
    /// During a backlog, the interval is 15 times as long.
    pub fn checkpoint_interval(mut self, interval: Duration) -> Self {
        self.checkpoint_interval = interval;
        self
    }

    /// Returns the default options of an application.
    pub(crate) fn new(application_id: &str, bootstrap_servers: &str) -> Self {
        Self {
            application_id: application_id.to_owned(),
            client: ClientOptions::new(bootstrap_servers).into(),
            threads: 1,
            guarantee: Guarantee::default(),
            commit_interval: None,
            state_dir: std::env::temp_dir().join("kafka-streams"),
            state_subdirectory: None,
            default_store: DefaultStore::Disk,
            standbys: 0,
            output_order: OutputOrder::default(),
            task_colocation: false,
            decompression_limit: None,
            replication_factor: None,
            max_task_idle: Some(Duration::ZERO),
            async_timeout: None,
            task_timeout: Duration::from_secs(300),
            on_late: Arc::new(drop),
            on_lost: Arc::new(|_, _| Ok(())),
            misplaced_keys: MisplacedKeys::default(),
            validates_timestamps: false,
            has_event_time_retention: false,
            checkpoint_interval: Duration::ZERO,
            buffered_records: 1000,
            purge_interval: Duration::from_secs(30),
            cache_bytes: 0,
            source_check_interval: Duration::from_secs(10),
            session_timeout: Duration::from_secs(45),
            heartbeat_interval: Duration::from_secs(3),
            instance_id: None,
            leave_group_on_close: false,
            errors: Errors::default(),
            server: None,
            #[cfg(feature = "http")]
            shown: BTreeMap::new(),
            clients: Vec::new(),
            topic_configs: BTreeMap::new(),
        }
    }

    /// Replaces the options that all clients of the application start from, including the bootstrap servers. The client id
    /// remains the application id, and [`set`](Self::set) takes precedence.
    pub fn client(mut self, client: impl Into<Secured>) -> Self {
        self.client = client.into();
        self
    }

    fn base_client(&self) -> Secured {
        let mut client = self.client.clone();
        client.client_id.clone_from(&self.application_id);
        client
    }

    /// Sets the number of stream threads (`num.stream.threads`).
    pub fn threads(mut self, threads: usize) -> Self {
        self.threads = threads;
        self
    }

    /// Sets the commit interval (`commit.interval.ms`). The default is 30 s, or 100 ms with exactly-once.
    /// Records read since the last commit are reprocessed after a crash.
    pub fn commit_interval(mut self, interval: Duration) -> Self {
        self.commit_interval = Some(interval);
        self
    }

    /// Enables exactly-once processing (`processing.guarantee=exactly_once_v2`). Output, changelogs and
    /// offsets are committed in transactions, and consumers with `isolation.level=read_committed` see only
    /// committed results. The cluster's `transaction.version` must be 2.
    pub fn exactly_once(mut self) -> Self {
        self.guarantee = Guarantee::ExactlyOnce;
        self
    }

    /// Returns the heartbeat interval, capped at a third of the session timeout.
    pub(crate) fn effective_heartbeat_interval(&self) -> Duration {
        self.heartbeat_interval.min(self.session_timeout / 3).max(Duration::from_millis(1))
    }

    /// Returns the effective commit interval.
    pub(crate) fn effective_commit_interval(&self) -> Duration {
        self.commit_interval.unwrap_or(match self.guarantee {
            Guarantee::AtLeastOnce => Duration::from_secs(30),
            Guarantee::ExactlyOnce => Duration::from_millis(100),
        })
    }

    /// Passes on only the last update of a key between two commits, to changelogs and through `KTable::to_stream`, with caches
    /// of this total size (`statestore.cache.max.bytes`). By default there is none, and every update is passed on.
    pub fn record_cache(mut self, bytes: usize) -> Self {
        self.cache_bytes = bytes;
        self
    }

    /// Sets the state directory (`state.dir`). Each instance on a machine needs its own.
    pub fn state_dir(mut self, folder: impl Into<PathBuf>) -> Self {
        self.state_dir = folder.into();
        self
    }

    /// Names the application's directory under `state.dir`, for callers whose application id is untrusted text.
    #[doc(hidden)]
    pub fn state_subdirectory(mut self, name: String) -> Self {
        self.state_subdirectory = Some(name);
        self
    }

    pub(crate) fn application_dir(&self) -> PathBuf {
        self.state_dir.join(self.state_subdirectory.as_ref().unwrap_or(&self.application_id))
    }

    /// Deletes the application's local state, which the next start restores from the changelogs. Stores without a
    /// changelog start empty.
    ///
    /// # Errors
    /// [`Error::Config`] if an instance is running with this state directory, or if a file cannot be deleted.
    pub fn clean_up(&self) -> Result<()> {
        let folder = self.application_dir();
        super::state_file::clean_up(&folder).map_err(|error| {
            let cause = match error.kind() {
                std::io::ErrorKind::WouldBlock => "an instance is running".to_owned(),
                _ => error.to_string(),
            };
            Error::Config(format!("cannot clean up {}: {cause}", folder.display()))
        })
    }

    /// Sets the time after which a call of an async operator fails (`async.call.timeout.ms`). The default is
    /// `max.poll.interval.ms`.
    pub fn async_timeout(mut self, timeout: Duration) -> Self {
        self.async_timeout = Some(timeout);
        self
    }

    pub(crate) fn call_timeout(&self) -> Result<Duration> {
        Ok(self.async_timeout.unwrap_or(self.consumer()?.group.max_poll_interval))
    }

    /// Sets the default store type (`default.dsl.store`).
    pub fn default_store(mut self, store: DefaultStore) -> Self {
        self.default_store = store;
        self
    }

    /// Sets the number of standby replicas per stateful task (`num.standby.replicas`). Standbys shorten
    /// restoration after a failover.
    pub fn standby_replicas(mut self, copies: usize) -> Self {
        self.standbys = copies;
        self
    }

    /// Assigns to one thread the tasks whose order a window or a join after a repartition depends on (`task.colocation`). Results on
    /// a backlog are then the same with any number of threads and instances, but those tasks do not scale out.
    pub fn task_colocation(mut self, is_enabled: bool) -> Self {
        self.task_colocation = is_enabled;
        self
    }

    /// Stops at an input batch that decompresses to more than this many bytes. See [`client::Consumer::limit_decompression`].
    pub fn decompression_limit(mut self, bytes: usize) -> Self {
        self.decompression_limit = Some(bytes);
        self
    }

    /// Makes a static member (`group.instance.id`) leave its group when it is closed, as a dynamic member does. The
    /// member then keeps its tasks only across a crash.
    pub fn leave_group_on_close(mut self, leave: bool) -> Self {
        self.leave_group_on_close = leave;
        self
    }

    /// Keeps output topics in timestamp order, for windows and joins of other applications.
    pub fn output_order(mut self, order: OutputOrder) -> Self {
        self.output_order = order;
        self
    }

    /// Sets the handler for deserialization, processing and production errors. By default the first error
    /// stops the application.
    pub fn on_error(mut self, handler: impl Fn(&Failed<'_>) -> OnError + Send + Sync + 'static) -> Self {
        self.errors.handler = Some(Arc::new(handler));
        self
    }

    /// Sets the dead-letter topic for failed records (`errors.dead.letter.queue.topic.name`). The topic must
    /// exist.
    pub fn dead_letter_topic(mut self, topic: &str) -> Self {
        self.errors.dead_letter_topic = Some(topic.into());
        self
    }

    /// Serves interactive queries over HTTP at this address (`application.server`). Instances forward queries
    /// to each other, so the others must be able to reach it. With port 0, [`Streams::server`] returns the
    /// actual address. Expose stores with [`StreamsOptions::queryable`].
    #[cfg(feature = "http")]
    pub fn server(mut self, address: &str) -> Self {
        self.server = Some(address.to_owned());
        self
    }

    /// Exposes the named store as JSON: `GET /stores/NAME/KEY` for one key, and `GET /stores/NAME` for all
    /// entries.
    #[cfg(feature = "http")]
    pub fn queryable<K, V>(mut self, store: &str) -> Self
    where
        K: DefaultSerde + DeserializeOwned + Serialize + Send + Sync,
        V: DefaultSerde + Serialize + Send + Sync,
    {
        self.shown.insert(store.to_owned(), show::<K, V>(store));
        self
    }

    /// Sets an option by its Kafka name. Options that are not Streams options are passed to the consumers and
    /// producers.
    ///
    /// # Errors
    /// [`Error::Config`] if the value is invalid for the option.
    pub fn set(mut self, name: &str, value: &str) -> Result<Self> {
        let invalid = || Error::Config(format!("Invalid value {value} for configuration {name}"));
        let number = || value.parse::<u64>().map_err(|_| invalid());
        match name {
            "num.stream.threads" => self.threads = number()? as usize,
            "commit.interval.ms" => self.commit_interval = Some(Duration::from_millis(number()?)),
            "processing.guarantee" => {
                self.guarantee = match value {
                    "at_least_once" => Guarantee::AtLeastOnce,
                    "exactly_once_v2" => Guarantee::ExactlyOnce,
                    _ => return Err(invalid()),
                }
            }
            "task.colocation" => {
                self.task_colocation = value.to_ascii_lowercase().parse().map_err(|_| invalid())?
            }
            "misplaced.keys" => {
                self.misplaced_keys = match value.to_ascii_lowercase().as_str() {
                    "fail" => MisplacedKeys::Fail,
                    "warn" => MisplacedKeys::Warn,
                    _ => return Err(invalid()),
                }
            }
            "state.dir" => self.state_dir = value.into(),
            "application.server" => self.server = Some(value.to_owned()),
            "default.dsl.store" => {
                self.default_store = match value.to_ascii_lowercase().as_str() {
                    "rocksdb" | "disk" => DefaultStore::Disk,
                    "in_memory" => DefaultStore::Memory,
                    _ => return Err(invalid()),
                }
            }
            "num.standby.replicas" => self.standbys = number()? as usize,
            "replication.factor" => {
                // A factor that is not positive, such as -1, leaves the option unset.
                let factor: i16 = value.parse().map_err(|_| invalid())?;
                self.replication_factor = (factor > 0).then_some(factor);
            }
            "max.task.idle.ms" => {
                // -1 means that a task never waits for an empty input.
                self.max_task_idle =
                    if value == "-1" { None } else { Some(Duration::from_millis(number()?)) };
            }
            // Final results are emitted at once, which satisfies any interval.
            "__emit.interval.ms.kstreams.windowed.aggregation__"
            | "__emit.interval.ms.kstreams.outer.join.spurious.results.fix__" => _ = number()?,
            "async.call.timeout.ms" => self.async_timeout = Some(Duration::from_millis(number()?)),
            "task.timeout.ms" => self.task_timeout = Duration::from_millis(number()?),
            "buffered.records.per.partition" => self.buffered_records = number()? as usize,
            "statestore.cache.max.bytes" | "cache.max.bytes.buffering" => {
                self.cache_bytes = number()? as usize
            }
            "metadata.max.age.ms" => {
                // The option also sets how often the source topics are checked for changes, and is still passed to the
                // clients.
                self.source_check_interval = Duration::from_millis(number()?.max(100));
                self.clients.push((name.to_owned(), value.to_owned()));
            }
            "repartition.purge.interval.ms" => self.purge_interval = Duration::from_millis(number()?),
            "group.instance.id" | "consumer.group.instance.id" | "main.consumer.group.instance.id" => {
                self.instance_id = Some(value.to_owned());
            }
            "application.id" => value.clone_into(&mut self.application_id),
            _ if name.starts_with("topic.") => {
                self.topic_configs.insert(name["topic.".len()..].to_owned(), value.to_owned());
            }
            "heartbeat.interval.ms"
            | "consumer.heartbeat.interval.ms"
            | "main.consumer.heartbeat.interval.ms" => {
                self.heartbeat_interval = Duration::from_millis(number()?)
            }
            "session.timeout.ms" | "consumer.session.timeout.ms" | "main.consumer.session.timeout.ms" => {
                self.session_timeout = Duration::from_millis(number()?)
            }
            "errors.dead.letter.queue.topic.name" => self.errors.dead_letter_topic = Some(value.into()),
            _ => self.clients.push((name.to_owned(), value.to_owned())),
        }
        Ok(self)
    }

    /// Returns the names given to [`set`](Self::set) that have no effect. `start` logs a warning for each.
    ///
    /// # Errors
    /// An invalid value for a client setting.
    pub fn unused_settings(&self) -> Result<Vec<String>> {
        /// The runtime manages group membership and commits itself.
        const MANAGED: [&str; 5] = [
            "group.id",
            "group.protocol",
            "enable.auto.commit",
            "auto.commit.interval.ms",
            "partition.assignment.strategy",
        ];

        let (mut consumer, mut producer) = (self.consumer()?, self.producer()?);
        let mut unused = Vec::new();
        for (name, value) in &self.clients {
            let for_consumer = consumer_key(name);
            let is_used = consumer.set(for_consumer, value)?
                || producer.set(name.strip_prefix("producer.").unwrap_or(name), value)?;
            if !is_used || MANAGED.contains(&for_consumer) {
                unused.push(name.clone());
            }
        }
        Ok(unused)
    }

    /// Returns the options of the application's consumers: the library's defaults, overridden by the user's settings.
    pub(crate) fn consumer(&self) -> Result<Secured<ConsumerOptions>> {
        let mut options = self.base_client().consumer();
        options.max_poll_records = 1000;
        options.auto_offset_reset = client::AutoOffsetReset::Earliest;
        for (name, value) in &self.clients {
            options.set(consumer_key(name), value)?;
        }
        if self.guarantee == Guarantee::ExactlyOnce {
            options.isolation_level = IsolationLevel::ReadCommitted;
        }
        Ok(options)
    }

    /// Opens a connection pool with the consumer's settings.
    pub(crate) async fn connect(&self) -> Result<client::Cluster> {
        Ok(self.consumer()?.map(|consumer| consumer.client).connect().await?)
    }

    /// Returns the options of the application's producers: the library's defaults, overridden by the user's settings.
    pub(crate) fn producer(&self) -> Result<Secured<ProducerOptions>> {
        let mut options = self.base_client().producer();
        options.linger = Duration::from_millis(100);
        options.batch_size = 64 << 10;
        // Keep this short: after a crash, the task's next owner waits for the open transaction to time out.
        options.transaction_timeout = Duration::from_secs(10);
        if self.guarantee == Guarantee::ExactlyOnce {
            options.transaction_timeout = options
                .transaction_timeout
                .max(self.effective_commit_interval().saturating_add(Duration::from_secs(5)));
        }

        for (name, value) in &self.clients {
            let name = name.strip_prefix("producer.").unwrap_or(name);
            options.set(name, value)?;
        }
        Ok(options)
    }

    /// Starts the application. Returns once the source topics are found and the internal topics created;
    /// tasks start in the background.
    ///
    /// # Errors
    /// [`Error::Topology`] if source topics are missing or not co-partitioned; [`Error::Client`] if the
    /// cluster is unreachable.
    pub async fn start(self, topology: Topology) -> Result<Streams> {
        if self.threads == 0 {
            return Err(Error::Config("Invalid value 0 for configuration num.stream.threads".to_owned()));
        }
        if self.guarantee == Guarantee::ExactlyOnce
            && self.producer()?.transaction_timeout <= self.effective_commit_interval()
        {
            tracing::warn!(
                application = self.application_id,
                "transaction.timeout.ms should exceed commit.interval.ms, or transactions can time out before their commit"
            );
        }
        for name in self.unused_settings()? {
            tracing::warn!(
                application = self.application_id,
                "the setting {name} is unknown or has no effect"
            );
        }

        Streams::start(self, topology).await
    }
}

/// Strips the prefix with which a setting addresses the consumers.
fn consumer_key(name: &str) -> &str {
    name.strip_prefix("consumer.").or_else(|| name.strip_prefix("main.consumer.")).unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_come_as_configured_and_within_the_session() {
        let with = |name, value| {
            Streams::builder("a", "").set(name, value).unwrap().effective_heartbeat_interval().as_millis()
        };
        assert_eq!(with("heartbeat.interval.ms", "200"), 200);
        assert_eq!(with("heartbeat.interval.ms", "0"), 1);
        assert_eq!(with("session.timeout.ms", "60000"), 3000);
        assert_eq!(with("session.timeout.ms", "1500"), 500);
    }

    #[test]
    fn settings_without_effect_are_reported() {
        let mut options = StreamsOptions::new("a", "b:1");
        for name in ["processing.guarantees", "linger.ms", "consumer.linger.ms", "consumer.fetch.min.bytes"] {
            options = options.set(name, "1").unwrap();
        }
        assert_eq!(options.unused_settings().unwrap(), ["processing.guarantees", "consumer.linger.ms"]);
    }
}
