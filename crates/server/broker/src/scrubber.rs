//! The background scrub: verifies every log at a limited rate, and repairs corrupt batches from other
//! replicas. It also checks each segment's indexes, and rebuilds damaged ones.
//!
//! ```text
//!  pass over all logs ─┐
//!  suspected offsets  ─┴► corrupt? ─► the shard confirms ─► fetch from other replicas ─► patch or re-fetch
//! ```
//! Call [`Scrubber::run`] on a thread that may block on the disk.

mod indexes;
mod missing_segments;
mod patch;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::ids::Offset;
use base::time::{MonoTime, Now};
use replication::throttle::Throttle;
use storage::quarantine;

pub(crate) use self::indexes::rebuild_indexes;
use crate::broker::Broker;
use crate::partition::{PartitionHandle, TopicIdPartition};
use crate::repair_state::Repair;

/// Bytes verified in one step of a pass.
const STEP_BYTES: usize = 1 << 20;
/// Bytes verified from a suspected offset on: more than a follower fetches at once.
const SUSPECT_BYTES: usize = 4 << 20;
/// The minimum cost of a step, so that many small logs are rate-limited too.
const STEP_COST_MIN: usize = 16 << 10;
/// Passes after the first divide the configured rate by this.
const LATER_PASS_DIVISOR: i64 = 16;
const IDLE_MS: i64 = 1_000;
/// The backoff between two attempts to repair the same batch.
const RETRY_MS: i64 = 3_000;

/// The state of the background scrub.
#[derive(Default)]
pub struct Scrubber {
    /// The rest of the current pass, as a stack: a replica, its next offset, and its log end offset when the
    /// pass began.
    pass: Vec<(TopicIdPartition, Offset, Offset)>,
    passes: u64,
    pass_ended: MonoTime,
    throttle: Throttle,
    missing_segments: missing_segments::MissingSegments,
    /// Corrupt replicas, each with the offset and time of the last attempt to repair it.
    attempts: BTreeMap<TopicIdPartition, (Offset, MonoTime)>,
}

impl Scrubber {
    /// Runs one step. Returns when to call it again.
    pub fn run(&mut self, broker: &Arc<Broker>, now: Now) -> MonoTime {
        // `count` clears the flag of every directory, whereas `any` would stop at the first.
        let dirs = broker.log_dirs();
        if dirs.iter().filter(|dir| dir.has_suspects.swap(false, Ordering::AcqRel)).count() > 0 {
            for handle in sorted_partitions(broker) {
                if let Some(offset) = handle.shared.take_suspect() {
                    self.verify(broker, &handle, offset, SUSPECT_BYTES, now);
                    indexes::check(&handle, offset, now);
                }
            }
        }

        self.retry_repairs(broker, now);
        self.missing_segments.check(broker, now);
        enforce_quarantine_limit(broker);
        self.continue_pass(broker, now).unwrap_or(now.mono.plus_ms(IDLE_MS))
    }

    /// Verifies the next step of the pass over all logs, and begins a new pass when one is due. Returns when to
    /// continue, or `None` if no pass is in progress.
    fn continue_pass(&mut self, broker: &Arc<Broker>, now: Now) -> Option<MonoTime> {
        let config = broker.config();
        let rate = Some(config.ottla_scrub_bytes_per_second).filter(|rate| *rate > 0)?;
        if self.pass.is_empty()
            && (self.passes == 0 || self.pass_ended.plus_ms(config.ottla_scrub_interval_ms) <= now.mono)
        {
            let logs = sorted_partitions(broker)
                .into_iter()
                .map(|handle| (handle.shared.replica(), handle.shared.reader().ends()));
            self.pass = logs
                .filter(|(_, ends)| ends.log_start < ends.log_end)
                .map(|(id, ends)| (id, ends.log_start, ends.log_end))
                .collect();
            self.passes += 1;
            self.pass_ended = now.mono;

            // Each pass also has the size limit of every directory's quarantine enforced again.
            broker.log_dirs().iter().for_each(|dir| dir.has_quarantined.store(true, Ordering::Release));
        }

        // Only the first pass since startup runs at the configured rate. `next_check` returns a time while the bytes
        // that are already verified exceed that rate.
        let rate = if self.passes > 1 { rate / LATER_PASS_DIVISOR } else { rate };
        if let Some(at) = self.throttle.next_check(Some(rate), now) {
            return Some(at);
        }

        let mut cost = 0;
        while cost < STEP_BYTES
            && let Some((replica, from, end)) = self.pass.pop()
        {
            let Some(handle) = broker.hosted(replica.0, replica.1) else { continue };
            let (bytes, next) = self.verify(broker, &handle, from, STEP_BYTES, now);

            // A segment's indexes are checked once its last batch has been verified.
            let segment_end = handle.shared.reader().segment_range(from).end.min(end);
            if next.is_none_or(|next| next >= segment_end) {
                indexes::check(&handle, from, now);
            }
            self.pass.extend(next.filter(|next| *next < end).map(|next| (replica, next, end)));
            cost += bytes.max(STEP_COST_MIN);
            self.pass_ended = now.mono;
        }

        self.throttle.take(cost, rate, now);
        (!self.pass.is_empty()).then_some(now.mono)
    }

    /// Verifies batches from offset `from`, and starts the repair of a corrupt one. Returns the bytes read and where
    /// to continue.
    fn verify(
        &mut self,
        broker: &Arc<Broker>,
        handle: &PartitionHandle,
        from: Offset,
        max_bytes: usize,
        now: Now,
    ) -> (usize, Option<Offset>) {
        let shared = &handle.shared;
        if shared.is_offline() || shared.repair() != Repair::Intact {
            return (0, None);
        }
        match shared.reader().scrub(from, max_bytes) {
            Ok(scrubbed) => {
                let Some(corruption) = scrubbed.corruption else { return (scrubbed.bytes, scrubbed.next) };
                self.attempts.insert(shared.replica(), (corruption.offset, now.mono));
                patch::begin(broker, handle, corruption.offset);
                (scrubbed.bytes, None)
            }
            Err(error) => {
                shared.observe_read(&error);
                (0, None)
            }
        }
    }

    fn retry_repairs(&mut self, broker: &Arc<Broker>, now: Now) {
        self.attempts.retain(|replica, (offset, at)| {
            let Ok(handle) = broker.partition(replica.0, replica.1) else { return false };
            match handle.shared.repair() {
                Repair::Intact if *at < now.mono => {
                    // The batch is repaired, but the rest of the log is still unverified.
                    self.pass.push((*replica, *offset, handle.shared.reader().ends().log_end));
                    return false;
                }
                Repair::Corrupt(offset) if at.plus_ms(RETRY_MS) <= now.mono => {
                    *at = now.mono;
                    patch::begin(broker, &handle, offset);
                }
                _ => {}
            }
            true
        });
    }
}

/// Returns the hosted partitions in a fixed order, so that a simulation is repeatable.
fn sorted_partitions(broker: &Broker) -> Vec<PartitionHandle> {
    let mut handles = broker.partitions();
    handles.sort_by_key(|handle| handle.shared.replica());
    handles
}

/// Deletes quarantined records: the oldest ones on a full disk, and those beyond `ottla.quarantine.max.bytes`.
fn enforce_quarantine_limit(broker: &Broker) {
    for dir in broker.log_dirs().iter().filter(|dir| dir.is_online() && dir.is_full()) {
        if let Some(Err(error)) = dir.disk().map(|disk| quarantine::remove_oldest(disk, dir.path())) {
            tracing::warn!(%error, "cannot delete quarantined records");
        }
    }

    let max_bytes = broker.config().ottla_quarantine_max_bytes.unsigned_abs();
    for dir in broker
        .log_dirs()
        .iter()
        .filter(|dir| dir.is_online() && dir.has_quarantined.swap(false, Ordering::AcqRel))
    {
        if let Some(Err(error)) =
            dir.disk().map(|disk| quarantine::enforce_limit(disk, dir.path(), max_bytes))
        {
            tracing::warn!(%error, "cannot enforce ottla.quarantine.max.bytes");
        }
    }
}
