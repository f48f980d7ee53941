//! A round of requests: one to each of several voters, retried with backoff until it gets a response.
//!
//! Invariant: each voter has at most one request in flight, and each response counts once. Tested by
//! `each_request_is_retried_until_it_gets_a_response`.

use std::collections::BTreeMap;

use base::ids::NodeId;
use base::time::{MonoTime, Now};

/// The backoff after the first failure, in ms. It doubles with each further failure.
const BACKOFF_MS: i64 = 20;
/// The maximum retry backoff, in ms.
const BACKOFF_MS_MAX: i64 = 500;

/// The request state of each voter in a round.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Round(BTreeMap<NodeId, Ask>);

#[derive(Clone, Debug, PartialEq)]
struct Ask {
    stage: Stage,
    /// Consecutive failures.
    failures: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Stage {
    /// To be sent at or after this time.
    Due(MonoTime),
    /// In flight, with this request number.
    Asked(u64),
    /// Completed: granted (`true`) or rejected.
    Answered(bool),
}

impl Round {
    /// Returns a round in which a request to each of `voters` is due now.
    pub(crate) fn of(voters: impl IntoIterator<Item = NodeId>, now: Now) -> Self {
        let ask = |id| (id, Ask { stage: Stage::Due(now.mono), failures: 0 });
        Self(voters.into_iter().map(ask).collect())
    }

    /// Returns a voter whose request is due, and marks it in flight as request `number`.
    pub(crate) fn next(&mut self, number: u64, now: Now) -> Option<NodeId> {
        let is_due = |ask: &Ask| matches!(ask.stage, Stage::Due(at) if at <= now.mono);
        let (id, ask) = self.0.iter_mut().find(|(_, ask)| is_due(ask))?;
        ask.stage = Stage::Asked(number);
        Some(*id)
    }

    /// Returns when the next request is due.
    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        let due = self.0.values().filter_map(|ask| match ask.stage {
            Stage::Due(at) => Some(at),
            Stage::Asked(_) | Stage::Answered(_) => None,
        });
        due.min()
    }

    /// Records the response to request `number`. Returns whether that request was in flight in this round.
    pub(crate) fn answered(&mut self, number: u64, yes: bool) -> bool {
        let Some(ask) = self.asked(number) else { return false };
        *ask = Ask { stage: Stage::Answered(yes), failures: 0 };
        true
    }

    /// Records the failure of request `number`, and schedules a retry.
    pub(crate) fn failed(&mut self, number: u64, now: Now) {
        if let Some(ask) = self.asked(number) {
            let pause_ms = BACKOFF_MS.saturating_mul(1 << ask.failures.min(10)).min(BACKOFF_MS_MAX);
            *ask = Ask { stage: Stage::Due(now.mono.plus_ms(pause_ms)), failures: ask.failures + 1 };
        }
    }

    /// Schedules a request to voter `id`, unless one is already due or in flight.
    pub(crate) fn again(&mut self, id: NodeId, now: Now) {
        let ask = self.0.entry(id).or_insert(Ask { stage: Stage::Answered(true), failures: 0 });
        if matches!(ask.stage, Stage::Answered(_)) {
            ask.stage = Stage::Due(now.mono);
        }
    }

    /// Returns the voters that granted the request or, with `granted` false, rejected it.
    pub(crate) fn who(&self, yes: bool) -> impl Iterator<Item = NodeId> {
        self.0.iter().filter(move |(_, ask)| ask.stage == Stage::Answered(yes)).map(|(id, _)| *id)
    }

    /// Returns whether every voter has responded.
    pub(crate) fn is_over(&self) -> bool {
        self.0.values().all(|ask| matches!(ask.stage, Stage::Answered(_)))
    }

    fn asked(&mut self, number: u64) -> Option<&mut Ask> {
        self.0.values_mut().find(|ask| ask.stage == Stage::Asked(number))
    }
}

#[cfg(test)]
mod tests {
    use base::time::WallTime;

    use super::*;

    #[test]
    fn each_is_asked_until_it_answers() {
        let at = |ms: i64| Now { mono: MonoTime(0).plus_ms(ms), wall: WallTime(0) };
        let mut round = Round::of([NodeId(2), NodeId(3)], at(0));
        assert_eq!((round.next(7, at(0)), round.next(8, at(0))), (Some(NodeId(2)), Some(NodeId(3))));
        assert_eq!((round.next(9, at(0)), round.next_timeout()), (None, None));
        round.failed(7, at(0));
        assert!(round.answered(8, true) && !round.answered(8, true), "an answer counts once");
        assert_eq!((round.next(9, at(19)), round.next(9, at(20))), (None, Some(NodeId(2))));
        round.failed(9, at(20));
        assert_eq!(round.next_timeout(), Some(at(60).mono), "pauses grow");
        assert!(!round.answered(9, true), "that question is given up");
        assert_eq!(round.next(10, at(60)), Some(NodeId(2)));
        assert!(!round.is_over() && round.answered(10, false) && round.is_over());
        assert_eq!(
            (round.who(true).collect(), round.who(false).collect()),
            (vec![NodeId(3)], vec![NodeId(2)])
        );
    }
}
