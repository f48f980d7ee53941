//! Standalone mode: `connect-standalone.sh worker.properties one.json …`.
//!
//! Connectors come from files and over REST, and are not persisted. Source offsets are stored in
//! `offset.storage.file.filename`.

use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http_server::Access;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::config::Properties;
use crate::config_providers::Providers;
use crate::error::{Error, Result};
use crate::files::ConnectorFile;
use crate::herder::{AssignedWork, Assignment, HerderParts, Running};
pub use crate::herder::{Herder, Refusal};
use crate::plugin::Plugin;
pub use crate::rest::Levels;
use crate::rest::{self, Service, forwarder};
use crate::store::{Configs, FileLog, Log, MemoryLog, Offsets, Statuses, Target};
use crate::worker::{WorkerConfig, admin_options};

/// A running worker.
pub struct Worker {
    /// The herder, which manages the worker's connectors and tasks.
    pub herder: Herder,
    /// The address of the worker's REST listener.
    pub address: SocketAddr,
    scheme: &'static str,
    running: Running,
    rest: JoinHandle<std::io::Result<()>>,
    /// The group membership task of a distributed worker.
    pub(crate) membership: Option<(watch::Sender<bool>, JoinHandle<()>)>,
    /// The lock that shows other workers that this one uses the offsets file. See [`lock_offsets`].
    _offsets_lock: Option<File>,
}

impl Worker {
    /// The URL of [`Self::address`].
    pub fn url(&self) -> String {
        format!("{}://{}", self.scheme, self.address)
    }

    /// Stops all connectors and tasks, then the REST API.
    pub async fn stop(self) {
        if let Some((end, member)) = self.membership {
            let _ = end.send(true);
            let _ = member.await;
        }
        self.running.stop().await;
        self.rest.abort();
    }
}

/// The dependencies that the caller passes to a worker, in addition to its configuration.
#[derive(Clone)]
pub struct Surroundings {
    /// The available connector plugins.
    pub plugins: &'static [Plugin],
    /// The config providers. If `None`, those of `config.providers` are used.
    pub providers: Option<Providers>,
    /// The process's log levels.
    pub levels: Arc<dyn Levels>,
}

/// Starts a standalone worker.
///
/// # Errors
/// An invalid configuration, an unreachable cluster, a port that is in use, or a corrupt offsets file.
pub async fn start(properties: &Properties, surroundings: Surroundings) -> Result<Worker> {
    start_on(properties, surroundings, None).await
}

/// Starts a standalone worker. `endpoint` is a REST listener that is already bound. Without one, the worker binds its
/// own.
pub(crate) async fn start_on(
    properties: &Properties,
    surroundings: Surroundings,
    endpoint: Option<Endpoint>,
) -> Result<Worker> {
    let config = WorkerConfig::parse(properties)?;

    // Unknown settings are refused or logged. The empty list says that standalone mode has no table of keys besides
    // the worker's own.
    config.check_unused(&[])?;

    let file = properties.get("offset.storage.file.filename").filter(|file| !file.trim().is_empty());
    let file = PathBuf::from(file.ok_or_else(|| {
        Error::config(
            "Missing required configuration \"offset.storage.file.filename\" which has no default value.",
        )
    })?);

    // `lock` is `None` if the offsets file cannot be locked, as when another worker uses it. Only a worker that has
    // the lock may move from a taken default port to a free one.
    let lock = lock_offsets(&file);
    let endpoint = match endpoint {
        Some(endpoint) => endpoint,
        None => listen_or_move(&config, lock.is_some()).await?,
    };
    let worker_id = endpoint.worker_id.clone();
    let cluster_id = cluster_id(&config).await?;

    // `Offsets::new` takes a closure that cannot fail. So if the file cannot be opened, a log in memory stands in
    // until the error is returned.
    let memory = |replay| Box::new(MemoryLog::new(replay)) as Box<dyn Log>;
    let mut opened = Ok(());
    let offsets = Offsets::new(|replay| match FileLog::open(&file, replay.clone()) {
        Ok(log) => Box::new(log),
        Err(error) => {
            opened = Err(error);
            memory(replay)
        }
    });
    opened?;

    // Nobody changes a standalone worker's assignment, so only the receiving end of its channel is kept.
    let assignment = Assignment { generation: 0, leader: None, work: AssignedWork::Everything };
    let parts = HerderParts {
        providers: surroundings.providers.map_or_else(|| Providers::parse(properties), Ok)?,
        plugins: crate::external::load(surroundings.plugins, properties)
            .await
            .unwrap_or(surroundings.plugins),
        worker: config,
        worker_id,
        configs: Configs::new(memory),
        statuses: Statuses::new(memory),
        offsets: Arc::new(offsets),
        exactly_once: None,
        assignment: watch::channel(assignment).1,
    };
    Ok(Worker { _offsets_lock: lock, ..run(parts, endpoint, cluster_id, surroundings.levels) })
}

/// Locks the offsets file for this worker. Returns `None` if another worker has the lock, or if the lock file cannot
/// be created.
fn lock_offsets(file: &Path) -> Option<File> {
    let lock = File::create(file.with_added_extension("lock")).ok()?;
    lock.try_lock().is_ok().then_some(lock)
}

/// Binds the REST listener. If the default port is taken, as it is by a node's own worker, the listener moves to a
/// free port. A second start with the same offsets must still fail, because it would repeat all records.
async fn listen_or_move(config: &WorkerConfig, has_own_offsets: bool) -> Result<Endpoint> {
    let error = match listen(config).await {
        Err(error) if has_own_offsets && !config.originals().contains_key("listeners") => error,
        result => return result,
    };
    let mut properties = config.originals().clone();
    properties.insert("listeners".to_owned(), "http://127.0.0.1:0".to_owned());
    let endpoint = listen(&WorkerConfig::parse(&properties)?).await?;
    tracing::warn!("this worker's REST API is at {}, because {error}", endpoint.url());
    Ok(endpoint)
}

/// Starts a worker's parts.
pub(crate) fn run(
    parts: HerderParts,
    Endpoint { listener, access, .. }: Endpoint,
    cluster_id: String,
    levels: Arc<dyn Levels>,
) -> Worker {
    let (address, scheme) = (listener.local_addr().expect("it listens"), access.scheme());
    let keys = parts.configs.watch();
    let key = move || keys.borrow().session_key.as_ref().map(|key| key.key.clone());
    let (herder, running) = Herder::start(parts, forwarder(access.clone(), key), access.clone());

    let service = Service { herder: herder.clone(), cluster_id, levels };
    let rest = tokio::spawn(http_server::serve(
        listener,
        rest::router(service),
        access.open_to_all(rest::is_signed),
    ));
    Worker { herder, address, scheme, running, rest, membership: None, _offsets_lock: None }
}

/// Adds a connector from a file.
///
/// # Errors
/// An invalid connector configuration.
pub async fn add(herder: &Herder, file: ConnectorFile) -> std::result::Result<(), Refusal> {
    let state = file.initial_state.as_deref().map(str::to_uppercase);
    let target = match state.as_deref() {
        None | Some("RUNNING") => None,
        Some("PAUSED") => Some(Target::Paused),
        Some("STOPPED") => Some(Target::Stopped),
        Some(other) => {
            return Err(Refusal::new(
                400,
                format!("initial_state is RUNNING, PAUSED or STOPPED, and not {other}"),
            ));
        }
    };
    herder.create(&file.name, file.config, target).await.map(drop)
}

/// The REST listener and its advertised address.
pub(crate) struct Endpoint {
    listener: TcpListener,
    access: Access,
    /// The address by which other workers reach this worker.
    pub(crate) worker_id: String,
}

impl Endpoint {
    pub(crate) fn url(&self) -> String {
        format!("{}://{}/", self.access.scheme(), self.worker_id)
    }

    /// Creates the endpoint for a listener that is already bound, and chooses the address to advertise.
    pub(crate) async fn bound(config: &WorkerConfig, listener: TcpListener, access: Access) -> Result<Self> {
        let values = config.values();
        let bound = listener.local_addr().map_err(|error| Error::fatal(error.to_string()))?;
        let configured = values.list("listeners").iter().find_map(|url| {
            let url = http_server::Url::parse(url).ok().filter(|url| url.scheme() == access.scheme())?;
            Some(url.domain()?.to_owned())
        });

        let host = match values.optional("rest.advertised.host.name").filter(|host| !host.is_empty()) {
            Some(advertised) => advertised.to_owned(),
            None if bound.ip().is_unspecified() => local_address_to_cluster(config).await,
            None => configured.unwrap_or_else(|| bound.ip().to_string()),
        };
        let port = u16::try_from(values.int("rest.advertised.port"))
            .ok()
            .filter(|port| *port != 0)
            .unwrap_or(bound.port());
        Ok(Self {
            listener,
            access,
            worker_id: if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") },
        })
    }
}

/// Binds `listeners`. Other workers use the first one with the protocol `rest.advertised.listener`, by default HTTP.
pub(crate) async fn listen(config: &WorkerConfig) -> Result<Endpoint> {
    let values = config.values();
    let advertised =
        format!("{}://", values.optional("rest.advertised.listener").unwrap_or("http").to_lowercase());
    let with_port = |url: &String| {
        if rest::address_of(url).contains(':') {
            url.clone()
        } else {
            format!("{}:8083", url.trim_end_matches('/'))
        }
    };
    let mut urls: Vec<_> = values.list("listeners").iter().map(with_port).collect();
    urls.sort_by_key(|url| !url.to_lowercase().starts_with(&advertised));

    let (urls, mut access) = (urls.join(","), rest::load_access(config)?);
    let failed = |error: &dyn std::fmt::Display| {
        Error::config(format!(
            "the REST API cannot listen on {urls}: {error}. A node's own worker may have that port. The setting listeners chooses another"
        ))
    };
    let listener = access.listen(&urls).map_err(|error| failed(&error))?;
    Endpoint::bound(config, TcpListener::from_std(listener).map_err(|error| failed(&error))?, access).await
}

/// Returns the local address of the route to the cluster. No packet is sent.
async fn local_address_to_cluster(config: &WorkerConfig) -> String {
    let own = async {
        let socket = tokio::net::UdpSocket::bind("0.0.0.0:0").await.ok()?;
        socket.connect(config.values().list("bootstrap.servers").first()?).await.ok()?;
        Some(socket.local_addr().ok()?.ip().to_string())
    };
    own.await.unwrap_or_else(|| "127.0.0.1".to_owned())
}

/// Fetches the cluster id, which also checks that the cluster is reachable.
pub(crate) async fn cluster_id(config: &WorkerConfig) -> Result<String> {
    let servers = config.values().list("bootstrap.servers").join(",");
    let described = async {
        let admin = admin_options(&config.for_itself()?, &Properties::new())?.admin().await?;
        Ok::<_, Error>(admin.describe_cluster().await?.cluster_id)
    };
    described.await.map_err(|error| error.within(format!("the cluster at {servers} does not respond")))
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn only_a_worker_with_its_own_offsets_and_no_listeners_leaves_a_taken_port() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("connect.offsets");
        let lock = lock_offsets(&file);
        assert!(lock.is_some() && lock_offsets(&file).is_none());

        let _default = std::net::TcpListener::bind("127.0.0.1:8083");
        let given = [
            ("bootstrap.servers", "127.0.0.1:9092"),
            ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
            ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
        ];
        let mut given = Properties::from_iter(given.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let moved = listen_or_move(&WorkerConfig::parse(&given).unwrap(), true).await.unwrap();

        given.insert("listeners".to_owned(), moved.url());
        assert!(listen_or_move(&WorkerConfig::parse(&given).unwrap(), true).await.is_err());
    }

    #[tokio::test]
    async fn a_listener_without_a_host_is_every_address() {
        for listeners in ["HTTP://:0", "http://0.0.0.0:0", "https://:0,Http://[::]:0"] {
            let given = [
                ("bootstrap.servers", "127.0.0.1:9092"),
                ("key.converter", "org.apache.kafka.connect.storage.StringConverter"),
                ("value.converter", "org.apache.kafka.connect.storage.StringConverter"),
                ("rest.advertised.host.name", "here"),
                ("listeners", listeners),
            ];
            let given = given.map(|(name, value)| (name.to_owned(), value.to_owned()));
            let config = WorkerConfig::parse(&given.into_iter().collect()).unwrap();
            let Endpoint { listener, worker_id: told, .. } = listen(&config).await.unwrap();
            let port = listener.local_addr().unwrap().port();
            assert_eq!(told, format!("here:{port}"), "{listeners}");
            assert!(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.is_ok(), "{listeners}");
            if TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).await.is_ok() {
                assert!(TcpStream::connect((Ipv6Addr::LOCALHOST, port)).await.is_ok(), "{listeners}");
            }
        }
    }
}
