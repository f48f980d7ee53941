//! Follows the requests of one connection from their arrival to their response, for the metrics and the request log.
//!
//! ```text
//!  arrived ─ request queue ─► started ─ local ─► handled ─ remote ─► responded ─ response send ─► sent
//! ```
//! The phases have Kafka's names. The local time includes an append that the connection's own thread runs, and the remote time
//! is the wait for anything else. A client is throttled after its response.

use std::collections::VecDeque;

use base::time::MonoTime;
use protocol::api::ApiKey;
use wire::output::Output;

use crate::metrics::{Metrics, Phase};
use crate::request_log::{LoggedRequest, PhaseTimes};

/// The requests whose times are not counted yet, oldest first.
#[derive(Default)]
pub(crate) struct RequestTiming {
    requests: VecDeque<TimedRequest>,
    /// How many of the newest requests have started in the connection's current turn.
    unhandled: usize,
    /// How many of the oldest requests have been responded to.
    responded: usize,
    /// The last response, and when the connection took it.
    last_response: Option<(ApiKey, MonoTime)>,
}

struct TimedRequest {
    api: ApiKey,
    arrived: MonoTime,
    started: MonoTime,
    handled: MonoTime,
    throttle_ms: u32,
    logged: Option<Box<LoggedRequest>>,
}

impl RequestTiming {
    pub(crate) fn on_start(
        &mut self,
        api: ApiKey,
        arrived: MonoTime,
        started: MonoTime,
        logged: Option<Box<LoggedRequest>>,
    ) {
        self.requests.push_back(TimedRequest {
            api,
            arrived,
            started,
            handled: started,
            throttle_ms: 0,
            logged,
        });
        self.unhandled += 1;
    }

    /// Notes the next response, or that a request gets none. Returns the request's API.
    pub(crate) fn on_response(&mut self, response: Option<&Output>, throttle_ms: u32) -> Option<ApiKey> {
        let request = self.requests.get_mut(self.responded)?;
        self.responded += 1;
        request.throttle_ms = throttle_ms;
        if let Some((logged, response)) = request.logged.as_mut().zip(response) {
            logged.on_response(response);
        }
        Some(request.api)
    }

    /// Ends a turn of the connection. `clock` is read only if the turn has started or finished a request.
    pub(crate) fn end_turn(&mut self, metrics: &Metrics, clock: &dyn Fn() -> MonoTime) {
        if self.unhandled == 0 && self.responded == 0 {
            return;
        }

        let now = clock();
        for request in self.requests.iter_mut().rev().take(std::mem::take(&mut self.unhandled)) {
            request.handled = now;
        }

        for _ in 0..std::mem::take(&mut self.responded) {
            let request = self.requests.pop_front().expect("only a started request is responded to");
            let times = PhaseTimes {
                request_queue: request.started.0.saturating_sub(request.arrived.0),
                local: request.handled.0.saturating_sub(request.started.0),
                remote: now.0.saturating_sub(request.handled.0),
                throttle: u64::from(request.throttle_ms) * 1_000_000,
            };
            metrics.count_response(request.api, &times);
            self.last_response = Some((request.api, now));
            if let Some(logged) = request.logged {
                logged.write(&times);
            }
        }
    }

    /// Notes that responses which had to wait for the socket or the disk have been sent.
    pub(crate) fn on_sent_late(&mut self, metrics: &Metrics, now: MonoTime) {
        if let Some((api, responded)) = self.last_response.take() {
            metrics.count_phase(api, Phase::ResponseSend, now.0.saturating_sub(responded.0));
        }
    }
}
