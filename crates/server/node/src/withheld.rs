//! Answers of a controller elsewhere that wait for this node's metadata: a client that has made a topic through a broker finds it
//! there with its next request.
//!
//! ```text
//!  the controller's answer ─► DescribeQuorum: how far is the log committed? ─► published here as far ─► the client
//! ```
//! Invariant: an answer is never changed and never dropped; where the metadata does not come, it leaves after [`LONGEST_MS`].

use std::sync::{Arc, OnceLock};

use base::ids::Offset;
use base::time::{MonoTime, Now};
use broker::controller::{Answer, OnReply, Submission, describe_high_watermark};

/// No answer waits longer.
const LONGEST_MS: i64 = 2000;

/// The answers, oldest first.
#[derive(Default)]
pub(crate) struct Withheld(Vec<Waiting>);

struct Waiting {
    answer: Answer,
    on_reply: OnReply,
    /// The controller's high watermark after it had answered, once that is known.
    committed: Arc<OnceLock<Offset>>,
    until: MonoTime,
}

impl Withheld {
    /// Keeps an answer, and gives the question that the active controller is to be asked for it.
    pub(crate) fn keep(&mut self, answer: Answer, on_reply: OnReply, now: Now) -> Submission {
        let (committed, until) = (Arc::new(OnceLock::new()), now.mono.plus_ms(LONGEST_MS));
        self.0.push(Waiting { answer, on_reply, committed: committed.clone(), until });
        describe_high_watermark(move |offset| _ = committed.set(offset.unwrap_or(Offset::ZERO)))
    }

    /// Lets those go whose metadata `is_published`, or whose time is over.
    pub(crate) fn release(&mut self, is_published: impl Fn(Offset) -> bool, now: Now) {
        let may_go = |one: &mut Waiting| {
            one.until <= now.mono || one.committed.get().is_some_and(|end| is_published(*end))
        };
        self.0.extract_if(.., may_go).for_each(|one| (one.on_reply)(one.answer));
    }

    /// When the time of the first is over.
    pub(crate) fn next_timeout(&self) -> Option<MonoTime> {
        self.0.first().map(|one| one.until)
    }
}
