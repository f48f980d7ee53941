//! Acknowledgements: accept, release, reject, renew, and gaps.

use std::ops::Range;

use base::error_code::ErrorCode;
use base::refusal::Refusal;
use base::time::MonoTime;

use super::SharePartition;
use super::in_flight_window::{RecordState, Span};

/// The acknowledgement type for an offset that has no record. The constants below are the protocol's other types.
const GAP: i8 = 0;
const ACCEPT: i8 = 1;
const RELEASE: i8 = 2;
const REJECT: i8 = 3;
const RENEW: i8 = 4;

/// An acknowledgement batch of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    first_offset: i64,
    last_offset: i64,
    /// The acknowledgement types: a single type for all offsets, or one type per offset.
    types: Vec<i8>,
}

impl Acknowledgement {
    /// Acknowledges `first_offset..=last_offset`.
    pub fn new(first_offset: i64, last_offset: i64, types: Vec<i8>) -> Self {
        Self { first_offset, last_offset, types }
    }

    /// Returns the runs of consecutive offsets that have the same acknowledgement type.
    fn runs(&self) -> impl Iterator<Item = (Range<i64>, i8)> {
        let mut next = self.first_offset;
        self.types.chunk_by(|a, b| a == b).map(move |run| {
            let start = next;
            next = if self.types.len() == 1 { self.last_offset + 1 } else { start + run.len() as i64 };
            (start..next, run[0])
        })
    }
}

/// Checks the form of one partition's acknowledgements. `is_renewing` is the request's `IsRenewAck`.
///
/// # Errors
/// INVALID_REQUEST.
pub fn validate(batches: &[Acknowledgement], is_renewing: bool) -> Result<(), ErrorCode> {
    let known = GAP..=if is_renewing { RENEW } else { REJECT };
    let mut previous_last = -1;
    for Acknowledgement { first_offset, last_offset, types } in batches {
        let is_ordered = previous_last <= *first_offset && first_offset <= last_offset;
        let has_all_types =
            types.len() == 1 || last_offset.checked_sub(*first_offset) == Some(types.len() as i64 - 1);
        if !is_ordered || !has_all_types || !types.iter().all(|kind| known.contains(kind)) {
            return Err(ErrorCode::INVALID_REQUEST);
        }
        previous_last = *last_offset;
    }
    Ok(())
}

fn invalid_state(message: &str) -> Refusal {
    Refusal::new(ErrorCode::INVALID_RECORD_STATE, message)
}

impl SharePartition {
    /// Applies all of a member's acknowledgements, or none. The batches must have passed [`validate`]. Offsets below
    /// the start offset are ignored.
    ///
    /// # Errors
    /// The member does not hold the lock of some record.
    pub fn acknowledge(
        &mut self,
        member: &str,
        batches: &[Acknowledgement],
        now: MonoTime,
    ) -> Result<(), Refusal> {
        let start = self.window.start;
        let batches = || batches.iter().filter(move |batch| batch.last_offset >= start);

        // All batches are checked before any is applied, so that a refused request changes nothing.
        let mut previous_last = -1;
        for batch in batches() {
            if batch.first_offset == previous_last {
                return Err(invalid_state(
                    "The record state is invalid. The acknowledgement of delivery could not be completed.",
                ));
            }
            previous_last = batch.last_offset;
            self.check_locks(member, batch)?;
        }

        for (offsets, kind) in batches().flat_map(Acknowledgement::runs) {
            for span in self.window.within(offsets).collect::<Vec<_>>() {
                self.apply(span, kind, now);
            }
        }
        self.window.advance(0);
        Ok(())
    }

    /// Checks that `member` holds the acquisition lock of every record of the batch, and may renew it if it asks to.
    fn check_locks(&self, member: &str, batch: &Acknowledgement) -> Result<(), Refusal> {
        if self.window.start == self.window.end {
            return Err(invalid_state(
                "Batch record not found. The request batch offsets are not found in the cache.",
            ));
        }
        if batch.last_offset >= self.window.end {
            let which = if batch.first_offset >= self.window.end { "first" } else { "last" };
            return Err(Refusal::invalid_request(format!(
                "Batch record not found. The {which} offset in request is past acquired records."
            )));
        }

        for span in self.window.within(batch.first_offset..batch.last_offset + 1) {
            match span.state {
                RecordState::Acquired(holder, _) if *holder == *member => {}
                RecordState::Acquired(..) => {
                    return Err(invalid_state("Member is not the owner of batch record"));
                }
                _ => {
                    return Err(invalid_state(
                        "The batch cannot be acknowledged. The batch is not in the acquired state.",
                    ));
                }
            }
        }

        if !self.settings.may_renew && batch.types.contains(&RENEW) {
            return Err(invalid_state("Renewing acquisition locks is not enabled for the group."));
        }
        Ok(())
    }

    /// Applies the acknowledgement type `kind` to an acquired span.
    fn apply(&mut self, span: Span, kind: i8, now: MonoTime) {
        let RecordState::Acquired(holder, _) = &span.state else { unreachable!("the locks were checked") };
        match kind {
            ACCEPT => {
                self.counts.accepted += span.len();
                self.store(Span { state: RecordState::Acknowledged, ..span });
            }
            RELEASE => {
                self.counts.released += span.len();
                self.release(span, now);
            }
            REJECT => {
                self.counts.rejected += span.len();
                self.archive_or_dead_letter(span);
            }
            RENEW => {
                let state = RecordState::Acquired(holder.clone(), now.plus_ms(self.settings.lock_ms.into()));
                self.window.set(Span { state, ..span });
            }
            _ => self.store(Span { state: RecordState::Archived, ..span }),
        }
    }
}
