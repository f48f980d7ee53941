//! Process-wide upkeep that must not run on a request's path.

use std::sync::Arc;
use std::time::Duration;

use broker::broker::Broker;
use net::clock::SystemClock;
use rustix::process::{Resource, getrlimit};
use tokio::task::spawn_blocking;

use crate::heap::{Trimmer, release_free_memory};

const INTERVAL: Duration = Duration::from_millis(500);
/// The change in the number of partitions after which memory is returned.
const PARTITIONS_STEP: usize = 200;
/// The number of descriptors for which the kernel's table is grown in advance. Each costs 8 bytes.
const DESCRIPTORS: u64 = 16_384;

/// Runs until the runtime shuts down.
pub async fn run(broker: Arc<Broker>, clock: SystemClock) {
    tokio::time::sleep(INTERVAL).await;
    spawn_blocking(grow_descriptor_table);

    let (mut released_at, mut previous) = (0, broker.partition_count());
    let mut trimmer = Trimmer::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        broker.tick_activity_and_log_losses(clock.mono());
        trimmer.tick(|| drop(spawn_blocking(release_free_memory)));

        let count = broker.partition_count();
        // Loading, creating or deleting many partitions frees much memory between allocations that stay. That memory is
        // returned once the count has stopped changing.
        let is_steady = count == previous;
        previous = count;
        if is_steady && count.abs_diff(released_at) >= PARTITIONS_STEP {
            released_at = count;
            spawn_blocking(release_free_memory);
        }
    }
}

/// Grows the process's table of file descriptors in advance. Linux doubles the table on demand, and the call that
/// needs the room waits for an RCU grace period: tens of ms in the middle of a segment roll or an accept.
fn grow_descriptor_table() {
    let limit = getrlimit(Resource::Nofile).current.map_or(DESCRIPTORS, |limit| limit.min(DESCRIPTORS));
    // Only the size of the table matters, so the copy is closed at once.
    let _ = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), limit as i32 - 1);
}
