//! The schema registry, Connect and SQL beside a node or a cluster, each under its own supervisor.
//!
//! Invariant: services use the broker as any client does, and stop before it.

pub mod alone;
mod connect;
mod registry;
mod sql;

use std::net::{SocketAddr, TcpListener};
use std::path::PathBuf;

use base::config::Properties;
use client::{Admin, ClientOptions};
use service::http::{self, Access};
use service::supervisor::{Service, Supervisor};

/// A service that can be named in `ottla.services`.
pub struct Kind {
    name: &'static str,
    title: &'static str,
    port: u16,
    build: Build,
}

/// Checks a service's properties, without contacting the cluster.
type Build = fn(&Context, Properties, Access) -> Result<Box<dyn Service>, String>;

/// In start order: each may use those before it.
const KINDS: [&Kind; 3] = [&registry::KIND, &connect::KIND, &sql::KIND];

/// Which services run, and their settings: `ottla.services` and `ottla.SERVICE.NAME`.
#[derive(Default)]
pub struct Plan {
    services: Vec<(&'static Kind, Properties)>,
    /// Whether Connect forgets its connectors when it stops, unless it already has stored ones.
    pub transient_connectors: bool,
}

impl Plan {
    /// Removes the settings of services from those of a node.
    ///
    /// # Errors
    /// An unknown service.
    pub fn take(properties: &mut Properties, all_by_default: bool) -> Result<Self, String> {
        let named = properties
            .remove("ottla.services")
            .unwrap_or_else(|| if all_by_default { "all" } else { "" }.to_owned())
            .to_lowercase();
        let named: Vec<_> =
            named.split(',').map(str::trim).filter(|name| !["", "none"].contains(name)).collect();
        if let Some(name) =
            named.iter().find(|name| **name != "all" && KINDS.iter().all(|kind| kind.name != **name))
        {
            return Err(format!(
                "ottla.services: '{name}' is not one of registry, connect, sql, all and none"
            ));
        }
        let mut plan = Self::default();
        for kind in KINDS {
            let prefix = format!("ottla.{}.", kind.name);
            let own: Properties = properties
                .extract_if(.., |name, _| name.starts_with(&prefix))
                .map(|(name, value)| (name[prefix.len()..].to_owned(), value))
                .collect();
            if named.contains(&kind.name) || named.contains(&"all") {
                plan.services.push((kind, own));
            } else if !own.is_empty() {
                tracing::warn!("{prefix}* has no effect: ottla.services does not name {}", kind.name);
            }
        }
        Ok(plan)
    }

    /// Enables Connect with these additional settings.
    pub fn add_connect(&mut self, properties: Properties) {
        match self.services.iter_mut().find(|(kind, _)| kind.name == connect::KIND.name) {
            Some((_, own)) => own.extend(properties),
            None => self.services.push((&connect::KIND, properties)),
        }
    }
}

/// What services know about their surroundings.
pub struct Context {
    /// The Kafka client settings that every service starts from.
    client: Properties,
    /// Connect's files are in this directory, and SQL's state beside it.
    data: PathBuf,
    /// Whether this process runs the only services of its cluster.
    is_only: bool,
    transient_connectors: bool,
    bound: Vec<(&'static Kind, SocketAddr)>,
}

impl Context {
    /// `data` is a list of log directories.
    pub fn new(bootstrap_servers: &str, data: &str, is_only: bool) -> Self {
        Self {
            client: [("bootstrap.servers".to_owned(), bootstrap_servers.to_owned())].into(),
            data: data.split(',').next().unwrap_or(data).trim_end_matches('/').into(),
            is_only,
            transient_connectors: false,
            bound: Vec::new(),
        }
    }

    /// The URL at which this machine reaches a service.
    pub fn url(&self, name: &str) -> Option<String> {
        let (_, address) = self.bound.iter().find(|(kind, _)| kind.name == name)?;
        Some(if address.ip().is_unspecified() {
            format!("http://127.0.0.1:{}", address.port())
        } else {
            format!("http://{address}")
        })
    }

    /// Binds a service's port and builds it. A default port that is taken is replaced by a free one.
    fn prepare(
        &mut self,
        kind: &'static Kind,
        mut properties: Properties,
    ) -> Result<(TcpListener, Box<dyn Service>), String> {
        let configured = properties.remove("listeners");
        let access = Access::from_properties(&properties).local_names_only(configured.is_none());
        properties.retain(|name, _| !name.starts_with(Access::PREFIX));
        let url = configured.clone().unwrap_or_else(|| format!("127.0.0.1:{}", kind.port));
        let listener = match http::bind(&url) {
            Err(error) if configured.is_none() => {
                tracing::warn!("{} uses another port, because {url} cannot be bound: {error}", kind.title);
                http::bind("127.0.0.1:0")
            }
            bound => bound,
        };
        let failed = |error| format!("{}: cannot bind {url}: {error}", kind.title);
        let listener = listener.map_err(failed)?;
        self.bound.push((kind, listener.local_addr().map_err(failed)?));
        Ok((
            listener,
            (kind.build)(self, properties, access).map_err(|error| format!("{}: {error}", kind.title))?,
        ))
    }
}

/// Running services. Dropping them stops them.
pub struct Services {
    /// Where they are.
    pub context: Context,
    supervisors: Vec<Supervisor>,
}

impl Services {
    /// Binds their ports. Each starts on first use, or at once if it has stored work.
    ///
    /// # Errors
    /// An invalid setting, or a configured address that cannot be bound.
    pub fn start(plan: Plan, context: Context) -> Result<Self, String> {
        let mut services = Self {
            context: Context { transient_connectors: plan.transient_connectors, ..context },
            supervisors: Vec::new(),
        };
        for (kind, properties) in plan.services {
            let (listener, service) = services.context.prepare(kind, properties)?;
            services.supervisors.push(
                Supervisor::spawn(kind.name, listener, service)
                    .map_err(|error| format!("{}: {error}", kind.title))?,
            );
        }
        Ok(services)
    }

    /// Prints a line with the address of each.
    pub fn print_addresses(&self) {
        use std::io::Write;
        for (kind, address) in &self.context.bound {
            let _ = writeln!(std::io::stdout(), "{:<16} http://{address}", kind.title);
        }
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        while self.supervisors.pop().is_some() {}
    }
}

/// Starts all services for `ottla cluster`.
///
/// # Errors
/// Those of [`Services::start`].
pub fn beside_cluster(servers: &str, directory: &std::path::Path) -> Result<Box<dyn std::any::Any>, String> {
    crate::node::logging::start();
    crate::node::logging::follow(&[("root", "WARN"), ("client", "ERROR")].into());
    let services = Services::start(
        Plan::take(&mut Properties::new(), true)?,
        Context::new(servers, &directory.join("services").to_string_lossy(), true),
    )?;
    services.print_addresses();
    Ok(Box::new(services))
}

/// Retries until the cluster responds.
async fn topic_exists(client: &ClientOptions, topic: &str) -> bool {
    loop {
        match async { Admin::connect(client.clone()).await?.list_topics(true).await }.await {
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
) -> Result<ClientOptions, String> {
    let mut client = ClientOptions::new("");
    for (name, value) in &context.client {
        client.set(name, value).map_err(|error| format!("{name}: {error}"))?;
    }
    for (name, value) in properties.clone() {
        let Some(key) = name.strip_prefix(prefix) else { continue };
        let value = if key == "bootstrap.servers" { without_protocols(&value) } else { value };
        if client.set(key, &value).map_err(|error| format!("{name}: {error}"))? {
            properties.remove(&name);
        }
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
