//! A round of requests: one request to each of several voters, retried with backoff until the voter responds.
//!
//! Invariant: a round awaits at most one request per voter and keeps at most one result per voter, so a retry
//! cannot make a vote count twice. A request that timed out may still reach the voter, but the round ignores
//! its response. Tested by `each_request_is_retried_until_it_gets_a_response`.

use std::collections::BTreeMap;

use base::ids::NodeId;
use base::time::{MonoTime, Now};

/// The backoff after the first failure, in ms. Each further failure doubles the backoff.
const BACKOFF_MS: i64 = 20;
/// The maximum retry backoff, in ms.
const BACKOFF_MS_MAX: i64 = 500;

/// The request state of each voter in a round.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RequestRound(BTreeMap<NodeId, VoterRequest>);

#[derive(Clone, Debug, PartialEq)]
struct VoterRequest {
    stage: Stage,
    /// Consecutive failures.
    failures: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// To be sent at or after this time.
    Due(MonoTime),
    /// In flight, with this request number.
    InFlight(u64),
    /// Completed: granted (`true`) or rejected.
    Responded(bool),
}

impl RequestRound {
    /// Returns a round in which a request to each of `voters` is due now.
    pub(crate) fn new(voters: impl IntoIterator<Item = NodeId>, now: Now) -> Self {
        let request = |id| (id, VoterRequest { stage: Stage::Due(now.mono), failures: 0 });
        Self(voters.into_iter().map(request).collect())
    }

    /// Returns a voter whose request is due, and marks it in flight as request `number`.
    pub(crate) fn next(&mut self, number: u64, now: Now) -> Option<NodeId> {
        let is_due = |request: &VoterRequest| matches!(request.stage, Stage::Due(at) if at <= now.mono);
        let (id, request) = self.0.iter_mut().find(|(_, request)| is_due(request))?;
        request.stage = Stage::InFlight(number);
        Some(*id)
    }

    /// Returns when the next request is due.
    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        let due = self.0.values().filter_map(|request| match request.stage {
            Stage::Due(at) => Some(at),
            Stage::InFlight(_) | Stage::Responded(_) => None,
        });
        due.min()
    }

    /// Records the response to request `number`. Returns whether that request was in flight in this round.
    pub(crate) fn on_response(&mut self, number: u64, granted: bool) -> bool {
        let Some(request) = self.in_flight(number) else { return false };
        *request = VoterRequest { stage: Stage::Responded(granted), failures: 0 };
        true
    }

    /// Records the failure of request `number`, and schedules a retry.
    pub(crate) fn on_failure(&mut self, number: u64, now: Now) {
        if let Some(request) = self.in_flight(number) {
            let backoff_ms = BACKOFF_MS.saturating_mul(1 << request.failures.min(10)).min(BACKOFF_MS_MAX);
            *request = VoterRequest {
                stage: Stage::Due(now.mono.plus_ms(backoff_ms)),
                failures: request.failures + 1,
            };
        }
    }

    /// Schedules a request to voter `id`, unless one is already due or in flight.
    pub(crate) fn resend(&mut self, id: NodeId, now: Now) {
        let request = self.0.entry(id).or_insert(VoterRequest { stage: Stage::Responded(true), failures: 0 });
        if matches!(request.stage, Stage::Responded(_)) {
            request.stage = Stage::Due(now.mono);
        }
    }

    /// Returns the voters that granted the request or, with `granted` false, rejected it.
    pub(crate) fn voters_with_result(&self, granted: bool) -> impl Iterator<Item = NodeId> {
        self.0
            .iter()
            .filter(move |(_, request)| request.stage == Stage::Responded(granted))
            .map(|(id, _)| *id)
    }

    /// Returns whether every voter has responded.
    pub(crate) fn is_complete(&self) -> bool {
        self.0.values().all(|request| matches!(request.stage, Stage::Responded(_)))
    }

    fn in_flight(&mut self, number: u64) -> Option<&mut VoterRequest> {
        self.0.values_mut().find(|request| request.stage == Stage::InFlight(number))
    }
}

#[cfg(test)]
mod tests {
    use base::time::WallTime;

    use super::*;

    #[test]
    fn each_request_is_retried_until_it_gets_a_response() {
        let at = |ms: i64| Now { mono: MonoTime(0).plus_ms(ms), wall: WallTime(0) };
        let mut round = RequestRound::new([NodeId(2), NodeId(3)], at(0));
        assert_eq!((round.next(7, at(0)), round.next(8, at(0))), (Some(NodeId(2)), Some(NodeId(3))));
        assert_eq!((round.next(9, at(0)), round.next_timeout()), (None, None));
        round.on_failure(7, at(0));
        assert!(round.on_response(8, true) && !round.on_response(8, true), "a response counts once");
        assert_eq!((round.next(9, at(19)), round.next(9, at(20))), (None, Some(NodeId(2))));
        round.on_failure(9, at(20));
        assert_eq!(round.next_timeout(), Some(at(60).mono), "the backoff doubles");
        assert!(!round.on_response(9, true), "that request already failed");
        assert_eq!(round.next(10, at(60)), Some(NodeId(2)));
        assert!(!round.is_complete() && round.on_response(10, false) && round.is_complete());
        assert_eq!(
            (round.voters_with_result(true).collect(), round.voters_with_result(false).collect()),
            (vec![NodeId(3)], vec![NodeId(2)])
        );
    }
}
