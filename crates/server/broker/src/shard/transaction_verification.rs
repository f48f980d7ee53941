//! Holds transactional batches until the transaction coordinator confirms that their partition is in the
//! transaction (KIP-890).
//!
//! ```text
//!  batch ─► the producer has an open transaction here ───────────────────────────► staged
//!      └──► it has none: verify ─► its later batches queue behind it ─► result: staged or rejected
//! ```
//! Invariants, for the batches of one producer id and partition that reach this module:
//! - The batches are staged or rejected in arrival order.
//! - If this leader appends the marker that ends a transaction while a batch of it awaits verification, that
//!   batch is rejected. It would otherwise start a hanging transaction. If the marker bumps the producer
//!   epoch, the log's epoch check rejects the batch; otherwise it gets INVALID_TXN_STATE.
//!
//! For a producer that does not use transaction version 2 (Produce below version 12), there are three gaps:
//! - With `transaction.partition.verification.enable=false`, batches bypass this module.
//! - A delayed batch can join the producer's next transaction, because both have the same producer epoch.
//! - A verification outlives a leader change, and does not see a marker that is replicated from another
//!   leader. If this node leads again when the result arrives, the batch can be appended after that marker.
//!
//! The simulator test `transactions_keep_their_promises` checks only the outcomes of transactions.

use std::collections::{HashMap, VecDeque};

use base::error_code::ErrorCode;
use base::ids::{ProducerId, Sequence};
use base::time::Now;
use machine::{Marker, Producer};
use replication::acks::Acks;
use storage::append::AppendRefusal;

use super::{Append, Appender, Effects, MarkerPart, Op, Shard};
use crate::coordinator_runtime::marker_batch;
use crate::partition::Slot;

/// The result of a verification.
pub type VerificationResult = Result<(), AppendRefusal>;

/// An AddPartitionsToTxn call to the coordinator, whose result comes back as [`super::Op::Verified`].
pub struct Verification {
    /// The batch's producer id and epoch.
    pub producer: Producer,
    /// The sequence number of the batch's first record.
    pub base_sequence: Sequence,
    /// Whether transaction version 2 is in use, so that a producer without state in this partition must start at
    /// sequence 0.
    pub begins_at_zero: bool,
    /// Sends the request to the coordinator.
    pub send_request: Box<dyn FnOnce() + Send>,
}

/// The batches that await verification, by partition and producer id.
#[derive(Default)]
pub(super) struct Verifications(HashMap<(Slot, ProducerId), PendingVerification>);

struct PendingVerification {
    /// The producer epoch that is being verified.
    verifying: Producer,
    /// Whether a marker arrived after the request was sent, so that its result may describe a transaction that has
    /// ended.
    has_ended: bool,
    batches: VecDeque<(Append, Verification)>,
}

impl Verifications {
    /// Records that a marker is about to be staged.
    pub(super) fn on_marker(&mut self, slot: Slot, marker: &Marker) {
        let waiting = self.0.get_mut(&(slot, marker.producer.id));
        if let Some(waiting) = waiting.filter(|waiting| waiting.verifying == marker.producer) {
            // A marker with a bumped epoch ends the previous transaction, not the one that is being verified.
            waiting.has_ended |= !marker.is_epoch_new;
        }
    }
}

impl Shard {
    /// Stages a transactional batch, or queues it until it is verified.
    pub(super) fn append_in_transaction(
        &mut self,
        append: Append,
        verification: Verification,
        now: Now,
        effects: &mut Effects,
    ) {
        let (slot, producer) = (append.slot, verification.producer);
        if let Some(waiting) = self.verifications.0.get_mut(&(slot, producer.id)) {
            return waiting.batches.push_back((append, verification));
        }
        match self.get(slot) {
            None => append.appender.reject_not_leader(effects),
            Some(replica) if replica.is_in_transaction(producer) => self.stage(append, now, effects),
            Some(_) => self.start_verification(append, verification, effects),
        }
    }

    fn start_verification(&mut self, append: Append, mut verification: Verification, effects: &mut Effects) {
        let (slot, verifying) = (append.slot, verification.producer);
        let send_request = std::mem::replace(&mut verification.send_request, Box::new(|| {}));
        effects.wakes.push(super::Woken::Then(send_request));
        let waiting = PendingVerification {
            verifying,
            has_ended: false,
            batches: VecDeque::from([(append, verification)]),
        };
        let previous = self.verifications.0.insert((slot, verifying.id), waiting);
        assert!(previous.is_none(), "a producer has at most one verification in flight per partition");
    }

    /// Handles the coordinator's result: stages or rejects the queued batches in order.
    pub(super) fn on_verified(
        &mut self,
        slot: Slot,
        producer: Producer,
        result: VerificationResult,
        now: Now,
        effects: &mut Effects,
    ) {
        let Some(mut waiting) = self.verifications.0.remove(&(slot, producer.id)) else { return };

        // If a marker has arrived since the coordinator was asked, its result may be about a transaction that has
        // ended.
        let result = match waiting.has_ended {
            true => Err(AppendRefusal::of(ErrorCode::INVALID_TXN_STATE)),
            false => result,
        };

        // A transaction of an earlier epoch must be aborted before the new one's batches are staged. If the abort
        // parks the replica, the result is handled again when the replica returns.
        if result.is_ok() {
            self.abort_earlier_epoch(slot, producer, now, effects);
        }

        // A replica is parked while another thread works on its files, and `handle` defers its operations meanwhile.
        if self.parked.contains_key(&slot) {
            self.verifications.0.insert((slot, producer.id), waiting);
            return self.handle(Op::Verified(slot, producer, result), now, effects);
        }

        // If the abort was refused, the batches get a retriable error.
        let is_still_open =
            self.get(slot).is_some_and(|replica| replica.abort_of_earlier_epoch(producer).is_some());
        let result = result.and(if is_still_open {
            Err(AppendRefusal::of(ErrorCode::NOT_ENOUGH_REPLICAS))
        } else {
            Ok(())
        });

        while let Some((append, verification)) =
            waiting.batches.pop_front_if(|(_, verification)| verification.producer == producer)
        {
            match &result {
                Ok(()) if self.has_sequence_gap(slot, &verification) => {
                    // If the gap was left by a rejected batch, this batch gets the same retriable error.
                    let earlier =
                        self.get(slot).and_then(|replica| replica.earlier_rejection(&append.appender, now));
                    let refusal =
                        AppendRefusal::of(earlier.unwrap_or(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER));
                    let log_start =
                        self.get(slot).map_or(base::ids::Offset::NONE, |replica| replica.log_start());
                    let refusal = AppendRefusal { includes_log_start_offset: true, ..refusal };
                    append.appender.refuse_at(log_start, refusal, effects);
                }
                Ok(()) => self.stage(append, now, effects),
                Err(refusal) => append.appender.refuse(refusal.clone(), effects),
            }
            if self.parked.contains_key(&slot) {
                // The other batches keep their place, and get this result when the replica returns.
                self.verifications.0.insert((slot, producer.id), waiting);
                return self.handle(Op::Verified(slot, producer, result), now, effects);
            }
        }

        // Batches of another producer epoch need their own verification.
        for (append, verification) in waiting.batches {
            self.handle(Op::AppendInTransaction(append, Box::new(verification)), now, effects);
        }
    }

    /// Aborts a transaction that is still open here from an earlier epoch of the producer. The coordinator has begun a
    /// transaction in a later epoch, so it will send no marker for the old one. Without an abort, the new
    /// transaction's commit would include the old records.
    fn abort_earlier_epoch(&mut self, slot: Slot, producer: Producer, now: Now, effects: &mut Effects) {
        let Some(replica) = self.get(slot) else { return };
        let Some(marker) = replica.abort_of_earlier_epoch(producer) else { return };
        let shared = replica.shared().clone();
        let on_written = Box::new(move |code: ErrorCode| {
            if code.is_none() {
                shared.note_unknown_abort(marker.producer, now.mono);
            }
        });
        let appender = Appender::Marker(MarkerPart { marker, on_written });
        self.stage(
            Append { slot, batch: marker_batch(&marker, now.wall), acks: Acks::All, appender },
            now,
            effects,
        );
    }

    /// Returns whether the batch should start at sequence 0 but does not, so that earlier batches are
    /// missing.
    fn has_sequence_gap(&mut self, slot: Slot, verification: &Verification) -> bool {
        let is_known = self.get(slot).is_some_and(|replica| replica.has_producer(verification.producer.id));
        verification.begins_at_zero && verification.base_sequence != Sequence(0) && !is_known
    }
}
