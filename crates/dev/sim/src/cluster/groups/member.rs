//! The interface that all simulated members and admin clients implement.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::time::{MonoTime, Now};
use base::uuid::Uuid;
use metadata::image::Image;

use super::call::{Answer, CallId, Question};
use super::topics::Place;
use crate::random::Random;

/// A time that no run reaches.
pub(super) const NEVER: MonoTime = MonoTime(u64::MAX);

/// The environment of a client's action.
pub(super) struct Io<'a> {
    pub(super) now: Now,
    pub(super) random: &'a mut Random,
    /// The topic metadata, which all clients share.
    pub(super) image: &'a Arc<Image>,
    /// The requests to send, each with its API version.
    pub(super) asked: Vec<(CallId, i16, Question)>,
    pub(super) next_call: &'a mut CallId,
    /// Every commit uses a unique offset, so that a fetched offset identifies its commit.
    pub(super) next_offset: &'a mut i64,
    /// The ownership claims for the checks.
    pub(super) claims: Vec<Claim>,
    /// The lines for the transcript.
    pub(super) said: Vec<String>,
}

/// A member's claim to consume these partitions, at most until `until`.
#[derive(Clone, Debug)]
pub(super) struct Claim {
    pub(super) group: String,
    /// The member's process number. A hung process keeps consuming alongside its successor.
    pub(super) process: u64,
    pub(super) partitions: BTreeSet<(Uuid, i32)>,
    pub(super) until: MonoTime,
}

/// A stable member's view of its group: its epoch, subscription and assignment.
#[derive(Clone, Debug)]
pub(super) struct Share {
    pub(super) group: String,
    /// The generation or member epoch.
    pub(super) epoch: i32,
    pub(super) topics: Vec<String>,
    pub(super) has: BTreeSet<Place>,
}

/// A member, across the restarts of its process, or an admin client.
pub(super) trait Client {
    fn name(&self) -> &str;

    /// Returns the time of its next action.
    fn due(&self) -> MonoTime;

    /// Performs the action that is due.
    fn act(&mut self, io: &mut Io<'_>);

    /// Handles a response. `None` means a lost connection: the request may or may not have been handled.
    fn told(&mut self, io: &mut Io<'_>, call: CallId, answer: Option<&Answer>);

    /// Whether it still waits for this call's response.
    fn awaits(&self, call: CallId) -> bool;

    /// Stops its random crashes, leaves and subscription changes.
    fn behave(&mut self);

    /// Makes it leave its group permanently, as soon as it can.
    fn leave(&mut self, now: Now);

    /// Whether it has left permanently, or never was a member.
    fn is_gone(&self) -> bool;

    /// Returns its assignment if it is stable.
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

    /// Queues a request. Returns the id with which the response will arrive.
    pub(super) fn ask(&mut self, api_version: i16, question: Question) -> CallId {
        *self.next_call += 1;
        self.asked.push((*self.next_call, api_version, question));
        *self.next_call
    }

    /// Draws a time within the next `most` milliseconds.
    pub(super) fn within_ms(&mut self, most: i64) -> MonoTime {
        let ms = self.random.range(1, most.max(1));
        self.now.mono.plus_ms(ms)
    }

    pub(super) fn say(&mut self, text: impl Into<String>) {
        self.said.push(text.into());
    }
}
