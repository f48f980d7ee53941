//! Formats log directories for a cluster, before a node's first start.
//!
//! ```text
//! every directory    bootstrap.checkpoint                      the initial feature levels
//!                    meta.properties                           cluster, node and directory id; written last
//! metadata directory __cluster_metadata-0/0…0-0…0.checkpoint   the initial voters, with kraft.version 1
//! ```
//! There are two entry points. `ottla storage format` follows the rules and messages of
//! `kafka-storage format`. [`format_empty`] runs at startup, and never touches a directory that holds other
//! files (tested by `a_nonempty_unformatted_directory_is_not_touched`).

mod auto_format;
mod levels;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use base::ids::{DirectoryId, LeaderEpoch, NodeId};
use base::time::WallTime;
use base::uuid::Uuid;
use protocol::metadata_record::MetadataRecord;
use quorum::{SnapshotId, SnapshotWriter, VoterSet};
use storage::disk::{Disk, OpenMode};
use storage::file_names::{METADATA_TOPIC, TopicPartition};
use storage::log_dir::create_durably;
use storage::meta_properties::MetaProperties;

use crate::bootstrap;
use crate::controller::Random;
use crate::error::Error;
use crate::features::metadata_version_name;
use crate::image::{METADATA_VERSION, feature_level};
use crate::node::io_error;

pub use auto_format::{EmptyFormat, format_empty};
pub use levels::{Levels, effective_levels};

/// The options of `storage format`.
#[derive(Clone, Debug)]
pub struct Format {
    /// The cluster's id.
    pub cluster_id: String,
    /// `node.id`.
    pub node_id: NodeId,
    /// `log.dirs`, and `metadata.log.dir` if it is not one of them.
    pub directories: Vec<PathBuf>,
    /// The directory that holds the metadata log.
    pub metadata_dir: PathBuf,
    /// The levels of `--feature`, by name.
    pub features: BTreeMap<String, i16>,
    /// `--release-version`.
    pub release_version: Option<String>,
    /// The initial voters.
    pub voters: InitialVoters,
    /// `--ignore-formatted`.
    pub ignore_formatted: bool,
}

/// The source of the metadata quorum's initial voter set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InitialVoters {
    /// Static voters from `controller.quorum.voters`, with `kraft.version` 0.
    Configured,
    /// `--no-initial-controllers`, or a broker-only node: the voters are learned from the leader.
    Unknown,
    /// `--standalone` or `--initial-controllers`. If this node's voter has no directory id, it gets the
    /// generated one.
    These(VoterSet),
}

/// A directory to format.
struct Target<'a> {
    path: &'a Path,
    directory_id: DirectoryId,
    voters: Option<VoterSet>,
    /// How the output names this kind of directory.
    kind: &'static str,
}

impl Format {
    /// Formats the unformatted directories, and passes the lines to print to `report`. An unreadable
    /// directory is skipped.
    ///
    /// # Errors
    /// An I/O error, or a message for the user, in Kafka's wording where Kafka has one.
    pub fn run(
        &self,
        disk: &dyn Disk,
        now: WallTime,
        random: &mut dyn Random,
        report: &mut dyn FnMut(String),
    ) -> Result<(), Error> {
        self.run_with_users(&[], disk, now, random, report)
    }

    /// Like [`Format::run`], with the records of the first SCRAM users.
    pub fn run_with_users(
        &self,
        users: &[MetadataRecord],
        disk: &dyn Disk,
        now: WallTime,
        random: &mut dyn Random,
        report: &mut dyn FnMut(String),
    ) -> Result<(), Error> {
        let levels = effective_levels(&self.features, self.release_version.as_deref(), &self.voters)?;
        if !users.is_empty() && levels.metadata_version < crate::record_versions::level::SCRAM {
            return Err(Error::Refused(
                "SCRAM is only supported in metadata.version 3.5-IV2 or later.".to_owned(),
            ));
        }

        let empty = self.unformatted(disk, report)?;
        if empty.is_empty() {
            report("All of the log directories are already formatted.".to_owned());
            return Ok(());
        }

        let records = levels.records();
        report(format!("Bootstrap metadata: {}", describe(&records, levels.metadata_version)));
        let records = [&records, users].concat();
        let version = metadata_version_name(levels.metadata_version).unwrap_or("?");

        // `meta.properties` is written last, so a directory whose formatting was interrupted still counts as
        // unformatted.
        for path in empty {
            let target = self.target(path, random);
            report(format!(
                "Formatting {} {} with {METADATA_VERSION} {version}.",
                target.kind,
                path.display()
            ));
            write_files(disk, &target, &records, levels.kraft_version, now)?;
            let meta = MetaProperties::new(self.cluster_id.clone(), self.node_id, target.directory_id);
            meta.write(disk, path)?;
        }
        Ok(())
    }

    /// Returns the directories without `meta.properties`. Checks that the others belong to this node and
    /// cluster.
    fn unformatted(&self, disk: &dyn Disk, report: &mut dyn FnMut(String)) -> Result<Vec<&Path>, Error> {
        let mut empty = Vec::new();
        let mut formatted: Vec<(&Path, Option<DirectoryId>)> = Vec::new();
        for path in &self.directories {
            match MetaProperties::read(disk, path) {
                Ok(None) => empty.push(path.as_path()),
                Ok(Some(meta)) => {
                    self.check_owner(path, &meta)?;
                    check_directory_id(path, meta.directory_id, &formatted)?;
                    formatted.push((path, meta.directory_id));
                }
                Err(_) => {
                    report(format!("I/O error trying to read log directory {}. Ignoring...", path.display()))
                }
            }
        }

        match formatted.first() {
            Some((path, _)) if !self.ignore_formatted => Err(Error::Refused(format!(
                "Log directory {} is already formatted. Use --ignore-formatted to ignore this directory and format the \
                 others.",
                path.display()
            ))),
            None if empty.is_empty() => {
                Err(Error::Refused("No available log directories to format.".to_owned()))
            }
            _ => Ok(empty),
        }
    }

    fn check_owner(&self, path: &Path, meta: &MetaProperties) -> Result<(), Error> {
        let file = path.join(storage::meta_properties::FILE_NAME);
        let file = file.display();
        if let Some(other) = meta.cluster_id.as_ref().filter(|id| **id != self.cluster_id) {
            let ours = &self.cluster_id;
            return Err(Error::Refused(format!(
                "Invalid cluster.id in: {file}. Expected {ours}, but read {other}"
            )));
        }
        if let Some(other) = meta.node_id.filter(|id| *id != self.node_id) {
            return Err(Error::Refused(format!(
                "Stored node id {other} doesn't match previous node id {} in {file}. If you moved your data, make sure \
                 your configured node id matches. If you intend to create a new node, you should remove all data in your \
                 data directories.",
                self.node_id
            )));
        }
        Ok(())
    }

    /// Decides the directory id of `path` and, for the metadata directory, the initial voters to write.
    fn target<'a>(&self, path: &'a Path, random: &mut dyn Random) -> Target<'a> {
        let mut target = Target {
            path,
            directory_id: generate_directory_id(random),
            voters: None,
            kind: "data directory",
        };
        if path != self.metadata_dir {
            return target;
        }

        target.kind = "metadata directory";
        if let InitialVoters::These(voters) = &self.voters {
            target.kind = "dynamic metadata directory";
            let mut voters = voters.clone();
            if let Some(local) = voters.get(self.node_id) {
                target.kind = "dynamic metadata voter directory";
                let mut local = local.clone();
                if local.key.directory == DirectoryId::MIGRATING {
                    local.key.directory = target.directory_id;
                }
                target.directory_id = local.key.directory;
                voters = voters.with(local);
            }
            target.voters = Some(voters);
        }
        target
    }
}

/// Checks that a directory id is unique and not reserved.
fn check_directory_id(
    path: &Path,
    id: Option<DirectoryId>,
    others: &[(&Path, Option<DirectoryId>)],
) -> Result<(), Error> {
    let Some(id) = id else { return Ok(()) };
    let shown = path.display();
    if id.0.is_reserved() {
        return Err(Error::Refused(format!("Invalid reserved directory ID {id} found in {shown}")));
    }
    match others.iter().find(|(_, other)| *other == Some(id)) {
        Some((other, _)) => Err(Error::Refused(format!(
            "Duplicate directory ID Optional[{id}] found. It was the ID of {}, but also of {shown}",
            other.display()
        ))),
        None => Ok(()),
    }
}

/// Writes everything but `meta.properties`.
fn write_files(
    disk: &dyn Disk,
    target: &Target<'_>,
    records: &[MetadataRecord],
    kraft_version: i16,
    now: WallTime,
) -> Result<(), Error> {
    let path = target.path;
    create_durably(disk, path)?;
    write_file(disk, &path.join(bootstrap::NAME), &bootstrap::write(records, now))?;
    if let Some(voters) = &target.voters {
        let dir = path.join(TopicPartition::new(METADATA_TOPIC, 0).dir_name());
        disk.create_dir_all(&dir).map_err(|error| io_error("create", &dir, error))?;
        let writer = SnapshotWriter::new(LeaderEpoch(0), now, now, Some((kraft_version, voters)));
        write_file(disk, &dir.join(SnapshotId::BOOTSTRAP.file_name()), &writer.finish())?;
        disk.sync_dir(&dir).map_err(|error| io_error("sync", &dir, error))?;
    }
    disk.sync_dir(path).map_err(|error| io_error("sync", path, error))
}

/// Writes and fsyncs a file in place. The write need not be atomic, because the file is not read until
/// `meta.properties` exists.
fn write_file(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<(), Error> {
    let write = || -> io::Result<()> {
        let file = disk.open(path, OpenMode::Truncate)?;
        file.write_at(&mut [IoSlice::new(content)], 0)?;
        file.sync_data()
    };
    write().map_err(|error| io_error("write", path, error))
}

/// Returns a random id that is valid by Kafka's rules.
pub fn draw_id(random: &mut dyn Random) -> Uuid {
    loop {
        if let Some(id) = Uuid::from_random(random.bits()) {
            return id;
        }
    }
}

fn generate_directory_id(random: &mut dyn Random) -> DirectoryId {
    DirectoryId(draw_id(random))
}

/// Formats the bootstrap records as `kafka-storage` prints them.
fn describe(records: &[MetadataRecord], metadata_version: i16) -> String {
    let record = |record: &MetadataRecord| match record {
        MetadataRecord::FeatureLevel(record) => format!(
            "ApiMessageAndVersion(FeatureLevelRecord(name='{}', featureLevel={}) at version 0)",
            record.name, record.feature_level
        ),
        other => format!("ApiMessageAndVersion({other:?} at version 0)"),
    };
    let records: Vec<_> = records.iter().map(record).collect();
    format!(
        "BootstrapMetadata(records=[{}], metadataVersionLevel={metadata_version}, source=format command)",
        records.join(", ")
    )
}

impl Levels {
    /// Returns the records that finalize these levels: `metadata.version`, then those above 0, sorted by
    /// name.
    pub fn records(&self) -> Vec<MetadataRecord> {
        let mut records = vec![feature_level(METADATA_VERSION, self.metadata_version)];
        let others = self.others.iter().filter(|(_, level)| **level > 0);
        records.extend(others.map(|(name, level)| feature_level(name, *level)));
        records
    }
}
