//! Batches of transactions wait here until the transaction's coordinator has said that their partition takes part (KIP-890).
//!
//! ```text
//!  batch ─► the producer's transaction is open here ─────────────────────► staged
//!      └──► it is not: ask ─► … later batches of the producer wait behind … ─► told: staged, or refused
//! ```
//! Invariant: batches of one producer are staged in the order in which they came, and none after the marker that ended their
//! transaction.

use std::collections::{HashMap, VecDeque};

use base::error_code::ErrorCode;
use base::ids::{ProducerId, Sequence};
use base::time::Now;
use machine::{Marker, Producer};
use storage::append::AppendRefusal;

use super::{Append, Effects, Shard};
use crate::partition::Slot;

/// What a coordinator says of a producer's partition.
pub type Verdict = Result<(), AppendRefusal>;

/// A question to a transaction's coordinator, whose answer comes back as [`super::Op::Verified`].
pub struct Verification {
    /// Who wrote the batch.
    pub producer: Producer,
    /// The sequence of its first record.
    pub base_sequence: Sequence,
    /// Every transaction has an epoch of its own: the first batch that a partition sees of one begins at 0.
    pub begins_at_zero: bool,
    /// Asks.
    pub ask: Box<dyn FnOnce() + Send>,
}

/// Those who wait, by partition and producer.
#[derive(Default)]
pub(super) struct Verifications(HashMap<(Slot, ProducerId), Waiting>);

struct Waiting {
    /// The coordinator was asked for this one.
    asked: Producer,
    /// A marker came after the question: what the coordinator says of the transaction is over.
    has_ended: bool,
    batches: VecDeque<(Append, Verification)>,
}

impl Verifications {
    /// A marker is about to be staged.
    pub(super) fn ended(&mut self, slot: Slot, marker: &Marker) {
        let waiting = self.0.get_mut(&(slot, marker.producer.id));
        if let Some(waiting) = waiting.filter(|waiting| waiting.asked == marker.producer) {
            // One whose epoch is new is that of the next transaction already.
            waiting.has_ended |= !marker.is_epoch_new;
        }
    }
}

impl Shard {
    /// A batch that is part of a transaction.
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
            None => append.appender.refuse_gone(effects),
            Some(hosted) if hosted.is_in_transaction(producer) => self.stage(append, now, effects),
            Some(_) => self.ask(append, verification, effects),
        }
    }

    fn ask(&mut self, append: Append, mut verification: Verification, effects: &mut Effects) {
        let (slot, asked) = (append.slot, verification.producer);
        let ask = std::mem::replace(&mut verification.ask, Box::new(|| {}));
        effects.wakes.push(super::Woken::Then(ask));
        let waiting = Waiting { asked, has_ended: false, batches: VecDeque::from([(append, verification)]) };
        self.verifications.0.insert((slot, asked.id), waiting);
    }

    /// The coordinator has answered: those who wait go on, in their order.
    pub(super) fn verified(
        &mut self,
        slot: Slot,
        producer: Producer,
        verdict: Verdict,
        now: Now,
        effects: &mut Effects,
    ) {
        let Some(mut waiting) = self.verifications.0.remove(&(slot, producer.id)) else { return };
        let verdict = match waiting.has_ended {
            true => Err(AppendRefusal::of(ErrorCode::INVALID_TXN_STATE)),
            false => verdict,
        };
        while let Some((append, verification)) =
            waiting.batches.pop_front_if(|(_, verification)| verification.producer == producer)
        {
            match &verdict {
                Ok(()) if self.begins_late(slot, &verification) => {
                    let refusal = AppendRefusal::of(ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER);
                    let log_start =
                        self.get(slot).map_or(base::ids::Offset::NONE, |hosted| hosted.log_start());
                    let refusal = AppendRefusal { tells_log_start_offset: true, ..refusal };
                    append.appender.refuse_at(log_start, refusal, effects);
                }
                Ok(()) => self.stage(append, now, effects),
                Err(refusal) => append.appender.refuse(refusal.clone(), effects),
            }
        }
        // Another epoch has a transaction of its own.
        for (append, verification) in waiting.batches {
            self.append_in_transaction(append, verification, now, effects);
        }
    }

    /// Whether the partition has not seen what the producer wrote before this batch.
    fn begins_late(&mut self, slot: Slot, verification: &Verification) -> bool {
        let is_known = self.get(slot).is_some_and(|hosted| hosted.knows(verification.producer.id));
        verification.begins_at_zero && verification.base_sequence != Sequence(0) && !is_known
    }
}
