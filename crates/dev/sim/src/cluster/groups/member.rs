//! What all simulated members and admins have in common: they are due, they ask, they are told.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::time::{MonoTime, Now};
use base::uuid::Uuid;
use metadata::image::Image;

use super::call::{Answer, CallId, Question};
use super::topics::Place;
use crate::random::Random;

/// Never, as far as a run is concerned.
pub(super) const NEVER: MonoTime = MonoTime(u64::MAX);

/// What a client may use.
pub(super) struct Io<'a> {
    pub(super) now: Now,
    pub(super) random: &'a mut Random,
    /// The topics as every client knows them.
    pub(super) image: &'a Arc<Image>,
    /// What is asked, each with the version of its api.
    pub(super) asked: Vec<(CallId, i16, Question)>,
    pub(super) next_call: &'a mut CallId,
    /// Every committed offset is another one, so that a fetch says whose commit it found.
    pub(super) next_offset: &'a mut i64,
    /// What is told to the checks.
    pub(super) claims: Vec<Claim>,
    /// What stands in the transcript.
    pub(super) said: Vec<String>,
}

/// A member of a consumer group works on these partitions, until then at the latest.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub(super) group: String,
    /// Which of the member's processes: one that hangs goes on working beside the next.
    pub(super) process: u64,
    pub(super) partitions: BTreeSet<(Uuid, i32)>,
    pub(super) until: MonoTime,
}

/// How a member sees its group.
#[derive(Clone, Debug)]
pub(super) struct Share {
    pub(super) group: String,
    /// Generation or epoch.
    pub(super) epoch: i32,
    pub(super) topics: Vec<String>,
    pub(super) has: BTreeSet<Place>,
}

/// A member with its processes, one after the other, or somebody else who asks.
pub(super) trait Client {
    fn name(&self) -> &str;

    /// When it does something by itself.
    fn due(&self) -> MonoTime;

    /// Does what is due.
    fn act(&mut self, io: &mut Io<'_>);

    /// A call is answered; nothing: it is lost, and may have been asked or not.
    fn told(&mut self, io: &mut Io<'_>, call: CallId, answer: Option<&Answer>);

    /// Whether it waits for the answer.
    fn awaits(&self, call: CallId) -> bool;

    /// From now on it does nothing that disturbs others.
    fn behave(&mut self);

    /// It leaves its group as soon as it can, for good.
    fn leave(&mut self, now: Now);

    /// Whether it has left for good, or never was a member.
    fn is_gone(&self) -> bool;

    /// What it has when nothing is under way; `None` while there is.
    fn share(&self) -> Option<Share>;
}

impl<'a> Io<'a> {
    pub(super) fn new(
        now: Now,
        random: &'a mut Random,
        image: &'a Arc<Image>,
        next_call: &'a mut CallId,
        next_offset: &'a mut i64,
    ) -> Self {
        let (asked, claims, said) = Default::default();
        Self { now, random, image, asked, next_call, next_offset, claims, said }
    }

    /// Asks. The answer comes with this number.
    pub(super) fn ask(&mut self, api_version: i16, question: Question) -> CallId {
        *self.next_call += 1;
        self.asked.push((*self.next_call, api_version, question));
        *self.next_call
    }

    /// A moment within so many ms from now.
    pub(super) fn within_ms(&mut self, most: i64) -> MonoTime {
        let ms = self.random.range(1, most.max(1));
        self.now.mono.plus_ms(ms)
    }

    pub(super) fn say(&mut self, text: impl Into<String>) {
        self.said.push(text.into());
    }
}
