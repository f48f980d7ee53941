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
use storage::disk::os::{limit_cold_reads, read_aside};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use transactions::TransactionCoordinator;

use super::Settings;
use super::balancer::BalancerThread;
use super::cleaner::{CleanerMetrics, CleanerThreads};
use super::coordinators::CoordinatorThread;
use super::host_environment::Machine;
use super::http::{self, Observed};
use super::listeners::{self, Bound, Service};
use super::log_dir_movers::MoverThreads;
use super::log_dirs::{self, Threads};
use super::logging;
use super::metadata::MetadataThread;
use super::mirrors::MirrorThread;
use super::network_threads::{NetworkThreads, aside};
use super::open_file_limit::Budget;
use super::relay::RelayThreads;
use super::schema_registry::RegistryClient;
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
const HTTP: &str = "127.0.0.1:9644";
/// The memory pool for large requests, shared by all connections, if `queued.max.request.bytes` sets no
/// limit.
const REQUEST_MEMORY: usize = 64 << 20;
/// The lists of a request may take this part of the node's memory, but at least the minimum. Handling a request can take 25
/// times as much.
const DECODED_REQUEST_DIVISOR: u64 = 256;
const DECODED_REQUEST_MIN: u64 = 4 << 20;
/// The timeout of a controlled shutdown.
const HAND_OVER: Duration = Duration::from_secs(30);

/// A running node.
pub struct Node {
    network: NetworkThreads,
    broker: Arc<Broker>,
    address: String,
    data: String,
    /// What its services use.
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
    hands_over: bool,
    signals: StopSignals,
}

impl Node {
    /// Starts a node, and returns once it serves requests.
    ///
    /// # Errors
    /// A message that gives the cause and the remedy.
    pub fn start(settings: Settings) -> Result<Self, StartError> {
        let clock = SystemClock::start();
        let config = settings.config;
        let budget = Budget::claim();
        let network = NetworkThreads::start(network_thread_count(&config))
            .map_err(StartError::spawning("the network threads"))?;
        let runtime = network.runtime();
        limit_cold_reads(usize::try_from(config.broker.num_io_threads).unwrap_or(1));
        read_aside(aside);
        let entered = runtime.enter();
        let security = runtime.block_on(NodeSecurity::load(&config, clock))?;
        let bound = listeners::bind_all(&config)?;
        let max_idle_ms = config.broker.connections_max_idle_ms;
        let mut machine =
            Machine::new(clock, network.spawner().clone(), max_idle_ms, budget.files, security.clone());
        machine.peer_sockets = listeners::socket_options(&config, "replica.socket.receive.buffer.bytes");
        let founding_note = if settings.by_itself {
            None
        } else {
            runtime.block_on(super::founding::check(&config, &machine))?
        };
        let node::Node { broker, dirs, metadata } =
            node::start(&config, registered(&config, &bound), &mut machine).map_err(StartError::Open)?;
        if let Some(note) = founding_note {
            broker.health().set_startup_note(note);
        }
        broker.access().set_host(security.clone());
        let registry = RegistryClient::new(&settings.registry);
        if let Some(registry) = &registry {
            broker.schema_checks().set_registry(Arc::new(registry.clone()));
        }
        if settings.by_itself {
            broker.wait_for_created_topics();
        }
        runtime.spawn(security.clone().watch(broker.clone()));
        let threads = StartError::spawning("the log directory threads");
        let movers = MoverThreads::start(&broker, clock).map_err(threads)?;
        let (serving, served) = oneshot::channel();
        let (syncs, parking) = (machine.syncs.clone(), &machine.parking);
        let metadata = MetadataThread::start(metadata, parking, clock, syncs, serving).map_err(threads)?;
        // Controller listeners accept connections first, because other nodes need the quorum to start.
        let (controllers, clients) = bound.into_iter().partition(|bound| bound.context.is_controller);
        let service = Serving::new(&broker, &config, clock, security.clone());
        service.connections.set_descriptor_budget(budget.broker_connections);
        service.of_controllers.set_descriptor_budget(budget.controller_connections);
        service.listen(&network, controllers);
        let watchdog = Watchdog::new(broker.clone(), &dirs, clock.now());
        let client_sockets = service.service.client_sockets.clone();
        let watchdog =
            watchdog::start(watchdog, client_sockets, runtime.handle().clone(), clock).map_err(threads)?;
        let mut signals = match settings.handles_signals {
            true => StopSignals::install().map_err(StartError::Signals)?,
            false => StopSignals::default(),
        };
        if let Some(relay) = &mut machine.relay {
            relay.start(&broker, clock).map_err(StartError::spawning("the relay threads"))?;
        }
        runtime.block_on(until_served(served, &mut signals))?;
        if security.current().is_secured {
            // Clients must not be served with static settings that dynamic ones have replaced.
            runtime.block_on(security.reload(&broker.layers()));
        }
        let cleaned = Arc::new(CleanerMetrics::default());
        let Machine { bell, groups, transactions, shares, mut remote, relay, shards, .. } = machine;
        let cleaner = CleanerThreads::start(bell, broker.clone(), dirs.clone(), clock, cleaned.clone())
            .map_err(StartError::spawning("the log cleaner threads"))?;
        let scrubber = ScrubberThread::start(broker.clone(), clock).map_err(threads)?;
        let address = clients.first().map_or_else(String::new, address_of);
        let mut for_services = Context::new(&address, &config.log_dirs.join(","), settings.by_itself);
        for_services.broker = (!clients.is_empty()).then_some(config.node_id);
        (for_services.user_host, for_services.https) =
            (security.http_users(&broker), security.https_settings());
        for_services.users = for_services.user_host.clone().map(|users| users as _);
        for_services.https_host = security.listeners_with_https_certificate().into_iter().find_map(|name| {
            Some(clients.iter().find(|bound| bound.context.name == name)?.endpoint(&config.host_name).0)
        });
        if let Some(internal) =
            clients.iter().find(|bound| bound.context.name == config.inter_broker_listener)
            && (for_services.users.is_some() || security.current().is_secured)
        {
            for_services.client = super::security::client_settings(&config)?;
            for_services.client.insert("bootstrap.servers".to_owned(), address_of(internal));
        }
        // Users log in to the first SASL listener, if there is one.
        let protocol =
            |bound: &Bound| config.protocol_of(&bound.context.name).unwrap_or(SecurityProtocol::Plaintext);
        if let Some(bound) = clients.iter().find(|bound| protocol(bound).has_sasl()).or(clients.first()) {
            let own = [
                ("bootstrap.servers", address_of(bound)),
                ("security.protocol", protocol(bound).name().to_owned()),
            ];
            let settings = for_services
                .https
                .clone()
                .into_iter()
                .chain(own.map(|(name, value)| (name.to_owned(), value)));
            for_services.user_client = crate::services::without_credentials(settings.collect());
        }
        if let Some(remote) = &mut remote {
            remote.start(&broker, clock, &for_services.client).map_err(StartError::TieredStorage)?;
        }
        let balancer = match for_services.broker {
            Some(_) => Some(BalancerThread::start(&broker, &for_services.client)?),
            None if config.broker.ottla_balancer_enable => {
                tracing::warn!("ottla.balancer.enable has no effect on a node that is not a broker");
                None
            }
            None => None,
        };
        broker.health().set_services(for_services.monitor.clone());
        runtime.spawn(super::health_sampler::run(broker.clone(), clock));
        runtime.spawn(super::housekeeping::run(broker.clone(), clock));
        service.observe(runtime, settings.http, &for_services, cleaned)?;
        service.listen(&network, clients);
        let start_mirrors = || {
            MirrorThread::start(
                broker.clone(),
                dirs.clone(),
                config.inter_broker_listener.clone(),
                security,
                clock,
            )
        };
        let mirrors = config
            .roles
            .broker
            .then(start_mirrors)
            .transpose()
            .map_err(StartError::spawning("the mirror thread"))?;
        drop(entered);
        let data = config.log_dirs.join(", ");
        tracing::info!(node = %config.node_id, %address, cluster = dirs.cluster_id(), "serving");
        let hands_over = config.broker.controlled_shutdown_enable;
        let ready = service.ready;
        Ok(Self {
            network,
            address,
            data,
            for_services,
            broker,
            registry,
            ready,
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
            hands_over,
            signals,
        })
    }

    /// Returns the `host:port` of the first listener.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the context for its services.
    pub fn context(&self) -> Context {
        self.for_services.clone()
    }

    /// Returns where it publishes the addresses of the services.
    pub fn service_urls(&self) -> &ServiceUrls {
        self.broker.service_urls()
    }

    /// Returns what handles its requests.
    pub fn broker(&self) -> &Broker {
        &self.broker
    }

    /// Returns its client of the schema registry, if it has or expects a registry.
    pub(super) fn registry(&self) -> Option<&RegistryClient> {
        self.registry.as_ref()
    }

    /// Its log directories.
    pub fn data(&self) -> &str {
        &self.data
    }

    /// Serves until SIGTERM or SIGINT, then stops cleanly.
    pub fn run_until_told(mut self, services: crate::services::Services) {
        systemd::notify("READY=1");
        self.network.runtime().block_on(self.signals.received());
        systemd::notify("STOPPING=1");
        drop(services);
        self.stop();
    }

    /// Shuts down gracefully: moves leadership (controlled shutdown), closes connections, closes the logs and
    /// writes the clean shutdown markers.
    pub fn stop(self) {
        drop(self.broker);
        self.ready.store(false, Ordering::Release);
        self.balancer.into_iter().for_each(BalancerThread::stop);
        self.mirrors.into_iter().for_each(MirrorThread::stop);
        if self.hands_over {
            self.metadata.hand_over(HAND_OVER);
        }
        self.watchdog.stop();
        // This closes listeners and connections. Operations that they have already queued still complete.
        self.network.stop(Duration::from_secs(5));
        self.remote.into_iter().for_each(RemoteThreads::stop);
        if let Some(relay) = self.relay {
            relay.stop();
        }
        self.cleaner.stop();
        self.movers.stop();
        self.scrubber.stop();
        let stopped = self.metadata.stop();
        self.shares.into_iter().for_each(ShareThreads::stop);
        self.transactions.into_iter().for_each(CoordinatorThread::stop);
        self.groups.into_iter().for_each(CoordinatorThread::stop);
        let released = stopped.replica_manager.map(broker::replica_manager::ReplicaManager::release_all);
        // A parked replica needs its shard until then.
        let logs = released.into_iter().flatten().collect();
        for shards in self.shards {
            shards.stop();
        }
        // The only other reference belonged to the metadata thread, which has exited.
        if let Ok(dirs) = Arc::try_unwrap(self.dirs) {
            // Log directory failures were logged where they occurred.
            let _ = dirs.close(&Threads, logs, stopped.epoch, self.clock.now());
        }
        tracing::info!("stopped");
    }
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
    of_controllers: Connections,
    ready: Arc<AtomicBool>,
}

impl Serving {
    fn new(broker: &Arc<Broker>, node: &NodeConfig, clock: SystemClock, security: Arc<NodeSecurity>) -> Self {
        let config = broker.config();
        let protected = (node.broker_listeners().count() > 1).then(|| node.inter_broker_listener.clone());
        let limits = connection_limits(&config, &broker.layers(), protected.clone());
        let (connections, of_controllers) = (Connections::new(limits.clone()), Connections::new(limits));
        let protected_listener = protected.clone();
        let followed = [connections.clone(), of_controllers.clone()];
        broker.on_configured(Box::new(move |config, layers| {
            let limits = connection_limits(config, layers, protected.clone());
            followed.iter().for_each(|connections| connections.set_limits(limits.clone()));
        }));
        broker.loggers().on_change(Box::new(logging::follow));
        broker.ask_about_log_dirs(Box::new(log_dirs::facts));
        if let Some(total) = crate::memory_limit::total() {
            broker
                .limit_decoded_requests((total / DECODED_REQUEST_DIVISOR).max(DECODED_REQUEST_MIN) as usize);
        }
        let budget = usize::try_from(config.queued_max_request_bytes).ok().filter(|budget| *budget > 0);
        let request_memory = budget.unwrap_or(REQUEST_MEMORY);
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
        Self { service, connections, of_controllers, ready: Arc::default() }
    }

    fn listen(&self, network: &NetworkThreads, bound: Vec<Bound>) {
        for listener in bound {
            let is_controller = listener.context.is_controller;
            let connections = if is_controller { &self.of_controllers } else { &self.connections };
            let spawner = network.spawner().clone();
            network.runtime().spawn(listeners::serve_all(
                listener,
                connections.clone(),
                self.service.clone(),
                spawner,
            ));
        }
    }

    /// Starts the health and metrics endpoints.
    fn observe(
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
        let access = context.access(security::Settings::new(settings), &ClientOptions::new("").into());
        let mut access = access
            .map_err(|source| SettingsError::Rejected {
                name: "ottla.http".to_owned(),
                source: source.into(),
            })?
            .local_names_only(address.is_none());
        match (access.listen(address.as_deref().unwrap_or(HTTP)), address) {
            (Ok(listener), _) => {
                let listener = tokio::net::TcpListener::from_std(listener)
                    .map_err(|error| StartError::Metrics(error.into()))?;
                runtime.spawn(http::serve(listener, observed, access));
            }
            (Err(source), Some(address)) => {
                return Err(StartError::HttpAddress { address, source });
            }
            (Err(_), None) => {
                tracing::info!("no metrics page: {HTTP} is taken; set ottla.http.address for another one")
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
            .map(|(name, most)| (name, usize::try_from(most).unwrap_or(usize::MAX)))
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
fn registered(config: &NodeConfig, bound: &[Bound]) -> Vec<RegisteredListener> {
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
