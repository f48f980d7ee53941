//! The states of a replica that is corrupt or lost records.
//!
//! ```text
//!  Intact ─scrub─► Corrupt ─patched from another replica─► Intact
//!                     └─the patch does not fit─► Resigning ─┐ the controller has
//!  found at a start ───────────────────────────► Incomplete ┴─marked it as lost─► Truncating ─► Refetching ─caught up─► Intact
//! ```
//! Invariant: a replica truncates for a repair only while the metadata marks it as lost and a leader responds to its fetches.

use base::ids::Offset;

/// As the offset to re-fetch from: all that the log holds is intact.
pub(crate) const LOG_END: Offset = Offset(i64::MAX);

/// See the module. The offset is that of the first record that must be replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Repair {
    #[default]
    Intact,
    /// It keeps serving while other replicas are asked for the batch.
    Corrupt(Offset),
    /// It keeps serving until the controller has taken it out of the ISR.
    Resigning(Offset),
    /// The broker stays fenced until the controller has marked the replica.
    Incomplete(Offset),
    Truncating(Offset),
    Refetching,
}

impl Repair {
    /// Where the next process must re-fetch from if this one dies now.
    pub(crate) fn refetch_from(self) -> Option<Offset> {
        match self {
            Self::Intact | Self::Corrupt(_) | Self::Resigning(_) => None,
            Self::Incomplete(from) | Self::Truncating(from) => Some(from),
            Self::Refetching => Some(LOG_END),
        }
    }
}
