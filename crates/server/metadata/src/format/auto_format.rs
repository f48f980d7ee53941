//! Automatic formatting of empty log directories at startup.
//!
//! If all directories are empty, the node creates a new cluster with itself as the only voter. If some are
//! formatted, the empty ones join the same cluster, as when a disk is added. The exception is an empty
//! metadata directory, which is an error so that the loss of the metadata log is noticed. Tested by
//! `a_node_formats_only_empty_directories`.

use std::path::Path;

use base::ids::{DirectoryId, NodeId};
use base::time::WallTime;
use quorum::{Endpoint, ReplicaKey, Voter, VoterSet};
use storage::disk::Disk;
use storage::file_names::{METADATA_TOPIC, TopicPartition};
use storage::log_dir::{LOCK_FILE, LogDir};
use storage::meta_properties::{self, MetaProperties};

use super::{Levels, Target, draw_id, effective_levels, generate_directory_id, write_files};
use crate::bootstrap;
use crate::controller::Random;
use crate::error::Error;
use crate::format::InitialVoters;
use crate::node::io_error;

/// The settings for automatic formatting.
#[derive(Clone, Debug)]
pub struct EmptyFormat<'a> {
    /// `node.id`.
    pub node_id: NodeId,
    /// The id for a new cluster. A random one is generated if `None`.
    pub cluster_id: Option<String>,
    /// The directory that holds the metadata log.
    pub metadata_dir: &'a Path,
    /// This node's controller listeners, the default one first.
    pub endpoints: &'a [Endpoint],
}

/// Formats the empty directories, and returns their paths. A directory that is neither formatted nor empty is
/// skipped; the caller rejects it.
///
/// # Errors
/// The metadata directory is empty although others are formatted, or the disk failed.
pub fn format_empty(
    dirs: &mut [LogDir],
    format: &EmptyFormat<'_>,
    now: WallTime,
    random: &mut dyn Random,
) -> Result<Vec<String>, Error> {
    // A new cluster is created only if every directory is empty.
    let formatted = dirs.iter().find_map(|dir| dir.meta().cloned());
    if formatted.is_none() && !all_empty(dirs)? {
        return Ok(Vec::new());
    }

    let is_new = formatted.is_none();
    let cluster_id = match formatted.and_then(|meta| meta.cluster_id).or_else(|| format.cluster_id.clone()) {
        Some(id) => id,
        None => draw_id(random).to_string(),
    };

    // No feature or release version is requested, so the default levels apply.
    let levels = effective_levels(&Default::default(), None, &InitialVoters::Unknown)?;

    let mut paths = Vec::new();
    for dir in dirs.iter_mut().filter(|dir| dir.meta().is_none()) {
        if !is_empty(dir)? {
            continue;
        }
        let is_metadata = dir.path() == format.metadata_dir;
        if is_metadata && !is_new {
            return Err(Error::Refused(format!(
                "{} is empty, but it should hold the metadata log of the cluster {cluster_id}, whose other directories \
                 are formatted: bring the disk back, or restore the directory",
                dir.path().display()
            )));
        }

        format_one(dir, format, &cluster_id, &levels, now, random)?;
        paths.push(dir.path().display().to_string());
    }
    Ok(paths)
}

fn format_one(
    dir: &mut LogDir,
    format: &EmptyFormat<'_>,
    cluster_id: &str,
    levels: &Levels,
    now: WallTime,
    random: &mut dyn Random,
) -> Result<(), Error> {
    let directory_id = generate_directory_id(random);
    let voters = (dir.path() == format.metadata_dir).then(|| voter(format, directory_id));
    let path = dir.path().to_owned();
    let target = Target { path: &path, directory_id, voters, kind: "" };
    let disk = dir.disk().clone();
    write_files(&*disk, &target, &levels.records(), levels.kraft_version, now)?;
    dir.format(MetaProperties::new(cluster_id, format.node_id, directory_id))?;
    Ok(())
}

fn voter(format: &EmptyFormat<'_>, directory: DirectoryId) -> VoterSet {
    let key = ReplicaKey::new(format.node_id, directory);
    [Voter { key, endpoints: format.endpoints.to_vec(), kraft_versions: (0, 1) }].into_iter().collect()
}

fn all_empty(dirs: &[LogDir]) -> Result<bool, Error> {
    for dir in dirs {
        if !is_empty(dir)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether the directory is empty, apart from the files that an interrupted formatting leaves.
fn is_empty(dir: &LogDir) -> Result<bool, Error> {
    let metadata_dir = TopicPartition::new(METADATA_TOPIC, 0).dir_name();
    let disk = dir.disk();
    for entry in list(&**disk, dir.path())? {
        let known = match entry.name.as_str() {
            LOCK_FILE | "lost+found" | bootstrap::NAME => true,
            name if name == metadata_dir => is_unused(&**disk, &dir.path().join(name))?,
            name => name.strip_suffix(".tmp") == Some(meta_properties::FILE_NAME),
        };
        if !known {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns whether the metadata log's directory holds at most the bootstrap snapshot, so no node has run in
/// it.
fn is_unused(disk: &dyn Disk, dir: &Path) -> Result<bool, Error> {
    let voters = quorum::SnapshotId::BOOTSTRAP.file_name();
    Ok(list(disk, dir)?.iter().all(|entry| entry.name == voters))
}

fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<storage::disk::DirEntry>, Error> {
    disk.list(dir).map_err(|error| io_error("list", dir, error))
}
