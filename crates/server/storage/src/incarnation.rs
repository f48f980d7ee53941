//! `.ottla_incarnation`: the time (see [`Disk::incarnation`]) in which all logs of the directory were opened last.
//!
//! If it still is that time, a crash was one of the process alone: everything that was written is there, in the order in
//! which it was written, and only the last write of each file may be a part of what it should have been. If it is another
//! time, or there is no such file, nothing is known and what was not synced is suspect. The file is Ottla's own; Apache
//! Kafka leaves files that it does not know alone. It need not be synced: a loss of power ends the time that it names.

use std::io::IoSlice;
use std::path::Path;

use base::ids::BrokerEpoch;
use base::uuid::Uuid;

use crate::disk::{Disk, OpenMode, read_file};
use crate::error::{Error, IoContext};

/// The file's name in a log directory.
pub(crate) const FILE_NAME: &str = ".ottla_incarnation";

/// Incarnations that are remembered at most: a cluster without a majority of controllers registers none of them.
const IDS_MAX: usize = 1000;

/// The processes of a broker that wrote into a log directory last, and lost nothing since.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incarnation {
    /// The last epoch that was heard of.
    pub epoch: Option<BrokerEpoch>,
    /// What they wanted to register as since, newest first. If the cluster knows one of them, what the cluster knows is its
    /// epoch: the process ended before it heard that.
    pub ids: Vec<Uuid>,
}

impl Incarnation {
    /// The same with another process, which wants to register as `id`.
    #[must_use]
    pub fn followed_by(&self, id: Uuid) -> Self {
        let ids = [id].into_iter().chain(self.ids.iter().copied()).take(IDS_MAX);
        Self { epoch: self.epoch, ids: ids.collect() }
    }
}

/// Reads who wrote last; `None` when another time has begun.
///
/// # Errors
/// The disk failed.
pub(crate) fn read(disk: &dyn Disk, dir: &Path) -> Result<Option<Incarnation>, Error> {
    let path = dir.join(FILE_NAME);
    let Some(found) = read_file(disk, &path).context("read", &path)? else { return Ok(None) };
    let now = disk.incarnation(dir).context("look at", dir)?;
    let found = String::from_utf8_lossy(&found);
    let mut lines = found.split('\n');
    let time = lines.next().unwrap_or_default();
    let epoch = lines.next().and_then(|line| line.trim().parse().ok()).map(BrokerEpoch);
    let ids = lines.map_while(|line| line.trim().parse().ok()).collect();
    Ok(now.filter(|now| now == time).map(|_| Incarnation { epoch, ids }))
}

/// Writes down what time it is, and the broker that writes from now on. Only when nothing in the directory is suspect.
///
/// # Errors
/// The disk failed.
pub(crate) fn write(disk: &dyn Disk, dir: &Path, broker: &Incarnation) -> Result<(), Error> {
    let Some(now) = disk.incarnation(dir).context("look at", dir)? else { return Ok(()) };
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
    fn it_ends_with_the_machine_and_not_with_the_process() {
        let check = |crash: Option<Crash>, damage: Option<&str>, expect: bool| {
            let (disk, dir) = (MemoryDisk::new(), Path::new("/d"));
            disk.create_dir_all(dir).unwrap();
            disk.sync_dir(Path::new("/")).unwrap();
            assert_eq!(read(&disk, dir).unwrap(), None, "nobody was here before");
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
