//! Startup and shutdown of a node.

use std::net::ToSocketAddrs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::config::node::connection_overrides;
use base::config::{BrokerConfig, Layers, NodeConfig, Properties, SecurityProtocol};
use broker::broker::Broker;
use broker::log_dirs::{LogDirs, Watchdog};
use broker::service_urls::ServiceUrls;
use client::ClientOptions;
use groups::GroupCoordinator;
use http_server::Access;
use net::clock::SystemClock;
use net::connection::Limits;
use net::listener::{ConnectionLimits, Connections};
use net::memory_permits::Permits;
use protocol::messages::broker_registration_request::Listener as RegisteredListener;
use storage::disk::os::{limit_cold_reads, set_blocking_runner};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use transactions::TransactionCoordinator;

use super::Settings;
use super::balancer::BalancerThread;
use super::cleaner::{CleanerMetrics, CleanerThreads, CleanerWaker};
use super::coordinators::CoordinatorThread;
use super::host_environment::Machine;
use super::http::{self, Observed};
use super::listeners::{self, Bound, Service};
use super::log_dir_movers::MoverThreads;
use super::log_dirs::{self, Threads};
use super::logging;
use super::metadata::MetadataThread;
use super::mirrors::MirrorThread;
use super::network_threads::{NetworkThreads, run_blocking};
use super::open_file_limit::Budget;
use super::relay::RelayThreads;
use super::schema_registry::{RegistryClient, RegistrySettings};
use super::scrubber::ScrubberThread;
use super::security::NodeSecurity;
use super::shards::ShardThreads;
use super::share_groups::ShareThreads;
use super::signals::StopSignals;
use super::systemd;
use super::tiered_storage::RemoteThreads;
use super::watchdog;
use super::worker_thread::WorkerThread;
use crate::error::{SettingsError, StartError};
use crate::services::Context;

/// The default address of `/metrics` and `/healthz`. It is not an error if this port is in use.
const DEFAULT_HTTP_ADDRESS: &str = "127.0.0.1:9644";
/// The memory pool for large requests, shared by all connections, if `queued.max.request.bytes` sets no
/// limit.
const REQUEST_MEMORY: usize = 64 << 20;
/// The decoded lists of one request may take this fraction of the node's memory, but at least `DECODED_REQUEST_MIN`.
/// Handling a request can take 25 times as much memory as its lists.
const DECODED_REQUEST_DIVISOR: u64 = 256;
const DECODED_REQUEST_MIN: u64 = 4 << 20;
/// The timeout of a controlled shutdown.
const CONTROLLED_SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(30);

/// A running node.
pub struct Node {
    network: NetworkThreads,
    broker: Arc<Broker>,
    address: String,
    data: String,
    /// What the node's services need to know about it.
    for_services: Context,
    registry: Option<RegistryClient>,
    ready: Arc<AtomicBool>,
    metadata: MetadataThread,
    groups: Option<CoordinatorThread<GroupCoordinator>>,
    transactions: Option<CoordinatorThread<TransactionCoordinator>>,
    shares: Option<ShareThreads>,
    remote: Option<RemoteThreads>,
    relay: Option<RelayThreads>,
    shards: Vec<ShardThreads>,
    balancer: Option<BalancerThread>,
    mirrors: Option<MirrorThread>,
    cleaner: CleanerThreads,
    movers: MoverThreads,
    scrubber: ScrubberThread,
    watchdog: WorkerThread,
    dirs: Arc<LogDirs>,
    clock: SystemClock,
    uses_controlled_shutdown: bool,
    signals: StopSignals,
}

impl Node {
    /// Starts a node, and returns once it serves requests.
    ///
    /// The node binds its ports, opens its logs, joins the cluster, starts its background work, and only then admits
    /// clients. [`Self::stop`] is the counterpart.
    ///
    /// # Errors
    /// A message that gives the cause and the remedy.
    pub fn start(settings: Settings) -> Result<Self, StartError> {
        let clock = SystemClock::start();
        let config = settings.config;
        let is_single_node = settings.is_single_node;

        // The budget divides the limit on open files among log files, broker connections and controller connections.
        let budget = Budget::claim();
        let network = start_network_threads(&config)?;
        let runtime = network.runtime();
        let entered = runtime.enter();

        // Load the keys and bind the ports first, so that a mistake in them leaves the log directories untouched.
        let security = runtime.block_on(NodeSecurity::load(&config, clock))?;
        let bound = listeners::bind_all(&config)?;

        // Open the logs, and start the threads that move replicas between directories and follow the cluster's
        // metadata. The machine is the environment in which the broker and the controller run.
        let mut machine = create_machine(&config, &network, budget, &security, clock);
        let node::Node { broker, dirs, metadata } =
            open_storage(&config, is_single_node, &bound, &mut machine, runtime)?;
        let registry = prepare_broker(&broker, &security, &settings.registry, is_single_node, runtime);
        let spawn_error = StartError::spawning("the log directory threads");
        let movers = MoverThreads::start(&broker, clock).map_err(spawn_error)?;
        let (metadata, served) = start_metadata(metadata, &machine, clock).map_err(spawn_error)?;

        // Controller listeners accept connections first, because other nodes need the quorum to start.
        let (controllers, clients): (_, Vec<_>) =
            bound.into_iter().partition(|bound| bound.context.is_controller);
        let service = Serving::new(&broker, &config, budget, clock, security.clone());
        service.listen(&network, controllers);
        let watchdog = service.start_watchdog(&dirs, runtime).map_err(spawn_error)?;

        // Join the cluster. That may take indefinitely, so a signal must be able to end the wait. The relay replicates
        // through the object store.
        let mut signals = stop_signals(settings.handles_signals)?;
        start_relay(&mut machine, &broker, clock)?;
        runtime.block_on(until_served(served, &mut signals))?;

        // The dynamic configs are known now, and may replace the static TLS and SASL settings before a client is
        // served.
        apply_dynamic_security(&security, &broker, runtime);

        // Start the upkeep of the logs: compaction, and the background scrub. `remote` has the threads of tiered
        // storage.
        let Machine { cleaner_waker, groups, transactions, shares, mut remote, relay, shards, .. } = machine;
        let (cleaner, cleaner_metrics) = start_cleaner(cleaner_waker, &broker, &dirs, clock)?;
        let scrubber = ScrubberThread::start(broker.clone(), clock).map_err(spawn_error)?;

        // Start backups, the balancer and the metrics. They are clients of the cluster, and log in as the services do.
        let address = clients.first().map_or_else(String::new, address_of);
        let for_services = service_context(&config, is_single_node, &address, &clients, &security, &broker)?;
        if let Some(remote) = &mut remote {
            remote.start(&broker, clock, &for_services.client).map_err(StartError::TieredStorage)?;
        }
        let balancer = start_balancer(&config, &broker, &for_services)?;
        start_periodic_tasks(&broker, &for_services, runtime, clock);
        service.start_http(runtime, settings.http, &for_services, cleaner_metrics)?;

        // Admit clients, now that the broker is registered and unfenced.
        service.listen(&network, clients);
        let mirrors = start_mirrors(&config, &broker, &dirs, security, clock)?;
        drop(entered);
        tracing::info!(node = %config.node_id, %address, cluster = dirs.cluster_id(), "serving");

        Ok(Self {
            network,
            address,
            data: config.log_dirs.join(", "),
            for_services,
            broker,
            registry,
            ready: service.ready,
            metadata,
            groups,
            transactions,
            shares,
            remote,
            relay,
            shards,
            balancer,
            mirrors,
            cleaner,
            movers,
            scrubber,
            watchdog,
            dirs,
            clock,
            uses_controlled_shutdown: config.broker.controlled_shutdown_enable,
            signals,
        })
    }

    /// Returns the `host:port` of the first listener.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the context for the node's services.
    pub fn context(&self) -> Context {
        self.for_services.clone()
    }

    /// Returns where the node publishes the addresses of its services.
    pub fn service_urls(&self) -> &ServiceUrls {
        self.broker.service_urls()
    }

    /// Returns the broker, which handles the node's requests.
    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Returns the node's client of the schema registry, if it has or expects a registry.
    pub(super) fn registry(&self) -> Option<&RegistryClient> {
        self.registry.as_ref()
    }

    /// Returns the node's log directories, separated by commas.
    pub fn data(&self) -> &str {
        &self.data
    }

    /// Serves until SIGTERM or SIGINT, then stops cleanly.
    pub fn run_until_stopped(mut self, services: crate::services::Services) {
        systemd::notify("READY=1");
        self.network.runtime().block_on(self.signals.received());
        systemd::notify("STOPPING=1");

        // The services stop first, while the broker can still take their last records.
        drop(services);
        self.stop();
    }

    /// Shuts down gracefully: moves leadership (controlled shutdown), closes connections, closes the logs and
    /// writes the clean shutdown markers.
    pub fn stop(self) {
        drop(self.broker);
        self.ready.store(false, Ordering::Release);
        if let Some(balancer) = self.balancer {
            balancer.stop();
        }
        if let Some(mirrors) = self.mirrors {
            mirrors.stop();
        }

        // Leadership moves while the network still runs, so that the controller and the followers can be reached.
        if self.uses_controlled_shutdown {
            self.metadata.hand_over(CONTROLLED_SHUTDOWN_TIMEOUT);
        }
        self.watchdog.stop();
        // This closes listeners and connections. Operations that they have already queued still complete.
        self.network.stop(Duration::from_secs(5));

        // Whatever submits work to the shards stops before the shards do.
        if let Some(remote) = self.remote {
            remote.stop();
        }
        if let Some(relay) = self.relay {
            relay.stop();
        }
        self.cleaner.stop();
        self.movers.stop();
        self.scrubber.stop();
        let stopped = self.metadata.stop();
        if let Some(shares) = self.shares {
            shares.stop();
        }
        if let Some(transactions) = self.transactions {
            transactions.stop();
        }
        if let Some(groups) = self.groups {
            groups.stop();
        }

        // The logs are collected while the shards still run, because a parked replica needs its shard to release its log.
        let released = stopped.replica_manager.map(broker::replica_manager::ReplicaManager::release_all);
        let logs = released.into_iter().flatten().collect();
        for shards in self.shards {
            shards.stop();
        }

        // The only other reference to the directories belonged to the metadata thread, which has exited.
        if let Ok(dirs) = Arc::try_unwrap(self.dirs) {
            // Log directory failures were logged where they occurred.
            let _ = dirs.close(&Threads, logs, stopped.epoch, self.clock.now());
        }
        tracing::info!("stopped");
    }
}

/// Starts the network threads, and tells the storage layer how to wait for the disk on one of them.
fn start_network_threads(config: &NodeConfig) -> Result<NetworkThreads, StartError> {
    let network = NetworkThreads::start(network_thread_count(config))
        .map_err(StartError::spawning("the network threads"))?;
    limit_cold_reads(usize::try_from(config.broker.num_io_threads).unwrap_or(1));
    set_blocking_runner(run_blocking);
    Ok(network)
}

/// Creates the environment in which the broker and the controller run. It has no threads of its own yet.
fn create_machine(
    config: &NodeConfig,
    network: &NetworkThreads,
    budget: Budget,
    security: &Arc<NodeSecurity>,
    clock: SystemClock,
) -> Machine {
    let max_idle_ms = config.broker.connections_max_idle_ms;
    let mut machine =
        Machine::new(clock, network.spawner().clone(), max_idle_ms, budget.files, security.clone());
    machine.peer_sockets = listeners::socket_options(config, "replica.socket.receive.buffer.bytes");
    machine
}

/// Locks and opens the log directories, and assembles the broker and the controller on them.
fn open_storage(
    config: &NodeConfig,
    is_single_node: bool,
    bound: &[Bound],
    machine: &mut Machine,
    runtime: &Runtime,
) -> Result<node::Node, StartError> {
    // This check comes first, because opening formats a controller's empty directories and so founds a cluster.
    let founding_note =
        if is_single_node { None } else { runtime.block_on(super::founding::check(config, machine))? };

    let opened =
        node::start(config, registered_listeners(config, bound), machine).map_err(StartError::Open)?;
    if let Some(note) = founding_note {
        opened.broker.health().set_startup_note(note);
    }
    Ok(opened)
}

/// Connects the broker to the node's security and schema registry before any request arrives. Returns the registry's
/// client, if there is one.
fn prepare_broker(
    broker: &Arc<Broker>,
    security: &Arc<NodeSecurity>,
    registry: &RegistrySettings,
    is_single_node: bool,
    runtime: &Runtime,
) -> Option<RegistryClient> {
    broker.access().set_host(security.clone());
    let registry = attach_schema_registry(broker, registry);
    if is_single_node {
        broker.wait_for_created_topics();
    }
    runtime.spawn(security.clone().watch(broker.clone()));
    registry
}

/// Gives the broker its client for schema validation, if the node has or expects a schema registry.
fn attach_schema_registry(broker: &Broker, settings: &RegistrySettings) -> Option<RegistryClient> {
    let registry = RegistryClient::new(settings)?;
    broker.schema_checks().set_registry(Arc::new(registry.clone()));
    Some(registry)
}

/// Starts the metadata thread, which joins the node to its cluster. The receiver is for [`until_served`].
fn start_metadata(
    metadata: node::Metadata,
    machine: &Machine,
    clock: SystemClock,
) -> std::io::Result<(MetadataThread, oneshot::Receiver<()>)> {
    let (serving, served) = oneshot::channel();
    let thread = MetadataThread::start(metadata, &machine.parking, clock, machine.syncs.clone(), serving)?;
    Ok((thread, served))
}

/// Installs the handlers of SIGTERM and SIGINT, unless the node runs inside another command.
fn stop_signals(handles_signals: bool) -> Result<StopSignals, StartError> {
    if handles_signals {
        StopSignals::install().map_err(StartError::Signals)
    } else {
        Ok(StopSignals::default())
    }
}

/// Starts replication through the object store, if it is enabled.
fn start_relay(machine: &mut Machine, broker: &Arc<Broker>, clock: SystemClock) -> Result<(), StartError> {
    if let Some(relay) = &mut machine.relay {
        relay.start(broker, clock).map_err(StartError::spawning("the relay threads"))?;
    }
    Ok(())
}

/// Reloads the security settings of a secured node, so that clients are not served with static settings that dynamic
/// ones have replaced.
fn apply_dynamic_security(security: &Arc<NodeSecurity>, broker: &Broker, runtime: &Runtime) {
    if security.current().is_secured {
        runtime.block_on(security.reload(&broker.layers()));
    }
}

/// Starts the log cleaner's threads. Also returns the metrics that those threads update.
fn start_cleaner(
    waker: CleanerWaker,
    broker: &Arc<Broker>,
    dirs: &Arc<LogDirs>,
    clock: SystemClock,
) -> Result<(CleanerThreads, Arc<CleanerMetrics>), StartError> {
    let metrics = Arc::new(CleanerMetrics::default());
    let threads = CleanerThreads::start(waker, broker.clone(), dirs.clone(), clock, metrics.clone())
        .map_err(StartError::spawning("the log cleaner threads"))?;
    Ok((threads, metrics))
}

/// Describes the node to its services: how they and their users reach the cluster, and who may log in to them.
/// `clients` has the node's listeners for clients, and `address` is that of the first.
fn service_context(
    config: &NodeConfig,
    is_single_node: bool,
    address: &str,
    clients: &[Bound],
    security: &Arc<NodeSecurity>,
    broker: &Arc<Broker>,
) -> Result<Context, StartError> {
    let listener_named = |name: &str| clients.iter().find(|bound| bound.context.name == name);
    let mut context = Context::new(address, &config.log_dirs.join(","), is_single_node);

    // A node without client listeners is only a controller, and has no broker.
    context.broker = (!clients.is_empty()).then_some(config.node_id);

    // The services' HTTP ports have the users and the certificate of the node.
    context.user_host = security.http_users(broker);
    context.users = context.user_host.clone().map(|users| users as _);
    context.https = security.https_settings();

    // `endpoint` returns the advertised host and port, of which only the host is needed.
    let https_listener = security.listeners_with_https_certificate().into_iter().find_map(listener_named);
    context.https_host = https_listener.map(|bound| bound.endpoint(&config.host_name).0);

    // In a secured cluster, the services connect as this node does to other brokers.
    if let Some(internal) = listener_named(&config.inter_broker_listener)
        && (context.users.is_some() || security.current().is_secured)
    {
        context.client = super::security::client_settings(config)?;
        context.client.insert("bootstrap.servers".to_owned(), address_of(internal));
    }

    // Users log in to the first SASL listener, if there is one. They bring their own credentials, so
    // `without_credentials` keeps only the address, the protocol and the trust settings.
    let protocol =
        |bound: &Bound| config.protocol_of(&bound.context.name).unwrap_or(SecurityProtocol::Plaintext);
    if let Some(bound) = clients.iter().find(|bound| protocol(bound).has_sasl()).or(clients.first()) {
        let mut settings = context.https.clone();
        settings.insert("bootstrap.servers".to_owned(), address_of(bound));
        settings.insert("security.protocol".to_owned(), protocol(bound).name().to_owned());
        context.user_client = crate::services::without_credentials(settings);
    }
    Ok(context)
}

/// Starts the balancer's thread on a broker, even if the balancer is disabled: a dynamic config may enable it later.
fn start_balancer(
    config: &NodeConfig,
    broker: &Arc<Broker>,
    context: &Context,
) -> Result<Option<BalancerThread>, StartError> {
    if context.broker.is_some() {
        return BalancerThread::start(broker, &context.client).map(Some);
    }
    if config.broker.ottla_balancer_enable {
        tracing::warn!("ottla.balancer.enable has no effect on a node that is not a broker");
    }
    Ok(None)
}

/// Starts the health checks, which also cover the services, and the upkeep of the process.
fn start_periodic_tasks(broker: &Arc<Broker>, context: &Context, runtime: &Runtime, clock: SystemClock) {
    broker.health().set_services(context.monitor.clone());
    runtime.spawn(super::health_sampler::run(broker.clone(), clock));
    runtime.spawn(super::housekeeping::run(broker.clone(), clock));
}

/// Starts the thread of the cluster mirrors, if the node is a broker.
fn start_mirrors(
    config: &NodeConfig,
    broker: &Arc<Broker>,
    dirs: &Arc<LogDirs>,
    security: Arc<NodeSecurity>,
    clock: SystemClock,
) -> Result<Option<MirrorThread>, StartError> {
    if !config.roles.broker {
        return Ok(None);
    }
    let listener = config.inter_broker_listener.clone();
    let mirrors = MirrorThread::start(broker.clone(), dirs.clone(), listener, security, clock);
    mirrors.map(Some).map_err(StartError::spawning("the mirror thread"))
}

/// Waits until the node has joined the cluster; for a broker, until it is registered and unfenced.
async fn until_served(served: oneshot::Receiver<()>, signals: &mut StopSignals) -> Result<(), StartError> {
    tokio::select! {
        served = served => {
            served.map_err(|_| StartError::Stopped)
        }
        () = signals.received() => Err(StartError::Interrupted),
    }
}

/// The state needed to serve connections.
struct Serving {
    service: Service,
    connections: Connections,
    /// The connections of controller listeners, which are counted separately against the same limits.
    controller_connections: Connections,
    ready: Arc<AtomicBool>,
}

impl Serving {
    /// Sets up the limits of connections and requests, which follow the broker's dynamic configs.
    fn new(
        broker: &Arc<Broker>,
        node: &NodeConfig,
        budget: Budget,
        clock: SystemClock,
        security: Arc<NodeSecurity>,
    ) -> Self {
        let config = broker.config();

        // The protected listener is exempt from the node's `max.connections`, so that clients cannot lock other
        // brokers out. That is the inter-broker listener, if the broker has others too.
        let protected = (node.broker_listeners().count() > 1).then(|| node.inter_broker_listener.clone());
        let limits = connection_limits(&config, &broker.layers(), protected.clone());
        let (connections, controller_connections) =
            (Connections::new(limits.clone()), Connections::new(limits));
        connections.set_descriptor_budget(budget.broker_connections);
        controller_connections.set_descriptor_budget(budget.controller_connections);

        let protected_listener = protected.clone();
        let all_connections = [connections.clone(), controller_connections.clone()];
        broker.on_configured(Box::new(move |config, layers| {
            let limits = connection_limits(config, layers, protected.clone());
            all_connections.iter().for_each(|connections| connections.set_limits(limits.clone()));
        }));

        // The broker is given what it cannot do itself: apply changed log levels, and query the space of a log
        // directory.
        broker.loggers().on_change(Box::new(logging::follow));
        broker.set_log_dir_facts_query(Box::new(log_dirs::facts));

        // A request's decoded lists may take only a fraction of the node's memory, because handling them takes many
        // times as much.
        if let Some(total) = crate::memory_limit::total() {
            broker
                .limit_decoded_requests((total / DECODED_REQUEST_DIVISOR).max(DECODED_REQUEST_MIN) as usize);
        }

        // A `queued.max.request.bytes` that is not positive means the default pool, not an unlimited one. Requests
        // that wait for the schema registry may take a quarter of the pool.
        let configured_memory =
            usize::try_from(config.queued_max_request_bytes).ok().filter(|bytes| *bytes > 0);
        let request_memory = configured_memory.unwrap_or(REQUEST_MEMORY);
        broker.schema_checks().set_request_memory(request_memory);
        let limits = Limits {
            request_max_bytes: usize::try_from(config.socket_request_max_bytes).unwrap_or(usize::MAX),
            max_idle_ms: config.connections_max_idle_ms,
            permits: Permits::new(request_memory),
        };

        let service = Service {
            broker: broker.clone(),
            limits,
            clock,
            security,
            protected_listener,
            closed: Arc::default(),
            client_sockets: Arc::default(),
        };
        Self { service, connections, controller_connections, ready: Arc::default() }
    }

    /// Begins to accept connections on these listeners.
    fn listen(&self, network: &NetworkThreads, bound: Vec<Bound>) {
        for listener in bound {
            let is_controller = listener.context.is_controller;
            let connections = if is_controller { &self.controller_connections } else { &self.connections };
            let spawner = network.spawner().clone();
            network.runtime().spawn(listeners::serve_all(
                listener,
                connections.clone(),
                self.service.clone(),
                spawner,
            ));
        }
    }

    /// Starts the thread that watches the log directories for stalled disks.
    fn start_watchdog(&self, dirs: &Arc<LogDirs>, runtime: &Runtime) -> std::io::Result<WorkerThread> {
        let Service { broker, clock, client_sockets, .. } = &self.service;
        let watchdog = Watchdog::new(broker.clone(), dirs, clock.now());
        watchdog::start(watchdog, client_sockets.clone(), runtime.handle().clone(), *clock)
    }

    /// Marks the node as ready, and starts the health and metrics endpoints. `settings` has the `ottla.http.` settings
    /// without that prefix. A configured address that cannot be bound is an error, but a taken default address is not.
    fn start_http(
        &self,
        runtime: &Runtime,
        mut settings: Properties,
        context: &Context,
        cleaner: Arc<CleanerMetrics>,
    ) -> Result<(), StartError> {
        self.ready.store(true, Ordering::Release);
        let observed = Observed {
            broker: self.service.broker.clone(),
            connections: self.connections.clone(),
            closed: self.service.closed.clone(),
            permits: self.service.limits.permits.clone(),
            ready: self.ready.clone(),
            cleaner,
            clock: self.service.clock,
            security: self.service.security.clone(),
            services: context.monitor.clone(),
            exporter: Arc::new(super::metrics::Exporter::new(
                settings.remove("metrics.compatibility").as_deref(),
                &context.client,
            )?),
        };

        let address = settings.remove("address");
        if let Some(name) = settings.keys().find(|name| !Access::is_setting(name)) {
            return Err(SettingsError::UnknownHttpSetting(name.clone()).into());
        }

        // On the default address, which is loopback, requests under other machines' host names are refused, to prevent
        // DNS rebinding.
        let access = context.access(security::Settings::new(settings), &ClientOptions::new("").into());
        let mut access = access
            .map_err(|source| SettingsError::Rejected {
                name: "ottla.http".to_owned(),
                source: source.into(),
            })?
            .local_names_only(address.is_none());

        match (access.listen(address.as_deref().unwrap_or(DEFAULT_HTTP_ADDRESS)), address) {
            (Ok(listener), _) => {
                let listener = tokio::net::TcpListener::from_std(listener)
                    .map_err(|error| StartError::Metrics(error.into()))?;
                runtime.spawn(http::serve(listener, observed, access));
            }
            (Err(source), Some(address)) => {
                return Err(StartError::HttpAddress { address, source });
            }
            (Err(_), None) => {
                tracing::info!(
                    "no metrics page: {DEFAULT_HTTP_ADDRESS} is taken; set ottla.http.address for another one"
                )
            }
        }
        Ok(())
    }
}

/// Returns the connection limits. `protected` is the inter-broker listener, if there are other listeners.
fn connection_limits(config: &BrokerConfig, layers: &Layers, protected: Option<String>) -> ConnectionLimits {
    let count = |limit: i32| usize::try_from(limit).unwrap_or(usize::MAX);
    // The value was validated before it took effect.
    let overrides = connection_overrides(&config.max_connections_per_ip_overrides).unwrap_or_default();
    let addresses = overrides.into_iter().filter_map(|(host, limit)| {
        let mut addresses = (host.as_str(), 0).to_socket_addrs().ok()?;
        Some((addresses.next()?.ip().to_canonical(), count(limit)))
    });
    let per_listener = layers.of_listeners("max.connections").into_iter();
    ConnectionLimits {
        max_connections: count(config.max_connections),
        per_listener: per_listener
            .map(|(name, limit)| (name, usize::try_from(limit).unwrap_or(usize::MAX)))
            .collect(),
        protected_listener: protected,
        max_connections_per_ip: count(config.max_connections_per_ip),
        per_ip_overrides: addresses.collect(),
    }
}

/// Returns `num.network.threads`, capped at the number of cores.
fn network_thread_count(config: &NodeConfig) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    usize::try_from(config.broker.num_network_threads).unwrap_or(1).clamp(1, cores)
}

fn address_of(bound: &Bound) -> String {
    let (host, port) = bound.endpoint("localhost");
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Returns the advertised endpoints of the broker's listeners, for its registration.
fn registered_listeners(config: &NodeConfig, bound: &[Bound]) -> Vec<RegisteredListener> {
    let security = |name: &str| {
        let listener = config.listeners.iter().find(|listener| listener.name == name);
        listener.map_or(0, |listener| listener.security_protocol as i16)
    };
    let listener = |bound: &Bound| {
        let (host, port) = bound.endpoint(&config.host_name);
        let security_protocol = security(&bound.context.name);
        RegisteredListener { name: bound.context.name.clone(), host, port, security_protocol }
    };
    bound.iter().filter(|bound| !bound.context.is_controller).map(listener).collect()
}
