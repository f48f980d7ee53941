//! Node startup: opens the log directories and the metadata log, and assembles the broker.
//!
//! A failed start leaves only three kinds of change on disk: formatting, the clean shutdown marker, and crash
//! recovery.

use std::sync::Arc;

use base::config::NodeConfig;
use base::config::replication_mode::{NEEDS_STORE, ReplicationMode};
use base::config::tiered_storage::RemoteSettings;
use broker::broker::Broker;
use broker::controller_channel::ControllerHandle;
use broker::lifecycle::Lifecycle;
use broker::log_dirs::{Found, LogDirs};
use broker::relay::{Relay, RelaySettings};
use broker::remote::TieredStorage;
use broker::replica_manager::{HostedDir, ReplicaManager};
use metadata::image::Image;
use metadata::node::MetadataReplica;
use protocol::messages::broker_registration_request::Listener;
use storage::disk::Disk;
use storage::disk::resource_exhaustion::BudgetedDisk;
use storage::disk::watched::WatchedDisk;

use crate::controller_registration::ControllerRegistration;
use crate::host::Host;
use crate::metadata_loop::{Metadata, MetadataParts};
use crate::peers::Peers;
use crate::settings::{self, RandomAdapter};

/// A node that serves as soon as its [`Metadata`] is run.
pub struct Node {
    /// The broker state shared by all connections.
    pub broker: Arc<Broker>,
    /// The log directories.
    pub dirs: Arc<LogDirs>,
    /// The metadata event loop, which joins the node to its cluster.
    pub metadata: Metadata,
}

/// Builds a node from its configuration and disk. `listeners` are the broker's advertised listeners.
///
/// # Errors
/// A message that gives the cause and the remedy.
pub fn start(config: &NodeConfig, listeners: Vec<Listener>, host: &mut impl Host) -> Result<Node, String> {
    let (tiers, relay) = open_object_store(config, host)?;
    let random = host.random();
    let waker = host.metadata_waker();

    // The disk is wrapped twice: to notice operations that hang, and to limit the number of open files.
    let paths: Vec<_> = config.log_dirs.iter().chain([&config.metadata_log_dir]).map(Into::into).collect();
    let watched = Arc::new(WatchedDisk::new(host.disk(), &paths, host.disk_clock()));
    let disk: Arc<dyn Disk> = Arc::new(BudgetedDisk::new(watched, host.open_files_max(), paths));

    // A cluster that is too new is refused before anything on disk is changed.
    metadata::node::check_stored_levels(&disk, config.metadata_log_dir.as_ref())
        .map_err(|error| format!("{}: {error}", config.metadata_log_dir))?;

    let now = host.now();
    let mut dirs =
        LogDirs::open(&disk, config, &waker, |dirs| settings::format_empty_dirs(dirs, config, &random, now))?;
    let replica_settings = settings::replica(config, &dirs, &*disk)?;
    let recovering = usize::try_from(config.broker.num_recovery_threads_per_data_dir).unwrap_or(1);

    // The metadata log and the partition logs are independent until the first image is published.
    let open = || {
        MetadataReplica::open(disk.clone(), replica_settings, now, Box::new(RandomAdapter(random.clone())))
    };

    // The logs are opened with the default config, because their topics' configs are known only with the metadata.
    let (replica, found) =
        host.both(open, || dirs.open_logs(host.workers(), recovering, &Arc::default(), now));
    let replica = replica.map_err(|error| error.to_string())?;
    let mut found = found?;
    tracing::debug!(logs = found.logs.len(), "opened");

    let handle = Arc::new(ControllerHandle::new(waker));
    let broker = Broker::new(
        config.node_id,
        Arc::new(config.broker.clone()),
        config.layers.clone(),
        Arc::new(Image::empty(dirs.cluster_id())),
        handle.clone(),
        host.start_coordinators(&config.broker)?,
        random.clone(),
    );
    let shares = if config.roles.broker { host.start_shares(&config.broker)? } else { None };
    let broker = Arc::new(broker.with_shares(shares).with_tiered_storage(tiers).with_relay(relay));
    broker.set_log_dirs(dirs.states().to_vec());

    let member = if config.roles.broker {
        // The audit finds the replicas that lost files while the broker was down.
        dirs.audit(&found).map_err(|error| error.to_string())?;
        if config.broker.ottla_log_journal_enable {
            dirs.create_journals(&mut found, host.journal_file_bytes(), random() as u64)?;
        }
        let mut replica_manager = replica_manager(&broker, disk, &dirs, found, host)?;

        // The node leads no partition until the metadata has this registration. Its incarnation id is recorded on disk
        // before it is sent, in case the process dies before the response.
        let registration = settings::registration(config, &dirs, listeners, &random);
        replica_manager.lead_only_as(registration.incarnation_id);
        let previous = dirs.previous();
        dirs.note(&previous.followed_by(registration.incarnation_id));
        let mut lifecycle = Lifecycle::new(broker.clone(), registration, previous.clone());

        // If the previous process is proven to have exited, the new one may end its session instead of waiting.
        lifecycle.succeed(dirs.predecessor());
        Some((replica_manager, lifecycle))
    } else {
        None
    };

    let registration = config
        .roles
        .controller
        .then(|| ControllerRegistration::new(settings::controller_registration(config, &random)));
    let peers = Peers::new(host.dial(), broker::inter_broker_requests::client_id(config.node_id));

    let dirs = Arc::new(dirs);
    let listener = config.inter_broker_listener.clone();
    let parts = MetadataParts {
        replica,
        broker: broker.clone(),
        handle,
        dirs: dirs.clone(),
        member,
        registration,
        listener,
        peers,
        fetcher_threads: host.fetcher_threads(),
        background: host.background(),
    };
    Ok(Node { broker, dirs, metadata: Metadata::new(parts, host.now()) })
}

/// The two uses of a broker's object store: tiered storage, and replication through the store.
type ObjectStore = (Option<Arc<TieredStorage>>, Option<Arc<Relay>>);

/// Opens the object store, if this node is a broker with tiered storage enabled.
fn open_object_store(config: &NodeConfig, host: &mut impl Host) -> Result<ObjectStore, String> {
    if !config.roles.broker {
        return Ok((None, None));
    }
    if !config.broker.remote_log_storage_system_enable {
        if config.broker.ottla_replication_mode == ReplicationMode::Store {
            return Err(NEEDS_STORE.to_owned());
        }
        return Ok((None, None));
    }

    let mut store = RemoteSettings::parse(&config.broker, &config.layers.static_broker)
        .map_err(|error| error.to_string())?;
    let relay_settings = RelaySettings::new(&config.broker, &store.key_prefix);
    let tiers = host.open_tiered_storage(store.clone())?;

    if let Some(bucket) = config.broker.ottla_relay_bucket.as_deref().filter(|name| !name.is_empty()) {
        store.backend.set_bucket(bucket);
    }
    let relay = host.open_relay(store, relay_settings)?;
    Ok((Some(tiers), relay))
}

/// Starts the shards of each log directory, and returns the replica manager with the logs that were `found`.
fn replica_manager(
    broker: &Arc<Broker>,
    disk: Arc<dyn Disk>,
    dirs: &LogDirs,
    found: Found,
    host: &mut impl Host,
) -> Result<ReplicaManager, String> {
    let mut hosted = Vec::new();
    for (index, dir) in dirs.online().enumerate() {
        hosted.push(HostedDir::new(dir.clone(), host.start_shards(index)?));
    }

    let mut replica_manager = ReplicaManager::new(broker.clone(), disk, hosted, host.random());
    replica_manager.follow_audit(dirs);
    replica_manager.create_logs_with(host.create_logs());
    for log in found.logs {
        replica_manager.found(log);
    }
    replica_manager.found_futures(found.futures);
    Ok(replica_manager)
}
