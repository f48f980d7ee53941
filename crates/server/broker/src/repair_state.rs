//! The states of a replica that is corrupt or lost records.
//!
//! ```text
//!  Intact ─scrub─► Corrupt ─patched from another replica─► Intact
//!                     └─the patch does not fit─► Resigning ─┐ marked as lost
//!  found at startup ───────────────────────────► Incomplete ┴─in the metadata─► Truncating
//!  Truncating ─► Refetching ─caught up─► Intact
//! ```
//! A replica truncates for a repair only after the metadata has marked it as lost, and when a leader has
//! responded to its fetch.

use base::ids::Offset;

/// The offset to re-fetch from if everything in the log is intact, and only records after its end are missing.
pub(crate) const LOG_END: Offset = Offset(i64::MAX);

/// The repair state of a replica. The offset is that of the first record that must be replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Repair {
    #[default]
    Intact,
    /// The replica keeps serving while the batch is fetched from other replicas.
    Corrupt(Offset),
    /// The replica keeps serving until the controller has removed it from the ISR.
    Resigning(Offset),
    /// The broker stays fenced until the controller has marked the replica.
    Incomplete(Offset),
    /// The metadata has marked the replica as lost. It truncates once a leader has responded to its fetch.
    Truncating(Offset),
    /// The replica has truncated, and fetches until it has caught up.
    Refetching,
}

impl Repair {
    /// Returns the offset from which the next process must re-fetch if this one dies now.
    pub(crate) fn refetch_from(self) -> Option<Offset> {
        match self {
            Self::Intact | Self::Corrupt(_) | Self::Resigning(_) => None,
            Self::Incomplete(from) | Self::Truncating(from) => Some(from),
            Self::Refetching => Some(LOG_END),
        }
    }
}
