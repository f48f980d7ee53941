//! The runtime of a node: configuration, threads, startup and shutdown.
//!
//! ```text
//!  configuration ─► sockets bound ─► directories locked, formatted, logs opened ─► shards, controller
//!                ─► registered and unfenced ─► serving ─► SIGTERM ─► sockets closed ─► logs closed ─► marked as clean
//! ```
//! Invariants: a failed startup changes nothing on disk except for formatting, the clean shutdown marker and crash
//! recovery. A graceful shutdown writes the clean shutdown marker in every log directory.
//!
//! This file turns arguments into [`Settings`]. Read `startup_shutdown` next, then `host_environment`, which gives the
//! deterministic core its threads, disks and sockets, and `listeners`. Most other modules run one kind of background
//! thread.

mod backup_age;
mod balancer;
mod cleaner;
mod closed_connections;
mod connection_admission;
mod coordinators;
mod fetchers;
pub mod founding;
mod health_sampler;
mod host_environment;
mod housekeeping;
mod http;
mod inline_worker;
mod listeners;
mod log_dir_movers;
mod log_dirs;
pub mod logging;
mod metadata;
mod metrics;
mod mirrors;
mod network_threads;
pub mod open_file_limit;
mod parent;
mod relay;
mod remover;
mod saved_ends;
mod schema_registry;
mod scrubber;
mod security;
mod shards;
mod share_groups;
mod signals;
mod start_check;
mod startup_shutdown;
mod systemd;
mod thread_wakers;
mod tiered_storage;
mod watchdog;
mod worker_thread;
mod write_back;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;

use base::config::{NodeConfig, Properties, properties, unbuilt_security};
use commands::cluster::Services as _;

use crate::arguments::ServerArguments;
use crate::environment::{self, Deployment};
use crate::error::{CommandError, SettingsError};
use crate::services::{Plan, Services, take_prefixed};
pub use parent::Parent;
use schema_registry::RegistrySettings;
pub use signals::{StopSignals, terminate_on_hangup};
pub use start_check::review;
pub use startup_shutdown::Node;
pub use systemd::NOTIFY_SOCKET;

/// The settings with which a node starts.
pub struct Settings {
    /// The validated configuration.
    pub config: NodeConfig,
    /// Whether no role was configured, so that the node forms a single-node cluster.
    pub is_single_node: bool,
    /// The `ottla.http.*` settings of `/metrics` and `/healthz`, without that prefix.
    pub http: Properties,
    /// The services that run beside the node.
    pub services: Plan,
    /// The schema registry that validates records.
    pub registry: RegistrySettings,
    /// False if the node runs inside another command, and [`Node::run_until_stopped`] is not called.
    pub handles_signals: bool,
}

/// Runs a node until it receives a shutdown signal.
pub fn run(arguments: &ServerArguments, parent: Option<Parent>) -> ExitCode {
    logging::start();
    // Plain `ottla` shares its terminal with the user's next commands.
    if arguments.is_unconfigured() && std::env::var_os("OTTLA_LOG").is_none() {
        logging::set_filter("warn".to_owned());
    }
    crate::exit_code(serve(arguments, parent))
}

fn serve(arguments: &ServerArguments, parent: Option<Parent>) -> Result<(), CommandError> {
    let mut settings = Settings::of(arguments)?;
    settings.registry.expects_default = parent.is_some() && Parent::HAS_REGISTRY;
    let prints_welcome = settings.is_single_node;
    let node_id = settings.config.node_id;
    let (node, services) = start_with_services(settings)?;

    if let Some(parent) = parent {
        parent.publish_services(&node);
    }

    // Scripts that were written for Kafka's images wait for a line in the log, and may expect topics.
    if arguments.logs_like_kafka() {
        environment::log_started(node_id);
    }
    if arguments.reads_environment() {
        environment::create_topics(node.address());
    }
    if prints_welcome {
        print!("{}", welcome(&node));
    }
    services.print_addresses();
    node.run_until_stopped(services);
    Ok(())
}

/// Starts a node and its services, which must be dropped before the node is stopped.
///
/// # Errors
/// The node or a service failed to start.
pub fn start_with_services(mut settings: Settings) -> Result<(Node, Services), CommandError> {
    let plan = std::mem::take(&mut settings.services);
    settings.registry.expects_default |= plan.has_registry();
    let open_host = open_host(&settings.config);

    let node = Node::start(settings)?;
    if let Some(host) = open_host {
        plan.warn_of_open_broker(&host, &node.context());
    }

    match Services::start(plan, node.context()) {
        Ok(services) => {
            node.service_urls().publish(services.urls());
            if let (Some(registry), Some(url)) = (node.registry(), services.context.url("registry")) {
                registry.set_default(&url);
            }
            Ok((node, services))
        }
        Err(error) => {
            node.stop();
            Err(error.into())
        }
    }
}

/// Returns the host of a broker listener that other machines can reach.
fn open_host(config: &NodeConfig) -> Option<String> {
    let is_loopback = |host: &str| {
        host == "localhost" || host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback())
    };
    let mut hosts = config.broker_listeners().map(|listener| listener.host.as_deref().unwrap_or("0.0.0.0"));
    hosts.find(|host| !is_loopback(host)).map(str::to_owned)
}

impl Settings {
    /// Returns the configuration from the file or the environment, with the overrides, before it is validated.
    ///
    /// # Errors
    /// A file, a variable or an override cannot be read.
    pub fn configured(arguments: &ServerArguments) -> Result<Deployment, SettingsError> {
        let mut given = match &arguments.file {
            None => Properties::new(),
            Some(file) => read(Path::new(file))?,
        };
        for argument in &arguments.overrides {
            let (name, value) = properties::parse_override(argument)?;
            given.insert(name, value);
        }
        if let Some(directory) = &arguments.data_dir {
            given.insert("log.dirs".to_owned(), directory.clone());
        }

        let mut deployment = if arguments.reads_environment() {
            Deployment::load(given)?
        } else {
            Deployment::without_environment(given)
        };

        if let Some(address) = &arguments.listen {
            if has_own_listeners(&deployment.properties) {
                return Err(SettingsError::ListenWithListeners);
            }
            deployment.properties.insert("listeners".to_owned(), format!("PLAINTEXT://{address}"));
        }
        Ok(deployment)
    }

    /// Loads the settings that the arguments specify. Formats new log directories that the environment
    /// configures.
    ///
    /// # Errors
    /// A message that names the invalid setting and its value.
    pub fn of(arguments: &ServerArguments) -> Result<Self, SettingsError> {
        let deployment = Self::configured(arguments)?;
        let mut given =
            ::security::config_providers::resolve_file(&deployment.properties, net::system::SYSTEM)
                .map_err(SettingsError::Provider)?;
        environment::zookeeper::refuse_cluster(&given)?;

        let is_plain = arguments.file.is_none() && (arguments.listen.is_some() || !has_own_listeners(&given));
        let mut services = Plan::take(&mut given, is_plain)?;
        services.addresses.host.clone_from(&arguments.services_host);

        let is_single_node = !given.contains_key("process.roles");
        let (given, replaced) = NodeConfig::complete(given);
        replaced.iter().for_each(|sentence| tracing::warn!("{sentence}"));
        let settings = Self { services, ..Self::parse(given, &deployment.explicit, is_single_node)? };
        deployment.prepare_storage(&settings.config)?;
        Ok(settings)
    }

    /// Validates properties. `set` holds the keys that the user set; only those get a "no effect" warning.
    ///
    /// # Errors
    /// A message that names the invalid setting and its value.
    pub fn parse(
        given: Properties,
        set: &BTreeSet<String>,
        is_single_node: bool,
    ) -> Result<Self, SettingsError> {
        let mut settings = Self::validate(given, is_single_node)?;
        let config = &mut settings.config;
        if config.needs_host_name()
            && let Some(name) = listeners::host_name()
        {
            config.host_name = name;
        }

        if let Some(sentence) = unbuilt_security(config).into_iter().next() {
            return Err(SettingsError::NotBuilt(sentence));
        }
        for warning in config.warnings() {
            tracing::warn!("{warning}");
        }
        let prefix = &config.broker.remote_log_storage_manager_impl_prefix;
        if !config.broker.remote_log_storage_system_enable
            && config.layers.static_broker.keys().any(|name| name.starts_with(prefix))
        {
            tracing::warn!("{prefix}* has no effect without remote.log.storage.system.enable=true");
        }

        warn_of_configs_without_effect(config, set);
        Ok(settings)
    }

    /// Checks each value, and the rules between them.
    fn validate(mut given: Properties, is_single_node: bool) -> Result<Self, SettingsError> {
        let http = take_prefixed(&mut given, "ottla.http.");
        let registry = RegistrySettings::take(&mut given);
        balancer::configure(&given)?;
        let config = NodeConfig::parse(given)?;
        Ok(Self { config, is_single_node, http, services: Plan::default(), registry, handles_signals: true })
    }
}

/// Logs the configs that the user has `set` and that Ottla accepts without acting on them.
fn warn_of_configs_without_effect(config: &NodeConfig, set: &BTreeSet<String>) {
    let mut not_implemented = Vec::new();
    for name in config.set_without_effect().into_iter().filter(|name| set.contains(*name)) {
        match base::config::BROKER.get(name).and_then(|definition| definition.not_applicable()) {
            Some(reason) => tracing::info!("{name} has no effect: {reason}"),
            None => not_implemented.push(name),
        }
    }

    if !not_implemented.is_empty() {
        tracing::warn!(
            configs = not_implemented.join(", "),
            "these configs are accepted and have no effect yet"
        );
    }
}

fn has_own_listeners(properties: &Properties) -> bool {
    properties.contains_key("listeners") || properties.contains_key("process.roles")
}

/// Reads a properties file.
pub fn read(path: &Path) -> Result<Properties, SettingsError> {
    let file = std::fs::read(path)
        .map_err(|source| SettingsError::UnreadableFile { path: path.to_owned(), source })?;
    properties::read(&file).map_err(|source| SettingsError::InvalidFile { path: path.to_owned(), source })
}

fn welcome(node: &Node) -> String {
    let address = node.address();
    let flag = if address == "127.0.0.1:9092" { String::new() } else { format!(" -b {address}") };
    format!(
        "Ottla {version}, Apache Kafka in one binary, on {address}; data in {data}

  ottla topic create hello --partitions 3{flag}
  ottla produce hello 'my first record'{flag}
  ottla consume hello{flag}
",
        version = env!("CARGO_PKG_VERSION"),
        data = node.data(),
    )
}
