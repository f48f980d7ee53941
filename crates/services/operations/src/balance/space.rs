//! The space that each log directory has for moves, and the choice of a directory for a new replica.

use std::collections::HashMap;

use base::config::disk_limits;
use base::ids::NodeId;
use client::TopicPartition;
use client::admin::Admin;

use crate::Result;

pub(super) const CORDONED: &str = "cordoned.log.dirs";
const RESERVE: &str = "ottla.disk.reserve.bytes";

/// A log directory of a running broker.
#[derive(Clone, Debug)]
pub(super) struct Directory {
    pub(super) path: String,
    pub(super) has_failed: bool,
    /// Whether the directory accepts new replicas.
    pub(super) is_open: bool,
    /// The free bytes, less the reserve and the headroom of live traffic; `u64::MAX` if the broker does not tell.
    pub(super) room: u64,
    /// The size of each replica in the directory.
    pub(super) sizes: HashMap<TopicPartition, u64>,
}

pub(super) async fn directories(admin: &Admin, broker: NodeId) -> Result<Vec<Directory>> {
    let configs = admin.describe_broker_configs(broker, &[CORDONED, RESERVE]).await?;
    let config = |name: &str| configs.iter().find(|entry| entry.name == name)?.value.as_deref();
    let reserve = config(RESERVE).and_then(|text| text.parse().ok()).unwrap_or(-1);
    let (logs, volumes) = (admin.describe_log_dirs(broker).await?, admin.describe_volumes(broker).await?);

    let directories = volumes.into_iter().map(|volume| {
        let room = volume.total_bytes.zip(volume.usable_bytes).map_or(u64::MAX, |(total, usable)| {
            let total = total.unsigned_abs();
            let kept = disk_limits::reserve_bytes(reserve, total) + disk_limits::headroom_bytes(total);
            usable.unsigned_abs().saturating_sub(kept)
        });
        let mut cordoned = config(CORDONED).unwrap_or_default().split(',');
        let replicas = logs.iter().filter(|dir| dir.path == volume.path).flat_map(|dir| &dir.partitions);
        Directory {
            has_failed: !volume.error.is_none(),
            is_open: volume.error.is_none() && !cordoned.any(|dir| ["*", &volume.path].contains(&dir.trim())),
            room,
            sizes: replicas
                .filter(|replica| !replica.is_future)
                .map(|replica| (replica.partition.clone(), replica.size.max(0).unsigned_abs()))
                .collect(),
            path: volume.path,
        }
    });
    Ok(directories.collect())
}

/// Reserves the space for a new replica, and returns its directory. As on a broker, the directory with the fewest
/// replicas is preferred, unless the replica would take more than half of its room.
pub(super) fn allocate<'a>(dirs: &'a mut [Directory], name: &TopicPartition, bytes: u64) -> Option<&'a str> {
    let fitting = dirs.iter_mut().filter(|dir| dir.is_open && bytes < dir.room);
    let dir = fitting.min_by_key(|dir| (bytes > dir.room / 2, dir.sizes.len()))?;
    dir.room -= bytes;
    dir.sizes.insert(name.clone(), bytes);
    Some(&dir.path)
}

/// Returns the room of the directory that has the most.
pub(super) fn largest_room(dirs: &[Directory]) -> u64 {
    dirs.iter().filter(|dir| dir.is_open).map(|dir| dir.room).max().unwrap_or(0)
}
