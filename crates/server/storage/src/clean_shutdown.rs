//! `.kafka_cleanshutdown`: the clean shutdown marker. Written last at shutdown and removed first at startup.
//!
//! If the marker exists, indexes and producer snapshots need no recovery. Kafka 4.0 also stores the broker epoch in
//! the marker, as `{"version":0,"brokerEpoch":17}`, from which the controller detects an unclean restart (KIP-966).
//! Older versions may leave the marker empty.

use std::path::{Path, PathBuf};

use base::ids::BrokerEpoch;

use crate::disk::{Disk, read_file, remove_if_there, replace_file};
use crate::error::{Error, IoContext};

/// The file's name in a log directory.
pub const FILE_NAME: &str = ".kafka_cleanshutdown";

/// The content of the clean shutdown marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanShutdown {
    /// The broker epoch at shutdown, if the marker has one.
    pub broker_epoch: Option<BrokerEpoch>,
}

/// Reads the marker. Returns `None` after an unclean shutdown.
///
/// # Errors
/// An I/O operation failed.
pub fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<CleanShutdown>, Error> {
    let path = path(dir);
    let Some(bytes) = read_file(disk, &path).context("read", &path)? else { return Ok(None) };
    let text = String::from_utf8_lossy(&bytes);
    Ok(Some(CleanShutdown { broker_epoch: broker_epoch(&text).map(BrokerEpoch) }))
}

/// Writes the marker durably.
///
/// # Errors
/// An I/O operation failed.
pub fn write(disk: &dyn Disk, dir: &Path, broker_epoch: BrokerEpoch) -> Result<(), Error> {
    let path = path(dir);
    let text = format!("{{\"version\":0,\"brokerEpoch\":{broker_epoch}}}");
    replace_file(disk, &path, text.as_bytes()).context("write", &path)
}

/// Removes the marker and fsyncs the directory, so that a crash cannot restore the marker.
///
/// # Errors
/// An I/O operation failed: nothing may be written to the directory's logs.
pub fn remove(disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
    let path = path(dir);
    remove_if_there(disk, &path).context("remove", &path)?;
    disk.sync_dir(dir).context("sync", dir)
}

fn path(dir: &Path) -> PathBuf {
    dir.join(FILE_NAME)
}

/// Parses the number after `"brokerEpoch":`. An unparsable marker still indicates a clean shutdown.
fn broker_epoch(text: &str) -> Option<i64> {
    let (_, after) = text.split_once("\"brokerEpoch\"")?;
    let value = after.trim_start().strip_prefix(':')?.trim_start();
    let end = value.find(|c: char| c != '-' && !c.is_ascii_digit()).unwrap_or(value.len());
    value[..end].parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::MemoryDisk;

    #[test]
    fn the_marker_is_valid_with_or_without_a_broker_epoch() {
        let check = |text: &str, expect: Option<i64>| {
            let disk = MemoryDisk::new();
            disk.set_content(&Path::new("/d").join(FILE_NAME), text.as_bytes());
            let mark = read(&disk, Path::new("/d")).unwrap().unwrap();
            assert_eq!(mark.broker_epoch.map(|epoch| epoch.0), expect, "{text:?}");
        };
        check("", None);
        check("{\"version\":0,\"brokerEpoch\":17}", Some(17));
        check("{ \"brokerEpoch\" : -1, \"version\" : 0 }", Some(-1));
        check("{\"version\":0}", None);
        check("{\"brokerEpoch\":x}", None);
    }

    #[test]
    fn the_marker_is_written_and_removed() {
        let disk = MemoryDisk::new();
        let dir = Path::new("/d");
        disk.create_dir_all(dir).unwrap();
        remove(&disk, dir).unwrap();
        write(&disk, dir, BrokerEpoch(5)).unwrap();
        assert_eq!(read(&disk, dir).unwrap(), Some(CleanShutdown { broker_epoch: Some(BrokerEpoch(5)) }));
        remove(&disk, dir).unwrap();
        assert_eq!(read(&disk, dir).unwrap(), None);
    }
}
