//! The schema registry, Connect, SQL, the REST proxy and the console beside a node or a cluster, each in a supervised
//! child process.
//!
//! Invariant: services use the broker as any client does, and stop before it.
//!
//! Without the feature `services` there are none, and their settings are errors.

#![cfg_attr(not(feature = "services"), expect(dead_code, reason = "the services use these helpers"))]

#[cfg(feature = "services")]
mod connect;
mod memory;
pub mod monitor;
mod process;
#[cfg(feature = "services")]
mod registry;
#[cfg(feature = "services")]
mod routes;
#[cfg(feature = "services")]
mod sql;
#[cfg(feature = "services")]
pub mod standalone;
#[cfg(feature = "services")]
pub mod web;

use std::net::{IpAddr, SocketAddr, TcpListener, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;

use base::config::Properties;
use base::ids::NodeId;
use client::{ClientOptions, Secured};
use http_server::{Access, Settings, Url, Users};
use serde::{Deserialize, Serialize};
use service_runtime::supervisor::{Service, Supervisor};

use crate::environment::storage::check_writable;
use crate::error::{ServiceError, SettingsError};
use monitor::Monitor;
use process::{ChildProcess, Limits};
pub use process::{ThreadEvent, UserHost, lock_directory, run_child};

/// A service that can be named in `ottla.services`.
pub struct Kind {
    name: &'static str,
    title: &'static str,
    port: u16,
    /// The prefix of the settings of the service's Kafka clients.
    client_prefix: &'static str,
    /// Returns the settings of the service's listeners.
    access: fn(&Properties) -> Result<Settings, ServiceError>,
    /// Whether the service logs in to Kafka with the credentials of its users, so that the node need not check them.
    acts_as_user: bool,
    /// The service's share of the memory of all services, relative to the others. A service may use more while the
    /// others use less.
    memory_weight: u64,
    /// Returns the only paths that the service's process may change, or `None` if it may change all.
    #[cfg_attr(
        all(feature = "services", not(target_os = "linux")),
        expect(dead_code, reason = "it needs Landlock")
    )]
    writable: fn(&Context, &Properties) -> Option<Vec<PathBuf>>,
    build: Build,
}

impl Kind {
    /// Adds the service's title to an error.
    fn failure(&self, error: impl Into<ServiceError>) -> ServiceError {
        ServiceError::Named { title: self.title, source: Box::new(error.into()) }
    }
}

/// Checks a service's properties and builds the service, without contacting the cluster.
type Build = fn(&Context, Properties, Access) -> Result<Box<dyn Service>, ServiceError>;

/// All services in the order in which they start. Each may use those before it.
#[cfg(feature = "services")]
const KINDS: [&Kind; 5] = [&registry::KIND, &connect::KIND, &sql::KIND, &web::PROXY, &web::CONSOLE];
#[cfg(not(feature = "services"))]
const KINDS: [&Kind; 0] = [];

/// The number of services in this build.
pub const SERVICE_COUNT: u16 = KINDS.len() as u16;

/// Where the services listen whose `listeners` are not set.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct DefaultAddresses {
    /// The host to listen on in place of 127.0.0.1.
    pub host: Option<String>,
    /// The first of [`SERVICE_COUNT`] consecutive ports, in place of the usual ones.
    pub first_port: Option<u16>,
}

impl DefaultAddresses {
    fn with_port(&self, port: u16) -> String {
        format!("{}:{port}", self.host.as_deref().unwrap_or("127.0.0.1"))
    }

    /// Returns the default `HOST:PORT` of a service.
    fn of(&self, kind: &Kind) -> String {
        let index = KINDS.iter().position(|other| other.name == kind.name).expect("it is a service");
        self.with_port(self.first_port.map_or(kind.port, |first| first.saturating_add(index as u16)))
    }
}

/// Which services run, and their settings: `ottla.services` and `ottla.SERVICE.NAME`.
#[derive(Default)]
pub struct Plan {
    services: Vec<(&'static Kind, Properties)>,
    limits: Limits,
    /// Whether SQL opens a PostgreSQL port that no setting names.
    opens_postgres: bool,
    /// Whether Connect forgets its connectors when it stops, unless it already has stored ones.
    pub transient_connectors: bool,
    pub addresses: DefaultAddresses,
}

impl Plan {
    /// Removes the settings of services from those of a node. With `all_by_default`, every service runs unless
    /// `ottla.services` is set, and SQL opens its PostgreSQL port without a setting.
    ///
    /// # Errors
    /// An unknown service, or one that this build lacks.
    pub fn take(properties: &mut Properties, all_by_default: bool) -> Result<Self, SettingsError> {
        #[cfg(not(feature = "services"))]
        crate::without_services::refuse_settings(properties)?;
        let enabled = properties
            .remove("ottla.services")
            .unwrap_or_else(|| if all_by_default { "all" } else { "" }.to_owned())
            .to_lowercase();
        let enabled: Vec<_> =
            enabled.split(',').map(str::trim).filter(|name| !["", "none"].contains(name)).collect();
        let is_known = |name: &str| name == "all" || KINDS.iter().any(|kind| kind.name == name);
        if let Some(name) = enabled.iter().find(|name| !is_known(name)) {
            return Err(SettingsError::UnknownService((*name).to_owned()));
        }

        let mut plan = Self {
            limits: Limits::parse(take_prefixed(properties, Limits::PREFIX))?,
            opens_postgres: all_by_default,
            ..Self::default()
        };
        for kind in KINDS {
            let prefix = format!("ottla.{}.", kind.name);
            let service_properties = take_prefixed(properties, &prefix);
            if enabled.contains(&kind.name) || enabled.contains(&"all") {
                plan.services.push((kind, service_properties));
            } else if !service_properties.is_empty() {
                tracing::warn!("{prefix}* has no effect: ottla.services does not name {}", kind.name);
            }
        }
        Ok(plan)
    }

    /// Whether the schema registry runs.
    pub fn has_registry(&self) -> bool {
        self.services.iter().any(|(kind, _)| kind.name == "registry")
    }

    /// Warns if clients of the broker at this address can create connectors, by writing to the topic of their configs.
    pub(crate) fn warn_of_open_broker(&self, host: &str, context: &Context) {
        let has_connect = self.services.iter().any(|(kind, _)| kind.name == "connect");
        // With `--services-host`, `Services::start` gives a warning of its own.
        if has_connect && context.users.is_none() && self.addresses.host.is_none() {
            tracing::warn!(
                "the broker listens on {host}: without a login, any client can start a connector that reads and writes this node's files"
            );
        }
    }

    /// Enables Connect with these additional settings.
    #[cfg(feature = "services")]
    pub fn add_connect(&mut self, properties: Properties) {
        match self.services.iter_mut().find(|(kind, _)| kind.name == connect::KIND.name) {
            Some((_, existing)) => existing.extend(properties),
            None => self.services.push((&connect::KIND, properties)),
        }
    }
}

/// Removes the properties that have this prefix, and returns them without it.
pub fn take_prefixed(properties: &mut Properties, prefix: &str) -> Properties {
    let taken = properties.extract_if(.., |name, _| name.starts_with(prefix));
    taken.map(|(name, value)| (name[prefix.len()..].to_owned(), value)).collect()
}

/// Whether a service can run without giving its users another principal's permissions. A service whose `own` settings
/// have `login` or `security.protocol` is left to decide that itself.
fn can_identify_users(context: &Context, own: &Properties) -> bool {
    let protocol = context.user_client.get("security.protocol").map_or("PLAINTEXT", |name| name.trim());
    ["login", "security.protocol", "client.security.protocol"].iter().any(|name| own.contains_key(*name))
        || protocol.to_uppercase().starts_with("SASL_")
        || (protocol.eq_ignore_ascii_case("PLAINTEXT") && context.users.is_none())
}

/// The listener settings of services that use Confluent's names.
fn confluent_access(properties: &Properties) -> Result<Settings, ServiceError> {
    let mut settings = Settings::new(properties.clone());
    settings.retain(Access::is_setting);
    Ok(settings)
}

/// A service's addresses.
#[derive(Clone, Serialize, Deserialize)]
struct Bound {
    name: String,
    title: String,
    scheme: String,
    address: SocketAddr,
    /// The host by which an HTTPS listener is reached, because its certificate may lack `address`.
    host: Option<String>,
    /// The URL for other services, with their password, if `address` needs TLS or a login.
    private: Option<String>,
}

/// The node or cluster beside which services run. The process of a service gets a copy.
#[derive(Clone, Serialize, Deserialize)]
pub struct Context {
    /// The Kafka client settings that every service starts from.
    pub client: Properties,
    /// The Kafka client settings for a user, without any credentials.
    pub user_client: Properties,
    /// The users of a secured cluster. Their logins and ACLs apply to every service.
    #[serde(skip)]
    pub users: Option<Arc<dyn Users>>,
    /// The same users, if they are those of the node in this process.
    #[serde(skip)]
    pub user_host: Option<Arc<dyn UserHost>>,
    /// The default `ssl.*` settings of HTTPS listeners.
    pub https: Properties,
    /// The advertised host that the certificate of `https` names.
    pub https_host: Option<String>,
    /// The broker in this process.
    #[serde(skip)]
    pub broker: Option<NodeId>,
    /// The processes of the services.
    #[serde(skip)]
    pub monitor: Arc<Monitor>,
    /// Connect's files are in this directory, and SQL's state beside it.
    data: PathBuf,
    /// Whether these are the only services of the cluster.
    is_only: bool,
    transient_connectors: bool,
    opens_postgres: bool,
    addresses: DefaultAddresses,
    /// Whether other services or this process send requests to the services.
    has_companions: bool,
    bound: Vec<Bound>,
    /// A message for each service whose default port was taken.
    #[serde(skip)]
    displaced: Vec<String>,
    /// The node's command line, which names its configuration files.
    arguments: Vec<std::ffi::OsString>,
}

impl Context {
    /// Creates the context of a cluster without security. `data` is a list of log directories, of which the first
    /// counts.
    pub fn new(bootstrap_servers: &str, data: &str, is_only: bool) -> Self {
        Self {
            client: [("bootstrap.servers".to_owned(), bootstrap_servers.to_owned())].into(),
            user_client: [("bootstrap.servers".to_owned(), bootstrap_servers.to_owned())].into(),
            data: data.split(',').next().unwrap_or(data).trim_end_matches('/').into(),
            users: None,
            user_host: None,
            https: Properties::new(),
            https_host: None,
            broker: None,
            monitor: Arc::default(),
            is_only,
            transient_connectors: false,
            opens_postgres: false,
            addresses: DefaultAddresses::default(),
            has_companions: true,
            bound: Vec::new(),
            displaced: Vec::new(),
            arguments: std::env::args_os().collect(),
        }
    }

    /// The default state directory of SQL: beside the log directory, or inside it if that is the root of the only writable volume.
    fn sql_state(&self) -> PathBuf {
        let beside = PathBuf::from(format!("{}-sql", self.data.display()));
        // Apache Kafka and earlier releases refuse to start with any other folder that is not a partition.
        let inside = self.data.join(storage::log_dir::REMOTE_INDEX_CACHE).join("ottla-sql");
        let temporary =
            || std::env::temp_dir().join(format!("ottla-sql-{}", rustix::process::getuid().as_raw()));
        [beside, inside].into_iter().find(|path| check_writable(path).is_ok()).unwrap_or_else(temporary)
    }

    fn bound(&self, name: &str) -> Option<&Bound> {
        self.bound.iter().find(|bound| bound.name == name)
    }

    /// Returns a message for each service whose default port was taken.
    pub fn displaced(&self) -> &[String] {
        &self.displaced
    }

    /// The URL at which this process and the other services reach a service. It may contain a password.
    pub fn url(&self, name: &str) -> Option<String> {
        self.bound(name)?.private.clone().or_else(|| self.public_url(name))
    }

    /// The URL at which users of this machine reach a service.
    pub fn public_url(&self, name: &str) -> Option<String> {
        let Bound { scheme, address, host, .. } = self.bound(name)?;
        let port = address.port();
        Some(match host {
            Some(host) if host.contains(':') => format!("{scheme}://[{host}]:{port}"),
            Some(host) => format!("{scheme}://{host}:{port}"),
            None if address.ip().is_unspecified() => format!("{scheme}://127.0.0.1:{port}"),
            None => format!("{scheme}://{address}"),
        })
    }

    /// Returns the rules of a listener. The node's certificate applies unless the settings name another.
    pub fn access(&self, mut settings: Settings, client: &Secured) -> security::Result<Access> {
        if !settings.properties().keys().any(|name| name.starts_with("ssl.keystore.")) {
            settings =
                Settings::new(self.https.clone().into_iter().chain(settings.properties().clone()).collect());
        }
        Access::load(&settings, self.users.clone(), client)
    }

    /// Returns the access rules of a service's listeners, before any is bound.
    fn rules(&self, kind: &Kind, properties: &Properties) -> Result<Access, ServiceError> {
        let mut properties = properties.clone();
        let is_default = properties.remove("listeners").is_none() && self.addresses.host.is_none();
        let client = take_client(self, &mut properties.clone(), kind.client_prefix)?;

        let rules = Self { users: self.users.clone().filter(|_| !kind.acts_as_user), ..self.clone() };
        let access = rules.access((kind.access)(&properties)?, &client)?;
        Ok(access.local_names_only(is_default))
    }

    /// Builds a service whose listeners are bound. The settings of the listeners are removed, except those that its
    /// Kafka clients read too.
    fn build(
        &self,
        kind: &Kind,
        mut properties: Properties,
        access: Access,
    ) -> Result<Box<dyn Service>, ServiceError> {
        let is_for_clients = |name: &str| {
            kind.client_prefix.is_empty() && name.starts_with("ssl.") && !name.starts_with("ssl.client.auth")
        };
        properties
            .retain(|name, _| name != "listeners" && (!Access::is_setting(name) || is_for_clients(name)));
        (kind.build)(self, properties, access)
    }

    /// Binds a service's ports and builds it. A default port that is taken is replaced by a free one.
    fn prepare(
        &mut self,
        kind: &'static Kind,
        properties: Properties,
    ) -> Result<(TcpListener, Box<dyn Service>), ServiceError> {
        let configured = properties.get("listeners").map(String::as_str);
        let mut access = self.rules(kind, &properties).map_err(|error| kind.failure(error))?;

        let listener = match access.listen(configured.unwrap_or(&self.addresses.of(kind))) {
            Err(error @ security::Error::Unavailable(_)) if configured.is_none() => {
                let message = format!("{} uses another port: {error}", kind.title);
                tracing::warn!("{message}");
                self.displaced.push(message);
                access.listen(&self.addresses.with_port(0))
            }
            bound => bound,
        };
        let listener = listener.map_err(|error| kind.failure(error))?;

        // Companions are other services, or this process, that send requests to the service. If the service needs TLS
        // or a login, they get a loopback listener of their own. A service that `acts_as_user` logs in to Kafka with
        // its users' credentials, and gets none.
        let private = if self.has_companions && !kind.acts_as_user {
            access.listen_privately().map_err(|error| kind.failure(error))?
        } else {
            None
        };

        let address = listener.local_addr().map_err(|error| kind.failure(error))?;

        // `host` is the name under which an HTTPS listener is reached. The node's advertised host fits only the node's
        // own certificate. The `kafkastore.` settings are those of the registry's Kafka client, not of its listener.
        let has_own_key =
            properties.keys().any(|name| name.contains("ssl.keystore.") && !name.starts_with("kafkastore."));
        let host = configured.filter(|_| access.scheme() == "https").and_then(|listeners| {
            https_host(listeners, address.ip(), self.https_host.as_deref().filter(|_| !has_own_key))
        });
        let [name, title, scheme] = [kind.name, kind.title, access.scheme()].map(str::to_owned);
        self.bound.push(Bound { name, title, scheme, address, host, private });

        // SQL may also have a port for the PostgreSQL protocol.
        #[cfg(feature = "analytics")]
        if kind.name == sql::KIND.name {
            access = sql::bind_postgres(self, &properties, access).map_err(|error| kind.failure(error))?;
        }
        Ok((listener, self.build(kind, properties, access).map_err(|error| kind.failure(error))?))
    }
}

/// Returns the host name in the first of `listeners`, or else the node's advertised host if that leads to `bound`.
fn https_host(listeners: &str, bound: IpAddr, advertised: Option<&str>) -> Option<String> {
    let first = listeners.split(',').map(str::trim).find(|url| !url.is_empty())?;
    let leads_here = |host: &&str| {
        bound.is_unspecified()
            || (*host, 0)
                .to_socket_addrs()
                .is_ok_and(|mut addresses| addresses.any(|address| address.ip() == bound))
    };
    let named = Url::parse(first).ok().and_then(|url| url.domain().map(str::to_owned));
    named.or_else(|| advertised.filter(leads_here).map(str::to_owned))
}

/// Running services. Dropping them stops them.
pub struct Services {
    /// The addresses of the services, and the cluster that they use.
    pub context: Context,
    supervisors: Vec<Supervisor>,
}

impl Services {
    /// Binds the ports of the planned services. Each starts on first use, or at once if it has stored work.
    ///
    /// # Errors
    /// An invalid setting, or a configured address that cannot be bound.
    pub fn start(plan: Plan, context: Context) -> Result<Self, ServiceError> {
        let mut services = Self {
            context: Context {
                transient_connectors: plan.transient_connectors,
                opens_postgres: plan.opens_postgres,
                addresses: plan.addresses,
                ..context
            },
            supervisors: Vec::new(),
        };

        if let Some(host) = &services.context.addresses.host {
            if plan.services.is_empty() {
                tracing::warn!("--services-host has no effect: no service runs here");
            } else if services.context.users.is_none() {
                tracing::warn!(
                    "the services listen on {host}: without a login, any client can read and write this node's files"
                );
            }
        }

        if plan.services.is_empty() {
            plan.limits.warn_of_no_effect();
            if cfg!(feature = "services") {
                tracing::info!(
                    "no console, schema registry, Connect or SQL runs here; ottla.services=all starts them"
                );
            }
            return Ok(services);
        }

        // Beside a broker, this waits until the service processes of a killed earlier node have exited. Each new
        // process inherits the lock.
        let directory_lock = services.context.broker.and_then(|_| lock_directory(&services.context.data));
        services.context.monitor.set_memory_limit(plan.limits.memory());
        for (kind, properties) in plan.services {
            // A service that `acts_as_user` logs in to Kafka with the credentials of its users.
            if kind.acts_as_user && !can_identify_users(&services.context, &properties) {
                tracing::warn!(
                    "{} is not started: the cluster is secured and has no SASL listener for its users to log in to",
                    kind.title
                );
                continue;
            }

            let (listener, service) = services.context.prepare(kind, properties.clone())?;
            let child =
                ChildProcess::new(kind, &services.context, properties, plan.limits, directory_lock.clone());
            services.supervisors.push(
                Supervisor::with_runner(kind.name, listener, service, Box::new(child))
                    .map_err(|error| kind.failure(error))?,
            );
        }
        Ok(services)
    }

    /// Prints a line with the address of each service.
    pub fn print_addresses(&self) {
        use std::io::Write;
        for Bound { title, scheme, address, .. } in &self.context.bound {
            let _ = writeln!(std::io::stdout(), "{title:<16} {scheme}://{address}");
        }
    }
}

impl commands::cluster::Services for Services {
    fn urls(&self) -> String {
        let entry = |bound: &Bound| {
            let url = match bound.host {
                Some(_) => self.context.public_url(&bound.name)?,
                None => format!("{}://{}", bound.scheme, bound.address),
            };
            Some(format!("{}={url}", bound.name))
        };
        self.context.bound.iter().filter_map(entry).collect::<Vec<_>>().join(",")
    }

    fn line_for_nodes(&self) -> String {
        match self.context.url("registry") {
            Some(registry) => format!("{}\t{registry}", self.urls()),
            None => self.urls(),
        }
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        self.context.monitor.begin_stop();

        // The services stop in reverse order, because each may use those that started before it.
        while self.supervisors.pop().is_some() {}
    }
}

/// Starts all services for `ottla cluster`.
///
/// # Errors
/// Those of [`Services::start`].
pub fn beside_cluster(
    servers: &str,
    directory: &std::path::Path,
) -> Result<Box<dyn commands::cluster::Services>, ServiceError> {
    crate::node::logging::start();
    crate::node::logging::follow(&[("root", "WARN"), ("client", "ERROR")].into());

    let mut context = Context::new(servers, &directory.join("services").to_string_lossy(), true);
    if let Some(file) = kafka_tools::cluster::admin_file(directory) {
        context.client = crate::node::read(file.as_ref())?.into_iter().chain(context.client).collect();
        context.user_client = without_credentials(context.client.clone());
        context.users = Some(kafka_users(&context)?);
    }

    let services = Services::start(Plan::take(&mut Properties::new(), true)?, context)?;
    services.print_addresses();
    Ok(Box::new(services))
}

/// Returns the users of a cluster that runs in other processes.
fn kafka_users(context: &Context) -> Result<Arc<dyn Users>, ServiceError> {
    let client = take_client(context, &mut Properties::new(), "")?;
    let users = http_server::KafkaUsers::new(&client, &Settings::default())?;
    Ok(Arc::new(users))
}

/// Keeps the client settings that say where a cluster is and how to trust it.
pub fn without_credentials(mut client: Properties) -> Properties {
    let kept = [
        "bootstrap.servers",
        "security.protocol",
        "ssl.truststore.",
        "ssl.ca.",
        "ssl.endpoint.identification.",
    ];
    client.retain(|name, _| kept.iter().any(|prefix| name.starts_with(prefix)));
    client
}

/// Returns whether a topic exists. Retries until the cluster responds.
async fn topic_exists(client: &Secured, topic: &str) -> bool {
    loop {
        match async { client.clone().admin().await?.list_topics(true).await }.await {
            Ok(topics) => return topics.iter().any(|name| **name == *topic),
            Err(error) => {
                tracing::warn!(%error, "a service cannot reach the cluster");
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            }
        }
    }
}

/// Builds a service's Kafka client options: the context's settings, then those of `properties` with this prefix, which are removed.
fn take_client(
    context: &Context,
    properties: &mut Properties,
    prefix: &str,
) -> Result<Secured, SettingsError> {
    let rejected = |name: &str, error: client::Error| SettingsError::Rejected {
        name: name.to_owned(),
        source: error.into(),
    };

    let mut client = Secured::from(ClientOptions::new(""));
    for (name, value) in &context.client {
        client.set(name, value).map_err(|error| rejected(name, error))?;
    }

    // `set` returns false for a name that is no client setting, which then stays in `properties`.
    for (name, value) in properties.clone() {
        let Some(key) = name.strip_prefix(prefix) else { continue };

        // A service's file may write a server as `PLAINTEXT://host:port`, but the client takes only `host:port`.
        let value = if key == "bootstrap.servers" { without_protocols(&value) } else { value };
        if client.set(key, &value).map_err(|error| rejected(&name, error))? {
            properties.remove(&name);
        }
    }

    // SQL's `ksql.streams.` settings may hold security settings too. These apply to the client, and are not removed.
    for (name, value) in
        properties.iter().filter_map(|(name, value)| Some((name.strip_prefix("ksql.streams.")?, value)))
    {
        client.security.set(name, value).map_err(|error| rejected(&format!("ksql.streams.{name}"), error))?;
    }
    Ok(client)
}

/// Turns `PLAINTEXT://a:9092,SSL://b:9093` into `a:9092,b:9093`.
fn without_protocols(servers: &str) -> String {
    servers
        .split(',')
        .map(|server| server.split_once("://").map_or(server, |(_, address)| address))
        .collect::<Vec<_>>()
        .join(",")
}
