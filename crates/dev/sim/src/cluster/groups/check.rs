//! The invariant checks of the group coordinator, one per file.
//!
//! A check sees requests in the order in which they reach a broker, and responses in the order in which they
//! leave it. It never queries the coordinator.

mod committed;
mod epochs;
mod generations;
mod owners;
mod refusals;

use base::ids::TopicId;
use base::time::MonoTime;

use super::call::{Answer, Call};
use super::member::Claim;
use crate::check::Violation;

/// The check of one invariant.
trait Check {
    /// Returns the name under which violations are reported.
    fn name(&self) -> &'static str;

    /// Called when a request reaches the coordinator.
    fn asked(&mut self, _: &Call) {}

    /// Called when the coordinator responds.
    fn answered(&mut self, _: &Call, _: &Answer) -> Result<(), String> {
        Ok(())
    }

    /// Called when a request ends without a response that is checked. The broker may still be handling it.
    fn unanswered(&mut self, _: &Call) {}

    /// Called when a topic is deleted, and with it its committed offsets.
    fn topic_gone(&mut self, _: TopicId) {}

    /// Called when a group is deleted or converted to the other protocol.
    fn group_gone(&mut self, _group: &str) {}

    /// Called when a client reports the partitions that it consumes.
    fn claimed(&mut self, _client: usize, _: &Claim, _now: MonoTime) -> Result<(), String> {
        Ok(())
    }
}

/// All checks of a run.
pub(super) struct Checks {
    all: Vec<Box<dyn Check>>,
}

impl Checks {
    pub(super) fn new() -> Self {
        let all: Vec<Box<dyn Check>> = vec![
            Box::new(owners::Owners::default()),
            Box::new(committed::Committed::default()),
            Box::new(generations::Generations::default()),
            Box::new(epochs::Epochs::default()),
            Box::new(refusals::Refusals),
        ];
        Self { all }
    }

    pub(super) fn asked(&mut self, call: &Call) {
        self.all.iter_mut().for_each(|check| check.asked(call));
    }

    pub(super) fn answered(&mut self, call: &Call, answer: &Answer) -> Result<(), Violation> {
        each(&mut self.all, |check| check.answered(call, answer))
    }

    pub(super) fn unanswered(&mut self, call: &Call) {
        self.all.iter_mut().for_each(|check| check.unanswered(call));
    }

    /// Reports that a group's tombstone was committed.
    pub(super) fn group_gone(&mut self, group: &str) {
        self.all.iter_mut().for_each(|check| check.group_gone(group));
    }

    pub(super) fn topic_gone(&mut self, topic: TopicId) {
        self.all.iter_mut().for_each(|check| check.topic_gone(topic));
    }

    pub(super) fn claimed(&mut self, client: usize, claim: &Claim, now: MonoTime) -> Result<(), Violation> {
        each(&mut self.all, |check| check.claimed(client, claim, now))
    }
}

fn each(
    all: &mut [Box<dyn Check>],
    mut look: impl FnMut(&mut dyn Check) -> Result<(), String>,
) -> Result<(), Violation> {
    all.iter_mut()
        .try_for_each(|check| look(check.as_mut()).map_err(|what| Violation { check: check.name(), what }))
}
