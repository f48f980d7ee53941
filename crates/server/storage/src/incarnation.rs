//! `.ottla_incarnation`: the boot and mount ([`Disk::incarnation`]) under which the logs were last recovered.
//!
//! If the boot and mount are unchanged, only the process crashed: the page cache holds every write in order, and only
//! each file's last write can be partial. If they differ or this file is missing, unsynced data needs full recovery.
//! This file needs no fsync, because a power loss changes the boot id anyway. Apache Kafka ignores the file.

use std::io::IoSlice;
use std::path::Path;

use base::ids::BrokerEpoch;
use base::uuid::Uuid;

use crate::disk::{Disk, OpenMode, read_file};
use crate::error::{Error, IoContext};

/// The file's name in a log directory.
pub(crate) const FILE_NAME: &str = ".ottla_incarnation";

/// The limit on stored incarnation ids, which accumulate while the controller quorum is unavailable.
const IDS_MAX: usize = 1000;

/// The broker processes that last wrote to a log directory, with no data loss since.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incarnation {
    /// The last broker epoch that the controller's response confirmed.
    pub epoch: Option<BrokerEpoch>,
    /// The incarnation ids used in registrations since `epoch` was confirmed, newest first. If the controller has one
    /// of these ids, the controller's epoch for the broker is current: the process died before it received the
    /// response.
    pub ids: Vec<Uuid>,
}

impl Incarnation {
    /// Returns a copy with `id` added as the newest incarnation id.
    #[must_use]
    pub fn followed_by(&self, id: Uuid) -> Self {
        let ids = [id].into_iter().chain(self.ids.iter().copied()).take(IDS_MAX);
        Self { epoch: self.epoch, ids: ids.collect() }
    }
}

/// Reads the file. Returns `None` if the file is missing, or if the boot or mount has changed.
///
/// # Errors
/// An I/O operation failed.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Incarnation>, Error> {
    let path = dir.join(FILE_NAME);
    let Some(found) = read_file(disk, &path).context("read", &path)? else { return Ok(None) };
    let now = disk.incarnation(dir).context("stat", dir)?;

    let found = String::from_utf8_lossy(&found);
    let mut lines = found.split('\n');
    let stored = lines.next().unwrap_or_default();
    let epoch = lines.next().and_then(|line| line.trim().parse().ok()).map(BrokerEpoch);
    let ids = lines.map_while(|line| line.trim().parse().ok()).collect();
    Ok(now.filter(|now| now == stored).map(|_| Incarnation { epoch, ids }))
}

/// Records the current boot and mount, and the broker's registration. Call only after all logs are recovered.
///
/// # Errors
/// An I/O operation failed.
pub(crate) fn write(disk: &dyn Disk, dir: &Path, broker: &Incarnation) -> Result<(), Error> {
    let Some(now) = disk.incarnation(dir).context("stat", dir)? else { return Ok(()) };
    let epoch = broker.epoch.map(|epoch| epoch.to_string()).unwrap_or_default();
    let ids = broker.ids.iter().map(|id| format!("\n{id}"));
    let text = format!("{now}\n{epoch}{}", ids.collect::<String>());
    let path = dir.join(FILE_NAME);
    let file = disk.open(&path, OpenMode::Truncate).context("create", &path)?;
    file.write_at(&mut [IoSlice::new(text.as_bytes())], 0).context("write", &path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::{Crash, MemoryDisk};

    #[test]
    fn the_incarnation_survives_a_process_crash_but_not_a_reboot() {
        let check = |crash: Option<Crash>, damage: Option<&str>, expect: bool| {
            let (disk, dir) = (MemoryDisk::new(), Path::new("/d"));
            disk.create_dir_all(dir).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            assert_eq!(read(&disk, dir).unwrap(), None, "a new directory has no incarnation");
            let kept = Incarnation { epoch: Some(BrokerEpoch(17)), ids: vec![Uuid::from_u128(5)] };
            let kept = kept.followed_by(Uuid::from_u128(6));
            write(&disk, dir, &kept).unwrap();
            crash.into_iter().for_each(|crash| disk.crash(crash));
            damage.into_iter().for_each(|text| disk.set_content(&dir.join(FILE_NAME), text.as_bytes()));
            assert_eq!(read(&disk, dir).unwrap(), expect.then(|| kept.clone()), "{crash:?} {damage:?}");
            for less in [
                Incarnation { epoch: None, ..kept.clone() },
                Incarnation { ids: Vec::new(), ..kept },
                Incarnation::default(),
            ] {
                write(&disk, dir, &less).unwrap();
                assert_eq!(read(&disk, dir).unwrap(), Some(less));
            }
        };
        check(None, None, true);
        check(Some(Crash::KeepAll), None, true);
        check(Some(Crash::LoseUnsynced), None, false);
        (0..20).for_each(|seed| check(Some(Crash::Torn(seed)), None, false));
        check(None, Some(""), false);
        check(None, Some("7"), false);
    }
}
