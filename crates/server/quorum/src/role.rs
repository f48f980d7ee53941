//! What a replica does in its epoch, one file a role.

mod candidate;
mod follower;
pub(crate) mod leader;
mod observer;
mod prospective;
mod resigned;
mod unattached;

use base::time::MonoTime;

use crate::round::Round;
pub(crate) use candidate::Candidate;
pub(crate) use follower::{Follower, Questions};
pub(crate) use leader::Leader;
pub(crate) use prospective::Prospective;
pub(crate) use resigned::Resigned;
pub(crate) use unattached::Unattached;

/// What a replica does in its epoch.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// Knows an epoch, but nobody whom it could follow.
    Unattached(Unattached),
    /// Follows the leader.
    Follower(Follower),
    /// Asks whether it would be elected.
    Prospective(Prospective),
    /// Asks for votes.
    Candidate(Candidate),
    /// Leads.
    Leader(Leader),
    /// Led, and says that it does not any more.
    Resigned(Resigned),
}

impl Role {
    /// The questions to other voters that it asks.
    pub(crate) fn round(&mut self) -> Option<&mut Round> {
        match self {
            Self::Unattached(_) | Self::Follower(_) => None,
            Self::Prospective(role) => Some(&mut role.round),
            Self::Candidate(role) => Some(&mut role.round),
            Self::Leader(role) => Some(&mut role.begun),
            Self::Resigned(role) => Some(&mut role.told),
        }
    }

    /// When a voter in this role does something by itself.
    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        let (by_itself, round) = match self {
            Self::Unattached(role) => (Some(role.election_at), None),
            Self::Follower(role) => (Some(role.fetch_until), None),
            Self::Prospective(role) => (Some(role.until), Some(&role.round)),
            Self::Candidate(role) => (Some(role.until), Some(&role.round)),
            Self::Leader(role) => (role.look_at, Some(&role.begun)),
            Self::Resigned(role) => (Some(role.until), Some(&role.told)),
        };
        by_itself.into_iter().chain(round.and_then(|round| round.next_timeout())).min()
    }
}
