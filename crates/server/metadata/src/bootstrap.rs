//! `bootstrap.checkpoint`: the records that the first controller of a new cluster writes.
//!
//! The file is in the root of a log directory and has the format of a snapshot. Formatting the storage writes it.
//! Kafka 4.4 puts the records into the first snapshot instead (KIP-1170). Without either file, a new cluster starts at
//! the latest `metadata.version`, with no other feature.

use std::path::{Path, PathBuf};

use base::ids::LeaderEpoch;
use base::time::WallTime;
use bytes::Bytes;
use protocol::metadata_record::MetadataRecord;
use quorum::{Snapshot, SnapshotId, SnapshotWriter};
use storage::disk::{Disk, read_file};

use crate::error::Error;
use crate::image::{METADATA_VERSION, feature_level};
use crate::node::io_error;
use crate::record_versions::level;

/// The file's name.
pub const NAME: &str = "bootstrap.checkpoint";

/// Returns the bootstrap records in `dir`, or only the latest `metadata.version` if it has none.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Vec<MetadataRecord>, Error> {
    for path in [crate::node::log_dir(dir).join(SnapshotId::BOOTSTRAP.file_name()), dir.join(NAME)] {
        let records = read_records(disk, path)?;
        if !records.is_empty() {
            return Ok(records);
        }
    }
    Ok(vec![feature_level(METADATA_VERSION, level::LATEST)])
}

fn read_records(disk: &dyn Disk, path: PathBuf) -> Result<Vec<MetadataRecord>, Error> {
    let bytes = read_file(disk, &path).map_err(|error| io_error("read", &path, error))?;
    let Some(bytes) = bytes else { return Ok(Vec::new()) };
    let snapshot =
        Snapshot::read(Bytes::from(bytes)).map_err(|error| Error::Quorum { path: path.clone(), error })?;

    let decode = |value: Bytes| MetadataRecord::decode(value).map(|(record, _)| record);
    let records = snapshot.records.into_iter().map(decode).collect::<Result<_, _>>();
    records.map_err(|error| Error::Quorum {
        path: path.clone(),
        error: quorum::Error::Decode { what: "bootstrap record", error },
    })
}

/// Returns the file's contents for `records`.
pub(crate) fn write(records: &[MetadataRecord], now: WallTime) -> Vec<u8> {
    let mut writer = SnapshotWriter::new(LeaderEpoch(0), now, WallTime(0), None);
    for record in records {
        let mut value = wire::output::Output::new();
        record.encode(0, &mut value).expect("bootstrap records are small and of version 0");
        writer.append(&value.to_bytes().expect("the output has no file ranges"));
    }
    writer.finish()
}
