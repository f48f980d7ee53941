//! Gives a pipelined batch the same retriable error as the rejected batch before it.
//!
//! Otherwise a state change between the two batches gives the second one OUT_OF_ORDER_SEQUENCE_NUMBER, on which
//! librdkafka bumps its epoch and may write records twice. For a producer that the log does not know yet, the second
//! batch would even overtake the first.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use base::error_code::ErrorCode;
use base::ids::{ProducerEpoch, ProducerId, Sequence};
use base::sync::{Mutex, MutexGuard};
use base::time::MonoTime;
use base::uuid::Uuid;

/// How long a refusal applies to later batches.
pub(crate) const RETENTION_MS: i64 = 5_000;
/// How long a refusal applies on a broker with schema validation, where each of a producer's five requests in flight
/// may be held.
pub(crate) const RETENTION_WITH_HOLDS_MS: i64 = RETENTION_MS + 5 * crate::held_produce::WAIT_MS_MAX;
/// Refusals beyond this number are not remembered.
const ENTRIES_MAX: usize = 100_000;
const RETRIABLE: [ErrorCode; 5] = [
    ErrorCode::NOT_LEADER_OR_FOLLOWER,
    ErrorCode::NOT_ENOUGH_REPLICAS,
    ErrorCode::KAFKA_STORAGE_ERROR,
    ErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
    ErrorCode::UNKNOWN_TOPIC_ID,
];

/// One producer epoch's batches to one partition. The topic is identified as in its requests, by name or id.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProducerPartition {
    pub(crate) producer: (ProducerId, ProducerEpoch),
    pub(crate) topic: (String, Uuid),
    pub(crate) partition: i32,
}

/// The first refused batch of each producer in each partition.
#[derive(Default)]
pub(crate) struct RefusedBatches {
    /// When the last entry expires. After that, the check costs an append only one atomic load.
    until: AtomicU64,
    state: Mutex<RefusalState>,
}

#[derive(Default)]
struct RefusalState {
    entries: BTreeMap<ProducerPartition, (Sequence, ErrorCode, MonoTime)>,
    next_sweep: MonoTime,
}

impl RefusedBatches {
    pub(crate) fn record(
        &self,
        key: ProducerPartition,
        sequence: Sequence,
        code: ErrorCode,
        now: MonoTime,
        retention_ms: i64,
    ) {
        if !RETRIABLE.contains(&code) {
            return;
        }

        let mut state = self.state();
        let until = now.plus_ms(retention_ms);
        if state.next_sweep <= now {
            state.entries.retain(|_, (.., until)| now < *until);
            state.next_sweep = until;
        }

        let has_earlier =
            state.entries.get(&key).is_some_and(|(first, _, until)| now < *until && first.0 < sequence.0);
        if !has_earlier && state.entries.len() < ENTRIES_MAX {
            state.entries.insert(key, (sequence, code, until));
            self.until.fetch_max(until.0, Ordering::Relaxed);
        }
    }

    pub(crate) fn is_empty(&self, now: MonoTime) -> bool {
        self.until.load(Ordering::Relaxed) <= now.0
    }

    /// Returns the error for the batch at `sequence`, if a rejected batch before it is still missing. `last`
    /// is the producer's last sequence in the log.
    pub(crate) fn error_for(
        &self,
        key: &ProducerPartition,
        sequence: Sequence,
        last: Option<Sequence>,
        now: MonoTime,
    ) -> Option<ErrorCode> {
        let (first, code, until) = *self.state().entries.get(key)?;
        let expected = last.map_or(first, |last| last.advanced(1));
        // The refused batch itself, at `first`, never gets the stored error. If batches before it are missing, they
        // are missing for good, as after a power loss, and the producer must learn that.
        (now < until && expected.0 < sequence.0 && first.0 < sequence.0).then_some(code)
    }

    fn state(&self) -> MutexGuard<'_, RefusalState> {
        self.state.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_applies_to_the_later_batches_and_not_to_its_own_retry() {
        let key = ProducerPartition {
            producer: (ProducerId(1), ProducerEpoch(0)),
            topic: ("t".to_owned(), Uuid::ZERO),
            partition: 0,
        };
        let refused = RefusedBatches::default();
        refused.record(key.clone(), Sequence(20), ErrorCode::NOT_ENOUGH_REPLICAS, MonoTime(0), RETENTION_MS);
        let error_for =
            |sequence| refused.error_for(&key, Sequence(sequence), Some(Sequence(9)), MonoTime(1));
        assert_eq!([20, 21].map(error_for), [None, Some(ErrorCode::NOT_ENOUGH_REPLICAS)]);
    }
}
