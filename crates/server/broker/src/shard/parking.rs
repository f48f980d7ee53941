//! Parks a replica while another thread creates, syncs, renames or truncates its files.
//!
//! ```text
//!  hosted ── park ──► a FileJob owns the replica ── Op::Resume ──► hosted; its deferred operations run in order
//! ```
//! Invariants:
//! - [`Shard::run`] makes none of those calls itself, so a slow disk delays only the partition that needs them. The
//!   simulator checks this at every run.
//! - A partition's operations take effect in the order of their submission, whether or not it is parked in between
//!   (`a_parked_partition_keeps_its_order_and_holds_up_no_other`).

use base::time::Now;

use super::replica::HostedReplica;
use super::{Append, Effects, Followed, Op, Shard, Sweep};
use crate::partition::Slot;

type Work = Box<dyn FnOnce(&mut HostedReplica, &mut Effects) + Send>;

/// The work on a parked replica's files. The job may run on any thread.
#[must_use = "the partition is parked until this has run"]
pub struct FileJob {
    replica: Box<HostedReplica>,
    work: Work,
    now: Now,
}

/// A replica that returns to its shard, with the follow-up work of its [`FileJob`].
pub struct Resumed {
    replica: Box<HostedReplica>,
    effects: Effects,
}

/// What has arrived for a parked replica.
pub(super) enum Deferred {
    /// The batch for which the replica was parked. This is always the first entry.
    Stage(Append),
    Op(Op),
    Sweep(Sweep),
}

impl FileJob {
    /// Does the work, and returns the operation to submit to the shard.
    pub fn run(self) -> Op {
        let Self { mut replica, work, now } = self;
        let mut effects = Effects::default();
        work(&mut replica, &mut effects);
        // The replica is settled here, because what the work has staged may need files too.
        replica.settle(replica.slot(), now, &mut effects);
        replica.adjust_preallocation(now);
        Op::Resume(Box::new(Resumed { replica, effects }))
    }
}

impl Shard {
    /// Hands a hosted replica to a [`FileJob`]. The replica is settled first, so that the appends that were staged
    /// before do not wait for the job.
    pub(super) fn park(
        &mut self,
        slot: Slot,
        now: Now,
        effects: &mut Effects,
        work: impl FnOnce(&mut HostedReplica, &mut Effects) + Send + 'static,
    ) {
        let mut replica = self.take(slot).expect("only a hosted replica is parked");
        replica.settle(slot, now, effects);
        self.parked.insert(slot, Vec::new());
        effects.file_jobs.push(FileJob { replica: Box::new(replica), work: Box::new(work), now });
    }

    /// Keeps an operation until its parked replica returns. Returns any other operation.
    pub(super) fn defer_if_parked(&mut self, op: Op) -> Option<Op> {
        if self.parked.is_empty() {
            return Some(op);
        }
        let Some(deferred) = op.slot().and_then(|slot| self.parked.get_mut(&slot)) else { return Some(op) };
        if let Op::Follow(.., on_followed) = &op {
            on_followed.report(Followed::Parked);
        }
        deferred.push(Deferred::Op(op));
        None
    }

    pub(super) fn resume(&mut self, resumed: Resumed, now: Now, effects: &mut Effects) {
        effects.append(resumed.effects);
        self.unpark(*resumed.replica, now, effects);
    }

    pub(super) fn unpark(&mut self, mut replica: HostedReplica, now: Now, effects: &mut Effects) {
        let slot = replica.slot();
        let deferred = self.parked.remove(&slot).expect("only a parked replica resumes");
        replica.is_touched = false;
        self.slots[slot.index as usize] = Some(replica);
        self.touch(slot);

        for deferred in deferred {
            match deferred {
                Deferred::Stage(append) => self.stage(append, now, effects),
                Deferred::Op(op) => self.handle(op, now, effects),
                Deferred::Sweep(sweep) => self.sweep_one(slot, sweep, now, effects),
            }
        }
    }
}
