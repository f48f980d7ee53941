//! Delays forwarded responses until the local metadata has caught up, for read-your-writes: a client that
//! creates a topic through a broker finds it there with its next request.
//!
//! ```text
//!  controller's response ─► DescribeQuorum for its high watermark ─► local image reaches it ─► client
//! ```
//! Invariant: the delay never changes, drops or repeats a response. The delay ends at the latest in the first run of
//! the metadata loop after [`DELAY_MS_MAX`]. If the node stops first, the response is lost. Tested by
//! `a_response_is_sent_once_when_the_metadata_catches_up_or_at_the_deadline`.
//!
//! Read-your-writes is best effort. The response can be sent before the metadata has caught up: at the
//! deadline, if DescribeQuorum fails, or if a newly elected controller does not know the high watermark yet.
//! The caller does not delay responses to the node's internal requests or to DescribeQuorum, nor failed
//! requests.

use std::sync::{Arc, OnceLock};

use base::ids::Offset;
use base::time::{MonoTime, Now};
use broker::controller_channel::{ControllerResponse, OnReply, Submission, describe_high_watermark};

/// The maximum delay of a response.
const DELAY_MS_MAX: i64 = 2000;

/// The delayed responses, oldest first.
#[derive(Default)]
pub(crate) struct DelayedResponses(Vec<DelayedResponse>);

struct DelayedResponse {
    response: ControllerResponse,
    on_reply: OnReply,
    /// The controller's high watermark after it responded, once known.
    committed: Arc<OnceLock<Offset>>,
    deadline: MonoTime,
}

impl DelayedResponses {
    /// Delays a response. Returns the DescribeQuorum request to send to the active controller.
    pub(crate) fn delay(&mut self, response: ControllerResponse, on_reply: OnReply, now: Now) -> Submission {
        let committed = Arc::new(OnceLock::new());
        let deadline = now.mono.plus_ms(DELAY_MS_MAX);
        self.0.push(DelayedResponse { response, on_reply, committed: committed.clone(), deadline });
        describe_high_watermark(move |offset| _ = committed.set(offset.unwrap_or(Offset::ZERO)))
    }

    /// Sends each response whose high watermark `is_published` locally, or whose deadline has passed.
    pub(crate) fn release(&mut self, is_published: impl Fn(Offset) -> bool, now: Now) {
        let is_ready = |delayed: &mut DelayedResponse| {
            delayed.deadline <= now.mono || delayed.committed.get().is_some_and(|end| is_published(*end))
        };
        for delayed in self.0.extract_if(.., is_ready) {
            (delayed.on_reply)(delayed.response);
        }
    }

    /// Returns the earliest deadline.
    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        self.0.first().map(|delayed| delayed.deadline)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use base::error_code::ErrorCode;

    use super::*;

    #[test]
    fn a_response_is_sent_once_when_the_metadata_catches_up_or_at_the_deadline() {
        let at = |ms| Now { mono: MonoTime(0).plus_ms(ms), ..Now::default() };
        let (first, second) = (Err(ErrorCode::INVALID_REQUEST), Err(ErrorCode::INVALID_CONFIG));
        let (sender, sent) = channel();
        let mut delayed = DelayedResponses::default();
        for response in [first.clone(), second.clone()] {
            let sender = sender.clone();
            delayed.delay(
                response,
                Box::new(move |response| sender.send(response).expect("a receiver")),
                at(0),
            );
        }
        // Only the second response learns the controller's high watermark.
        delayed.0[1].committed.set(Offset(7)).expect("not yet set");
        let mut release = |published, ms| {
            delayed.release(|end| end <= Offset(published), at(ms));
            sent.try_iter().collect::<Vec<_>>()
        };
        assert_eq!(release(6, 1), []);
        assert_eq!(release(7, DELAY_MS_MAX - 1), [second]);
        assert_eq!(release(7, DELAY_MS_MAX), [first]);
        assert_eq!(delayed.next_timeout(), None);
    }
}
