//! What both dialects share in a server: its start, sessions, permissions, the REST API, and the log of statements.
//!
//! ```text
//! rest, postgres ──► session ──► a statement of `ksql` or `views` ──► command_topic ──► command_replay ──► persistent queries, views
//!                       └──────► a query of `ksql` or `standard` ──► topic_scan, `storage` ──► results
//! ```
//! Invariant: a server starts whatever the command topic contains. A statement that fails on replay is
//! skipped and reported.

pub(crate) mod bounded_queue;
pub(crate) mod command_replay;
pub(crate) mod command_topic;
pub(crate) mod connect_schemas;
pub(crate) mod embedded;
pub(crate) mod internal_topics;
pub(crate) mod listeners;
pub(crate) mod lost_rows;
pub(crate) mod monitor;
pub(crate) mod owners;
pub(crate) mod permissions;
pub(crate) mod push_query_registry;
pub(crate) mod read_only_topics;
pub(crate) mod rest;
pub(crate) mod results;
pub(crate) mod schema_access;
pub(crate) mod schema_registry;
pub(crate) mod session;
pub(crate) mod shared_memory;
pub(crate) mod standard_request;
pub(crate) mod tenants;
pub(crate) mod throttle;
pub(crate) mod topic_scan;
pub(crate) mod topics;
pub(crate) mod undeclared_topics;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};

use base::sync::Mutex;
use client::{Admin, ClientOptions, Producer, Secured, Security};
use registry::{SchemaRegistry, Shared};

use crate::error::{Error, Result};
use crate::ksql::runtime::persistent_queries::{Queries, Supervision};
use crate::ksql::runtime::processing_log::ProcessingLog;
use crate::ksql::runtime::{key_framing, topic_ids};
use crate::ksql::user_functions::{Function, check_name};
use crate::settings::{Properties, limits};
use crate::standard::{CapturedTables, SampledColumns};
use crate::storage::state_dir;
use crate::storage::table_shards::Tables;
use crate::views::ViewRuntime;
use command_replay::State;
use command_topic::Statements;
use owners::Owners;
use push_query_registry::Clients;
use read_only_topics::ReadOnlyTopics;
use tenants::Tenants;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The configuration of a server.
#[derive(Clone, Debug)]
pub struct Options {
    /// The connection options for the Kafka cluster.
    pub client: ClientOptions,
    /// Servers of the same id share their streams, tables and queries (`ksql.service.id`).
    pub service_id: String,
    /// Where running queries keep their state.
    pub state_dir: PathBuf,
    /// Properties by ksqlDB's names, such as `ksql.streams.auto.offset.reset`, which a request can override; and the
    /// `security.protocol`, `ssl.*` and `sasl.*` settings for the cluster, which it cannot.
    pub properties: Vec<(String, String)>,
}

impl Options {
    /// The topic that stores this service's statements.
    pub fn command_topic(&self) -> String {
        format!("_ottla_sql_{}statements", self.service_id)
    }

    /// Returns a warning for each property that has no effect.
    ///
    /// # Errors
    /// An invalid or unsupported property.
    pub fn check(&self) -> Result<Vec<String>> {
        let mut options = self.clone();
        options.take_registry_client()?;
        options.take_security()?;
        options
            .properties
            .iter()
            .filter_map(|(name, value)| crate::settings::property_validation::server(name, value).transpose())
            .collect()
    }

    /// Removes the TLS and SASL settings of Kafka clients, so that they are not shown.
    fn take_security(&mut self) -> Result<Security> {
        let mut security = Security::default();
        for (name, value) in self.properties.extract_if(.., |(name, _)| {
            Security::is_setting(crate::settings::property_validation::bare(name))
        }) {
            security
                .set(crate::settings::property_validation::bare(&name), &value)
                .map_err(|error| Error::statement(error.to_string()))?;
        }
        Ok(security)
    }

    /// Removes the registry's settings, so that its credentials are neither shown nor stored with statements.
    fn take_registry_client(&mut self) -> Result<Option<formats::RegistryClient>> {
        const PREFIX: &str = "ksql.schema.registry.";
        let taken = self.properties.extract_if(.., |(name, _)| {
            name.strip_prefix(PREFIX).is_some_and(|name| {
                formats::RegistryClient::SETTINGS.contains(&name) || name.starts_with("ssl.")
            })
        });
        let settings: std::collections::BTreeMap<_, _> = taken
            .filter(|(name, value)| !value.is_empty() || name.ends_with(".algorithm"))
            .map(|(name, value)| (name["ksql.".len()..].to_owned(), value))
            .collect();
        (!settings.is_empty())
            .then(|| formats::RegistryClient::from_properties(&settings))
            .transpose()
            .map_err(schema_registry::failed)
    }

    /// Returns options with ksqlDB's defaults.
    pub fn new(client: ClientOptions) -> Self {
        Self {
            client,
            service_id: "default_".to_owned(),
            state_dir: std::env::temp_dir().join("ottla-sql"),
            properties: Vec::new(),
        }
    }
}

/// The state of a running server, which all its handles share.
pub(crate) struct Inner {
    pub(crate) options: Secured<Options>,
    pub(crate) client: Secured,
    pub(crate) properties: Properties,
    pub(crate) cluster_id: String,
    pub(crate) admin: Admin,
    pub(crate) producer: Producer,
    pub(crate) registry: schema_registry::Registry,
    pub(crate) state: Shared<State>,
    pub(crate) statements: Statements,
    pub(crate) tables: Arc<Tables>,
    pub(crate) queries: Queries,
    pub(crate) monitor: monitor::Monitor,
    pub(crate) clients: Clients,
    pub(crate) processing_log: ProcessingLog,
    pub(crate) owners: Arc<Owners>,
    pub(crate) tenants: Arc<Tenants>,
    pub(crate) read_only: ReadOnlyTopics,
    pub(crate) key_samples: key_framing::KeySamples,
    pub(crate) recent_topics: undeclared_topics::RecentTopics,
    pub(crate) connect_schemas: connect_schemas::ConnectSchemas,
    pub(crate) captured_tables: Arc<CapturedTables>,
    pub(crate) sampled_columns: SampledColumns,
    pub(crate) views: ViewRuntime,
    /// The permits of pull queries: each query that has a thread holds one.
    pub(crate) pull_permits: Arc<Semaphore>,
    pub(crate) pull_permits_max: usize,
    pub(crate) shared_memory: shared_memory::SharedMemory,
    pub(crate) spilled_bytes: AtomicU64,
    /// Whether the cluster has accepted a transactional producer.
    pub(crate) has_transactions: AtomicBool,
    /// Background tasks, which stop with the server.
    pub(crate) tasks: Mutex<JoinSet<()>>,
}

/// A handle to a running server. Clones share the server.
#[derive(Clone)]
pub struct Server(pub(crate) Arc<Inner>);

impl Server {
    /// Replays the command topic and starts the queries on the current Tokio runtime.
    ///
    /// # Errors
    /// The cluster is unreachable.
    pub async fn open(options: Options, registry: SchemaRegistry) -> Result<Self> {
        Self::start(options, schema_registry::Registry::Embedded(registry), Vec::new()).await
    }

    /// Like [`Self::open`], with the schema registry of the property `ksql.schema.registry.url`, if any.
    ///
    /// # Errors
    /// An invalid property, or an unavailable cluster.
    pub async fn connect(options: Options) -> Result<Self> {
        Self::connect_with(options, Vec::new()).await
    }

    /// Like [`Self::connect`], with functions that statements can call. Every server of the service needs the same ones: a
    /// statement that calls a missing function is skipped.
    ///
    /// # Errors
    /// Those of [`Self::connect`], and a function with the name of a built-in one.
    pub async fn connect_with(options: Options, functions: Vec<Function>) -> Result<Self> {
        Self::start(options, schema_registry::Registry::Absent, functions).await
    }

    /// Connects to the cluster, replays the command topic, and starts the queries and the background tasks. A registry
    /// URL in the properties replaces `registry`. `functions` are the Rust functions that statements may call.
    async fn start(
        mut options: Options,
        mut registry: schema_registry::Registry,
        functions: Vec<Function>,
    ) -> Result<Self> {
        functions.iter().try_for_each(|function| check_name(&function.0.name))?;
        if let Some(client) = options.take_registry_client()? {
            registry = schema_registry::Registry::Remote(client);
        }
        for warning in options.check()? {
            tracing::warn!("{warning}");
        }

        // The TLS and SASL settings are taken out of the properties before these are copied, so that they are never
        // shown.
        let mut properties = Properties::default();
        let security = options.take_security()?;
        properties.overlay(options.properties.clone());
        if let Some(state_dir) = properties.get("state.dir") {
            options.state_dir = state_dir.into();
        }

        let options = security.attach(options);
        let client = client_of(&options);
        let admin = client.clone().admin().await.map_err(unreachable)?;
        let cluster_id = admin.describe_cluster().await.map_err(unreachable)?.cluster_id;
        let producer = client.producer().build().await.map_err(unreachable)?;
        let owners = Arc::new(Owners::new(admin.clone(), !options.security.properties().is_empty()));
        let captured_tables = Arc::new(CapturedTables::new(client.clone(), admin.clone()));

        // Opening the command topic replays it, so the state first gets the functions that its statements may call.
        let state = initial_state(&registry, &properties, &owners, functions);
        let statements = Statements::open(&options, state.clone()).await?;

        let tables = open_tables(&options, &client, &properties).await?;
        let processing_log = ProcessingLog::new(&properties, &options.service_id, producer.clone());
        let tenants = Arc::new(Tenants::new(admin.clone(), properties.limit(limits::USER_CONCURRENCY)));
        let read_only = ReadOnlyTopics::new(&properties)?;
        let supervision =
            Supervision { owners: owners.clone(), tenants: tenants.clone(), read_only: read_only.clone() };
        let queries = Queries::start(
            &options,
            admin.clone(),
            tables.peers.id(),
            state.clone(),
            processing_log.clone(),
            supervision,
        );
        let pull_permits_max = (properties.limit(limits::CONCURRENCY) as usize).min(Semaphore::MAX_PERMITS);

        let inner = Inner {
            shared_memory: shared_memory::SharedMemory::new(properties.limit(limits::SHARED_MEMORY)),
            options,
            client,
            properties,
            cluster_id,
            admin,
            producer,
            registry,
            state,
            statements,
            tables,
            processing_log,
            owners,
            tenants,
            read_only,
            key_samples: Default::default(),
            recent_topics: Default::default(),
            connect_schemas: Default::default(),
            captured_tables,
            sampled_columns: Default::default(),
            views: Default::default(),
            pull_permits: Arc::new(Semaphore::new(pull_permits_max)),
            pull_permits_max,
            spilled_bytes: AtomicU64::new(0),
            has_transactions: AtomicBool::new(false),
            tasks: Mutex::default(),
            queries,
            monitor: Default::default(),
            clients: Clients::default(),
        };

        let server = Self(Arc::new(inner));
        server.start_background_tasks();

        // This deletes the state and the topics of push queries that ended with an earlier run of this server.
        server.clear_abandoned_queries();
        if let Err(error) = server.create_processing_log().await {
            tracing::warn!(%error, "cannot create the processing log");
        }
        if let Err(error) = server.run_queries_file().await {
            server.close().await;
            return Err(error);
        }
        Ok(server)
    }

    /// Starts the tasks that run for as long as the server does.
    fn start_background_tasks(&self) {
        let inner = &self.0;
        self.spawn(inner.tables.clone().maintain(inner.state.clone()));
        self.spawn(inner.tables.halts.clone().maintain(inner.state.clone(), inner.owners.clone()));
        self.spawn(inner.tenants.clone().maintain());
        self.spawn(monitor::run(Arc::downgrade(inner)));
        self.spawn(topic_ids::maintain(Arc::downgrade(inner)));
        self.start_views();
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.tasks.lock().spawn(task);
    }

    #[cfg(test)]
    pub(crate) fn snapshot(&self) -> crate::ksql::engine::Engine {
        self.read(|state| state.engine.clone())
    }

    /// Returns the routes of the server's REST API.
    pub fn router(&self) -> axum::Router {
        rest::router(self.clone())
    }

    /// Stops this server's queries. Other servers take over their tasks.
    pub async fn close(&self) {
        let mut tasks = std::mem::take(&mut *self.0.tasks.lock());
        tasks.shutdown().await;
        self.close_views().await;
        tokio::join!(self.0.queries.close(), self.0.tables.close());
    }

    /// Reads the replayed state under its lock.
    pub(crate) fn read<T>(&self, reader: impl FnOnce(&State) -> T) -> T {
        reader(&self.0.state.read())
    }
}

/// Returns the state before any statement is replayed, with the user's `functions` in its catalog.
fn initial_state(
    registry: &schema_registry::Registry,
    properties: &Properties,
    owners: &Arc<Owners>,
    functions: Vec<Function>,
) -> Shared<State> {
    let mut state = State::new(registry.schemas(), properties.clone());
    let runtime = tokio::runtime::Handle::current();
    state.schema_access = Some(schema_access::SchemaAccess { owners: owners.clone(), runtime });

    let by_name = functions.into_iter().map(|function| (function.0.name.clone(), function.0));
    state.engine.catalog.functions.extend(by_name);
    Shared::new(base::sync::RwLock::new(state))
}

/// Opens the service's tables in their directory below the state directory.
async fn open_tables(options: &Options, client: &Secured, properties: &Properties) -> Result<Arc<Tables>> {
    let directory =
        options.state_dir.join(state_dir::name(&format!("_confluent-ksql-{}tables", options.service_id)));
    Tables::open(client, &directory, properties).await
}

pub(crate) fn client_of(options: &Secured<Options>) -> Secured {
    options.security.attach(options.client.clone())
}

/// Converts an error of the Kafka client to a server error.
pub(crate) fn unreachable(error: client::Error) -> Error {
    Error::server(error.to_string())
}
