//! The node's log cleaner. It processes one segment per turn, so that any event can interleave with a
//! compaction.

use std::io::ErrorKind;

use base::time::{MonoTime, Now};
use broker::compaction_round::{Cleaning, memory};
use broker::partition::PartitionHandle;
use storage::compaction::{CleanError, CleanRound, Cleanable, Throttler, dirtiest};

use super::Node;

/// The state of the log cleaner between turns.
#[derive(Default)]
pub(super) struct Cleaner {
    next_turn: MonoTime,
    under_way: Option<(PartitionHandle, CleanRound)>,
    has_swapped: bool,
}

struct Unhurried;

impl Throttler for Unhurried {
    fn throttle(&mut self, _: usize) -> bool {
        true
    }
}

impl Node {
    /// Returns when the cleaner runs next; `None` until the node serves and has a compacted log.
    pub fn next_cleaning(&self) -> Option<MonoTime> {
        (self.shards.has_compacted && self.is_serving()).then_some(self.cleaner.next_turn)
    }

    /// Whether the cleaner has replaced a segment since the node started.
    pub fn has_cleaned(&self) -> bool {
        self.cleaner.has_swapped
    }

    /// Starts a compaction, or runs its next step.
    ///
    /// # Errors
    /// The compaction failed for a reason other than an injected fault.
    pub fn run_cleaner(&mut self, now: Now) -> Result<(), String> {
        self.cleaner.next_turn = now.mono.plus_ms(self.broker.config().log_cleaner_backoff_ms);
        match self.clean(now) {
            Ok(()) | Err(CleanError::Aborted) => Ok(()),
            // The simulator's failing directory; a real cleaner takes it offline too.
            Err(CleanError::Failed(storage::Error::Io { path, source, .. }))
                if source.kind() == ErrorKind::Other =>
            {
                self.dirs
                    .states()
                    .iter()
                    .filter(|dir| path.starts_with(dir.path()))
                    .for_each(|dir| dir.fail("a write failed"));
                Ok(())
            }
            Err(CleanError::Failed(storage::Error::Io { source, .. }))
                if source.kind() == ErrorKind::StorageFull =>
            {
                Ok(())
            }
            Err(CleanError::Failed(storage::Error::Offline(_)))
                if self.broker.offline_log_dir_count() > 0 =>
            {
                Ok(())
            }
            Err(error) => Err(format!("a log is not compacted: {error}")),
        }
    }

    fn clean(&mut self, now: Now) -> Result<(), CleanError> {
        let Some((handle, mut round)) = self.cleaner.under_way.take() else {
            let Some((handle, plan)) = self.dirtiest(now)? else { return Ok(()) };
            let job = self.cleaning(&handle, now).begin(plan)?;
            self.cleaner.under_way =
                Some((handle, job.map(memory(&self.broker.config(), 1), &mut Unhurried)?));
            return Ok(());
        };
        let Some(segment) = round.next_segment(&mut Unhurried)? else {
            return self.cleaning(&handle, now).finish(round);
        };
        self.cleaning(&handle, now).swap(segment)?;
        self.cleaner.has_swapped = true;
        self.cleaner.under_way = Some((handle, round));
        Ok(())
    }

    fn dirtiest(&self, now: Now) -> Result<Option<(PartitionHandle, Cleanable)>, CleanError> {
        let mut handles = self.broker.partitions();
        handles.sort_by_key(|handle| handle.shared.replica());
        let mut candidates = Vec::new();
        for handle in handles.into_iter().filter(|handle| handle.shared.reader().is_compacted()) {
            candidates.extend(handle.shared.reader().cleanable(now.wall)?.map(|plan| (handle, plan)));
        }
        Ok(dirtiest(candidates))
    }

    fn cleaning<'a>(&'a mut self, handle: &'a PartitionHandle, now: Now) -> Cleaning<'a, impl FnMut()> {
        let Self { broker, dirs, shards, .. } = self;
        let run_shard = move || shards.drain(now);
        Cleaning { broker, dirs, handle, run_shard }
    }
}
