//! The Raft roles, one file each.

mod candidate;
mod follower;
pub(crate) mod leader;
mod leader_discovery;
mod prospective;
mod resigned;
mod unattached;

use base::time::MonoTime;

use crate::request_round::RequestRound;
pub(crate) use candidate::Candidate;
pub(crate) use follower::{FetchState, Follower};
pub(crate) use leader::Leader;
pub(crate) use prospective::Prospective;
pub(crate) use resigned::Resigned;
pub(crate) use unattached::Unattached;

/// A replica's role in the current epoch.
#[derive(Clone, Debug)]
pub(crate) enum Role {
    /// Has no leader to fetch from.
    Unattached(Unattached),
    /// Fetches from the leader.
    Follower(Follower),
    /// Requests pre-votes.
    Prospective(Prospective),
    /// Requests votes.
    Candidate(Candidate),
    /// Accepts appends and serves fetches.
    Leader(Leader),
    /// Has stepped down as leader, and sends EndQuorumEpoch.
    Resigned(Resigned),
}

impl Role {
    /// Returns the role's round of requests to the other voters, if it has one.
    pub(crate) fn round(&mut self) -> Option<&mut RequestRound> {
        match self {
            Self::Unattached(_) | Self::Follower(_) => None,
            Self::Prospective(role) => Some(&mut role.round),
            Self::Candidate(role) => Some(&mut role.round),
            Self::Leader(role) => Some(&mut role.begin_epoch_round),
            Self::Resigned(role) => Some(&mut role.end_epoch_round),
        }
    }

    /// Returns the earlier of the role's timeout and the time when its next request is due.
    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        let (role_timeout, round) = match self {
            Self::Unattached(role) => (Some(role.election_at), None),
            Self::Follower(role) => (Some(role.fetch_deadline), None),
            Self::Prospective(role) => (Some(role.deadline), Some(&role.round)),
            Self::Candidate(role) => (Some(role.deadline), Some(&role.round)),
            Self::Leader(role) => (role.check_quorum_at, Some(&role.begin_epoch_round)),
            Self::Resigned(role) => (Some(role.deadline), Some(&role.end_epoch_round)),
        };
        role_timeout.into_iter().chain(round.and_then(|round| round.next_timeout())).min()
    }
}
