//! Cleans up the temporary files of an interrupted segment deletion or compaction.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use base::ids::Offset;

use crate::disk::{DirEntry, Disk};
use crate::error::{Error, IoContext};
use crate::file_names::{FileKind, suffix};
use crate::location::LogLocation;
use crate::scan::{Scan, Step};

/// A partition directory's files after the cleanup.
pub(super) struct SegmentFiles {
    /// The segments, in order.
    pub(super) segments: Vec<FoundSegment>,
    /// Offsets of the producer snapshots, in order.
    pub(super) snapshots: Vec<Offset>,
}

/// A segment found in the directory listing.
pub(super) struct FoundSegment {
    pub(super) base: Offset,
    pub(super) size: u64,
    pub(super) allocated_bytes: u64,
    /// The kinds of the segment's index files.
    pub(super) kinds: Vec<FileKind>,
}

/// Deletes temporary files and orphaned indexes, completes interrupted swaps, and returns the remaining
/// files. `names` comes from [`list`].
pub(super) fn clear(location: &Arc<LogLocation>, mut names: Vec<String>) -> Result<SegmentFiles, Error> {
    let is_temporary = |name: &String| {
        [suffix::DELETED, suffix::CLEANED, suffix::SWAP].iter().any(|suffix| name.ends_with(suffix))
    };
    if names.iter().any(is_temporary) {
        remove_temporary(location, &names)?;
        complete_swaps(location, &list(location.disk(), &location.dir())?)?;
        names = list(location.disk(), &location.dir())?;
    }

    let files: Vec<(Offset, FileKind)> = names.iter().filter_map(|name| FileKind::parse(name)).collect();
    let mut logs: BTreeMap<Offset, Vec<FileKind>> = BTreeMap::new();
    for (base, _) in files.iter().filter(|(_, kind)| *kind == FileKind::Log) {
        logs.insert(*base, Vec::new());
    }

    // Assign each index to its segment. An index without a segment is an orphan.
    let mut snapshots = Vec::new();
    for (base, kind) in files {
        match (kind, logs.get_mut(&base)) {
            (FileKind::Log, _) => {}
            (FileKind::ProducerSnapshot, _) => snapshots.push(base),
            (_, Some(kinds)) => kinds.push(kind),
            (_, None) => remove(location, &kind.name(base))?,
        }
    }

    let mut segments = Vec::with_capacity(logs.len());
    for (base, kinds) in logs {
        let path = location.path(FileKind::Log, base);
        let file = location.disk().metadata(&path).context("stat", &path)?;
        segments.push(FoundSegment { base, size: file.length, allocated_bytes: file.allocated_bytes, kinds });
    }
    snapshots.sort_unstable();
    Ok(SegmentFiles { segments, snapshots })
}

/// Deletes `.deleted` and `.cleaned` files, and the `.swap` files at or above the lowest `.cleaned` base
/// offset, whose rename to `.swap` did not complete.
fn remove_temporary(location: &LogLocation, names: &[String]) -> Result<(), Error> {
    let unfinished = names.iter().filter_map(|name| base_of(name, suffix::CLEANED)).min();
    for name in names {
        let of_unfinished = match (base_of(name, suffix::SWAP), unfinished) {
            (Some(base), Some(unfinished)) => base >= unfinished,
            _ => false,
        };
        if name.ends_with(suffix::DELETED) || name.ends_with(suffix::CLEANED) || of_unfinished {
            remove(location, name)?;
        }
    }
    Ok(())
}

/// Deletes the segments whose offsets the `.swap` files cover, and then removes the `.swap` suffix from those files.
fn complete_swaps(location: &LogLocation, names: &[String]) -> Result<(), Error> {
    let log_swap = format!("{}{}", FileKind::Log.suffix(), suffix::SWAP);
    let swaps: Vec<&String> = names.iter().filter(|name| name.ends_with(suffix::SWAP)).collect();

    // Find the range of offsets that the new segments cover.
    let mut replaced: Option<(Offset, Offset)> = None;
    for name in swaps.iter().filter(|name| name.ends_with(&log_swap)) {
        let Some(base) = base_of(name, suffix::SWAP) else { continue };
        let end = end_of(location, name, base)?;
        replaced = Some(replaced.map_or((base, end), |(from, to)| (from.min(base), to.max(end))));
    }

    if let Some((from, to)) = replaced {
        for name in names {
            let is_replaced = FileKind::parse(name)
                .is_some_and(|(base, kind)| kind != FileKind::ProducerSnapshot && base >= from && base < to);
            if is_replaced {
                remove(location, name)?;
            }
        }
    }

    for name in swaps {
        let dir = location.dir();
        let plain = name.strip_suffix(suffix::SWAP).expect("the name was chosen by its suffix");
        let (from, to) = (dir.join(name), dir.join(plain));
        location.disk().rename(&from, &to).context("rename", &from)?;
    }
    Ok(())
}

/// Returns the offset after a file's last batch.
fn end_of(location: &LogLocation, name: &str, base: Offset) -> Result<Offset, Error> {
    let path = location.dir().join(name);
    let file = location.disk().open(&path, crate::disk::OpenMode::Read).context("open", &path)?;
    let size = file.len().context("stat", &path)?;
    let mut scan = Scan::new(file, 0, size);
    let mut end = base;
    while let Step::Batch(batch) = scan.next_header().context("read", &path)? {
        end = batch.next_offset();
    }
    Ok(end)
}

/// Returns the base offset in the name of a file that has the temporary `suffix`.
fn base_of(name: &str, suffix: &str) -> Option<Offset> {
    FileKind::parse(name.strip_suffix(suffix)?).map(|(base, _)| base)
}

/// Returns the names of the files in a partition directory.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, Error> {
    let entries: Vec<DirEntry> = disk.list(dir).context("list", dir)?;
    Ok(entries.into_iter().filter(|entry| !entry.is_dir).map(|entry| entry.name).collect())
}

fn remove(location: &LogLocation, name: &str) -> Result<(), Error> {
    let path = location.dir().join(name);
    location.disk().remove_file(&path).context("remove", &path)
}
