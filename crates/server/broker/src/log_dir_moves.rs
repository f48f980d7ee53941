//! Moves replicas between this broker's log directories (AlterReplicaLogDirs, KIP-113 and KIP-858).
//!
//! ```text
//!  Copying ─almost caught up─► Assigning ─AssignReplicasToDirs─► Accepted ─► Swapping ─► ReplicaManager cleans up
//!     ▲                           │                                        (on the replica's shard)
//!     └───────── Refused ◄────────┘
//! ```
//! A mover thread copies into a future replica, while the current one keeps serving until the swap.
//!
//! Invariants:
//! - The swap starts only after AssignReplicasToDirs for the target directory has succeeded once. Asserted in
//!   [`ReplicaMove::turn`]. The controller needs the assignment to take the replica offline if that directory
//!   fails. The assignment is not checked again, and the requests from `ReplicaManager::review` can overwrite it:
//!   with a retry for the source directory, until a later review corrects that, or by reporting the replica
//!   as lost or its directory as full.
//! - The swap and a cancellation both hold the `outcome` lock, and only the first of them takes effect. A
//!   move that is cancelled first is not swapped, and a later cancellation does not undo a swap
//!   (`the_first_of_a_swap_and_a_cancellation_takes_effect`).
//!
//! After a cancelled or failed move, `ReplicaManager::clean_up_move` keeps the future replica if the source
//! directory has failed, because it may be the only copy left. After a restart with no current replica and no
//! offline directory, `ReplicaManager::promote` can make it the current replica, even if it is incomplete.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::task::Waker;

use base::error_code::ErrorCode;
use base::ids::DirectoryId;
use base::sync::{Mutex, MutexGuard};
use base::time::{MonoTime, Now};
use metadata::controller::{ControllerReply, ControllerRequest, ControllerRequestBody};
use protocol::messages::assign_replicas_to_dirs_response::AssignReplicasToDirsResponse;
use storage::Error;
use storage::future_replica::MoveError;
use storage::log::Log;
use storage::read::LogReader;

use crate::broker::Broker;
use crate::controller_channel::ControllerResponse;
use crate::log_dirs::LogDirState;
use crate::partition::{PartitionHandle, TopicIdPartition};
use crate::repair_state::Repair;
use crate::replica_manager::dir_assignments;
use crate::shard::Op;

/// The maximum lag at which the shard takes over. The shard copies the remainder while produce requests wait.
const SWAP_LAG_BYTES: u64 = 256 << 10;

/// The moves in progress.
#[derive(Default)]
pub struct Moves {
    table: Mutex<BTreeMap<TopicIdPartition, Arc<ReplicaMove>>>,
    requests: Mutex<Vec<MoveRequest>>,
    wakers: Mutex<Vec<Waker>>,
}

/// An AlterReplicaLogDirs request: each replica's topic, partition and target directory, and a callback that
/// gets their error codes in that order.
pub(crate) struct MoveRequest {
    pub(crate) replicas: Vec<(String, i32, String)>,
    pub(crate) on_done: Box<dyn FnOnce(Vec<ErrorCode>) + Send>,
}

/// The move of one replica.
pub struct ReplicaMove {
    pub(crate) handle: PartitionHandle,
    pub(crate) source: Arc<LogDirState>,
    pub(crate) target: Arc<LogDirState>,
    /// The future replica's log.
    pub(crate) future: Arc<LogReader>,
    /// The path that the old partition directory is renamed to.
    pub(crate) deleted_path: PathBuf,
    copying: Mutex<CopyState>,
    /// How the move has ended. The lock is held during the swap, so that a cancellation happens entirely before or
    /// after it.
    outcome: Mutex<Option<Outcome>>,
}

struct CopyState {
    phase: Phase,
    log: Option<Log>,
    /// The earliest time for the next step.
    next: MonoTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The mover copies the log into the future replica.
    Copying,
    /// The controller has not accepted the target directory. Copying resumes after a backoff.
    Refused,
    /// AssignReplicasToDirs is in flight.
    Assigning,
    /// The controller has accepted the target directory.
    Accepted,
    /// The shard has been asked to swap the future replica in.
    Swapping,
}

/// How a move ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The future replica has replaced the current one.
    Swapped,
    /// The replica stays in its source directory.
    Failed,
    /// The move was superseded, the replica was removed, or one of the directories failed.
    Cancelled,
}

/// The result of one step of a move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveStep {
    /// This many bytes were copied; there may be more.
    Copied(usize),
    /// Nothing can be done until this time, or until a waker from [`Moves::add_waker`] is woken.
    Waits(Option<MonoTime>),
}

impl Moves {
    /// Registers a waker that is woken when a move may be able to make progress.
    pub fn add_waker(&self, waker: Waker) {
        self.wakers.lock().push(waker);
    }

    /// Returns the moves in progress.
    pub fn all(&self) -> Vec<Arc<ReplicaMove>> {
        self.table().values().cloned().collect()
    }

    pub(crate) fn get(&self, replica: TopicIdPartition) -> Option<Arc<ReplicaMove>> {
        self.table().get(&replica).cloned()
    }

    pub(crate) fn insert(&self, replica: TopicIdPartition, moved: ReplicaMove) {
        self.table().insert(replica, Arc::new(moved));
        self.wake_movers();
    }

    pub(crate) fn remove(&self, replica: TopicIdPartition) {
        self.table().remove(&replica);
    }

    /// Enqueues a request for [`crate::replica_manager::ReplicaManager`].
    pub(crate) fn submit(&self, request: MoveRequest) {
        self.requests.lock().push(request);
    }

    pub(crate) fn take_requests(&self) -> Vec<MoveRequest> {
        std::mem::take(&mut *self.requests.lock())
    }

    fn wake_movers(&self) {
        self.wakers.lock().iter().for_each(Waker::wake_by_ref);
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<TopicIdPartition, Arc<ReplicaMove>>> {
        self.table.lock()
    }
}

impl ReplicaMove {
    /// Starts a move. `log` is the future replica in `target`.
    pub(crate) fn new(
        handle: PartitionHandle,
        target: Arc<LogDirState>,
        log: Log,
        deleted_path: PathBuf,
    ) -> Self {
        let future = log.reader();
        let copying = CopyState { phase: Phase::Copying, log: Some(log), next: MonoTime(0) };
        Self {
            source: handle.shared.log_dir(),
            handle,
            target,
            future,
            deleted_path,
            copying: Mutex::new(copying),
            outcome: Mutex::default(),
        }
    }

    /// Returns the partition that is being moved.
    pub fn replica(&self) -> TopicIdPartition {
        self.handle.shared.replica()
    }

    /// Returns the outcome, if the move has ended.
    pub(crate) fn outcome(&self) -> Option<Outcome> {
        *self.outcome_slot()
    }

    /// Cancels the move unless it has already ended. Returns its outcome.
    pub(crate) fn cancel(&self) -> Outcome {
        *self.outcome_slot().get_or_insert(Outcome::Cancelled)
    }

    /// Runs one step on the calling thread: copies at most `max_bytes`, and advances to the next phase if the copy has
    /// caught up. `Waits(None)` means that only a wake-up, and no time, can bring more work.
    pub fn turn(self: &Arc<Self>, broker: &Broker, max_bytes: usize, now: Now) -> MoveStep {
        let mut copying = self.copying();
        if self.outcome().is_some() {
            return MoveStep::Waits(None);
        }

        if copying.phase == Phase::Refused {
            copying.phase = Phase::Copying;
            copying.next = now.mono.plus_ms(dir_assignments::RETRY_MS);
        }
        if now.mono < copying.next {
            return MoveStep::Waits(Some(copying.next));
        }
        if matches!(copying.phase, Phase::Assigning | Phase::Swapping) {
            return MoveStep::Waits(None);
        }
        // The move waits while the target has no space; `false` denies it the reserve for internal topics. A replica
        // under repair is not moved either, because reporting its new directory would make it electable.
        if !self.target.admits(max_bytes, false) || self.handle.shared.repair() != Repair::Intact {
            return MoveStep::Waits(Some(now.mono.plus_ms(dir_assignments::RETRY_MS)));
        }

        let Some(log) = copying.log.as_mut() else { return MoveStep::Waits(None) };
        let (bytes, remaining) = match self.copy(log, max_bytes, now) {
            Ok(copied) => copied,
            Err(error) => {
                copying.log = None;
                drop(copying);
                self.fail(&error, broker);
                return MoveStep::Waits(None);
            }
        };

        if remaining > SWAP_LAG_BYTES {
            return MoveStep::Copied(bytes);
        }

        // The copy has almost caught up. The controller learns of the target directory first, and then the shard
        // swaps.
        if copying.phase == Phase::Copying {
            copying.phase = Phase::Assigning;
            drop(copying);
            self.assign_target_dir(broker);
        } else {
            assert_eq!(copying.phase, Phase::Accepted, "the controller knows the target before the swap");
            copying.phase = Phase::Swapping;
            let log = copying.log.take().expect("checked above");
            drop(copying);
            self.swap(log, broker);
        }
        MoveStep::Copied(bytes)
    }

    /// Copies up to `max_bytes` into the future replica. Returns the bytes copied and an estimate of the bytes left.
    fn copy(&self, log: &mut Log, max_bytes: usize, now: Now) -> Result<(usize, u64), MoveError> {
        let source = self.handle.shared.reader();
        let bytes = log.copy_from(source, max_bytes, now)?;
        let (end, ends) = (log.ends().log_end, source.ends());
        let remaining = if end < ends.log_end { source.bytes_between(end, ends.log_end) } else { 0 };

        // Fsync here, so that the shard has less to fsync while produce requests wait.
        let job = if remaining > SWAP_LAG_BYTES { log.background_sync_job() } else { log.sync_job() };
        if let Some(job) = job {
            log.synced(job.run(), now).map_err(MoveError::Target)?;
        }
        Ok((bytes, remaining))
    }

    /// Sends AssignReplicasToDirs. Once the controller has accepted it, a failure of the new directory takes the
    /// replica offline.
    fn assign_target_dir(self: &Arc<Self>, broker: &Broker) {
        let target = self.target.id().unwrap_or(DirectoryId::UNASSIGNED);
        let request = dir_assignments::request(broker, &BTreeMap::from([(self.replica(), target)]));
        let (this, moves) = (self.clone(), broker.moves().clone());
        let on_reply = Box::new(move |reply: ControllerResponse| {
            let accepted = matches!(&reply, Ok(ControllerReply::AssignReplicasToDirs(response)) if is_accepted(response));
            if !accepted {
                tracing::warn!(?reply, "AssignReplicasToDirs failed for a moved replica; retrying");
            }
            this.copying().phase = if accepted { Phase::Accepted } else { Phase::Refused };
            moves.wake_movers();
        });
        let body = ControllerRequestBody::AssignReplicasToDirs(request);
        broker.controller().submit(ControllerRequest::internal(body), on_reply);
    }

    fn swap(self: &Arc<Self>, log: Log, broker: &Broker) {
        let (this, waker) = (self.clone(), broker.controller().waker());
        let operation = move |source: &mut Log, now: Now| {
            let result = this.swap_parked(source, log, now);
            waker.wake_by_ref();
            result
        };
        self.handle.shard.submit_one(Op::WithLog(self.handle.slot, Box::new(operation)));
    }

    /// Replaces the current replica by the future one. This runs while the replica is parked, so that nothing is
    /// appended. Returns only errors of the source directory.
    fn swap_parked(&self, source: &mut Log, future: Log, now: Now) -> Result<(), Error> {
        let mut outcome = self.outcome_slot();
        if outcome.is_some() {
            return Ok(());
        }
        match source.replace_by(future, &self.deleted_path, now) {
            Ok(old) => {
                *outcome = Some(Outcome::Swapped);
                self.handle.shared.set_log_dir(self.target.clone());
                if let Err(error) = old {
                    // The replica is in the target directory by now, so only the source is affected.
                    self.source.observe(&error);
                }
                Ok(())
            }
            Err(MoveError::Target(error)) => {
                *outcome = Some(Outcome::Failed);
                self.target.observe(&error);
                Ok(())
            }
            Err(MoveError::Source(error)) => {
                *outcome = Some(Outcome::Failed);
                Err(error)
            }
        }
    }

    pub(crate) fn fail(&self, error: &MoveError, broker: &Broker) {
        // A cancelled move's future replica is renamed while the mover may still write or fsync there, so its
        // errors are expected.
        if *self.outcome_slot().get_or_insert(Outcome::Failed) == Outcome::Cancelled {
            return;
        }

        let shared = &self.handle.shared;
        tracing::error!(topic = %shared.topic, partition = %shared.index, %error, "a replica cannot be moved");
        match error {
            MoveError::Source(error) => shared.observe_read(error),
            MoveError::Target(error) => self.target.observe(error),
        }
        broker.controller().waker().wake_by_ref();
    }

    fn copying(&self) -> MutexGuard<'_, CopyState> {
        self.copying.lock()
    }

    fn outcome_slot(&self) -> MutexGuard<'_, Option<Outcome>> {
        self.outcome.lock()
    }
}

fn is_accepted(response: &AssignReplicasToDirsResponse) -> bool {
    let mut partitions =
        response.directories.iter().flat_map(|dir| &dir.topics).flat_map(|topic| &topic.partitions);
    response.error_code == ErrorCode::NONE
        && partitions.all(|partition| partition.error_code == ErrorCode::NONE)
}
