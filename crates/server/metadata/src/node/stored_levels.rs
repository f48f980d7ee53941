//! Reads the feature levels of a metadata directory without changing any file.
//!
//! A node must refuse a newer cluster before log recovery, an election or the removal of the clean shutdown marker.
//! Damage is left to recovery, which reports it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::ids::Offset;
use bytes::Bytes;
use protocol::Message;
use protocol::metadata_record::MetadataRecord;
use protocol::records::feature_level_record::FeatureLevelRecord;
use quorum::{Content, LogBatches, SnapshotId};
use storage::disk::{Disk, OpenMode, read_full};
use storage::file_names::FileKind;
use wire::batch::Batches;

use crate::bootstrap;
use crate::features::{UnsupportedLevel, check_level};

/// How much of a file is read at a time: more than the largest batch that a controller writes.
const READ_BYTES: u64 = 16 << 20;

/// Checks the levels in the bootstrap records, the latest snapshot and the log after it. `dir` is `metadata.log.dir`.
///
/// # Errors
/// The last level of a feature is not supported.
pub fn check_stored_levels(disk: &Arc<dyn Disk>, dir: &Path) -> Result<(), UnsupportedLevel> {
    let log = super::log_dir(dir);
    let mut levels = BTreeMap::new();
    let names: Vec<String> = disk.list(&log).into_iter().flatten().map(|entry| entry.name).collect();
    let snapshot = names.iter().filter_map(|name| SnapshotId::parse(name)).max();
    let from = snapshot.map_or(Offset::ZERO, |id| id.end_offset);
    if let Some(id) = snapshot {
        scan(&**disk, &log.join(id.file_name()), Offset::ZERO, &mut levels);
    }

    // The scan of the log starts with the segment that contains the snapshot's end offset.
    let files = names.iter().filter_map(|name| FileKind::parse(name));
    let bases: Vec<Offset> = files.filter(|(_, kind)| *kind == FileKind::Log).map(|(base, _)| base).collect();
    for base in &bases[bases.partition_point(|base| *base <= from).saturating_sub(1)..] {
        scan(&**disk, &FileKind::Log.path(&log, *base), from, &mut levels);
    }

    if levels.is_empty() {
        scan(&**disk, &dir.join(bootstrap::NAME), Offset::ZERO, &mut levels);
    }
    levels.iter().try_for_each(|(name, level)| check_level(name, *level))
}

/// Collects the levels of a file's batches from offset `from` on, as far as they can be read. Returns `None` if an I/O
/// error or a damaged batch ends the scan early.
fn scan(disk: &dyn Disk, path: &Path, from: Offset, levels: &mut BTreeMap<String, i16>) -> Option<()> {
    let file = disk.open(path, OpenMode::Read).ok()?;
    let size = file.len().ok()?;
    let mut position = 0;
    while position < size {
        let mut bytes = vec![0; READ_BYTES.min(size - position) as usize];
        read_full(&*file, &mut bytes, position).ok()?;

        let batches = || Batches::new(&bytes).map_while(Result::ok);
        let skipped: usize =
            batches().take_while(|batch| batch.last_offset() < from).map(|batch| batch.size()).sum();
        let whole: usize = batches().map(|batch| batch.size()).sum();
        if whole == 0 {
            return None;
        }
        position += whole as u64;

        for batch in LogBatches::new(Bytes::from(bytes).slice(skipped..whole)) {
            let Content::Data(records) = batch.ok()?.content else { continue };
            for (_, value) in records {
                // The record type is the byte after the frame version, so other records are skipped without being
                // decoded.
                if value.get(1).map(|kind| i16::from(*kind)) == FeatureLevelRecord::SCHEMA.key
                    && let Ok((MetadataRecord::FeatureLevel(record), _)) = MetadataRecord::decode(value)
                {
                    levels.insert(record.name, record.feature_level);
                }
            }
        }
    }
    Some(())
}
