//! Why a partition takes no writes. Appends, the tier status, the health checks and the tasks of tiered storage all
//! ask a [`WriteState`]. This module does no I/O and takes no locks.
//!
//! Several reasons can hold at once. An append is refused for the first [`Closed`] that applies to it.
//!
//! The role, the writer and the restore are copies of the metadata. The shard applies them in order with its appends,
//! so other threads see them earlier. The [`StoreCheck`] is the broker's own state, and only [`StoreCheck::after`]
//! changes it. A change of the check does not wait in the shard's queue, because it must close a partition before its
//! leadership is published, or an upload could start from an unchecked log. These are the check's usual paths:
//!
//! ```text
//!  LogEnd:      any ─Required─► Unchecked ─Continued, with lost markers─► Aborting
//!                                   │                                        │
//!                                   ├◄───────────────────────────────────────┘
//!                                   └─Continued without lost markers, or Waived─► Checked
//!
//!  Comparison:  Done ─Required or TieringEnabled─► Due ─FoundBehind─► Behind
//!                ▲                                  │                   │
//!                └─────────────Compared─────────────┴───────────────────┘
//! ```
//! An open partition can still refuse a batch, for its `acks`, its size or its contents, or because the disk has
//! failed. A repair is no reason of its own: the controller takes the leadership from a replica that lacks records.

use base::error_code::ErrorCode;
use storage::append::AppendRefusal;

use crate::partition::Writer;

/// A reason why a partition takes no writes from clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Closed {
    /// Another broker leads, or none does.
    NotLeader,
    /// The leader's log may end below offsets that were uploaded.
    CheckingLogEnd,
    /// The leader's log end is right, but transactions whose markers were lost are still open. Admits markers.
    AbortingTransactions,
    /// A cluster mirror writes the log.
    Mirrored,
    /// A cluster mirror is preparing the log for clients.
    StoppingMirror,
    /// `ottla restore` has not finished. Admits markers.
    Restoring,
}

/// What an append contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BatchKind {
    Records,
    TransactionMarker,
}

/// A snapshot of everything that can close a partition.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WriteState {
    pub(crate) leads: bool,
    pub(crate) writer: Writer,
    pub(crate) is_restoring: bool,
    pub(crate) store_check: StoreCheck,
}

/// What a replica knows about its log in relation to the object store. By default there is nothing to check.
///
/// Every combination of the two fields occurs: a leader opens without its comparison if the store is unavailable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct StoreCheck {
    log_end: LogEnd,
    comparison: Comparison,
}

/// Whether the log reaches the end of the segments in `__remote_log_metadata`. Appends wait for this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum LogEnd {
    #[default]
    Checked,
    Unchecked,
    Aborting,
}

/// Whether the log was compared with a listing of the store and with the backup. Uploads wait for this.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Comparison {
    #[default]
    Done,
    Due,
    /// The store is known to have more, or other, records.
    Behind,
}

/// An event that changes a [`StoreCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckEvent {
    /// The log may lack uploaded records: it was opened, is outside the ISR, won an unclean election, or was found
    /// behind the store while it took records.
    Required,
    /// The log is not tiered, or it is an in-sync follower's, which has every uploaded record.
    Waived,
    /// An existing topic became tiered.
    TieringEnabled,
    /// A comparison found more, or other, records in the store.
    FoundBehind,
    /// A comparison has ended, and the log reaches everything that it found.
    Compared,
    /// The leader's log continues after the uploaded segments. The shard reports this, between two appends.
    Continued { has_lost_markers: bool },
}

impl Closed {
    const BY_PRECEDENCE: [Self; 6] = [
        Self::NotLeader,
        Self::CheckingLogEnd,
        Self::AbortingTransactions,
        Self::Mirrored,
        Self::StoppingMirror,
        Self::Restoring,
    ];

    /// Returns the refusal that this reason gives a batch, or `None` if it admits the batch.
    fn refusal(self, batch: BatchKind) -> Option<AppendRefusal> {
        match (self, batch) {
            (Self::AbortingTransactions | Self::Restoring, BatchKind::TransactionMarker) => None,
            (Self::NotLeader | Self::CheckingLogEnd | Self::AbortingTransactions, _) => {
                Some(AppendRefusal::of(ErrorCode::NOT_LEADER_OR_FOLLOWER))
            }
            // The marker is dropped and reported as written, because any error would make its coordinator retry
            // forever. Its transaction began before the mirror's reversal, so the records are quarantined, or the
            // source has ended it.
            (Self::Mirrored | Self::StoppingMirror, BatchKind::TransactionMarker) => {
                Some(AppendRefusal::of(ErrorCode::NONE))
            }
            (Self::Mirrored, BatchKind::Records) => Some(AppendRefusal::new(
                ErrorCode::POLICY_VIOLATION,
                "The topic is a read-only mirror. Write to its source, or promote it.",
            )),
            (Self::StoppingMirror, BatchKind::Records) => Some(AppendRefusal::new(
                ErrorCode::NOT_ENOUGH_REPLICAS,
                "The mirror topic is about to become writable.",
            )),
            (Self::Restoring, BatchKind::Records) => {
                Some(AppendRefusal::new(ErrorCode::KAFKA_STORAGE_ERROR, "the topic is being restored"))
            }
        }
    }
}

impl WriteState {
    /// Returns whether `reason` holds, whichever others do.
    pub(crate) fn is(self, reason: Closed) -> bool {
        match reason {
            Closed::NotLeader => !self.leads,
            Closed::CheckingLogEnd => self.leads && self.store_check.log_end == LogEnd::Unchecked,
            Closed::AbortingTransactions => self.leads && self.store_check.log_end == LogEnd::Aborting,
            Closed::Mirrored => self.writer == Writer::Mirror,
            Closed::StoppingMirror => self.writer == Writer::StoppingMirror,
            Closed::Restoring => self.is_restoring,
        }
    }

    /// Returns whether this is a leader that has not finished the check of its log end.
    pub(crate) fn awaits_log_end_check(self) -> bool {
        self.is(Closed::CheckingLogEnd) || self.is(Closed::AbortingTransactions)
    }

    /// Returns the response to an append, or `None` if the partition is open for it.
    pub(super) fn refusal(self, batch: BatchKind) -> Option<AppendRefusal> {
        let mut reasons = Closed::BY_PRECEDENCE.into_iter().filter(|reason| self.is(*reason));
        reasons.find_map(|reason| reason.refusal(batch))
    }

    /// Returns whether a cluster mirror may change the log.
    pub(super) fn admits_mirror(self) -> bool {
        self.leads && self.writer != Writer::Clients
    }
}

impl StoreCheck {
    pub(crate) fn comparison(self) -> Comparison {
        self.comparison
    }

    /// Returns the state after `event`. Metadata updates race with the tasks of tiered storage, so any event can
    /// arrive in any state.
    #[must_use]
    pub(crate) fn after(self, event: CheckEvent) -> Self {
        let log_end = match (self.log_end, event) {
            (_, CheckEvent::Required) => LogEnd::Unchecked,
            (_, CheckEvent::Waived | CheckEvent::Continued { has_lost_markers: false }) => LogEnd::Checked,
            (LogEnd::Unchecked, CheckEvent::Continued { has_lost_markers: true }) => LogEnd::Aborting,
            (unchanged, _) => unchanged,
        };
        let comparison = match (self.comparison, event) {
            (Comparison::Done, CheckEvent::Required | CheckEvent::TieringEnabled) => Comparison::Due,
            (_, CheckEvent::FoundBehind) => Comparison::Behind,
            (_, CheckEvent::Compared) => Comparison::Done,
            (unchanged, _) => unchanged,
        };

        let was_open = self.log_end == LogEnd::Checked;
        let is_open = log_end == LogEnd::Checked;
        if was_open && !is_open {
            assert_eq!(log_end, LogEnd::Unchecked, "a check begins with the log end");
            assert_ne!(comparison, Comparison::Done, "what stops appends also stops uploads");
        }
        if !was_open && is_open {
            assert_eq!(comparison, self.comparison, "opening for appends does not allow uploads");
        }
        if self.comparison == Comparison::Behind && comparison != Comparison::Behind {
            assert_eq!(event, CheckEvent::Compared, "a log stays behind until it has caught up");
        }
        Self { log_end, comparison }
    }
}

#[cfg(test)]
mod tests {
    use super::Comparison::{Behind, Done, Due};
    use super::LogEnd::{Aborting, Checked, Unchecked};
    use super::*;
    use crate::partition::Writer::{Clients, Mirror, StoppingMirror};

    const LOG_ENDS: [LogEnd; 3] = [Checked, Unchecked, Aborting];
    const COMPARISONS: [Comparison; 3] = [Done, Due, Behind];
    const WRITERS: [Writer; 3] = [Clients, Mirror, StoppingMirror];

    fn all_states() -> Vec<WriteState> {
        let mut states = Vec::new();
        for log_end in LOG_ENDS {
            for comparison in COMPARISONS {
                let store_check = StoreCheck { log_end, comparison };
                for (leads, is_restoring) in [(false, false), (false, true), (true, false), (true, true)] {
                    states.extend(WRITERS.map(|writer| WriteState {
                        leads,
                        writer,
                        is_restoring,
                        store_check,
                    }));
                }
            }
        }
        states
    }

    #[test]
    fn every_event_has_its_outcome_in_every_state() {
        // An event, what it makes of each of `LOG_ENDS`, and what it makes of each of `COMPARISONS`.
        let table = [
            (CheckEvent::Required, [Unchecked; 3], [Due, Due, Behind]),
            (CheckEvent::Waived, [Checked; 3], COMPARISONS),
            (CheckEvent::TieringEnabled, LOG_ENDS, [Due, Due, Behind]),
            (CheckEvent::FoundBehind, LOG_ENDS, [Behind; 3]),
            (CheckEvent::Compared, LOG_ENDS, [Done; 3]),
            (CheckEvent::Continued { has_lost_markers: true }, [Checked, Aborting, Aborting], COMPARISONS),
            (CheckEvent::Continued { has_lost_markers: false }, [Checked; 3], COMPARISONS),
        ];
        for (event, log_ends, comparisons) in table {
            for (log_end, next_log_end) in LOG_ENDS.into_iter().zip(log_ends) {
                for (comparison, next_comparison) in COMPARISONS.into_iter().zip(comparisons) {
                    let before = StoreCheck { log_end, comparison };
                    let expected = StoreCheck { log_end: next_log_end, comparison: next_comparison };
                    assert_eq!(before.after(event), expected, "{event:?} in {before:?}");
                }
            }
        }
    }

    #[test]
    fn an_append_is_refused_for_the_first_reason_that_applies_to_it() {
        let appended = None;
        let dropped = Some(ErrorCode::NONE);
        let not_leader = Some(ErrorCode::NOT_LEADER_OR_FOLLOWER);
        for state in all_states() {
            let expected = match (state.leads, state.store_check.log_end, state.writer, state.is_restoring) {
                (false, ..) | (true, Unchecked, ..) => [not_leader, not_leader],
                (true, Aborting, Clients, _) => [not_leader, appended],
                (true, Aborting, Mirror | StoppingMirror, _) => [not_leader, dropped],
                (true, Checked, Mirror, _) => [Some(ErrorCode::POLICY_VIOLATION), dropped],
                (true, Checked, StoppingMirror, _) => [Some(ErrorCode::NOT_ENOUGH_REPLICAS), dropped],
                (true, Checked, Clients, true) => [Some(ErrorCode::KAFKA_STORAGE_ERROR), appended],
                (true, Checked, Clients, false) => [appended, appended],
            };
            let code = |batch| state.refusal(batch).map(|refusal| refusal.code);
            assert_eq!([code(BatchKind::Records), code(BatchKind::TransactionMarker)], expected, "{state:?}");
        }
    }

    #[test]
    fn a_mirror_never_writes_beside_clients_or_on_a_follower() {
        for state in all_states().into_iter().filter(|state| state.admits_mirror()) {
            assert!(!state.is(Closed::NotLeader), "{state:?}");
            assert!(state.refusal(BatchKind::Records).is_some(), "{state:?}");
            assert!(state.refusal(BatchKind::TransactionMarker).is_some(), "{state:?}");
        }
    }

    #[test]
    fn a_follower_reports_its_restore_but_awaits_its_check_only_once_it_leads() {
        let store_check = StoreCheck::default().after(CheckEvent::Required);
        let follower = WriteState { leads: false, writer: Clients, is_restoring: true, store_check };
        assert!(follower.is(Closed::Restoring));
        assert!(!follower.awaits_log_end_check());
        assert!(WriteState { leads: true, ..follower }.awaits_log_end_check());
    }
}
