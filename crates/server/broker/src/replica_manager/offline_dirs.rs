//! Handles a log directory failure: its partitions go offline, and the other directories keep serving.

use std::sync::Arc;

use super::ReplicaManager;
use crate::log_dirs::{LogDirState, check_online_dirs};
use crate::shard::Op;

impl ReplicaManager {
    /// Takes the partitions of newly failed directories offline. Returns an error if the node must shut down.
    pub(super) fn take_failed_dirs_offline(&mut self) -> Result<(), String> {
        let mut failed = Vec::new();
        for dir in self.dirs.iter_mut().filter(|dir| !dir.is_taken_offline && !dir.state.is_online()) {
            dir.is_taken_offline = true;
            failed.push(dir.state.clone());
        }
        for dir in &failed {
            self.take_dir_offline(dir);
        }
        if failed.is_empty() { Ok(()) } else { check_online_dirs(&self.broker.log_dirs()) }
    }

    fn take_dir_offline(&mut self, dir: &Arc<LogDirState>) {
        let path = dir.path();
        let mut count = 0;
        for handle in self.broker.partitions() {
            if !Arc::ptr_eq(&handle.shared.log_dir(), dir) {
                continue;
            }
            handle.shared.set_offline();
            handle.shard.submit_one(Op::TakeOffline(handle.slot));
            count += 1;
        }

        // The directory's pending deletions happen at the next startup that can read it.
        self.removals.retain(|(_, removal)| !removal.starts_with(path));
        tracing::error!(dir = %path.display(), partitions = count, "partitions went offline with their log directory");
    }
}
