//! Formats new log directories at the start, as the images do.
//!
//! Invariant: directories are formatted only if all of them are new and writable.

use std::path::{Path, PathBuf};

use base::config::{NodeConfig, listener};
use base::ids::DirectoryId;
use commands::random::SystemRandom;
use metadata::controller::credential_record;
use metadata::format::{Format, InitialVoters, draw_id};
use net::clock::SystemClock;
use quorum::{Endpoint, ReplicaKey, SnapshotId, Voter};
use security::sasl::scram::{Credential, Hash, ITERATIONS};
use storage::disk::os::OsDisk;
use storage::meta_properties::MetaProperties;

use super::{EnvironmentError, FormatError};
use crate::node::founding;

/// The default of Apache's image, with which nodes that set no id form one cluster.
const DEFAULT_CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
const KRAFT_VERSIONS: (i16, i16) = (0, 1);

/// What the environment says about formatting.
pub(super) struct FormatOptions {
    /// The variable that sets the cluster id, and its value.
    pub cluster_id: Option<(&'static str, String)>,
    /// Whether the user set `process.roles`. Otherwise the node is a cluster of its own.
    pub has_roles: bool,
    pub initial_controllers: Vec<Voter>,
    pub scram_users: Vec<ScramUser>,
}

/// A SCRAM credential of a new cluster.
pub(super) struct ScramUser {
    pub name: String,
    pub password: String,
    pub hash: Hash,
}

/// Parses `ID@HOST:PORT:DIRECTORY_ID,…`.
pub(super) fn parse_controllers(text: &str) -> Result<Vec<Voter>, EnvironmentError> {
    let parse = |entry: &str| {
        let (voter, directory) = entry.rsplit_once(':')?;
        let voter = listener::voter(voter).ok()?;
        let key = ReplicaKey::new(voter.id, DirectoryId(directory.parse().ok()?));
        let (host, port) = (voter.address.host, voter.address.port);
        let endpoints = vec![Endpoint { name: String::new(), host, port }];
        Some(Voter { key, endpoints, kraft_versions: KRAFT_VERSIONS })
    };
    let entries = text.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let invalid = |entry: &str| EnvironmentError::InvalidController(entry.to_owned());
    entries.map(|entry| parse(entry).ok_or_else(|| invalid(entry))).collect()
}

/// Formats the node's directories, unless one of them is formatted already.
pub(super) fn prepare(options: &FormatOptions, config: &NodeConfig) -> Result<(), FormatError> {
    // The metadata directory comes first, because after an interruption the node formats the other directories by
    // itself.
    let metadata_dir = PathBuf::from(&config.metadata_log_dir);
    let others = config.log_dirs.iter().map(PathBuf::from).filter(|path| *path != metadata_dir);
    let directories: Vec<_> = [metadata_dir.clone()].into_iter().chain(others).collect();

    // The metadata directory must be writable even if it is formatted already, because the node cannot run without it.
    check_writable(&metadata_dir)?;
    if is_formatted(options, &directories)? {
        return Ok(());
    }

    // All checks come before the first write.
    let voters = initial_voters(options, config)?;
    for path in &directories {
        check_writable(path)?;
        check_new(path)?;
    }

    // A node with `process.roles` may be one of several, which must agree on the id. Any other node is a cluster of
    // its own.
    let cluster_id = match &options.cluster_id {
        Some((_, id)) => id.clone(),
        None if options.has_roles => DEFAULT_CLUSTER_ID.to_owned(),
        None => draw_id(&mut SystemRandom).to_string(),
    };
    let users = options.scram_users.iter().map(|ScramUser { name, password, hash }| {
        let salt = Credential::random_salt();
        credential_record(name, *hash, Credential::from_password(*hash, password, &salt, *ITERATIONS.start()))
    });

    let format = Format {
        cluster_id,
        node_id: config.node_id,
        directories,
        metadata_dir,
        features: Default::default(),
        release_version: None,
        voters,
        ignore_formatted: true,
    };

    // `drop` discards the progress messages of the formatting.
    let (users, now) = (users.collect::<Vec<_>>(), SystemClock::start().now().wall);
    format.run_with_users(&users, &OsDisk, now, &mut SystemRandom, &mut drop)?;
    tracing::info!(path = config.log_dirs.join(","), cluster = format.cluster_id, "formatted");
    Ok(())
}

/// Whether any directory is formatted. The node reports directories that cannot be read.
fn is_formatted(options: &FormatOptions, directories: &[PathBuf]) -> Result<bool, FormatError> {
    let mut is_formatted = false;
    for path in directories {
        let meta = MetaProperties::read(&OsDisk, path);
        is_formatted |= path.join(storage::meta_properties::FILE_NAME).exists();
        if let (Ok(Some(meta)), Some((variable, wanted))) = (meta, &options.cluster_id)
            && let Some(stored) = meta.cluster_id.filter(|stored| stored != wanted)
        {
            return Err(FormatError::OtherCluster {
                variable,
                wanted: wanted.clone(),
                stored,
                path: path.clone(),
            });
        }
    }
    Ok(is_formatted)
}

/// Checks the directory, or the parent in which it would be created.
pub fn check_writable(path: &Path) -> Result<(), FormatError> {
    use rustix::fs::{Access, access};
    let existing = path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    if !existing.is_dir() {
        return Err(FormatError::NotDirectory { path: path.to_owned(), file: existing.to_owned() });
    }
    access(existing, Access::WRITE_OK | Access::EXEC_OK).map_err(|error| FormatError::NotWritable {
        path: path.to_owned(),
        existing: existing.to_owned(),
        user: rustix::process::getuid().as_raw(),
        source: error.into(),
    })
}

/// Refuses a directory with subdirectories, except those of the file system and of an interrupted format.
fn check_new(path: &Path) -> Result<(), FormatError> {
    let entries = |path: &Path| std::fs::read_dir(path).into_iter().flatten().flatten();
    for entry in entries(path).filter(|entry| entry.path().is_dir()) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let is_interrupted = name == "__cluster_metadata-0"
            && entries(&entry.path()).all(|file| file.file_name() == *SnapshotId::BOOTSTRAP.file_name());
        if name != "lost+found" && !is_interrupted {
            return Err(FormatError::NotEmpty { path: path.to_owned(), name });
        }
    }
    Ok(())
}

/// Returns the voters with which a new node is formatted. `Configured` stands for those of `controller.quorum.voters`,
/// and `Unknown` for a node that learns the voters from the leader.
fn initial_voters(options: &FormatOptions, config: &NodeConfig) -> Result<InitialVoters, FormatError> {
    if !config.voters.is_empty() {
        return match options.initial_controllers.is_empty() {
            true => Ok(InitialVoters::Configured),
            false => Err(FormatError::TwoVoterLists),
        };
    }
    if !config.roles.controller {
        return Ok(InitialVoters::Unknown);
    }

    let own = config.advertised_controller_listeners().into_iter().map(|listener| Endpoint {
        name: listener.name,
        host: listener.host.unwrap_or_default(),
        port: listener.port,
    });
    let endpoints: Vec<_> = own.collect();
    if !options.initial_controllers.is_empty() {
        let mut voters = options.initial_controllers.clone();

        // The list of initial controllers has only hosts and ports, so each endpoint is named after the first
        // controller listener.
        for endpoint in voters.iter_mut().flat_map(|voter| &mut voter.endpoints) {
            endpoint.name = config.controller_listener_names.first().cloned().unwrap_or_default();
        }
        return Ok(InitialVoters::These(voters.into_iter().collect()));
    }

    // The node founds a cluster as its only voter. With `process.roles` set it warns, because nothing proves that the
    // cluster does not exist yet.
    if !options.has_roles || founding::is_only_controller(config) {
        if options.has_roles {
            founding::warn(config);
        }
        // `MIGRATING` is a placeholder: the directory gets its id when it is formatted.
        let key = ReplicaKey::new(config.node_id, DirectoryId::MIGRATING);
        let voter = Voter { key, endpoints, kraft_versions: KRAFT_VERSIONS };
        return Ok(InitialVoters::These([voter].into_iter().collect()));
    }

    // With auto-join, a controller starts without knowing the voters, and adds itself to the quorum later.
    if config.broker.controller_quorum_auto_join_enable {
        return Ok(InitialVoters::Unknown);
    }
    Err(FormatError::UnknownVoters)
}
