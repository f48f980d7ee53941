//! Remedies for a corrupt `meta.properties` and for a corrupt metadata snapshot.

use std::path::Path;

use base::ids::{DirectoryId, NodeId, Offset};
use base::text::decode_lossy;

use super::{Known, Remedy, bases};
use crate::disk::{Disk, read_file};
use crate::error::{Error, IoContext};
use crate::file_names::{METADATA_TOPIC, TopicPartition};
use crate::meta_properties::{self, MetaProperties};

/// Rebuilds `meta.properties` from its readable keys and the operator's options.
pub(super) fn restored(disk: &dyn Disk, dir: &Path, known: &Known) -> Result<Remedy, Error> {
    let path = dir.join(meta_properties::FILE_NAME);
    let bytes = read_file(disk, &path).context("read", &path)?.unwrap_or_default();
    let pairs = meta_properties::parse_properties(&decode_lossy(&bytes));
    let read = |name: &str| pairs.get(name).filter(|value| !value.is_empty());

    let node = read("node.id").or_else(|| read("broker.id")).and_then(|id| id.parse().ok()).map(NodeId);
    let Some(node_id) = known.node_id.or(node) else {
        return Ok(Remedy::Ask("the node id is unknown; pass --node-id".into()));
    };
    let Some(cluster_id) = known.cluster_id.as_ref().or_else(|| read("cluster.id")) else {
        return Ok(Remedy::Ask("the cluster id is unknown; pass --cluster-id".into()));
    };

    let stored = read("directory.id").and_then(|id| id.parse().ok()).map(DirectoryId);
    // A quorum voter is identified by its directory id (KIP-853), so a directory with a metadata log must not get a
    // new id.
    let unused = || known.unused_directory_id.filter(|_| disk.metadata(&metadata_dir(dir)).is_err());
    match stored.or(known.directory_id).or_else(unused) {
        Some(directory_id) => {
            Ok(Remedy::Identify(MetaProperties::new(cluster_id.clone(), node_id, directory_id)))
        }
        None => {
            Ok(Remedy::Ask("the directory id in the metadata quorum is unknown; pass --directory-id".into()))
        }
    }
}

/// Returns the remedy for a corrupt metadata snapshot, which is dispensable if the log starts at offset 0.
pub(super) fn without_snapshot(disk: &dyn Disk, dir: &Path) -> Result<Remedy, Error> {
    let path = metadata_dir(dir);
    let first = match bases(disk, &path) {
        Ok(bases) => bases.first().copied(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => return Err(error).context("list", &path),
    };
    Ok(match first {
        Some(Offset::ZERO) => Remedy::MoveToBackup,
        _ => {
            Remedy::Ask("the metadata log does not start at offset 0; copy it from another controller".into())
        }
    })
}

fn metadata_dir(dir: &Path) -> std::path::PathBuf {
    dir.join(TopicPartition::new(METADATA_TOPIC, 0).dir_name())
}
