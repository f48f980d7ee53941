//! Derives the quorum, controller and registration settings from the node's configuration.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use base::config::{Listener, NodeConfig};
use base::ids::DirectoryId;
use base::time::Now;
use base::uuid::Uuid;
use broker::broker::Random;
use broker::log_dirs::LogDirs;
use metadata::controller::ControllerSettings;
use metadata::features;
use metadata::format::{EmptyFormat, format_empty};
use metadata::node::NodeSettings;
use metadata::node::recovery::StoredMetadata;
use protocol::messages::broker_registration_request::{
    BrokerRegistrationRequest, Listener as BrokerListener,
};
use protocol::messages::controller_registration_request::{
    ControllerRegistrationRequest, Feature as ControllerFeature, Listener as ControllerListener,
};
use quorum::{Endpoint, ReplicaKey, Timing, Voter, VoterSet};
use storage::inventory::{Extent, Recorded};
use storage::log_dir::LogDir;

/// Adapts the node's random source to the controller's `Random` trait.
pub(crate) struct RandomAdapter(pub(crate) Random);

impl metadata::controller::Random for RandomAdapter {
    fn bits(&mut self) -> u128 {
        (self.0)()
    }
}

/// Formats the log directories of a new node, and those newly added to an existing one.
pub(crate) fn format_empty_dirs(
    dirs: &mut [LogDir],
    config: &NodeConfig,
    random: &Random,
    now: Now,
) -> Result<(), String> {
    if dirs.iter().all(|dir| dir.meta().is_none()) {
        check_may_found_cluster(config)?;
    } else {
        check_no_disk_is_missing(dirs, config, now)?;
    }

    let empty = EmptyFormat {
        node_id: config.node_id,
        cluster_id: None,
        metadata_dir: Path::new(&config.metadata_log_dir),
        endpoints: &controller_endpoints(config),
    };
    let formatted = format_empty(dirs, &empty, now.wall, &mut RandomAdapter(random.clone()));
    for path in formatted.map_err(|error| error.to_string())? {
        tracing::info!(%path, "formatted");
    }
    Ok(())
}

/// Checks that a node without any formatted directory may create a cluster, which only a sole controller may do.
fn check_may_found_cluster(config: &NodeConfig) -> Result<(), String> {
    let reason = if !config.roles.controller {
        "a broker-only node cannot determine its cluster id: ottla storage format --cluster-id ID \
         --config server.properties, with the ID in meta.properties of a controller"
    } else if config.voters.len() > 1 {
        "controller.quorum.voters names other controllers, which must have the same cluster id: \
         ottla storage format --cluster-id ID --config server.properties on each"
    } else if config.voters.is_empty() && config.bootstrap_servers.len() > 1 {
        "controller.quorum.bootstrap.servers names other controllers. Mount this node's volume. \
         For a new node of a running cluster: ottla storage format --cluster-id ID --config server.properties \
         --no-initial-controllers; for a new cluster, use --initial-controllers or --standalone"
    } else {
        return Ok(());
    };
    Err(format!("{}: not formatted, and {reason}", config.log_dirs.join(", ")))
}

/// Checks that formatting an empty directory loses no partition. The directory may be a new disk, or the mount point
/// of a disk that is not mounted. A missing replica is copied again from another broker; without another in-sync
/// replica, its partition would start again at offset 0.
fn check_no_disk_is_missing(dirs: &[LogDir], config: &NodeConfig, now: Now) -> Result<(), String> {
    // Nothing is checked unless the metadata directory, `home`, is formatted, and another directory is not.
    let home = dirs.iter().find(|dir| dir.path() == Path::new(&config.metadata_log_dir));
    let home = home.filter(|dir| dir.meta().is_some_and(|meta| meta.directory_id.is_some()));
    let Some((home, unformatted)) = home.zip(dirs.iter().find(|dir| dir.meta().is_none())) else {
        return Ok(());
    };

    let present: Vec<_> = dirs.iter().filter_map(|dir| dir.meta()?.directory_id).collect();
    let stored = StoredMetadata::new(home.disk().clone(), home.path(), Vec::new())
        .map_err(|error| error.to_string())?;
    let mut missing =
        BTreeSet::from_iter(stored.replicas_outside(&present, now).map_err(|error| error.to_string())?);

    // The node's own inventory of its logs is checked too, because the metadata log may have been reset, or may not
    // name a replica's directory.
    let recorded = Recorded::read(&**home.disk(), home.path()).map_err(|error| error.to_string())?;
    let inside = stored.replicas_inside(&present, now).map_err(|error| error.to_string())?;
    for (name, extent) in recorded.unwrap_or_default().logs {
        if dirs.iter().any(|dir| dir.disk().metadata(&dir.path().join(name.dir_name())).is_ok()) {
            continue;
        }
        // A power loss can take the folder of a partition that was never synced.
        if extent == Extent::EMPTY && inside.contains(&name) {
            tracing::warn!(
                "the folder of {name} is missing. The metadata places it on a mounted disk, and not in the empty {}",
                unformatted.path().display()
            );
        } else {
            missing.insert(name);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }

    // The node starts only if each missing replica is in sync on another broker, from which it can be copied.
    let replicated = stored.in_sync_elsewhere(now).map_err(|error| error.to_string())?;
    let Some(example) = missing.difference(&replicated).next() else {
        tracing::warn!(
            "{} is empty, and is taken for a new disk: {} replicas are copied from other brokers. If the disk is only \
             unmounted, stop this node and mount it",
            unformatted.path().display(),
            missing.len()
        );
        return Ok(());
    };
    Err(format!(
        "{}: not formatted, and {} replicas of this node, such as {example}, are in none of its other directories. Mount the \
         disk. If it was replaced: ottla storage format --cluster-id {} --config server.properties --ignore-formatted \
         --no-initial-controllers",
        unformatted.path().display(),
        missing.len(),
        home.meta().and_then(|meta| meta.cluster_id.as_deref()).unwrap_or("ID")
    ))
}

/// Returns the settings of this node's replica of the metadata log.
pub(crate) fn replica(
    config: &NodeConfig,
    dirs: &LogDirs,
    disk: &dyn storage::disk::Disk,
) -> Result<NodeSettings, String> {
    // A file system ignores letter case if `meta.properties` can be found under its upper-case name.
    let ignores_case = |dir: &String| {
        disk.metadata(&PathBuf::from(dir).join(storage::meta_properties::FILE_NAME.to_uppercase())).is_ok()
    };

    let metadata_dir = PathBuf::from(&config.metadata_log_dir);
    let directory_id = dirs
        .id_of(&metadata_dir)
        .ok_or_else(|| format!("metadata.log.dir={} cannot be used", config.metadata_log_dir))?;
    let broker = &config.broker;
    let servers = config.bootstrap_servers.iter().map(|server| Endpoint {
        name: config.controller_listener_names.first().cloned().unwrap_or_default(),
        host: server.host.clone(),
        port: server.port,
    });

    Ok(NodeSettings {
        node_id: config.node_id,
        cluster_id: dirs.cluster_id().to_owned(),
        metadata_dir,
        directory_id,
        endpoints: controller_endpoints(config),
        static_voters: static_voters(config, directory_id),
        servers: servers.collect(),
        is_controller: config.roles.controller,
        auto_join: broker.controller_quorum_auto_join_enable,
        timing: Timing {
            election_ms: broker.controller_quorum_election_timeout_ms.into(),
            fetch_ms: broker.controller_quorum_fetch_timeout_ms.into(),
            backoff_ms_max: broker.controller_quorum_election_backoff_max_ms.into(),
        },
        fetch_max_bytes: broker.controller_quorum_fetch_max_bytes,
        controller: ControllerSettings {
            num_partitions: broker.num_partitions,
            default_replication_factor: i16::try_from(broker.default_replication_factor).unwrap_or(i16::MAX),
            delete_topic_enable: broker.delete_topic_enable,
            ignores_case: config.log_dirs.iter().any(ignores_case),
            broker_session_timeout_ms: i64::from(broker.broker_session_timeout_ms),
            leader_balance_interval_ms: broker
                .auto_leader_rebalance_enable
                .then(|| broker.leader_imbalance_check_interval_seconds.saturating_mul(1000)),
            configs: config.layers.clone(),
            supported_features: features::supported(),
        },
        snapshot_bytes: u64::try_from(broker.metadata_log_max_record_bytes_between_snapshots)
            .unwrap_or(u64::MAX),
        snapshot_interval_ms: broker.metadata_log_max_snapshot_interval_ms,
        retention_bytes: broker.metadata_max_retention_bytes,
        retention_ms: broker.metadata_max_retention_ms,
    })
}

/// Returns the voters of `controller.quorum.voters`, or `None` for a dynamic quorum.
fn static_voters(config: &NodeConfig, own_directory: DirectoryId) -> Option<VoterSet> {
    if config.voters.is_empty() {
        return None;
    }
    let listener = config.controller_listener_names.first().cloned().unwrap_or_default();
    let voters = config.voters.iter().map(|voter| {
        let directory = if voter.id == config.node_id { own_directory } else { DirectoryId::default() };
        let (host, port) = (voter.address.host.clone(), voter.address.port);
        let endpoint = Endpoint { name: listener.clone(), host, port };
        Voter { key: ReplicaKey::new(voter.id, directory), endpoints: vec![endpoint], kraft_versions: (0, 1) }
    });
    Some(voters.collect())
}

/// Returns this node's advertised controller listeners, the default one first.
pub fn controller_endpoints(config: &NodeConfig) -> Vec<Endpoint> {
    let endpoint = |listener: Listener| Endpoint {
        name: listener.name,
        host: listener.host.unwrap_or_default(),
        port: listener.port,
    };
    config.advertised_controller_listeners().into_iter().map(endpoint).collect()
}

/// Returns this node's ControllerRegistration request.
pub(crate) fn controller_registration(config: &NodeConfig, random: &Random) -> ControllerRegistrationRequest {
    let protocol = |name: &str| {
        let listener = config.controller_listeners().find(|listener| listener.name == name);
        listener.map_or(0, |listener| listener.security_protocol as i16)
    };
    let listeners = controller_endpoints(config).into_iter().map(|endpoint| ControllerListener {
        security_protocol: protocol(&endpoint.name),
        name: endpoint.name,
        host: endpoint.host,
        port: endpoint.port,
    });
    let features = features::SUPPORTED.iter().map(|feature| ControllerFeature {
        name: feature.name.to_owned(),
        min_supported_version: feature.min,
        max_supported_version: feature.max,
    });

    ControllerRegistrationRequest {
        controller_id: config.node_id.0,
        incarnation_id: Uuid::from_u128(random()),
        zk_migration_ready: false,
        listeners: listeners.collect(),
        features: features.collect(),
    }
}

/// Returns this node's BrokerRegistration request, with its advertised `listeners`.
pub(crate) fn registration(
    config: &NodeConfig,
    dirs: &LogDirs,
    listeners: Vec<BrokerListener>,
    random: &Random,
) -> BrokerRegistrationRequest {
    BrokerRegistrationRequest {
        broker_id: config.node_id.0,
        cluster_id: dirs.cluster_id().to_owned(),
        incarnation_id: Uuid::from_u128(random()),
        listeners,
        rack: config.broker.broker_rack.clone(),
        log_dirs: dirs.online().filter_map(|dir| Some(dir.id()?.0)).collect(),
        previous_broker_epoch: dirs.previous().epoch.unwrap_or_default().0,
        ..BrokerRegistrationRequest::default()
    }
}
