//! `.ottla_ballast`: disk space that a log directory holds back for the moment another program fills its
//! volume.
//!
//! Writes in flight, checkpoints and the metadata log then take their space from this file. The space is released in
//! small steps, because the other program may take whatever is free.

use std::io;
use std::path::Path;

use crate::disk::{Disk, OpenMode, Space};

pub(crate) const FILE_NAME: &str = ".ottla_ballast";
const BYTES_MAX: u64 = 16 << 20;
const STEP_BYTES: u64 = 16 << 10;

/// The size of a complete ballast file on this volume.
pub fn full_size(space: Space) -> u64 {
    BYTES_MAX.min(space.total_bytes / 16)
}

/// The current size of the ballast file in `dir`.
pub fn size(disk: &dyn Disk, dir: &Path) -> u64 {
    disk.metadata(&dir.join(FILE_NAME)).map_or(0, |file| file.length)
}

/// Creates the ballast file in `dir`, or extends it to `bytes`.
///
/// # Errors
/// The space cannot be allocated.
pub fn fill(disk: &dyn Disk, dir: &Path, bytes: u64) -> io::Result<()> {
    disk.open(&dir.join(FILE_NAME), OpenMode::Create)?.allocate(bytes)
}

/// Frees one step of the ballast. Returns false if no ballast was left.
pub(crate) fn release(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    let file = disk.open(&dir.join(FILE_NAME), OpenMode::Write)?;
    let length = file.len()?;
    file.set_len(length.saturating_sub(STEP_BYTES.max(length / 128)))?;
    Ok(length > 0)
}
